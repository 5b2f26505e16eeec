//! Buckets of recordings. A bucket is a table that only the `recordings` crate reads and writes, so that grants,
//! residency, replication, retention periods and erasures apply to it as to any other table.

use crate::{Field, FieldId, FieldKind, Index, MergeRule, Table, TableId};
use serde::{Deserialize, Serialize};

/// The only field that a bucket declares, for grants and categories of data. No field of another table has this id.
pub const FIELD: FieldId = FieldId::new(0);
/// A row's sort key is split over the fields 1 to `SORT_FIELDS`, because an index sorts by only 256 bytes of each.
pub const SORT_FIELDS: u16 = 5;
/// The id of a bucket's only index.
pub const INDEX: u16 = 0;
/// The platform's bucket for the files of the event archive. It is not a table, and each region has its own.
pub const ARCHIVE: TableId = TableId::new(u32::MAX - 2);
/// The longest retention of a version: a hundred years, as in S3.
pub const RETENTION_DAYS_MAX: u32 = 36_500;

/// The versioning state of a bucket, as in S3. New variants go last.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Versioning {
    /// An upload replaces the object of its name. A bucket never returns to this state.
    #[default]
    Off,
    Enabled,
    /// An upload replaces the version `null` of its name, and the other versions stay.
    Suspended,
}

/// The strictness of a retention. New variants go last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LockMode {
    /// A custodian can shorten or bypass it.
    Governance,
    /// Nobody can shorten or bypass it.
    Compliance,
}

/// The retention of new versions that do not specify one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DefaultRetention {
    pub mode: LockMode,
    pub days: u32,
    /// Whether the client gave the period in years of 365 days; it is then shown in years too.
    pub is_in_years: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketSettings {
    /// The time of the bucket's creation, in Unix milliseconds.
    pub created_ms: u64,
    pub versioning: Versioning,
    /// Whether versions can be locked. It cannot be turned off.
    pub has_lock: bool,
    pub default_retention: Option<DefaultRetention>,
    /// The number of other regions that must have an upload before it is acknowledged.
    pub remote_copies: u8,
}

impl BucketSettings {
    /// Checks that the settings may change from `old` to these.
    pub fn check(&self, old: &Self) -> Result<(), &'static str> {
        let days = self.default_retention.map(|retention| retention.days);
        match self.versioning {
            _ if old.has_lock && !self.has_lock => Err("object lock cannot be turned off"),
            Versioning::Off if old.versioning != Versioning::Off => Err("versioning can be suspended, not turned off"),
            Versioning::Off | Versioning::Suspended if self.has_lock => Err("object lock needs versioning"),
            _ if days.is_some() && !self.has_lock => Err("a default retention needs object lock"),
            _ if days.is_some_and(|days| !(1..=RETENTION_DAYS_MAX).contains(&days)) => {
                Err("a default retention is between a day and a hundred years")
            }
            _ => Ok(()),
        }
    }
}

/// The longest times for which a bucket keeps and locks versions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketLimits {
    /// The maximum length of a new retention, in days.
    pub longest_lock_days: Option<u32>,
    pub lifecycle: Vec<LifecycleRule>,
    /// The age at which files move to their region's object store. A separate command sets and stores it.
    #[serde(skip)]
    pub move_out_days: Option<u32>,
}

/// A rule for the objects whose names have a prefix. If several rules match, the shortest period applies.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LifecycleRule {
    pub id: String,
    pub prefix: String,
    pub is_enabled: bool,
    /// The age at which a version is purged.
    pub expire_days: Option<u32>,
    /// The time after which a version that has a successor is purged.
    pub noncurrent_days: Option<u32>,
    /// The age at which a multipart upload is aborted.
    pub abort_days: Option<u32>,
    /// Whether a delete marker that hides nothing is purged.
    pub purges_markers: bool,
}

impl BucketLimits {
    pub fn matching_rules<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a LifecycleRule> {
        self.lifecycle.iter().filter(|rule| rule.is_enabled && name.starts_with(&rule.prefix))
    }

