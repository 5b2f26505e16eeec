//! Adds and rotates secrets: the keys of online authorities, session keys, and audit keys.

pub use super::secret_state::{AuditKeys, ClusterSecrets, RedactedString};

use super::state::{ControlOutcome, ControlState};
use super::topology::{self, TopologyUpdate};
use crate::compat::{FeatureVersion, since};
use crate::keys;
use crate::view::StateView;
use identity::token::KEYS_MAX;
use identity::{KeyId, SessionKey};
use model::RegionId;
use model::codec::encode;
use model::topology::Fingerprint;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

const SECRETS_KEY: &[u8] = b"S";
const SIGNATURES_KEY: &[u8] = b"O";

/// A change of secrets, with its description.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SecretCommand {
    pub change: SecretChange,
    /// A person's request in words, for a second person. It is the same in each repetition, unlike the new secret.
    pub effects: Vec<String>,
}

/// A change of the cluster's secrets. New variants go last.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum SecretChange {
    /// Stores the key of an authority, together with the topology that lists it. Without one, the adoption follows.
    AddAuthority { key: Fingerprint, private: RedactedString, update: Option<TopologyUpdate> },
    /// Lets a session key verify, before it signs.
    AnnounceSessionKey(SessionKey),
    /// Lets the announced key sign.
    UseSessionKey(KeyId),
    /// Ends the sessions of all keys but this one, which signs.
    EndOlderSessions(KeyId),
    /// Lets a session key sign at once, and ends all sessions.
    ReplaceSessionKeys(SessionKey),
    /// Gives a region a new audit key. `verifiers` has the public keys of its configuration and of the new one.
    ReplaceAuditKey { region: RegionId, salt: RedactedString, verifiers: [String; 2] },
    /// Replaces [`ControlState::signatures`].
    ReplaceSignatures(BTreeMap<Fingerprint, String>),
}

impl ControlState {
    /// Returns the id for a new session key.
    pub fn next_session_key_id(&self) -> KeyId {
        let newest = self.secrets.announced_key.as_ref().map(|(key, _)| key).or(self.session_keys.last());
        newest.map_or(KeyId::FIRST, |key| key.id.next())
    }
}

pub(super) fn apply_change(
    control: &mut ControlState,
    view: &mut StateView,
    change: SecretChange,
    (feature_version, now_ms): (FeatureVersion, u64),
) -> ControlOutcome {
    if feature_version < since::AUTHORITY_SIGNATURES && matches!(change, SecretChange::ReplaceSignatures(_)) {
        return ControlOutcome::Invalid("this requires all nodes of the cluster to be upgraded".into());
    }
    let mut secrets = ClusterSecrets::clone(&control.secrets);
    match change {
        SecretChange::AddAuthority { key, private, update } => {
            if let Some(update) = update {
                let outcome = topology::replace(control, view, update, now_ms);
                if outcome != ControlOutcome::Done {
                    return outcome;
                }
                // No adoption can follow any more, so a key that the topology lacks is never needed.
                secrets.authorities.retain(|key, _| control.topology.trust.online.iter().any(|root| root.key == *key));
            }
            secrets.authorities.insert(key, private);
        }
        SecretChange::AnnounceSessionKey(key) | SecretChange::ReplaceSessionKeys(key)
            if key.id != control.next_session_key_id() =>
        {
            return ControlOutcome::Exists;
        }
        SecretChange::AnnounceSessionKey(_)
            if secrets.announced_key.is_some() || control.session_keys.len() >= KEYS_MAX =>
        {
            let reason = "earlier rotations of the session key are not over: wait, or end all sessions";
            return ControlOutcome::Invalid(reason.into());
        }
        SecretChange::AnnounceSessionKey(key) => secrets.announced_key = Some((key, now_ms)),
        SecretChange::UseSessionKey(id) => {
            let Some((key, _)) = secrets.announced_key.take_if(|(key, _)| key.id == id) else {
                return ControlOutcome::Exists;
            };
            activate_key(control, view, key);
            secrets.signs_since_ms = now_ms;
        }
        SecretChange::EndOlderSessions(id) if control.session_keys.last().is_none_or(|key| key.id != id) => {
            return ControlOutcome::Exists;
        }
        SecretChange::EndOlderSessions(_) => retire_older_keys(control, view, &mut secrets),
        SecretChange::ReplaceSessionKeys(key) => {
            activate_key(control, view, key);
            retire_older_keys(control, view, &mut secrets);
            secrets.announced_key = None;
            secrets.signs_since_ms = now_ms;
        }
        SecretChange::ReplaceAuditKey { region, salt, verifiers: [configured, new] } => {
            let mut verifiers =
                secrets.audit_keys.remove(&region).map_or_else(|| vec![configured], |old| old.verifiers);
            verifiers.push(new);
            secrets.audit_keys.insert(region, AuditKeys { salt, verifiers });
        }
        SecretChange::ReplaceSignatures(signatures) => {
            view.put(keys::DATA, SIGNATURES_KEY, encode(&signatures));
            control.signatures = Arc::new(signatures);
        }
    }
    view.put(keys::DATA, SECRETS_KEY, encode(&secrets));
    control.secrets = Arc::new(secrets);
    ControlOutcome::Done
}

/// Returns the row of a session key. Rows sort as the ids do, and the first key has row 0.
fn row_key(id: KeyId) -> Vec<u8> {
    [b"k".as_slice(), &u64::from(id.get().saturating_sub(KeyId::FIRST.get())).to_be_bytes()].concat()
}

fn activate_key(control: &mut ControlState, view: &mut StateView, key: SessionKey) {
    view.put(keys::DATA, row_key(key.id), encode(&key));
    control.session_keys.push(key);
}

fn retire_older_keys(control: &mut ControlState, view: &mut StateView, secrets: &mut ClusterSecrets) {
    let older_count = control.session_keys.len().saturating_sub(1);
    for key in control.session_keys.drain(..older_count) {
        view.delete(keys::DATA, row_key(key.id));
        secrets.retired_keys.push(key);
    }
    let excess = secrets.retired_keys.len().saturating_sub(KEYS_MAX);
    secrets.retired_keys.drain(..excess);
}

/// Gives a restored control plane the audit keys of the last backup, so that no replaced one signs again. The state of
/// the session keys is reset.
pub(super) fn carry_over(control: &ControlState, view: &mut StateView, latest: &ControlState) {
    let mut authorities = control.secrets.authorities.clone();
    authorities.extend(latest.secrets.authorities.clone());
    let secrets =
        ClusterSecrets { authorities, audit_keys: latest.secrets.audit_keys.clone(), ..ClusterSecrets::default() };
    if secrets != *control.secrets {
        view.put(keys::DATA, SECRETS_KEY, encode(&secrets));
    }
}
