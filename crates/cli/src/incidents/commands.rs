//! `holdfast incidents`: work on incidents from the command line.

use super::list::IncidentFilter;
use super::lookup::{resolve_incident_id, surrounding_search};
use super::seen;
use super::target::{IncidentArg, IncidentsArgs};
use super::view;
use crate::connection::{Client, Remote};
use crate::security::searches;
use crate::terminal::show::{complete_id, format_time, parse_enum, parse_span, parse_time, sanitise, to_text};
use anyhow::{Context as _, Result, ensure};
use clap::{Args, Subcommand};
use serde_json::json;
use siem::types::{
    Assign, Close, Comment, DeadlineKind, IncidentList, IncidentView, MeetDeadline, Merge, SetPriority, SetSeverity,
    SetStatus, Split, StartDeadline, StopDeadline, Undo,
};

#[derive(Subcommand)]
#[command(after_help = "An id may be shortened if it begins only one incident.\n\nExamples:\n  \
    holdfast incidents list --status open --sort priority\n  \
    holdfast incidents events 3f2a91c0 --around 1h\n  \
    holdfast incidents assign 3f2a91c0 ann --alike\n  \
    holdfast incidents deadline start 3f2a91c0 gdpr_authority CNIL\n  \
    holdfast incidents close 3f2a91c0 --cause 'a forgotten script' --actions 'stopped it'")]
pub enum Command {
    /// List incidents with severity, priority, status, assignee and the time left to report them.
    List(IncidentFilter),
    /// Show everything about one incident: risk and its parts, ATT&CK, entities, deadlines, alerts, history.
    Show(IncidentArg),
    /// Show the events, alerts and actions of one incident in the order of time.
    Timeline(IncidentArg),
    /// Show all events of the people and addresses that an incident concerns, even if no rule matched them.
    Events {
        #[command(flatten)]
        target: IncidentArg,
        /// The time to search before its first and after its last event, such as 30m or 2h.
        #[arg(long, default_value = "1h", value_parser = parse_span)]
        around: u64,
        /// The maximum number of events.
        #[arg(long, default_value_t = 200)]
        limit: usize,
        /// Do not shorten long texts.
        #[arg(long)]
        full: bool,
    },
    /// Acknowledge an incident: paging about it stops.
    Ack {
        #[command(flatten)]
        target: IncidentsArgs,
        /// More incidents to acknowledge.
        more: Vec<String>,
    },
    /// Assign an incident to somebody, or to nobody.
    Assign {
        #[command(flatten)]
        target: IncidentsArgs,
        /// The login of the assignee; without one, the incident is assigned to nobody.
        assignee: Option<String>,
    },
    /// Comment on an incident.
    Comment {
        #[command(flatten)]
        target: IncidentsArgs,
        /// The comment.
        text: String,
    },
    /// Set the status of an incident: in_progress, on_hold or resolved. Use `close` to close it.
    SetStatus {
        #[command(flatten)]
        target: IncidentsArgs,
        /// The new status.
        #[arg(value_parser = ["in_progress", "on_hold", "resolved"])]
        status: String,
        /// The reason; required to reopen a closed incident.
        #[arg(long = "reason", alias = "why", value_name = "REASON")]
        why: Option<String>,
    },
    /// Set the severity of an incident. With `auto`, it follows from the alerts.
    SetSeverity {
        #[command(flatten)]
        target: IncidentsArgs,
        /// The new severity.
        #[arg(value_parser = ["informational", "low", "medium", "high", "critical", "auto"])]
        severity: String,
        /// The reason.
        #[arg(long = "reason", alias = "why", value_name = "REASON")]
        why: Option<String>,
    },
    /// Set the priority of an incident. With `auto`, it follows from the risk.
    SetPriority {
        #[command(flatten)]
        target: IncidentsArgs,
        /// The new priority.
        #[arg(value_parser = ["low", "medium", "high", "critical", "auto"])]
        priority: String,
        /// The reason.
        #[arg(long = "reason", alias = "why", value_name = "REASON")]
        why: Option<String>,
    },
    /// Merge other incidents into this one. Each merge can be undone.
    Merge {
        #[command(flatten)]
        target: IncidentArg,
        /// The incidents to merge into it.
        #[arg(required = true)]
        others: Vec<String>,
        /// The reason.
        #[arg(long = "reason", alias = "why", value_name = "REASON")]
        why: Option<String>,
    },
    /// Split some alerts off into a new incident.
    Split {
        #[command(flatten)]
        target: IncidentArg,
        /// The ids of the alerts, as `show` lists them.
        #[arg(required = true)]
        alerts: Vec<String>,
        /// The reason.
        #[arg(long = "reason", alias = "why", value_name = "REASON")]
        why: Option<String>,
    },
    /// Undo a merge or a split. The history in `show` has the ids of changes.
    Undo {
        #[command(flatten)]
        target: IncidentArg,
        /// The id of the change.
        change: String,
        /// The reason.
        #[arg(long = "reason", alias = "why", value_name = "REASON")]
        why: String,
    },
    /// Track deadlines to report an incident, as the law or a contract demands.
    #[command(subcommand)]
    Deadline(DeadlineCommand),
    /// Write the post-mortem of an incident, before you close it. A later one replaces it; the history keeps both.
    PostMortem {
        #[command(flatten)]
        target: IncidentArg,
        /// The text: what happened, why, and what was changed so that it does not happen again.
        text: String,
    },
    /// Close an incident. Needs --cause and --actions, unless its post-mortem is written.
    Close {
        #[command(flatten)]
        target: IncidentsArgs,
        /// The root cause.
        #[arg(long, requires = "actions")]
        cause: Option<String>,
        /// The actions that keep it from happening again.
        #[arg(long, requires = "cause")]
        actions: Option<String>,
        /// The judgement of its alerts.
        #[arg(long, value_parser = ["true_positive", "benign", "false_positive"])]
        verdict: Option<String>,
    },
}

