//! Flattening of nested JSON to dotted names. Objects inside an array contribute to one array for each name.
//!
//! The number and the length of names are limited, so the result is never much larger than its source. Values that do
//! not fit are left out, the deepest first, so that no content can prevent an event from being processed.

use crate::event::{FIELDS_MAX, Fields, NAME_BYTES_MAX};
use serde_json::{Map, Value};

/// The maximum nesting depth, and the smaller limits that are tried if an event has too many fields.
const DEPTH_LIMITS: [usize; 6] = [24, 8, 4, 2, 1, 0];
/// The number of fields that are reserved for those that every event gets.
const FIELDS_RESERVED: usize = 32;
/// The maximum number of values in one flattened array. The rest is left out.
const ARRAY_LEN_MAX: usize = 256;

/// Flattens an object into fields. Returns whether all of its values fitted.
pub fn flatten(object: &Map<String, Value>, fields: &mut Fields) -> bool {
    let fields_max = (FIELDS_MAX - FIELDS_RESERVED).saturating_sub(fields.len());
    let flatten_to = |depth_max| {
        let mut flattener = Flattener { fields_max, depth_max, ..Flattener::default() };
        object.iter().for_each(|(name, value)| flattener.visit_member(name, value, false, 0));
        flattener
    };
    // Starts over with the next smaller depth for as long as the fields do not fit.
    let mut result = flatten_to(DEPTH_LIMITS[0]);
    for depth_max in &DEPTH_LIMITS[1..] {
        if result.is_full {
            result = Flattener { is_truncated: true, ..flatten_to(*depth_max) };
        }
    }
    fields.append(&mut result.fields);
    !result.is_truncated
}

#[derive(Default)]
struct Flattener {
    fields: Fields,
    path: String,
    fields_max: usize,
    depth_max: usize,
    /// Whether something was left out.
    is_truncated: bool,
    /// Whether `fields_max` was exceeded, so that a smaller depth must be tried.
    is_full: bool,
}

impl Flattener {
    /// Flattens a value under a name that is added to the path.
    fn visit_member(&mut self, name: &str, value: &Value, in_array: bool, depth: usize) {
        let parent_len = self.path.len();
        if depth > self.depth_max || parent_len + name.len() >= NAME_BYTES_MAX {
            self.is_truncated = true;
            return;
        }
        if depth > 0 {
            self.path.push('.');
        }
        self.path.push_str(name);
        self.visit_value(value, in_array, depth);
        self.path.truncate(parent_len);
    }

    fn visit_value(&mut self, value: &Value, in_array: bool, depth: usize) {
        // Leaves out a value that is too deep, or that needs a new field and has no room; the latter sets `is_full`.
        if depth > self.depth_max || self.fields.len() >= self.fields_max && !self.fields.contains_key(&self.path) {
            self.is_truncated = true;
            self.is_full = self.is_full || depth <= self.depth_max;
            return;
        }
        match value {
            Value::Object(object) => {
                object.iter().for_each(|(name, value)| self.visit_member(name, value, in_array, depth + 1));
            }
            Value::Array(values) => {
                if !in_array {
                    self.fields.entry(self.path.clone()).or_insert_with(|| Value::Array(Vec::new()));
                }
                values.iter().for_each(|value| self.visit_value(value, true, depth + 1));
                // An array that contains only objects has no values under its own name.
                let is_empty = matches!(self.fields.get(&self.path), Some(Value::Array(items)) if items.is_empty());
                if !values.is_empty() && is_empty {
                    self.fields.remove(&self.path);
                }
            }
            scalar if in_array => {
                match self.fields.entry(self.path.clone()).or_insert_with(|| Value::Array(Vec::new())) {
                    Value::Array(items) if items.len() < ARRAY_LEN_MAX => items.push(scalar.clone()),
                    Value::Array(_) => self.is_truncated = true,
                    single => *single = Value::Array(vec![single.clone(), scalar.clone()]),
                }
            }
            scalar => {
                self.fields.insert(self.path.clone(), scalar.clone());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use serde_json::json;

    /// Returns the fields of an object, and whether all of them fitted.
    fn flatten_value(value: &Value) -> (Fields, bool) {
        let mut fields = Fields::new();
        let is_complete = flatten(value.as_object().expect("an object"), &mut fields);
        (fields, is_complete)
    }

    #[test]
    fn flattening_gives_nested_objects_and_arrays_dotted_names() {
        let fields = flatten_value(&json!({"a": {"b": 1, "c": [{"d": 1}, {"d": 2, "e": "x"}]}, "f": [], "g": [1, 2]}));
        let expected = json!({"a.b": 1, "a.c.d": [1, 2], "a.c.e": ["x"], "f": [], "g": [1, 2]});
        assert_eq!((json!(fields.0), fields.1), (expected, true));
    }

    #[test]
    fn flattening_drops_only_values_over_limits() {
        let wide_object =
            |count: usize| (0..count).map(|number| (format!("c{number}"), json!(number))).collect::<Map<_, _>>();
        let deep = json!({"data": {"values": wide_object(10_000)}, "user": {"name": "ann"}, "verb": "create"});
        assert_eq!(flatten_value(&deep), (flatten_value(&json!({"user": {"name": "ann"}, "verb": "create"})).0, false));
        let (fields, is_complete) = flatten_value(&json!(wide_object(10_000)));
        assert_eq!((fields.len(), is_complete), (FIELDS_MAX - FIELDS_RESERVED, false));
        // A long name is never repeated.
        for long in
            [json!({"a": 1, "k".repeat(55_000): wide_object(500)}), json!({"a": 1, "k".repeat(NAME_BYTES_MAX): 1})]
        {
            assert_eq!(flatten_value(&long), (flatten_value(&json!({"a": 1})).0, false));
        }
        assert!(flatten_value(&json!({ "k".repeat(NAME_BYTES_MAX - 1): 1 })).1);
        let long = |count: usize| json!({"a": (0..count).collect::<Vec<_>>(), "b": 1});
        assert!(flatten_value(&long(ARRAY_LEN_MAX)).1);
        assert_eq!(flatten_value(&long(ARRAY_LEN_MAX + 1)), (flatten_value(&long(ARRAY_LEN_MAX)).0, false));
    }

    proptest! {
        #[test]
        fn flattened_field_names_never_exceed_length_limit(depth in 0_usize..24, key in "k{1,60}") {
            let nested = (0..depth).fold(json!(1), |inner, _| json!({ key.as_str(): inner }));
            let (fields, _) = flatten_value(&json!({ key.as_str(): nested }));
            prop_assert!(fields.keys().all(|name| name.len() <= NAME_BYTES_MAX));
        }
    }
}
