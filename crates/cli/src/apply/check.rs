//! Finds the dangling references in a file, before a second person approves requests that would fail.

use super::current::CurrentState;
use super::file::{ApplyFile, PLATFORM, Section, items};
use anyhow::{Result, ensure};
use identity::Role;

pub(super) fn check_references(file: &ApplyFile, current: &CurrentState) -> Result<()> {
    let desired = &file.desired;
    let existing = &current.spec;
    let require = |exists: bool, keys: &[&str], noun: &str, name: &str| {
        ensure!(exists, "{}: there is no {noun} '{name}'", file.locate(keys));
        Ok(())
    };
    let is_person = |login: &str| !current.is_own_tenant || may_contain(&desired.people, &existing.people, login);
    let is_table = |name: &str| {
        may_contain(&desired.tables, &existing.tables, name) || may_contain(&desired.buckets, &existing.buckets, name)
    };
    for (login, person) in items(&desired.people) {
        person
            .superior
            .iter()
            .try_for_each(|name| require(is_person(name), &["people", login, "superior"], "person", name))?;
        for name in person.roles.iter().flatten() {
            let keys = ["people", login, "roles"];
            let role = Role::parse(name);
            require(role.is_some(), &keys, "role", name)?;
            let is_held = current
                .users
                .iter()
                .any(|user| user.login == *login && user.grants.iter().any(|item| item.role == *name));
            ensure!(
                !current.is_strict || is_held || role.is_some_and(Role::is_administrator),
                "{}: in strict mode, {name} is requested through a group of [access]",
                file.locate(&keys)
            );
        }
    }
    for (name, table) in items(&desired.tables) {
        // An index may be on a function of a field, such as `words(name)`.
        for part in table.indexes.iter().chain(&table.unique_indexes).flatten().flatten().chain(&table.expires_at) {
            let mut words = part.split(|item: char| !item.is_alphanumeric() && !"_-".contains(item));
            require(
                words.any(|word| table.fields.iter().any(|field| field.name == word)),
                &["tables", name],
                "field",
                part,
            )?;
        }
        table
            .fields
            .iter()
            .flat_map(|field| &field.references)
            .try_for_each(|target| require(is_table(target), &["tables", name], "table", target))?;
    }
    for (name, _) in items(&desired.retention).filter(|_| desired.tenant != PLATFORM) {
        require(is_table(name), &["retention", name], "table or bucket", name)?;
    }
    for (name, group) in desired.access.iter().flat_map(|policy| &policy.groups) {
        let keys = ["access", "groups", name];
        require(is_person(&group.owner), &keys, "person", &group.owner)?;
        for item in &group.roles {
            let is_custom = existing.access.as_ref().is_none_or(|old| {
                desired.access.iter().chain([old]).any(|policy| policy.roles.contains_key(&item.role))
            });
            require(is_custom || Role::parse(&item.role).is_some(), &keys, "role", &item.role)?;
            let mut tables = item.tables.iter().flatten().filter_map(|limit| limit.split(':').next());
            tables.try_for_each(|table| require(is_table(table), &keys, "table", table))?;
        }
    }
    Ok(())
}

/// Returns whether the desired or the current section has this name. True if the current section was not read.
fn may_contain<T>(desired: &Section<T>, current: &Section<T>, name: &str) -> bool {
    current.is_none() || desired.iter().chain(current).any(|section| section.contains_key(name))
}
