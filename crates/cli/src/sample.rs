//! Sample API responses for tests. A test gives only the members that it needs; the OpenAPI schema supplies the rest.

use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::sync::LazyLock;
use utoipa::ToSchema;

static OPENAPI: LazyLock<Value> = LazyLock::new(|| serde_json::to_value(node::http::ROUTES.document()).unwrap());

/// Returns one of the API's types. Required members that `value` lacks are empty.
pub fn from_partial<T: DeserializeOwned + ToSchema>(mut value: Value) -> T {
    // The name of a schema can differ from that of its Rust type.
    let name = <T as ToSchema>::name();
    fill_required(&OPENAPI["components"]["schemas"][&*name], &mut value);
    serde_json::from_value(value).unwrap()
}

fn fill_required(schema: &Value, value: &mut Value) {
    let items_of = |name: &str| schema[name].as_array().into_iter().flatten();
    if let Some(reference) = schema["$ref"].as_str() {
        return fill_required(OPENAPI.pointer(&reference[1..]).unwrap(), value);
    }
    // Completing a value for all alternatives does no harm: each ignores the members of the others.
    items_of("allOf").chain(items_of("oneOf")).for_each(|part| fill_required(part, value));
    match (schema["type"].as_str(), &mut *value) {
        (Some("object"), Value::Null | Value::Object(_)) => {
            let mut members = value.as_object().cloned().unwrap_or_default();
            for (name, member) in schema["properties"].as_object().into_iter().flatten() {
                if items_of("required").any(|required| required == name)
                    || members.get(name).is_some_and(|given| !given.is_null())
                {
                    fill_required(member, members.entry(name).or_insert(Value::Null));
                }
            }
            *value = members.into();
        }
        (_, Value::Array(items)) => items.iter_mut().for_each(|item| fill_required(&schema["items"], item)),
        (Some("array"), Value::Null) => *value = json!([]),
        (Some("string"), Value::Null) => *value = items_of("enum").next().cloned().unwrap_or(json!("")),
        (Some("integer"), Value::Null) => *value = json!(0),
        (Some("boolean"), Value::Null) => *value = json!(false),
        _ => {}
    }
}
