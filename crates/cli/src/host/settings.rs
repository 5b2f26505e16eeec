//! `holdfast settings`: the folder of settings that the cluster stores.

pub(super) mod base_version;

use crate::connection::{Client, Remote, Response, with_query};
use crate::terminal::prompt::Confirmation;
use crate::terminal::show::{self, cells, format_time};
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
const APPLY_TIMEOUT: Duration = Duration::from_secs(30);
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
        store: StoreArgs,
    },
    /// Store an earlier version again.
    Rollback {
        /// The version. Default: the one before the present one.
        #[arg(value_name = "VERSION")]
        to: Option<u64>,
        #[command(flatten)]
        store: StoreArgs,
    },
    /// Store what the nodes' own files say. From then on, those keys of node.toml are ignored.
    Import {
        /// The node whose files count in a region whose nodes differ.
        #[arg(long, value_name = "NODE", value_delimiter = ',')]
        from: Vec<String>,
        #[command(flatten)]
        store: StoreArgs,
    },
}

#[derive(Args)]
pub struct StoreArgs {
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
    let client = &remote.connect().await?.with_timeout(APPLY_TIMEOUT);
    let response = client.get(PATH).await?;
    let status: SettingsStatus = response.parse()?;
    let current = status.version;
    let mut pushed = None;
    let (mut files, deletes, reason, store_args) = match command {
        Command::Status => return remote.print(&response, describe),
        Command::Pull { folder, merge: true, .. } => return merge(client, &folder, &status).await,
        Command::Pull { folder, at, rule, .. } => return pull(client, &folder, &status, at, &rule).await,
        Command::Push { folder, delete, force, store: store_args } => {
            let files = collect::read_folder(&folder)?;
            pushed = Some((folder, force));
            (files, delete, String::new(), store_args)
        }
        Command::Rollback { to, store: store_args } => {
            let to = to.unwrap_or(current.saturating_sub(1));
            ensure!(to > 0, "there is no earlier version");
            (fetch_version(client, to).await?, true, format!("rollback to version {to}"), store_args)
        }
        Command::Import { from, store: store_args } => {
            ensure!(current == 0, "the cluster stores its settings already: `holdfast settings pull` writes them out");
            let path = with_query("/v1/settings/node-files", [("from", (!from.is_empty()).then(|| from.join(",")))]);
            (client.read::<SettingsFiles>(&path).await?.files, true, "import".into(), store_args)
        }
    };
    // A first push would silently replace the backups and sinks of the nodes' files.
    let old =
        if current == 0 && reason == "import" { FileTexts::new() } else { fetch_version(client, current).await? };
    let mut delete: Vec<String> = old.keys().filter(|path| !files.contains_key(*path)).cloned().collect();
    if !deletes && !delete.is_empty() {
        eprintln!(
            "These files stay stored, unless you give --delete: {}",
            show::comma_list(std::mem::take(&mut delete))
        );
    }
    files.retain(|path, text| old.get(path) != Some(text));
    if let Some((folder, false)) = &pushed {
        refuse_outdated(client, folder, &status, &old, files.keys().chain(&delete).collect()).await?;
    }
    let folder = pushed.map(|(folder, _)| folder).filter(|_| !store_args.plan);
    let change = SettingsChange {
        base: Some(current),
        files,
        delete,
        reason: store_args.reason.unwrap_or(reason),
        dry_run: true,
    };
    let checked = client.patch(PATH, &change).await?;
    let SettingsChanged { changes, diff, unchecked, .. } = checked.parse()?;
    if !unchecked.is_empty() {
        eprintln!("These nodes do not respond, and have not checked it: {}", show::comma_list(unchecked));
    }
    if changes.is_empty() || store_args.plan {
        folder.inspect(|folder| base_version::write(folder, &status, current));
        return remote.print(&checked, |_: SettingsChanged| {
            if changes.is_empty() {
                format!("Version {current} has these files already.")
            } else {
                show::join_lines(diff.lines())
            }
        });
    }
    eprintln!("{}", show::join_lines(changes));
    store_args.confirmation.confirm("Store these changes?")?;
    store(remote, client, SettingsChange { dry_run: false, ..change }, folder.as_deref()).await
}

/// Fails if one of the `paths` that a push writes or deletes was changed since the folder's version.
async fn refuse_outdated(
    client: &Client,
    folder: &Path,
    status: &SettingsStatus,
    current: &FileTexts,
    mut paths: Vec<&String>,
) -> Result<()> {
    let name = folder.display();
    let Some(version) = base_version::read(folder, status)? else {
        paths.retain(|path| current.contains_key(*path));
        if !paths.is_empty() {
            let paths = show::comma_list(paths);
            eprintln!(
                "holdfast: warning: {name} was not pulled from this cluster, so this may undo changes of {paths}"
            );
        }
        return Ok(());
    };
    if version == status.version || paths.is_empty() {
        return Ok(());
    }
    let base = base_files(client, status, version).await?;
    paths.retain(|path| base.get(*path) != current.get(*path));
    let authors = status.versions.iter().filter(|stored| stored.version > version).map(|stored| &stored.by);
    ensure!(
        paths.is_empty(),
        "nothing was changed: {name} is of version {version}, and would undo later changes of {} (stored by {}): take \
         them with `holdfast settings pull {name} --merge`, or replace them with --force",
        show::comma_list(paths),
        show::comma_list(BTreeSet::from_iter(authors)),
    );
    Ok(())
}

