//! Schemas generated from the data model, so that the document cannot list other values.

use identity::Role;
use model::{FieldKind, MergeRule};
use utoipa::openapi::schema::{AdditionalProperties, Object, ObjectBuilder, Type};

fn string_enum<'a>(values: impl IntoIterator<Item = &'a str>, example: &str, description: &str) -> Object {
    ObjectBuilder::new()
        .schema_type(Type::String)
        .enum_values(Some(values))
        .examples([example])
        .description(Some(description))
        .build()
}

/// The schema of a field's type.
pub fn field_kind() -> Object {
    let description = "How values are written in JSON:\n\
        - `bool`: true or false;\n\
        - `int`: a whole number of 64 bits, or its text;\n\
        - `float`: a number;\n\
        - `text`: a string;\n\
        - `bytes`: base64 (RFC 4648, section 4);\n\
        - `time`: RFC 3339 such as `2026-12-18T01:00:00Z`, or milliseconds since 1970 UTC;\n\
        - `date`: a day such as `2026-12-18`;\n\
        - `decimal`: a string such as `12.50`, with at most 20 digits before the point and 18 after it;\n\
        - `list` and `map`: an array or an object, with any content.\n\n\
        Responses have `int` and `time` as numbers, or as text with `values=text`.";
    string_enum(FieldKind::ALL.map(FieldKind::name), "text", description)
}

/// The schema of a field's merge rule.
pub fn merge_rule() -> Object {
    let description = "How concurrent writes of several regions merge: `lww` the later one, `counter` the sum of all \
        increments (only `int`), `max` and `min` the extreme (only `int`, `float`, `decimal`, `time` and `date`).";
    string_enum(MergeRule::ALL.map(MergeRule::name), "lww", description)
}

/// The schema of a role.
pub fn role() -> Object {
    string_enum(Role::ALL.iter().map(|role| role.name()), "agent", "The user's role.")
}

/// The schema of a record's fields: at least one.
pub fn fields() -> Object {
    ObjectBuilder::new()
        .schema_type(Type::Object)
        .additional_properties(Some(AdditionalProperties::FreeForm(true)))
        .min_properties(Some(1))
        .description(Some("Values by field name."))
        .build()
}
