//! Marks deleted tenants and dropped tables as destroyed in the control plane, after their grace period.
//!
//! Invariant: data is destroyed only after the control plane has committed that decision, and none is proposed while
//! one of its recordings is locked.

use super::round::RetentionError;
use super::{Retention, buckets};
use crate::defects;
use machine::control::ControlCommand;
use machine::control::destroy::DiscardedData;
use machine::draft::AuditDraft;
use model::duration::{HOUR_MS, MINUTE_MS};
use replica::Node;
use std::collections::BTreeMap;

/// The time after which locked recordings are checked again. That check reads all rows of a bucket.
const LOCKED_RETRY_MS: u64 = HOUR_MS;
/// The time after which a failed check is retried.
const FAILED_RETRY_MS: u64 = MINUTE_MS;

/// The data that waits for its recordings' locks, each with the time of the next search, in Unix milliseconds.
pub(super) type PostponedDestructions = BTreeMap<DiscardedData, u64>;

pub(super) async fn destroy_due(
    topic: &Retention,
    postponed: &mut PostponedDestructions,
    now_ms: u64,
) -> Result<(), RetentionError> {
    let node = &*topic.node;
    let control = topic.node.control();
    postponed.retain(|_, until_ms| *until_ms > now_ms);
    // Due: past the grace period, not under a legal hold, not being copied, and not marked yet.
    let due: Vec<DiscardedData> =
        control.discarded_data().filter(|discarded| control.is_due_for_destruction(*discarded, now_ms)).collect();
    for discarded in due {
        if postponed.contains_key(&discarded) {
            continue;
        }
        let name = node.tenant_name(discarded.tenant()).unwrap_or_default();
        match buckets::find_locked(&*topic.buckets, &control, discarded).await {
            Ok(None) => {}
            Ok(Some(bucket)) => {
                tracing::info!(tenant = name, bucket, "a destruction waits for the lock of a recording");
                postponed.insert(discarded, now_ms + LOCKED_RETRY_MS);
                continue;
            }
            Err(error) => {
                tracing::warn!(tenant = name, %error, "the locks of recordings could not be checked; retrying");
                postponed.insert(discarded, now_ms + FAILED_RETRY_MS);
                continue;
            }
        }
        let is_table = |id| discarded == DiscardedData::Table(discarded.tenant(), id);
        let table = control.dropped_tables(discarded.tenant()).find(|(table, _)| is_table(table.id));
        let table = table.map(|(table, _)| format!("/tables/{}", table.name)).unwrap_or_default();
        let draft = AuditDraft {
            resource: Some(format!("tenants/{name}{table}")),
            tenant: Some(name),
            node: node.local.id,
            ..AuditDraft::new(audit::Action::DataDestroy)
        };
        node.propose_control(&ControlCommand::Destroy { target: discarded, draft }).await?;
    }
    Ok(())
}

/// Returns whether this node may destroy a deleted tenant or a dropped table.
pub(crate) fn is_destroyed(node: &Node, discarded: DiscardedData) -> bool {
    let control = node.control();
    // The product has only the control plane's decision.
    let is_planted_bug = node.home_group().machine.has_defect(defects::DESTROYED_WITHOUT_DECISION)
        && control.is_due_for_destruction(discarded, node.world.clock.wall_ms());
    control.is_destroyed(discarded) || is_planted_bug
}
