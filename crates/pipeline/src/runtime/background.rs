//! Background tasks: replaying and expiring dead letters, and auditing operations on them.

use super::pump::PumpContext;
use crate::dead_letter::{self, LetterOperation};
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
pub trait DeadLetterHooks: Send + Sync + 'static {
    /// Records an operation. Returns false if that failed; the caller then tries again.
    async fn audit(&self, operation: &LetterOperation) -> bool;

    /// Returns the time before which the letters of a tenant have expired, in Unix milliseconds.
    fn cutoff_ms(&self, tenant: &str) -> u64;
}

/// Polls the dead letter folder `root` for files that operators' commands have left. Audits each operation ([`LetterOperation`]),
/// and replays each file of letters. A file is deleted only after that has succeeded.
pub(super) async fn poll_dead_letters(
    ctx: PumpContext,
    (root, cipher): (PathBuf, FileCipher),
    hooks: Option<Arc<dyn DeadLetterHooks>>,
) {
    for poll in 1.. {
        tokio::time::sleep(POLL_INTERVAL).await;
        if let Some(hooks) = &hooks {
            if poll % POLLS_PER_EXPIRY == 0 {
                let hooks = Arc::clone(hooks);
                ctx.dead_letters.expire(move |tenant| hooks.cutoff_ms(tenant)).await;
            }
            audit_operations(&**hooks, &root, &cipher).await;
        }
        let folder = root.clone();
        let cipher = cipher.clone();
        let listed = tokio::task::spawn_blocking(move || dead_letter::pending_replays(&folder, &cipher)).await;
        let files = match listed {
            Ok(Ok(files)) => files,
            Ok(Err(error)) => {
                tracing::warn!(%error, "cannot read dead letters to replay");
                continue;
            }
            Err(_) => return,
        };
        for (path, replay) in files {
            if !replay_all(&ctx, replay.letters).await {
                continue;
            }
            tracing::info!(path = %path.display(), "dead letters were replayed");
            let removed = match replay.unreadable {
                0 => std::fs::remove_file(&path),
                count => {
                    tracing::warn!(path = %path.display(), count, "kept undecodable lines in a .unreadable file");
                    std::fs::rename(&path, path.with_extension("unreadable"))
                }
            };
            if let Err(error) = removed {
                tracing::warn!(path = %path.display(), %error, "cannot remove replayed dead letters");
            }
        }
    }
}

/// Writes pending operations to the audit log, and deletes the file of each one that was written.
async fn audit_operations(hooks: &dyn DeadLetterHooks, folder: &Path, cipher: &FileCipher) {
    let operations = match dead_letter::pending_operations(folder, cipher) {
        Ok(operations) => operations,
        Err(error) => return tracing::warn!(%error, "cannot read pending dead letter operations"),
    };
    for (path, operation) in operations {
        if hooks.audit(&operation).await
            && let Err(error) = std::fs::remove_file(&path)
        {
            tracing::warn!(path = %path.display(), %error, "cannot remove the file of an audited operation");
        }
    }
}

/// Replays letters. Returns whether all of them are durable, in a sink or as dead letters again.
async fn replay_all(ctx: &PumpContext, letters: Vec<dead_letter::DeadLetter>) -> bool {
    let mut by_component: BTreeMap<Arc<str>, Vec<Record>> = BTreeMap::new();
    for letter in letters {
        if ctx.entry_point(&letter.component).is_none() {
            tracing::warn!(component = %letter.component, "kept a dead letter whose component was removed");
            ctx.dead_letters.requeue(letter).await;
        } else if let Ok(record) = Record::try_from(letter.event.clone()) {
            // Removes the old position: sinks would take the event for a duplicate.
            let record = Record { position: None, ..record };
            by_component.entry(letter.component).or_default().push(record);
        } else {
            tracing::warn!(component = %letter.component, "kept a dead letter that cannot be decoded");
            ctx.dead_letters.requeue(letter).await;
        }
    }
    for (component, records) in by_component {
        // A reload has just removed the component. The next round keeps its letters.
        let Some(entry) = ctx.entry_point(&component) else { return false };
        // The records enter at the component that failed. `done` is dropped unsent if any of them is lost.
        let (done, acked) = oneshot::channel();
        ctx.process(&entry, records, Some(done)).await;
        if acked.await.is_err() {
            return false;
        }
    }
    true
}
