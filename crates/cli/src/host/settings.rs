//! `holdfast settings`: the folder of settings that the cluster stores.

use crate::connection::{Client, Remote, Response, query};
use crate::terminal::prompt::Confirmation;
use crate::terminal::show::{self, cells, time};
use anyhow::{Context as _, Result, ensure};
use clap::{Args, Subcommand};
use node::settings::collect;
use node::settings::files::{Files, is_plain};
use node::types::{NodeSettings, SettingsChange, SettingsChanged, SettingsFiles, SettingsStatus};
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::time::{Instant, sleep};

const PATH: &str = "/v1/settings";
/// The time in which all nodes should take a version up.
const WITHIN: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Subcommand)]
#[command(after_help = "Example:\n  \
    holdfast settings pull settings\n  \
    holdfast settings push settings --reason 'a higher threshold'\n  \
    holdfast settings rollback")]
pub enum Command {
    /// List the versions, and the one that each node runs.
    #[command(alias = "list")]
    Status,
    /// Write the stored files into a folder. Files of the same name are replaced.
    Pull {
        /// The folder.
        folder: PathBuf,
        /// An earlier version.
        #[arg(long, value_name = "VERSION")]
        at: Option<u64>,
        /// Also write a file of the built-in pack into rules/, to change it: give the name of one of its rules.
        #[arg(long, value_name = "NAME")]
        rule: Vec<String>,
    },
    /// Store the settings.toml of a folder, with the rules, exceptions, pipelines and lists that it leads to.
    Push {
        /// The folder.
        folder: PathBuf,
        /// Delete the stored files that the folder lacks.
        #[arg(long)]
        delete: bool,
        #[command(flatten)]
        storing: Storing,
    },
    /// Store an earlier version again.
    Rollback {
        /// The version. Default: the one before the present one.
        #[arg(value_name = "VERSION")]
        to: Option<u64>,
        #[command(flatten)]
        storing: Storing,
    },
    /// Store what the nodes' own files say. From then on, those keys of node.toml are ignored.
    Import {
        /// The node whose files count in a region whose nodes differ.
        #[arg(long, value_name = "NODE", value_delimiter = ',')]
        from: Vec<String>,
        #[command(flatten)]
        storing: Storing,
    },
}

#[derive(Args)]
pub struct Storing {
    /// Only check the change, and print it.
    #[arg(long, alias = "dry-run")]
    plan: bool,
    /// The reason, for the list of versions.
    #[arg(long)]
    reason: Option<String>,
    #[command(flatten)]
    confirmation: Confirmation,
}

pub async fn run(remote: &Remote, command: Command) -> Result<()> {
    let client = &remote.connect().await?.within(WITHIN);
    let status = client.get(PATH).await?;
    let present = status.read::<SettingsStatus>()?.version;
    let (mut files, deletes, reason, storing) = match command {
        Command::Status => return remote.print(&status, describe),
        Command::Pull { folder, at, rule } => return pull(client, &folder, at.unwrap_or(present), &rule).await,
        Command::Push { folder, delete, storing } => (collect::folder(&folder)?, delete, String::new(), storing),
        Command::Rollback { to, storing } => {
            let to = to.unwrap_or(present.saturating_sub(1));
            ensure!(to > 0, "there is no earlier version");
            (stored(client, to).await?, true, format!("rollback to version {to}"), storing)
        }
        Command::Import { from, storing } => {
            ensure!(present == 0, "the cluster stores its settings already: `holdfast settings pull` writes them out");
            let path = query("/v1/settings/node-files", [("from", (!from.is_empty()).then(|| from.join(",")))]);
            (client.read::<SettingsFiles>(&path).await?.files, true, "import".into(), storing)
        }
    };
    // A first push would silently replace the backups and sinks of the nodes' files.
    let old = if present == 0 && reason == "import" { Files::new() } else { stored(client, present).await? };
    let mut delete: Vec<String> = old.keys().filter(|path| !files.contains_key(*path)).cloned().collect();
    if !deletes && !delete.is_empty() {
        eprintln!("These files stay stored, unless you give --delete: {}", show::list(std::mem::take(&mut delete)));
    }
    files.retain(|path, text| old.get(path) != Some(text));
    let change =
        SettingsChange { base: Some(present), files, delete, reason: storing.reason.unwrap_or(reason), dry_run: true };
    let checked = client.patch(PATH, &change).await?;
    let SettingsChanged { changes, diff, unchecked, .. } = checked.read()?;
    if !unchecked.is_empty() {
        eprintln!("These nodes do not respond, and have not checked it: {}", show::list(unchecked));
    }
    if changes.is_empty() || storing.plan {
        return remote.print(&checked, |_: SettingsChanged| {
            if changes.is_empty() {
                format!("Version {present} has these files already.")
            } else {
                show::lines(diff.lines())
            }
        });
    }
    eprintln!("{}", show::lines(changes));
    storing.confirmation.confirm("Store these changes?")?;
    store(remote, client, SettingsChange { dry_run: false, ..change }).await
}

