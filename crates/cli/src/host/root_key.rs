//! `holdfast root-key`: shows and rotates the root key, which wraps the store key of a node on this machine.

use super::start::NodeConfigArg;
use anyhow::{Context, Result, bail};
use clap::Subcommand;
use encryption::header::is_encrypted;
use encryption::key_file::{self, KeyFile, write_secret_file};
use encryption::{FileCipher, RootKey, RootKeySource, StoreKey};
use keyring::Secret;
use model::entropy::Entropy;
use node::config::Config;
use node::config::RootKeyLocation;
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
        node: NodeConfigArg,
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
    /// Replace the root key of a node. The data is not rewritten, and the node keeps running.
    Rotate {
        #[command(flatten)]
        node: NodeConfigArg,
        /// The file with the new root key, instead of a generated one. Required if a command prints the root key: run
        /// this once before that command prints the new key, and once after.
        #[arg(long, value_name = "FILE")]
        new_key: Option<PathBuf>,
        // Accepted without effect, because the command of earlier releases had it.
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

/// Returns the cipher that decrypts a data folder, for commands that have no node.toml. The root key is read from the
/// path that the folder's key file records. Fails if it cannot be read, or is the wrong key.
pub fn open_file_cipher(data: &Path) -> Result<FileCipher> {
    let Some(file) = KeyFile::read(data)? else { return Ok(FileCipher::plain()) };
    let path = file.root_key_file().with_context(|| {
        format!(
            "{}: the data is encrypted, and its root key is not in a file: ask the running node instead",
            data.display()
        )
    })?;
    let root = RootKeySource::File(path.to_owned()).read()?;
    Ok(FileCipher::encrypted(file.open(&root, &entropy())?))
}

fn status(config: &Config, as_json: bool) -> Result<()> {
    let root = data_keys::read_root_key(config)?;
    let file = KeyFile::read(&config.data)?;
    let root_ids = file.as_ref().map(KeyFile::root_ids).unwrap_or_default();
    let files = data_keys::open_existing(&config.data, root.as_ref(), &entropy())?.unwrap_or_default();
    let versions = files.key().map(StoreKey::versions).unwrap_or_default();
    let tenants = std::fs::read_dir(archive::keys::folder(&config.data.join("archive"))).map_or(0, Iterator::count);
    let (encrypted, plain) = data_sizes(&config.data)?;
    if as_json {
        let root_id = root.as_ref().map(RootKey::id);
        let status = json!({
            "root_key": root_id, "opens_with": root_ids, "store_keys": versions, "tenant_keys": tenants,
            "encrypted_bytes": encrypted, "plain_bytes": plain,
        });
        println!("{}", serde_json::to_string_pretty(&status)?);
        return Ok(());
    }
    match (&root, &config.keys.root) {
        (Some(root), Some(location)) => println!("root key {} from {}", root.id(), location.source()),
        _ => println!("no root key: new data is not encrypted (keys.root in node.toml)"),
    }
    match root_ids.len() {
        0 => println!("no store key yet: the node generates it at its next start with a root key"),
        1 => println!("the data opens with root key {}", root_ids[0]),
        _ => println!("the data opens with the root keys {}: a rotation is not complete", root_ids.join(" and ")),
    }
    if !versions.is_empty() {
        println!("store key {} wraps the keys of the databases and of {tenants} tenants", versions.join(" or "));
    }
    println!("{encrypted} bytes of tables and archived events are encrypted, {plain} are not");
    Ok(())
}

/// Returns the total sizes of the encrypted and of the plain RocksDB and Parquet files below a folder, in bytes.
fn data_sizes(folder: &Path) -> Result<(u64, u64)> {
    let mut encrypted = 0;
    let mut plain = 0;
    let entries = match std::fs::read_dir(folder) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok((0, 0)),
        entries => entries.with_context(|| folder.display().to_string())?,
    };
    for entry in entries {
        let path = entry?.path();
        if path.is_dir() {
            let (inner_encrypted, inner_plain) = data_sizes(&path)?;
            encrypted += inner_encrypted;
            plain += inner_plain;
        } else if path
            .extension()
            .is_some_and(|extension| ["sst", "log", "parquet"].iter().any(|expected| extension == *expected))
        {
            // A running node may have removed it meanwhile.
            let Ok(file) = File::open(&path) else { continue };
            let size_bytes = file.metadata()?.len();
            let mut prefix = Vec::new();
            file.take(8).read_to_end(&mut prefix)?;
            *if is_encrypted(&prefix) { &mut encrypted } else { &mut plain } += size_bytes;
        }
    }
    Ok((encrypted, plain))
}

