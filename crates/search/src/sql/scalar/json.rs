//! The members of lists and maps, with the operators of `jsonb`.

use super::kernel::overloads;
use super::values::{ArrayElements, ScalarResult};
use serde_json::Value;

const NOT_A_LIST: &str = "a value is not a list: test it with jsonb_typeof(x) = 'array'";

overloads! { _;
    "->"(a: Json, name: Text) -> Json = parse(a)?.get(name).map(to_canonical_json);
    "->"(a: Json, index: BigInt) -> Json = element_at(&parse(a)?, index).map(to_canonical_json);
    "->>"(a: Json, name: Text) -> Text = parse(a)?.get(name).and_then(to_text);
    "->>"(a: Json, index: BigInt) -> Text = element_at(&parse(a)?, index).and_then(to_text);
    "member of"(a: Json, name: Text) -> Json = subscript(&parse(a)?, name).map(to_canonical_json);
    "?"(a: Json, name: Text) -> Bool = parse(a).map(|a| a.get(name).is_some() || contains_top_level(&a, &name.into()))?;
    "@>"(a: Json, b: Json) -> Bool = contains_top_level(&parse(a)?, &parse(b)?);
    "<@"(a: Json, b: Json) -> Bool = contains_top_level(&parse(b)?, &parse(a)?);
    "jsonb_array_length" | "cardinality"(a: Json) -> Int = parse(a)?.as_array().ok_or(NOT_A_LIST)?.len() as i64;
    "jsonb_typeof"(a: Json) -> Text = type_name(&parse(a)?).to_owned();
    "jsonb_array_elements_text" | "unnest"(a: Json) -> Texts =
        parse(a)?.as_array().ok_or(NOT_A_LIST)?.iter().map(to_text).collect::<ArrayElements>();
    "jsonb_object_keys"(a: Json) -> Texts =
        parse(a)?.as_object().ok_or("a value is not a map")?.keys().cloned().map(Some).collect::<ArrayElements>();
    "as canonical"(a: Text) -> Text = parse(a).map_or_else(|_| a.to_owned(), |a| to_canonical_json(&a));
    "::"(a: Text) -> Json = to_canonical_json(&parse(a)?);
}

fn parse(json: &str) -> ScalarResult<Value> {
    serde_json::from_str(json).map_err(|_| "a text is not valid JSON: take a member as a text with ->>")
}

fn element_at(value: &Value, index: i64) -> Option<&Value> {
    let items = match value {
        Value::Object(_) => return None,
        Value::Array(items) => items,
        single => std::slice::from_ref(single),
    };
    items.get(usize::try_from(if index < 0 { index + items.len() as i64 } else { index }).ok()?)
}

/// Unlike `->`, a subscript takes its type from the value.
fn subscript<'a>(value: &'a Value, name: &str) -> Option<&'a Value> {
    if value.is_array() { element_at(value, name.parse().ok()?) } else { value.get(name) }
}

fn to_text(value: &Value) -> Option<String> {
    (!value.is_null()).then(|| value.as_str().map_or_else(|| to_canonical_json(value), str::to_owned))
}

/// Writes a value as PostgreSQL does, so that equal values are equal texts.
fn to_canonical_json(value: &Value) -> String {
    match value {
        Value::Array(children) => {
            format!("[{}]", children.iter().map(to_canonical_json).collect::<Vec<_>>().join(", "))
        }
        Value::Object(children) => {
            let mut members: Vec<_> = children.iter().collect();
            members.sort_by_key(|(name, _)| (name.len(), *name));
            let member = |(name, value): &(&String, &Value)| {
                format!("{}: {}", Value::from(name.as_str()), to_canonical_json(value))
            };
            format!("{{{}}}", members.iter().map(member).collect::<Vec<_>>().join(", "))
        }
        Value::Number(number) if number.is_f64() => number.as_f64().unwrap_or_default().to_string(),
        _ => value.to_string(),
    }
}

fn type_name(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(_) => "number",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    }
}

/// Implements `@>`. As in PostgreSQL, only the outermost list also contains its scalar elements.
fn contains_top_level(container: &Value, part: &Value) -> bool {
    match container {
        Value::Array(items) if !part.is_array() && !part.is_object() => items.iter().any(|item| contains(item, part)),
        _ => contains(container, part),
    }
}

fn contains(container: &Value, part: &Value) -> bool {
    match (container, part) {
        (Value::Array(items), Value::Array(required)) => {
            required.iter().all(|part| items.iter().any(|item| contains(item, part)))
        }
        (Value::Object(items), Value::Object(required)) => {
            required.iter().all(|(name, part)| items.get(name).is_some_and(|item| contains(item, part)))
        }
        _ => to_canonical_json(container) == to_canonical_json(part),
    }
}
