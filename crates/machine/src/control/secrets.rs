//! Adds and rotates secrets: the keys of online authorities, session keys, and audit keys.

pub use super::secret_state::{AuditKeys, Hidden, Secrets};

use super::state::{Control, ControlOutcome};
use super::topology::{self, Update};
use crate::compat::{Edition, since};
use crate::keys;
use crate::view::View;
use identity::token::KEYS_MAX;
use identity::{KeyId, SessionKey};
use model::RegionId;
use model::codec::encode;
use model::topology::Fingerprint;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

const ROW: &[u8] = b"S";
const SIGNATURES_ROW: &[u8] = b"O";

/// A change of secrets, with its description.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Order {
    pub change: SecretChange,
    /// A person's request in words, for a second person. It is the same in each repetition, unlike the new secret.
    pub effects: Vec<String>,
}

/// A change of the cluster's secrets. New variants go last.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum SecretChange {
    /// Stores the key of an authority, together with the topology that lists it. Without one, the adoption follows.
    AddAuthority { key: Fingerprint, private: Hidden, update: Option<Update> },
    /// Lets a session key verify, before it signs.
    AnnounceSessionKey(SessionKey),
    /// Lets the announced key sign.
    UseSessionKey(KeyId),
    /// Ends the sessions of all keys but this one, which signs.
    EndOlderSessions(KeyId),
    /// Lets a session key sign at once, and ends all sessions.
    ReplaceSessionKeys(SessionKey),
    /// Gives a region a new audit key. `verifiers` has the public keys of its configuration and of the new one.
    ReplaceAuditKey { region: RegionId, salt: Hidden, verifiers: [String; 2] },
    /// Replaces [`Control::signatures`].
    ReplaceSignatures(BTreeMap<Fingerprint, String>),
}

impl Control {
    /// Returns the id for a new session key.
    pub fn next_session_key(&self) -> KeyId {
        let newest = self.secrets.announced.as_ref().map(|(key, _)| key).or(self.keys.last());
        newest.map_or(KeyId::FIRST, |key| key.id.next())
    }
}

pub(super) fn change(
    control: &mut Control,
    view: &mut View,
    change: SecretChange,
    (edition, now_ms): (Edition, u64),
) -> ControlOutcome {
    if edition < since::SIGNATURES && matches!(change, SecretChange::ReplaceSignatures(_)) {
        return ControlOutcome::Invalid("this requires all nodes of the cluster to be upgraded".into());
    }
    let mut secrets = Secrets::clone(&control.secrets);
    match change {
        SecretChange::AddAuthority { key, private, update } => {
            if let Some(update) = update {
                let outcome = topology::replace(control, view, update, now_ms);
                if outcome != ControlOutcome::Noted {
                    return outcome;
                }
                // No adoption can follow any more, so a key that the topology lacks is never needed.
                secrets.authorities.retain(|key, _| control.topology.trust.online.iter().any(|root| root.key == *key));
            }
            secrets.authorities.insert(key, private);
        }
        SecretChange::AnnounceSessionKey(key) | SecretChange::ReplaceSessionKeys(key)
            if key.id != control.next_session_key() =>
        {
            return ControlOutcome::Exists;
        }
        SecretChange::AnnounceSessionKey(_) if secrets.announced.is_some() || control.keys.len() >= KEYS_MAX => {
            let why = "earlier rotations of the session key are not over: wait, or end all sessions";
            return ControlOutcome::Invalid(why.into());
        }
        SecretChange::AnnounceSessionKey(key) => secrets.announced = Some((key, now_ms)),
        SecretChange::UseSessionKey(id) => {
            let Some((key, _)) = secrets.announced.take_if(|(key, _)| key.id == id) else {
                return ControlOutcome::Exists;
            };
            sign_with(control, view, key);
            secrets.signs_since_ms = now_ms;
        }
        SecretChange::EndOlderSessions(id) if control.keys.last().is_none_or(|key| key.id != id) => {
            return ControlOutcome::Exists;
        }
        SecretChange::EndOlderSessions(_) => end_older(control, view, &mut secrets),
        SecretChange::ReplaceSessionKeys(key) => {
            sign_with(control, view, key);
            end_older(control, view, &mut secrets);
            secrets.announced = None;
            secrets.signs_since_ms = now_ms;
        }
        SecretChange::ReplaceAuditKey { region, salt, verifiers: [configured, new] } => {
            let mut verifiers = secrets.audit.remove(&region).map_or_else(|| vec![configured], |old| old.verifiers);
            verifiers.push(new);
            secrets.audit.insert(region, AuditKeys { salt, verifiers });
        }
        SecretChange::ReplaceSignatures(signatures) => {
            view.put(keys::DATA, SIGNATURES_ROW, encode(&signatures));
            control.signatures = Arc::new(signatures);
        }
    }
    view.put(keys::DATA, ROW, encode(&secrets));
    control.secrets = Arc::new(secrets);
    ControlOutcome::Noted
}

/// Returns the row of a session key. Rows sort as the ids do, and the first key has row 0.
fn row(id: KeyId) -> Vec<u8> {
    [b"k".as_slice(), &u64::from(id.get().saturating_sub(KeyId::FIRST.get())).to_be_bytes()].concat()
}

fn sign_with(control: &mut Control, view: &mut View, key: SessionKey) {
    view.put(keys::DATA, row(key.id), encode(&key));
    control.keys.push(key);
}

fn end_older(control: &mut Control, view: &mut View, secrets: &mut Secrets) {
    let older = control.keys.len().saturating_sub(1);
    for key in control.keys.drain(..older) {
        view.delete(keys::DATA, row(key.id));
        secrets.ended.push(key);
    }
    let surplus = secrets.ended.len().saturating_sub(KEYS_MAX);
    secrets.ended.drain(..surplus);
}

/// Gives a restored control plane the audit keys of the last backup, so that no replaced one signs again. The state of
/// the session keys is reset.
pub(super) fn carry(control: &Control, view: &mut View, latest: &Control) {
    let mut authorities = control.secrets.authorities.clone();
    authorities.extend(latest.secrets.authorities.clone());
    let secrets = Secrets { authorities, audit: latest.secrets.audit.clone(), ..Secrets::default() };
    if secrets != *control.secrets {
        view.put(keys::DATA, ROW, encode(&secrets));
    }
}
