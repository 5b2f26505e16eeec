//! The members of lists and maps, with the operators of `jsonb`.

use super::kernel::overloads;
use super::values::{Elements, Outcome};
use serde_json::Value;

const NO_LIST: &str = "a value is not a list: test it with jsonb_typeof(x) = 'array'";

overloads! { _;
    "->"(a: Json, name: Text) -> Json = parse(a)?.get(name).map(print);
    "->"(a: Json, index: BigInt) -> Json = element(&parse(a)?, index).map(print);
    "->>"(a: Json, name: Text) -> Text = parse(a)?.get(name).and_then(text);
    "->>"(a: Json, index: BigInt) -> Text = element(&parse(a)?, index).and_then(text);
    "member of"(a: Json, name: Text) -> Json = member(&parse(a)?, name).map(print);
    "?"(a: Json, name: Text) -> Bool = parse(a).map(|a| a.get(name).is_some() || has(&a, &name.into()))?;
    "@>"(a: Json, b: Json) -> Bool = has(&parse(a)?, &parse(b)?);
    "<@"(a: Json, b: Json) -> Bool = has(&parse(b)?, &parse(a)?);
    "jsonb_array_length" | "cardinality"(a: Json) -> Int = parse(a)?.as_array().ok_or(NO_LIST)?.len() as i64;
    "jsonb_typeof"(a: Json) -> Text = type_name(&parse(a)?).to_owned();
    "jsonb_array_elements_text" | "unnest"(a: Json) -> Texts =
        parse(a)?.as_array().ok_or(NO_LIST)?.iter().map(text).collect::<Elements>();
    "jsonb_object_keys"(a: Json) -> Texts =
        parse(a)?.as_object().ok_or("a value is not a map")?.keys().cloned().map(Some).collect::<Elements>();
    "as canonical"(a: Text) -> Text = parse(a).map_or_else(|_| a.to_owned(), |a| print(&a));
    "::"(a: Text) -> Json = print(&parse(a)?);
}

fn parse(json: &str) -> Outcome<Value> {
    serde_json::from_str(json).map_err(|_| "a text is not valid JSON: take a member as a text with ->>")
}

fn element(value: &Value, index: i64) -> Option<&Value> {
    let all = match value {
        Value::Object(_) => return None,
        Value::Array(all) => all,
        single => std::slice::from_ref(single),
    };
    all.get(usize::try_from(if index < 0 { index + all.len() as i64 } else { index }).ok()?)
}

/// Unlike `->`, a subscript takes its type from the value.
fn member<'a>(value: &'a Value, name: &str) -> Option<&'a Value> {
    if value.is_array() { element(value, name.parse().ok()?) } else { value.get(name) }
}

fn text(value: &Value) -> Option<String> {
    (!value.is_null()).then(|| value.as_str().map_or_else(|| print(value), str::to_owned))
}

/// Writes a value as PostgreSQL does, so that equal values are equal texts.
fn print(value: &Value) -> String {
    match value {
        Value::Array(all) => format!("[{}]", all.iter().map(print).collect::<Vec<_>>().join(", ")),
        Value::Object(all) => {
            let mut members: Vec<_> = all.iter().collect();
            members.sort_by_key(|(name, _)| (name.len(), *name));
            let member =
                |(name, value): &(&String, &Value)| format!("{}: {}", Value::from(name.as_str()), print(value));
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
fn has(whole: &Value, part: &Value) -> bool {
    match whole {
        Value::Array(all) if !part.is_array() && !part.is_object() => all.iter().any(|one| contains(one, part)),
        _ => contains(whole, part),
    }
}

fn contains(whole: &Value, part: &Value) -> bool {
    match (whole, part) {
        (Value::Array(all), Value::Array(some)) => some.iter().all(|part| all.iter().any(|one| contains(one, part))),
        (Value::Object(all), Value::Object(some)) => {
            some.iter().all(|(name, part)| all.get(name).is_some_and(|one| contains(one, part)))
        }
        _ => print(whole) == print(part),
    }
}
