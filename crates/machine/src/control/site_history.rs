//! Earlier versions of the platform's sites, badges, sensors and attestations, by which late events are judged.

use super::state::ControlState;
use crate::keys;
use crate::view::StateView;
use model::codec::encode;
use model::register::{EntryKey, RegisterEntry, kind};
use model::{TenantId, UserId};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The highest number of earlier versions of an entry, or of a person's attestations. Beyond it the oldest is dropped.
const VERSIONS_MAX: usize = 400;

impl ControlState {
    /// Returns a site, badge or sensor as it was at a time, or else its oldest known version.
    pub fn entry_at<'a>(&'a self, current: &'a RegisterEntry, at_ms: u64) -> &'a RegisterEntry {
        let earlier = (at_ms < current.changed_ms).then(|| self.earlier_entries.get(&current.content.key())).flatten();
        earlier
            .and_then(|versions| versions.iter().rfind(|version| version.changed_ms <= at_ms).or(versions.first()))
            .unwrap_or(current)
    }

    /// Returns whether [`Self::entry_at`] returned this version only because the one valid at that time was dropped.
    pub fn is_history_truncated(&self, version: &RegisterEntry, at_ms: u64) -> bool {
        let is_full =
            || self.earlier_entries.get(&version.content.key()).is_some_and(|versions| versions.len() >= VERSIONS_MAX);
        at_ms < version.changed_ms && version.version > 1 && is_full()
    }

    /// Returns the time since which a person of the platform lacked a required attestation at `at_ms`.
    pub fn unattested_since(&self, user: UserId, at_ms: u64) -> Option<u64> {
        let changes = self.earlier_attestations.get(&user).map_or(&[][..], |versions| versions.as_slice());
        let (past, later) = changes.split_at(changes.partition_point(|(changed_ms, _)| *changed_ms <= at_ms));
        let until_ms = later.first().map_or_else(|| self.attested_until(user), |(_, until_ms)| *until_ms);
        (until_ms <= at_ms).then(|| past.last().map_or(until_ms, |(changed_ms, _)| until_ms.max(*changed_ms)))
    }

    /// Returns the time at which the first of a person's required attestations expires; 0 if one is missing.
    pub(super) fn attested_until(&self, user: UserId) -> u64 {
        let profile = self.profile(user);
        let policy = self.access.policy(TenantId::PLATFORM);
        let until_ms =
            |name| profile.attestations.get(name).map_or(0, |attestation| attestation.until_ms.unwrap_or(u64::MAX));
        policy.required_attestations.iter().map(String::as_str).map(until_ms).min().unwrap_or(u64::MAX)
    }
}

/// Keeps the version of an entry that `next` is about to replace.
pub(super) fn save_previous_entry(
    control: &mut ControlState,
    view: &mut StateView,
    tenant: TenantId,
    next: &RegisterEntry,
) {
    let is_site_entry = [kind::SITE, kind::BADGE, kind::SENSOR].contains(&next.content.kind.as_str());
    if tenant != TenantId::PLATFORM || !is_site_entry {
        return;
    }
    let key = next.content.key();
    let Some(old) = control.register(tenant).get(&key.0, &key.1).filter(|old| old.version != next.version) else {
        return;
    };
    let old = RegisterEntry { evidence: Vec::new(), acknowledged: BTreeMap::new(), ..RegisterEntry::clone(old) };
    let versions = push_bounded(control.earlier_entries.entry(key.clone()).or_default(), old);
    view.put(keys::DATA, row_key(&key), encode(&(&key, versions)));
}

/// Deletes the earlier versions of an entry that is purged.
pub(super) fn delete_entry_history(control: &mut ControlState, view: &mut StateView, tenant: TenantId, key: &EntryKey) {
    if tenant == TenantId::PLATFORM && control.earlier_entries.remove(key).is_some() {
        view.delete(keys::DATA, row_key(key));
    }
}

/// Keeps the ends that people's attestations had `before` a command, if it has changed them.
pub(super) fn save_attestation_expiries(
    control: &mut ControlState,
    view: &mut StateView,
    before: Vec<(UserId, u64)>,
    now_ms: u64,
) {
    for (user, until_ms) in before {
        if until_ms != control.attested_until(user) {
            let versions = push_bounded(control.earlier_attestations.entry(user).or_default(), (now_ms, until_ms));
            view.put(keys::DATA, [b"A".as_slice(), &user.get().to_be_bytes()].concat(), encode(&(user, versions)));
        }
    }
}

fn push_bounded<T: Clone>(versions: &mut Arc<Vec<T>>, version: T) -> &[T] {
    let versions = Arc::make_mut(versions);
    if versions.len() >= VERSIONS_MAX {
        versions.remove(0);
    }
    versions.push(version);
    versions
}

fn row_key((kind, id): &EntryKey) -> Vec<u8> {
    format!("B{kind}/{id}").into_bytes()
}
