//! `holdfast tickets`: tickets, which track the work on incidents in other systems.

use super::lookup::{ID_CHARACTERS, resolve_incident_id};
use crate::connection::{Client, Remote, with_query};
use crate::terminal::show::{self, cells, format_time, parse_enum, parse_pair, short_id, to_text};
use clap::{Args, Subcommand};
use holdfast_client::encode;
use siem::types::{ChangeTicket, NewTicket, TicketList, TicketState, TicketSync, TicketView};
use std::collections::BTreeMap;

#[derive(Subcommand)]
#[command(
    after_help = "An incident has one ticket in each queue. Every revision is sent to the sinks that take tickets.\n\n\
    Examples:\n  \
    holdfast tickets create 3f2a91c0 jira --field project=SOC\n  \
    holdfast tickets change 88c1 --state in_progress --comment 'looking at it'"
)]
pub enum Command {
    /// List tickets, the most recently changed first.
    List {
        /// Only tickets of this incident: its id, or the beginning of it.
        #[arg(long)]
        incident: Option<String>,
        /// Only tickets in this queue.
        #[arg(long)]
        queue: Option<String>,
        /// Only tickets in this state: open, in_progress, waiting or done.
        #[arg(long)]
        state: Option<String>,
    },
    /// Show everything about one ticket.
    Show(TicketArg),
    /// Create a ticket for an incident in a queue.
    Create {
        /// The incident's id, or the beginning of it.
        incident: String,
        /// The queue in the other system.
        queue: String,
        /// The title, in one line; by default the incident's title.
        #[arg(long)]
        title: Option<String>,
        /// The description.
        #[arg(long, default_value = "")]
        description: String,
        /// A field of the other system. Can be repeated.
        #[arg(long = "field", value_name = "NAME=VALUE", value_parser = parse_pair)]
        fields: Vec<(String, String)>,
    },
    /// Change a ticket. Either all changes are made, or none.
    Change(ChangeTicketArgs),
    /// Send a ticket again to the sinks that refused it.
    Retry(TicketArg),
}

/// One ticket.
#[derive(Args)]
pub struct TicketArg {
    /// The ticket's id, or the beginning of it.
    id: String,
}

/// The changes to a ticket.
#[derive(Args)]
pub struct ChangeTicketArgs {
    #[command(flatten)]
    target: TicketArg,
    /// The new title.
    #[arg(long)]
    title: Option<String>,
    /// The new state: open, in_progress, waiting or done.
    #[arg(long, value_parser = parse_enum::<TicketState>)]
    state: Option<TicketState>,
    /// A field of the other system; NAME= removes it. Can be repeated.
    #[arg(long = "field", value_name = "NAME=VALUE", value_parser = parse_pair)]
    fields: Vec<(String, String)>,
    /// A comment to add.
    #[arg(long)]
    comment: Option<String>,
    /// A link to add: a URL, or the id of a related ticket or incident.
    #[arg(long)]
    link: Option<String>,
    /// A link to remove.
    #[arg(long)]
    unlink: Option<String>,
}

pub async fn run(remote: &Remote, command: Command) -> anyhow::Result<()> {
    let client = &remote.connect().await?;
    let response = match command {
        Command::List { mut incident, queue, state } => {
            if let Some(id) = &mut incident {
                *id = resolve_incident_id(client, id).await?;
            }
            let path =
                with_query("/v1/tickets?limit=200", [("incident", incident), ("queue", queue), ("state", state)]);
            return remote.print(&client.get(&path).await?, format_list);
        }
        Command::Show(target) => client.get(&target.path(client).await?).await?,
        Command::Create { incident, queue, title, description, fields } => {
            let new = NewTicket { incident: resolve_incident_id(client, &incident).await?, queue, title, description };
            let created = client.post("/v1/tickets", &new).await?;
            if fields.is_empty() {
                return remote.print(&created, describe);
            }
            let path = format!("/v1/tickets/{}", created.parse::<TicketView>()?.id);
            client.patch(&path, &ChangeTicket { fields: field_changes(fields), ..Default::default() }).await?
        }
        Command::Change(ChangeTicketArgs { target, title, state, fields, comment, link, unlink }) => {
            let change =
                ChangeTicket { title, state, fields: field_changes(fields), comment, link, unlink, retry: false };
            client.patch(&target.path(client).await?, &change).await?
        }
        Command::Retry(target) => {
            client.patch(&target.path(client).await?, &ChangeTicket { retry: true, ..Default::default() }).await?
        }
    };
    remote.print(&response, describe)
}

impl TicketArg {
    async fn path(&self, client: &Client) -> anyhow::Result<String> {
        if self.id.len() >= ID_CHARACTERS {
            return Ok(format!("/v1/tickets/{}", encode(&self.id)));
        }
        let response: TicketList = client.read("/v1/tickets?limit=500").await?;
        Ok(format!(
            "/v1/tickets/{}",
            show::complete_id("ticket", &self.id, response.tickets.into_iter().map(|ticket| ticket.id))?
        ))
    }
}

fn field_changes(fields: Vec<(String, String)>) -> BTreeMap<String, Option<String>> {
    show::warn_of_repeated(fields.iter().map(|(name, _)| name.as_str()));
    fields.into_iter().map(|(name, value)| (name, Some(value).filter(|value| !value.is_empty()))).collect()
}

fn format_sync(ticket: &TicketView) -> String {
    if ticket.sync == TicketSync::Pending && ticket.expected.is_empty() {
        "no sink takes it".into()
    } else {
        to_text(&ticket.sync)
    }
}

fn format_list(response: TicketList) -> String {
    let row = |ticket: &TicketView| {
        cells![
            short_id(&ticket.id),
            short_id(&ticket.incident),
            ticket.queue,
            ticket.state,
            format_sync(ticket),
            format_time(ticket.updated_ms),
            ticket.title
        ]
    };
    show::table_or(
        "No tickets.",
        ["id", "incident", "queue", "state", "sync", "updated", "title"],
        response.tickets.iter().map(row),
    )
}

fn describe(ticket: TicketView) -> String {
    let [id, incident, queue, state, revision, sync] = cells![
        ticket.id,
        short_id(&ticket.incident),
        ticket.queue,
        ticket.state,
        ticket.revision,
        format_sync(&ticket)
    ];
    let facts = format!("id {id}  incident {incident}  queue {queue}  state {state}  revision {revision}  sync {sync}");
    let mut lines = vec![ticket.title, facts];
    lines.extend(ticket.fields.iter().map(|(name, value)| format!("{name} = {value}")));
    lines.extend(ticket.links.iter().map(|link| format!("see {link}")));
    lines.extend(ticket.sinks.iter().map(|sink| {
        let outcome = sink.refused.as_ref().map_or("accepted".to_owned(), |reason| format!("rejected ({reason})"));
        format!("{}  {} {outcome} revision {}", format_time(sink.at_ms), sink.sink, sink.revision)
    }));
    lines.extend(
        ticket
            .comments
            .iter()
            .map(|comment| format!("{}  {}: {}", format_time(comment.at_ms), comment.by, comment.text)),
    );
    show::join_lines(lines)
}
