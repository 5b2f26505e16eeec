//! `holdfast events`: searches stored events and runs rules over them through a node's API, and checks archive files.

use crate::remote::{Client, Remote};
use crate::show::{message, plain};
use anyhow::{Context as _, Result, bail, ensure};
use clap::{Args, Subcommand};
use detection::packs::PACKS_FILE;
use holdfast_client::Method;
use indicatif::{ProgressBar, ProgressStyle};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The time between two requests for a job's state.
const POLL: Duration = Duration::from_millis(300);
/// The number of rows on one page.
const PAGE_ROWS: usize = 1000;
/// The maximum length of a table cell, in characters.
const CELL_CHARACTERS_MAX: usize = 60;
/// The same for columns with messages.
const MESSAGE_CHARACTERS_MAX: usize = 240;
/// The maximum size of the rules for a hunt, in bytes.
const RULES_BYTES_MAX: u64 = 1 << 20;
/// The columns that are shown for a search by terms.
const COLUMNS: [&str; 8] = ["time", "tenant", "operation", "status", "user_name", "src_address", "host", "message"];

/// Questions about stored events.
#[derive(Subcommand)]
#[allow(missing_docs, reason = "what is flattened is described at its type")]
pub enum EventsCommand {
    /// Search events: the newest that match the terms, or the rows of a SELECT.
    #[command(after_help = "Examples:\n  \
        holdfast events search user:ann status:failure --since 7d\n  \
        holdfast events search 'address:10.0.0.0/8 (operation:login* or severity>=3) not host:web-1'\n  \
        holdfast events search 'message:\"*Failed password*\"' --full\n  \
        holdfast events search --sql \"SELECT user_name, count(*) FROM events GROUP BY 1 ORDER BY 2 DESC\"\n  \
        holdfast events search --sql \"SELECT field(fields, 'process.name') AS program, count(*) FROM events \
        WHERE matches(fields, 'user.name', 'adm*') GROUP BY 1\"\n\n\
        A field is compared as a whole, whatever the case; * is any text. In SQL, field(fields, NAME) reads any field of\n\
        an event, matches(fields, NAME, PATTERN) compares one, in_network(src_address, NETWORK) asks for a network.\n\
        An answer says what was left out because you may not see it.")]
    Search {
        /// The search terms: field:value, field>=number, or text, combined with `and`, `or`, `not` and parentheses; *
        /// matches any text.
        terms: Vec<String>,
        /// A SELECT over the table `events`, instead of terms.
        #[arg(long, conflicts_with = "terms")]
        sql: Option<String>,
        /// The maximum number of rows.
        #[arg(long, default_value_t = 100)]
        limit: usize,
        /// Do not shorten long texts.
        #[arg(long)]
        full: bool,
        #[command(flatten)]
        scope: Scope,
        #[command(flatten)]
        remote: Remote,
    },
    /// Run detection rules over stored events, and show the alerts that live detection would have raised.
    #[command(after_help = "Examples:\n  \
        holdfast events hunt --since 7d --only api_brute_force\n  \
        holdfast events hunt --rules sigma/rules/linux --nested --pipeline ocsf --since 30d")]
    Hunt {
        /// A file of Sigma rules, or a folder of them; by default the node's own rules.
        #[arg(long)]
        rules: Option<PathBuf>,
        /// Also read the folders inside the folder, as public rule packs need it.
        #[arg(long, requires = "rules")]
        nested: bool,
        /// A pipeline that translates the rules: a file, or `ocsf` for the one that comes with the program. If
        /// repeated, the pipelines apply in order.
        #[arg(long, requires = "rules")]
        pipeline: Vec<String>,
        /// Show only alerts of this rule, given by id or name, even if it is in shadow. Can be repeated.
        #[arg(long)]
        only: Vec<String>,
        #[command(flatten)]
        scope: Scope,
        #[command(flatten)]
        remote: Remote,
    },
    /// List searches and hunts that are running or ended within the last hour, or show the result of one.
    Jobs {
        /// The id of the job to show.
        id: Option<String>,
        #[command(flatten)]
        remote: Remote,
    },
    /// Cancel a running search or hunt, or delete the result of one that has ended.
    Cancel {
        /// The id of the job.
        id: String,
        #[command(flatten)]
        remote: Remote,
    },
    /// Show what a node's archive holds: how much of each tenant, since when, for how long, and under which legal
    /// holds.
    Retention {
        #[command(flatten)]
        remote: Remote,
    },
    /// Read every file of an archive on this machine, without a node. Fails if a file is broken.
    Check {
        /// The node's data folder.
        data: PathBuf,
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
}