    /// Returns the shortest period that the matching rules set for an object name, in milliseconds.
    pub fn shortest_period_ms(&self, name: &str, days: fn(&LifecycleRule) -> Option<u32>) -> Option<u64> {
        self.matching_rules(name).filter_map(days).min().map(|days| u64::from(days) * crate::duration::DAY_MS)
    }

    /// Checks that the limits are valid for a bucket with these settings.
    pub fn check(&self, settings: &BucketSettings) -> Result<(), &'static str> {
        let rules = || self.lifecycle.iter();
        let periods = |rule: &LifecycleRule| [rule.expire_days, rule.noncurrent_days, rule.abort_days];
        let ids: std::collections::BTreeSet<&str> = rules().map(|rule| rule.id.as_str()).collect();
        // S3 would only hide such expired versions, while Holdfast purges them. These rules are refused, so that no
        // client loses versions by surprise.
        let only_hides = |rule: &LifecycleRule| {
            rule.is_enabled
                && rule.expire_days.is_some()
                && self.matching_rules(&rule.prefix).all(|other| other.noncurrent_days != Some(1))
        };
        Err(
            if rules()
                .flat_map(periods)
                .chain([self.longest_lock_days])
                .flatten()
                .any(|days| !(1..=RETENTION_DAYS_MAX).contains(&days))
            {
                "a number of days is between 1 and 36,500"
            } else if self.move_out_days > Some(RETENTION_DAYS_MAX) {
                "files move out after at most 36,500 days"
            } else if settings
                .default_retention
                .zip(self.longest_lock_days)
                .is_some_and(|(default, days_max)| default.days > days_max)
            {
                "the default retention exceeds the bucket's longest lock"
            } else if ids.len() > 20
                || ids.len() < rules().len()
                || rules().any(|rule| rule.id.len().max(rule.prefix.len()) > 255)
            {
                "a bucket has at most 20 lifecycle rules, with distinct ids; an id or a prefix has at most 255 bytes"
            } else if rules().any(|rule| periods(rule) == [None; 3] && !rule.purges_markers) {
                "a lifecycle rule has at least one action"
            } else if settings.versioning != Versioning::Off && rules().any(only_hides) {
                "an expired version is purged, not hidden: with versioning, a lifecycle rule with Expiration needs \
             a NoncurrentVersionExpiration of 1 day"
            } else {
                return Ok(());
            },
        )
    }
}

/// Checks a bucket's name against the rules of S3.
pub fn check_name(name: &str) -> Result<(), &'static str> {
    let is_alphanumeric = |byte: &u8| byte.is_ascii_lowercase() || byte.is_ascii_digit();
    let is_label = |label: &str| {
        let bytes = label.as_bytes();
        bytes.first().is_some_and(is_alphanumeric)
            && bytes.last().is_some_and(is_alphanumeric)
            && bytes.iter().all(|byte| is_alphanumeric(byte) || *byte == b'-')
    };
    if (3..=63).contains(&name.len()) && name.split('.').all(is_label) && name.parse::<std::net::Ipv4Addr>().is_err() {
        return Ok(());
    }
    Err("the name of a bucket has 3 to 63 of a-z, 0-9, '-' and '.', begins and ends with a letter or digit, and is no \
         IP address")
}

/// Returns the only field that a bucket declares.
pub fn field() -> Field {
    Field { id: FIELD, name: "recording".into(), kind: FieldKind::Bytes, merge: MergeRule::Lww }
}

/// Returns a bucket's only index, which orders rows by their sort key.
pub fn index() -> Index {
    Index { id: INDEX, fields: (1..=SORT_FIELDS).map(|id| FieldId::new(id).into()).collect(), unique: false }
}

impl Table {
    pub fn is_bucket(&self) -> bool {
        self.fields.first().is_some_and(|field| field.id == FIELD)
    }
}
