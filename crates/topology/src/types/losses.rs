//! The known losses of regions that were fenced.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The known losses of all regions that were fenced.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LossList {
    /// The regions that are fenced or forgotten, or have returned from a fence.
    pub regions: Vec<RegionLoss>,
    /// The reason why more may be lost than is listed, for people.
    pub notice: String,
}

/// The known losses of one region. They are a lower bound.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RegionLoss {
    /// The name of the region.
    pub region: String,
    /// `fencing` until the cut is known, then `fenced`, and at last `forgotten` or `unfenced`.
    pub state: String,
    /// The time of the fence, in Unix milliseconds.
    pub fenced_ms: u64,
    /// The time at which the region was forgotten, in Unix milliseconds.
    pub forgotten_ms: Option<u64>,
    /// The time of its last change in the change log of another region, in Unix milliseconds; none if that is not
    /// known. Later changes may have arrived in a snapshot.
    pub last_change_ms: Option<u64>,
    /// Its last changes that reached another region. Empty once it is unfenced.
    pub cut: Vec<CutPosition>,
    /// The changes of which other regions have a header, but none has the content. Empty once it is unfenced.
    pub missing: Vec<TenantLoss>,
    /// The names of the tenants that had no other region. Empty once it is unfenced.
    pub only_there: Vec<String>,
    /// The number of changes beyond the cut that it had when it was unfenced. They are merged like any others.
    pub late_changes: Option<u64>,
    /// The recordings that other regions list, but whose bytes none of them has. Empty once it is unfenced.
    #[serde(default)]
    pub recordings: Vec<RecordingLoss>,
}

/// The recordings of one tenant whose bytes have reached no other region.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RecordingLoss {
    /// The name of the tenant.
    pub tenant: String,
    /// The number of versions and unfinished uploads. One that is purged no longer counts.
    pub recordings: u64,
}

/// The last change of a fenced region that reached another one, in one partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CutPosition {
    /// The number of the partition.
    pub partition: u16,
    /// The incarnation of the region that made the change.
    pub incarnation: u16,
    /// The number of the change.
    pub sequence: u64,
}

/// The changes of one tenant that are known to be missing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TenantLoss {
    /// The name of the tenant.
    pub tenant: String,
    /// The number of changes; each is one transaction.
    pub changes: u64,
    /// The time of the first, in Unix milliseconds.
    pub first_ms: u64,
    /// The time of the last, in Unix milliseconds.
    pub last_ms: u64,
}
