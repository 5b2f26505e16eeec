//! The change feed: the changes of a table that a session has not seen, read from this region's change log.
//!
//! A consumer's position is a consistency token, so it can continue after any read or write, and in any region.

pub(super) mod log;
mod restrictions;

use super::cursor::FeedPosition;
use super::images::{ConsumedChanges, matches_before_and_after, record_matches};
use super::read::{requested_fields, to_record_view};
use super::visibility::Visibility;
use super::{Records, filter, versions};
use crate::defects;
use crate::types::{ChangeList, FeedOptions, ReadOptions, ReadResponse};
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
const SCAN_TIMEOUT: Duration = Duration::from_secs(10);
/// The minimum number of changes that are read at once, since most may be for other tables.
const SCAN_CHANGES_MIN: usize = 100;
/// The size in bytes beyond which the rest of a transaction is left for the next response.
const TRANSACTION_BYTES_MAX: usize = 16 * PAGE_BYTES;
/// The estimated size of a change without its key, names and record, in bytes.
const CHANGE_OVERHEAD_BYTES: usize = 128;

/// The changes after a position, from one snapshot of storage, and the position after them.
struct FeedBatch {
    changes: Vec<ChangeView>,
    /// The size of the changes, and of the images that the filter has dropped.
    size_bytes: usize,
    position: FeedPosition,
    remaining: FeedBacklog,
}

/// The changes that remain on this node after a batch.
#[derive(Clone, Copy, PartialEq, Eq)]
enum FeedBacklog {
    Empty,
    More,
    /// The next one writes a field that this node's copy of the control plane does not have yet.
    UnknownField,
}

impl Records {
    /// Long-polls: reads batches until one has changes, or `follow.wait` is over and the log has been scanned.
    pub(super) async fn poll_changes(
        &self,
        mut reading: TableRead<'_>,
        feed_options: &FeedOptions,
        options: &ReadOptions,
    ) -> ApiResult<ReadResponse<ChangeList>> {
        let tenant = reading.target.tenant.id;
        let table = reading.target.table.id;
        let data = self.node.tenant_group(tenant);
        let partition = self.node.tenant_partition(tenant);
        let started = Instant::now();
        let visibility = Visibility::capture(&self.node, &reading.requester, &reading.target);
        let mut position = match &options.token {
            Some(token) => self.parse_feed_position(&reading.target, token)?,
            None => {
                self.resolve_selection(&reading.target, feed_options, options)?;
                let current = FeedPosition::new(data.machine.vector(partition), visibility);
                return Ok(ReadResponse {
                    value: ChangeList::default(),
                    token: self.sign_position(&reading.target, current)?,
                });
            }
        };
        Box::pin(self.reject_rolled_back_position(&reading.target, &position)).await?;
        // The token of a write does not say which restrictions its holder knows.
        let restrictions_ms = position.visibility.get_or_insert(visibility.with_restrictions_ms(0)).restrictions_ms;
        if feed_options.restrictions {
            Box::pin(self.require_restrictions(restrictions_ms > visibility.restrictions_ms)).await?;
        }
        if feed_options.live == Some(true) {
            self.update_visibility(&mut position, &reading, feed_options)?;
            // A region that is behind the position would put outdated records into the live view.
            Box::pin(self.catch_up(tenant, options.token.as_deref())).await?;
        }
        // A consumer that does not wait has no other chance to see a write that was acknowledged just now.
        if feed_options.wait.is_zero() {
            self.wait_for_read_index(tenant).await?;
        }
        let initial_vector = data.machine.vector(partition);
        let deadline = started + feed_options.wait;
        let mut applied = data.machine.subscribe();
        let mut schema = self.node.control.machine.subscribe();
        let mut visibility_changed = false;
        loop {
            applied.mark_unchanged();
            schema.mark_unchanged();
            let is_behind = !data.machine.vector(partition).covers(&position.seen);
            let batch = self.read_audited_batch(&reading, &position, feed_options, options).await;
            // If the table or the session's permissions have changed, the batch is discarded and read again.
            if !data.machine.has_defect(defects::FEED_OUTDATED) && !reading.is_current().await? {
                if reading.target.table.id != table {
                    return Err(Problem::ChangesGone);
                }
                continue;
            }
            let FeedBatch { changes, position: mut next, remaining, .. } = batch?;
            // Verified after the read, so that the batch cannot contain changes of a rolled-back history unnoticed.
            self.verify_anchor(&reading.target, &mut next)?;
            visibility_changed |= self.update_visibility(&mut next, &reading, feed_options)?;
            // An empty response needs the wait to be over, and the log to be scanned up to where it was at the start
            // (or for `SCAN_TIMEOUT`). A change with an unknown field is waited for instead, and ends in an error.
            let is_scanned = remaining == FeedBacklog::Empty
                || next.seen.covers(&initial_vector)
                || started.elapsed() >= SCAN_TIMEOUT;
            let is_done = Instant::now() >= deadline && is_scanned && remaining != FeedBacklog::UnknownField;
            if !changes.is_empty() || is_done || self.node.stopping.load(Ordering::Relaxed) {
                let stale = (visibility_changed || is_behind) && feed_options.live.is_none();
                let value = ChangeList { changes, more: remaining != FeedBacklog::Empty, stale };
                return Ok(ReadResponse { value, token: self.sign_position(&reading.target, next)? });
            }
            position = next;
            match remaining {
                FeedBacklog::More => tokio::task::yield_now().await,
                FeedBacklog::Empty => {
                    _ = timeout_at(deadline.min(Instant::now() + POLL_INTERVAL), applied.changed()).await
                }
                FeedBacklog::UnknownField if started.elapsed() >= feed_options.wait.max(SCHEMA_TIMEOUT) => {
                    let detail =
                        "the next change has a field that this node does not know yet: retry, or use another node";
                    return Err(Problem::unavailable(UnavailableReason::Timeout, detail, RETRY_AFTER));
                }
                FeedBacklog::UnknownField => _ = timeout(POLL_INTERVAL, schema.changed()).await,
            }
        }
    }

