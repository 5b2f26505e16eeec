//! Purges the old and new values of records from the audit log before their entries: when an agreement says so, and
//! when another tenant's legal hold keeps the entries. The lists of who read which record stay.

use super::round::{RetentionError, propose_purge};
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
const SCAN_ROWS_MAX: usize = 1_000;
const SCAN_BYTES_MAX: usize = 4 << 20;

/// The passes through a log, one for each period in milliseconds.
pub(super) type ValuePasses = BTreeMap<u64, ValuePass>;

#[derive(Default)]
pub(super) struct ValuePass {
    tenants: BTreeSet<TenantId>,
    next: u64,
    /// The first entry that was skipped because of a restriction or its timestamp, and the time at which to revisit it.
    revisit: Option<(u64, u64)>,
}

/// Returns whether the time ran out before the end.
pub(super) async fn sweep(
    node: &Node,
    data: &DataGroup,
    passes: &mut ValuePasses,
    now_ms: u64,
) -> Result<bool, RetentionError> {
    let control = node.control();
    let deadline = Instant::now() + TIME_BUDGET;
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
        pass.next = pass.revisit.take_if(|(_, revisit_ms)| *revisit_ms <= now_ms).map_or(pass.next, |(first, _)| first);
        // A hold or another period may have come since.
        while node.control().version == control.version {
            let (expired, next) = pass.next_expired(&control, data, now_ms.saturating_sub(period_ms), now_ms)?;
            if !expired.is_empty() {
                propose_purge(node, data, PurgeCommand::Erase(EraseCommand::Rows(expired))).await?;
            }
            if std::mem::replace(&mut pass.next, next) == next {
                break;
            }
            if Instant::now() >= deadline {
                return Ok(true);
            }
            tokio::task::yield_now().await;
        }
    }
    Ok(false)
}

type RowKeys = Vec<(u8, Vec<u8>)>;

impl ValuePass {
    /// Returns the next rows of values from before a time, and the entry to continue with.
    fn next_expired(
        &mut self,
        control: &ControlState,
        data: &DataGroup,
        cutoff_ms: u64,
        now_ms: u64,
    ) -> io::Result<(RowKeys, u64)> {
        let state_store = data.machine.read_store();
        let from = keys::number(self.next);
        let rows = state_store.scan_bounded(
            keys::AUDIT_DETAIL,
            Bound::Included(&from),
            Bound::Unbounded,
            false,
            SCAN_ROWS_MAX,
            SCAN_BYTES_MAX,
        )?;
        let mut expired = Vec::new();
        let mut next = self.next;
        for (number, values) in rows {
            let Some(leaf) = state_store.get(keys::AUDIT_LEAF, &number)? else { break };
            let event = AuditEvent::decode(&leaf).map_err(io::Error::other)?;
            // Stops at the first unexpired entry, unless a wrong clock has dated it far into the future.
            if (cutoff_ms..now_ms + DAY_MS).contains(&event.time_ms) {
                break;
            }
            let index = number.first_chunk().copied().map_or(next, u64::from_be_bytes);
            next = index + 1;
            let tenant = event.tenant.as_ref().and_then(|name| control.tenants.get(control.tenant_ids.get(name)?));
            let Some(tenant) = tenant.filter(|tenant| self.tenants.contains(&tenant.id)) else { continue };
            // The values of a read are lists, without an object inside.
            let Some(record) =
                parse_record_resource(&event).filter(|_| values.iter().skip(1).any(|byte| *byte == b'{'))
            else {
                continue;
            };
            if event.time_ms >= cutoff_ms || is_restricted(control, tenant, record) {
                self.revisit.get_or_insert((index, now_ms + DAY_MS));
            } else {
                expired.push((keys::AUDIT_DETAIL.0, number));
            }
        }
        Ok((expired, next))
    }
}

/// Returns the name of the table and the key that an entry is about.
fn parse_record_resource(event: &AuditEvent) -> Option<(&str, &str)> {
    let (_, rest) = event.resource.as_ref()?.strip_prefix("tenants/")?.split_once('/')?;
    rest.strip_prefix("tables/")?.split_once("/records/")
}

fn is_restricted(control: &ControlState, tenant: &Tenant, (name, key): (&str, &str)) -> bool {
    let had_name = |id| control.former_names.get(&(tenant.id, id)).is_some_and(|names| names.contains(name));
    let mut tables = control.all_tables(tenant.id).filter(|table| table.name == name || had_name(table.id));
    tables.any(|table| control.restrictions(tenant.id, table.id).contains(key))
}
