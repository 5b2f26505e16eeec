//! Rotations of the session key and of audit keys.

use super::submit::{RESOURCE, submit};
use crate::manager::Manager;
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
const ANNOUNCED_MS: u64 = 30_000;
/// The time for which the sessions of a replaced key stay valid: longer than any session.
const OVERLAP_MS: u64 = 25 * HOUR_MS;

/// Asks a node for the public keys of its region's configured audit key, and of the one derived with this salt.
#[derive(Serialize, Deserialize)]
struct Verifiers(RedactedString);

impl Call for Verifiers {
    const NAME: &'static str = "trust.verifiers";
    const CROSSES_REGIONS: bool = true;
    type Response = [String; 2];
}

pub(super) fn register(calls: &mut CallRegistry, node: &Arc<Node>) {
    calls.register(node, |node, _: Peer, Verifiers(salt)| async move {
        let public = |key: &SigningKey| {
            let named = CosignerKey::new(&node.cluster().name, &node.region.name, key.verifying_key());
            named.ok().map(|named| named.to_string())
        };
        Some([public(&node.audit_key)?, public(&node.derived_audit_key(&salt.0))?])
    });
}

pub(super) async fn rotate_session_key(manager: &Manager, who: &Requester, request: &NewSessionKey) -> ApiResult<()> {
    let node = &manager.node;
    let key = SessionKey::generate(node.control().next_session_key_id(), &*node.world.entropy);
    let id = key.id.get();
    let (change, effect) = match request.end_sessions {
        true => (SecretChange::ReplaceSessionKeys(key), "replace the session key, and end all sessions"),
        false => (SecretChange::AnnounceSessionKey(key), "replace the session key"),
    };
    let draft = node.caller_draft(who, audit::Action::SessionKeyRotate);
    let draft = with_resource_and_values(draft, RESOURCE.into(), &json!({"change": effect, "key": id}));
    submit(manager, change, vec![effect.into()], draft).await
}

/// Lets an announced session key sign, and ends older keys, when the time has come.
pub(super) async fn advance(manager: &Manager) -> ApiResult<()> {
    let control = manager.node.control();
    let now_ms = manager.node.world.clock.wall_ms();
    let (change, text) = match (&control.secrets.announced_key, control.session_keys.as_slice()) {
        (Some((key, at_ms)), _) if now_ms >= at_ms + ANNOUNCED_MS => {
            (SecretChange::UseSessionKey(key.id), format!("key {} signs", key.id.get()))
        }
        (None, [_, .., newest]) if now_ms >= control.secrets.signs_since_ms + OVERLAP_MS => {
            (SecretChange::EndOlderSessions(newest.id), format!("the keys before {} have ended", newest.id.get()))
        }
        _ => return Ok(()),
    };
    let draft = manager.system_draft(audit::Action::SessionKeyRotate, RESOURCE.into(), &text);
    submit(manager, change, Vec::new(), draft).await
}

pub(super) async fn rotate_audit_key(manager: &Manager, who: &Requester, request: &NewAuditKey) -> ApiResult<()> {
    let node = &manager.node;
    let name = &request.region;
    let region = node.cluster().region_by_name(name).map(|region| region.id).ok_or(Problem::not_found("region"))?;
    let salt = RedactedString(hex::encode(Secret::generate(&*node.world.entropy).as_bytes()));
    let silent =
        || Problem::unavailable(UnavailableReason::Timeout, format!("no node of {name} responds"), RETRY_AFTER);
    let verifiers =
        node.call_region(region, node.home_group_id(), &Verifiers(salt.clone())).await.ok_or_else(silent)?;
    let draft = node.caller_draft(who, audit::Action::AuditKeyRotate);
    let draft = with_resource_and_values(draft, format!("regions/{name}"), &json!({"key": verifiers[1]}));
    let effects = vec![format!("replace the audit key of region {name}")];
    submit(manager, SecretChange::ReplaceAuditKey { region, salt, verifiers }, effects, draft).await
}