fn rotate(config: &Config, new_key: Option<&Path>) -> Result<()> {
    let location = config.keys.root.as_ref().context("node.toml names no root key (keys.root)")?;
    let _lock = key_file::lock(&config.data)?;
    let mut file = KeyFile::read(&config.data)?.with_context(|| {
        format!("{}: there is no store key yet; the node generates it at its next start", config.data.display())
    })?;
    match location {
        RootKeyLocation::File(path) => rotate_file(&mut file, path, new_key),
        RootKeyLocation::Command(_) => {
            let new_key = new_key.context("a command prints the root key: give the new one with --new-key")?;
            rotate_command(&mut file, &location.source().read()?, &RootKeySource::File(new_key.to_owned()).read()?)
        }
    }
}

/// Replaces a root key in a file: stages the new key in `PATH.new`, wraps the store key with both, replaces `PATH`, and
/// drops the old wrapping. After a crash between any two steps the node starts, and the command can be run again.
fn rotate_file(file: &mut KeyFile, path: &Path, new_key: Option<&Path>) -> Result<()> {
    let old = RootKeySource::File(path.to_owned()).read()?;
    let mut staged = path.as_os_str().to_owned();
    staged.push(".new");
    let staged = PathBuf::from(staged);
    let new = match new_key {
        Some(given) => RootKeySource::File(given.to_owned()).read()?,
        // An earlier run was interrupted.
        None if staged.exists() => RootKeySource::File(staged.clone()).read()?,
        None => {
            let new = RootKey::new(Secret::generate(&SystemEntropy));
            write_secret_file(&staged, new.secret().to_base64()).with_context(|| staged.display().to_string())?;
            new
        }
    };
    // Equal ids mean that an interrupted run has already done this step.
    if new.id() != old.id() {
        file.add_root(&old, &new, &SystemEntropy)?;
        write_secret_file(path, new.secret().to_base64()).with_context(|| path.display().to_string())?;
    }
    file.retain_root(&new)?;
    file.set_root_key_file(Some(&std::path::absolute(path)?))?;
    if staged.exists() {
        std::fs::remove_file(&staged).with_context(|| staged.display().to_string())?;
    }
    println!("{}: the root key is now {}, and no other opens the data.", path.display(), new.id());
    println!("Keep a copy of it in a safe place: without it nobody can read this node's data.");
    Ok(())
}

/// Rotates a root key that a command prints, in two runs: the first adds the new key, and the second, once the command
/// prints it, drops the old one.
fn rotate_command(file: &mut KeyFile, printed: &RootKey, new: &RootKey) -> Result<()> {
    if printed.id() == new.id() {
        file.retain_root(new)?;
        println!("The data opens with root key {} alone.", new.id());
        return Ok(());
    }
    // `root_ids` are the keys that open the data. During a rotation, the printed key must be one of them.
    if file.root_ids().len() > 1 && !file.root_ids().contains(&printed.id()) {
        bail!(
            "the command prints root key {}, and the data opens with {}",
            printed.id(),
            file.root_ids().join(" and ")
        );
    }
    file.add_root(printed, new, &SystemEntropy)?;
    println!("The data opens with root key {} too. Let the command print it, and run this again.", new.id());
    Ok(())
}
