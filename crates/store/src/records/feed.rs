//! The change feed: the changes of a table that a session has not seen, read from this region's change log.
//!
//! A consumer's position is a consistency token, so it can continue after any read or write, and in any region.

pub(super) mod log;
mod restrictions;

use super::cursor::Position;
use super::images::{Passed, matches, matches_around};
use super::read::{requested_fields, view};
use super::visibility::Visibility;
use super::{Records, filter, versions};
use crate::defects;
use crate::types::{ChangeList, Follow, Read, ReadOptions};
use api::ApiResult;
use api::problem::{Problem, UnavailableReason};
use api::types::{ChangeView, RecordView};
use machine::draft::AuditDraft;
use machine::history::RecordVersion;
use machine::history::images::ChangeImages;
use machine::reads::page::PAGE_BYTES;
use machine::reads::reader::PartitionReader;
use model::filter::Filter;
use model::{Field, FieldId, Record, Stamp, TenantId, VersionVector};
use replica::auth::authorize::AuthorizedTable;
use replica::problems::{RETRY_AFTER, internal_problem};
use replica::release::mask::visible_ids;
use replica::release::table_read::{SCHEMA_TIMEOUT, TableRead, highest_field_id};
use replica::wait::wait_for_index;
use replication::{Change, Op, OpKind};
use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{Instant, timeout, timeout_at};

/// The interval at which a waiting request checks whether the node is stopping, or its access has ended.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The time for which a request skips changes of other tables, unless its `wait` is longer. Then it returns `more`.
const SCAN_WAIT: Duration = Duration::from_secs(10);
/// The minimum number of changes that are read at once, since most may be for other tables.
const SCAN_CHANGES_MIN: usize = 100;
/// The size in bytes beyond which the rest of a transaction is left for the next response.
const TRANSACTION_BYTES: usize = 16 * PAGE_BYTES;
/// The estimated size of a change without its key, names and record, in bytes.
const CHANGE_BYTES: usize = 128;

/// The changes after a position, from one snapshot of storage, and the position after them.
struct Step {
    changes: Vec<ChangeView>,
    /// The size of the changes, and of the images that the filter has dropped.
    size_bytes: usize,
    at: Position,
    rest: Rest,
}

/// The changes that remain on this node after a batch.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Rest {
    Nothing,
    More,
    /// The next one writes a field that this node's copy of the control plane does not have yet.
    UnknownField,
}

