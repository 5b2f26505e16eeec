//! Checks the content of this region's copy of a tenant, for a move that is about to erase another copy. The work
//! advances only while the move polls it, so it needs no task, and ends with the move.
//!
//! Invariant: the response is `Ok` only once the whole check of this same request has passed. A timeout or a failure
//! gives `Err`, and a failed check starts again.

use futures::FutureExt as _;
use futures::future::{BoxFuture, Shared};
use parking_lot::Mutex;
use recordings::Recordings;
use replica::call::CallRegistry;
use replica::holdings::CompareCopyRequest;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use transport::Peer;

/// The time for which one request works.
const STEP: Duration = Duration::from_secs(3);

#[derive(Clone)]
struct Proof {
    request: CompareCopyRequest,
    count: Arc<AtomicU64>,
    work: Shared<BoxFuture<'static, Result<(), String>>>,
    /// The error of the previous attempt.
    failure: Option<String>,
}

struct Prover {
    recordings: Arc<Recordings>,
    current: Mutex<Option<Proof>>,
}

pub(crate) fn register(calls: &mut CallRegistry, recordings: &Arc<Recordings>) {
    let prover = Arc::new(Prover { recordings: Arc::clone(recordings), current: Mutex::default() });
    calls.register(&prover, |prover, _: Peer, request: CompareCopyRequest| async move {
        let Proof { count, work, failure, .. } = prover.proof_for(request);
        Some(tokio::time::timeout(STEP, work).await.unwrap_or_else(|_| {
            Err(failure.unwrap_or_else(|| format!("has compared {} records and files", count.load(Ordering::Relaxed))))
        }))
    });
}

impl Prover {
    fn proof_for(&self, request: CompareCopyRequest) -> Proof {
        let mut current = self.current.lock();
        let known = current.take().filter(|proof| proof.request == request);
        let failure = known.as_ref().and_then(|proof| proof.work.peek()?.clone().err());
        let proof = known.filter(|_| failure.is_none()).unwrap_or_else(|| {
            let count = Arc::<AtomicU64>::default();
            let work = prove(Arc::clone(&self.recordings), request, Arc::clone(&count)).boxed().shared();
            Proof { request, count, work, failure }
        });
        current.insert(proof).clone()
    }
}

async fn prove(
    recordings: Arc<Recordings>,
    CompareCopyRequest { tenant, from, .. }: CompareCopyRequest,
    count: Arc<AtomicU64>,
) -> Result<(), String> {
    let node = &recordings.node;
    store::residence::compare_tenant(node, tenant, from, &count).await?;
    // A new region checks each file as it arrives. In a region that stays, files may not have been read for weeks.
    if node.control().tenants.get(&tenant).is_some_and(|owner| owner.allows_region(node.region.id)) {
        recordings
            .repair
            .verify_tenant(tenant, &count)
            .await
            .map_err(|error| format!("cannot read its recordings: {error}"))?;
    }
    Ok(())
}