    /// Waits until this node has all that its region had acknowledged before the call.
    async fn wait_for_read_index(&self, tenant: TenantId) -> ApiResult<()> {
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
        position: &FeedPosition,
        limit: usize,
    ) -> ApiResult<Vec<Change>> {
        let (log_changes, _) = reader
            .unseen_changes(&position.seen, limit.max(SCAN_CHANGES_MIN))
            .map_err(|error| internal_problem("the change log cannot be read", &error))?
            .ok_or(Problem::ChangesGone)?;
        if self.has_copied_change(tenant, &log_changes)? { Err(Problem::ChangesGone) } else { Ok(log_changes) }
    }

    /// Sets a position's visibility to the current one, and returns whether it has changed. A change ends a live view.
    fn update_visibility(
        &self,
        position: &mut FeedPosition,
        reading: &TableRead<'_>,
        feed_options: &FeedOptions,
    ) -> ApiResult<bool> {
        let current = Visibility::capture(&self.node, &reading.requester, &reading.target);
        let current = position
            .visibility
            .filter(|_| feed_options.restrictions)
            .map_or(current, |previous| current.with_restrictions_ms(previous.restrictions_ms));
        let differs = position
            .visibility
            .replace(current)
            .is_some_and(|previous| !previous.is_still_valid(current, &reading.target));
        if differs && feed_options.live == Some(true) { Err(Problem::ChangesGone) } else { Ok(differs) }
    }