/// Returns the files of a folder's base version. If the cluster no longer keeps that version, returns no files, so that
/// all count as changed.
async fn base_files(client: &Client, status: &SettingsStatus, version: u64) -> Result<FileTexts> {
    let is_kept = status.versions.iter().any(|stored| stored.version == version);
    if is_kept { fetch_version(client, version).await } else { Ok(FileTexts::new()) }
}

/// Stores a change, and waits until the nodes run it. `folder` is the one that it comes from.
pub async fn store(remote: &Remote, client: &Client, change: SettingsChange, folder: Option<&Path>) -> Result<()> {
    let response: Response = client.patch(PATH, &change).await?;
    let SettingsChanged { version, changes, .. } = response.parse()?;
    let deadline = Instant::now() + APPLY_TIMEOUT;
    let nodes = loop {
        let status: SettingsStatus = client.read(PATH).await?;
        if Instant::now() > deadline
            || status.nodes.iter().all(|node| node.version.is_none_or(|running| running >= version))
        {
            folder.inspect(|folder| base_version::write(folder, &status, version));
            break status.nodes;
        }
        sleep(POLL_INTERVAL).await;
    };
    let lagging = nodes.iter().filter(|node| node.version < Some(version) || !node.faults.is_empty());
    let lagging: Vec<String> = lagging.map(|node| format!("  {}: {}", node.node, describe_node(node))).collect();
    ensure!(
        lagging.is_empty(),
        "version {version} is stored, but not all nodes run it:\n{}",
        show::join_lines(lagging)
    );
    let has_rules = changes.iter().any(|change| change.ends_with(".yml") || change.ends_with(".yaml"));
    let hint =
        show::text_if(has_rules && version > 1, " `holdfast detection status` shows the rules that begin in shadow.");
    remote.print(&response, |_: SettingsChanged| format!("All nodes run version {version}.{hint}"))
}

async fn fetch_version(client: &Client, version: u64) -> Result<FileTexts> {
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
    let mut files = fetch_version(client, version).await?;
    for rule in rules {
        let (name, text) = siem::rules::source::built_in_file(rule)
            .with_context(|| format!("the built-in pack has no rule {rule}"))?;
        files.entry(format!("rules/{name}")).or_insert_with(|| text.to_owned());
        eprintln!("{rule} is in {}.", folder.join("rules").join(name).display());
    }
    files.iter().try_for_each(|(name, text)| write_or_delete(&path_in(folder, name)?, Some(text)))?;
    // With `--at`, the user means to undo the versions that exist now.
    base_version::write(folder, status, status.version);
    eprintln!("Version {version} is in {}.", folder.display());
    let others: Vec<String> =
        collect::read_folder(folder)?.into_keys().filter(|name| !files.contains_key(name)).collect();
    if !others.is_empty() {
        eprintln!("It lacks these files of the folder, which a push would add: {}", show::comma_list(others));
    }
    Ok(())
}

/// Applies to a folder the changes that were stored since its base version.
async fn merge(client: &Client, folder: &Path, status: &SettingsStatus) -> Result<()> {
    let unknown = || format!("{} was not pulled from this cluster: pull into another folder", folder.display());
    let version = base_version::read(folder, status)?.with_context(unknown)?;
    let base = base_files(client, status, version).await?;
    let current = fetch_version(client, status.version).await?;
    let mut conflicts = Vec::new();
    for name in changed_paths(&base, &current) {
        let path = path_in(folder, name)?;
        let theirs = current.get(name);
        let mine = path.exists().then(|| fs::read_to_string(&path)).transpose().with_context(|| name.clone())?;
        if mine.is_some() && ![base.get(name), theirs].contains(&mine.as_ref()) {
            let saved = path.with_added_extension("mine");
            ensure!(!saved.exists(), "{} is in the way: merge and delete it first", saved.display());
            write_or_delete(&saved, mine.as_ref())?;
            conflicts.push(name);
        }
        if mine.as_ref() != theirs {
            write_or_delete(&path, theirs)?;
        }
    }
    base_version::write(folder, status, status.version);
    let conflicts = show::comma_list(conflicts);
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
fn write_or_delete(path: &Path, text: Option<&String>) -> Result<()> {
    let written = match text {
        Some(text) => path.parent().map_or(Ok(()), fs::create_dir_all).and_then(|()| fs::write(path, text)),
        None => fs::remove_file(path),
    };
    written.with_context(|| path.display().to_string())
}

fn describe_node(node: &NodeSettings) -> String {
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
        .map(|item| cells![item.version, format_time(item.at_ms), item.by, item.reason, item.changes.join(", ")]);
    let empty_text = "No settings are stored: `holdfast settings import` takes them from the nodes' files.";
    show::table_or(empty_text, ["version", "stored", "by", "reason", "changes"], versions)
        + &show::section(
            "Nodes",
            ["node", "runs"],
            status.nodes.iter().map(|item| cells![item.node, describe_node(item)]),
        )
}