const ALERT_ID_CHARACTERS: usize = 64;

/// Commands for deadlines to report an incident.
#[derive(Subcommand)]
pub enum DeadlineCommand {
    /// Start a deadline: the incident must be reported. The time counts from the moment it became known.
    Start {
        #[command(flatten)]
        target: IncidentArg,
        #[command(flatten)]
        deadline: DeadlineArgs,
        /// The time since which the incident is known, such as 2026-03-02T09:00:00Z; now by default.
        #[arg(long, value_name = "TIME", value_parser = parse_time)]
        aware: Option<u64>,
        /// The number of hours that a contract allows. It cannot be more than the law allows.
        #[arg(long)]
        limit_hours: Option<u64>,
    },
    /// Record that the incident was reported.
    Met {
        #[command(flatten)]
        target: IncidentArg,
        #[command(flatten)]
        deadline: DeadlineArgs,
        /// The reference that the receiver gave to the report.
        #[arg(long)]
        reference: String,
        /// The time of the report; now by default.
        #[arg(long, value_name = "TIME", value_parser = parse_time)]
        at: Option<u64>,
    },
    /// Stop a deadline: the incident need not be reported after all.
    Stop {
        #[command(flatten)]
        target: IncidentArg,
        #[command(flatten)]
        deadline: DeadlineArgs,
        /// The reason.
        #[arg(long = "reason", alias = "why", value_name = "REASON")]
        why: String,
    },
}

/// A deadline to report.
#[derive(Args)]
pub struct DeadlineArgs {
    /// The kind: gdpr_authority (72 h), nis2_early_warning (24 h), nis2_notification (72 h) or processor_notice (24 h).
    #[arg(value_name = "KIND", value_parser = parse_enum::<DeadlineKind>)]
    clock: DeadlineKind,
    /// The authority, controller or tenant that the report is for or about.
    subject: String,
}

