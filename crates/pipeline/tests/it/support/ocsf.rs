//! Validation of events against OCSF's own schema.

use serde_json::{Map, Value};
use std::sync::LazyLock;

static SCHEMA: LazyLock<Value> = LazyLock::new(|| {
    serde_json::from_str(include_str!("../../../../../tests/third-party/ocsf/schema.json"))
        .expect("the schema is valid JSON")
});

/// Returns all errors in an event with their locations.
pub fn schema_errors(event: &Value) -> Vec<String> {
    let mut errors = Vec::new();
    let class = &SCHEMA["classes"][event["class_uid"].to_string()];
    if class.is_null() {
        return vec![format!("class_uid: {} is no class that is known here", event["class_uid"])];
    }
    match event.as_object() {
        Some(event) => check_object("", class, event, &mut errors),
        None => errors.push("no object".to_owned()),
    }
    errors
}

fn check_object(path: &str, definition: &Value, members: &Map<String, Value>, errors: &mut Vec<String>) {
    let attributes = definition["attributes"].as_object().expect("classes and objects have attributes");
    for (name, attribute) in attributes {
        if attribute["required"] == true && !members.contains_key(name) {
            errors.push(format!("{path}{name}: is missing"));
        }
    }
    for (rule, names) in definition["constraints"].as_object().into_iter().flatten() {
        let names = names.as_array().expect("a constraint has names");
        let count = names.iter().filter(|name| name.as_str().is_some_and(|name| members.contains_key(name))).count();
        if count == 0 || rule == "just_one" && count > 1 {
            errors.push(format!("{path}: {rule} of {names:?}"));
        }
    }
    for (name, value) in members {
        let path = format!("{path}{name}");
        let attribute = match attributes.get(name) {
            Some(attribute) => attribute,
            // The base event has no attributes for actors and objects, so those of other classes are allowed.
            None if definition["name"] == "base_event" => match attribute_from_any_class(name) {
                Some(attribute) => attribute,
                None => {
                    errors.push(format!("{path}: is not in the schema"));
                    continue;
                }
            },
            None if attributes.is_empty() => continue,
            None => {
                errors.push(format!("{path}: is not in the schema"));
                continue;
            }
        };
        match (attribute["array"] == true, value) {
            (true, Value::Array(values)) => {
                values.iter().for_each(|value| check_value(&path, attribute, value, errors))
            }
            (true, _) => errors.push(format!("{path}: is no list")),
            (false, value) => check_value(&path, attribute, value, errors),
        }
    }
}

fn attribute_from_any_class(name: &str) -> Option<&'static Value> {
    let classes = SCHEMA["classes"].as_object().expect("there are classes");
    classes.values().find_map(|class| class["attributes"].get(name))
}

fn check_value(path: &str, attribute: &Value, value: &Value, errors: &mut Vec<String>) {
    let kind = attribute["type"].as_str().expect("every attribute has a type");
    if let Some(kind) = kind.strip_prefix("object:") {
        match value.as_object() {
            // A free-form object.
            Some(_) if kind == "object" => {}
            Some(value) => check_object(&format!("{path}."), &SCHEMA["objects"][kind], value, errors),
            None => errors.push(format!("{path}: is no object")),
        }
        return;
    }
    let base = SCHEMA["types"][kind].as_str().expect("every type has a base");
    let is_valid = match base {
        "string_t" => value.is_string(),
        "integer_t" | "long_t" => value.is_i64() || value.is_u64(),
        "float_t" => value.is_number(),
        "boolean_t" => value.is_boolean(),
        "json_t" => true,
        other => panic!("the schema has a type that is not known here: {other}"),
    };
    let is_valid =
        is_valid && (kind != "ip_t" || value.as_str().is_some_and(|text| text.parse::<std::net::IpAddr>().is_ok()));
    if !is_valid {
        errors.push(format!("{path}: {value} is no {kind}"));
    }
    if let Some(values) = attribute["enum"].as_array() {
        let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        if !values.iter().any(|value| *value == text) {
            errors.push(format!("{path}: {value} is none of {values:?}"));
        }
    }
}
