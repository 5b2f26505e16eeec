//! Acknowledgement of a batch. Its source is notified only when every branch of the batch is durable.

use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::oneshot;

/// A reference to a batch in the pipeline. When the last reference is dropped, the source learns whether the batch is
/// durable.
#[derive(Clone)]
pub(super) struct BatchAck(Arc<AckState>);

struct AckState {
    /// Notified on drop unless `lost` is set. The source then sees a closed channel instead.
    done: Mutex<Option<oneshot::Sender<()>>>,
    lost: AtomicBool,
}

impl BatchAck {
    /// Creates the first reference to a batch. The source waits for `done`.
    pub(super) fn new(done: Option<oneshot::Sender<()>>) -> Self {
        Self(Arc::new(AckState { done: Mutex::new(done), lost: AtomicBool::new(false) }))
    }

    /// Marks the batch as lost, because a branch will never be durable. The source must send it again.
    pub(super) fn mark_lost(&self) {
        self.0.lost.store(true, Ordering::Release);
    }
}

impl Drop for AckState {
    fn drop(&mut self) {
        if !*self.lost.get_mut()
            && let Some(done) = self.done.get_mut().take()
        {
            // The source may have ended.
            let _ = done.send(());
        }
    }
}

/// The part of a batch that goes to one sink. It counts as lost if it is dropped without [`Self::mark_durable`].
pub(super) struct BranchAck(Option<BatchAck>);

impl BranchAck {
    pub(super) fn new(ack: &BatchAck) -> Self {
        Self(Some(ack.clone()))
    }

    pub(super) fn mark_durable(mut self) {
        self.0 = None;
    }
}

impl Drop for BranchAck {
    fn drop(&mut self) {
        if let Some(ack) = &self.0 {
            ack.mark_lost();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batch_is_acknowledged_once_durable_on_every_pipeline_path() {
        let (done, mut acked) = oneshot::channel();
        let ack = BatchAck::new(Some(done));
        let first = BranchAck::new(&ack);
        let second = BranchAck::new(&ack);
        drop(ack);
        first.mark_durable();
        assert_eq!(acked.try_recv(), Err(oneshot::error::TryRecvError::Empty));
        second.mark_durable();
        assert_eq!(acked.try_recv(), Ok(()));
    }

    #[test]
    fn batch_is_not_acknowledged_if_any_pipeline_branch_drops_it() {
        let (done, mut acked) = oneshot::channel();
        let ack = BatchAck::new(Some(done));
        let first = BranchAck::new(&ack);
        let second = BranchAck::new(&ack);
        drop(ack);
        drop(first);
        second.mark_durable();
        assert_eq!(acked.try_recv(), Err(oneshot::error::TryRecvError::Closed));
    }
}
