//! `holdfast records follow`: prints the changes of a table as they happen.

use super::name::TableName;
use crate::connection::{Client, with_query};
use anyhow::{Context as _, Result};
use clap::Args;
use holdfast_client::Request;
use serde_json::Value;
use std::io::Write as _;

/// The time for which a node waits for changes, in seconds. It is shorter than the client's limit for one attempt.
const WAIT_SECONDS: u64 = 5;

#[derive(Args)]
pub struct FollowArgs {
    /// The table.
    #[arg(value_name = "TENANT/TABLE")]
    table: TableName,
    /// Only changes of records that match this filter before or after them. The table must keep earlier versions.
    filter: Option<String>,
    /// Print the record as it was just before and after each change. The table must keep earlier versions.
    #[arg(long)]
    images: bool,
    /// Print the beginning and the end of a data subject's restriction too.
    #[arg(long)]
    restrictions: bool,
    /// Fail once a copy of the records would be wrong, as after a restriction. Default: warn and go on.
    #[arg(long, value_name = "BOOL")]
    live: Option<bool>,
}

impl FollowArgs {
    /// Prints one line of JSON for each change, until the process is interrupted or its output is closed.
    pub async fn run(self, client: &Client) -> Result<()> {
        let parameters = [
            ("wait", Some(WAIT_SECONDS.to_string())),
            ("filter", self.filter),
            ("images", self.images.then(|| "true".into())),
            ("restrictions", self.restrictions.then(|| "true".into())),
            ("live", self.live.map(|live| live.to_string())),
        ];
        let path = with_query(&format!("{}/changes", self.table.path()), parameters);
        let mut position = None::<String>;
        let mut was_stale = false;
        loop {
            let request =
                position.iter().fold(Request::get(&path), |request, token| request.header("holdfast-session", token));
            let response = client.exchange(&path, request).await?;
            let page = response.json::<Value>()?;
            if page["stale"] == true && !was_stale {
                eprintln!("warning: a copy of these records may be wrong from here on: list them again");
            }
            was_stale = page["stale"] == true;
            for change in page["changes"].as_array().context("the response has no changes")? {
                match writeln!(std::io::stdout(), "{change}") {
                    Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => return Ok(()),
                    written => written?,
                }
            }
            position = Some(response.header("holdfast-session").context("the response has no position")?.to_owned());
        }
    }
}
