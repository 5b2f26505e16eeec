//! `holdfast retention`: retention periods and legal holds.

use super::name::TableName;
use crate::connection::Remote;
use crate::terminal::prompt::Confirmation;
use crate::terminal::show::{self, cells, parse_pair, parse_span, span};
use anyhow::{Context as _, Result, ensure};
use clap::Subcommand;
use model::duration::DAY_MS;
use store::types::{LegalHold, LogRetention, RetentionChanges, RetentionView, TableRetention};

const PATH: &str = "/v1/retention";

#[derive(Subcommand)]
#[command(after_help = "Examples:\n  \
    holdfast retention change changes=2d events=30d\n  \
    holdfast retention change acme/calls=365d     # records expire a year after their last change\n  \
    holdfast retention change acme/calls=forever\n  \
    holdfast retention hold acme 'file 7/2026'")]
pub enum Command {
    /// Show the retention periods and the legal holds.
    Show,
    /// Change retention periods. Expired data is purged within minutes.
    Change {
        /// NAME is one that `show` lists, or TENANT/TABLE. A table takes days; in development also seconds, such as 5s.
        #[arg(required = true, value_name = "NAME=DURATION")]
        periods: Vec<String>,
        #[command(flatten)]
        confirmation: Confirmation,
    },
    /// Place a tenant under a legal hold: none of its data expires.
    Hold {
        /// The tenant.
        tenant: String,
        /// The reason, such as a file number.
        reason: String,
    },
    /// Release a legal hold.
    Release {
        /// The tenant.
        tenant: String,
    },
}

pub async fn run(remote: &Remote, command: Command) -> Result<()> {
    let hold = |tenant, reason| RetentionChanges { holds: vec![LegalHold { tenant, reason }], ..Default::default() };
    let changes = match command {
        Command::Show => return remote.print(&remote.connect().await?.get(PATH).await?, describe),
        Command::Change { periods, confirmation } => {
            let changes = parse_changes(&periods)?;
            confirmation
                .confirm_irreversible(&format!("Set {}, and purge the data that expires", periods.join(" ")))?;
            changes
        }
        Command::Hold { tenant, reason } => hold(tenant, Some(reason)),
        Command::Release { tenant } => hold(tenant, None),
    };
    remote.print(&remote.connect().await?.patch(PATH, &changes).await?, describe)
}

/// Parses periods such as `changes=2d` and `acme/calls=365d`.
fn parse_changes(periods: &[String]) -> Result<RetentionChanges> {
    let mut changes = RetentionChanges::default();
    show::warn_of_repeated(periods.iter().filter_map(|period| period.split('=').next()));
    for period in periods {
        let (name, period) = parse_pair(period).with_context(|| period.clone())?;
        if !name.contains('/') {
            changes.logs.insert(name, parse_span(&period)? / 1_000);
            continue;
        }
        let TableName { tenant, table } = name.parse()?;
        let ms = if ["forever", "ever"].contains(&period.as_str()) { None } else { Some(parse_span(&period)?) };
        // `12m`, meant as months, must not purge a table.
        let days = ms.filter(|ms| ms % DAY_MS == 0).map(|ms| ms / DAY_MS);
        let seconds = period.strip_suffix('s').and_then(|number| number.parse::<u64>().ok()).filter(|_| days.is_none());
        ensure!(
            ms.is_none() || days.is_some() || seconds.is_some(),
            "'{period}' is not a number of days, such as 365d, or in development of seconds, such as 5s"
        );
        changes.tables.push(TableRetention { tenant, table, days, seconds, agreed: false });
    }
    Ok(changes)
}

fn describe(view: RetentionView) -> String {
    let period = |seconds: u64| span(seconds.saturating_mul(1_000));
    let log = |item: &LogRetention| {
        cells![item.name, period(item.seconds), period(item.default_seconds), period(item.least_seconds)]
    };
    let table = |item: &TableRetention| {
        [
            format!("{}/{}", item.tenant, item.table),
            item.seconds.map_or_else(|| format!("{}d", item.days.unwrap_or(0)), period),
        ]
    };
    show::table(["data", "kept for", "default", "minimum"], view.logs.iter().map(log))
        + &show::section("Tables", ["table", "records expire after"], view.tables.iter().map(table))
        + &show::section(
            "Legal holds",
            ["tenant", "reason"],
            view.holds.iter().map(|item| cells![item.tenant, item.reason]),
        )
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn table_retention_period_must_be_whole_days_or_seconds() {
        let parse = |periods: &str| parse_changes(&periods.split(' ').map(str::to_owned).collect::<Vec<_>>());
        let expected = json!({
            "logs": {"changes": 129_600, "events": 864_000},
            "tables": [
                {"tenant": "acme", "table": "calls", "days": 365},
                {"tenant": "acme", "table": "notes", "days": null},
            ],
            "holds": [],
        });
        assert_eq!(json!(parse("changes=36h events=10d acme/calls=365d acme/notes=ever").unwrap()), expected);
        assert_eq!(parse("acme/calls=5s").unwrap().tables[0].seconds, Some(5));
        for invalid in
            ["changes", "changes=", "changes=x", "acme/calls=36h", "acme/calls=12m", "acme/=1d", "changes=ever"]
        {
            assert!(parse(invalid).is_err(), "{invalid}");
        }
    }
}