impl Records {
    /// Long-polls: reads batches until one has changes, or `follow.wait` is over and the log has been scanned.
    pub(super) async fn follow(
        &self,
        mut reading: TableRead<'_>,
        follow: &Follow,
        options: &ReadOptions,
    ) -> ApiResult<Read<ChangeList>> {
        let tenant = reading.target.tenant.id;
        let table = reading.target.table.id;
        let data = self.node.tenant_group(tenant);
        let partition = self.node.tenant_partition(tenant);
        let began = Instant::now();
        let visibility = Visibility::of(&self.node, &reading.requester, &reading.target);
        let mut at = match &options.token {
            Some(token) => self.position_in(&reading.target, token)?,
            None => {
                self.selection(&reading.target, follow, options)?;
                let now = Position::new(data.machine.vector(partition), visibility);
                return Ok(Read { value: ChangeList::default(), token: self.sign_position(&reading.target, now)? });
            }
        };
        Box::pin(self.refuse_undone(&reading.target, &at)).await?;
        // The token of a write does not say which restrictions its holder knows.
        let known_ms = at.visibility.get_or_insert(visibility.knowing(0)).restrictions_ms;
        if follow.restrictions {
            Box::pin(self.require_restrictions(known_ms > visibility.restrictions_ms)).await?;
        }
        if follow.live == Some(true) {
            self.renew_visibility(&mut at, &reading, follow)?;
            // A region that is behind the position would put outdated records into the live view.
            Box::pin(self.catch_up(tenant, options.token.as_deref())).await?;
        }
        // A consumer that does not wait has no other chance to see a write that was acknowledged just now.
        if follow.wait.is_zero() {
            self.require_latest(tenant).await?;
        }
        let at_start = data.machine.vector(partition);
        let until = began + follow.wait;
        let mut applied = data.machine.subscribe();
        let mut schema = self.node.control.machine.subscribe();
        let mut looks_different = false;
        loop {
            applied.mark_unchanged();
            schema.mark_unchanged();
            let is_behind = !data.machine.vector(partition).covers(&at.seen);
            let step = self.audited_step(&reading, &at, follow, options).await;
            // If the table or the session's permissions have changed, the batch is discarded and read again.
            if !data.machine.has_defect(defects::FEED_OUTDATED) && !reading.is_current().await? {
                if reading.target.table.id != table {
                    return Err(Problem::ChangesGone);
                }
                continue;
            }
            let Step { changes, at: mut next, rest, .. } = step?;
            // Verified after the read, so that the batch cannot contain changes of a rolled-back history unnoticed.
            self.check_proof(&reading.target, &mut next)?;
            looks_different |= self.renew_visibility(&mut next, &reading, follow)?;
            // An empty response needs the wait to be over, and the log to be scanned up to where it was at the start
            // (or for `SCAN_WAIT`). A change with an unknown field is waited for instead, and ends in an error.
            let is_scanned = rest == Rest::Nothing || next.seen.covers(&at_start) || began.elapsed() >= SCAN_WAIT;
            let is_over = Instant::now() >= until && is_scanned && rest != Rest::UnknownField;
            if !changes.is_empty() || is_over || self.node.stopping.load(Ordering::Relaxed) {
                let stale = (looks_different || is_behind) && follow.live.is_none();
                let value = ChangeList { changes, more: rest != Rest::Nothing, stale };
                return Ok(Read { value, token: self.sign_position(&reading.target, next)? });
            }
            at = next;
            match rest {
                Rest::More => tokio::task::yield_now().await,
                Rest::Nothing => _ = timeout_at(until.min(Instant::now() + POLL_INTERVAL), applied.changed()).await,
                Rest::UnknownField if began.elapsed() >= follow.wait.max(SCHEMA_TIMEOUT) => {
                    let detail =
                        "the next change has a field that this node does not know yet: retry, or use another node";
                    return Err(Problem::unavailable(UnavailableReason::Timeout, detail, RETRY_AFTER));
                }
                Rest::UnknownField => _ = timeout(POLL_INTERVAL, schema.changed()).await,
            }
        }
    }

    /// Waits until this node has all that its region had acknowledged before the call.
    async fn require_latest(&self, tenant: TenantId) -> ApiResult<()> {
        let data = self.node.tenant_group(tenant);
        let Some(index) = data.group.read_index().await else {
            let detail = "this node cannot confirm that it has the latest changes: retry, or use another node";
            return Err(Problem::unavailable(UnavailableReason::Timeout, detail, RETRY_AFTER));
        };
        wait_for_index(data, index).await
    }

    /// Returns the next changes of the tenant's partition, at least `limit` if there are so many.
    fn changes_after(
        &self,
        reader: &PartitionReader,
        tenant: TenantId,
        at: &Position,
        limit: usize,
    ) -> ApiResult<Vec<Change>> {
        let (found, _) = reader
            .unseen_changes(&at.seen, limit.max(SCAN_CHANGES_MIN))
            .map_err(|error| internal_problem("the change log cannot be read", &error))?
            .ok_or(Problem::ChangesGone)?;
        if self.has_copied_change(tenant, &found)? { Err(Problem::ChangesGone) } else { Ok(found) }
    }

    /// Sets a position's visibility to the current one, and returns whether it has changed. A change ends a live view.
    fn renew_visibility(&self, at: &mut Position, reading: &TableRead<'_>, follow: &Follow) -> ApiResult<bool> {
        let now = Visibility::of(&self.node, &reading.requester, &reading.target);
        let now =
            at.visibility.filter(|_| follow.restrictions).map_or(now, |before| now.knowing(before.restrictions_ms));
        let differs = at.visibility.replace(now).is_some_and(|before| !before.holds(now, &reading.target));
        if differs && follow.live == Some(true) { Err(Problem::ChangesGone) } else { Ok(differs) }
    }

