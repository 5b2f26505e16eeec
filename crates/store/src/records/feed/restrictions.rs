//! Reports the start and the end of a restriction as a change of its record. Restrictions come from the control plane,
//! so a feed position has the timestamp of the last one in addition to its offset in the change log.

use super::{CHANGE_BYTES, Consumer, Rest, Step, TRANSACTION_BYTES};
use crate::records::Records;
use crate::records::cursor::Position;
use crate::records::images::matches;
use crate::records::read::view;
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
        consumer: &Consumer<'_>,
        at: &Position,
        limit: usize,
    ) -> ApiResult<Option<Step>> {
        let (target, Some(known)) = (consumer.target, at.visibility) else { return Ok(None) };
        let mut later: Vec<_> =
            target.restricted.changes().filter(|(at_ms, _)| *at_ms > known.restrictions_ms).collect();
        if later.is_empty() {
            return Ok(None);
        }
        let reader = self.reader(target.tenant.id)?;
        // A region that is behind the consumer may lack a record that the consumer has.
        if !reader.vector().covers(&at.seen) {
            return Ok(None);
        }
        later.sort_unstable();
        later.dedup();
        let mut step = Step { changes: Vec::new(), size_bytes: 0, at: at.clone(), rest: Rest::More };
        for together in later.chunk_by(|one, next| one.0 == next.0).take(limit) {
            for &(at_ms, key) in together {
                let found = reader.record(target.tenant.id, target.table.id, key);
                let found = found.map_err(|error| internal_problem("a record cannot be read", &error))?;
                let Some((record, size_bytes)) = found.filter(|(record, _)| consumer.may_have(record)) else {
                    continue;
                };
                let change = self.restriction_view(consumer, at_ms, key, &record);
                step.size_bytes += CHANGE_BYTES + key.len() + change.record.as_ref().map_or(0, |_| size_bytes);
                step.changes.push(change);
                // The batch cannot be split here, because no position lies between the records of one request.
                if step.size_bytes > TRANSACTION_BYTES {
                    return Err(Problem::ChangesGone);
                }
            }
            step.at.visibility = Some(known.knowing(together[0].0));
            if step.size_bytes >= PAGE_BYTES {
                break;
            }
        }
        Ok(Some(step))
    }

    fn restriction_view(&self, consumer: &Consumer<'_>, at_ms: u64, key: &str, record: &Record) -> ChangeView {
        let Consumer { target, requested, options, filter, .. } = consumer;
        let shown = view(target, requested, options.values, key, record);
        let is_restricted = target.restricted.contains(key);
        let digest = blake3::hash(key.as_bytes()).to_hex();
        ChangeView {
            id: format!("{}-{at_ms}-{}", if is_restricted { "restricted" } else { "lifted" }, &digest[..16]),
            key: key.to_owned(),
            region: self.node.region.name.clone(),
            changed_ms: at_ms,
            changed: shown.iter().flat_map(|shown| shown.fields.keys().cloned()).collect(),
            record: shown,
            matches: filter.map(|filter| matches(target, filter, key, Some(record))),
            old: None,
            new: None,
            images_missing: consumer.needs_images().then_some(true),
            restricted: Some(is_restricted),
        }
    }
}

impl Consumer<'_> {
    /// Returns whether a record exists for the consumer, were it not restricted.
    fn may_have(&self, record: &Record) -> bool {
        record.exists()
            && self.mask.as_ref().is_none_or(|mask| record.visible_fields().any(|(id, _)| mask.contains(&id)))
    }
}
