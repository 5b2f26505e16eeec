//! Checks of the audit logs: each is complete and verifies, and holds every acknowledged operation exactly once.
//!
//! A log has a leaf for each entry and, under the same key, a detail: the old and new values, whose digest is in the
//! leaf. Reads of the tenant [`COMBINED_READS_TENANT`] share `record.query` entries without a request id, which list `KEY@VERSION`.

use super::evidence::{RunEvidence, Violations, all_rows};
use crate::history::{ClientOp, ClientOpKind, OpOutcome};
use crate::setup::{COMBINED_READS_TENANT, TENANTS};
use crate::world::{SimWorld, raft_groups};
use audit::merkle::leaf_hash;
use audit::{AuditEvent, Detail, Frontier};
use machine::keys;
use model::GroupId;
use replica::Node;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use storage::StateStore;

/// One audit log of a node: its group, its rows, and the size and root that the node reports.
struct AuditLogView {
    group: GroupId,
    state_store: Arc<dyn StateStore>,
    size: u64,
    root: [u8; 32],
}

fn audit_logs(node: &Node) -> Vec<AuditLogView> {
    let log = |group, state_store, (size, root)| AuditLogView { group, state_store, size, root };
    let data =
        node.data_groups.iter().map(|(group, data)| log(*group, data.machine.read_store(), data.machine.audit_head()));
    let control = &node.control.machine;
    data.chain([log(GroupId::CONTROL, control.read_store(), control.audit_head())]).collect()
}

/// Checks that every leaf exists, that their tree has the root the node reports, and that details match their digests.
// Invariant (audit): Every audit log verifies.
pub fn audit_logs_are_valid(
    world: &SimWorld,
    may_be_erased: &dyn Fn(&AuditEvent) -> bool,
    violations: &mut Violations,
) {
    for node in world.running_nodes() {
        debug_assert_eq!(raft_groups(&node).len(), node.data_groups.count() + 1);
        for log in audit_logs(&node) {
            let mut frontier = Frontier::new();
            let leaves = all_rows(&*log.state_store, keys::AUDIT_LEAF);
            let details: BTreeMap<Vec<u8>, Vec<u8>> =
                all_rows(&*log.state_store, keys::AUDIT_DETAIL).into_iter().collect();
            for (key, leaf) in &leaves {
                frontier.append(leaf_hash(leaf), |_, _| {});
                let event = AuditEvent::decode(leaf).ok();
                let is_complete = |bytes: &&Vec<u8>| {
                    event.as_ref().is_none_or(|event| !audit::Detail::is_redacted(bytes, &event.action))
                };
                let digest =
                    details.get(key).filter(is_complete).map(|detail| audit::event::DetailDigest::from_encoded(detail));
                let is_erased = event.as_ref().is_some_and(may_be_erased);
                // A missing detail is allowed only if its values may have been erased.
                if digest != event.and_then(|event| event.detail_digest) && !(digest.is_none() && is_erased) {
                    violations
                        .push(format!("audit: {} {}: a detail does not match its leaf", node.local.name, log.group));
                }
            }
            if leaves.len() as u64 != log.size || *frontier.root().as_bytes() != log.root {
                violations.push(format!(
                    "audit: {} {}: {} leaves do not match the reported root over {}",
                    node.local.name,
                    log.group,
                    leaves.len(),
                    log.size
                ));
            }
        }
    }
}

/// The time within which a running node commits the entry of a read, or syncs its journal.
const READ_DURABLE_WITHIN_US: u64 = 500_000;
/// The time within which a crashed node restarts.
const RESTART_WITHIN_US: u64 = 10_000_000;

/// Returns whether the audit entry of a read may be missing: a node crashed right after the read, power was cut before
/// the node restarted, and the log has a `table.open` entry for the same user in that region. `table_openers` has the
/// region and login of each `table.open` entry.
fn may_be_lost(op: &ClientOp, evidence: &RunEvidence, table_openers: &BTreeSet<(usize, String)>) -> bool {
    let is_followed_by = |faults: &[(usize, u64)], within_us| {
        let times = op.invoked_us..=op.returned_us.saturating_add(within_us);
        faults.iter().any(|(region, time_us)| *region == op.region && times.contains(time_us))
    };
    op.is_read()
        && is_followed_by(&evidence.crashes, READ_DURABLE_WITHIN_US)
        && is_followed_by(&evidence.power_cuts, RESTART_WITHIN_US)
        && table_openers.contains(&(op.region, TENANTS[op.tenant].login.to_owned()))
}

/// Returns the keys that an entry of combined reads lists.
fn combined_read_keys(log: &AuditLogView, index: &[u8]) -> Vec<String> {
    let detail = log.state_store.get(keys::AUDIT_DETAIL, index).ok().flatten();
    let list = detail.and_then(|detail| serde_json::from_value::<Vec<String>>(Detail::decode(&detail).ok()?.new?).ok());
    list.iter().flatten().filter_map(|entry| Some(entry.rsplit_once('@')?.0.to_owned())).collect()
}

