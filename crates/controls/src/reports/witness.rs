//! A region as the witness of the other regions' audit logs, in the manner of C2SP tlog-witness.
//!
//! Invariant: a witness countersigns only a checkpoint that continues the last one that it signed, unless the control
//! plane knows that the log's region has started a new history.

use api::ApiResult;
use audit::checkpoint::{CosignerKey, Note, cosign};
use audit::proof::verify_consistency;
use audit::{Checkpoint, Hash};
use iam::audit::reader::log_origin;
use machine::command::WriteCondition;
use machine::control::platform::COUNTERSIGNATURES;
use machine::draft::AuditDraft;
use model::cluster::Region;
use model::duration::SECOND_MS;
use model::{GroupId, RegionId, TenantId};
use replica::Node;
use replica::audit_log::record::platform_draft;
use replica::call::Call;
use replica::problems::internal_problem;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The timeline of the cluster and the incarnation of a region. A restore or a new start changes one of them.
pub type HistoryId = (u64, u16);

#[derive(Serialize, Deserialize)]
pub struct CountersignRequest {
    pub group: GroupId,
    pub history: HistoryId,
    /// The public audit key of the sender, whose certificate says which region it is of.
    pub key: String,
    pub checkpoint: String,
    /// The size that the witness is believed to have signed last.
    pub previous_size: u64,
    /// The proof that the checkpoint continues that size.
    pub proof: Vec<Hash>,
}

/// New variants go last.
#[derive(Serialize, Deserialize)]
pub enum CountersignResponse {
    /// The checkpoint with the countersignature.
    Signed(String),
    /// The witness has signed this size last, and needs a proof from it.
    SizeMismatch(u64),
    /// The witness will not sign, for this reason.
    Refused(String),
}

/// The checkpoint of a log that a witness has signed last. Only that witness writes it; all regions have it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct CountersignedCheckpoint {
    pub history: HistoryId,
    pub size: u64,
    pub root: Hash,
    /// The checkpoint with both signatures.
    pub note: String,
    /// Whether a later checkpoint was refused, and the alert is raised.
    pub is_disputed: bool,
}

impl Call for CountersignRequest {
    const NAME: &'static str = "audit.countersign";
    const TIMEOUT: Duration = Duration::from_secs(3);
    const CROSSES_REGIONS: bool = true;
    type Response = CountersignResponse;
}

/// Returns the current history of a region, or `None` if it is not in the cluster.
pub(super) fn current_history(node: &Node, region: RegionId) -> Option<HistoryId> {
    let control = node.control();
    let cluster = node.cluster();
    Some((control.timeline.id(), control.incarnation(cluster.region(region)?)))
}

/// Returns the key of a [`CountersignedCheckpoint`], from the names of both regions.
pub(super) fn record_key(region: &str, group: GroupId, witness: &str) -> String {
    format!("{region}-{}/{witness}", group.get())
}

/// Returns the public audit key of this node's region.
pub(super) fn cosigner_key(node: &Node) -> ApiResult<CosignerKey> {
    CosignerKey::new(&node.cluster().name, &node.region.name, node.audit_signer().verifying_key())
        .map_err(|error| internal_problem("region name is invalid for a cosigner key", &error))
}

/// Responds to the request of another region. Returns `None` if it is malformed, or cannot be decided now.
pub async fn handle_request(node: &Node, from: RegionId, request: CountersignRequest) -> Option<CountersignResponse> {
    let cluster = node.cluster();
    let region = cluster.region(from).filter(|region| region.id != node.region.id)?;
    let is_log = request.group == GroupId::CONTROL || node.data_groups.contains_key(&request.group);
    if !is_log || Some(request.history) != current_history(node, from) {
        return None;
    }
    let key: CosignerKey = request.key.parse().ok()?;
    if key.is_same_key(&cosigner_key(node).ok()?) {
        return Some(CountersignResponse::Refused("both regions have the same audit key".into()));
    }
    let log_key = key.to_log_key(&log_origin(&node.cluster().name, &region.name, request.group)).ok()?;
    let checkpoint = Checkpoint::open(&request.checkpoint, &log_key).ok()?;
    sign_or_refuse(node, region, &request, &checkpoint).await.ok()
}

