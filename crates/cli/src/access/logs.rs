//! `holdfast access logs`: reviews of failed logins and of access to records.

use crate::connection::{Client, Remote, query};
use crate::terminal::show::{self, cells, parse_time, text, time, when, word};
use anyhow::{Context as _, Result};
use api::types::{LogDecision, LogItem, LogKind, LogReview, SignLogReview};
use clap::Args;

#[derive(Args)]
pub struct Review {
    /// The log: failed-logins, which is reviewed every week, or access-log, every quarter.
    #[arg(value_parser = word::<LogKind>)]
    kind: LogKind,
    /// The end of the reviewed period. Default: now.
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    until: Option<u64>,
    /// Sign the review that this command printed.
    #[arg(long, value_name = "REVIEW")]
    sign: Option<String>,
    /// A finding: the number of an item, and what is wrong with it. It raises an alert.
    #[arg(long, alias = "open", requires = "sign", value_name = "NUMBER=REASON")]
    finding: Vec<String>,
}

impl Review {
    /// Prints the review with a value `UNTIL_MS-HASH`. Given that as `--sign`, signs it: items without a finding pass.
    pub async fn run(&self, remote: &Remote, client: &Client) -> Result<()> {
        let path = format!("/v1/access/logs/{}", text(&self.kind));
        let until = |ms: Option<u64>| query(&path, [("until_ms", ms.map(|ms| ms.to_string()))]);
        let Some(sign) = &self.sign else { return remote.print(&client.get(&until(self.until)).await?, describe) };
        let read = sign.split_once('-').and_then(|(until_ms, hash)| Some((until_ms.parse().ok()?, hash.to_owned())));
        let (until_ms, hash) = read.context("--sign: give the value that this command prints without it")?;
        let review: LogReview = client.read(&until(Some(until_ms))).await?;
        let mut decisions = vec![LogDecision { fine: true, why: None }; review.items.len()];
        for finding in &self.finding {
            let (number, why) = finding.split_once('=').unwrap_or((finding, ""));
            let decision = number.parse::<usize>().ok().and_then(|number| decisions.get_mut(number.checked_sub(1)?));
            *decision.with_context(|| format!("there is no item {number}"))? =
                LogDecision { fine: false, why: Some(why.into()) };
        }
        let done = client.post(&path, &SignLogReview { until_ms, hash, decisions }).await?;
        remote.print(&done, |done: LogReview| format!("Reviewed until {}.", time(done.until_ms)))
    }
}

fn describe(review: LogReview) -> String {
    let LogReview { kind, region, from_ms, until_ms, due_ms, items, others, cut, hash } = review;
    let row = |(number, item): (usize, LogItem)| {
        cells![number, item.user, item.address.or(item.table), item.count, item.changes, time(item.last_ms)]
    };
    let table = show::table(["", "user", "address or table", "times", "changes", "last"], (1..).zip(items).map(row));
    let more = when(others > 0 || cut, "\nThe period has more items than one review takes: shorten it with --until.");
    let ([from, until, due], kind) = ([from_ms, until_ms, due_ms].map(time), text(&kind));
    format!("{kind} of {region} from {from} to {until}, due {due}\n{table}{more}\nTo sign it: --sign {until_ms}-{hash}")
}
