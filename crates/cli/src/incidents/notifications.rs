//! `holdfast notifications`: notifications that could not be delivered. Their route is `/v1/notices`.

use crate::connection::{Remote, with_query};
use crate::terminal::prompt::Confirmation;
use crate::terminal::show::{self, cells, format_time, text_if};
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
    Replay(NotificationArgs),
    /// Delete rejected notifications.
    Delete {
        #[command(flatten)]
        selection: NotificationArgs,
        #[command(flatten)]
        confirmation: Confirmation,
    },
}

#[derive(Args)]
pub struct NotificationArgs {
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
    let (NotificationArgs { sink, keys, all }, action, outcome) = match command {
        Command::List { sink } => {
            return remote.print(
                &client.get(&with_query(PATH, [("limit", Some("500".into())), ("sink", sink)])).await?,
                format_list,
            );
        }
        Command::Replay(selection) => (selection, "replay", "will be sent again"),
        Command::Delete { selection, confirmation } => {
            let count = if selection.all { "all".into() } else { selection.keys.len().to_string() };
            confirmation
                .confirm_irreversible(&format!("Delete {count} rejected notifications of {}", selection.sink))?;
            (selection, "drop", "deleted")
        }
    };
    let response =
        client.post(&format!("{PATH}/{action}"), &NotificationSelection { sink, keys: (!all).then_some(keys) }).await?;
    remote.print(&response, |NotificationsAffected { count }| format!("{count} {outcome}"))
}

fn format_list(response: RejectedList) -> String {
    let row = |notification: &RejectedNotificationView| {
        let reason = format!("{}{}", text_if(notification.is_asked_for, "being replayed: "), notification.reason);
        cells![
            notification.sink,
            notification.key,
            notification.severity,
            format_time(notification.refused_ms),
            reason,
            notification.subject
        ]
    };
    let header = ["sink", "key", "severity", "rejected", "reason", "subject"];
    let waiting = response
        .waiting
        .iter()
        .map(|notification| cells![notification.sink, notification.key, format_time(notification.since_ms)]);
    show::table_or("No notification was rejected.", header, response.notices.iter().map(row))
        + &show::section("Not delivered yet, and being retried", ["sink", "key", "since"], waiting)
}
