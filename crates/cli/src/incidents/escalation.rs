//! `holdfast escalation`: the escalation policy, who is on call, and running escalations.

use crate::connection::{Client, Remote, with_query};
use crate::terminal::show::{self, cells, format_time, now_ms, parse_time, sanitise, short_id, to_text};
use anyhow::{Context, bail};
use clap::Subcommand;
use holdfast_client::Method;
use siem::types::{ApplyPolicy, EscalationList, EscalationView, OnCallList, OnCallView, PolicyView};
use std::path::{Path, PathBuf};

const POLICY_PATH: &str = "/v1/escalation/policy";
/// The beginning of the output of `policy show`.
const REVISION_PREFIX: &str = "# revision ";

#[derive(Subcommand)]
pub enum Command {
    /// List escalations: who was paged about which incident, and who must acknowledge by when.
    List(Remote),
    /// Show who is on call, until when, and who is next.
    OnCall {
        /// The time, such as 2026-03-02T09:00:00Z. Default: now.
        #[arg(value_parser = parse_time)]
        at: Option<u64>,
        #[command(flatten)]
        remote: Remote,
    },
    /// Check, apply and show the escalation policy.
    #[command(subcommand)]
    Policy(PolicyCommand),
}

#[derive(Subcommand)]
#[command(after_help = "A policy is one TOML file, applied as a whole:\n\n  \
    version = 1\n\n  \
    [[person]]\n  login = \"ann\"\n  email = \"ann@example.org\"\n\n  \
    [[team]]\n  name = \"soc\"\n  members = [\"ann\"]\n\n  \
    [[schedule]]\n  name = \"primary\"\n  time_zone = \"Europe/Berlin\"\n  \
    [[schedule.layer]]\n  members = [\"ann\"]\n  from = \"2026-03-02\"\n  hand_over = \"09:00\"\n  every_days = 7\n\n  \
    [[policy]]\n  name = \"all\"\n  severity_min = \"medium\"\n  events_within = \"1d\"\n  priority_min = \"medium\"\n  \
    repeats = 1\n  fallback = [\"team:soc\"]\n  \
    [[policy.step]]\n  notify = [\"schedule:primary\"]\n  acknowledge_within = \"10m\"\n  \
    [[policy.step]]\n  notify = [\"team:soc\"]\n  acknowledge_within = \"20m\"\n\n  \
    [[asset]]\n  entity = \"host:db-1\"\n  criticality = \"vital\"")]
pub enum PolicyCommand {
    /// Check a policy file. Lists every error with its line, and who is on call now.
    Check {
        /// The policy file.
        file: PathBuf,
    },
    /// Apply a policy file. Fails if the file has errors, or if somebody else applies a policy at the same
    /// time.
    Apply {
        #[command(flatten)]
        remote: Remote,
        /// The policy file.
        file: PathBuf,
        /// The reason for the change.
        #[arg(long = "reason", alias = "why", value_name = "REASON")]
        why: Option<String>,
        /// The revision that the file must replace. Fails if another one is active. Default: the one that
        /// `show` has written into the file's first line, or else the current one.
        #[arg(long)]
        replaces: Option<u64>,
    },
    /// Print the active policy.
    Show(Remote),
}

pub async fn run(command: Command) -> anyhow::Result<()> {
    match command {
        Command::List(remote) => remote.print(&remote.connect().await?.get("/v1/escalations").await?, format_list),
        Command::OnCall { at, remote } => {
            let path = with_query("/v1/escalation/on-call", [("at_ms", at.map(|ms| ms.to_string()))]);
            remote.print(&remote.connect().await?.get(&path).await?, format_on_call)
        }
        Command::Policy(PolicyCommand::Check { file }) => check(&file),
        Command::Policy(PolicyCommand::Apply { remote, file, why, replaces }) => {
            let body = ApplyPolicy { text: read_valid_policy(&file)?, why };
            let client = remote.connect().await?;
            let etag = match replaces {
                Some(revision) => Some(revision.to_string()),
                None => {
                    let active = client.find::<PolicyView>(POLICY_PATH).await?;
                    if let Some(active) = &active {
                        refuse_outdated(&client, &body.text, active).await?;
                    }
                    active.map(|policy| to_text(&policy.etag))
                }
            };
            remote.print(
                &client.send_if_match(Method::PUT, POLICY_PATH, &body, etag.as_deref()).await?,
                |applied: PolicyView| {
                    let warnings = applied.warnings.iter().map(|warning| format!("warning: {warning}"));
                    show::join_lines(warnings.chain([format!("revision {} is active", applied.revision)]))
                },
            )
        }
        Command::Policy(PolicyCommand::Show(remote)) => {
            remote.print(&remote.connect().await?.get(POLICY_PATH).await?, |policy: PolicyView| {
                let why = policy.why.map(|why| format!(": {}", sanitise(&why))).unwrap_or_default();
                let revision = policy.revision;
                let by = policy.by;
                let at = format_time(policy.applied_ms);
                format!("{REVISION_PREFIX}{revision}, applied by {by} at {at}{why}\n{}", policy.text.trim_end())
            })
        }
    }
}

