//! Makes bundles of evidence: writes the content, commits to it in the audit log, and has that countersigned.
//!
//! `audit::evidence` has the format and its verification.

use super::countersign::{open_current, request_countersignature, witness_regions};
use super::report_data::ReportData;
use api::ApiResult;
use api::problem::{Problem, UnavailableReason};
use api::types::Requester;
use audit::AuditEvent;
use audit::evidence::{BUNDLE_FORMAT, EvidenceBundle, EvidenceScope, InclusionProof, commitment};
use iam::audit::reader::AuditLogReader;
use machine::control::ControlState;
use machine::draft::AuditDraft;
use model::register::RegisterEntry;
use model::{GroupId, Tenant, TenantId, UserId};
use replica::Node;
use replica::audit_log::holder::Freshness;
use replica::problems::{RETRY_AFTER, internal_problem};
use serde_json::value::RawValue;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;

/// The kinds of entries that identify data subjects. A bundle is handed on, so it has none of them.
const DATA_SUBJECT_KINDS: [&str; 2] = ["request", model::register::kind::RESTRICTION];
/// The time that an export waits for a witness. After it, the bundle lacks that countersignature.
const WITNESS_TIMEOUT: Duration = Duration::from_secs(12);

/// Returns the JSON that is hashed. Of the platform's register, a tenant's bundle has only what its report shows.
/// The same holds for a tenant's register if the `reader` is the platform.
pub(super) fn bundle_content(
    node: &Node,
    reader: TenantId,
    tenant: Option<&Tenant>,
    data: &ReportData,
) -> ApiResult<String> {
    let control = node.control();
    let owner = tenant.map_or(TenantId::PLATFORM, |tenant| tenant.id);
    let register = control.register(owner);
    let included: Vec<&Arc<RegisterEntry>> =
        register.entries().filter(|entry| !DATA_SUBJECT_KINDS.contains(&entry.content.kind.as_str())).collect();
    let subject = EvidenceScope {
        cluster: node.cluster().name.clone(),
        regions: node.cluster().regions.iter().map(|region| region.name.clone()).collect(),
        tenant: tenant.map(|tenant| tenant.name.clone()),
        from_ms: data.period_ms.start,
        until_ms: data.period_ms.end,
        sample: data.assessment.sample || included.iter().any(|entry| entry.is_open() && entry.content.is_sample),
    };

    let entries =
        (reader == owner).then(|| included.into_iter().map(|item| entry_json(&control, item)).collect::<Vec<_>>());
    let mut observations = node.observations()?;
    observations.retain(|item| item.name != siem::incidents::readiness::SILENCED_OBSERVATION);
    observations.retain(|item| tenant.is_none() || !crate::catalogue::CONFIDENTIAL_OBSERVATIONS.contains(&&*item.name));
    let mut content = json!(data);
    content["subject"] = json!(subject);
    content["entries"] = json!(entries);
    content["observations"] = json!(observations);
    Ok(format!("{content:#}"))
}

fn entry_json(control: &ControlState, entry: &RegisterEntry) -> Value {
    let login = |user: Option<UserId>| control.users.get(&user?).map(|account| account.login.as_str().to_owned());
    let acknowledged: Value =
        entry.acknowledged.iter().filter_map(|(user, at_ms)| Some((login(Some(*user))?, *at_ms))).collect();
    json!({"content": entry.content, "version": entry.version, "created_ms": entry.created_ms,
        "changed_ms": entry.changed_ms, "closed_ms": entry.closed_ms, "by": login(entry.by),
        "approved_by": login(entry.approved_by), "evidence": entry.evidence, "acknowledged_ms": acknowledged})
}

/// Writes the hash of the content to the audit log, and returns the bundle.
pub(super) async fn seal_bundle(
    node: &Arc<Node>,
    requester: &Requester,
    tenant: Option<&Tenant>,
    content: String,
) -> ApiResult<Vec<u8>> {
    let content =
        RawValue::from_string(content).map_err(|error| internal_problem("the content is not JSON", &error))?;
    let session_tenant = requester.session.tenant();
    let hash = commitment(&content);
    let group = node.tenant_group_id(session_tenant);
    let size_before = AuditLogReader::open(node, group, Freshness::Applied).await?.size;
    let mut draft = AuditDraft {
        resource: Some("controls/exports/evidence".into()),
        fields: vec![hash.clone()],
        ..node.caller_draft(requester, audit::Action::AuditEvidence)
    };
    if let Some(tenant) = tenant {
        draft.tenant = Some(tenant.name.clone());
    }
    let request_id = draft.request_id.clone();
    node.write_audit(session_tenant, draft).await?;
    let lagging_error =
        || Problem::unavailable(UnavailableReason::Timeout, "this node lags behind its region: retry", RETRY_AFTER);
    let log = open_current(node, group).await.ok_or_else(lagging_error)?;
    let search = log.find_map(size_before..log.size, |index, leaf| {
        let text = std::str::from_utf8(leaf).ok().filter(|text| text.contains(&hash))?;
        let entry = AuditEvent::decode(leaf).ok()?;
        (entry.action == audit::Action::AuditEvidence && entry.request_id == request_id)
            .then(|| (index, text.to_owned()))
    });
    let (index, leaf) = search.await?.ok_or_else(lagging_error)?;
    let mut proofs = countersigned_proofs(node, group, index).await?;
    if proofs.is_empty() {
        let hashes = log.inclusion_proof(index).await?;
        proofs.push(InclusionProof { checkpoint: log.signed_checkpoint(&node.audit_signer())?, hashes });
    }
    Ok(EvidenceBundle { format: BUNDLE_FORMAT.into(), content, leaf, index, proofs }.encode())
}

/// Returns a proof of an entry for each witness that signs in time.
async fn countersigned_proofs(node: &Arc<Node>, group: GroupId, index: u64) -> ApiResult<Vec<InclusionProof>> {
    let witnesses = witness_regions(node);
    let mut requests = Vec::new();
    for witness in &witnesses {
        requests.push(tokio::time::timeout(WITNESS_TIMEOUT, request_countersignature(node, group, witness)));
    }
    let mut proofs = Vec::new();
    for response in futures::future::join_all(requests).await {
        if let Ok(Ok((log, checkpoint))) = response {
            proofs.push(InclusionProof { checkpoint, hashes: log.inclusion_proof(index).await? });
        }
    }
    Ok(proofs)
}
