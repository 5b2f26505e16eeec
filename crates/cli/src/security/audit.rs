//! `holdfast audit`: lists entries of the audit log, and verifies it with the public keys that the node supplies.

use crate::connection::{Client, Remote, with_query};
use crate::controls::reports::{parse_end, parse_start};
use crate::terminal::show::{self, cells, format_time, now_ms, parse_span, text_if, to_text};
use anyhow::{Context, bail};
use api::types::AuditEntry;
use audit::checkpoint::NoteKey;
use audit::verify::{AuditLogSource, verify_log};
use audit::{AuditEvent, Tile};
use clap::{Args, Subcommand};
use iam::types::{AuditList, AuditLogView, AuditLogs, AuditVerification};
use model::time::Clock as _;
use node::types::Endpoints;
use replica::world::SystemClock;
use serde::Deserialize as _;
use serde_json::{Value, json};
use std::time::Duration;
use tokio::runtime::Handle;

const REPORT_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Subcommand)]
pub enum Command {
    /// List entries of the audit log.
    #[command(after_help = "Examples:\n  \
        holdfast audit list --table acme/contacts --key c-9\n  \
        holdfast audit list --action login.failed --since 24h")]
    List(AuditFilter),
    /// Fetch every audit log of a region, and recompute its hashes and checkpoints.
    Verify {
        /// Also list the verified entries about this resource, such as access/12.
        #[arg(long)]
        resource: Option<String>,
    },
}

#[derive(Args)]
pub struct AuditFilter {
    /// Only entries of this tenant.
    #[arg(long, conflicts_with = "table")]
    tenant: Option<String>,
    /// Only entries about this table or bucket.
    #[arg(long, value_name = "TENANT/TABLE")]
    table: Option<crate::data::name::TableName>,
    /// Only entries about the record with this key, or the recording with this name or version id.
    #[arg(long)]
    key: Option<String>,
    /// Only entries of this user or service account.
    #[arg(long)]
    user: Option<String>,
    /// Only entries with this action, such as record.patch.
    #[arg(long)]
    action: Option<String>,
    /// Only entries with this outcome.
    #[arg(long, value_parser = ["success", "failure", "denied"])]
    outcome: Option<String>,
    /// Only entries of this last period, such as 90m, 24h or 7d.
    #[arg(long, value_name = "DURATION", value_parser = parse_span, conflicts_with = "from")]
    since: Option<u64>,
    /// Only entries from this day or time on, such as 2026-03-02 or 2026-03-02T09:00:00Z.
    #[arg(long, value_name = "TIME", value_parser = parse_start)]
    from: Option<u64>,
    /// Only entries before this time, or up to the end of this day.
    #[arg(long, alias = "until", value_name = "TIME", value_parser = parse_end)]
    to: Option<u64>,
    /// The maximum number of entries.
    #[arg(long, default_value_t = 100)]
    limit: usize,
}

pub async fn run(remote: &Remote, command: Command) -> anyhow::Result<()> {
    let AuditFilter { tenant, table, key, user, action, outcome, since, from, to, limit } = match command {
        Command::List(filter) => filter,
        Command::Verify { resource } => return verify(remote, resource.as_deref()).await,
    };
    if action.is_none() && key.is_some() {
        eprintln!("holdfast: for lists that showed this record, add --action record.query");
    }
    let (owner, table) = table.map(|name| (name.tenant, name.table)).unzip();
    let from = since.map(|ms| now_ms().saturating_sub(ms)).or(from);
    let [from, to] = [from, to].map(|ms| ms.map(|ms| ms.to_string()));
    let filters = [("tenant", tenant.or(owner)), ("table", table), ("key", key), ("actor", user), ("action", action)];
    let path =
        with_query(&with_query("/v1/audit/entries", filters), [("from_ms", from), ("to_ms", to), ("outcome", outcome)]);
    let client = remote.connect().await?;
    let response = client.get_pages(&path, limit, |page: AuditList| page.next).await?;
    if let Ok(Endpoints { region, regions, .. }) = client.read::<Endpoints>("/v1/endpoints").await
        && regions.len() > 1
    {
        let region = show::sanitise(&region);
        eprintln!(
            "holdfast: these are the logs of region {region}; for another, name its node: --api URL --discover no"
        );
    }
    remote.print(&response, |response: AuditList| {
        format_entries(&response.entries)
            + text_if(response.next.is_some(), "\nThere may be more: narrow the list or raise --limit.")
    })
}

/// Reports the progress of a long verification on standard error, because the result goes to standard output.
struct ProgressReporter {
    clock: SystemClock,
    last_report: Duration,
}

impl ProgressReporter {
    fn start() -> Self {
        let clock = SystemClock::new();
        Self { last_report: clock.monotonic(), clock }
    }

    fn report(&mut self, log: &str, activity: &str, done: u64, total: u64) {
        let now = self.clock.monotonic();
        if now.saturating_sub(self.last_report) >= REPORT_INTERVAL {
            self.last_report = now;
            eprintln!("{log}: {done} of {total} entries {activity}");
        }
    }
}

/// Reads a log over the API. The verifier is synchronous, so each read blocks.
struct RemoteLog<'a> {
    client: &'a Client,
    name: &'a str,
    size: u64,
    progress: &'a mut ProgressReporter,
    /// The resource whose entries are listed, and those that were found.
    resource: Option<&'a str>,
    listed: &'a mut Vec<(u64, AuditEntry)>,
}