/// Fails if the file is the output of `show` for an earlier revision, unless the caller has applied it since.
async fn refuse_outdated(client: &Client, file: &str, active: &PolicyView) -> anyhow::Result<()> {
    let base_revision =
        file.strip_prefix(REVISION_PREFIX).and_then(|rest| rest.split_once(", applied by ")?.0.parse::<u64>().ok());
    let Some(base_revision) = base_revision.filter(|base_revision| *base_revision < active.revision) else {
        return Ok(());
    };
    let revision = active.revision;
    let by = &active.by;
    anyhow::ensure!(
        active.text.lines().next() == file.lines().next() && client.me().await?.user.login == *by,
        "nothing was changed: the file is of revision {base_revision}, and would undo revision {revision} by {by}: edit the \
         output of `holdfast escalation policy show`, or give --replaces {revision}"
    );
    Ok(())
}

/// Reads a policy file. Prints its errors and fails if there are any.
fn read_valid_policy(file: &Path) -> anyhow::Result<String> {
    let bytes = std::fs::read(file).with_context(|| file.display().to_string())?;
    if let Err(errors) = incidents::escalation::parse(&file.display().to_string(), &bytes) {
        for error in &errors {
            eprintln!("{error}");
        }
        bail!("the policy has {} errors", errors.len());
    }
    String::from_utf8(bytes).with_context(|| file.display().to_string())
}

fn check(file: &Path) -> anyhow::Result<()> {
    let text = read_valid_policy(file)?;
    let policy = incidents::escalation::parse("", text.as_bytes()).map_err(|_| anyhow::anyhow!("invalid policy"))?;
    println!(
        "{}: {} people, {} teams, {} schedules, {} policies",
        file.display(),
        policy.people.len(),
        policy.teams.len(),
        policy.schedules.len(),
        policy.policies.len()
    );
    for warning in policy.warnings() {
        println!("warning: {warning}");
    }
    for schedule in policy.schedules.values() {
        println!("on call now in {}: {}", schedule.name, schedule.on_call(now_ms()).unwrap_or("nobody"));
    }
    Ok(())
}

fn format_on_call(response: OnCallList) -> String {
    let row = |shift: &OnCallView| {
        let [now, next] = [&shift.login, &shift.next].map(|login| login.as_deref().unwrap_or("nobody"));
        match shift.until_ms {
            Some(until_ms) => cells![shift.schedule, now, format_time(until_ms), next],
            None => cells![shift.schedule, now, "further notice", now],
        }
    };
    show::table_or(
        "There is no schedule.",
        ["schedule", "on call", "until", "then"],
        response.schedules.iter().map(row),
    )
}

fn format_list(response: EscalationList) -> String {
    let row = |escalation: &EscalationView| {
        let state = cells![escalation.standing, escalation.stopped_by].join(" ");
        let step = cells![escalation.round, escalation.step].join("/");
        cells![
            short_id(&escalation.incident),
            escalation.policy,
            state,
            step,
            escalation.told.join(", "),
            format_time(escalation.acknowledge_by_ms),
            escalation.sent
        ]
    };
    let header = ["incident", "policy", "state", "round/step", "paged", "acknowledge by", "sent"];
    show::table_or("Nobody has been paged.", header, response.escalations.iter().map(row))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn on_call_table_shows_no_shift_end_for_sole_member() {
        let schedules =
            serde_json::json!({"schedules": [{"schedule": "primary", "login": "sam", "until_ms": null, "next": null}]});
        let output = format_on_call(crate::sample::from_partial(schedules));
        assert!(output.contains("further notice") && !output.contains("nobody"), "{output}");
    }
}
