//! Registers: sites, policies, devices, suppliers, agreements and the like, all as one kind of entry.
//!
//! The kinds, with their fields and evidence, are data in `cluster/controls/registers.toml`. The state machine knows
//! only those in [`kind`], because it enforces them.

use crate::UserId;
use crate::duration::DAY_MS;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Maximum number of entries of a tenant, including closed ones; every node holds them in memory. At the limit closed
/// entries are purged, and if there are none, new entries are refused.
pub const ENTRIES_MAX: usize = 50_000;
/// Maximum number of pieces of evidence that an entry retains per topic. The audit log has all of them.
pub const EVIDENCE_PER_TOPIC_MAX: usize = 12;
/// The time after which a person has to acknowledge an unchanged entry again.
pub const ACKNOWLEDGEMENT_VALIDITY_MS: u64 = 366 * DAY_MS;

/// The kinds of entries that the platform enforces.
pub mod kind {
    /// A tenant's processing agreement, with the id [`AGREEMENT_ID`].
    pub const AGREEMENT: &str = "agreement";
    pub const AGREEMENT_ID: &str = "dpa";
    /// The purpose of an account's direct roles; the id is the login.
    pub const APPLICATION: &str = "application";
    /// The categories of a table's fields; the id is the table, and the field `*` stands for all others.
    pub const CATEGORIES: &str = "categories";
    pub const DEVICE: &str = "device";
    /// A measure that does not apply, or whose risk is accepted; the id is the measure's.
    pub const EXCEPTION: &str = "exception";
    /// The fields of a table that identify people; the id is the table.
    pub const IDENTIFIERS: &str = "identifiers";
    /// A continuity and recovery plan.
    pub const PLAN: &str = "plan";
    pub const POLICY: &str = "policy";
    pub const RECIPIENT: &str = "recipient";
    pub const RELEASE: &str = "release";
    /// A record whose processing is restricted.
    pub const RESTRICTION: &str = "restriction";
    /// A refusal that is turned on; the id is one of [`super::safeguard`].
    pub const SAFEGUARD: &str = "safeguard";
    /// The records that a grant may read without a recipient; the id is its group, or a login.
    pub const BUDGET: &str = "budget";
    /// A system that signs reports of tests and drills.
    pub const TESTER: &str = "tester";
    pub const SITE: &str = "site";
    pub const BADGE: &str = "badge";
    pub const SENSOR: &str = "sensor";
}

/// The refusals that an entry of the kind [`kind::SAFEGUARD`] turns on.
pub mod safeguard {
    /// Of the platform: no tenant's records are processed without an agreement.
    pub const AGREEMENTS: &str = "agreements";
    /// Changes need a second person, as in strict mode.
    pub const CHANGES: &str = "changes";
    /// People's roles count only while their devices are encrypted and protected.
    pub const DEVICES: &str = "devices";
    /// Of the platform: sinks and backups must name a registered recipient.
    pub const RECIPIENTS: &str = "recipients";
    /// Writes keep the recovery point of the tenant's class; the field `mode` is `wait` or `refuse`.
    pub const RECOVERY_POINT: &str = "recovery-point";
    /// Of the platform: the members of the field `group` sign releases off, and nodes start no other binary.
    pub const RELEASES: &str = "releases";
    /// Of the platform: keys rotate, pagers and firewalls are tested, reports are signed, and cut-off regions stop.
    pub const BASELINE: &str = "baseline";
    /// Of the platform: reads beyond the budget of their grant are exports.
    pub const BUDGETS: &str = "budgets";
    /// Of the platform: administrators and service accounts get their roles by requests too.
    pub const GRANTS: &str = "grants";
    /// Of the platform: a tenant's agreement bounds its retention, and decides who keeps its backups.
    pub const RETENTION: &str = "retention";
    /// The safeguards with which a safe cluster starts. Nodes before feature version 4 ignore them.
    pub const SAFE_DEFAULTS: [&str; 4] = [BASELINE, BUDGETS, GRANTS, RETENTION];
}

/// The part of an entry that people write, and that approvals and acknowledgements cover.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EntryContent {
    pub kind: String,
    /// The name, unique in its kind.
    pub id: String,
    pub title: String,
    /// The login of the responsible person.
    pub owner: String,
    /// The values in their normal form: lists are separated by commas, flags are `yes` or `no`, dates `2027-01-31`.
    pub fields: BTreeMap<String, String>,
    /// The end of its validity, or its deadline, in Unix milliseconds.
    pub expires_ms: Option<u64>,
    /// Whether it is made up, for a sample company. Every report says so.
    pub is_sample: bool,
}

