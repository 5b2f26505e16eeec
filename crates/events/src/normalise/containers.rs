//! The names of an event's objects and lists. Rules need them to test whether a field exists, whatever its value.

use crate::event::{FIELDS_MAX, Fields, NAME_BYTES_MAX};
use serde_json::{Map, Value};
use std::collections::BTreeSet;

/// Returns the dotted names of all objects and lists inside an object, including empty ones.
pub(super) fn names_in_object(object: &Map<String, Value>) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    let mut path = String::new();
    object.iter().for_each(|(name, value)| visit_member(&mut path, name, value, true, &mut names));
    names
}

/// Records `value` and its descendants under `path.name` if it is a container. Restores `path` afterwards.
fn visit_member(path: &mut String, name: &str, value: &Value, is_top_level: bool, names: &mut BTreeSet<String>) {
    let parent_len = path.len();
    let is_container = matches!(value, Value::Object(_) | Value::Array(_));
    if !is_container || names.len() >= FIELDS_MAX || parent_len + name.len() >= NAME_BYTES_MAX {
        return;
    }
    if !is_top_level {
        path.push('.');
    }
    path.push_str(name);
    visit_value(path, value, names);
    path.truncate(parent_len);
}

fn visit_value(path: &mut String, value: &Value, names: &mut BTreeSet<String>) {
    match value {
        Value::Object(object) => {
            names.insert(path.clone());
            object.iter().for_each(|(name, value)| visit_member(path, name, value, false, names));
        }
        Value::Array(values) => {
            names.insert(path.clone());
            values.iter().for_each(|value| visit_value(path, value, names));
        }
        _ => {}
    }
}

/// Returns the containers of fields that were flattened earlier: the parts of their names before each dot.
pub fn names_from_fields(fields: &Fields) -> impl Iterator<Item = &str> {
    let mut previous = "";
    let parents = fields.keys().filter_map(move |name| {
        let parent = name.rsplit_once('.')?.0;
        // The names are sorted, so siblings are mostly adjacent; other duplicates are left to the caller.
        (std::mem::replace(&mut previous, parent) != parent).then_some(parent)
    });
    let prefix_ends =
        |parent: &'_ str| parent.match_indices('.').map(|(dot, _)| dot).chain([parent.len()]).collect::<Vec<_>>();
    parents.flat_map(move |parent| prefix_ends(parent).into_iter().map(move |end| &parent[..end]))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn empty_json_objects_and_lists_count_as_existing_fields() {
        let event = json!({"a": {"b": [], "c": [{"d": {}}]}, "e": {}, "f.g": 1, "h": null, "i": [[1]]});
        let names = names_in_object(event.as_object().unwrap());
        assert_eq!(names.iter().collect::<Vec<_>>(), ["a", "a.b", "a.c", "a.c.d", "e", "i"]);
        let fields: Fields = ["a.b.c", "a.b.d", "a.e", "f", "g.h"].map(|name| (name.to_owned(), json!(1))).into();
        let names: BTreeSet<&str> = names_from_fields(&fields).collect();
        assert_eq!(names, BTreeSet::from(["a", "a.b", "g"]));
    }
}
