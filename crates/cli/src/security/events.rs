//! `holdfast events`: searches stored events and runs rules over them through a node's API, and checks archive files.

use super::searches;
use crate::connection::{Client, Remote, with_query};
use crate::host::root_key::open_file_cipher;
use crate::terminal::show::{self, cells, now_ms, parse_span};
use anyhow::{Context as _, Result, bail, ensure};
use archive::LocalArchive;
use archive::check::ArchiveCheckReport;
use clap::{Args, Subcommand};
use detection::packs::PACKS_FILE;
use indicatif::ProgressBar;
use siem::types::{ArchiveTenant, ArchiveView, EventHunt, EventSearch, IncidentList, JobView};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// The maximum size of the rules for a hunt, in bytes.
const RULES_BYTES_MAX: u64 = 1 << 20;

#[derive(Subcommand)]
pub enum Command {
    /// Search events: the newest that match the terms, or the rows of a SELECT.
    #[command(after_help = "Examples:\n  \
        holdfast events search user:ann status:failure --since 7d\n  \
        holdfast events search 'address:10.0.0.0/8 (operation:login* or severity>=3) not host:web-1'\n  \
        holdfast events search 'message:\"*Failed password*\"' --full\n  \
        holdfast events search --sql \"SELECT user_name, count(*) FROM events GROUP BY 1 ORDER BY 2 DESC\"\n  \
        holdfast events search --sql \"SELECT field(fields, 'process.name') AS program, count(*) FROM events \
        WHERE matches(fields, 'user.name', 'adm*') GROUP BY 1\"\n\n\
        A field is compared as a whole, whatever the case; * is any text. In SQL, field(fields, NAME) reads any field of\n\
        an event, matches(fields, NAME, PATTERN) compares one, in_network(src_address, NETWORK) tests for a network.\n\
        The result says what was left out because you may not see it.")]
    Search {
        /// The search terms: field:value, field>=number, or text, combined with `and`, `or`, `not` and parentheses; *
        /// matches any text.
        terms: Vec<String>,
        /// A SELECT over the table `events`, instead of terms.
        #[arg(long, conflicts_with = "terms")]
        sql: Option<String>,
        /// The dialect of --sql: postgresql or legacy. Default: the cluster's.
        #[arg(long, requires = "sql")]
        dialect: Option<model::sql::Dialect>,
        /// The maximum number of rows.
        #[arg(long, default_value_t = 100)]
        limit: usize,
        /// Do not shorten long texts.
        #[arg(long)]
        full: bool,
        #[command(flatten)]
        scope: ScopeArgs,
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
        /// A pipeline that translates the rules: a file, or `ocsf` for the built-in one. If
        /// repeated, the pipelines apply in order.
        #[arg(long, requires = "rules")]
        pipeline: Vec<String>,
        /// Show only alerts of this rule, given by id or name, even if it is in shadow. Can be repeated.
        #[arg(long)]
        only: Vec<String>,
        #[command(flatten)]
        scope: ScopeArgs,
        #[command(flatten)]
        remote: Remote,
    },
    /// Show what a node's archive holds of each tenant: size, days, retention and legal holds.
    Status(Remote),
    /// Read every file of an archive on this machine, without a node. Fails if a file is broken.
    Check {
        /// The node's data folder.
        data: PathBuf,
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
}

/// The tenant and the time span of a query.
#[derive(Args)]
pub struct ScopeArgs {
    /// The tenant whose events are read; by default your own. `*` means all tenants, if you may see them.
    #[arg(long)]
    tenant: Option<String>,
    /// The length of the time span, such as 30m, 24h or 7d. It ends at --to.
    #[arg(long, default_value = "24h", value_parser = parse_span)]
    since: u64,
    /// The start of the time span, such as 2026-11-24T03:00:00Z. Replaces --since.
    #[arg(long)]
    from: Option<jiff::Timestamp>,
    /// The end of the time span; by default now.
    #[arg(long)]
    to: Option<jiff::Timestamp>,
}

impl ScopeArgs {
    /// Returns the tenant, and the start and end in Unix milliseconds. The default end includes this millisecond.
    fn into_parts(self) -> (Option<String>, Option<u64>, Option<u64>) {
        let ms = |timestamp: jiff::Timestamp| timestamp.as_millisecond().max(0).cast_unsigned();
        let to_ms = self.to.map_or(now_ms() + 1, ms);
        (self.tenant, Some(self.from.map_or(to_ms.saturating_sub(self.since), ms)), Some(to_ms))
    }
}

pub async fn run(command: Command) -> Result<()> {
    match command {
        Command::Search { terms, sql, dialect, limit, full, scope, remote } => {
            let (tenant, from_ms, to_ms) = scope.into_parts();
            let query = sql.is_none().then(|| terms.join(" "));
            let limit = Some(limit);
            let search = EventSearch { tenant, from_ms, to_ms, query, sql, dialect, limit, ..Default::default() };
            let client = remote.connect().await?;
            let mut response =
                searches::wait_for_job(&client, client.post("/v1/events/search", &search).await?).await?;
            if let (None, Some(terms), 0) = (&search.tenant, &search.query, response.parse::<JobView>()?.rows_matched)
                && let Ok(tenant @ Some(_)) = suggest_tenant(&client, terms).await
            {
                eprintln!(
                    "Nothing in your own events; searching --tenant {}, as its incidents suggest.",
                    show::comma_list(&tenant)
                );
                match client.post("/v1/events/search", &EventSearch { tenant, ..search }).await {
                    Ok(other) => response = other,
                    Err(error) => eprintln!("holdfast: {error:#}"),
                }
            }
            searches::print_result(&remote, &client, response, full).await
        }
        Command::Hunt { rules, nested, pipeline, only, scope, remote } => {
            let (tenant, from_ms, to_ms) = scope.into_parts();
            let rules = rules.map(|path| read_rules(&path, nested)).transpose()?;
            let pipelines = pipeline.iter().map(|name| read_pipeline(name)).collect::<Result<_>>()?;
            let hunt = EventHunt { tenant, from_ms, to_ms, rules, pipelines, only, wait_ms: None };
            let client = remote.connect().await?;
            searches::print_result(&remote, &client, client.post("/v1/events/hunt", &hunt).await?, false).await
        }
        Command::Status(remote) => {
            remote.print(&remote.connect().await?.get("/v1/events/archive").await?, format_status)
        }
        Command::Check { data, json } => check(&data, json),
    }
}

