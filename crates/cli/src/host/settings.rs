//! `holdfast settings`: the folder of settings that the cluster stores.

pub(super) mod origin;

use crate::connection::{Client, Remote, Response, query};
use crate::terminal::prompt::Confirmation;
use crate::terminal::show::{self, cells, time};
use anyhow::{Context as _, Result, ensure};
use clap::{Args, Subcommand};
use node::settings::collect;
use node::settings::files::{FileTexts, changed_paths, is_safe_path};
use node::types::{NodeSettings, SettingsChange, SettingsChanged, SettingsFiles, SettingsStatus};
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::time::{Instant, sleep};

const PATH: &str = "/v1/settings";
/// The time within which all nodes should apply a new version.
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
        /// Keep your edits, and take only the changes that were stored since the folder's version. If both have changed
        /// a file, yours is saved as FILE.mine.
        #[arg(long, conflicts_with_all = ["at", "rule"])]
        merge: bool,
    },
    /// Store the settings.toml of a folder, with the rules, exceptions, pipelines and lists that it leads to. Fails
    /// if that would undo a change that was stored since the folder's last pull or push.
    Push {
        /// The folder.
        folder: PathBuf,
        /// Delete the stored files that the folder lacks.
        #[arg(long)]
        delete: bool,
        /// Also replace the files that were changed since the folder's version.
        #[arg(long)]
        force: bool,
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
    let response = client.get(PATH).await?;
    let status: SettingsStatus = response.read()?;
    let present = status.version;
    let mut pushed = None;
    let (mut files, deletes, reason, storing) = match command {
        Command::Status => return remote.print(&response, describe),
        Command::Pull { folder, merge: true, .. } => return merge(client, &folder, &status).await,
        Command::Pull { folder, at, rule, .. } => return pull(client, &folder, &status, at, &rule).await,
        Command::Push { folder, delete, force, storing } => {
            let files = collect::read_folder(&folder)?;
            pushed = Some((folder, force));
            (files, delete, String::new(), storing)
        }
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
    let old = if present == 0 && reason == "import" { FileTexts::new() } else { stored(client, present).await? };
    let mut delete: Vec<String> = old.keys().filter(|path| !files.contains_key(*path)).cloned().collect();
    if !deletes && !delete.is_empty() {
        eprintln!("These files stay stored, unless you give --delete: {}", show::list(std::mem::take(&mut delete)));
    }
    files.retain(|path, text| old.get(path) != Some(text));
    if let Some((folder, false)) = &pushed {
        refuse_outdated(client, folder, &status, &old, files.keys().chain(&delete).collect()).await?;
    }
    let folder = pushed.map(|(folder, _)| folder).filter(|_| !storing.plan);
    let change =
        SettingsChange { base: Some(present), files, delete, reason: storing.reason.unwrap_or(reason), dry_run: true };
    let checked = client.patch(PATH, &change).await?;
    let SettingsChanged { changes, diff, unchecked, .. } = checked.read()?;
    if !unchecked.is_empty() {
        eprintln!("These nodes do not respond, and have not checked it: {}", show::list(unchecked));
    }
    if changes.is_empty() || storing.plan {
        folder.inspect(|folder| origin::write(folder, &status, present));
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
    store(remote, client, SettingsChange { dry_run: false, ..change }, folder.as_deref()).await
}

/// Fails if one of the `paths` that a push writes or deletes was changed since the folder's version.
async fn refuse_outdated(
    client: &Client,
    folder: &Path,
    status: &SettingsStatus,
    present: &FileTexts,
    mut paths: Vec<&String>,
) -> Result<()> {
    let name = folder.display();
    let Some(version) = origin::read(folder, status)? else {
        paths.retain(|path| present.contains_key(*path));
        if !paths.is_empty() {
            let paths = show::list(paths);
            eprintln!(
                "holdfast: warning: {name} was not pulled from this cluster, so this may undo changes of {paths}"
            );
        }
        return Ok(());
    };
    if version == status.version || paths.is_empty() {
        return Ok(());
    }
    let base = base(client, status, version).await?;
    paths.retain(|path| base.get(*path) != present.get(*path));
    let later = status.versions.iter().filter(|one| one.version > version).map(|one| &one.by);
    ensure!(
        paths.is_empty(),
        "nothing was changed: {name} is of version {version}, and would undo later changes of {} (stored by {}): take \
         them with `holdfast settings pull {name} --merge`, or replace them with --force",
        show::list(paths),
        show::list(BTreeSet::from_iter(later)),
    );
    Ok(())
}

/// Returns the files of a folder's version. If that is no longer kept, there are none, so all count as changed.
async fn base(client: &Client, status: &SettingsStatus, version: u64) -> Result<FileTexts> {
    let is_kept = status.versions.iter().any(|one| one.version == version);
    if is_kept { stored(client, version).await } else { Ok(FileTexts::new()) }
}

/// Stores a change, and waits until the nodes run it. `folder` is the one that it comes from.
pub async fn store(remote: &Remote, client: &Client, change: SettingsChange, folder: Option<&Path>) -> Result<()> {
    let response: Response = client.patch(PATH, &change).await?;
    let SettingsChanged { version, changes, .. } = response.read()?;
    let until = Instant::now() + WITHIN;
    let nodes = loop {
        let status: SettingsStatus = client.read(PATH).await?;
        if Instant::now() > until || status.nodes.iter().all(|one| one.version.is_none_or(|own| own >= version)) {
            folder.inspect(|folder| origin::write(folder, &status, version));
            break status.nodes;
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

async fn stored(client: &Client, version: u64) -> Result<FileTexts> {
    ensure!(version > 0, "the nodes' own files still count: run `holdfast settings import` first");
    Ok(client.read::<SettingsFiles>(&format!("{PATH}/versions/{version}")).await?.files)
}

async fn pull(
    client: &Client,
    folder: &Path,
    status: &SettingsStatus,
    at: Option<u64>,
    rules: &[String],
) -> Result<()> {
    let version = at.unwrap_or(status.version);
    let mut files = stored(client, version).await?;
    for rule in rules {
        let (name, text) = siem::rules::source::built_in_file(rule)
            .with_context(|| format!("the built-in pack has no rule {rule}"))?;
        files.entry(format!("rules/{name}")).or_insert_with(|| text.to_owned());
        eprintln!("{rule} is in {}.", folder.join("rules").join(name).display());
    }
    files.iter().try_for_each(|(name, text)| write(&path_in(folder, name)?, Some(text)))?;
    // With `--at`, the user means to undo the versions that exist now.
    origin::write(folder, status, status.version);
    eprintln!("Version {version} is in {}.", folder.display());
    let others: Vec<String> =
        collect::read_folder(folder)?.into_keys().filter(|name| !files.contains_key(name)).collect();
    if !others.is_empty() {
        eprintln!("It lacks these files of the folder, which a push would add: {}", show::list(others));
    }
    Ok(())
}

/// Applies to a folder the changes that were stored since its base version.
async fn merge(client: &Client, folder: &Path, status: &SettingsStatus) -> Result<()> {
    let unknown = || format!("{} was not pulled from this cluster: pull into another folder", folder.display());
    let version = origin::read(folder, status)?.with_context(unknown)?;
    let base = base(client, status, version).await?;
    let present = stored(client, status.version).await?;
    let mut conflicts = Vec::new();
    for name in changed_paths(&base, &present) {
        let path = path_in(folder, name)?;
        let theirs = present.get(name);
        let mine = path.exists().then(|| fs::read_to_string(&path)).transpose().with_context(|| name.clone())?;
        if mine.is_some() && ![base.get(name), theirs].contains(&mine.as_ref()) {
            let saved = path.with_added_extension("mine");
            ensure!(!saved.exists(), "{} is in the way: merge and delete it first", saved.display());
            write(&saved, mine.as_ref())?;
            conflicts.push(name);
        }
        if mine.as_ref() != theirs {
            write(&path, theirs)?;
        }
    }
    origin::write(folder, status, status.version);
    let conflicts = show::list(conflicts);
    ensure!(
        conflicts.is_empty(),
        "others have changed these too: repeat your edits, which are in FILE.mine: {conflicts}"
    );
    eprintln!("Version {} is in {}, with your edits.", status.version, folder.display());
    Ok(())
}

fn path_in(folder: &Path, name: &str) -> Result<PathBuf> {
    ensure!(is_safe_path(name), "{name:?} is outside the folder");
    Ok(folder.join(name))
}

/// Writes a file, or without a text deletes it.
fn write(path: &Path, text: Option<&String>) -> Result<()> {
    let written = match text {
        Some(text) => path.parent().map_or(Ok(()), fs::create_dir_all).and_then(|()| fs::write(path, text)),
        None => fs::remove_file(path),
    };
    written.with_context(|| path.display().to_string())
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
