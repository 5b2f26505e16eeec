//! Rotations of the session key and of audit keys.

use super::submit::{RESOURCE, submit_secret_change};
use crate::service::TopologyService;
use crate::types::{NewAuditKey, NewSessionKey};
use api::types::Requester;
use api::{ApiResult, Problem, UnavailableReason};
use audit::checkpoint::CosignerKey;
use identity::SessionKey;
use keyring::{Secret, SigningKey};
use machine::control::secrets::{RedactedString, SecretChange};
use model::duration::HOUR_MS;
use replica::Node;
use replica::audit_log::record::with_resource_and_values;
use replica::call::{Call, CallRegistry};
use replica::problems::RETRY_AFTER;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::sync::Arc;
use transport::Peer;

/// The time that nodes get to learn a session key before it signs.
const ANNOUNCE_PERIOD_MS: u64 = 30_000;
/// The time for which the sessions of a replaced key stay valid: longer than any session.
const OVERLAP_MS: u64 = 25 * HOUR_MS;

/// Asks a node for the public keys of its region's configured audit key, and of the one derived with this salt.
#[derive(Serialize, Deserialize)]
struct GetAuditVerifiers(RedactedString);

impl Call for GetAuditVerifiers {
    const NAME: &'static str = "trust.verifiers";
    const CROSSES_REGIONS: bool = true;
    type Response = [String; 2];
}

pub(super) fn register(calls: &mut CallRegistry, node: &Arc<Node>) {
    calls.register(node, |node, _: Peer, GetAuditVerifiers(salt)| async move {
        let public = |key: &SigningKey| {
            let cosigner_key = CosignerKey::new(&node.cluster().name, &node.region.name, key.verifying_key());
            cosigner_key.ok().map(|cosigner_key| cosigner_key.to_string())
        };
        Some([public(&node.audit_key)?, public(&node.derived_audit_key(&salt.0))?])
    });
}

pub(super) async fn rotate_session_key(
    service: &TopologyService,
    requester: &Requester,
    request: &NewSessionKey,
) -> ApiResult<()> {
    let node = &service.node;
    let key = SessionKey::generate(node.control().next_session_key_id(), &*node.world.entropy);
    let id = key.id.get();
    let (change, effect) = match request.end_sessions {
        true => (SecretChange::ReplaceSessionKeys(key), "replace the session key, and end all sessions"),
        false => (SecretChange::AnnounceSessionKey(key), "replace the session key"),
    };
    let draft = node.caller_draft(requester, audit::Action::SessionKeyRotate);
    let draft = with_resource_and_values(draft, RESOURCE.into(), &json!({"change": effect, "key": id}));
    submit_secret_change(service, change, vec![effect.into()], draft).await
}

/// Lets an announced session key sign, and ends older keys, when the time has come.
pub(super) async fn advance(service: &TopologyService) -> ApiResult<()> {
    let control = service.node.control();
    let now_ms = service.node.world.clock.wall_ms();
    let (change, text) = match (&control.secrets.announced_key, control.session_keys.as_slice()) {
        (Some((key, at_ms)), _) if now_ms >= at_ms + ANNOUNCE_PERIOD_MS => {
            (SecretChange::UseSessionKey(key.id), format!("key {} signs", key.id.get()))
        }
        (None, [_, .., newest]) if now_ms >= control.secrets.signs_since_ms + OVERLAP_MS => {
            (SecretChange::EndOlderSessions(newest.id), format!("the keys before {} have ended", newest.id.get()))
        }
        _ => return Ok(()),
    };
    let draft = service.system_draft(audit::Action::SessionKeyRotate, RESOURCE.into(), &text);
    submit_secret_change(service, change, Vec::new(), draft).await
}

pub(super) async fn rotate_audit_key(
    service: &TopologyService,
    requester: &Requester,
    request: &NewAuditKey,
) -> ApiResult<()> {
    let node = &service.node;
    let name = &request.region;
    let region = node.cluster().region_by_name(name).map(|region| region.id).ok_or(Problem::not_found("region"))?;
    let salt = RedactedString(hex::encode(Secret::generate(&*node.world.entropy).as_bytes()));
    let no_response =
        || Problem::unavailable(UnavailableReason::Timeout, format!("no node of {name} responds"), RETRY_AFTER);
    let verifiers = node
        .call_region(region, node.home_group_id(), &GetAuditVerifiers(salt.clone()))
        .await
        .ok_or_else(no_response)?;
    let draft = node.caller_draft(requester, audit::Action::AuditKeyRotate);
    let draft = with_resource_and_values(draft, format!("regions/{name}"), &json!({"key": verifiers[1]}));
    let effects = vec![format!("replace the audit key of region {name}")];
    submit_secret_change(service, SecretChange::ReplaceAuditKey { region, salt, verifiers }, effects, draft).await
}
