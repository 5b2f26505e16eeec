//! The sizes of the parts of a data folder. The archive names its folders after tenants, so only totals are given.

use anyhow::{Context as _, Result};
use serde_json::{Map, Value, json};
use std::path::Path;

const PARTS: [&str; 6] = ["log", "archive", "reads", "pipeline", "recordings", "spaces/control"];

/// The largest number of data groups of a region.
const GROUPS_MAX: usize = 64;

/// Returns the number of files and their bytes for each part that exists.
pub(super) fn measure(data: &Path) -> Result<Value> {
    std::fs::read_dir(data).with_context(|| data.display().to_string())?;
    let groups = (0..GROUPS_MAX).map(|group| format!("spaces/data-{group}"));
    let parts = PARTS.into_iter().map(str::to_owned).chain(groups).filter(|part| data.join(part).is_dir());
    let mut sizes: Map<String, Value> = parts.map(|part| (part.clone(), folder_size(&data.join(part)))).collect();
    sizes.insert("total".into(), folder_size(data));
    Ok(Value::Object(sizes))
}

fn folder_size(folder: &Path) -> Value {
    let mut files = 0_u64;
    let mut bytes = 0_u64;
    let mut folders = vec![folder.to_owned()];
    while let Some(folder) = folders.pop() {
        // A running node removes files and folders meanwhile.
        for entry in std::fs::read_dir(folder).into_iter().flatten().flatten() {
            match entry.metadata() {
                Ok(metadata) if metadata.is_dir() => folders.push(entry.path()),
                Ok(metadata) => (files, bytes) = (files + 1, bytes + metadata.len()),
                Err(_) => {}
            }
        }
    }
    json!({"files": files, "bytes": bytes})
}
