//! The change feed: the changes of a table that a session has not seen, read from this region's change log.
//!
//! A consumer's position is a consistency token, so that it continues after any read or write, and in any region.

use super::Records;
use super::cursor::Position;
use super::read::{view, wanted};
use super::recheck::{DESCRIPTION_WAIT, Reading, last_field};
use api::ApiResult;
use api::problem::{Problem, Unavailable};
use api::types::{ChangeList, ChangeView, Follow, Read, ReadOptions};
use machine::Defect;
use machine::draft::AuditDraft;
use machine::entry::Edition;
use machine::page::PAGE_BYTES;
use machine::reader::Reader;
use model::{Field, FieldId};
use replica::auth::authorize::Target;
use replica::problems::{RETRY_AFTER, internal};
use replica::wait::reach;
use replication::{Change, Op, OpKind};
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{Instant, timeout, timeout_at};

/// The interval at which a waiting consumer notices that the node is stopping, or that it may not follow any more.
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// The time for which a request passes over changes of other tables, unless it waits longer. Then it says `more`.
const SEARCH_WAIT: Duration = Duration::from_secs(10);
/// The least number of changes that are read at once, since most may be of other tables.
const CHANGES_AT_ONCE: usize = 100;
/// The size in bytes from which on the rest of a transaction comes with the next response.
const TRANSACTION_BYTES: usize = 16 * PAGE_BYTES;
/// The size of a change without its key, names and record, in bytes.
const CHANGE_BYTES: usize = 128;

/// The changes after a position, from one snapshot of storage.
struct Step {
    changes: Vec<ChangeView>,
    size_bytes: usize,
    at: Position,
    rest: Rest,
}

/// The changes that this node has after a step.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Rest {
    Nothing,
    More,
    /// The next one writes a field that this node's copy of the control plane does not have yet.
    Undescribed,
}

impl Records {
    pub(super) async fn follow(
        &self,
        mut reading: Reading<'_>,
        follow: &Follow,
        options: &ReadOptions,
    ) -> ApiResult<Read<ChangeList>> {
        let (tenant, table) = (reading.target.tenant.id, reading.target.table.id);
        let (data, partition, began) = (self.node.data_of(tenant), self.node.cluster.partition(tenant), Instant::now());
        let mut at = match &options.token {
            Some(token) => self.position_in(&reading.target, token)?,
            None => {
                wanted(&reading.target, options)?;
                let now = Position { seen: data.machine.vector(partition), begun: None };
                return Ok(Read { value: ChangeList::default(), token: self.sign_position(&reading.target, now)? });
            }
        };
        // A consumer that does not wait has no other chance to see a write that was acknowledged just now.
        if follow.wait.is_zero() && self.node.edition() >= Edition::Second {
            let Some(index) = data.group.read_index().await else {
                let detail = "this node cannot confirm that it has the latest changes: retry, or use another node";
                return Err(Problem::unavailable(Unavailable::Timeout, detail, RETRY_AFTER));
            };
            reach(data, index).await?;
        }
        let (pending, until) = (data.machine.vector(partition), began + follow.wait);
        let (mut applied, mut described) = (data.machine.changes(), self.node.control.machine.changes());
        loop {
            applied.mark_unchanged();
            described.mark_unchanged();
            let step = self.recorded_step(&reading, &at, follow.limit, options).await;
            if !data.machine.has(Defect::FeedOutdated) && !reading.holds().await? {
                if reading.target.table.id != table {
                    return Err(Problem::ChangesGone);
                }
                continue;
            }
            let Step { changes, at: next, rest, .. } = step?;
            let is_searched = rest == Rest::Nothing || next.seen.covers(&pending) || began.elapsed() >= SEARCH_WAIT;
            let is_over = Instant::now() >= until && is_searched && rest != Rest::Undescribed;
            if !changes.is_empty() || is_over || self.node.stopping.load(Ordering::Relaxed) {
                let value = ChangeList { changes, more: rest != Rest::Nothing };
                return Ok(Read { value, token: self.sign_position(&reading.target, next)? });
            }
            at = next;
            match rest {
                Rest::More => tokio::task::yield_now().await,
                Rest::Nothing => _ = timeout_at(until.min(Instant::now() + LOOK_EVERY), applied.changed()).await,
                Rest::Undescribed if began.elapsed() >= follow.wait.max(DESCRIPTION_WAIT) => {
                    let detail =
                        "the next change has a field that this node does not know yet: retry, or use another node";
                    return Err(Problem::unavailable(Unavailable::Timeout, detail, RETRY_AFTER));
                }
                Rest::Undescribed => _ = timeout(LOOK_EVERY, described.changed()).await,
            }
        }
    }

