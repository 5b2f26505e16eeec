//! Opens the store key of a data folder with the root key, and encrypts data that was written before there was a key.

use crate::config::{Config, RootKeyLocation};
use anyhow::{Context, bail};
use archive::LocalArchive;
use encryption::key_file::{self, FILE_NAME, KeyFile};
use encryption::{FileCipher, RootKey};
use model::entropy::Entropy;
use replica::Node;
use siem::search::Search;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use storage::RocksEngine;
use storage::rocks::is_encrypted;

/// The pause after a file could not be encrypted.
const RETRY_INTERVAL: Duration = Duration::from_secs(60);

/// Reads the root key that a configuration names.
///
/// # Errors
/// It cannot be read.
pub fn read_root_key(config: &Config) -> anyhow::Result<Option<RootKey>> {
    config.keys.root.as_ref().map(|location| location.source().read()).transpose().context("keys.root")
}

/// Opens the store key of a data folder. If the folder has none and nothing in it is encrypted, returns `None`.
///
/// # Errors
/// The root key is wrong, or the store key is missing or damaged. Nothing is changed.
pub fn open_existing(
    data_dir: &Path,
    root_key: Option<&RootKey>,
    entropy: &Arc<dyn Entropy>,
) -> anyhow::Result<Option<FileCipher>> {
    let Some(root_key) = root_key else { return Ok(None) };
    if let Some(file) = KeyFile::read(data_dir)? {
        return Ok(Some(FileCipher::encrypted(file.open(root_key, entropy)?)));
    }
    if is_encrypted(data_dir).with_context(|| data_dir.display().to_string())? {
        bail!(
            "{}: the data is encrypted, and its wrapped store key is missing: put the file back from a copy; without \
             one, move the data folder away and start this node with --rejoin to copy the data from the other nodes",
            data_dir.join(FILE_NAME).display()
        );
    }
    Ok(None)
}

/// Opens the store key of a data folder, or generates one for a folder in which nothing is encrypted yet.
///
/// # Errors
/// As for [`open_existing`], or the new key cannot be written.
pub(crate) fn open_or_create(
    config: &Config,
    root_key: Option<&RootKey>,
    entropy: &Arc<dyn Entropy>,
) -> anyhow::Result<FileCipher> {
    let (data_dir, Some(root_key)) = (&config.data, root_key) else { return Ok(FileCipher::plain()) };
    let cipher = if let Some(cipher) = open_existing(data_dir, Some(root_key), entropy)? {
        cipher
    } else {
        let (_, key) = KeyFile::create(data_dir, root_key, entropy)?;
        tracing::info!(root_key = root_key.id(), "this node's data is encrypted from now on");
        FileCipher::encrypted(key)
    };
    if let Err(error) = store_root_key_path(config) {
        tracing::warn!(%error, "commands that take --data may not find the root key");
    }
    Ok(cipher)
}

/// Stores the root key's path, for commands that know only the data folder. It may have moved since the last start.
fn store_root_key_path(config: &Config) -> anyhow::Result<()> {
    let Some(RootKeyLocation::File(path)) = &config.keys.root else { return Ok(()) };
    let path = std::path::absolute(path)?;
    let _lock = key_file::lock(&config.data)?;
    if let Some(mut file) = KeyFile::read(&config.data)?.filter(|file| file.root_key_file() != Some(&path)) {
        file.set_root_key_file(Some(&path))?;
    }
    Ok(())
}

/// Encrypts tables and archived events from before the encryption, one after another, and ends when there are none.
pub(crate) async fn encrypt_existing_data(engine: Arc<RocksEngine>, node: Arc<Node>, search: Arc<Search>) {
    let mut count = 0;
    loop {
        match encrypt_plain_files(&engine, search.archive_worker().and_then(|worker| worker.local()).as_ref(), &node)
            .await
        {
            Ok(0) if count > 0 => return tracing::info!(files = count, "all data of this node is encrypted"),
            Ok(0) => return,
            // Compaction may have written a plain table meanwhile, so the next round checks again.
            Ok(encrypted) => count += encrypted,
            Err(error) => {
                tracing::warn!(%error, again = ?RETRY_INTERVAL, "cannot encrypt the data written before encryption was enabled");
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
        }
    }
}

/// Encrypts all plain files, and returns their number.
async fn encrypt_plain_files(
    engine: &Arc<RocksEngine>,
    archive: Option<&Arc<LocalArchive>>,
    node: &Node,
) -> anyhow::Result<usize> {
    let listing_engine = Arc::clone(engine);
    let tables = on_blocking_thread(move || listing_engine.unencrypted_tables()).await??;
    let files = match archive.cloned() {
        Some(archive) => on_blocking_thread(move || archive.unencrypted_files()).await?,
        None => Vec::new(),
    };
    let sizes = tables.iter().map(|table| table.size_bytes).chain(files.iter().map(|file| file.size_bytes));
    let count = tables.len() + files.len();
    let mut remaining_bytes = sizes.sum::<u64>();
    node.metrics.unencrypted_bytes.set(remaining_bytes as f64);
    if count > 0 {
        tracing::info!(files = count, bytes = remaining_bytes, "encrypting existing data in the background");
    }
    // One blocking call for each file, because a node that stops waits for the current call.
    for table in tables {
        remaining_bytes -= table.size_bytes;
        let engine = Arc::clone(engine);
        on_blocking_thread(move || engine.encrypt_table(&table)).await??;
        node.metrics.unencrypted_bytes.set(remaining_bytes as f64);
    }
    for (file, archive) in files.into_iter().zip(archive.into_iter().cycle().cloned()) {
        remaining_bytes -= file.size_bytes;
        on_blocking_thread(move || archive.encrypt(file)).await??;
        node.metrics.unencrypted_bytes.set(remaining_bytes as f64);
    }
    Ok(count)
}

/// Runs work on a blocking thread, on any runtime. Unlike [`replica::wait::run_blocking`], which serves API requests and the
/// simulator, it never runs inline, and keeps the cause of a panic in its error.
pub(crate) async fn on_blocking_thread<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> anyhow::Result<T> {
    tokio::task::spawn_blocking(work).await.context("a blocking task failed")
}
