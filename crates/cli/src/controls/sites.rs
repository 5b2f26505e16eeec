//! `holdfast sites`: the platform's sites, their visits, and the quarterly review.

use crate::connection::{Client, Remote, Response, query};
use crate::terminal::prompt::Confirmation;
use crate::terminal::show::{self, cells, left, list, now_ms, parse_span, parse_time, section, span, time, when};
use anyhow::{Context as _, Result};
use clap::{Args, Subcommand};
use controls::types::{SignSiteReview, SiteDevice, SiteDeviceState, SiteList, SiteReconciliation, SiteView, SiteVisit};
use holdfast_client::encode;

#[derive(Subcommand)]
#[command(after_help = "Sites, badges and sensors are entries of `holdfast registers`.\n\nExamples:\n  \
    holdfast sites show fra1\n  \
    holdfast sites reconcile fra1 --from 90d\n  \
    holdfast sites review fra1")]
pub enum Command {
    /// List the sites, with their last badge event and their next review.
    List,
    /// Show who may enter a site, its evidence, readers and sensors, and the badges to disable.
    Show {
        /// The site's id.
        site: String,
    },
    /// Show the visits of a site and their mismatches with the grants.
    Reconcile(Period),
    /// Show the visits since the last review, and sign them. Without a terminal, this needs --yes or --hash.
    Review {
        #[command(flatten)]
        period: Period,
        /// Sign only the visits with this hash, as `reconcile` has printed it.
        #[arg(long, requires = "until")]
        hash: Option<String>,
        /// Your findings. Mismatches need them.
        #[arg(long)]
        reason: Option<String>,
        /// Object: the evidence fails, and an alert is raised.
        #[arg(long, requires = "reason")]
        object: bool,
        #[command(flatten)]
        confirmation: Confirmation,
    },
}

#[derive(Args)]
pub struct Period {
    /// The site's id.
    site: String,
    /// The beginning: a date, a time, or an age such as 90d. Default: the end of the last review.
    #[arg(long, value_parser = parse_time_or_age)]
    from: Option<u64>,
    /// The end, exclusive. Default: now.
    #[arg(long, value_parser = parse_time_or_age)]
    until: Option<u64>,
}

impl Period {
    fn visits(&self) -> String {
        let [from, until] = [self.from, self.until].map(|ms| ms.map(|ms| ms.to_string()));
        query(&format!("{}/visits", path(&self.site)), [("from_ms", from), ("until_ms", until)])
    }
}

pub async fn run(remote: &Remote, command: Command) -> Result<()> {
    let client = &remote.connect().await?;
    match command {
        Command::List => remote.print(&client.get("/v1/sites").await?, |all: SiteList| overview(&all)),
        Command::Show { site } => remote.print(&client.get(&path(&site)).await?, |site: SiteView| describe(&site)),
        Command::Reconcile(period) => remote.print(&client.get(&period.visits()).await?, |seen: SiteReconciliation| {
            format!("{}\n\nTo sign exactly this: {}", visits(&seen), signing(&seen))
        }),
        Command::Review { period, hash, reason, object, confirmation } => {
            let (from_ms, until_ms, hash) = match period.until.zip(hash) {
                Some((until_ms, hash)) => (period.from, until_ms, hash),
                None => {
                    let seen: SiteReconciliation = client.read(&period.visits()).await?;
                    eprintln!("{}", visits(&seen));
                    confirmation.require("Sign that you have reviewed these visits?")?;
                    (Some(seen.from_ms), seen.until_ms, seen.hash)
                }
            };
            let review = SignSiteReview { from_ms, until_ms, hash, why: reason, objects: object };
            let signed = client.post(&format!("{}/reviews", path(&period.site)), &review).await?;
            remote.print(&signed, |seen: SiteReconciliation| {
                show::plain(&format!("{} is reviewed until {}: {}", seen.site, time(seen.until_ms), seen.hash))
            })
        }
    }
}

/// Shows the visits since the last review, and signs them unless there is a mismatch to explain.
pub async fn sign(client: &Client, site: &str, confirmation: &Confirmation) -> Result<Response> {
    let seen: SiteReconciliation = client.read(&format!("{}/visits", path(site))).await?;
    eprintln!("{}", visits(&seen));
    anyhow::ensure!(
        seen.mismatch_count == 0,
        "mismatches need your findings: `holdfast sites review {site} --reason TEXT`"
    );
    confirmation.require("Sign that you have reviewed these visits?")?;
    let review = SignSiteReview {
        from_ms: Some(seen.from_ms),
        until_ms: seen.until_ms,
        hash: seen.hash,
        why: None,
        objects: false,
    };
    client.post(&format!("{}/reviews", path(site)), &review).await
}

fn path(site: &str) -> String {
    format!("/v1/sites/{}", encode(site))
}

/// Parses a time, a date in UTC or an age into Unix milliseconds.
fn parse_time_or_age(text: &str) -> Result<u64> {
    let aged = || parse_span(text).ok().map(|age_ms| now_ms().saturating_sub(age_ms));
    let timestamp = parse_time(text).or_else(|_| parse_time(&format!("{text}T00:00:00Z"))).ok().or_else(aged);
    timestamp.context("give a date such as 2027-01-31, a time such as 2027-01-31T09:00:00Z, or an age such as 90d")
}