/// Returns the tenant to search for terms that were pasted from an incident: the customer of the incidents that have
/// the first entity, or `*` for several. Only the platform's analysts see incidents.
async fn suggest_tenant(client: &Client, terms: &str) -> Result<Option<String>> {
    let mut entities = terms.split_whitespace().filter_map(|term| term.split_once(':'));
    let Some((kind, name)) = entities.find(|(kind, name)| detection::entity::parse(kind, name).is_some()) else {
        return Ok(None);
    };
    if client.me().await?.user.tenant.is_some_and(|tenant| tenant != "platform") {
        return Ok(None);
    }
    let path = with_query("/v1/incidents", [("entity", Some(format!("{kind}:{}", name.trim_matches('"'))))]);
    let about = client.read::<IncidentList>(&path).await?.incidents.into_iter().flat_map(|item| item.about);
    let tenant_entities = about.filter(|item| item.kind == "tenant").flat_map(|item| item.first);
    let mut tenants: BTreeSet<String> = tenant_entities.map(|item| item.entity.replace("tenant:", "")).collect();
    tenants.remove("platform");
    Ok(if tenants.len() > 1 { Some("*".into()) } else { tenants.pop_first() })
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
    let mut texts = Vec::new();
    let mut stack = vec![path.to_owned()];
    let mut size_bytes = 0;
    while let Some(next) = stack.pop() {
        let name = next.display().to_string();
        if next.is_dir() {
            let entries = std::fs::read_dir(&next).with_context(|| name.clone())?;
            let mut children = entries.map(|entry| Ok(entry?.path())).collect::<Result<Vec<_>>>()?;
            children.retain(|path| if path.is_dir() { nested && !path.is_symlink() } else { is_rule_file(path) });
            // Reversed, because the last one is read next. This keeps the order of names.
            children.sort();
            stack.extend(children.into_iter().rev());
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

fn is_rule_file(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "yml" || extension == "yaml")
}

fn format_status(view: ArchiveView) -> String {
    let row = |tenant: &ArchiveTenant| {
        cells![
            tenant.tenant,
            tenant.files,
            tenant.rows,
            tenant.size_bytes,
            tenant.first_day,
            tenant.last_day,
            tenant.retention_days,
            tenant.holds.join("; ")
        ]
    };
    let header = ["tenant", "files", "events", "bytes", "first day", "last day", "retention days", "legal holds"];
    let mut lines =
        vec![format!("node {} ({})", view.node, view.region), show::table(header, view.tenants.iter().map(row))];
    if view.size_bytes_max > 0 {
        lines.push(format!(
            "{} of {} bytes, {} events in no file yet",
            view.size_bytes, view.size_bytes_max, view.open_rows
        ));
    }
    lines.extend(view.broken.iter().map(|(file, reason)| format!("BROKEN {file}: {reason}")));
    lines.join("\n")
}

fn check(data: &Path, json: bool) -> Result<()> {
    let archive_folder = data.join("archive");
    let blobs = data.join("recordings");
    ensure!(archive_folder.is_dir() || blobs.is_dir(), "{}: there is no archive here", data.display());
    let bar = ProgressBar::new_spinner();
    let mut report = ArchiveCheckReport::default();
    let on_progress = |files: u64| {
        bar.set_message(format!("{files} files"));
        bar.tick();
        // Continue with the next file.
        true
    };
    if LocalArchive::exists(&archive_folder)? {
        report = archive::check::check(&archive_folder, &open_file_cipher(data)?, on_progress);
    }
    recordings::archive::verify_files(&blobs, |path, size_bytes, rows| {
        report.files += 1;
        report.size_bytes += size_bytes;
        match rows {
            Ok(rows) => report.rows += rows,
            Err(error) => drop(report.broken.insert(path.display().to_string(), error.to_string())),
        }
        on_progress(report.files);
    })
    .with_context(|| blobs.display().to_string())?;
    bar.finish_and_clear();
    if json {
        println!("{}", serde_json::to_string_pretty(&report)?);
    } else {
        for (file, reason) in &report.broken {
            println!("BROKEN {file}: {reason}");
        }
        println!(
            "{} files, {} events, {} bytes on this node, with files that were merged lately",
            report.files, report.rows, report.size_bytes
        );
    }
    if report.broken.is_empty() {
        Ok(())
    } else {
        bail!(
            "{} files are broken; the node replaces each from another copy when it next reads or checks it",
            report.broken.len()
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn threat_hunt_loads_rules_from_subfolders_only_on_request() {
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
}
