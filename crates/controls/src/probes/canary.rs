//! The canary: a recording whose content a probe knows, and looks for in the file that stores it.

use crate::condition::Finding;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures::TryStreamExt as _;
use recordings::rows::BucketRows;
use recordings::{Id, Recordings};
use std::sync::Arc;

/// The bucket of the probes' tenant.
pub(super) const BUCKET: &str = "recordings";
const TEXT: &str = "The canary of the probes. ";
/// The text is repeated, so that a file contains a complete copy even if only a part of it is unencrypted.
const REPETITIONS: usize = 40;

/// Returns the content, in base64.
pub(super) fn content() -> String {
    STANDARD.encode(TEXT.repeat(REPETITIONS))
}

/// Fails on a node that cannot encrypt recordings. It refuses every upload, which alone would give no result.
pub(super) fn require_root_key(recordings: &Recordings) -> Result<(), Finding> {
    if recordings.copies.has_root_key() {
        return Ok(());
    }
    Err(Finding::failed(format!(
        "{} has no root key, and so stores no recordings: name one in `keys.root`, and restart the node",
        recordings.node.local.name
    )))
}

/// Reads the file of an uploaded canary as it is on a disk: on this node, or else on the nearest that has it.
pub(super) async fn require_encrypted(recordings: &Recordings, version: Option<String>) -> Result<(), Finding> {
    let node = &*recordings.node;
    let control = recordings.node.control();
    let not_found = || Finding::missing("the recording in the response is not in the bucket of the probes");
    let unreadable = |error: recordings::Error| Finding::missing(format!("its file cannot be read: {error}"));
    let tenant = control.probe_tenant.and_then(|id| control.tenants.get(&id)).ok_or_else(not_found)?;
    let rows = BucketRows::new(node, Arc::clone(tenant), tenant.bucket(BUCKET).ok_or_else(not_found)?.id);
    let id = version.as_deref().and_then(Id::parse).ok_or_else(not_found)?;
    let stored = rows.get(id).await.map_err(unreadable)?.ok_or_else(not_found)?;
    let (_, blob) = stored.row.blob().ok_or_else(not_found)?;
    let mut segments = recordings.copies.read_sealed(rows.blob_name(id), blob);
    let mut file = Vec::<u8>::new();
    while let Some(segment) = segments.try_next().await.map_err(unreadable)? {
        file.extend_from_slice(&segment);
    }
    check_encrypted(&file)
}

fn check_encrypted(file: &[u8]) -> Result<(), Finding> {
    if file.windows(TEXT.len()).any(|window| window == TEXT.as_bytes()) {
        return Err(Finding::failed("its file is not encrypted"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encryption_check_rejects_file_containing_known_plaintext() {
        let plain = STANDARD.decode(content()).unwrap();
        assert!(check_encrypted(&plain[7..107]).is_err());
        assert_eq!(check_encrypted(&plain.iter().map(|byte| !byte).collect::<Vec<u8>>()), Ok(()));
    }
}
