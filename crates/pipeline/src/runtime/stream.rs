//! Adapters for the streams between sources, disk buffers and sinks.
//!
//! An item is a batch of records and its receipt, with which the consumer acknowledges the batch once it is durable. An
//! adapter never acknowledges, and reads only while it is polled, so a slow consumer holds the producer back.

use crate::record::Record;
use futures::FutureExt as _;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::coop::unconstrained;
use tokio::time::{Instant, timeout_at};
use tokio_stream::{Stream, StreamExt as _};

/// Joins batches until `add` returns that the result is full, `linger` has passed since the first, or `input` ends.
/// Unlike `chunks_timeout`, this can count records and bytes, and needs no timer if `linger` is zero.
pub(super) fn coalesce<Joined: Default + Send, Receipt: Send>(
    input: impl Stream<Item = (Vec<Record>, Receipt)> + Send + Unpin,
    linger: Duration,
    add: impl Fn(&mut Joined, Vec<Record>) -> bool + Send,
) -> impl Stream<Item = (Joined, Vec<Receipt>)> + Send {
    futures::stream::unfold((input.fuse(), add), move |(mut input, add)| async move {
        let mut next = Some(input.next().await?);
        let mut joined = Joined::default();
        let mut receipts = Vec::new();
        let deadline = Instant::now() + linger;
        while let Some((records, receipt)) = next {
            receipts.push(receipt);
            next = match add(&mut joined, records) {
                true => None,
                // A channel looks empty to a task that has used up Tokio's cooperative budget, which would end the
                // batch early.
                false if linger.is_zero() => unconstrained(input.next()).now_or_never().flatten(),
                false => timeout_at(deadline, input.next()).await.ok().flatten(),
            };
        }
        Some(((joined, receipts), (input, add)))
    })
}

/// Ends `input` once `stop` is set, even if an item is ready.
pub(super) fn until_stop<T>(
    input: impl Stream<Item = T> + Send,
    mut stop: watch::Receiver<bool>,
) -> impl Stream<Item = T> + Send {
    futures::StreamExt::take_until(input, async move { stop.wait_for(|stop| *stop).await.is_ok() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::pin::pin;
    use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
    use tokio_stream::wrappers::UnboundedReceiverStream;

    const LINGER: Duration = Duration::from_millis(50);

    /// Returns a sender of batches, and their receipts in groups of at most `count_max`.
    fn coalescing_channel(
        count_max: usize,
        linger: Duration,
    ) -> (UnboundedSender<(Vec<Record>, usize)>, impl Stream<Item = Vec<usize>> + Send) {
        let (sender, input) = unbounded_channel();
        let add = move |count: &mut usize, _: Vec<Record>| {
            *count += 1;
            *count >= count_max
        };
        (sender, coalesce(UnboundedReceiverStream::new(input), linger, add).map(|(_, receipts)| receipts))
    }

    #[tokio::test(start_paused = true)]
    async fn batches_are_combined_until_size_limit_timeout_or_end_of_stream() {
        let (sender, groups) = coalescing_channel(2, LINGER);
        let started = Instant::now();
        let mut groups = pin!(groups);
        (0..3).for_each(|number| sender.send((Vec::new(), number)).unwrap());
        assert_eq!((groups.next().await, started.elapsed()), (Some(vec![0, 1]), Duration::ZERO));
        assert_eq!((groups.next().await, started.elapsed()), (Some(vec![2]), LINGER));
        sender.send((Vec::new(), 3)).unwrap();
        drop(sender);
        assert_eq!((groups.next().await, started.elapsed()), (Some(vec![3]), LINGER));
        assert_eq!(groups.next().await, None);
    }

    #[tokio::test(start_paused = true)]
    async fn queued_batches_are_coalesced_even_without_batching_delay() {
        let (sender, groups) = coalescing_channel(1_000, Duration::ZERO);
        (0..500).for_each(|number| sender.send((Vec::new(), number)).unwrap());
        assert_eq!(pin!(groups).next().now_or_never(), Some(Some((0..500).collect())));
    }

    #[tokio::test(start_paused = true)]
    async fn stopping_pipeline_stream_discards_incomplete_batch() {
        let (sender, groups) = coalescing_channel(2, LINGER);
        let stop = watch::Sender::new(false);
        let mut groups = pin!(until_stop(groups, stop.subscribe()));
        sender.send((Vec::new(), 0)).unwrap();
        assert_eq!(groups.next().now_or_never(), None);
        sender.send((Vec::new(), 1)).unwrap();
        stop.send_replace(true);
        assert_eq!(groups.next().await, None);
    }
}
