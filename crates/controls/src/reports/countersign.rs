//! Has the other regions countersign the checkpoints of this region's audit logs, and observes whether they do.
//!
//! A countersignature is itself an entry of the witness's log. Such entries never trigger another countersignature, or
//! two idle regions would countersign each other for ever. They are covered when the next ordinary entry is
//! countersigned.

use super::witness::{
    CountersignRequest, CountersignResponse, CountersignedCheckpoint, cosigner_key, current_history, record_key,
};
use api::ApiResult;
use audit::{Action, AuditEvent};
use iam::audit::reader::AuditLogReader;
use machine::control::platform::COUNTERSIGNATURES;
use model::GroupId;
use model::cluster::Region;
use model::duration::{HOUR_MS, MINUTE_MS};
use replica::Node;
use replica::audit_log::holder::Freshness;
use replica::problems::starting_problem;
use std::sync::Arc;
use std::time::Duration;

/// The name of the observation.
const OBSERVATION_NAME: &str = "countersigned";
const POLL_INTERVAL: Duration = Duration::from_secs(60);
/// The age at which an entry is countersigned, with all later ones.
const DELAY_MS: u64 = 10 * MINUTE_MS;
/// The age of an entry without a countersignature at which the observation fails.
const OVERDUE_MS: u64 = HOUR_MS;
/// The number of requests to one node of a witness, which may have signed a later checkpoint meanwhile.
const ATTEMPTS_MAX: usize = 3;
/// The maximum number of new entries that are searched for an entry that needs a countersignature. If there are more
/// new entries than this, a countersignature is requested regardless of their kind.
const SEARCHED_MAX: u64 = 4_096;

pub(super) enum CountersignError {
    /// The witness, or a group of this node, does not respond.
    Unavailable,
    Refused(String),
}

/// Runs until the node stops. Acts only while this node leads the home group, and the probes are set up.
pub async fn run(node: Arc<Node>) {
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        if node.has_probes()
            && node.home_group().group.is_leader()
            && let Some(finding) = run_round(&node, DELAY_MS).await
            && let Err(error) = node.store_observation(OBSERVATION_NAME, &node.region.name, finding).await
        {
            tracing::warn!(%error, "the state of countersignatures could not be stored; retrying in a minute");
        }
    }
}

/// Has each log countersigned whose oldest unsigned entry is at least `delay_ms` old. Returns the finding; `None` if
/// there is no other region, or one is unavailable and nothing is overdue yet.
pub async fn run_round(node: &Arc<Node>, delay_ms: u64) -> Option<Result<String, String>> {
    let mut up_to_date = Vec::new();
    let mut errors = Vec::new();
    let mut is_pending = false;
    for witness in witness_regions(node) {
        match bring_up_to_date(node, &witness, delay_ms).await {
            Ok(true) => up_to_date.push(witness.name.clone()),
            Ok(false) => is_pending = true,
            Err(error) => errors.push(error),
        }
    }
    if !errors.is_empty() {
        return Some(Err(errors.join("; ")));
    }
    (!is_pending && !up_to_date.is_empty())
        .then(|| Ok(format!("its audit logs are countersigned by {}", up_to_date.join(", "))))
}

/// Returns the other regions that serve.
pub(super) fn witness_regions(node: &Node) -> Vec<Region> {
    let topology = node.topology();
    let is_witness = |region: &&Region| region.id != node.region.id && topology.is_serving(region.id);
    topology.cluster.regions.iter().filter(is_witness).cloned().collect()
}

/// Returns whether a witness has countersigned all that is due, or an error if it refuses or is overdue.
async fn bring_up_to_date(node: &Arc<Node>, witness: &Region, delay_ms: u64) -> Result<bool, String> {
    let now_ms = node.world.clock.wall_ms();
    let name = &witness.name;
    let groups: Vec<GroupId> = node.data_groups.keys().copied().chain([GroupId::CONTROL]).collect();
    let mut is_available = true;
    for group in groups {
        let age_ms = match last_signed(node, group, witness) {
            // A log that was never countersigned is due at once, and has no evidence until then.
            None => delay_ms,
            Some(last) => match oldest_unsigned_ms(node, group, &last).await {
                Ok(Some(since_ms)) => now_ms.saturating_sub(since_ms),
                Ok(None) => continue,
                Err(_) => return Err("an audit log cannot be read".into()),
            },
        };
        if is_available && age_ms >= delay_ms {
            match request_countersignature(node, group, witness).await {
                Ok(_) => continue,
                Err(CountersignError::Unavailable) => is_available = false,
                Err(CountersignError::Refused(reason)) => {
                    return Err(format!("{name} refuses log {}: {reason}", group.get()));
                }
            }
        }
        if age_ms >= OVERDUE_MS {
            return Err(format!("{name} cannot be reached, and a countersignature is overdue"));
        }
    }
    Ok(is_available)
}

