//! Changes of records, as a change feed delivers them.

use super::RecordView;
use serde::Serialize;
use utoipa::ToSchema;

/// The record at one point in time; `None` if it did not exist.
pub type Image = Option<RecordView>;

/// A change of a record.
#[derive(Clone, Debug, PartialEq, Serialize, ToSchema)]
pub struct ChangeView {
    /// The id of the change, the same in every region. A change that is delivered again has the same id.
    pub id: String,
    /// The record's key.
    pub key: String,
    /// The region that made the change.
    pub region: String,
    /// The time of the change, in Unix milliseconds.
    pub changed_ms: u64,
    /// The names of the fields that were written; empty for a deletion.
    pub changed: Vec<String>,
    /// The record as it is now, which may be later than the change; `null` if it does not exist.
    pub record: Option<RecordView>,
    /// With `filter`: whether the record matches after the change. If not, the consumer removes it from its set.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub matches: Option<bool>,
    /// With `images=true`: the record just before the change in this region; `null` if it did not exist.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<RecordView>)]
    pub old: Option<Image>,
    /// With `images=true`: the record just after the change in this region; `null` if it did not exist.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<RecordView>)]
    pub new: Option<Image>,
    /// With `filter` or `images=true`: whether this region cannot show the record as it was at the change. Then `old`
    /// and `new` are absent, the change is delivered whatever the filter, and `matches` is about `record`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub images_missing: Option<bool>,
    /// With `restrictions=true`: present if this is no write, but the beginning (`true`) or the end of a restriction.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restricted: Option<bool>,
}
