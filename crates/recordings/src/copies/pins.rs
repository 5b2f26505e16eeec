//! Keeps the files of running downloads on their holders, so that an overwrite or a deletion does not cut them off.
//!
//! A pin is a lease in memory. Without it a download fails; it never returns other bytes.

use super::Copies;
use blobs::BlobName;
use futures::future::join_all;
use model::NodeId;
use replica::call::Call;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};

/// A third of the time after which a pin expires.
const RENEW_INTERVAL: Duration = Duration::from_secs(5);
/// The time for which a download renews its pins. A slow client must not keep a deleted recording for ever.
const PIN_DURATION_MAX: Duration = Duration::from_secs(3_600);

#[derive(Default, Serialize, Deserialize)]
pub(super) struct PinBlobs(pub(super) Vec<BlobName>);

impl Call for PinBlobs {
    const NAME: &'static str = "recordings.pin";
    const TIMEOUT: Duration = Duration::from_secs(2);
    type Response = ();
}

impl Copies {
    /// Pins blobs on their holders until the result is dropped. It does not wait for their responses.
    pub(crate) fn pin(&self, names: Vec<BlobName>) -> oneshot::Sender<()> {
        let node = Arc::clone(&self.shared.node);
        let mut requests = BTreeMap::<NodeId, PinBlobs>::new();
        for name in names {
            for holder in self.shared.holders(name) {
                requests.entry(holder).or_default().0.push(name);
            }
        }
        let (guard, mut dropped) = oneshot::channel::<()>();
        let deadline = Instant::now() + PIN_DURATION_MAX;
        self.spawn(async move {
            while Instant::now() < deadline {
                let mut calls = Vec::new();
                for (holder_id, request) in &requests {
                    calls.push(node.call(*holder_id, request));
                }
                join_all(calls).await;
                if timeout(RENEW_INTERVAL, &mut dropped).await.is_ok() {
                    return;
                }
            }
        });
        guard
    }

    pub(crate) fn is_pinned(&self, name: BlobName) -> bool {
        self.shared.pins.lock().contains(name)
    }
}
