//! `holdfast access logs`: reviews of failed logins and of access to records.

use crate::connection::{Client, Remote, Response, with_query};
use crate::terminal::prompt::Confirmation;
use crate::terminal::show::{self, cells, format_time, parse_enum, parse_time, text_if, to_text};
use anyhow::{Context as _, Result, ensure};
use clap::Args;
use holdfast_client::encode;
use iam::types::{LogDecision, LogItem, LogKind, LogReview, SignLogReview};
use topology::types::NodeList;

#[derive(Args)]
pub struct LogReviewArgs {
    /// The log: failed-logins, which is reviewed every week, or access-log, every quarter.
    #[arg(value_parser = parse_enum::<LogKind>)]
    kind: LogKind,
    /// The end of the reviewed period. Default: now, or earlier if there are too many items for one review.
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    until: Option<u64>,
    /// The region whose log it is. Default: that of the node.
    #[arg(long)]
    region: Option<String>,
    /// Sign the review that this command printed. Without a value: print it, ask, and sign that.
    #[arg(long, value_name = "REVIEW", num_args = 0..=1, default_missing_value = "")]
    sign: Option<String>,
    #[command(flatten)]
    confirmation: Confirmation,
    /// A finding: the number of an item, and what is wrong with it. It raises an alert.
    #[arg(long, alias = "open", requires = "sign", value_name = "NUMBER=REASON")]
    finding: Vec<String>,
}

impl LogReviewArgs {
    /// Prints the review with a value `UNTIL_MS-HASH`. Given that as `--sign`, signs it: items without a finding pass.
    pub async fn run(&self, remote: &Remote, client: &Client) -> Result<()> {
        let path = format!("/v1/access/logs/{}", to_text(&self.kind));
        let client = &region_client(client, self.region.as_deref()).await?;
        let mut value = self.sign.clone().unwrap_or_default();
        if value.is_empty() {
            let response = fetch_signable(client, &path, self.until).await?;
            if self.sign.is_none() {
                return remote.print(&response, |review| {
                    format!("{}\nTo sign it: --sign {}", describe(&review), sign_value(&review))
                });
            }
            ensure!(self.finding.is_empty(), "a finding names an item of a printed review: give --sign its value");
            let review = response.parse()?;
            eprintln!("{}", describe(&review));
            self.confirmation.require("Sign that all of this is in order?")?;
            value = sign_value(&review);
        }
        let parsed = value.split_once('-').and_then(|(until_ms, hash)| Some((until_ms.parse().ok()?, hash.to_owned())));
        let (until_ms, hash) = parsed.context("--sign: invalid value; run this command without --sign to get one")?;
        let (review, _) = fetch_review(client, &path, Some(until_ms)).await?;
        let mut decisions = vec![LogDecision { fine: true, why: None }; review.items.len()];
        for finding in &self.finding {
            let (number, reason) = finding.split_once('=').unwrap_or((finding, ""));
            let decision = number.parse::<usize>().ok().and_then(|number| decisions.get_mut(number.checked_sub(1)?));
            *decision.with_context(|| format!("there is no item {number}"))? =
                LogDecision { fine: false, why: Some(reason.into()) };
        }
        let signed = client.post(&path, &SignLogReview { until_ms, hash, decisions }).await?;
        remote.print(&signed, |signed: LogReview| format!("Reviewed until {}.", format_time(signed.until_ms)))
    }
}

/// Shows the review of a log, and signs that all of it is in order.
pub async fn sign(client: &Client, log: &str, region: Option<&str>, confirmation: &Confirmation) -> Result<Response> {
    let client = &region_client(client, region).await?;
    let path = format!("/v1/access/logs/{}", encode(log));
    let review: LogReview = fetch_signable(client, &path, None).await?.parse()?;
    eprintln!("{}", describe(&review));
    confirmation.require("Sign that all of this is in order?")?;
    let decisions = vec![LogDecision { fine: true, why: None }; review.items.len()];
    client.post(&path, &SignLogReview { until_ms: review.until_ms, hash: review.hash, decisions }).await
}

/// Returns the review until a time, or as much of it as one signature covers.
async fn fetch_signable(client: &Client, path: &str, until_ms: Option<u64>) -> Result<Response> {
    let (review, response) = fetch_review(client, path, until_ms).await?;
    let Some(shorter_ms) = review.signable_until_ms else { return Ok(response) };
    eprintln!(
        "Too many items for one review: this one ends at {}. Sign it, then review the rest.",
        format_time(shorter_ms)
    );
    Ok(fetch_review(client, path, Some(shorter_ms)).await?.1)
}

/// Returns a client of a region's nodes.
async fn region_client(client: &Client, region: Option<&str>) -> Result<Client> {
    let Some(region) = region else { return Ok(client.clone()) };
    let list: NodeList = client.read("/v1/nodes").await?;
    if list.region == region {
        return Ok(client.clone());
    }
    let urls: Vec<&str> =
        list.nodes.iter().filter(|node| node.region == region).map(|node| node.url.as_str()).collect();
    ensure!(!urls.is_empty(), "--region: no node serves a region named {region}");
    client.with_nodes(&urls.join(","))
}

/// Returns the value for `--sign`, which identifies the period and the content of a review.
fn sign_value(review: &LogReview) -> String {
    format!("{}-{}", review.until_ms, review.hash)
}

/// Requests a review until the node has read its whole period. Returns it typed, and raw for `--json`.
async fn fetch_review(client: &Client, path: &str, mut until_ms: Option<u64>) -> Result<(LogReview, Response)> {
    loop {
        let response = client.get(&with_query(path, [("until_ms", until_ms.map(|ms| ms.to_string()))])).await?;
        let review: LogReview = response.parse()?;
        let Some(percent) = review.read_percent else { return Ok((review, response)) };
        eprintln!("{percent}% of the period is read");
        until_ms = Some(review.until_ms);
    }
}

fn describe(review: &LogReview) -> String {
    let overlap_note =
        text_if(review.overlaps, "\nAfter an upgrade or a restore, the end of the last period counts again.");
    let LogReview { kind, region, from_ms, until_ms, due_ms, items, others, cut, .. } = review.clone();
    let row = |(number, item): (usize, LogItem)| {
        cells![number, item.user, item.address.or(item.table), item.count, item.changes, format_time(item.last_ms)]
    };
    let table = show::table(["", "user", "address or table", "times", "changes", "last"], (1..).zip(items).map(row));
    let overflow_note = text_if(others > 0 || cut, "\nThe period has more items than one review lists.");
    let [from, until, due] = [from_ms, until_ms, due_ms].map(format_time);
    let kind = to_text(&kind);
    let title = format!("{kind} of {region} from {from} to {until}, due {due}");
    format!("{title}\n{table}{overflow_note}{overlap_note}")
}