impl AuditLogSource for RemoteLog<'_> {
    type Error = anyhow::Error;

    fn read_tile(&mut self, tile: Tile) -> Result<Option<Vec<u8>>, Self::Error> {
        let path = format!("/v1/audit/logs/{}/{tile}", self.name);
        tokio::task::block_in_place(|| Handle::current().block_on(self.client.get_bytes(&path))).map(Some)
    }

    /// Returns nothing: only the node has the details (old and new values). It verifies them itself: see [`verify_details`].
    fn read_detail(&mut self, _index: u64) -> Result<Option<Vec<u8>>, Self::Error> {
        Ok(None)
    }

    fn visit_entry(&mut self, index: u64, event: &AuditEvent) {
        if self.resource.is_some() && event.resource.as_deref() == self.resource {
            self.listed.push((
                event.time_ms,
                AuditEntry { log: self.name.to_owned(), index, event: json!(event), detail: None },
            ));
        }
        self.progress.report(self.name, "recomputed", index + 1, self.size);
    }
}

/// Has the node verify the details, and polls until it is done. Returns the result typed, and raw for `--json`.
async fn verify_details(
    client: &Client,
    progress: &mut ProgressReporter,
) -> anyhow::Result<(AuditVerification, Value)> {
    let path = format!("/v1/audit/verification?wait_ms={}", REPORT_INTERVAL.as_millis());
    loop {
        let response = client.get(&path).await?;
        let details: AuditVerification = response.parse()?;
        if details.complete {
            return Ok((details, response.0));
        }
        if let Some(log) = details.logs.iter().find(|log| log.size < log.entries) {
            progress.report(&log.name, "compared with old and new values", log.size, log.entries);
        }
    }
}

/// Verifies every audit log of the node's region, and lists the entries about a resource. The hashes are recomputed
/// here against each signed checkpoint; then the node checks the old and new values. Both must succeed.
async fn verify(remote: &Remote, resource: Option<&str>) -> anyhow::Result<()> {
    let client = remote.connect().await?.with_retries();
    let AuditLogs { logs } = client.read("/v1/audit/logs").await?;
    let mut progress = ProgressReporter::start();
    let mut results = Vec::new();
    let mut listed = Vec::new();
    for AuditLogView { name, verifier, size, .. } in &logs {
        let key: NoteKey = verifier.parse().with_context(|| format!("{name}: the verifier's key"))?;
        let note = client.get_bytes(&format!("/v1/audit/logs/{name}/checkpoint")).await?;
        let note = String::from_utf8(note).with_context(|| format!("{name}: the checkpoint"))?;
        let mut source =
            RemoteLog { client: &client, name, size: *size, progress: &mut progress, resource, listed: &mut listed };
        let verified = verify_log(&note, &key, None, &mut source);
        let report = verified.map_err(|error| anyhow::anyhow!("{name}: the log could not be verified: {error:?}"))?;
        results.push((name.to_owned(), report));
    }
    let (details, details_json) = verify_details(&client, &mut progress).await?;
    let is_verified = results.iter().all(|(_, report)| report.is_proven()) && details.verified;
    listed.sort_by_key(|(time_ms, _)| *time_ms);
    let listed: Vec<AuditEntry> = listed.into_iter().map(|(_, entry)| entry).collect();
    if remote.json {
        let logs: Vec<Value> = results
            .iter()
            .map(|(name, report)| json!({"log": name, "first": report.checkpoint.first_index(), "entries": report.checkpoint.size, "root": report.checkpoint.root, "sound": report.is_proven(), "findings": report.findings.iter().map(ToString::to_string).collect::<Vec<_>>()}))
            .collect();
        println!("{:#}", json!({"verified": is_verified, "logs": logs, "details": details_json, "listed": listed}));
    } else {
        if resource.is_some() {
            println!("{}", format_entries(&listed));
        }
        for (name, report) in &results {
            let verdict = if report.is_proven() { "sound" } else { "NOT SOUND" };
            let expired = match report.checkpoint.first_index() {
                0 => String::new(),
                first => format!(" (those before {first} have expired)"),
            };
            println!("{name}: {} entries, {verdict}{expired}", report.checkpoint.size);
            for finding in &report.findings {
                println!("  {finding}");
            }
        }
        for log in details.logs.iter().filter(|log| !log.verified) {
            println!("{}: {}", log.name, to_text(&log.problem));
        }
    }
    if is_verified { Ok(()) } else { bail!("the audit log failed verification") }
}

fn format_entries(entries: &[AuditEntry]) -> String {
    let row = |entry: &AuditEntry| {
        let id = format!("{}/{}", entry.log, entry.index);
        match AuditEvent::deserialize(&entry.event) {
            Ok(event) => {
                cells![
                    format_time(event.time_ms),
                    event.action,
                    event.user,
                    event.outcome,
                    event.resource,
                    event.fields.join(" "),
                    id
                ]
            }
            // A later version may know more actions.
            Err(_) => cells!["", "", "", "", entry.event, "", id],
        }
    };
    show::table_or(
        "No entries.",
        ["time", "action", "user", "outcome", "resource", "fields", "entry"],
        entries.iter().map(row),
    )
}