async fn sign_or_refuse(
    node: &Node,
    region: &Region,
    request: &CountersignRequest,
    checkpoint: &Checkpoint,
) -> ApiResult<CountersignResponse> {
    let key = record_key(&region.name, request.group, &node.region.name);
    let (version, last) = node.json_record::<CountersignedCheckpoint>(COUNTERSIGNATURES, &key)?.unzip();
    // With this precondition, two nodes of the region cannot sign two continuations of one checkpoint.
    let precondition = version.map_or(WriteCondition::Absent, |version| WriteCondition::AtVersion(vec![version]));
    let resource = format!("audit/{}-{}", region.name, request.group.get());
    let audit_draft = |action| AuditDraft { user: None, ..platform_draft(node, action, resource.clone()) };
    let last = last.filter(|last| last.history == request.history);
    let signed_size = last.as_ref().map_or(0, |last| last.size);
    if request.previous_size != signed_size {
        return Ok(CountersignResponse::SizeMismatch(signed_size));
    }
    if let Some(last) = last
        && let Some(reason) = find_inconsistency(&last, checkpoint, &request.proof)
    {
        if !last.is_disputed {
            // The alert comes first: it may be raised twice, but never be lost.
            let alert = AuditDraft { refused: Some(reason.clone()), ..audit_draft(audit::Action::AuditVerify) };
            node.write_audit(TenantId::PLATFORM, alert).await?;
            let disputed = CountersignedCheckpoint { is_disputed: true, ..last };
            let refusal = AuditDraft { refused: Some(reason.clone()), ..audit_draft(audit::Action::AuditCountersign) };
            node.store_json(COUNTERSIGNATURES, key, precondition, &disputed, refusal).await?;
        }
        return Ok(CountersignResponse::Refused(reason));
    }
    let note = Note::parse(&request.checkpoint)
        .map_err(|error| internal_problem("cannot parse verified checkpoint", &error))?;
    let note =
        cosign(note, &cosigner_key(node)?, &node.audit_signer(), node.world.clock.wall_ms() / SECOND_MS).to_string();
    let history = request.history;
    let size = checkpoint.size;
    let root = checkpoint.root;
    let signed = CountersignedCheckpoint { history, size, root, note, is_disputed: false };
    node.store_json(COUNTERSIGNATURES, key, precondition, &signed, audit_draft(audit::Action::AuditCountersign))
        .await?;
    Ok(CountersignResponse::Signed(signed.note))
}

/// Returns the reason why a checkpoint does not continue the last one that was signed.
fn find_inconsistency(last: &CountersignedCheckpoint, checkpoint: &Checkpoint, proof: &[Hash]) -> Option<String> {
    let CountersignedCheckpoint { size, root, .. } = last;
    if checkpoint.size < *size {
        return Some(format!("rollback: the log has fewer than the {size} entries that were countersigned"));
    }
    let is_continued = verify_consistency(*size, root, checkpoint.size, &checkpoint.root, proof).is_ok();
    (!is_continued).then(|| format!("fork: the log does not begin with the {size} entries that were countersigned"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use audit::merkle::{leaf_hash, node_hash};

    #[test]
    fn witness_detects_audit_log_forks_and_rollbacks() {
        let [first, second, other] = [b"a", b"b", b"c"].map(|leaf| leaf_hash(leaf));
        let last =
            CountersignedCheckpoint { history: (0, 0), size: 1, root: first, note: String::new(), is_disputed: false };
        let rejection_kind = |size, root, proof: &[Hash]| {
            let reason = find_inconsistency(&last, &Checkpoint::new("log", size, root), proof);
            reason.map(|reason| reason.split(':').next().unwrap().to_owned())
        };
        assert_eq!(rejection_kind(1, first, &[]), None);
        assert_eq!(rejection_kind(2, node_hash(&first, &second), &[second]), None);
        assert_eq!(rejection_kind(2, node_hash(&other, &second), &[second]).as_deref(), Some("fork"));
        assert_eq!(rejection_kind(1, other, &[]).as_deref(), Some("fork"));
        assert_eq!(rejection_kind(0, other, &[]).as_deref(), Some("rollback"));
    }
}
