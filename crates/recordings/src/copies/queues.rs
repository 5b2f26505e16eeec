//! The queues of an upload's frames, one for each copy. The majority sets the rate; a copy that delays it is dropped,
//! and left to repair.
//!
//! Invariant: every queue that remains has received every frame, in order, and a push succeeds only while those are a
//! majority.

use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};

/// The number of frames that wait for one copy. The copies share their memory.
const FRAMES_MAX: usize = 4;
/// The initial time for which a copy may keep the majority idle before it is dropped.
const LAG_BUDGET_INITIAL: Duration = Duration::from_millis(500);
/// The budget that each frame adds: a copy that takes 25 MB/s is never dropped for its rate.
const LAG_BUDGET_PER_FRAME: Duration = Duration::from_millis(10);
const LAG_BUDGET_MAX: Duration = Duration::from_secs(1);

pub(super) struct FrameQueues {
    queues: Vec<FrameQueue>,
    majority: usize,
}

struct FrameQueue {
    frames: mpsc::Sender<Bytes>,
    lag_budget: Duration,
}

impl FrameQueues {
    pub(super) const fn new(majority: usize) -> Self {
        Self { queues: Vec::new(), majority }
    }

    /// Adds a copy. One whose node has recently not responded starts with no budget.
    pub(super) fn add(&mut self, is_unresponsive: bool) -> mpsc::Receiver<Bytes> {
        let (frames, receiver) = mpsc::channel(FRAMES_MAX);
        self.queues
            .push(FrameQueue { frames, lag_budget: if is_unresponsive { Duration::ZERO } else { LAG_BUDGET_INITIAL } });
        receiver
    }

    /// Queues a frame for every copy that keeps up. Returns whether those are still a majority.
    pub(super) async fn push(&mut self, frame: Bytes) -> bool {
        let mut index = 0;
        while index < self.queues.len() && self.queues.len() >= self.majority {
            if self.queues[index].frames.capacity() == 0 {
                self.wait_for_capacity(index).await;
            }
            let queue = &mut self.queues[index];
            if queue.frames.try_send(frame.clone()).is_ok() {
                queue.lag_budget = LAG_BUDGET_MAX.min(queue.lag_budget + LAG_BUDGET_PER_FRAME);
                index += 1;
            } else {
                self.queues.remove(index);
            }
        }
        self.queues.len() >= self.majority
    }

    /// Waits until a queue has capacity, is closed, or has used up its budget. The budget is spent only while a
    /// majority is idle, because one of several equally busy nodes is always the last.
    async fn wait_for_capacity(&mut self, index: usize) {
        let queue = &self.queues[index];
        tokio::select! {
            biased;
            _ = queue.frames.reserve() => return,
            () = self.wait_for_idle_majority(index) => {}
        }
        let start = Instant::now();
        drop(timeout(queue.lag_budget, queue.frames.reserve()).await);
        self.queues[index].lag_budget = self.queues[index].lag_budget.saturating_sub(start.elapsed());
    }

    async fn wait_for_idle_majority(&self, excluded: usize) {
        let mut emptied = FuturesUnordered::new();
        for (index, queue) in self.queues.iter().enumerate() {
            if index != excluded {
                emptied.push(async move { queue.frames.reserve_many(FRAMES_MAX).await.is_ok() });
            }
        }
        let mut idle_count = 0;
        while idle_count < self.majority {
            match emptied.next().await {
                Some(is_idle) => idle_count += usize::from(is_idle),
                None => std::future::pending::<()>().await,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::future::join_all;

    const FRAMES: usize = 200;

    /// Sends frames to copies that take these times for each. Returns the time that it took, and the frames of each.
    async fn upload(frame_ms: [u64; 3]) -> (Duration, Vec<usize>) {
        let mut queues = FrameQueues::new(2);
        let start = Instant::now();
        let copies = frame_ms.map(|frame_ms| {
            let mut frames = queues.add(false);
            async move {
                let mut count = 0;
                while frames.recv().await.is_some() {
                    tokio::time::sleep(Duration::from_millis(frame_ms)).await;
                    count += 1;
                }
                count
            }
        });
        let sending = async move {
            for _ in 0..FRAMES {
                assert!(queues.push(Bytes::from_static(b"frame")).await);
            }
            start.elapsed()
        };
        tokio::join!(sending, join_all(copies))
    }

    #[tokio::test(start_paused = true)]
    async fn upload_drops_slow_replica_only_if_it_delays_majority() {
        for slow_ms in [100, 60_000] {
            let (time, counts) = upload([slow_ms, 1, 1]).await;
            assert!(time < Duration::from_secs(2) && counts[0] < 20, "{time:?} {counts:?}");
            assert_eq!(counts[1..], [FRAMES; 2]);
        }
        for frame_ms in [[1, 1, 8], [1, 500, 505], [505, 500, 500]] {
            assert_eq!(upload(frame_ms).await.1, [FRAMES; 3], "{frame_ms:?}");
        }
    }

    #[tokio::test]
    async fn upload_fails_once_majority_of_replicas_is_lost() {
        let mut queues = FrameQueues::new(2);
        let [first, second, _third] = [(); 3].map(|()| queues.add(false));
        drop(first);
        assert!(queues.push(Bytes::new()).await);
        drop(second);
        assert!(!queues.push(Bytes::new()).await);
    }
}
