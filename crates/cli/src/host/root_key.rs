//! `holdfast root-key`: shows and rotates the key that opens the data of a node on this machine.

use super::start::Configuration;
use anyhow::{Context, Result, bail};
use clap::Subcommand;
use encryption::head::is_marked;
use encryption::key_file::{self, KeyFile, replace_secret};
use encryption::{Files, RootKey, RootSource, StoreKey};
use keyring::Secret;
use model::entropy::Entropy;
use node::config::Config;
use node::config::RootPlace;
use node::keys::data_keys;
use replica::world::SystemEntropy;
use serde_json::json;
use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

#[derive(Subcommand)]
pub enum Command {
    /// Show the keys of a node, and how much of its data is not encrypted yet.
    Show {
        #[command(flatten)]
        node: Configuration,
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
    /// Replace the root key of a node. The data is not rewritten, and the node keeps running.
    Rotate {
        #[command(flatten)]
        node: Configuration,
        /// The file with the new root key, instead of a generated one. Required if a command prints the root key: run
        /// this once before that command prints the new key, and once after.
        #[arg(long, value_name = "FILE")]
        new_key: Option<PathBuf>,
        // The released spelling accepts it, without effect.
        #[arg(long, hide = true)]
        json: bool,
    },
}

pub fn run(command: Command) -> Result<()> {
    match command {
        Command::Show { node, json } => status(&Config::load(&node.config)?.0, json),
        Command::Rotate { node, new_key, json: _ } => rotate(&Config::load(&node.config)?.0, new_key.as_deref()),
    }
}

fn entropy() -> Arc<dyn Entropy> {
    Arc::new(SystemEntropy)
}

/// Returns the way to the files of a data folder, for commands that know only the folder. The root key is then where it
/// was when the node's keys were written last.
///
/// # Errors
/// The root key cannot be read, or is another one.
pub fn files_of(data: &Path) -> Result<Files> {
    let Some(file) = KeyFile::read(data)? else { return Ok(Files::plain()) };
    let path = file.root_key_file().with_context(|| {
        format!(
            "{}: the data is encrypted, and its root key is not in a file: ask the running node instead",
            data.display()
        )
    })?;
    let root = RootSource::File(path.to_owned()).read()?;
    Ok(Files::encrypted(file.open(&root, &entropy())?))
}

fn status(config: &Config, as_json: bool) -> Result<()> {
    let root = data_keys::root_key(config)?;
    let file = KeyFile::read(&config.data)?;
    let opens = file.as_ref().map(KeyFile::roots).unwrap_or_default();
    let files = data_keys::look(&config.data, root.as_ref(), &entropy())?.unwrap_or_default();
    let versions = files.key().map(StoreKey::versions).unwrap_or_default();
    let tenants = std::fs::read_dir(archive::keys::folder(&config.data.join("archive"))).map_or(0, Iterator::count);
    let (encrypted, plain) = census(&config.data)?;
    if as_json {
        let given = root.as_ref().map(RootKey::id);
        let status = json!({
            "root_key": given, "opens_with": opens, "store_keys": versions, "tenant_keys": tenants,
            "encrypted_bytes": encrypted, "plain_bytes": plain,
        });
        println!("{}", serde_json::to_string_pretty(&status)?);
        return Ok(());
    }
    match (&root, &config.keys.root) {
        (Some(root), Some(place)) => println!("root key {} from {}", root.id(), place.source()),
        _ => println!("no root key: new data is not encrypted (keys.root in node.toml)"),
    }
    match opens.len() {
        0 => println!("no store key yet: the node generates it at its next start with a root key"),
        1 => println!("the data opens with root key {}", opens[0]),
        _ => println!("the data opens with the root keys {}: a rotation is not complete", opens.join(" and ")),
    }
    if !versions.is_empty() {
        println!("store key {} wraps the keys of the databases and of {tenants} tenants", versions.join(" or "));
    }
    println!("{encrypted} bytes of tables and archived events are encrypted, {plain} are not");
    Ok(())
}

/// Returns the sizes of encrypted and other files that hold tables, logs and archived events.
fn census(folder: &Path) -> Result<(u64, u64)> {
    let (mut encrypted, mut plain) = (0, 0);
    let entries = match std::fs::read_dir(folder) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok((0, 0)),
        entries => entries.with_context(|| folder.display().to_string())?,
    };
    for entry in entries {
        let path = entry?.path();
        if path.is_dir() {
            let (more, less) = census(&path)?;
            (encrypted, plain) = (encrypted + more, plain + less);
        } else if path.extension().is_some_and(|ending| ["sst", "log", "parquet"].iter().any(|known| ending == *known))
        {
            // A running node may have removed it meanwhile.
            let Ok(file) = File::open(&path) else { continue };
            let size_bytes = file.metadata()?.len();
            let mut begins = Vec::new();
            file.take(8).read_to_end(&mut begins)?;
            *if is_marked(&begins) { &mut encrypted } else { &mut plain } += size_bytes;
        }
    }
    Ok((encrypted, plain))
}

