//! Attribute paths, as used by patches and by the selection of attributes in responses.

use super::error::{ScimError, scim_error};
use super::filter::Filter;
use super::schema::{Attribute, AttributeKind, USER, get_member, split_path};
use serde_json::Value;

/// The change that an operation makes at its path. Removing is replacing by null.
#[derive(Clone, Copy)]
struct PatchChange<'a> {
    /// Whether the operation is `add`, which appends to a list instead of replacing it.
    is_add: bool,
    /// The filter in the path that selects items of a list, as in `emails[type eq "work"]`.
    filter: Option<&'a Filter>,
    value: &'a Value,
}

/// Applies one operation of a patch to checked attributes.
pub(super) fn apply_operation(user: &mut Value, operation: &Value) -> Result<(), ScimError> {
    let name = get_member(operation, "op").as_str().unwrap_or_default().to_ascii_lowercase();
    let path = get_member(operation, "path").as_str().filter(|path| !path.is_empty());
    match (name.as_str(), path, get_member(operation, "value")) {
        ("remove", Some(path), _) => apply_at_path(user, path, false, &Value::Null),
        ("remove", None, _) => Err(scim_error("noTarget", "remove needs a path")),
        ("add" | "replace", Some(path), value) => apply_at_path(user, path, name == "add", value),
        ("add" | "replace", None, Value::Object(members)) => {
            members.iter().try_for_each(|(path, value)| apply_at_path(user, path, name == "add", value))
        }
        ("add" | "replace", None, _) => Err(scim_error("invalidValue", "without a path, value must be an object")),
        _ => Err(scim_error("invalidSyntax", "op must be add, replace or remove")),
    }
}

fn apply_at_path(user: &mut Value, path: &str, is_add: bool, value: &Value) -> Result<(), ScimError> {
    let Some((list, rest)) = path.split_once('[') else {
        return PatchChange { is_add, filter: None, value }.apply_to(&USER, user, &split_path(path));
    };
    let (filter, part) =
        rest.rsplit_once(']').ok_or_else(|| scim_error("invalidPath", "a [ in a path is not closed"))?;
    PatchChange { is_add, filter: Some(&Filter::parse(filter)?), value }.apply_to(
        &USER,
        user,
        &[split_path(list), split_path(part)].concat(),
    )
}

impl PatchChange<'_> {
    /// Changes `target`, or the sub-attribute that `path` leads to. `target` is null or has the type of `attribute`.
    fn apply_to(self, attribute: &Attribute, target: &mut Value, path: &[String]) -> Result<(), ScimError> {
        match (&attribute.1, path, self.value) {
            // A path into a list: change the items that the filter selects, or all items if there is no filter.
            // `parse_value` validates the result and drops nulls.
            (AttributeKind::List(parts), ..) if self.filter.is_some() || !path.is_empty() => {
                let item = Attribute(attribute.0, AttributeKind::Object(parts));
                let mut values = target.as_array().cloned().unwrap_or_default();
                let is_selected = |value: &Value| self.filter.is_none_or(|filter| filter.matches(value));
                // Directories set emails[type eq "work"].value also before there is such an address.
                if !self.value.is_null() && !values.iter().any(is_selected) {
                    values.push(item.parse_value(&self.filter.map(Filter::to_item).unwrap_or_default())?);
                }
                for value in values.iter_mut().filter(|value| is_selected(value)) {
                    self.apply_to(&item, value, path)?;
                }
                *target = attribute.parse_value(&values.into())?;
            }
            // `add` to a whole list: append without duplicates. A new primary item demotes the old one.
            (AttributeKind::List(_), ..) if self.is_add => {
                let added = attribute.parse_value(self.value)?.as_array().cloned().unwrap_or_default();
                let mut values = target.as_array().cloned().unwrap_or_default();
                values.retain(|value| !added.contains(value));
                if added.iter().any(|value| value["primary"] == true) {
                    values.iter_mut().for_each(|value| value["primary"] = Value::Null);
                }
                *target = attribute.parse_value(&[values, added].concat().into())?;
            }
            // The path goes on: descend. An unsupported attribute is ignored.
            (_, [name, rest @ ..], _) => {
                if let Some(part) = attribute.sub_attribute(name) {
                    self.apply_to(part, &mut target[part.0], rest)?;
                }
            }
            // The path ends at an object: change the given members, and leave the others.
            (AttributeKind::Object(_), [], Value::Object(members)) => {
                for (name, value) in members {
                    PatchChange { value, ..self }.apply_to(attribute, target, std::slice::from_ref(name))?;
                }
            }
            _ => *target = attribute.parse_value(self.value)?,
        }
        Ok(())
    }
}

/// Keeps the attributes in `included`, if there are any, and removes those in `excluded`. `id` and `schemas` always stay.
pub fn project(resource: &mut Value, included: &[String], excluded: &[String]) {
    let mandatory = ["id", "schemas"].map(|name| (name, resource[name].clone()));
    for (paths, is_inclusion) in
        [(included, true), (excluded, false)].into_iter().filter(|(paths, _)| !paths.is_empty())
    {
        let paths: Vec<Vec<String>> = paths.iter().map(|path| split_path(path)).collect();
        select_members(resource, &paths.iter().map(Vec::as_slice).collect::<Vec<_>>(), is_inclusion);
    }
    mandatory.into_iter().for_each(|(name, value)| resource[name] = value);
}

/// Keeps only the members that the paths name, or removes them if `is_inclusion` is false.
fn select_members(value: &mut Value, paths: &[&[String]], is_inclusion: bool) {
    match value {
        Value::Array(values) => values.iter_mut().for_each(|value| select_members(value, paths, is_inclusion)),
        Value::Object(members) => members.retain(|name, value| {
            let matching = paths
                .iter()
                .filter_map(|path| path.split_first())
                .filter(|(first, _)| first.eq_ignore_ascii_case(name));
            let subpaths: Vec<&[String]> = matching.map(|(_, rest)| rest).collect();
            let ends_here = subpaths.iter().any(|rest| rest.is_empty());
            // Decide here if a path ends at this member or none enters it; otherwise decide among its members.
            if ends_here || subpaths.is_empty() {
                return ends_here == is_inclusion;
            }
            select_members(value, &subpaths, is_inclusion);
            true
        }),
        _ => {}
    }
}
