//! Reads of several records by their keys.

use api::types::RecordView;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The keys of the records to read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(example = json!({"keys": ["c-1", "c-2"]}))]
pub struct Lookup {
    /// The keys, 1 to 500. One that is repeated counts once.
    #[schema(min_items = 1, max_items = 500, example = json!(["c-1", "c-2"]))]
    pub keys: Vec<String>,
}

/// Records as they were at one moment.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct LookupResult {
    /// The records, in the order of the request.
    pub records: Vec<RecordView>,
    /// The other keys, in the order of the request.
    pub missing: Vec<String>,
}
