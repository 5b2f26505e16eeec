//! Finds the dangling references in a file, before a second person approves requests that would fail.

use super::file::{File, PLATFORM, Section, items};
use super::present::Present;
use anyhow::{Result, ensure};
use identity::Role;

pub(super) fn names(file: &File, present: &Present) -> Result<()> {
    let wanted = &file.wanted;
    let is = &present.is;
    let require = |is_there: bool, keys: &[&str], what: &str, name: &str| {
        ensure!(is_there, "{}: there is no {what} '{name}'", file.place(keys));
        Ok(())
    };
    let is_person = |login: &str| !present.is_own || may_have(&wanted.people, &is.people, login);
    let is_table =
        |name: &str| may_have(&wanted.tables, &is.tables, name) || may_have(&wanted.buckets, &is.buckets, name);
    for (login, person) in items(&wanted.people) {
        person
            .superior
            .iter()
            .try_for_each(|name| require(is_person(name), &["people", login, "superior"], "person", name))?;
        for name in person.roles.iter().flatten() {
            let keys = ["people", login, "roles"];
            let role = Role::parse(name);
            require(role.is_some(), &keys, "role", name)?;
            let is_held = present
                .users
                .iter()
                .any(|user| user.login == *login && user.grants.iter().any(|one| one.role == *name));
            ensure!(
                !present.is_strict || is_held || role.is_some_and(Role::is_administrator),
                "{}: in strict mode, {name} is requested through a group of [access]",
                file.place(&keys)
            );
        }
    }
    for (name, table) in items(&wanted.tables) {
        // An index may be on a function of a field, such as `words(name)`.
        for part in table.indexes.iter().chain(&table.unique_indexes).flatten().flatten().chain(&table.expires_at) {
            let mut words = part.split(|one: char| !one.is_alphanumeric() && !"_-".contains(one));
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
    for (name, _) in items(&wanted.retention).filter(|_| wanted.tenant != PLATFORM) {
        require(is_table(name), &["retention", name], "table or bucket", name)?;
    }
    for (name, group) in wanted.access.iter().flat_map(|policy| &policy.groups) {
        let keys = ["access", "groups", name];
        require(is_person(&group.owner), &keys, "person", &group.owner)?;
        for one in &group.roles {
            let is_custom = is
                .access
                .as_ref()
                .is_none_or(|old| wanted.access.iter().chain([old]).any(|policy| policy.roles.contains_key(&one.role)));
            require(is_custom || Role::parse(&one.role).is_some(), &keys, "role", &one.role)?;
            let mut tables = one.tables.iter().flatten().filter_map(|limit| limit.split(':').next());
            tables.try_for_each(|table| require(is_table(table), &keys, "table", table))?;
        }
    }
    Ok(())
}

/// A section that was not read may have any name.
fn may_have<T>(wanted: &Section<T>, present: &Section<T>, name: &str) -> bool {
    present.is_none() || wanted.iter().chain(present).any(|all| all.contains_key(name))
}
