//! Arrays of one dimension, and the aggregates that collect values. An element is the text of its value.

use super::kernel::overloads;
use super::values::{ArrayElements, ScalarResult};
use datafusion::arrow::array::{ArrayRef, AsArray as _};
use model::sql::array::{format, parse};

pub(in crate::sql) const INVALID_ARRAY: &str =
    "a text is not a one-dimensional array: write ARRAY['a', 'b'] or '{a,b}'";

overloads! { _;
    "||"(a: Array, b: Array) -> Array = [a, b].concat();
    "cardinality"(a: Array) -> Int = a.len() as i64;
    "array_length" | "array_upper"(a: Array, dimension: BigInt) -> Int =
        (dimension == 1 && !a.is_empty()).then_some(a.len() as i64);
    "array_lower"(a: Array, dimension: BigInt) -> Int = (dimension == 1 && !a.is_empty()).then_some(1);
    "array_to_string"(a: Array, separator: Text) -> Text = a.into_iter().flatten().collect::<Vec<_>>().join(separator);
    "string_to_array"(a: Text, separator: Text) -> Array = split(a, separator);
    "unnest"(a: Array) -> Texts = a;
    "generate_subscripts"(a: Array, dimension: BigInt) -> Texts =
        (1..=a.len()).filter(|_| dimension == 1).map(|index| Some(index.to_string())).collect::<ArrayElements>();
    "places of"(list: Texts) -> Texts =
        (0..list.len()).map(|index| Some(format!("{index:010}"))).collect::<ArrayElements>();
    "element of"(a: Array, index: BigInt) -> Text =
        usize::try_from(index.saturating_sub(1)).ok().and_then(|offset| a.into_iter().nth(offset)).flatten();
    "has element"(a: Array, element: Text) -> Bool =
        Some(a.contains(&Some(element.to_owned()))).filter(|is_found| *is_found || !a.contains(&None));
    "as element"(a: Text) -> Text = serde_json::Value::from(a).to_string();
    "as list"(a: Array, is_unquoted: Bool) -> Text = to_json_list(a, is_unquoted);
    "::"(a: Text) -> Array = parse(a).ok_or(INVALID_ARRAY)?;
    "::"(a: Array) -> Text = format(&a);

    "as entry"(order: Text, separator: Text, value: Text) -> Text =
        format!("{order} {} {separator}{value}", separator.len());
    "array of"(entries: Texts) -> Array =
        Some(sorted_entries(&entries).map(|entry| Some(entry?.1.to_owned())).collect::<ArrayElements>())
            .filter(|elements| !elements.is_empty());
    "string of"(entries: Texts) -> Text = join_entries(&entries);
    "percentile among"(entries: Texts, fraction: Float) -> Text = percentile(&entries, fraction)?;
}

fn split(text: &str, separator: &str) -> ArrayElements {
    match (text, separator) {
        ("", _) => Vec::new(),
        (_, "") => vec![Some(text.to_owned())],
        _ => text.split(separator).map(|part| Some(part.to_owned())).collect(),
    }
}

/// Writes an array as a JSON list. Numbers, booleans, lists and maps are written without quotes.
fn to_json_list(elements: ArrayElements, is_unquoted: bool) -> String {
    let element = |element: Option<String>| match element {
        Some(text) if is_unquoted && ["t", "f"].contains(&text.as_str()) => (text == "t").to_string(),
        Some(text) if is_unquoted => text,
        other => serde_json::Value::from(other).to_string(),
    };
    format!("[{}]", elements.into_iter().map(element).collect::<Vec<_>>().join(","))
}

/// Returns the separator and the value of each entry, in their order. An entry with only an order stands for null.
fn sorted_entries(entries: &ArrayRef) -> impl Iterator<Item = Option<(&str, &str)>> {
    let split = entries.as_string::<i32>().iter().flatten().map(|entry| entry.split_once(' ').unwrap_or((entry, "")));
    let mut pairs: Vec<(&str, &str)> = split.collect();
    pairs.sort_by_key(|(order, _)| *order);
    pairs.into_iter().map(|(_, rest)| {
        rest.split_once(' ')
            .and_then(|(separator_length, payload)| payload.split_at_checked(separator_length.parse().ok()?))
    })
}

fn join_entries(entries: &ArrayRef) -> Option<String> {
    let mut values = sorted_entries(entries).flatten();
    let first = values.next()?.1.to_owned();
    Some(values.fold(first, |joined, (separator, value)| joined + separator + value))
}

fn percentile(entries: &ArrayRef, fraction: f64) -> ScalarResult<Option<String>> {
    if !(0.0..=1.0).contains(&fraction) {
        return Err("a percentile is between 0 and 1");
    }
    let values: Vec<(&str, &str)> = sorted_entries(entries).flatten().collect();
    let rank = (fraction * values.len() as f64).ceil() as usize;
    Ok(values.get(rank.saturating_sub(1)).map(|(_, value)| (*value).to_owned()))
}
