//! Purges the old and new values of records from the audit log before their entries: when an agreement says so, and
//! when another tenant's legal hold keeps the entries. The lists of who read which record stay.

use super::round::{RetentionError, purge};
use super::scan::TIME_BUDGET;
use audit::AuditEvent;
use machine::control::ControlState;
use machine::control::retention::RetentionKind;
use machine::keys;
use machine::retention::cleanup::PurgeCommand;
use machine::retention::erase::EraseCommand;
use model::duration::DAY_MS;
use model::{Tenant, TenantId};
use replica::{DataGroup, Node};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Bound;
use tokio::time::Instant;

/// The most entries, and bytes of their values, that are read at once.
const ROWS: usize = 1_000;
const BYTES: usize = 4 << 20;

/// The passes through a log, one for each period in milliseconds.
pub(super) type Passes = BTreeMap<u64, Pass>;

#[derive(Default)]
pub(super) struct Pass {
    tenants: BTreeSet<TenantId>,
    next: u64,
    /// The first entry that was skipped because of a restriction or its timestamp, and the time at which to revisit it.
    kept: Option<(u64, u64)>,
}

/// Returns whether the time ran out before the end.
pub(super) async fn sweep(
    node: &Node,
    data: &DataGroup,
    passes: &mut Passes,
    now_ms: u64,
) -> Result<bool, RetentionError> {
    let control = node.control();
    let until = Instant::now() + TIME_BUDGET;
    let holds = &control.retention.holds;
    let mut due = BTreeMap::<u64, BTreeSet<TenantId>>::new();
    for tenant in control.tenants.keys().filter(|id| **id != TenantId::PLATFORM && !holds.contains_key(id)) {
        let period_ms = control.audit_values_ms(*tenant);
        if period_ms < control.retention.period_ms(RetentionKind::AuditLog) || !holds.is_empty() {
            due.entry(period_ms).or_default().insert(*tenant);
        }
    }
    passes.retain(|period_ms, pass| due.get(period_ms).is_some_and(|tenants| tenants.is_subset(&pass.tenants)));
    for (period_ms, tenants) in due {
        let pass = passes.entry(period_ms).or_default();
        pass.tenants = tenants;
        pass.next = pass.kept.take_if(|(_, at_ms)| *at_ms <= now_ms).map_or(pass.next, |(first, _)| first);
        // A hold or another period may have come since.
        while node.control().version == control.version {
            let (found, next) = pass.expired(&control, data, now_ms.saturating_sub(period_ms), now_ms)?;
            if !found.is_empty() {
                purge(node, data, PurgeCommand::Erase(EraseCommand::Rows(found))).await?;
            }
            if std::mem::replace(&mut pass.next, next) == next {
                break;
            }
            if Instant::now() >= until {
                return Ok(true);
            }
            tokio::task::yield_now().await;
        }
    }
    Ok(false)
}

type Rows = Vec<(u8, Vec<u8>)>;

impl Pass {
    /// Returns the next rows of values from before a time, and the entry to continue with.
    fn expired(
        &mut self,
        control: &ControlState,
        data: &DataGroup,
        before_ms: u64,
        now_ms: u64,
    ) -> io::Result<(Rows, u64)> {
        let space = data.machine.read_store();
        let from = keys::number(self.next);
        let rows =
            space.scan_bounded(keys::AUDIT_DETAIL, Bound::Included(&from), Bound::Unbounded, false, ROWS, BYTES)?;
        let mut found = Vec::new();
        let mut next = self.next;
        for (number, values) in rows {
            let Some(leaf) = space.get(keys::AUDIT_LEAF, &number)? else { break };
            let event = AuditEvent::decode(&leaf).map_err(io::Error::other)?;
            // Stops at the first unexpired entry, unless a wrong clock has dated it far into the future.
            if (before_ms..now_ms + DAY_MS).contains(&event.time_ms) {
                break;
            }
            let index = number.first_chunk().copied().map_or(next, u64::from_be_bytes);
            next = index + 1;
            let owner = event.tenant.as_ref().and_then(|name| control.tenants.get(control.tenant_ids.get(name)?));
            let Some(owner) = owner.filter(|owner| self.tenants.contains(&owner.id)) else { continue };
            // The values of a read are lists, without an object inside.
            let Some(record) = record_of(&event).filter(|_| values.iter().skip(1).any(|byte| *byte == b'{')) else {
                continue;
            };
            if event.time_ms >= before_ms || is_restricted(control, owner, record) {
                self.kept.get_or_insert((index, now_ms + DAY_MS));
            } else {
                found.push((keys::AUDIT_DETAIL.0, number));
            }
        }
        Ok((found, next))
    }
}

/// Returns the name of the table and the key that an entry is about.
fn record_of(event: &AuditEvent) -> Option<(&str, &str)> {
    let (_, rest) = event.resource.as_ref()?.strip_prefix("tenants/")?.split_once('/')?;
    rest.strip_prefix("tables/")?.split_once("/records/")
}

fn is_restricted(control: &ControlState, owner: &Tenant, (name, key): (&str, &str)) -> bool {
    let had_name = |id| control.former_names.get(&(owner.id, id)).is_some_and(|names| names.contains(name));
    let mut tables = control.all_tables(owner.id).filter(|table| table.name == name || had_name(table.id));
    tables.any(|table| control.restrictions(owner.id, table.id).contains(key))
}