pub async fn run(remote: &Remote, command: Command) -> Result<()> {
    let client = &remote.connect().await?;
    match command {
        Command::List(list) => {
            let response = client.get(&list.path(remote.json)).await?;
            if !remote.json {
                seen::remember(&response.parse::<IncidentList>()?.incidents);
            }
            remote.print(&response, |response: IncidentList| {
                match response.incidents.is_empty() && list.omits_closed() {
                    true => "No incidents. Closed ones need --status open,closed.".into(),
                    false => view::format_table(&response.incidents, response.total),
                }
            })
        }
        Command::Show(target) => {
            remote.print(&client.get(&target.path(client).await?).await?, |incident: IncidentView| {
                seen::remember(std::slice::from_ref(&incident.summary));
                view::describe(incident)
            })
        }
        Command::Timeline(target) => {
            remote.print(&client.get(&(target.path(client).await? + "/timeline")).await?, view::format_timeline)
        }
        Command::Events { target, around, limit, full } => {
            print_events(remote, client, &target, around, limit, full).await
        }
        Command::Ack { target: mut targets, more } => {
            targets.also.splice(..0, more);
            targets.post_action(remote, client, "acknowledge", json!({})).await
        }
        Command::Assign { target: targets, assignee: Some(assignee) } => {
            targets.post_action(remote, client, "assign", Assign { assignee }).await
        }
        Command::Assign { target: targets, assignee: None } => {
            targets.post_action(remote, client, "unassign", json!({})).await
        }
        Command::Comment { target: targets, text } => {
            targets.post_action(remote, client, "comments", Comment { text }).await
        }
        Command::SetStatus { target: targets, status, why } => {
            targets.post_action(remote, client, "status", SetStatus { status: parse_enum(&status)?, why }).await
        }
        // `auto` is no value of the API: it becomes `None`, which clears the manual setting.
        Command::SetSeverity { target: targets, severity, why } => {
            targets
                .post_action(remote, client, "severity", SetSeverity { severity: parse_enum(&severity).ok(), why })
                .await
        }
        Command::SetPriority { target: targets, priority, why } => {
            targets
                .post_action(remote, client, "priority", SetPriority { priority: parse_enum(&priority).ok(), why })
                .await
        }
        Command::Merge { target, others: mut incidents, why } => {
            for id in &mut incidents {
                *id = resolve_incident_id(client, id).await?;
            }
            target.post_action(remote, client, "merge", Merge { incidents, why }).await
        }
        Command::Split { target, mut alerts, why } => {
            let incident: IncidentView = client.read(&target.path(client).await?).await?;
            for alert in alerts.iter_mut().filter(|alert| alert.len() < ALERT_ID_CHARACTERS) {
                *alert = complete_id("alert", alert, incident.alerts.iter().map(|target| target.id.clone()))?;
            }
            target.post_action(remote, client, "split", Split { alerts, why }).await
        }
        Command::Undo { target, change, why } => target.post_action(remote, client, "undo", Undo { change, why }).await,
        Command::Deadline(command) => run_deadline(remote, client, command).await,
        Command::PostMortem { target, text } => {
            target.post_action(remote, client, "post-mortem", Comment { text }).await
        }
        Command::Close { target: targets, cause, actions, verdict } => {
            ensure!(
                cause.is_some()
                    || client.read::<IncidentView>(&targets.target.path(client).await?).await?.post_mortem.is_some(),
                "closing needs --cause and --actions, or a post-mortem"
            );
            let verdict = verdict.as_deref().map(parse_enum).transpose()?;
            targets.post_action(remote, client, "close", Close { cause, actions, verdict }).await
        }
    }
}

async fn run_deadline(remote: &Remote, client: &Client, command: DeadlineCommand) -> Result<()> {
    match command {
        DeadlineCommand::Start { target, deadline: DeadlineArgs { clock, subject }, aware, limit_hours } => {
            target
                .post_action(
                    remote,
                    client,
                    "clocks",
                    StartDeadline { clock, subject, aware_ms: aware, limit_hours, why: None },
                )
                .await
        }
        DeadlineCommand::Met { target, deadline: DeadlineArgs { clock, subject }, reference, at } => {
            target
                .post_action(remote, client, "clocks/met", MeetDeadline { clock, subject, at_ms: at, reference })
                .await
        }
        DeadlineCommand::Stop { target, deadline: DeadlineArgs { clock, subject }, why } => {
            target.post_action(remote, client, "clocks/stopped", StopDeadline { clock, subject, why }).await
        }
    }
}

/// Searches and prints the events around an incident.
async fn print_events(
    remote: &Remote,
    client: &Client,
    target: &IncidentArg,
    around_ms: u64,
    limit: usize,
    full: bool,
) -> Result<()> {
    let incident = client.read(&target.path(client).await?).await?;
    let search =
        surrounding_search(&incident, around_ms, limit).context("the incident has no entities to search for")?;
    if !remote.json {
        let query = sanitise(&to_text(&search.query));
        let from = format_time(search.from_ms);
        let to = format_time(search.to_ms);
        let tenant = search.tenant.as_ref().map(|tenant| format!(" --tenant '{tenant}'")).unwrap_or_default();
        println!("holdfast events search '{query}' --from {from} --to {to}{tenant}\n");
    }
    searches::print_result(remote, client, client.post("/v1/events/search", &search).await?, full).await
}
