//! `holdfast notifications`: notifications that could not be delivered. Their route is `/v1/notices`.

use crate::connection::{Remote, query};
use crate::terminal::prompt::Confirmation;
use crate::terminal::show::{self, cells, time, when};
use clap::{Args, Subcommand};
use siem::types::{NotificationSelection, NotificationsAffected, RejectedList, RejectedNotificationView};

const PATH: &str = "/v1/notices/refused";

#[derive(Subcommand)]
#[command(after_help = "A notification is kept if a sink rejects it permanently, or does not accept it for a day.\n\n\
    Examples:\n  \
    holdfast notifications list --sink pager\n  \
    holdfast notifications replay pager --all")]
pub enum Command {
    /// List rejected notifications, the newest first, and those that are still being retried.
    List {
        /// Only notifications for this sink.
        #[arg(long)]
        sink: Option<String>,
    },
    /// Send rejected notifications again, with the same keys as before.
    Replay(Selection),
    /// Delete rejected notifications.
    Delete {
        #[command(flatten)]
        selection: Selection,
        #[command(flatten)]
        confirmation: Confirmation,
    },
}

#[derive(Args)]
pub struct Selection {
    /// The sink that rejected them.
    sink: String,
    /// The keys of the notifications, as `list` shows them.
    #[arg(required_unless_present = "all")]
    keys: Vec<String>,
    /// All notifications that the sink rejected.
    #[arg(long, conflicts_with = "keys")]
    all: bool,
}

pub async fn run(remote: &Remote, command: Command) -> anyhow::Result<()> {
    let client = remote.connect().await?;
    let (Selection { sink, keys, all }, action, done) = match command {
        Command::List { sink } => {
            return remote
                .print(&client.get(&query(PATH, [("limit", Some("500".into())), ("sink", sink)])).await?, list);
        }
        Command::Replay(selection) => (selection, "replay", "will be sent again"),
        Command::Delete { selection, confirmation } => {
            let count = if selection.all { "all".into() } else { selection.keys.len().to_string() };
            confirmation.ask(&format!("Delete {count} rejected notifications of {}", selection.sink))?;
            (selection, "drop", "deleted")
        }
    };
    let response =
        client.post(&format!("{PATH}/{action}"), &NotificationSelection { sink, keys: (!all).then_some(keys) }).await?;
    remote.print(&response, |NotificationsAffected { count }| format!("{count} {done}"))
}

fn list(found: RejectedList) -> String {
    let row = |one: &RejectedNotificationView| {
        let reason = format!("{}{}", when(one.is_asked_for, "being replayed: "), one.reason);
        cells![one.sink, one.key, one.severity, time(one.refused_ms), reason, one.subject]
    };
    let header = ["sink", "key", "severity", "rejected", "reason", "subject"];
    let waiting = found.waiting.iter().map(|one| cells![one.sink, one.key, time(one.since_ms)]);
    show::table_or("No notification was rejected.", header, found.notices.iter().map(row))
        + &show::section("Not delivered yet, and being retried", ["sink", "key", "since"], waiting)
}