    /// Returns the fields that a consumer gets, and its filter.
    fn selection<'a>(
        &self,
        target: &'a AuthorizedTable,
        follow: &Follow,
        options: &ReadOptions,
    ) -> ApiResult<(Cow<'a, [Field]>, Option<Filter>)> {
        let mut requested = requested_fields(target, options)?;
        if follow.filter.is_none() && !follow.images {
            return Ok((requested, None));
        }
        let filter = follow.filter.as_deref().map(|text| filter::resolve(target, text, "filter")).transpose()?;
        if !versions::are_kept(target) {
            let message = "this needs the record as it was at each change, and the table keeps no earlier versions: \
                           set its 'history_days' to 1 or more";
            return Err(Problem::invalid(if filter.is_some() { "filter" } else { "images" }, message));
        }
        // A change of the filter's fields must arrive, and the audit log must name them.
        for field in filter.iter().flat_map(Filter::fields).filter_map(|id| target.table.field_by_id(id)) {
            if !requested.iter().any(|known| known.id == field.id) {
                requested.to_mut().push(field.clone());
            }
        }
        Ok((requested, filter))
    }

    /// Reads the next batch, and audits the changes that the consumer gets.
    async fn audited_step(
        &self,
        reading: &TableRead<'_>,
        at: &Position,
        follow: &Follow,
        options: &ReadOptions,
    ) -> ApiResult<Step> {
        let TableRead { requester: who, target, .. } = reading;
        let (requested, filter) = self.selection(target, follow, options)?;
        let consumer = Consumer {
            target,
            requested: &requested,
            options,
            filter: filter.as_ref(),
            wants_images: follow.images,
            mask: visible_ids(target),
            seen: &at.seen,
        };
        let restrictions =
            if follow.restrictions { self.next_restrictions(&consumer, at, follow.limit)? } else { None };
        let mut step = restrictions.map_or_else(|| self.next_changes(&consumer, at, follow.limit), Ok)?;
        if !step.changes.is_empty() {
            let records: Vec<String> = step.changes.iter().map(audited).collect();
            let resource = format!("tenants/{}/tables/{}/changes", target.tenant.name, target.table.name);
            let draft = self.read_draft(who, audit::Action::RecordQuery, resource, &requested);
            let values = Some((None, serde_json::to_string(&records).ok()));
            let released = self.node.export_table(who, target, &requested, &mut step.changes).await;
            if released.is_err() {
                self.node.audit_release(target, Some(draft.clone()), released).await?;
            }
            self.node.write_audit(target.tenant.id, AuditDraft { values, ..draft }).await?;
        }
        Ok(step)
    }

    /// Reads the next changes: at most `limit` transactions, up to the one that brings them to the size of a page.
    fn next_changes(&self, consumer: &Consumer<'_>, at: &Position, limit: usize) -> ApiResult<Step> {
        let tenant = consumer.target.tenant.id;
        let machine = &self.node.tenant_group(tenant).machine;
        let mut step = Step { changes: Vec::new(), size_bytes: 0, at: at.clone(), rest: Rest::Nothing };
        if at.seen.covers(&machine.vector(self.node.tenant_partition(tenant))) {
            return Ok(step);
        }
        let reader = self.reader(tenant)?;
        let found = self.changes_after(&reader, tenant, at, limit)?;
        let last_field = highest_field_id(consumer.target);
        let mut count = 0;
        let mut passed = Passed::new(&at.seen);
        for change in &found {
            if consumer.ops(change).any(|(_, op)| has_new_field(op, last_field))
                && !machine.has_defect(defects::FEED_OUTDATED)
            {
                return Ok(Step { rest: Rest::UnknownField, ..step });
            }
            let before = step.changes.len();
            self.add_change(&mut step, &mut passed, &reader, consumer, change)?;
            count += usize::from(step.changes.len() > before);
            if count >= limit || step.size_bytes >= PAGE_BYTES {
                break;
            }
        }
        let is_end = found.is_empty() || step.at.seen.covers(&reader.vector());
        Ok(Step { rest: if is_end { Rest::Nothing } else { Rest::More }, ..step })
    }

    /// Returns whether one of the changes is of the tenant, and had its effect here only through a copy of the tenant.
    fn has_copied_change(&self, tenant: TenantId, changes: &[Change]) -> ApiResult<bool> {
        if !self.node.known_topology.with(|topology| topology.residences.contains_key(&tenant)) {
            return Ok(false);
        }
        let presence = self.node.tenant_group(tenant).machine.presence(tenant);
        let presence = presence.map_err(|error| internal_problem("the state of the tenant cannot be read", &error))?;
        let copied = presence.map(|presence| presence.copied_vector).unwrap_or_default();
        let mut headers = changes.iter().map(|change| &change.header);
        Ok(headers.any(|header| header.tenant == tenant && header.sequence <= copied.get(header.origin)))
    }

    /// Adds the operations of a transaction that the consumer may see, and advances the batch's position.
    fn add_change(
        &self,
        step: &mut Step,
        passed: &mut Passed,
        reader: &PartitionReader,
        consumer: &Consumer<'_>,
        change: &Change,
    ) -> ApiResult<()> {
        let Consumer { target, requested, .. } = consumer;
        let header = &change.header;
        let partial =
            step.at.partial.take_if(|(origin, sequence, _)| (*origin, *sequence) == (header.origin, header.sequence));
        let first = partial.map_or(0, |(.., op)| op);
        let full_bytes = step.size_bytes + TRANSACTION_BYTES;
        for (at, op) in consumer.ops(change) {
            let Some(changed) = changed(target, requested, op) else { continue };
            if consumer.filter.is_some() {
                passed.add(&op.key, header.stamp());
            }
            // A deletion gets through, so that consumers drop a restricted record that was erased.
            let is_restricted = target.restricted.contains(&op.key);
            if at < first || is_restricted && !changed.is_empty() || consumer.is_hidden_deletion(reader, change, op)? {
                continue;
            }
            // Splits a large transaction.
            if step.size_bytes >= full_bytes {
                step.at.partial = Some((header.origin, header.sequence, at));
                return Ok(());
            }
            let images = if is_restricted { None } else { self.images(reader, consumer, change, op)? };
            step.size_bytes += images.as_ref().map_or(0, |images| images.size_bytes);
            let around = consumer.matches_in_order(reader, passed, op, images.as_ref(), header.stamp())?;
            if around == Some([false, false]) {
                continue;
            }
            let found = reader.record(target.tenant.id, op.table, &op.key);
            let (record, record_bytes) =
                found.map_err(|error| internal_problem("a record cannot be read", &error))?.unzip();
            let names_bytes: usize = changed.iter().map(String::len).sum();
            step.size_bytes += CHANGE_BYTES + op.key.len() + names_bytes + record_bytes.unwrap_or(0);
            let matches_now = |filter: &Filter| matches(target, filter, &op.key, record.as_ref());
            let shown = images.as_ref().filter(|_| consumer.wants_images);
            let image = |version: &Option<RecordVersion>| consumer.view(op, version.as_ref().map(|(_, record)| record));
            step.changes.push(ChangeView {
                id: format!("{}-{}-{at}", header.origin, header.sequence),
                key: op.key.clone(),
                region: self.node.region_name(header.origin.region),
                changed_ms: header.hlc.wall_ms(),
                changed,
                record: consumer.view(op, record.as_ref()),
                matches: around.map(|[_, after]| after).or_else(|| consumer.filter.map(matches_now)),
                old: shown.map(|images| image(&images.old)),
                new: shown.map(|images| image(&images.new)),
                images_missing: consumer.needs_images().then_some(images.is_none()),
                restricted: None,
            });
        }
        step.at.seen.raise(header.origin, header.sequence);
        Ok(())
    }

    /// Returns the images of an operation if the consumer needs them, this region has them, and no erasure hides them.
    fn images(
        &self,
        reader: &PartitionReader,
        consumer: &Consumer<'_>,
        change: &Change,
        op: &Op,
    ) -> ApiResult<Option<ChangeImages>> {
        if !consumer.needs_images() {
            return Ok(None);
        }
        let images =
            reader.images(&change.header, op).map_err(|error| internal_problem("versions cannot be read", &error))?;
        let until = self.node.control().erased_until(self.node.region.id, change.header.tenant, op.table, &op.key);
        let is_erased = |version: &RecordVersion| versions::is_erased(consumer.target, &op.key, until, version);
        Ok(images.filter(|images| !images.old.iter().chain(&images.new).any(is_erased)))
    }
}