/// Returns the checkpoint that a witness has signed last in the current history, as far as this node knows.
fn last_signed(node: &Node, group: GroupId, witness: &Region) -> Option<CountersignedCheckpoint> {
    let stored = node.json_record::<CountersignedCheckpoint>(
        COUNTERSIGNATURES,
        &record_key(&node.region.name, group, &witness.name),
    );
    stored
        .ok()
        .flatten()
        .map(|(_, last)| last)
        .filter(|last| Some(last.history) == current_history(node, node.region.id))
}

/// Returns the time of the oldest entry that needs a countersignature; 0 if the log differs from what was signed.
async fn oldest_unsigned_ms(
    node: &Arc<Node>,
    group: GroupId,
    last: &CountersignedCheckpoint,
) -> ApiResult<Option<u64>> {
    let log = AuditLogReader::open(node, group, Freshness::Applied).await?;
    if last.is_disputed || !log.starts_with(last.size, &last.root).await? {
        return Ok(Some(0));
    }
    let limit = last.size.max(log.first_index) + SEARCHED_MAX;
    let own_resource_prefix = format!("observations/{OBSERVATION_NAME}/");
    log.find_map(last.size..limit + 1, |index, leaf| {
        let Ok(entry) = AuditEvent::decode(leaf) else { return Some(0) };
        let is_own = matches!(entry.action, Action::AuditCountersign | Action::AuditAnchor)
            || entry.action == Action::ControlObserve
                && entry.resource.is_some_and(|name| name.starts_with(&own_resource_prefix));
        (!is_own || index == limit).then_some(entry.time_ms)
    })
    .await
}

/// Opens a log with all entries that its group has committed by now.
pub(super) async fn open_current(node: &Arc<Node>, group: GroupId) -> Option<AuditLogReader> {
    AuditLogReader::open(node, group, Freshness::Committed).await.ok()
}

/// Has a witness countersign a log's current checkpoint. Returns the log at that size, and the note.
pub(super) async fn request_countersignature(
    node: &Arc<Node>,
    group: GroupId,
    witness: &Region,
) -> Result<(AuditLogReader, String), CountersignError> {
    // A node that has not learned of its region's restore yet would present the restored log as a fork.
    node.confirmed_now_ms().await.ok_or(CountersignError::Unavailable)?;
    let mut previous_size = last_signed(node, group, witness).map_or(0, |last| last.size);
    for member in &witness.nodes {
        for _ in 0..ATTEMPTS_MAX {
            // Opened after the previous size is known, so that a lagging replica is not mistaken for a rollback.
            let log = open_current(node, group).await.ok_or(CountersignError::Unavailable)?;
            let request =
                build_request(node, group, &log, previous_size).await.map_err(|_| CountersignError::Unavailable)?;
            match node.call(member.id, &request).await.ok() {
                Some(CountersignResponse::Signed(note)) => return Ok((log, note)),
                Some(CountersignResponse::SizeMismatch(size)) => previous_size = size,
                Some(CountersignResponse::Refused(reason)) => return Err(CountersignError::Refused(reason)),
                None => break,
            }
        }
    }
    Err(CountersignError::Unavailable)
}

async fn build_request(
    node: &Node,
    group: GroupId,
    log: &AuditLogReader,
    previous_size: u64,
) -> ApiResult<CountersignRequest> {
    // A log that has shrunk has no proof. It is presented all the same, so that the witness raises the alert.
    let proof = if previous_size <= log.size { log.consistency_proof(previous_size).await? } else { Vec::new() };
    Ok(CountersignRequest {
        group,
        history: current_history(node, node.region.id).ok_or_else(starting_problem)?,
        key: cosigner_key(node)?.to_string(),
        checkpoint: log.signed_checkpoint(&node.audit_signer())?,
        previous_size,
        proof,
    })
}