/// Checks that each region lists a key for each successful read of it, and not more often than it may have been read.
fn check_combined_reads(
    reads: &[&ClientOp],
    listed: &[(usize, String)],
    may_be_lost: impl Fn(&ClientOp) -> bool,
    violations: &mut Violations,
) {
    let read_pairs = reads.iter().map(|op| (op.region, &op.key));
    let pairs: BTreeSet<(usize, &String)> =
        read_pairs.chain(listed.iter().map(|(region, key)| (*region, key))).collect();
    for (region, key) in pairs {
        let reads = || reads.iter().filter(|op| (op.region, &op.key) == (region, key));
        let min = reads().filter(|op| op.outcome == OpOutcome::Ok && !may_be_lost(op)).count();
        let max = reads().filter(|op| op.outcome != OpOutcome::Failed).count();
        let count = listed.iter().filter(|listed| (listed.0, &listed.1) == (region, key)).count();
        if !(min..=max).contains(&count) {
            violations.push(format!("audit: region {region} lists '{key}' {count} times, for {min} to {max} reads"));
        }
    }
}

/// Checks that each acknowledged login, view and change has its entry, and that no entry exists twice.
// Invariant (audit): Everything that happened is in the audit log once.
pub fn everything_is_recorded_once(evidence: &RunEvidence, violations: &mut Violations) {
    // The entries by request id. `listed` has the region and key of each read in an entry of combined reads.
    let mut entries: BTreeMap<String, Vec<AuditEvent>> = BTreeMap::new();
    let mut table_openers = BTreeSet::new();
    let mut listed = Vec::new();
    for region in &evidence.regions {
        // All regions have the same log of the control group, so it is read once.
        for log in
            audit_logs(&region.node).into_iter().filter(|log| log.group != GroupId::CONTROL || region.region == 0)
        {
            for (index, leaf) in all_rows(&*log.state_store, keys::AUDIT_LEAF) {
                let Ok(event) = AuditEvent::decode(&leaf) else {
                    violations.push("audit: a leaf cannot be read".into());
                    continue;
                };
                if event.action == audit::Action::TableOpen {
                    table_openers.extend(event.user.clone().map(|user| (region.region, user)));
                }
                if event.action == audit::Action::RecordQuery && event.request_id.is_none() {
                    listed.extend(combined_read_keys(&log, &index).into_iter().map(|key| (region.region, key)));
                }
                if let Some(request) = event.request_id.clone() {
                    entries.entry(request).or_default().push(event);
                }
            }
        }
    }
    // No request has two entries with the same action, resource and tenant.
    for (request, events) in &entries {
        let mut seen = BTreeMap::new();
        for event in events {
            *seen.entry((event.action.as_str().to_owned(), event.resource.clone(), &event.tenant)).or_insert(0) += 1;
        }
        for ((action, resource, _), count) in seen.into_iter().filter(|(_, count)| *count > 1) {
            violations.push(format!("audit: {action} of {resource:?} is logged {count} times for request {request}"));
        }
    }
    // Each acknowledged operation has its entries. A read that goes through the Raft log has its own entry instead of a
    // combined one.
    let has_own_entry =
        |op: &ClientOp| op.request.is_some_and(|(request, _)| entries.contains_key(&format!("{request:032x}")));
    let (combined, others): (Vec<&ClientOp>, Vec<&ClientOp>) = evidence
        .history
        .iter()
        .partition(|op| op.is_read() && op.tenant == COMBINED_READS_TENANT && !has_own_entry(op));
    check_combined_reads(&combined, &listed, |op| may_be_lost(op, evidence, &table_openers), violations);
    for op in others.into_iter().filter(|op| op.outcome == OpOutcome::Ok) {
        // A replayed response is audited by the node that executed the first attempt.
        let Some((request, false)) = op.request else { continue };
        let expected: &[&str] = match op.kind {
            ClientOpKind::Put => &["record.put"],
            ClientOpKind::Patch => &["record.patch"],
            ClientOpKind::Delete => &["record.delete"],
            ClientOpKind::Transact => &["record.patch", "record.patch"],
            ClientOpKind::Read | ClientOpKind::LocalRead => &["record.view"],
            ClientOpKind::Login => &["login"],
            ClientOpKind::WrongLogin => &["login.failed"],
            ClientOpKind::Ingest(_) => &["ingest"],
        };
        let events = entries.get(&format!("{request:032x}")).map(Vec::as_slice).unwrap_or_default();
        let actual: Vec<&str> =
            events.iter().map(|event| event.action.as_str()).filter(|name| expected.contains(name)).collect();
        if actual.len() != expected.len() && !may_be_lost(op, evidence, &table_openers) {
            violations.push(format!(
                "audit: {:?} of '{}' (request {request:032x}) has {actual:?}, not {expected:?}",
                op.kind, op.key
            ));
        }
    }
}
