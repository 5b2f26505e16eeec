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

pub struct Hashing {
    cost: HashCost,
    slots: Arc<Semaphore>,
    /// A permit for each slot and for each request that may wait.
    admissions: Arc<Semaphore>,
}

/// A slot, occupied until its work is done.
pub(super) struct Slot {
    cost: HashCost,
    held: [OwnedSemaphorePermit; 2],
}

impl Hashing {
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
    pub(super) async fn slot(&self) -> ApiResult<Slot> {
        let full = |_| Problem::TooManyRequests { retry_after: RETRY_AFTER };
        let admission = Arc::clone(&self.admissions).try_acquire_owned().map_err(full)?;
        let slot = Arc::clone(&self.slots).acquire_owned().await;
        let slot = slot.map_err(|error| internal_problem("semaphore closed", &error))?;
        Ok(Slot { cost: self.cost, held: [admission, slot] })
    }
}

impl Slot {
    /// Runs the work. The slot stays occupied until the work ends, even if the request is cancelled.
    pub async fn run<T: Send + 'static>(self, work: impl FnOnce(HashCost) -> T + Send + 'static) -> ApiResult<T> {
        let Self { cost, held } = self;
        let work = move || {
            let done = work(cost);
            drop(held);
            done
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
    async fn so_many_hash_at_once_so_many_wait_and_more_are_told_to_come_again() {
        let slots = 2;
        let hashing = Arc::new(Hashing::with_slots(HashCost::Standard, 2));
        let now = Arc::new(AtomicUsize::new(0));
        let most = Arc::new(AtomicUsize::new(0));
        let (release, wait) = mpsc::channel::<()>();
        let wait = Arc::new(std::sync::Mutex::new(wait));
        let mut tasks = tokio::task::JoinSet::new();
        for _ in 0..slots * (1 + WAITING_PER_SLOT) {
            let hashing = Arc::clone(&hashing);
            let now = Arc::clone(&now);
            let most = Arc::clone(&most);
            let wait = Arc::clone(&wait);
            tasks.spawn(async move {
                let work = move |_| {
                    most.fetch_max(now.fetch_add(1, Ordering::SeqCst) + 1, Ordering::SeqCst);
                    let _ = wait.lock().unwrap().recv();
                    now.fetch_sub(1, Ordering::SeqCst);
                };
                hashing.slot().await?.run(work).await
            });
        }
        while hashing.admissions.available_permits() > 0 || now.load(Ordering::SeqCst) < slots {
            tokio::task::yield_now().await;
        }
        assert!(matches!(hashing.slot().await, Err(Problem::TooManyRequests { .. })));
        drop(release);
        while let Some(done) = tasks.join_next().await {
            assert_eq!(done.unwrap(), Ok(()));
        }
        assert_eq!(most.load(Ordering::SeqCst), slots);
        assert!(hashing.slot().await.is_ok(), "slots are released");
    }

    #[tokio::test]
    async fn who_goes_away_gives_the_place_back_when_the_work_is_done() {
        let hashing = Hashing::with_slots(HashCost::Standard, 1);
        let (release, wait) = mpsc::channel::<()>();
        let (begin, begun) = tokio::sync::oneshot::channel();
        let slot = hashing.slot().await.unwrap();
        let work = tokio::spawn(slot.run(move |_| {
            let _ = begin.send(());
            wait.recv().is_ok()
        }));
        begun.await.unwrap();
        work.abort();
        let _ = work.await;
        assert_eq!(hashing.slots.available_permits(), 0, "the slot stays occupied while the work runs");
        drop(release);
        assert!(hashing.slot().await.is_ok());
    }
}
