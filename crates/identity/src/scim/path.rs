//! Attribute paths, as used by patches and by the selection of attributes in responses.

use super::error::{ScimError, refuse};
use super::filter::Filter;
use super::schema::{Attribute, Kind, USER, member, names};
use serde_json::Value;

/// The change that an operation makes at its path. Removing is replacing by null.
#[derive(Clone, Copy)]
struct Change<'a> {
    /// Whether the operation is `add`, which appends to a list instead of replacing it.
    adds: bool,
    /// The filter in the path that selects items of a list, as in `emails[type eq "work"]`.
    filter: Option<&'a Filter>,
    value: &'a Value,
}

/// Applies one operation of a patch to checked attributes.
pub(super) fn apply(user: &mut Value, operation: &Value) -> Result<(), ScimError> {
    let name = member(operation, "op").as_str().unwrap_or_default().to_ascii_lowercase();
    let path = member(operation, "path").as_str().filter(|path| !path.is_empty());
    match (name.as_str(), path, member(operation, "value")) {
        ("remove", Some(path), _) => change_at(user, path, false, &Value::Null),
        ("remove", None, _) => Err(refuse("noTarget", "remove needs a path")),
        ("add" | "replace", Some(path), value) => change_at(user, path, name == "add", value),
        ("add" | "replace", None, Value::Object(members)) => {
            members.iter().try_for_each(|(path, value)| change_at(user, path, name == "add", value))
        }
        ("add" | "replace", None, _) => Err(refuse("invalidValue", "without a path, value must be an object")),
        _ => Err(refuse("invalidSyntax", "op must be add, replace or remove")),
    }
}

fn change_at(user: &mut Value, path: &str, adds: bool, value: &Value) -> Result<(), ScimError> {
    let Some((list, rest)) = path.split_once('[') else {
        return Change { adds, filter: None, value }.apply_to(&USER, user, &names(path));
    };
    let (filter, part) = rest.rsplit_once(']').ok_or_else(|| refuse("invalidPath", "a [ in a path is not closed"))?;
    Change { adds, filter: Some(&Filter::parse(filter)?), value }.apply_to(
        &USER,
        user,
        &[names(list), names(part)].concat(),
    )
}

impl Change<'_> {
    /// Changes `target`, or the sub-attribute that `names` lead to. `target` is null or has the type of `attribute`.
    fn apply_to(self, attribute: &Attribute, target: &mut Value, names: &[String]) -> Result<(), ScimError> {
        match (&attribute.1, names, self.value) {
            // A path into a list: change the items that the filter selects, or all. `read` checks and drops nulls.
            (Kind::List(parts), ..) if self.filter.is_some() || !names.is_empty() => {
                let item = Attribute(attribute.0, Kind::Object(parts));
                let mut values = target.as_array().cloned().unwrap_or_default();
                let is_chosen = |value: &Value| self.filter.is_none_or(|filter| filter.matches(value));
                // Directories set emails[type eq "work"].value also before there is such an address.
                if !self.value.is_null() && !values.iter().any(is_chosen) {
                    values.push(item.read(&self.filter.map(Filter::item).unwrap_or_default())?);
                }
                for value in values.iter_mut().filter(|value| is_chosen(value)) {
                    self.apply_to(&item, value, names)?;
                }
                *target = attribute.read(&values.into())?;
            }
            // `add` to a whole list: append without duplicates. A new primary item demotes the old one.
            (Kind::List(_), ..) if self.adds => {
                let new = attribute.read(self.value)?.as_array().cloned().unwrap_or_default();
                let mut values = target.as_array().cloned().unwrap_or_default();
                values.retain(|value| !new.contains(value));
                if new.iter().any(|value| value["primary"] == true) {
                    values.iter_mut().for_each(|value| value["primary"] = Value::Null);
                }
                *target = attribute.read(&[values, new].concat().into())?;
            }
            // The path goes on: descend. An unsupported attribute is ignored.
            (_, [name, rest @ ..], _) => {
                if let Some(part) = attribute.part(name) {
                    self.apply_to(part, &mut target[part.0], rest)?;
                }
            }
            // The path ends at an object: change the given members, and leave the others.
            (Kind::Object(_), [], Value::Object(members)) => {
                for (name, value) in members {
                    Change { value, ..self }.apply_to(attribute, target, std::slice::from_ref(name))?;
                }
            }
            _ => *target = attribute.read(self.value)?,
        }
        Ok(())
    }
}

/// Keeps the attributes in `only`, if there are any, and removes those in `without`. `id` and `schemas` always stay.
pub fn project(resource: &mut Value, only: &[String], without: &[String]) {
    let always = ["id", "schemas"].map(|name| (name, resource[name].clone()));
    for (paths, keeps) in [(only, true), (without, false)].into_iter().filter(|(paths, _)| !paths.is_empty()) {
        let paths: Vec<Vec<String>> = paths.iter().map(|path| names(path)).collect();
        select(resource, &paths.iter().map(Vec::as_slice).collect::<Vec<_>>(), keeps);
    }
    always.into_iter().for_each(|(name, value)| resource[name] = value);
}

/// Keeps only the members that the paths name, or removes them if `keeps` is false.
fn select(value: &mut Value, paths: &[&[String]], keeps: bool) {
    match value {
        Value::Array(values) => values.iter_mut().for_each(|value| select(value, paths, keeps)),
        Value::Object(members) => members.retain(|name, value| {
            let named = paths
                .iter()
                .filter_map(|path| path.split_first())
                .filter(|(first, _)| first.eq_ignore_ascii_case(name));
            let below: Vec<&[String]> = named.map(|(_, rest)| rest).collect();
            let is_named = below.iter().any(|rest| rest.is_empty());
            // Decide here if a path ends at this member or none enters it; otherwise decide among its members.
            if is_named || below.is_empty() {
                return is_named == keeps;
            }
            select(value, &below, keeps);
            true
        }),
        _ => {}
    }
}