    /// Returns the fields that a consumer gets, and its filter.
    fn resolve_selection<'a>(
        &self,
        target: &'a AuthorizedTable,
        feed_options: &FeedOptions,
        options: &ReadOptions,
    ) -> ApiResult<(Cow<'a, [Field]>, Option<Filter>)> {
        let mut requested = requested_fields(target, options)?;
        if feed_options.filter.is_none() && !feed_options.images {
            return Ok((requested, None));
        }
        let filter = feed_options.filter.as_deref().map(|text| filter::resolve(target, text, "filter")).transpose()?;
        if !versions::is_history_enabled(target) {
            let message = "this needs the record as it was at each change, and the table keeps no earlier versions: \
                           set its 'history_days' to 1 or more";
            return Err(Problem::invalid(if filter.is_some() { "filter" } else { "images" }, message));
        }
        // A change of the filter's fields must arrive, and the audit log must name them.
        for field in filter.iter().flat_map(Filter::fields).filter_map(|id| target.table.field_by_id(id)) {
            if !requested.iter().any(|listed| listed.id == field.id) {
                requested.to_mut().push(field.clone());
            }
        }
        Ok((requested, filter))
    }

    /// Reads the next batch, and audits the changes that the consumer gets.
    async fn read_audited_batch(
        &self,
        reading: &TableRead<'_>,
        position: &FeedPosition,
        feed_options: &FeedOptions,
        options: &ReadOptions,
    ) -> ApiResult<FeedBatch> {
        let TableRead { requester, target, .. } = reading;
        let (requested, filter) = self.resolve_selection(target, feed_options, options)?;
        let consumer = FeedConsumer {
            target,
            requested: &requested,
            options,
            filter: filter.as_ref(),
            wants_images: feed_options.images,
            mask: visible_ids(target),
            seen: &position.seen,
        };
        let restrictions = if feed_options.restrictions {
            self.next_restrictions(&consumer, position, feed_options.limit)?
        } else {
            None
        };
        let mut batch = restrictions.map_or_else(|| self.next_changes(&consumer, position, feed_options.limit), Ok)?;
        if !batch.changes.is_empty() {
            let records: Vec<String> = batch.changes.iter().map(audit_label).collect();
            let resource = format!("tenants/{}/tables/{}/changes", target.tenant.name, target.table.name);
            let draft = self.read_draft(requester, audit::Action::RecordQuery, resource, &requested);
            let values = Some((None, serde_json::to_string(&records).ok()));
            let released = self.node.export_table(requester, target, &requested, &mut batch.changes).await;
            if released.is_err() {
                self.node.audit_release(target, Some(draft.clone()), released).await?;
            }
            self.node.write_audit(target.tenant.id, AuditDraft { values, ..draft }).await?;
        }
        Ok(batch)
    }

    /// Reads the next changes: at most `limit` transactions, up to the one that brings them to the size of a page.
    fn next_changes(&self, consumer: &FeedConsumer<'_>, position: &FeedPosition, limit: usize) -> ApiResult<FeedBatch> {
        let tenant = consumer.target.tenant.id;
        let machine = &self.node.tenant_group(tenant).machine;
        let mut batch =
            FeedBatch { changes: Vec::new(), size_bytes: 0, position: position.clone(), remaining: FeedBacklog::Empty };
        if position.seen.covers(&machine.vector(self.node.tenant_partition(tenant))) {
            return Ok(batch);
        }
        let reader = self.reader(tenant)?;
        let log_changes = self.changes_after(&reader, tenant, position, limit)?;
        let last_field = highest_field_id(consumer.target);
        let mut count = 0;
        let mut tracker = ConsumedChanges::new(&position.seen);
        for change in &log_changes {
            if consumer.table_ops(change).any(|(_, op)| has_unknown_field(op, last_field))
                && !machine.has_defect(defects::FEED_OUTDATED)
            {
                return Ok(FeedBatch { remaining: FeedBacklog::UnknownField, ..batch });
            }
            let count_before = batch.changes.len();
            self.add_change(&mut batch, &mut tracker, &reader, consumer, change)?;
            count += usize::from(batch.changes.len() > count_before);
            if count >= limit || batch.size_bytes >= PAGE_BYTES {
                break;
            }
        }
        let is_end = log_changes.is_empty() || batch.position.seen.covers(&reader.vector());
        Ok(FeedBatch { remaining: if is_end { FeedBacklog::Empty } else { FeedBacklog::More }, ..batch })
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
        batch: &mut FeedBatch,
        tracker: &mut ConsumedChanges,
        reader: &PartitionReader,
        consumer: &FeedConsumer<'_>,
        change: &Change,
    ) -> ApiResult<()> {
        let FeedConsumer { target, requested, .. } = consumer;
        let header = &change.header;
        let partial = batch
            .position
            .partial
            .take_if(|(origin, sequence, _)| (*origin, *sequence) == (header.origin, header.sequence));
        let first_op = partial.map_or(0, |(.., op)| op);
        let limit_bytes = batch.size_bytes + TRANSACTION_BYTES_MAX;
        for (op_index, op) in consumer.table_ops(change) {
            let Some(changed) = changed_field_names(target, requested, op) else { continue };
            if consumer.filter.is_some() {
                tracker.add(&op.key, header.stamp());
            }
            // A deletion gets through, so that consumers drop a restricted record that was erased.
            let is_restricted = target.restricted.contains(&op.key);
            if op_index < first_op
                || is_restricted && !changed.is_empty()
                || consumer.is_hidden_deletion(reader, change, op)?
            {
                continue;
            }
            // Splits a large transaction.
            if batch.size_bytes >= limit_bytes {
                batch.position.partial = Some((header.origin, header.sequence, op_index));
                return Ok(());
            }
            let images = if is_restricted { None } else { self.load_images(reader, consumer, change, op)? };
            batch.size_bytes += images.as_ref().map_or(0, |images| images.size_bytes);
            let image_matches = consumer.matches_in_order(reader, tracker, op, images.as_ref(), header.stamp())?;
            if image_matches == Some([false, false]) {
                continue;
            }
            let stored = reader.record(target.tenant.id, op.table, &op.key);
            let (record, record_bytes) =
                stored.map_err(|error| internal_problem("a record cannot be read", &error))?.unzip();
            let names_bytes: usize = changed.iter().map(String::len).sum();
            batch.size_bytes += CHANGE_OVERHEAD_BYTES + op.key.len() + names_bytes + record_bytes.unwrap_or(0);
            let matches_now = |filter: &Filter| record_matches(target, filter, &op.key, record.as_ref());
            let requested_images = images.as_ref().filter(|_| consumer.wants_images);
            let image = |version: &Option<RecordVersion>| consumer.view(op, version.as_ref().map(|(_, record)| record));
            batch.changes.push(ChangeView {
                id: format!("{}-{}-{op_index}", header.origin, header.sequence),
                key: op.key.clone(),
                region: self.node.region_name(header.origin.region),
                changed_ms: header.hlc.wall_ms(),
                changed,
                record: consumer.view(op, record.as_ref()),
                matches: image_matches.map(|[_, after]| after).or_else(|| consumer.filter.map(matches_now)),
                old: requested_images.map(|images| image(&images.old)),
                new: requested_images.map(|images| image(&images.new)),
                images_missing: consumer.needs_images().then_some(images.is_none()),
                restricted: None,
            });
        }
        batch.position.seen.raise(header.origin, header.sequence);
        Ok(())
    }

    /// Returns the images of an operation if the consumer needs them, this region has them, and no erasure hides them.
    fn load_images(
        &self,
        reader: &PartitionReader,
        consumer: &FeedConsumer<'_>,
        change: &Change,
        op: &Op,
    ) -> ApiResult<Option<ChangeImages>> {
        if !consumer.needs_images() {
            return Ok(None);
        }
        let images =
            reader.images(&change.header, op).map_err(|error| internal_problem("versions cannot be read", &error))?;
        let erased_until =
            self.node.control().erased_until(self.node.region.id, change.header.tenant, op.table, &op.key);
        let is_erased = |version: &RecordVersion| versions::is_erased(consumer.target, &op.key, erased_until, version);
        Ok(images.filter(|images| !images.old.iter().chain(&images.new).any(is_erased)))
    }
}