/// Stores a change, and waits until the nodes run it.
pub async fn store(remote: &Remote, client: &Client, change: SettingsChange) -> Result<()> {
    let response: Response = client.patch(PATH, &change).await?;
    let (SettingsChanged { version, changes, .. }, until) = (response.read()?, Instant::now() + WITHIN);
    let nodes = loop {
        let SettingsStatus { nodes, .. } = client.read(PATH).await?;
        if Instant::now() > until || nodes.iter().all(|one| one.version.is_none_or(|own| own >= version)) {
            break nodes;
        }
        sleep(POLL_INTERVAL).await;
    };
    let others = nodes.iter().filter(|one| one.version < Some(version) || !one.faults.is_empty());
    let others: Vec<String> = others.map(|one| format!("  {}: {}", one.node, state(one))).collect();
    ensure!(others.is_empty(), "version {version} is stored, but not all nodes run it:\n{}", show::lines(others));
    let has_rules = changes.iter().any(|change| change.ends_with(".yml") || change.ends_with(".yaml"));
    let hint =
        show::when(has_rules && version > 1, " `holdfast detection status` shows the rules that begin in shadow.");
    remote.print(&response, |_: SettingsChanged| format!("All nodes run version {version}.{hint}"))
}

async fn stored(client: &Client, version: u64) -> Result<Files> {
    ensure!(version > 0, "the nodes' own files still count: run `holdfast settings import` first");
    Ok(client.read::<SettingsFiles>(&format!("{PATH}/versions/{version}")).await?.files)
}

async fn pull(client: &Client, folder: &Path, version: u64, rules: &[String]) -> Result<()> {
    let mut files = stored(client, version).await?;
    for rule in rules {
        let (name, text) = siem::rules::source::built_in_file(rule)
            .with_context(|| format!("the built-in pack has no rule {rule}"))?;
        files.entry(format!("rules/{name}")).or_insert_with(|| text.to_owned());
        eprintln!("{rule} is in {}.", folder.join("rules").join(name).display());
    }
    for (name, text) in &files {
        ensure!(is_plain(name), "{name:?} is outside the folder");
        let path = folder.join(name);
        fs::create_dir_all(path.parent().unwrap_or(folder))
            .and_then(|()| fs::write(&path, text))
            .with_context(|| path.display().to_string())?;
    }
    eprintln!("Version {version} is in {}.", folder.display());
    let others: Vec<String> = collect::folder(folder)?.into_keys().filter(|name| !files.contains_key(name)).collect();
    if !others.is_empty() {
        eprintln!("It lacks these files of the folder, which a push would add: {}", show::list(others));
    }
    Ok(())
}

fn state(node: &NodeSettings) -> String {
    let version = match node.version {
        None => "does not respond".to_owned(),
        Some(0) => "its own files".to_owned(),
        Some(version) => format!("version {version}"),
    };
    if node.faults.is_empty() { version } else { format!("{version}, except: {}", node.faults.join("; ")) }
}

fn describe(status: SettingsStatus) -> String {
    let versions = status
        .versions
        .iter()
        .map(|one| cells![one.version, time(one.at_ms), one.by, one.reason, one.changes.join(", ")]);
    let none = "No settings are stored: `holdfast settings import` takes them from the nodes' files.";
    show::table_or(none, ["version", "stored", "by", "reason", "changes"], versions)
        + &show::section("Nodes", ["node", "runs"], status.nodes.iter().map(|one| cells![one.node, state(one)]))
}
