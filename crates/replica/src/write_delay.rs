//! Slows the writes of a tenant that grows faster than a move can copy it.
//!
//! Invariant: at most [`SLOTS`] writes wait out their delay at once, so additional writers do not raise the write rate.

use crate::raft::batch::SubmitError;
use std::time::Duration;
use tokio::sync::Semaphore;

const SLOTS: usize = 16;
const SLOT_BYTES: usize = 16 << 10;
const QUEUE_TIMEOUT: Duration = Duration::from_secs(1);

pub struct WriteDelay(Semaphore);

impl Default for WriteDelay {
    fn default() -> Self {
        Self(Semaphore::new(SLOTS))
    }
}

impl WriteDelay {
    pub(crate) async fn wait(&self, delay: Duration, size_bytes: usize) -> Result<(), SubmitError> {
        let slots = self.0.acquire_many(size_bytes.div_ceil(SLOT_BYTES).min(SLOTS) as u32);
        let _slots = tokio::time::timeout(QUEUE_TIMEOUT, slots).await.map_err(|_| SubmitError::Busy)?;
        tokio::time::sleep(delay).await;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn write_throttle_rejects_writers_beyond_its_capacity() {
        for (writers, size_bytes, accepted) in [(20, 100, 20), (5_000, 100, 32), (5_000, 1 << 20, 2)] {
            let delay = WriteDelay::default();
            let writes = (0..writers).map(|_| delay.wait(Duration::from_millis(800), size_bytes));
            assert_eq!(futures::future::join_all(writes).await.into_iter().flatten().count(), accepted);
        }
    }
}