fn overview(all: &SiteList) -> String {
    let rows = all.sites.iter().map(|site| {
        let devices = site.readers.iter().chain(&site.sensors);
        let faults = devices.filter(|device| device.state != SiteDeviceState::Ok).map(|device| &device.name);
        let title = title(site);
        let review = left(site.review_due_ms, now_ms());
        cells![
            site.id,
            title,
            site.kind,
            list(&site.regions),
            site.people.len(),
            time(site.last_event_ms),
            review,
            list(faults)
        ]
    });
    let header = ["site", "title", "type", "regions", "may enter", "last event", "review", "devices not in order"];
    show::table_or("No site is registered: see `holdfast registers kinds`.", header, rows)
}

fn title(site: &SiteView) -> String {
    format!("{}{}", site.title, when(site.sample, " (sample)"))
}

fn describe(site: &SiteView) -> String {
    let last = if site.last_event_ms.is_some() { time(site.last_event_ms) } else { "none".to_owned() };
    let head = show::lines([
        format!("{}: {}, a {} site", site.id, title(site), site.kind),
        format!("Regions: {}", list(&site.regions)),
        format!("Group: {}, with {} grants", site.group, site.people.len()),
        format!("Last badge event: {last}"),
        format!("Next review: {}", left(site.review_due_ms, now_ms())),
    ]);
    let people = site.people.iter().map(|one| cells![one.user, one.id, one.purpose, time(one.until_ms), one.why]);
    let attestations = site.attestations.iter().map(|one| {
        let result = if one.passed { "passed" } else { "FAILED" };
        cells![one.topic, result, time(one.dated_ms), left(one.expires_ms, now_ms()), one.by, one.text]
    });
    let reader = |one: &SiteDevice| cells![one.name, one.state, time(one.heard_ms)];
    let sensor = |one: &SiteDevice| cells![one.name, one.quantity, one.value, one.state, time(one.heard_ms)];
    let revocations = site.revocations.iter().map(|one| {
        let open = || format!("NO: disable it ({})", left(one.due_ms, now_ms()));
        let closed = one.closed_ms.map_or_else(open, |_| time(one.closed_ms));
        let cause = if one.leaver { "left" } else { "grant ended" };
        cells![one.badge, one.user, cause, time(one.since_ms), closed, span(one.delay_ms)]
    });
    [
        head,
        section("May enter", ["user", "grant", "purpose", "until", "reason"], people),
        section("Attestations", ["topic", "result", "dated", "expires", "by", "text"], attestations),
        section("Readers", ["door", "state", "last event"], site.readers.iter().map(reader)),
        section("Sensors", ["sensor", "quantity", "value", "state", "last reading"], site.sensors.iter().map(sensor)),
        section("Revoked badges", ["badge", "user", "cause", "since", "closed", "delay"], revocations),
    ]
    .concat()
}

fn visits(seen: &SiteReconciliation) -> String {
    let from = time(seen.from_ms);
    let until = time(seen.until_ms);
    let counts = format!("{} visits, {} mismatches", seen.visit_count, seen.mismatch_count);
    let header = ["time", "person", "badge", "door", "direction", "opened", "verdict", "grant"];
    let row = |one: &SiteVisit| {
        let opened = if one.opened { "yes" } else { "no" };
        cells![time(one.at_ms), one.person, one.badge, one.door, one.direction, opened, one.verdict, one.grant]
    };
    let visitors = seen.visitors.iter().map(|one| cells![one.user, one.count, time(one.first_ms), time(one.last_ms)]);
    let is_cut = ((seen.visits.len() + seen.mismatches.len()) as u64) < seen.visit_count;
    [
        show::plain(&format!("{} from {from} until {until}: {counts}", seen.site)),
        section("People with a grant", ["user", "visits", "first", "last"], visitors),
        section("Visits", header, seen.visits.iter().map(row)),
        section("Mismatches", header, seen.mismatches.iter().map(row)),
        when(is_cut, "\n\nOnly the first visits are listed: choose a shorter period for the others.").to_owned(),
        format!("\n\nHash: {}", show::plain(&seen.hash)),
    ]
    .concat()
}

/// Returns the command that signs these visits. Its times have milliseconds, which the hash covers.
fn signing(seen: &SiteReconciliation) -> String {
    let exact = |ms: u64| jiff::Timestamp::from_millisecond(ms.cast_signed()).unwrap_or_default();
    let from = exact(seen.from_ms);
    let until = exact(seen.until_ms);
    show::plain(&format!("holdfast sites review {} --from {from} --until {until} --hash {}", seen.site, seen.hash))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_printed_command_names_the_period_to_the_millisecond() {
        let site = "fra1".to_owned();
        let hash = "ab".to_owned();
        let seen = SiteReconciliation { site, hash, from_ms: 1_001, until_ms: 86_400_000, ..Default::default() };
        let period = "--from 1970-01-01T00:00:01.001Z --until 1970-01-02T00:00:00Z";
        assert_eq!(signing(&seen), format!("holdfast sites review fra1 {period} --hash ab"));
        assert_eq!(parse_time_or_age("1970-01-01T00:00:01.001Z").unwrap(), 1_001);
        assert_eq!(parse_time_or_age("1970-01-02").unwrap(), 86_400_000);
        assert!(parse_time_or_age("yesterday").unwrap_err().to_string().starts_with("give a date"));
    }
}
