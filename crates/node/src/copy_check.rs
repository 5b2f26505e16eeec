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
const WORK_PER_REQUEST: Duration = Duration::from_secs(3);

#[derive(Clone)]
struct CopyCheck {
    request: CompareCopyRequest,
    compared: Arc<AtomicU64>,
    work: Shared<BoxFuture<'static, Result<(), String>>>,
    /// The error of the previous attempt.
    last_error: Option<String>,
}

struct CopyChecker {
    recordings: Arc<Recordings>,
    current: Mutex<Option<CopyCheck>>,
}

pub(crate) fn register(calls: &mut CallRegistry, recordings: &Arc<Recordings>) {
    let checker = Arc::new(CopyChecker { recordings: Arc::clone(recordings), current: Mutex::default() });
    calls.register(&checker, |checker, _: Peer, request: CompareCopyRequest| async move {
        let CopyCheck { compared, work, last_error, .. } = checker.resume_or_start(request);
        Some(tokio::time::timeout(WORK_PER_REQUEST, work).await.unwrap_or_else(|_| {
            Err(last_error
                .unwrap_or_else(|| format!("has compared {} records and files", compared.load(Ordering::Relaxed))))
        }))
    });
}

impl CopyChecker {
    fn resume_or_start(&self, request: CompareCopyRequest) -> CopyCheck {
        let mut current = self.current.lock();
        let existing = current.take().filter(|check| check.request == request);
        let last_error = existing.as_ref().and_then(|check| check.work.peek()?.clone().err());
        let check = existing.filter(|_| last_error.is_none()).unwrap_or_else(|| {
            let compared = Arc::<AtomicU64>::default();
            let work = check_copy(Arc::clone(&self.recordings), request, Arc::clone(&compared)).boxed().shared();
            CopyCheck { request, compared, work, last_error }
        });
        current.insert(check).clone()
    }
}

async fn check_copy(
    recordings: Arc<Recordings>,
    CompareCopyRequest { tenant, from, .. }: CompareCopyRequest,
    compared: Arc<AtomicU64>,
) -> Result<(), String> {
    let node = &recordings.node;
    store::residence::compare_tenant(node, tenant, from, &compared).await?;
    // A new region checks each file as it arrives. In a region that stays, files may not have been read for weeks.
    if node.control().tenants.get(&tenant).is_some_and(|tenant_info| tenant_info.allows_region(node.region.id)) {
        recordings
            .repair
            .verify_tenant(tenant, &compared)
            .await
            .map_err(|error| format!("cannot read its recordings: {error}"))?;
    }
    Ok(())
}
