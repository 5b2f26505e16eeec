//! `holdfast access policy`: the access policy as a TOML file. Its route is `/v1/access/concept`.
//!
//! The document is passed on without a type, so that showing and applying it loses no member.

use crate::connection::{Client, Remote};
use anyhow::Context as _;
use clap::Subcommand;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

pub const PATH: &str = "/v1/access/concept";

#[derive(Subcommand)]
pub enum Command {
    /// Print the access policy as TOML.
    Show,
    /// Replace the access policy. Fails if it has changed since the version that the file names.
    Apply {
        /// The edited output of `show`.
        file: PathBuf,
    },
}

pub async fn run(remote: &Remote, client: &Client, command: Command) -> anyhow::Result<()> {
    let policy = match command {
        Command::Show => client.get(PATH).await?,
        Command::Apply { file } => {
            let text = std::fs::read_to_string(&file).with_context(|| file.display().to_string())?;
            let policy = toml::from_str::<Value>(&text).with_context(|| file.display().to_string())?;
            let applied = client.put(PATH, &policy).await?;
            warn_of_withheld(client).await;
            applied
        }
    };
    let text = toml(&policy.0)?;
    remote.print(&policy, |_: Value| text)
}

/// Lists the roles that the new policy withholds. Errors are ignored: the policy may have removed the caller's own
/// right to list accounts.
async fn warn_of_withheld(client: &Client) {
    let mut accounts = Vec::new();
    for (path, list, name) in [("/v1/users", "users", "login"), ("/v1/programs", "programs", "name")] {
        let Ok(found) = client.get(path).await else { continue };
        for account in found.0[list].as_array().into_iter().flatten().filter(|one| one["disabled"] != true) {
            let reasons: Vec<String> = serde_json::from_value(account["withheld"].clone()).unwrap_or_default();
            accounts.push((account[name].as_str().unwrap_or_default().to_owned(), reasons));
        }
    }
    let text = crate::accounts::grants::withheld(accounts.iter().map(|(login, reasons)| (login, reasons)));
    if !text.is_empty() {
        eprintln!("{}", text.trim());
    }
}

/// Returns the settings that differ, as `- KEY = OLD` and `+ KEY = NEW`. Each line has the whole key, so that it needs
/// no lines around it.
pub fn differences(current: &Value, proposed: &Value) -> Vec<String> {
    let [old, new] = [current, proposed].map(|policy| settings("", &without_null(policy)));
    let keys: BTreeSet<&String> = old.keys().chain(new.keys()).collect();
    let mut lines = Vec::new();
    for key in keys.into_iter().filter(|key| old.get(*key) != new.get(*key)) {
        lines.extend(old.get(key).map(|value| format!("- {key} = {value}")));
        lines.extend(new.get(key).map(|value| format!("+ {key} = {value}")));
    }
    lines
}

/// Returns the values below an object by their dotted keys. A list is one value.
fn settings(prefix: &str, object: &Value) -> BTreeMap<String, Value> {
    let mut found = BTreeMap::new();
    for (name, value) in object.as_object().into_iter().flatten() {
        if value.is_object() {
            found.extend(settings(&format!("{prefix}{name}."), value));
        } else {
            found.insert(format!("{prefix}{name}"), value.clone());
        }
    }
    found
}

/// Writes a policy as TOML, which has no null.
fn toml(policy: &Value) -> anyhow::Result<String> {
    toml::to_string_pretty(&without_null(policy)).context("cannot convert the policy to TOML")
}

pub fn without_null(value: &Value) -> Value {
    match value {
        Value::Object(members) => {
            let members = members.iter().filter(|(_, value)| !value.is_null());
            members.map(|(name, value)| (name.clone(), without_null(value))).collect()
        }
        Value::Array(items) => items.iter().map(without_null).collect(),
        other => other.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_printed_policy_can_be_applied_again() {
        let policy = serde_json::json!({"version": 3, "needs": ["identity"],
            "roles": {"clerk": {"like": "agent", "actions": null}},
            "groups": {"support": {"owner": "olga", "roles": [{"role": "clerk", "tables": ["contacts:name"]}]}},
            "offices": {"cio": [{"holder": "carl", "until_ms": 7}], "cto": []}});
        let mut read: Value = toml::from_str(&toml(&policy).unwrap()).unwrap();
        read["roles"]["clerk"]["actions"] = Value::Null;
        assert_eq!(read, policy);
    }

    #[test]
    fn only_changed_settings_are_shown_each_with_its_whole_key() {
        let current = serde_json::json!({"version": 3, "roles": {"clerk": {"actions": ["record.read"]}},
            "groups": {"support": {"owner": "olga", "roles": [{"role": "clerk", "tables": ["calls"]}]}}});
        let proposed = serde_json::json!({"version": 3, "roles": {"clerk": {"actions": null}},
            "groups": {"sales": {"owner": "olga"},
                "support": {"owner": "olga", "roles": [{"role": "clerk", "tables": null}]}}});
        let expected = [
            r#"+ groups.sales.owner = "olga""#,
            r#"- groups.support.roles = [{"role":"clerk","tables":["calls"]}]"#,
            r#"+ groups.support.roles = [{"role":"clerk"}]"#,
            r#"- roles.clerk.actions = ["record.read"]"#,
        ];
        assert_eq!(differences(&current, &proposed), expected);
        assert!(differences(&current, &current).is_empty());
        assert_eq!(differences(&Value::Null, &current).len(), 4);
    }
}
