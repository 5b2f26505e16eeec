//! Erasures: the permanent removal of data from all regions.

use machine::control::follow_up::ResidualData;
use machine::inventory::Place;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// Records and recordings to erase: 1 to 1,000 keys, names, ids and subjects in all.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(example = json!({"records": {"contacts": ["c-9"]}}))]
pub struct NewErasure {
    /// The keys of records by table, and the names of recordings by bucket. A name stands for all its versions.
    #[serde(default)]
    pub records: BTreeMap<String, Vec<String>>,
    /// People whose recordings are erased in all buckets, exactly as the metadata `subject` names them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub subjects: Vec<String>,
    /// The ids of single versions of recordings, by bucket.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub versions: BTreeMap<String, Vec<String>>,
}

/// An erasure: a report of what was removed where, and the certificate when it has ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ErasureView {
    /// The number.
    pub id: u64,
    /// The tenant.
    pub tenant: String,
    /// Whether everything of the tenant is erased.
    pub whole: bool,
    /// The number of records that were named.
    pub records: u64,
    /// The result of the search for recordings, if there was one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recordings: Option<ErasedRecordings>,
    /// The keys of the records by table, and the ids of the erased rows by bucket, for users of the tenant.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub keys: BTreeMap<String, Vec<String>>,
    /// The tables of these records, for users of the tenant.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tables: Vec<ErasedTable>,
    /// The time of the request, in Unix milliseconds.
    pub requested_ms: u64,
    /// The time at which the data begins to leave, in Unix milliseconds. A deleted tenant can be restored until then.
    pub begins_ms: u64,
    /// Whether the records are deleted. What they leave follows.
    pub deleted: bool,
    /// The time at which all regions had removed the data, in Unix milliseconds. Its keys are destroyed afterwards.
    pub ended_ms: Option<u64>,
    /// The time after which no backup has the data any more, in Unix milliseconds. Known when all regions are done;
    /// none if there are no backups.
    pub backups_until_ms: Option<u64>,
    /// The regions that have to erase it.
    pub regions: Vec<ErasedRegion>,
    /// The removed nodes whose disks may still have the data, and whose keys are not known to be destroyed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub undestroyed_nodes: Vec<String>,
    /// In the response to a request to erase records: the regions that may still show them, and erase them later.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub pending_regions: Vec<String>,
    /// The named records that did not exist, as `TABLE/KEY`, for users of the tenant. Any earlier values are erased.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub absent: Vec<String>,
    /// The erasure that this one continues, after a lock has ended or its search has found more.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub continues: Option<u64>,
    /// The reference of the data subject's request, for users of the tenant.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub request: Option<String>,
    /// The result of searching for the person again. An erasure of keys alone has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verification: Option<VerificationView>,
}

/// The result of the search by which an erasure checks itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct VerificationView {
    /// The time of a complete search after the erasure had ended, in Unix milliseconds. It has found only `remains`.
    pub verified_ms: Option<u64>,
    /// The person's data that stays, as of the latest search.
    pub remains: Vec<RemainsView>,
    /// The places that the latest search has left out, each with the reason. It is repeated until there are none.
    pub unsearched: Vec<String>,
}

/// Data of a person that an erasure does not remove, or not yet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RemainsView {
    /// The kind and place of the data.
    pub what: String,
    /// The number of items; 0 if they could not be counted.
    pub count: u64,
    /// The reason.
    pub why: String,
    /// The time at which the last of them goes, in Unix milliseconds, if that is known.
    pub until_ms: Option<u64>,
}

impl From<ResidualData> for RemainsView {
    fn from(ResidualData { what, count, why, until_ms }: ResidualData) -> Self {
        Self { what, count, why, until_ms }
    }
}

/// The place in which a search has found a person.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum MatchPlace {
    /// The present record, or a recording or open upload.
    Record,
    /// An earlier version.
    Version,
    /// A conflict.
    Conflict,
    /// Old or new values in the audit log.
    Audit,
}

/// The reason for taking a record or recording for a person's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum MatchReason {
    /// The field has one of the person's values.
    Value,
    /// A record of the person refers to the recording.
    Referenced,
    /// The field has the key of a record of the person.
    Reference,
    /// The text of the field contains one of the values.
    Mention,
    /// A record of the person has this key in a copy or restore of the table; or it is a copy of their recording.
    Copy,
    /// Somebody has added it.
    Named,
}

/// The recordings that an erasure has found. All numbers are zero if there were none.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ErasedRecordings {
    /// The number of erased versions.
    pub erased: u64,
    /// The number of versions that locks have kept. Each is erased once its lock has ended.
    pub retained: u64,
    /// The first 1,000 of those, for users of the tenant.
    pub retained_versions: Vec<RetainedVersion>,
    /// Whether more versions match than one erasure takes. Another one follows.
    pub more: bool,
    /// The regions that could not be searched, and may have further versions. Those follow once they are back.
    pub unreached_regions: Vec<String>,
}

/// A version of a recording that a lock has kept from an erasure.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RetainedVersion {
    /// The bucket.
    pub bucket: String,
    /// The id of the version.
    pub id: String,
    /// The lock, in words.
    pub reason: String,
}

/// A table in which records are erased. It may have been dropped since.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ErasedTable {
    /// Its name, under which `keys` has the records.
    pub name: String,
    /// Its id, that of the table which it was restored from, and so on.
    pub ids: Vec<u32>,
    /// The tables that were copied or restored from it, or it from them, and may still have the records.
    pub copies: Vec<String>,
}

/// The progress of an erasure in a region.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ErasedRegion {
    /// The region.
    pub region: String,
    /// The time at which nothing was left there, in Unix milliseconds.
    pub erased_ms: Option<u64>,
    /// The number of old and new values that the node which finished has removed from the audit log.
    pub audit_values: Option<u64>,
    /// The time at which the last node of the region had destroyed the keys that opened the data, in Unix milliseconds.
    /// None while one has not, or is not encrypted. Removed nodes count too.
    pub keys_destroyed_ms: Option<u64>,
    /// The time after which no backup of the region has the data any more, in Unix milliseconds.
    pub backups_until_ms: Option<u64>,
}

/// A list of erasures.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ErasureList {
    /// The erasures, newest first.
    pub erasures: Vec<ErasureView>,
    /// Every place where a tenant's data can be, and what the erasure of a person does there.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub places: Vec<ErasurePlace>,
}

/// The effect of erasures on one place.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ErasurePlace {
    /// The place, such as `versions`.
    pub place: String,
    /// Whether the person's data is removed from it.
    pub erased: bool,
    /// The way in which it is removed, or the reason why it stays.
    pub detail: String,
}

impl From<Place> for ErasurePlace {
    fn from(place: Place) -> Self {
        let rule = place.obligations().erasure;
        Self { place: place.name().into(), erased: rule.is_enforced(), detail: rule.text().into() }
    }
}
