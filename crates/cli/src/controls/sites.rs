//! `holdfast sites`: the platform's sites, their visits, and the quarterly review.

use crate::connection::{Client, Remote, Response, with_query};
use crate::terminal::prompt::Confirmation;
use crate::terminal::show::{
    self, cells, comma_list, format_time, now_ms, parse_span, parse_time, section, span, text_if, time_left,
};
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
    Reconcile(PeriodArgs),
    /// Show the visits since the last review, and sign them. Without a terminal, this needs --yes or --hash.
    Review {
        #[command(flatten)]
        period: PeriodArgs,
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
pub struct PeriodArgs {
    /// The site's id.
    site: String,
    /// The beginning: a date, a time, or an age such as 90d. Default: the end of the last review.
    #[arg(long, value_parser = parse_time_or_age)]
    from: Option<u64>,
    /// The end, exclusive. Default: now.
    #[arg(long, value_parser = parse_time_or_age)]
    until: Option<u64>,
}

impl PeriodArgs {
    fn visits_path(&self) -> String {
        let [from, until] = [self.from, self.until].map(|ms| ms.map(|ms| ms.to_string()));
        with_query(&format!("{}/visits", path(&self.site)), [("from_ms", from), ("until_ms", until)])
    }
}

pub async fn run(remote: &Remote, command: Command) -> Result<()> {
    let client = &remote.connect().await?;
    match command {
        Command::List => remote.print(&client.get("/v1/sites").await?, |response: SiteList| format_list(&response)),
        Command::Show { site } => remote.print(&client.get(&path(&site)).await?, |site: SiteView| describe(&site)),
        Command::Reconcile(period) => {
            remote.print(&client.get(&period.visits_path()).await?, |reconciliation: SiteReconciliation| {
                format!("{}\n\nTo sign exactly this: {}", format_visits(&reconciliation), sign_command(&reconciliation))
            })
        }
        Command::Review { period, hash, reason, object, confirmation } => {
            let (from_ms, until_ms, hash) = match period.until.zip(hash) {
                Some((until_ms, hash)) => (period.from, until_ms, hash),
                None => {
                    let reconciliation: SiteReconciliation = client.read(&period.visits_path()).await?;
                    eprintln!("{}", format_visits(&reconciliation));
                    confirmation.require("Sign that you have reviewed these visits?")?;
                    (Some(reconciliation.from_ms), reconciliation.until_ms, reconciliation.hash)
                }
            };
            let review = SignSiteReview { from_ms, until_ms, hash, why: reason, objects: object };
            let signed = client.post(&format!("{}/reviews", path(&period.site)), &review).await?;
            remote.print(&signed, |reconciliation: SiteReconciliation| {
                show::sanitise(&format!(
                    "{} is reviewed until {}: {}",
                    reconciliation.site,
                    format_time(reconciliation.until_ms),
                    reconciliation.hash
                ))
            })
        }
    }
}

/// Shows the visits since the last review, and signs them unless there is a mismatch to explain.
pub async fn sign(client: &Client, site: &str, confirmation: &Confirmation) -> Result<Response> {
    let reconciliation: SiteReconciliation = client.read(&format!("{}/visits", path(site))).await?;
    eprintln!("{}", format_visits(&reconciliation));
    anyhow::ensure!(
        reconciliation.mismatch_count == 0,
        "mismatches need your findings: `holdfast sites review {site} --reason TEXT`"
    );
    confirmation.require("Sign that you have reviewed these visits?")?;
    let review = SignSiteReview {
        from_ms: Some(reconciliation.from_ms),
        until_ms: reconciliation.until_ms,
        hash: reconciliation.hash,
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
    let from_age = || parse_span(text).ok().map(|age_ms| now_ms().saturating_sub(age_ms));
    let timestamp = parse_time(text).or_else(|_| parse_time(&format!("{text}T00:00:00Z"))).ok().or_else(from_age);
    timestamp.context("give a date such as 2027-01-31, a time such as 2027-01-31T09:00:00Z, or an age such as 90d")
}

fn format_list(response: &SiteList) -> String {
    let rows = response.sites.iter().map(|site| {
        let devices = site.readers.iter().chain(&site.sensors);
        let faulty_devices = devices.filter(|device| device.state != SiteDeviceState::Ok).map(|device| &device.name);
        let title = title(site);
        let review = time_left(site.review_due_ms, now_ms());
        cells![
            site.id,
            title,
            site.kind,
            comma_list(&site.regions),
            site.people.len(),
            format_time(site.last_event_ms),
            review,
            comma_list(faulty_devices)
        ]
    });
    let header = ["site", "title", "type", "regions", "may enter", "last event", "review", "devices not in order"];
    show::table_or("No site is registered: see `holdfast registers kinds`.", header, rows)
}

fn title(site: &SiteView) -> String {
    format!("{}{}", site.title, text_if(site.sample, " (sample)"))
}

fn describe(site: &SiteView) -> String {
    let last = if site.last_event_ms.is_some() { format_time(site.last_event_ms) } else { "none".to_owned() };
    let summary = show::join_lines([
        format!("{}: {}, a {} site", site.id, title(site), site.kind),
        format!("Regions: {}", comma_list(&site.regions)),
        format!("Group: {}, with {} grants", site.group, site.people.len()),
        format!("Last badge event: {last}"),
        format!("Next review: {}", time_left(site.review_due_ms, now_ms())),
    ]);
    let people =
        site.people.iter().map(|item| cells![item.user, item.id, item.purpose, format_time(item.until_ms), item.why]);
    let attestations = site.attestations.iter().map(|item| {
        let result = if item.passed { "passed" } else { "FAILED" };
        cells![item.topic, result, format_time(item.dated_ms), time_left(item.expires_ms, now_ms()), item.by, item.text]
    });
    let reader = |item: &SiteDevice| cells![item.name, item.state, format_time(item.heard_ms)];
    let sensor =
        |item: &SiteDevice| cells![item.name, item.quantity, item.value, item.state, format_time(item.heard_ms)];
    let revocations = site.revocations.iter().map(|item| {
        let open = || format!("NO: disable it ({})", time_left(item.due_ms, now_ms()));
        let closed = item.closed_ms.map_or_else(open, |_| format_time(item.closed_ms));
        let cause = if item.leaver { "left" } else { "grant ended" };
        cells![item.badge, item.user, cause, format_time(item.since_ms), closed, span(item.delay_ms)]
    });
    [
        summary,
        section("May enter", ["user", "grant", "purpose", "until", "reason"], people),
        section("Attestations", ["topic", "result", "dated", "expires", "by", "text"], attestations),
        section("Readers", ["door", "state", "last event"], site.readers.iter().map(reader)),
        section("Sensors", ["sensor", "quantity", "value", "state", "last reading"], site.sensors.iter().map(sensor)),
        section("Revoked badges", ["badge", "user", "cause", "since", "closed", "delay"], revocations),
    ]
    .concat()
}

fn format_visits(reconciliation: &SiteReconciliation) -> String {
    let from = format_time(reconciliation.from_ms);
    let until = format_time(reconciliation.until_ms);
    let counts = format!("{} visits, {} mismatches", reconciliation.visit_count, reconciliation.mismatch_count);
    let header = ["time", "person", "badge", "door", "direction", "opened", "verdict", "grant"];
    let row = |visit: &SiteVisit| {
        let opened = if visit.opened { "yes" } else { "no" };
        cells![
            format_time(visit.at_ms),
            visit.person,
            visit.badge,
            visit.door,
            visit.direction,
            opened,
            visit.verdict,
            visit.grant
        ]
    };
    let visitors = reconciliation
        .visitors
        .iter()
        .map(|visit| cells![visit.user, visit.count, format_time(visit.first_ms), format_time(visit.last_ms)]);
    let is_truncated =
        ((reconciliation.visits.len() + reconciliation.mismatches.len()) as u64) < reconciliation.visit_count;
    [
        show::sanitise(&format!("{} from {from} until {until}: {counts}", reconciliation.site)),
        section("People with a grant", ["user", "visits", "first", "last"], visitors),
        section("Visits", header, reconciliation.visits.iter().map(row)),
        section("Mismatches", header, reconciliation.mismatches.iter().map(row)),
        text_if(is_truncated, "\n\nOnly the first visits are listed: choose a shorter period for the others.")
            .to_owned(),
        format!("\n\nHash: {}", show::sanitise(&reconciliation.hash)),
    ]
    .concat()
}

/// Returns the command that signs these visits. Its times have milliseconds, which the hash covers.
fn sign_command(reconciliation: &SiteReconciliation) -> String {
    let exact = |ms: u64| jiff::Timestamp::from_millisecond(ms.cast_signed()).unwrap_or_default();
    let from = exact(reconciliation.from_ms);
    let until = exact(reconciliation.until_ms);
    show::sanitise(&format!(
        "holdfast sites review {} --from {from} --until {until} --hash {}",
        reconciliation.site, reconciliation.hash
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suggested_site_review_command_keeps_millisecond_precision() {
        let site = "fra1".to_owned();
        let hash = "ab".to_owned();
        let reconciliation =
            SiteReconciliation { site, hash, from_ms: 1_001, until_ms: 86_400_000, ..Default::default() };
        let period = "--from 1970-01-01T00:00:01.001Z --until 1970-01-02T00:00:00Z";
        assert_eq!(sign_command(&reconciliation), format!("holdfast sites review fra1 {period} --hash ab"));
        assert_eq!(parse_time_or_age("1970-01-01T00:00:01.001Z").unwrap(), 1_001);
        assert_eq!(parse_time_or_age("1970-01-02").unwrap(), 86_400_000);
        assert!(parse_time_or_age("yesterday").unwrap_err().to_string().starts_with("give a date"));
    }
}
