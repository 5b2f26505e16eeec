//! `holdfast access policy`: the access policy as a TOML file. The API calls it the concept.
//!
//! The document is passed on without a type, so that showing and applying it loses no member.

use crate::connection::{Client, Remote};
use anyhow::Context as _;
use clap::Subcommand;
use serde_json::Value;
use std::path::PathBuf;

const PATH: &str = "/v1/access/concept";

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
            client.put(PATH, &toml::from_str::<Value>(&text).with_context(|| file.display().to_string())?).await?
        }
    };
    let text = toml(&policy.0)?;
    remote.print(&policy, |_: Value| text)
}

/// Writes a policy as TOML, which has no null.
fn toml(policy: &Value) -> anyhow::Result<String> {
    fn without_null(value: &Value) -> Value {
        match value {
            Value::Object(members) => {
                let members = members.iter().filter(|(_, value)| !value.is_null());
                members.map(|(name, value)| (name.clone(), without_null(value))).collect()
            }
            Value::Array(items) => items.iter().map(without_null).collect(),
            other => other.clone(),
        }
    }
    toml::to_string_pretty(&without_null(policy)).context("the policy has no TOML form")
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
}