/// The table, fields, filter and value format that a consumer requested.
struct FeedConsumer<'a> {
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

impl FeedConsumer<'_> {
    fn needs_images(&self) -> bool {
        self.wants_images || self.filter.is_some()
    }

    fn view(&self, op: &Op, record: Option<&Record>) -> Option<RecordView> {
        to_record_view(self.target, self.requested, self.options.values, &op.key, record?)
    }

    /// Returns whether the record matches before and after an operation. Returns `None` without a filter, and if the
    /// images cannot decide: they are missing, or older than a change that the consumer has passed.
    fn matches_in_order(
        &self,
        reader: &PartitionReader,
        tracker: &mut ConsumedChanges,
        op: &Op,
        images: Option<&ChangeImages>,
        change: Stamp,
    ) -> ApiResult<Option<[bool; 2]>> {
        let Some((filter, images)) = self.filter.zip(images) else { return Ok(None) };
        let changed_keys = |earlier: &Change| {
            let visible_ops = self
                .table_ops(earlier)
                .filter(|(_, op)| changed_field_names(self.target, self.requested, op).is_some());
            visible_ops.map(|(_, op)| op.key.clone()).collect::<Vec<_>>()
        };
        let mut applied = images.applied.clone();
        applied.raise(change.origin, change.sequence);
        let is_overtaken = tracker.is_overtaken(reader, &op.key, &applied, changed_keys);
        let is_overtaken = is_overtaken.map_err(|error| internal_problem("the change log cannot be read", &error))?;
        Ok((!is_overtaken).then(|| matches_before_and_after(self.target, filter, &op.key, images)))
    }

    /// Returns the operations of a change that concern the table, with their numbers.
    fn table_ops<'a>(&self, change: &'a Change) -> impl Iterator<Item = (u16, &'a Op)> {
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
fn audit_label(change: &ChangeView) -> String {
    format!("{}@{}{}", change.key, change.id, if change.new.is_some() { "+images" } else { "" })
}

fn has_unknown_field(op: &Op, last: FieldId) -> bool {
    matches!(&op.kind, OpKind::Upsert { fields } if fields.iter().any(|(written, _)| *written > last))
}

/// Returns the names of the written fields, or `None` if the consumer sees none of them.
fn changed_field_names(target: &AuthorizedTable, requested: &[Field], op: &Op) -> Option<Vec<String>> {
    let OpKind::Upsert { fields } = &op.kind else { return Some(Vec::new()) };
    let name = |field: &Field| {
        let is_written = fields.iter().any(|(written, _)| target.is_slot_of(field.id, *written));
        is_written.then(|| field.name.clone())
    };
    Some(requested.iter().filter_map(name).collect::<Vec<_>>()).filter(|names| !names.is_empty())
}
