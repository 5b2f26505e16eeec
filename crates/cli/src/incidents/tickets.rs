//! `holdfast tickets`: tickets, which track the work on incidents in other systems.

use super::lookup::{ID_CHARACTERS, find};
use crate::connection::{Client, Remote, query};
use crate::terminal::show::{self, cells, pair, short, text, time, word};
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
    Show(One),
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
        #[arg(long = "field", value_name = "NAME=VALUE", value_parser = pair)]
        fields: Vec<(String, String)>,
    },
    /// Change a ticket. Either all changes are made, or none.
    Change(Change),
    /// Send a ticket again to the sinks that refused it.
    Retry(One),
}

/// One ticket.
#[derive(Args)]
pub struct One {
    /// The ticket's id, or the beginning of it.
    id: String,
}

/// The changes to a ticket.
#[derive(Args)]
pub struct Change {
    #[command(flatten)]
    one: One,
    /// The new title.
    #[arg(long)]
    title: Option<String>,
    /// The new state: open, in_progress, waiting or done.
    #[arg(long, value_parser = word::<TicketState>)]
    state: Option<TicketState>,
    /// A field of the other system; NAME= removes it. Can be repeated.
    #[arg(long = "field", value_name = "NAME=VALUE", value_parser = pair)]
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
                *id = find(client, id).await?;
            }
            let path = query("/v1/tickets?limit=200", [("incident", incident), ("queue", queue), ("state", state)]);
            return remote.print(&client.get(&path).await?, table);
        }
        Command::Show(one) => client.get(&one.path(client).await?).await?,
        Command::Create { incident, queue, title, description, fields } => {
            let new = NewTicket { incident: find(client, &incident).await?, queue, title, description };
            let created = client.post("/v1/tickets", &new).await?;
            if fields.is_empty() {
                return remote.print(&created, describe);
            }
            let path = format!("/v1/tickets/{}", created.read::<TicketView>()?.id);
            client.patch(&path, &ChangeTicket { fields: changes(fields), ..Default::default() }).await?
        }
        Command::Change(Change { one, title, state, fields, comment, link, unlink }) => {
            let change = ChangeTicket { title, state, fields: changes(fields), comment, link, unlink, retry: false };
            client.patch(&one.path(client).await?, &change).await?
        }
        Command::Retry(one) => {
            client.patch(&one.path(client).await?, &ChangeTicket { retry: true, ..Default::default() }).await?
        }
    };
    remote.print(&response, describe)
}

impl One {
    async fn path(&self, client: &Client) -> anyhow::Result<String> {
        if self.id.len() >= ID_CHARACTERS {
            return Ok(format!("/v1/tickets/{}", encode(&self.id)));
        }
        let found: TicketList = client.read("/v1/tickets?limit=500").await?;
        Ok(format!("/v1/tickets/{}", show::complete("ticket", &self.id, found.tickets.into_iter().map(|one| one.id))?))
    }
}

fn changes(fields: Vec<(String, String)>) -> BTreeMap<String, Option<String>> {
    show::warn_of_repeated(fields.iter().map(|(name, _)| name.as_str()));
    fields.into_iter().map(|(name, value)| (name, Some(value).filter(|value| !value.is_empty()))).collect()
}

fn sync(one: &TicketView) -> String {
    if one.sync == TicketSync::Pending && one.expected.is_empty() { "no sink takes it".into() } else { text(&one.sync) }
}

fn table(found: TicketList) -> String {
    let row = |one: &TicketView| {
        cells![short(&one.id), short(&one.incident), one.queue, one.state, sync(one), time(one.updated_ms), one.title]
    };
    show::table_or(
        "No tickets.",
        ["id", "incident", "queue", "state", "sync", "updated", "title"],
        found.tickets.iter().map(row),
    )
}

fn describe(one: TicketView) -> String {
    let [id, incident, queue, state, revision, sync] =
        cells![one.id, short(&one.incident), one.queue, one.state, one.revision, sync(&one)];
    let facts = format!("id {id}  incident {incident}  queue {queue}  state {state}  revision {revision}  sync {sync}");
    let mut lines = vec![one.title, facts];
    lines.extend(one.fields.iter().map(|(name, value)| format!("{name} = {value}")));
    lines.extend(one.links.iter().map(|link| format!("see {link}")));
    lines.extend(one.sinks.iter().map(|sink| {
        let outcome = sink.refused.as_ref().map_or("accepted".to_owned(), |why| format!("rejected ({why})"));
        format!("{}  {} {outcome} revision {}", time(sink.at_ms), sink.sink, sink.revision)
    }));
    lines.extend(
        one.comments.iter().map(|comment| format!("{}  {}: {}", time(comment.at_ms), comment.by, comment.text)),
    );
    show::lines(lines)
}
