//! Background tasks: replaying and expiring dead letters, and auditing operations on them.

use super::pump::Shared;
use crate::dead::{self, Act};
use crate::record::Record;
use async_trait::async_trait;
use encryption::FileCipher;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;

/// The interval between checks for operations on dead letters.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Every this many polls, expired letters are removed too.
const POLLS_PER_EXPIRY: u64 = 10;

/// The node's callbacks for dead letters: they audit operations, and supply each tenant's retention.
#[async_trait]
pub trait Witness: Send + Sync + 'static {
    /// Records an operation. Returns false if that failed; the caller then tries again.
    async fn saw(&self, act: &Act) -> bool;

    /// Returns the time before which the letters of a tenant have expired, in Unix milliseconds.
    fn cutoff_ms(&self, tenant: &str) -> u64;
}

/// Polls the dead letter folder `root` for files that operators' commands have left. Audits each operation ([`Act`]),
/// and replays each file of letters. A file is deleted only after that has succeeded.
pub(super) async fn poll_letters(
    shared: Shared,
    (root, keys): (PathBuf, FileCipher),
    witness: Option<Arc<dyn Witness>>,
) {
    for poll in 1.. {
        tokio::time::sleep(POLL_INTERVAL).await;
        if let Some(witness) = &witness {
            if poll % POLLS_PER_EXPIRY == 0 {
                let witness = Arc::clone(witness);
                shared.dead_letters.expire(move |tenant| witness.cutoff_ms(tenant)).await;
            }
            audit_acts(&**witness, &root, &keys).await;
        }
        let folder = root.clone();
        let keys = keys.clone();
        let found = tokio::task::spawn_blocking(move || dead::replays(&folder, &keys)).await;
        let files = match found {
            Ok(Ok(files)) => files,
            Ok(Err(error)) => {
                tracing::warn!(%error, "cannot read dead letters to replay");
                continue;
            }
            Err(_) => return,
        };
        for (path, replay) in files {
            if !replay_all(&shared, replay.letters).await {
                continue;
            }
            tracing::info!(path = %path.display(), "dead letters were replayed");
            let done = match replay.unreadable {
                0 => std::fs::remove_file(&path),
                count => {
                    tracing::warn!(path = %path.display(), count, "kept undecodable lines in a .unreadable file");
                    std::fs::rename(&path, path.with_extension("unreadable"))
                }
            };
            if let Err(error) = done {
                tracing::warn!(path = %path.display(), %error, "cannot remove replayed dead letters");
            }
        }
    }
}

/// Writes pending operations to the audit log, and deletes the file of each one that was written.
async fn audit_acts(witness: &dyn Witness, folder: &Path, keys: &FileCipher) {
    let acts = match dead::acts(folder, keys) {
        Ok(acts) => acts,
        Err(error) => return tracing::warn!(%error, "cannot read pending dead letter operations"),
    };
    for (path, act) in acts {
        if witness.saw(&act).await
            && let Err(error) = std::fs::remove_file(&path)
        {
            tracing::warn!(path = %path.display(), %error, "cannot remove the file of an audited operation");
        }
    }
}

/// Replays letters. Returns whether all of them are durable, in a sink or as dead letters again.
async fn replay_all(shared: &Shared, letters: Vec<dead::DeadLetter>) -> bool {
    let mut by_component: BTreeMap<Arc<str>, Vec<Record>> = BTreeMap::new();
    for letter in letters {
        if shared.entry(&letter.component).is_none() {
            tracing::warn!(component = %letter.component, "kept a dead letter whose component was removed");
            shared.dead_letters.append_again(letter).await;
        } else if let Ok(record) = Record::try_from(letter.event.clone()) {
            // Removes the old position: sinks would take the event for a duplicate.
            let record = Record { position: None, ..record };
            by_component.entry(letter.component).or_default().push(record);
        } else {
            tracing::warn!(component = %letter.component, "kept a dead letter that cannot be decoded");
            shared.dead_letters.append_again(letter).await;
        }
    }
    for (component, records) in by_component {
        // A reload has just removed the component. The next round keeps its letters.
        let Some(entry) = shared.entry(&component) else { return false };
        // The records enter at the component that failed. `done` is dropped unsent if any of them is lost.
        let (done, acked) = oneshot::channel();
        shared.run(&entry, records, Some(done)).await;
        if acked.await.is_err() {
            return false;
        }
    }
    true
}
