//! The files of this node that downloads have pinned. A pin expires unless it is renewed.

use blobs::BlobName;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

const LEASE: Duration = Duration::from_secs(15);

/// The pins of this node's files.
#[derive(Default)]
pub(super) struct Pins {
    until: BTreeMap<BlobName, Instant>,
    /// The time at which expired ones are next dropped.
    prune_at: Option<Instant>,
}

impl Pins {
    pub(super) fn add(&mut self, names: Vec<BlobName>) {
        let now = Instant::now();
        if self.prune_at.is_none_or(|due| due <= now) {
            self.until.retain(|_, until| now < *until);
            self.prune_at = Some(now + LEASE);
        }
        self.until.extend(names.into_iter().map(|name| (name, now + LEASE)));
    }

    pub(super) fn has(&self, name: BlobName) -> bool {
        self.until.get(&name).is_some_and(|until| Instant::now() < *until)
    }
}