    /// Takes a step, and records what the consumer sees in it.
    async fn recorded_step(
        &self,
        reading: &Reading<'_>,
        at: &Position,
        limit: usize,
        options: &ReadOptions,
    ) -> ApiResult<Step> {
        let Reading { caller, session, target, .. } = reading;
        let wanted = wanted(target, options)?;
        let step = self.next_changes(&Follower { target, wanted: &wanted, options }, at, limit)?;
        if !step.changes.is_empty() {
            let records: Vec<String> = step.changes.iter().map(|one| format!("{}@{}", one.key, one.id)).collect();
            let resource = format!("tenants/{}/tables/{}/changes", target.tenant.name, target.table.name);
            let draft = self.read_entry(caller, session, audit::Action::RecordQuery, resource, &wanted);
            let values = Some((None, serde_json::to_string(&records).ok()));
            self.node.record(target.tenant.id, AuditDraft { values, ..draft }).await?;
        }
        Ok(step)
    }

    /// Reads the next changes: at most `limit` transactions, up to the one that brings them to the size of a page.
    fn next_changes(&self, follower: &Follower<'_>, at: &Position, limit: usize) -> ApiResult<Step> {
        let tenant = follower.target.tenant.id;
        let machine = &self.node.data_of(tenant).machine;
        let mut step = Step { changes: Vec::new(), size_bytes: 0, at: at.clone(), rest: Rest::Nothing };
        if at.seen.covers(&machine.vector(self.node.cluster.partition(tenant))) {
            return Ok(step);
        }
        let reader = self.reader(tenant)?;
        let (found, _) = reader
            .changes_beyond(&at.seen, limit.max(CHANGES_AT_ONCE))
            .map_err(|error| internal("the change log cannot be read", &error))?
            .ok_or(Problem::ChangesGone)?;
        let (last_field, mut count) = (last_field(follower.target), 0);
        for change in &found {
            if follower.ops(change).any(|(_, op)| writes_beyond(op, last_field)) && !machine.has(Defect::FeedOutdated) {
                return Ok(Step { rest: Rest::Undescribed, ..step });
            }
            let before = step.changes.len();
            self.add_change(&mut step, &reader, follower, change)?;
            count += usize::from(step.changes.len() > before);
            if count >= limit || step.size_bytes >= PAGE_BYTES {
                break;
            }
        }
        let is_end = found.is_empty() || step.at.seen.covers(&reader.vector());
        Ok(Step { rest: if is_end { Rest::Nothing } else { Rest::More }, ..step })
    }

    /// Adds those of a transaction's changes that concern the table and that the session may see.
    fn add_change(&self, step: &mut Step, reader: &Reader, follower: &Follower<'_>, change: &Change) -> ApiResult<()> {
        let (Follower { target, wanted, options }, header) = (follower, &change.header);
        let begun =
            step.at.begun.take_if(|(origin, sequence, _)| (*origin, *sequence) == (header.origin, header.sequence));
        let (first, full_bytes) = (begun.map_or(0, |(.., op)| op), step.size_bytes + TRANSACTION_BYTES);
        for (at, op) in follower.ops(change).filter(|(at, _)| *at >= first) {
            let Some(changed) = changed(target, wanted, op) else { continue };
            if step.size_bytes >= full_bytes && self.has_positions() {
                step.at.begun = Some((header.origin, header.sequence, at));
                return Ok(());
            }
            let found = reader.record(target.tenant.id, op.table, &op.key);
            let (record, record_bytes) = found.map_err(|error| internal("a record cannot be read", &error))?.unzip();
            let names_bytes: usize = changed.iter().map(String::len).sum();
            step.size_bytes += CHANGE_BYTES + op.key.len() + names_bytes + record_bytes.unwrap_or(0);
            step.changes.push(ChangeView {
                id: format!("{}-{}-{at}", header.origin, header.sequence),
                key: op.key.clone(),
                region: self.node.region_name(header.origin.region),
                changed_ms: header.hlc.wall_ms(),
                changed,
                record: record.and_then(|record| view(target, wanted, options.values, &op.key, &record)),
            });
        }
        step.at.seen.raise(header.origin, header.sequence);
        Ok(())
    }
}

/// The part of a table that a consumer sees.
struct Follower<'a> {
    target: &'a Target,
    wanted: &'a [Field],
    options: &'a ReadOptions,
}

impl Follower<'_> {
    /// Returns the operations of a change that concern the table, with their numbers.
    fn ops<'a>(&self, change: &'a Change) -> impl Iterator<Item = (u16, &'a Op)> {
        let body = change.body().filter(|_| change.header.tenant == self.target.tenant.id);
        let table = self.target.table.id;
        (0..).zip(body.map_or(&[][..], |body| &body.ops)).filter(move |(_, op)| op.table == table && !op.is_handover())
    }
}

fn writes_beyond(op: &Op, last: FieldId) -> bool {
    matches!(&op.kind, OpKind::Upsert { fields } if fields.iter().any(|(written, _)| *written > last))
}

/// Returns the names of the written fields, or `None` if the consumer sees none of them.
fn changed(target: &Target, wanted: &[Field], op: &Op) -> Option<Vec<String>> {
    let OpKind::Upsert { fields } = &op.kind else { return Some(Vec::new()) };
    let name = |field: &Field| {
        let is_written = fields.iter().any(|(written, _)| target.is_place_of(field.id, *written));
        is_written.then(|| field.name.clone())
    };
    Some(wanted.iter().filter_map(name).collect::<Vec<_>>()).filter(|names| !names.is_empty())
}