/// The tenant and the time span of a question.
#[derive(Args)]
pub struct Scope {
    /// The tenant whose events are read; by default your own. `*` means all tenants, if you may see them.
    #[arg(long)]
    tenant: Option<String>,
    /// The length of the time span, such as 30m, 24h or 7d. It ends at --to.
    #[arg(long, default_value = "24h", value_parser = model::duration::parse)]
    since: u64,
    /// The start of the time span, such as 2026-11-24T03:00:00Z. Replaces --since.
    #[arg(long)]
    from: Option<jiff::Timestamp>,
    /// The end of the time span; by default now.
    #[arg(long)]
    to: Option<jiff::Timestamp>,
}

impl Scope {
    fn body(&self) -> Value {
        let now_ms = jiff::Timestamp::now().as_millisecond().cast_unsigned();
        let ms = |moment: &jiff::Timestamp| moment.as_millisecond().max(0).cast_unsigned();
        let to_ms = self.to.as_ref().map_or(now_ms + 1, ms);
        let from_ms = self.from.as_ref().map_or_else(|| to_ms.saturating_sub(self.since), ms);
        json!({"tenant": self.tenant, "from_ms": from_ms, "to_ms": to_ms})
    }
}

/// Runs a command.
pub async fn run(command: &EventsCommand) -> Result<()> {
    match command {
        EventsCommand::Search { terms, sql, limit, full, scope, remote } => {
            let mut body = scope.body();
            body["limit"] = (*limit).into();
            match sql {
                Some(sql) => body["sql"] = sql.as_str().into(),
                None => body["query"] = terms.join(" ").into(),
            }
            ask(remote, "/v1/events/search", body, *full).await
        }
        EventsCommand::Hunt { rules, nested, pipeline, only, scope, remote } => {
            let mut body = scope.body();
            body["only"] = json!(only);
            if let Some(path) = rules {
                body["rules"] = read_rules(path, *nested)?.into();
                let pipelines = pipeline.iter().map(|name| read_pipeline(name)).collect::<Result<Vec<_>>>()?;
                body["pipelines"] = json!(pipelines);
            }
            ask(remote, "/v1/events/hunt", body, false).await
        }
        EventsCommand::Jobs { id: Some(id), remote } => {
            let client = remote.connect().await?;
            let job = client.get(&format!("/v1/events/jobs/{id}?limit={PAGE_ROWS}")).await?;
            show(&client, remote, follow(&client, job).await?, false).await
        }
        EventsCommand::Jobs { id: None, remote } => {
            let list = remote.connect().await?.get("/v1/events/jobs").await?;
            if remote.json {
                println!("{list:#}");
                return Ok(());
            }
            let names = ["id", "kind", "state", "tenant", "question", "files_done", "files_total", "rows_matched"];
            println!("{}", table(&names, list["jobs"].as_array().into_iter().flatten()));
            Ok(())
        }
        EventsCommand::Cancel { id, remote } => {
            let client = remote.connect().await?;
            client.ask(Method::DELETE, &format!("/v1/events/jobs/{id}"), None).await.map(|_| ())
        }
        EventsCommand::Retention { remote } => retention(remote).await,
        EventsCommand::Check { data, json } => check(data, *json),
    }
}

/// Returns a pipeline as the API expects it: the name `ocsf`, or the text of a file.
fn read_pipeline(name: &str) -> Result<String> {
    if name == "ocsf" { Ok(name.to_owned()) } else { std::fs::read_to_string(name).with_context(|| name.to_owned()) }
}

/// Reads all rules of a file, or of the files in a folder. With `nested`, also reads the folders inside it.
fn read_rules(path: &Path, nested: bool) -> Result<String> {
    ensure!(
        !path.join(PACKS_FILE).exists(),
        "{}: its {PACKS_FILE} says how each pack is read, which a hunt cannot: name a folder of one pack and its \
         --pipeline, or leave --rules out where the node has these rules",
        path.display()
    );
    let (mut texts, mut waiting, mut size_bytes) = (Vec::new(), vec![path.to_owned()], 0);
    while let Some(next) = waiting.pop() {
        let name = next.display().to_string();
        if next.is_dir() {
            let entries = std::fs::read_dir(&next).with_context(|| name.clone())?;
            let mut inside = entries.map(|entry| Ok(entry?.path())).collect::<Result<Vec<_>>>()?;
            inside.retain(|path| if path.is_dir() { nested && !path.is_symlink() } else { is_rules(path) });
            // Reversed, because the last one is read next. This keeps the order of names.
            inside.sort();
            waiting.extend(inside.into_iter().rev());
            continue;
        }
        size_bytes += std::fs::metadata(&next).with_context(|| name.clone())?.len();
        ensure!(
            size_bytes <= RULES_BYTES_MAX,
            "{name}: the rules of one hunt may have {RULES_BYTES_MAX} bytes: hunt in parts, or name rules of the node \
             with --only"
        );
        texts.push(std::fs::read_to_string(&next).with_context(|| name)?);
    }
    ensure!(!texts.is_empty(), "{}: no rules", path.display());
    Ok(texts.join("\n---\n"))
}

