//! `holdfast retention`: what is kept, and for how long.

use super::remote::Remote;
use super::show::{self, print, rows, text};
use anyhow::{Context, ensure};
use clap::Subcommand;
use holdfast_client::Method;
use model::duration::{format as span, parse as parse_span};
use serde_json::{Map, Value, json};

use model::duration::DAY_MS;
const PATH: &str = "/v1/retention";

/// The times for which data is kept.
#[derive(Subcommand)]
#[command(after_help = "Examples:\n\n  \
    holdfast retention set changes=2d events=30d\n  \
    holdfast retention set acme/calls=365d        # delete records that nobody has changed for a year\n  \
    holdfast retention set acme/calls=ever        # keep them\n  \
    holdfast retention hold acme 'file 7/2026'    # remove nothing of this tenant\n  \
    holdfast retention release acme")]
#[allow(missing_docs, reason = "what is flattened is described at its type")]
pub enum RetentionCommand {
    /// Show the times, and the tenants under a legal hold.
    Show {
        #[command(flatten)]
        remote: Remote,
    },
    /// Set times. What is over is removed within minutes, and cannot be taken back.
    Set {
        #[command(flatten)]
        remote: Remote,
        /// NAME=TIME, where NAME is one that `show` lists, or TENANT/TABLE.
        #[arg(required = true)]
        times: Vec<String>,
    },
    /// Place a tenant under a legal hold: nothing of it is removed.
    Hold {
        #[command(flatten)]
        remote: Remote,
        /// The tenant.
        tenant: String,
        /// The reason, such as a file number.
        reason: String,
    },
    /// End a legal hold.
    Release {
        #[command(flatten)]
        remote: Remote,
        /// The tenant.
        tenant: String,
    },
}

/// Runs a command.
pub async fn run(command: &RetentionCommand) -> anyhow::Result<()> {
    let (remote, body) = match command {
        RetentionCommand::Show { remote } => {
            return print(remote, &remote.connect().await?.get(PATH).await?, shown);
        }
        RetentionCommand::Set { remote, times } => (remote, changes(times)?),
        RetentionCommand::Hold { remote, tenant, reason } => {
            (remote, json!({"holds": [{"tenant": tenant, "reason": reason}]}))
        }
        RetentionCommand::Release { remote, tenant } => (remote, json!({"holds": [{"tenant": tenant}]})),
    };
    print(remote, &remote.connect().await?.ask(Method::PATCH, PATH, Some(body)).await?, shown)
}

/// Reads times such as `changes=2d` and `acme/calls=365d`.
fn changes(times: &[String]) -> anyhow::Result<Value> {
    let (mut logs, mut tables) = (Map::new(), Vec::new());
    for time in times {
        let (name, time) =
            time.split_once('=').with_context(|| format!("'{time}' is not NAME=TIME, such as changes=2d"))?;
        if let Some((tenant, table)) = name.split_once('/') {
            let ms = if time == "ever" { None } else { Some(parse_span(time)?) };
            ensure!(ms.is_none_or(|ms| ms % DAY_MS == 0), "'{time}' is not a number of days, such as 365d");
            tables.push(json!({"tenant": tenant, "table": table, "days": ms.map(|ms| ms / DAY_MS)}));
        } else {
            logs.insert(name.to_owned(), json!(parse_span(time)? / 1_000));
        }
    }
    Ok(json!({"logs": logs, "tables": tables}))
}

fn shown(found: &Value) -> String {
    let time = |value: &Value| span(value.as_u64().unwrap_or(0).saturating_mul(1_000));
    let logs = rows(&found["logs"], |one| {
        [text(&one["name"]), time(&one["seconds"]), time(&one["default_seconds"]), time(&one["least_seconds"])]
    });
    let tables = rows(&found["tables"], |one| {
        [format!("{}/{}", text(&one["tenant"]), text(&one["table"])), format!("{}d", text(&one["days"]))]
    });
    let holds = rows(&found["holds"], |one| [text(&one["tenant"]), text(&one["reason"])]);
    let mut parts = vec![show::table(["kept", "for", "default", "at least"], logs).to_string()];
    if !tables.is_empty() {
        parts.push(show::table(["table", "records leave after"], tables).to_string());
    }
    if !holds.is_empty() {
        parts.push(show::table(["legal hold", "reason"], holds).to_string());
    }
    parts.join("\n\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_read_in_days_and_hours_and_others_are_refused() {
        let read = |times: &[&str]| changes(&times.iter().map(|time| (*time).to_owned()).collect::<Vec<_>>());
        let expect = json!({
            "logs": {"changes": 129_600, "events": 864_000},
            "tables": [{"tenant": "acme", "table": "calls", "days": 365}, {"tenant": "acme", "table": "notes", "days": null}],
        });
        assert_eq!(read(&["changes=36h", "events=10d", "acme/calls=365d", "acme/notes=ever"]).unwrap(), expect);
        for wrong in ["changes", "changes=", "changes=x", "acme/calls=36h", "changes=ever"] {
            assert!(read(&[wrong]).is_err(), "{wrong}");
        }
    }
}
