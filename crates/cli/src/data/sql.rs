//! `holdfast sql`: runs a query over the tables of a tenant.

use crate::connection::Remote;
use crate::terminal::show::{empty_table, sanitise, to_text};
use anyhow::{Context as _, Result};
use clap::Args;
use holdfast_client::{Method, Request, encode};
use jiff::Timestamp;
use jiff::tz::TimeZone;
use model::sql::Dialect;
use store::types::{SqlQuery, SqlResult};

#[derive(Args)]
#[command(after_help = "Examples:\n  \
    holdfast sql acme 'SELECT city, count(*) FROM contacts GROUP BY city'\n  \
    holdfast sql acme 'SELECT name FROM contacts WHERE city = $1' --parameter Basel\n  \
    holdfast sql acme --zone Europe/Berlin - < yesterday.sql")]
pub struct SqlArgs {
    /// The tenant.
    tenant: String,
    /// One SELECT. - is standard input.
    query: String,
    /// The value of $1; given again, that of $2, and so on. It takes its type from its place. For ANY, a list in JSON.
    #[arg(long = "parameter", value_name = "VALUE", allow_hyphen_values = true)]
    parameters: Vec<String>,
    /// The time zone in which days begin and times are printed, such as Europe/Berlin. Default: UTC.
    #[arg(long, value_name = "ZONE")]
    zone: Option<String>,
    /// The dialect: postgresql, or legacy for the results of the releases up to the third. Default: the cluster's.
    #[arg(long)]
    dialect: Option<Dialect>,
    /// The registered recipient, if the result leaves for one.
    #[arg(long, value_name = "ID")]
    recipient: Option<String>,
    #[command(flatten)]
    remote: Remote,
}

pub async fn run(SqlArgs { tenant, query, parameters, zone, dialect, recipient, remote }: SqlArgs) -> Result<()> {
    let sql = if query == "-" { std::io::read_to_string(std::io::stdin()).context("standard input")? } else { query };
    let display_zone = zone.as_deref().and_then(|name| TimeZone::get(name).ok());
    let parameters = parameters.into_iter().map(Into::into).collect();
    let body = SqlQuery { sql, parameters, time_zone: zone, dialect, timeout_ms: None };
    let path = format!("/v1/tenants/{}/sql?values={}", encode(&tenant), if remote.json { "number" } else { "text" });
    let prepare = |request: Request| {
        recipient.iter().fold(request.json(&body), |request, id| request.header("holdfast-recipient", id))
    };
    let response = remote.connect().await?.send(Method::POST, &path, prepare).await?;
    remote.print(&response, |result: SqlResult| {
        let names: Vec<String> = result.columns.iter().map(|column| sanitise(&column.name)).collect();
        let mut table = empty_table(names.iter().map(String::as_str));
        for row in &result.rows {
            table.add_row(row.iter().zip(&result.columns).map(|(value, column)| {
                let cell = sanitise(&to_text(value));
                let zone = display_zone.as_ref().filter(|_| column.kind == "time");
                zone.and_then(|zone| format_in_zone(&cell, zone)).unwrap_or(cell)
            }));
        }
        if result.truncated {
            eprintln!("holdfast: only the first {} rows are shown: narrow the query", result.rows.len());
        }
        table.to_string()
    })
}

/// Writes a time of RFC 3339 with the offset that a zone has then.
fn format_in_zone(time: &str, zone: &TimeZone) -> Option<String> {
    let time: Timestamp = time.parse().ok()?;
    Some(format!("{:.3}", time.display_with_offset(zone.to_offset(time))))
}
