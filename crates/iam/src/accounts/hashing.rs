//! Password hashing. It is deliberately expensive, and is therefore limited so that the rest of the node keeps enough
//! processor time and memory.

use api::ApiResult;
use api::problem::Problem;
use identity::password::HashCost;
use replica::problems::internal_problem;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The highest number of requests that wait for each slot. More of them would wait for seconds.
const WAITING_PER_SLOT: usize = 32;
/// The time after which to retry if too many requests wait: about the time that the queue takes.
const RETRY_AFTER: Duration = Duration::from_secs(2);

pub struct HashingPool {
    cost: HashCost,
    slots: Arc<Semaphore>,
    /// A permit for each slot and for each request that may wait.
    admissions: Arc<Semaphore>,
}

/// A slot, occupied until its work is done.
pub(super) struct HashingSlot {
    cost: HashCost,
    permits: [OwnedSemaphorePermit; 2],
}

impl HashingPool {
    /// Uses at most half of the processors, because elections and health checks need the others.
    pub fn new(cost: HashCost) -> Self {
        let processors = std::thread::available_parallelism().map_or(1, usize::from);
        Self::with_slots(cost, processors.div_ceil(2))
    }

    fn with_slots(cost: HashCost, slots: usize) -> Self {
        let admissions = slots * (1 + WAITING_PER_SLOT);
        Self { cost, slots: Arc::new(Semaphore::new(slots)), admissions: Arc::new(Semaphore::new(admissions)) }
    }

    /// Waits for a slot, or refuses if too many requests wait.
    pub(super) async fn acquire(&self) -> ApiResult<HashingSlot> {
        let queue_full = |_| Problem::TooManyRequests { retry_after: RETRY_AFTER };
        let admission = Arc::clone(&self.admissions).try_acquire_owned().map_err(queue_full)?;
        let slot = Arc::clone(&self.slots).acquire_owned().await;
        let slot = slot.map_err(|error| internal_problem("semaphore closed", &error))?;
        Ok(HashingSlot { cost: self.cost, permits: [admission, slot] })
    }
}

impl HashingSlot {
    /// Runs the work. The slot stays occupied until the work ends, even if the request is cancelled.
    pub async fn run<T: Send + 'static>(self, work: impl FnOnce(HashCost) -> T + Send + 'static) -> ApiResult<T> {
        let Self { cost, permits } = self;
        let work = move || {
            let result = work(cost);
            drop(permits);
            result
        };
        match cost {
            // The work takes tens of milliseconds, too long for a thread that serves other requests.
            HashCost::Standard => tokio::task::spawn_blocking(work)
                .await
                .map_err(|error| internal_problem("a password could not be hashed", &error)),
            HashCost::Cheap => Ok(work()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::sync::mpsc;

    #[tokio::test]
    async fn password_hashing_pool_limits_concurrency_and_rejects_overflow() {
        let slots = 2;
        let pool = Arc::new(HashingPool::with_slots(HashCost::Standard, 2));
        let running = Arc::new(AtomicUsize::new(0));
        let peak = Arc::new(AtomicUsize::new(0));
        let (release, released) = mpsc::channel::<()>();
        let released = Arc::new(std::sync::Mutex::new(released));
        let mut tasks = tokio::task::JoinSet::new();
        for _ in 0..slots * (1 + WAITING_PER_SLOT) {
            let pool = Arc::clone(&pool);
            let running = Arc::clone(&running);
            let peak = Arc::clone(&peak);
            let released = Arc::clone(&released);
            tasks.spawn(async move {
                let work = move |_| {
                    peak.fetch_max(running.fetch_add(1, Ordering::SeqCst) + 1, Ordering::SeqCst);
                    let _ = released.lock().unwrap().recv();
                    running.fetch_sub(1, Ordering::SeqCst);
                };
                pool.acquire().await?.run(work).await
            });
        }
        while pool.admissions.available_permits() > 0 || running.load(Ordering::SeqCst) < slots {
            tokio::task::yield_now().await;
        }
        assert!(matches!(pool.acquire().await, Err(Problem::TooManyRequests { .. })));
        drop(release);
        while let Some(result) = tasks.join_next().await {
            assert_eq!(result.unwrap(), Ok(()));
        }
        assert_eq!(peak.load(Ordering::SeqCst), slots);
        assert!(pool.acquire().await.is_ok(), "slots are released");
    }

    #[tokio::test]
    async fn cancelled_request_keeps_hashing_slot_until_work_ends() {
        let pool = HashingPool::with_slots(HashCost::Standard, 1);
        let (release, released) = mpsc::channel::<()>();
        let (started_sender, started) = tokio::sync::oneshot::channel();
        let slot = pool.acquire().await.unwrap();
        let work = tokio::spawn(slot.run(move |_| {
            let _ = started_sender.send(());
            released.recv().is_ok()
        }));
        started.await.unwrap();
        work.abort();
        let _ = work.await;
        assert_eq!(pool.slots.available_permits(), 0, "the slot stays occupied while the work runs");
        drop(release);
        assert!(pool.acquire().await.is_ok());
    }
}