fn is_rules(path: &Path) -> bool {
    path.extension().is_some_and(|ending| ending == "yml" || ending == "yaml")
}

async fn ask(remote: &Remote, path: &str, body: Value, full: bool) -> Result<()> {
    let client = remote.connect().await?;
    search(&client, remote, path, body, full).await
}

/// Starts a search or hunt, waits for it, and prints the result.
pub(super) async fn search(client: &Client, remote: &Remote, path: &str, body: Value, full: bool) -> Result<()> {
    let job = client.ask(Method::POST, path, Some(body)).await?;
    show(client, remote, follow(client, job).await?, full).await
}

/// Waits until a job has ended, and shows its progress. Ctrl-C cancels the job.
async fn follow(client: &Client, mut job: Value) -> Result<Value> {
    if job["state"] != "running" {
        return Ok(job);
    }
    let path = format!("/v1/events/jobs/{}", text(&job["id"]));
    let bar = ProgressBar::new(0);
    let style = ProgressStyle::with_template("{bar:30} {pos}/{len} files, {msg} [{elapsed}]");
    bar.set_style(style.context("the bar's form")?);
    while job["state"] == "running" {
        bar.set_length(job["files_total"].as_u64().unwrap_or(0));
        bar.set_position(job["files_done"].as_u64().unwrap_or(0));
        bar.set_message(format!("{} read, {} found", text(&job["rows_read"]), text(&job["rows_matched"])));
        tokio::select! {
            biased;
            _ = tokio::signal::ctrl_c() => {
                bar.finish_and_clear();
                client.ask(Method::DELETE, &path, None).await?;
                bail!("cancelled");
            }
            () = tokio::time::sleep(POLL) => {}
        }
        job = client.get(&format!("{path}?limit={PAGE_ROWS}")).await?;
    }
    bar.finish_and_clear();
    Ok(job)
}

/// Prints the result of a job. Fetches all of its pages.
async fn show(client: &Client, remote: &Remote, mut job: Value, full: bool) -> Result<()> {
    if job["state"] != "done" {
        bail!("{}: {}", text(&job["state"]), text(&job["problem"]));
    }
    let mut rows = job["rows"].as_array().cloned().unwrap_or_default();
    while let Some(after) = job["next"].as_u64() {
        let path = format!("/v1/events/jobs/{}?after={after}&limit={PAGE_ROWS}", text(&job["id"]));
        job = client.get(&path).await?;
        rows.extend(job["rows"].as_array().cloned().unwrap_or_default());
    }
    if remote.json {
        job["rows"] = rows.into();
        println!("{job:#}");
        return Ok(());
    }
    if job["kind"] == "hunt" {
        alerts(&rows);
    } else {
        let columns: Vec<&str> = job["columns"].as_array().into_iter().flatten().filter_map(Value::as_str).collect();
        // A search by terms returns every column. People get the most useful ones.
        let has_all = COLUMNS.iter().all(|column| columns.contains(column));
        if has_all {
            rows.iter_mut().for_each(|row| row["message"] = message(row).into());
        }
        let columns = if has_all { COLUMNS.to_vec() } else { columns };
        println!("{}", table_of(&columns, rows.iter(), full));
    }
    let more = if job["truncated"] == true { " (there are more)" } else { "" };
    println!("{} found{more}; {} events read", rows.len(), text(&job["rows_read"]));
    for note in job["notes"].as_array().into_iter().flatten() {
        println!("{}", plain(&text(note)));
    }
    for (file, reason) in job["broken"].as_object().into_iter().flatten() {
        eprintln!("holdfast: skipped a broken file, events may be missing: {file}: {}", text(reason));
    }
    Ok(())
}

fn alerts(rows: &[Value]) {
    let mut table = comfy_table::Table::new();
    table.set_header(["last event", "severity", "rule", "group", "events", "alert"]);
    for alert in rows {
        let last_ms = alert["last_ms"].as_i64().unwrap_or(0);
        let last = jiff::Timestamp::from_millisecond(last_ms).map_or_else(|_| last_ms.to_string(), |at| at.to_string());
        let group: Vec<String> =
            alert["group_key"].as_object().into_iter().flatten().map(|(_, value)| text(value)).collect();
        let events = alert["events"].as_array().map_or(0, Vec::len).to_string();
        let id = text(&alert["id"]).chars().take(16).collect();
        table.add_row([last, text(&alert["severity"]), text(&alert["rule"]["title"]), group.join(" "), events, id]);
    }
    println!("{table}");
}

