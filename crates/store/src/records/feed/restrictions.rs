//! Reports the start and the end of a restriction as a change of its record. Restrictions come from the control plane,
//! so a feed position has the timestamp of the last one in addition to its offset in the change log.

use super::{CHANGE_OVERHEAD_BYTES, FeedBacklog, FeedBatch, FeedConsumer, TRANSACTION_BYTES_MAX};
use crate::records::Records;
use crate::records::cursor::FeedPosition;
use crate::records::images::record_matches;
use crate::records::read::to_record_view;
use api::ApiResult;
use api::problem::{Problem, UnavailableReason};
use api::types::ChangeView;
use machine::reads::page::PAGE_BYTES;
use model::Record;
use replica::problems::{RETRY_AFTER, internal_problem};

impl Records {
    /// Makes sure that this node knows the restrictions that a consumer does. It would skip the wrong changes otherwise.
    pub(super) async fn require_restrictions(&self, is_behind: bool) -> ApiResult<()> {
        if is_behind && self.node.confirmed_now_ms().await.is_none() {
            let detail = "this node does not know the latest restrictions yet: retry, or use another node";
            return Err(Problem::unavailable(UnavailableReason::Timeout, detail, RETRY_AFTER));
        }
        Ok(())
    }

    /// Returns a batch with the next restrictions that have started or ended, if there are any. The filter is not
    /// applied to them, because a consumer could otherwise use it to search the values of a restricted record.
    pub(super) fn next_restrictions(
        &self,
        consumer: &FeedConsumer<'_>,
        position: &FeedPosition,
        limit: usize,
    ) -> ApiResult<Option<FeedBatch>> {
        let (target, Some(visibility)) = (consumer.target, position.visibility) else { return Ok(None) };
        let mut pending: Vec<_> =
            target.restricted.changes().filter(|(time_ms, _)| *time_ms > visibility.restrictions_ms).collect();
        if pending.is_empty() {
            return Ok(None);
        }
        let reader = self.reader(target.tenant.id)?;
        // A region that is behind the consumer may lack a record that the consumer has.
        if !reader.vector().covers(&position.seen) {
            return Ok(None);
        }
        pending.sort_unstable();
        pending.dedup();
        let mut batch =
            FeedBatch { changes: Vec::new(), size_bytes: 0, position: position.clone(), remaining: FeedBacklog::More };
        for simultaneous in pending.chunk_by(|a, b| a.0 == b.0).take(limit) {
            for &(time_ms, key) in simultaneous {
                let stored = reader.record(target.tenant.id, target.table.id, key);
                let stored = stored.map_err(|error| internal_problem("a record cannot be read", &error))?;
                let Some((record, size_bytes)) =
                    stored.filter(|(record, _)| consumer.is_visible_if_unrestricted(record))
                else {
                    continue;
                };
                let change = self.restriction_view(consumer, time_ms, key, &record);
                batch.size_bytes +=
                    CHANGE_OVERHEAD_BYTES + key.len() + change.record.as_ref().map_or(0, |_| size_bytes);
                batch.changes.push(change);
                // The batch cannot be split here, because no position lies between the records of one request.
                if batch.size_bytes > TRANSACTION_BYTES_MAX {
                    return Err(Problem::ChangesGone);
                }
            }
            batch.position.visibility = Some(visibility.with_restrictions_ms(simultaneous[0].0));
            if batch.size_bytes >= PAGE_BYTES {
                break;
            }
        }
        Ok(Some(batch))
    }

    fn restriction_view(&self, consumer: &FeedConsumer<'_>, time_ms: u64, key: &str, record: &Record) -> ChangeView {
        let FeedConsumer { target, requested, options, filter, .. } = consumer;
        let record_view = to_record_view(target, requested, options.values, key, record);
        let is_restricted = target.restricted.contains(key);
        let digest = blake3::hash(key.as_bytes()).to_hex();
        ChangeView {
            id: format!("{}-{time_ms}-{}", if is_restricted { "restricted" } else { "lifted" }, &digest[..16]),
            key: key.to_owned(),
            region: self.node.region.name.clone(),
            changed_ms: time_ms,
            changed: record_view.iter().flat_map(|record_view| record_view.fields.keys().cloned()).collect(),
            record: record_view,
            matches: filter.map(|filter| record_matches(target, filter, key, Some(record))),
            old: None,
            new: None,
            images_missing: consumer.needs_images().then_some(true),
            restricted: Some(is_restricted),
        }
    }
}

impl FeedConsumer<'_> {
    /// Returns whether a record exists for the consumer, were it not restricted.
    fn is_visible_if_unrestricted(&self, record: &Record) -> bool {
        record.exists()
            && self.mask.as_ref().is_none_or(|mask| record.visible_fields().any(|(id, _)| mask.contains(&id)))
    }
}
