//! Requests of data subjects (GDPR articles 15 to 20).

use api::types::RecordView;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use utoipa::ToSchema;

/// The right that a data subject exercises.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum SubjectRight {
    /// Article 15.
    Access,
    /// Article 16.
    Rectification,
    /// Article 17.
    Erasure,
    /// Article 18.
    Restriction,
    /// Article 20.
    Portability,
}

/// A request of a data subject that has arrived.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(example = json!({"id": "ticket-4711", "right": "access"}))]
pub struct NewSubjectRequest {
    /// A reference such as the number of a ticket. It is kept for good, so it must not name the person.
    #[schema(pattern = "^[a-z][a-z0-9_-]{0,63}$")]
    pub id: String,
    /// The right.
    pub right: SubjectRight,
    /// The time of its arrival, in Unix milliseconds; now by default. The deadline is one month later.
    #[serde(default, deserialize_with = "api::number::optional_integer")]
    pub received_ms: Option<u64>,
    /// The login of the person who finds and exports the records; the author by default.
    #[serde(default)]
    pub owner: Option<String>,
}

/// A step in the handling of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum SubjectStep {
    /// Adds `records`, and the recordings of `subjects`, to those of the person.
    Add,
    /// Returns the person's records, as the session may read them.
    Export,
    /// Hides the person's records from all reads, and refuses writes to them.
    Restrict,
    /// Ends the restriction, also after the request was closed.
    Lift,
    /// Begins the erasure of the person's records.
    Erase,
    /// Notes the answer to the person in `text`, and closes the request.
    Close,
}

/// A step, with its input.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(example = json!({"step": "add", "records": {"contacts": ["c-9"]}}))]
pub struct SubjectAct {
    /// The step.
    pub step: SubjectStep,
    /// The keys of records by table, and the names of recordings by bucket. Only the ids of their versions are stored.
    #[serde(default)]
    pub records: BTreeMap<String, BTreeSet<String>>,
    /// Values of the metadata `subject`, which are searched in the buckets that the session may read, and not stored.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub subjects: BTreeSet<String>,
    /// The answer.
    #[serde(default)]
    #[schema(max_length = 2048)]
    pub text: Option<String>,
}

/// A request of a data subject.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct SubjectRequest {
    /// The reference.
    pub id: String,
    /// The right.
    pub right: String,
    /// The login of the responsible person.
    pub owner: String,
    /// The deadline, in Unix milliseconds.
    pub due_ms: u64,
    /// The time at which it was answered, in Unix milliseconds.
    pub closed_ms: Option<u64>,
    /// The keys of the person's records by table, and the ids of their recordings' versions by bucket. Only
    /// administrators and the owner see them.
    pub records: BTreeMap<String, BTreeSet<String>>,
    /// The number of its records that are restricted now.
    pub restricted: u64,
    /// The steps so far, in words.
    pub steps: Vec<String>,
    /// The records by table, in the response to `export`. A version of a recording has the fields `name` and `bytes`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exported: Option<BTreeMap<String, Vec<RecordView>>>,
}

/// The requests of a tenant's data subjects.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct SubjectRequestList {
    /// The open requests by deadline, then the latest closed ones.
    pub requests: Vec<SubjectRequest>,
}
