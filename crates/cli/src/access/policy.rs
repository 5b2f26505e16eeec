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
            warn_of_withheld_roles(client).await;
            applied
        }
    };
    let text = to_toml(&policy.0)?;
    remote.print(&policy, |_: Value| text)
}

/// Lists the roles that the new policy withholds. Errors are ignored: the policy may have removed the caller's own
/// right to list accounts.
async fn warn_of_withheld_roles(client: &Client) {
    let mut accounts = Vec::new();
    for (path, list_member, name_member) in [("/v1/users", "users", "login"), ("/v1/programs", "programs", "name")] {
        let Ok(response) = client.get(path).await else { continue };
        for account in
            response.0[list_member].as_array().into_iter().flatten().filter(|account| account["disabled"] != true)
        {
            let reasons: Vec<String> = serde_json::from_value(account["withheld"].clone()).unwrap_or_default();
            accounts.push((account[name_member].as_str().unwrap_or_default().to_owned(), reasons));
        }
    }
    let text = crate::accounts::grants::format_withheld(accounts.iter().map(|(login, reasons)| (login, reasons)));
    if !text.is_empty() {
        eprintln!("{}", text.trim());
    }
}

/// Returns the settings that differ, as `- KEY = OLD` and `+ KEY = NEW`. Each line has the whole key, so that it needs
/// no lines around it.
pub fn differences(current: &Value, proposed: &Value) -> Vec<String> {
    let [old, new] = [current, proposed].map(|policy| flatten_settings("", &without_null(policy)));
    let keys: BTreeSet<&String> = old.keys().chain(new.keys()).collect();
    let mut lines = Vec::new();
    for key in keys.into_iter().filter(|key| old.get(*key) != new.get(*key)) {
        lines.extend(old.get(key).map(|value| format!("- {key} = {value}")));
        lines.extend(new.get(key).map(|value| format!("+ {key} = {value}")));
    }
    lines
}

/// Returns the values below an object by their dotted keys. A list is one value.
fn flatten_settings(prefix: &str, object: &Value) -> BTreeMap<String, Value> {
    let mut values = BTreeMap::new();
    for (name, value) in object.as_object().into_iter().flatten() {
        if value.is_object() {
            values.extend(flatten_settings(&format!("{prefix}{name}."), value));
        } else {
            values.insert(format!("{prefix}{name}"), value.clone());
        }
    }
    values
}

/// Writes a policy as TOML, which has no null.
fn to_toml(policy: &Value) -> anyhow::Result<String> {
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
    fn access_policy_round_trips_through_toml() {
        let policy = serde_json::json!({"version": 3, "needs": ["identity"],
            "roles": {"clerk": {"like": "agent", "actions": null}},
            "groups": {"support": {"owner": "olga", "roles": [{"role": "clerk", "tables": ["contacts:name"]}]}},
            "offices": {"cio": [{"holder": "carl", "until_ms": 7}], "cto": []}});
        let mut parsed: Value = toml::from_str(&to_toml(&policy).unwrap()).unwrap();
        parsed["roles"]["clerk"]["actions"] = Value::Null;
        assert_eq!(parsed, policy);
    }

    #[test]
    fn policy_diff_lists_changed_settings_by_full_key() {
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
