//! The files of this node that downloads have pinned. A pin expires unless it is renewed.

use blobs::BlobName;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

const PIN_TTL: Duration = Duration::from_secs(15);

/// The pins of this node's files.
#[derive(Default)]
pub(super) struct PinTable {
    expiries: BTreeMap<BlobName, Instant>,
    /// The time at which expired ones are next dropped.
    prune_at: Option<Instant>,
}

impl PinTable {
    pub(super) fn add(&mut self, names: Vec<BlobName>) {
        let now = Instant::now();
        if self.prune_at.is_none_or(|due| due <= now) {
            self.expiries.retain(|_, expiry| now < *expiry);
            self.prune_at = Some(now + PIN_TTL);
        }
        self.expiries.extend(names.into_iter().map(|name| (name, now + PIN_TTL)));
    }

    pub(super) fn contains(&self, name: BlobName) -> bool {
        self.expiries.get(&name).is_some_and(|expiry| Instant::now() < *expiry)
    }
}