/// A statement about an entry, such as an inspection or a scan. It is never enforcement.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Evidence {
    /// The subject, one of its kind's topics.
    pub topic: String,
    pub text: String,
    /// The SHA-256 of the document, in hexadecimal.
    pub sha256: Option<String>,
    /// Whether the check passed.
    pub is_passed: bool,
    /// The time to which the evidence refers, in Unix milliseconds.
    pub dated_ms: u64,
    /// The time from which it is too old, in Unix milliseconds.
    pub expires_ms: u64,
    /// The time of its arrival, in Unix milliseconds. The state machine sets it.
    pub arrived_ms: u64,
    /// The login that submitted it.
    pub by: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegisterEntry {
    pub content: EntryContent,
    /// The number of the content's version, from 1.
    pub version: u32,
    /// The time of the first version, in Unix milliseconds.
    pub created_ms: u64,
    /// The time of this version, in Unix milliseconds.
    pub changed_ms: u64,
    /// The author of this version; `None` for the system.
    pub by: Option<UserId>,
    /// The second person who approved this version.
    pub approved_by: Option<UserId>,
    /// The time at which the entry was closed (returned, fixed, ended). It is retained until the registers are full.
    pub closed_ms: Option<u64>,
    /// The evidence, ordered by `dated_ms`.
    pub evidence: Vec<Evidence>,
    /// The time at which each person last acknowledged this version, in Unix milliseconds.
    pub acknowledged: BTreeMap<UserId, u64>,
}

/// The kind and the id of an entry.
pub type EntryKey = (String, String);

/// A change of a register. New variants go last.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RegisterChange {
    /// Creates, replaces or reopens an entry. Its evidence stays; the same content changes nothing.
    Put(EntryContent),
    Close(EntryKey),
    /// Adds evidence, unless the entry has the same already.
    Attest(EntryKey, Evidence),
    /// Notes that a person has read this version.
    Acknowledge(EntryKey, u32, UserId),
}

/// All entries of a tenant, by kind and id.
#[derive(Clone, Debug, Default)]
pub struct Register(BTreeMap<String, Arc<BTreeMap<String, Arc<RegisterEntry>>>>);

impl EntryContent {
    pub fn key(&self) -> EntryKey {
        (self.kind.clone(), self.id.clone())
    }
}

impl RegisterChange {
    /// Returns the kind and the id of the entry that it changes.
    pub fn key(&self) -> (&str, &str) {
        match self {
            Self::Put(content) => (&content.kind, &content.id),
            Self::Close((kind, id)) | Self::Attest((kind, id), _) | Self::Acknowledge((kind, id), ..) => (kind, id),
        }
    }
}

impl RegisterEntry {
    /// Returns the entity tag of the content. Closing an entry leaves its version as it is.
    pub fn etag(&self) -> String {
        format!("{}{}", self.version, if self.is_open() { "" } else { "-closed" })
    }

    /// Returns a field's value; empty if it has none.
    pub fn field(&self, name: &str) -> &str {
        self.content.fields.get(name).map_or("", String::as_str)
    }

    /// Returns the items of a field that is a list.
    pub fn list(&self, name: &str) -> impl Iterator<Item = &str> + use<'_> {
        split_list(self.field(name))
    }

    pub const fn is_open(&self) -> bool {
        self.closed_ms.is_none()
    }

    /// Returns whether it is open and has not expired.
    pub fn is_valid(&self, now_ms: u64) -> bool {
        self.is_open() && self.content.expires_ms.is_none_or(|expires_ms| now_ms < expires_ms)
    }

    /// Returns the evidence on a topic with the latest `dated_ms`.
    pub fn latest_evidence(&self, topic: &str) -> Option<&Evidence> {
        self.evidence.iter().rfind(|evidence| evidence.topic == topic)
    }

    /// Returns whether the latest evidence on a topic has passed and has not expired.
    pub fn is_attested(&self, topic: &str, now_ms: u64) -> bool {
        self.latest_evidence(topic).is_some_and(|evidence| evidence.is_passed && now_ms < evidence.expires_ms)
    }

    /// Returns the time until which a person's acknowledgement of this version counts; 0 without one.
    pub fn acknowledged_until(&self, user: UserId) -> u64 {
        self.acknowledged.get(&user).map_or(0, |at_ms| at_ms.saturating_add(ACKNOWLEDGEMENT_VALIDITY_MS))
    }
}

impl Register {
    pub const EMPTY: Self = Self(BTreeMap::new());

    /// Returns an entry, even a closed or expired one.
    pub fn get(&self, kind: &str, id: &str) -> Option<&Arc<RegisterEntry>> {
        self.0.get(kind)?.get(id)
    }

    /// Returns the entries of a kind by id, closed ones too.
    pub fn entries_of_kind(&self, kind: &str) -> impl Iterator<Item = &Arc<RegisterEntry>> + use<'_> {
        self.0.get(kind).into_iter().flat_map(|entries| entries.values())
    }

    /// Returns the entries of a kind that are not closed, by id.
    pub fn open_entries(&self, kind: &str) -> impl Iterator<Item = &Arc<RegisterEntry>> + use<'_> {
        self.entries_of_kind(kind).filter(|entry| entry.is_open())
    }

    pub fn entries(&self) -> impl Iterator<Item = &Arc<RegisterEntry>> {
        self.0.values().flat_map(|entries| entries.values())
    }

    pub fn count(&self) -> usize {
        self.0.values().map(|entries| entries.len()).sum()
    }

    pub fn remove(&mut self, kind: &str, id: &str) {
        if let Some(entries) = self.0.get_mut(kind) {
            Arc::make_mut(entries).remove(id);
        }
    }

    pub fn insert(&mut self, entry: RegisterEntry) {
        let entries = Arc::make_mut(self.0.entry(entry.content.kind.clone()).or_default());
        entries.insert(entry.content.id.clone(), Arc::new(entry));
    }
}

/// Returns the items of a list that is separated by commas.
pub fn split_list(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|item| !item.is_empty())
}