fn rotate(config: &Config, new_key: Option<&Path>) -> Result<()> {
    let place = config.keys.root.as_ref().context("node.toml names no root key (keys.root)")?;
    let _lock = key_file::lock(&config.data)?;
    let mut file = KeyFile::read(&config.data)?.with_context(|| {
        format!("{}: there is no store key yet; the node generates it at its next start", config.data.display())
    })?;
    match place {
        RootPlace::File(path) => rotate_file(&mut file, path, new_key),
        RootPlace::Command(_) => {
            let new_key = new_key.context("a command prints the root key: give the new one with --new-key")?;
            rotate_command(&mut file, &place.source().read()?, &RootSource::File(new_key.to_owned()).read()?)
        }
    }
}

/// Replaces a root key in a file. After a crash between any two steps the node starts, and the command can be run again.
fn rotate_file(file: &mut KeyFile, path: &Path, new_key: Option<&Path>) -> Result<()> {
    let old = RootSource::File(path.to_owned()).read()?;
    let mut beside = path.as_os_str().to_owned();
    beside.push(".new");
    let beside = PathBuf::from(beside);
    let new = match new_key {
        Some(given) => RootSource::File(given.to_owned()).read()?,
        // An earlier run was interrupted.
        None if beside.exists() => RootSource::File(beside.clone()).read()?,
        None => {
            let new = RootKey::new(Secret::generate(&SystemEntropy));
            replace_secret(&beside, new.secret().to_base64()).with_context(|| beside.display().to_string())?;
            new
        }
    };
    // Otherwise an earlier run was interrupted after this step.
    if new.id() != old.id() {
        file.add(&old, &new, &SystemEntropy)?;
        replace_secret(path, new.secret().to_base64()).with_context(|| path.display().to_string())?;
    }
    file.keep_only(&new)?;
    file.note_root_key_file(Some(&std::path::absolute(path)?))?;
    if beside.exists() {
        std::fs::remove_file(&beside).with_context(|| beside.display().to_string())?;
    }
    println!("{}: the root key is now {}, and no other opens the data.", path.display(), new.id());
    println!("Keep a copy of it in a safe place: without it nobody can read this node's data.");
    Ok(())
}

fn rotate_command(file: &mut KeyFile, printed: &RootKey, new: &RootKey) -> Result<()> {
    if printed.id() == new.id() {
        file.keep_only(new)?;
        println!("The data opens with root key {} alone.", new.id());
        return Ok(());
    }
    if file.roots().len() > 1 && !file.roots().contains(&printed.id()) {
        bail!("the command prints root key {}, and the data opens with {}", printed.id(), file.roots().join(" and "));
    }
    file.add(printed, new, &SystemEntropy)?;
    println!("The data opens with root key {} too. Let the command print it, and run this again.", new.id());
    Ok(())
}
