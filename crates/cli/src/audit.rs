//! `holdfast audit verify`: fetches a region's audit logs and recomputes them. Trusts only the keys that the node
//! names.

use super::remote::{Client, Remote};
use super::show::{self, text, time};
use anyhow::{Context, bail};
use audit::checkpoint::NoteKey;
use audit::verify::{Source, verify_log};
use audit::{AuditEvent, Tile};
use model::time::Clock as _;
use node::world::SystemClock;
use serde_json::Value;
use std::time::Duration;
use tokio::runtime::Handle;

/// The interval between messages about the progress.
const TOLD_EVERY: Duration = Duration::from_secs(5);

/// Reports the progress of a long verification on standard error, because the result goes to standard output.
struct Progress {
    clock: SystemClock,
    told: Duration,
}

impl Progress {
    fn begin() -> Self {
        let clock = SystemClock::new();
        Self { told: clock.monotonic(), clock }
    }

    fn tell(&mut self, log: &str, doing: &str, done: u64, of: u64) {
        let now = self.clock.monotonic();
        if now.saturating_sub(self.told) >= TOLD_EVERY {
            self.told = now;
            eprintln!("{log}: {done} of {of} entries {doing}");
        }
    }
}

/// Reads a log over the API. The verifier is synchronous, so each read blocks.
struct Remotely<'a> {
    client: &'a Client,
    name: &'a str,
    size: u64,
    progress: &'a mut Progress,
    /// The resource whose entries are listed, and those that were found.
    resource: Option<&'a str>,
    listed: &'a mut Vec<Value>,
}

impl Source for Remotely<'_> {
    type Error = anyhow::Error;

    fn tile(&mut self, tile: Tile) -> Result<Option<Vec<u8>>, Self::Error> {
        let path = format!("/v1/audit/logs/{}/{tile}", self.name);
        tokio::task::block_in_place(|| Handle::current().block_on(self.client.bytes(&path))).map(Some)
    }

    /// Returns nothing, because only the node has the details. It checks them itself: see [`details`].
    fn detail(&mut self, _index: u64) -> Result<Option<Vec<u8>>, Self::Error> {
        Ok(None)
    }

    fn entry(&mut self, index: u64, event: &AuditEvent) {
        if self.resource.is_some() && event.resource.as_deref() == self.resource {
            self.listed.push(serde_json::json!({"log": self.name, "index": index, "event": event}));
        }
        self.progress.tell(self.name, "recomputed", index + 1, self.size);
    }
}

/// Asks the node to verify the details, which only it has. Repeats the request until the node is done.
async fn details(client: &Client, progress: &mut Progress) -> anyhow::Result<Value> {
    let path = format!("/v1/audit/verification?wait_ms={}", TOLD_EVERY.as_millis());
    loop {
        let details: Value = client.get(&path).await?;
        if details["complete"] != Value::Bool(false) {
            return Ok(details);
        }
        let number = |log: &Value, name: &str| log[name].as_u64().unwrap_or_default();
        let mut logs = details["logs"].as_array().into_iter().flatten();
        if let Some(log) = logs.find(|log| number(log, "size") < number(log, "entries")) {
            let name = log["name"].as_str().unwrap_or_default();
            progress.tell(name, "compared with old and new values", number(log, "size"), number(log, "entries"));
        }
    }
}

/// Verifies every audit log of the region that answers, and lists the entries about a resource.
pub async fn verify(remote: &Remote, resource: Option<&str>) -> anyhow::Result<()> {
    let client = remote.connect().await?.patient();
    let logs = client.get("/v1/audit/logs").await?;
    let mut progress = Progress::begin();
    let (mut results, mut listed) = (Vec::new(), Vec::new());
    for log in logs["logs"].as_array().into_iter().flatten() {
        let text = |field: &str| log[field].as_str().with_context(|| format!("the list of logs has no {field}"));
        let (name, verifier) = (text("name")?, text("verifier")?);
        let key: NoteKey = verifier.parse().with_context(|| format!("{name}: the verifier's key"))?;
        let note = client.bytes(&format!("/v1/audit/logs/{name}/checkpoint")).await?;
        let note = String::from_utf8(note).with_context(|| format!("{name}: the checkpoint"))?;
        let size = log["size"].as_u64().unwrap_or_default();
        let mut source =
            Remotely { client: &client, name, size, progress: &mut progress, resource, listed: &mut listed };
        let verified = verify_log(&note, &key, None, &mut source);
        let report = verified.map_err(|error| anyhow::anyhow!("{name}: the log could not be verified: {error:?}"))?;
        results.push((name.to_owned(), report));
    }
    let details = details(&client, &mut progress).await?;
    let sound = results.iter().all(|(_, report)| report.is_proven()) && details["verified"] == Value::Bool(true);
    listed.sort_by_key(|entry| entry["event"]["time_ms"].as_u64());
    if remote.json {
        let logs: Vec<Value> = results
            .iter()
            .map(|(name, report)| serde_json::json!({"log": name, "first": report.checkpoint.first(), "entries": report.checkpoint.size, "root": report.checkpoint.root, "sound": report.is_proven(), "findings": report.findings.iter().map(ToString::to_string).collect::<Vec<_>>()}))
            .collect();
        println!("{:#}", serde_json::json!({"verified": sound, "logs": logs, "details": details, "listed": listed}));
    } else {
        if resource.is_some() {
            println!("{}", show::table(["when", "action", "by", "outcome", "fields", "entry"], listed.iter().map(row)));
        }
        for (name, report) in &results {
            let word = if report.is_proven() { "sound" } else { "NOT SOUND" };
            let left = match report.checkpoint.first() {
                0 => String::new(),
                first => format!(" (those before {first} were removed in their time)"),
            };
            println!("{name}: {} entries, {word}{left}", report.checkpoint.size);
            for finding in &report.findings {
                println!("  {finding}");
            }
        }
        for log in details["logs"].as_array().into_iter().flatten().filter(|log| log["verified"] != Value::Bool(true)) {
            println!("{}: {}", log["name"], log["problem"]);
        }
    }
    if sound { Ok(()) } else { bail!("the audit log does not hold") }
}

fn row(entry: &Value) -> [String; 6] {
    let event = &entry["event"];
    let fields: Vec<String> = event["fields"].as_array().into_iter().flatten().map(text).collect();
    let [action, user, outcome] = ["action", "user", "outcome"].map(|name| text(&event[name]));
    [
        time(&event["time_ms"]),
        action,
        user,
        outcome,
        fields.join(" "),
        format!("{}/{}", text(&entry["log"]), entry["index"]),
    ]
}
