//! Refuses a change of `[object_storage]` that would cut this node off from the recordings that it has moved. Blocks.

use anyhow::{Context as _, Result, bail, ensure};
use backup::{BackupStore, TierConfig};
use std::io::ErrorKind;
use std::path::Path;

/// The number of stubs whose objects are looked for.
const SAMPLE_SIZE: usize = 8;

pub(super) fn check_change(
    old: Option<&TierConfig>,
    new: Option<&TierConfig>,
    (cluster, region): (&str, &str),
    recordings_dir: &Path,
) -> Result<()> {
    if old == new {
        return Ok(());
    }
    let stubs = sample_stubs(recordings_dir);
    let Some(new) = new else {
        ensure!(
            stubs.is_empty(),
            "recordings are still there: first set bring_back = true, and wait until they are back"
        );
        return Ok(());
    };
    let store = new.open_store(cluster, region)?;
    // Fails on wrong credentials or a missing bucket.
    store.list("probe", "")?;
    // A store that is lost for good must be replaceable.
    let old_has_objects = || {
        old.is_some_and(|old| {
            old.open_store(cluster, region).is_ok_and(|old| has_any_object(&old, &stubs).unwrap_or(false))
        })
    };
    if !stubs.is_empty() && !has_any_object(&store, &stubs)? && old_has_objects() {
        bail!(
            "{} lacks the recordings that have moved: correct `to`, or copy the objects there first",
            store.location()
        );
    }
    Ok(())
}

fn has_any_object(store: &dyn BackupStore, names: &[String]) -> Result<bool> {
    for name in names {
        match store.open(name, None) {
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            opened => return opened.map(|_| true).context("the store cannot be read"),
        }
    }
    Ok(false)
}

fn sample_stubs(recordings_dir: &Path) -> Vec<String> {
    let entries = |folder: &Path| std::fs::read_dir(folder).into_iter().flatten().flatten();
    let files = entries(recordings_dir).flat_map(|slot| entries(&slot.path()));
    let stubs = files.filter(|file| file.file_type().is_ok_and(|kind| kind.is_symlink()));
    let names = stubs.filter_map(|stub| blobs::BlobName::parse(stub.file_name().to_str()?));
    names.take(SAMPLE_SIZE).map(|name| name.to_string()).collect()
}
