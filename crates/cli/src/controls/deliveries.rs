//! `holdfast deliveries`: the data that went to recipients, by tenant and day.

use crate::connection::{Remote, with_query};
use crate::terminal::show::{self, cells, comma_list};
use anyhow::{Context as _, Result};
use clap::Args;
use controls::types::{DeliveryList, DeliveryView};
use jiff::civil::Date;
use jiff::tz::TimeZone;
use model::duration::DAY_MS;

const HEADER: [&str; 10] =
    ["TENANT", "DAY", "WAY", "RECIPIENT", "PURPOSE", "CATEGORIES", "RECORDS", "BYTES", "MASKED", "REFUSED"];

#[derive(Args)]
#[command(after_help = "It lists exports, sinks and backups. Days are in UTC.\n\nExamples:\n  \
    holdfast deliveries\n  \
    holdfast deliveries --recipient printer --from 2027-01-01 --to 2027-03-31")]
pub struct DeliveriesArgs {
    #[command(flatten)]
    remote: Remote,
    /// Only this tenant. Default: your own; all for the platform's accounts.
    #[arg(long)]
    tenant: Option<String>,
    /// Only this recipient.
    #[arg(long, value_name = "ID")]
    recipient: Option<String>,
    /// The first day. Default: 30 days before the last.
    #[arg(long, value_name = "DATE", value_parser = parse_day)]
    from: Option<u64>,
    /// The last day. Default: today.
    #[arg(long, value_name = "DATE", value_parser = parse_day)]
    to: Option<u64>,
    /// The highest number of lines.
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(1..))]
    limit: u32,
}

pub async fn run(command: DeliveriesArgs) -> Result<()> {
    let remote = &command.remote;
    let DeliveriesArgs { tenant, recipient, from, to, limit, .. } = command;
    let from = from.map(|ms| ms.to_string());
    let to = to.map(|ms| (ms + DAY_MS).to_string());
    let path =
        with_query("/v1/deliveries", [("tenant", tenant), ("recipient", recipient), ("from_ms", from), ("to_ms", to)]);
    let response =
        remote.connect().await?.get_pages(&path, limit as usize, |page: DeliveryList| page.next_page_token).await?;
    remote.print(&response, |response: DeliveryList| {
        let more = show::text_if(response.next_page_token.is_some(), "\nThere may be more: raise --limit.");
        show::table_or("No deliveries on these days.", HEADER, response.deliveries.iter().map(row)) + more
    })
}

fn row(delivery: &DeliveryView) -> [String; 10] {
    let DeliveryView { tenant, day, way, recipient, purpose, categories, records, bytes, masked, refused } = delivery;
    cells![tenant, day, way, recipient, purpose, comma_list(categories), records, bytes, masked, refused]
}

/// Parses a date such as `2027-01-31` into its beginning in UTC, in Unix milliseconds.
fn parse_day(text: &str) -> Result<u64> {
    let date: Date = text.parse().with_context(|| format!("'{text}' is not a date such as 2027-01-31"))?;
    let start_ms = date.to_zoned_datetime(TimeZone::UTC)?.timestamp().as_millisecond();
    u64::try_from(start_ms).with_context(|| format!("'{text}' is before 1970"))
}