async fn retention(remote: &Remote) -> Result<()> {
    let view = remote.connect().await?.get("/v1/events/archive").await?;
    if remote.json {
        println!("{view:#}");
        return Ok(());
    }
    println!("node {} ({})", text(&view["node"]), text(&view["region"]));
    let names = ["tenant", "files", "rows", "size_bytes", "first_day", "last_day", "retention_days", "holds"];
    println!("{}", table(&names, view["tenants"].as_array().into_iter().flatten()));
    if let Some(max) = view["size_bytes_max"].as_u64().filter(|max| *max > 0) {
        println!("{} of {max} bytes, {} events in no file yet", text(&view["size_bytes"]), text(&view["open_rows"]));
    }
    for (file, reason) in view["broken"].as_object().into_iter().flatten() {
        println!("BROKEN {file}: {}", text(reason));
    }
    Ok(())
}

fn check(data: &Path, json: bool) -> Result<()> {
    let root = data.join("archive");
    ensure!(root.is_dir(), "{}: there is no archive here", root.display());
    let bar = ProgressBar::new_spinner();
    let report = archive::check::check(&root, &crate::keys::files_of(data)?, |files| {
        bar.set_message(format!("{files} files"));
        bar.tick();
        true
    });
    bar.finish_and_clear();
    if json {
        println!("{}", serde_json::to_string_pretty(&report)?);
    } else {
        for (file, reason) in &report.broken {
            println!("BROKEN {file}: {reason}");
        }
        println!("{} files, {} events, {} bytes", report.files, report.rows, report.size_bytes);
    }
    if report.broken.is_empty() { Ok(()) } else { bail!("{} files are broken", report.broken.len()) }
}

fn text(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        Value::Array(values) => values.iter().map(text).collect::<Vec<_>>().join("; "),
        other => other.to_string(),
    }
}

fn table<'a>(columns: &[&str], rows: impl Iterator<Item = &'a Value>) -> comfy_table::Table {
    table_of(columns, rows, false)
}

fn table_of<'a>(columns: &[&str], rows: impl Iterator<Item = &'a Value>, full: bool) -> comfy_table::Table {
    let mut table = comfy_table::Table::new();
    // The table is as wide as the terminal. Longer cells are wrapped.
    table.set_content_arrangement(comfy_table::ContentArrangement::Dynamic).set_header(columns);
    let cell = |name: &str, value: &Value| {
        let all = plain(&text(value));
        let most = match name {
            _ if full => usize::MAX,
            "message" | "raw" | "fields" => MESSAGE_CHARACTERS_MAX,
            _ => CELL_CHARACTERS_MAX,
        };
        match all.char_indices().nth(most) {
            Some((end, _)) => format!("{}…", &all[..end]),
            None => all,
        }
    };
    for row in rows {
        table.add_row(columns.iter().map(|name| cell(name, &row[*name])));
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_numbers_with_a_unit() {
        assert_eq!((model::duration::parse("30m"), model::duration::parse("7d")), (Ok(1_800_000), Ok(604_800_000)));
        for text in ["", "7", "d", "-1h", "1ä", "99999999999999999999d"] {
            assert!(model::duration::parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn rules_are_read_from_nested_folders_where_that_is_wanted() {
        let folder = tempfile::tempdir().unwrap();
        let inside = folder.path().join("linux/auditd");
        std::fs::create_dir_all(&inside).unwrap();
        for (path, text) in [("b.yml", "b"), ("a.yaml", "a"), ("README.md", "no"), ("linux/auditd/c.yml", "c")] {
            std::fs::write(folder.path().join(path), text).unwrap();
        }
        assert_eq!(read_rules(folder.path(), false).unwrap(), "a\n---\nb");
        assert_eq!(read_rules(folder.path(), true).unwrap(), "a\n---\nb\n---\nc");
        assert!(read_rules(&folder.path().join("linux"), false).is_err(), "no rules is an error");
        std::fs::write(inside.join("d.yml"), "x".repeat(RULES_BYTES_MAX as usize)).unwrap();
        assert!(read_rules(folder.path(), true).unwrap_err().to_string().contains("in parts"));
    }

    #[test]
    fn what_events_say_cannot_move_the_cursor_of_a_terminal() {
        let row = json!({"message": "a\u{1b}[2Jb"});
        assert!(!table(&["message"], [&row].into_iter()).to_string().contains('\u{1b}'));
    }
}