/// The table, fields, filter and value format that a consumer requested.
struct Consumer<'a> {
    target: &'a AuthorizedTable,
    requested: &'a [Field],
    options: &'a ReadOptions,
    filter: Option<&'a Filter>,
    wants_images: bool,
    /// The ids of the fields that it may see; `None` for all.
    mask: Option<BTreeSet<FieldId>>,
    /// The changes that it had received before this batch.
    seen: &'a VersionVector,
}

impl Consumer<'_> {
    fn needs_images(&self) -> bool {
        self.wants_images || self.filter.is_some()
    }

    fn view(&self, op: &Op, record: Option<&Record>) -> Option<RecordView> {
        view(self.target, self.requested, self.options.values, &op.key, record?)
    }

    /// Returns whether the record matches before and after an operation. Returns `None` without a filter, and if the
    /// images cannot decide: they are missing, or older than a change that the consumer has passed.
    fn matches_in_order(
        &self,
        reader: &PartitionReader,
        passed: &mut Passed,
        op: &Op,
        images: Option<&ChangeImages>,
        change: Stamp,
    ) -> ApiResult<Option<[bool; 2]>> {
        let Some((filter, images)) = self.filter.zip(images) else { return Ok(None) };
        let keys = |earlier: &Change| {
            let seen = self.ops(earlier).filter(|(_, op)| changed(self.target, self.requested, op).is_some());
            seen.map(|(_, op)| op.key.clone()).collect::<Vec<_>>()
        };
        let mut applied = images.applied.clone();
        applied.raise(change.origin, change.sequence);
        let is_overtaken = passed.is_overtaken(reader, &op.key, &applied, keys);
        let is_overtaken = is_overtaken.map_err(|error| internal_problem("the change log cannot be read", &error))?;
        Ok((!is_overtaken).then(|| matches_around(self.target, filter, &op.key, images)))
    }

    /// Returns the operations of a change that concern the table, with their numbers.
    fn ops<'a>(&self, change: &'a Change) -> impl Iterator<Item = (u16, &'a Op)> {
        let body = change.body().filter(|_| change.header.tenant == self.target.tenant.id);
        let table = self.target.table.id;
        (0..).zip(body.map_or(&[][..], |body| &body.ops)).filter(move |(_, op)| op.table == table && !op.is_handover())
    }

    /// Returns whether an operation deleted a record that had only hidden fields.
    fn is_hidden_deletion(&self, reader: &PartitionReader, change: &Change, op: &Op) -> ApiResult<bool> {
        let Some(mask) = &self.mask else { return Ok(false) };
        let is_hidden = reader.is_hidden_deletion(change.header.stamp(), op, mask, self.seen);
        is_hidden.map_err(|error| internal_problem("the change log cannot be read", &error))
    }
}

/// Returns a change as the audit log lists it.
fn audited(change: &ChangeView) -> String {
    format!("{}@{}{}", change.key, change.id, if change.new.is_some() { "+images" } else { "" })
}

fn has_new_field(op: &Op, last: FieldId) -> bool {
    matches!(&op.kind, OpKind::Upsert { fields } if fields.iter().any(|(written, _)| *written > last))
}

/// Returns the names of the written fields, or `None` if the consumer sees none of them.
fn changed(target: &AuthorizedTable, requested: &[Field], op: &Op) -> Option<Vec<String>> {
    let OpKind::Upsert { fields } = &op.kind else { return Some(Vec::new()) };
    let name = |field: &Field| {
        let is_written = fields.iter().any(|(written, _)| target.is_slot_of(field.id, *written));
        is_written.then(|| field.name.clone())
    };
    Some(requested.iter().filter_map(name).collect::<Vec<_>>()).filter(|names| !names.is_empty())
}
