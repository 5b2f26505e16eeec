//! Searches and hunts through stored events.

use api::types::SqlDialect;
use model::sql::Dialect;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// A search of stored events. Give either `query` or `sql`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(example = json!({"query": "user:ann severity>=3"}))]
pub struct EventSearch {
    /// The tenant whose events to search; the session's own if absent. Only the platform's SOC may name another one, or
    /// `*` for all; each tenant sees the search in its audit log.
    pub tenant: Option<String>,
    /// The time of the first events to search, in Unix milliseconds; a day before `to_ms` if absent.
    #[serde(default, deserialize_with = "api::number::optional_timestamp")]
    pub from_ms: Option<u64>,
    /// The exclusive end of the searched time span, in Unix milliseconds; now if absent.
    #[serde(default, deserialize_with = "api::number::optional_timestamp")]
    pub to_ms: Option<u64>,
    /// Search terms such as `user:ann severity>=3 "session opened"`. Returns the newest matching events.
    #[schema(max_length = 16384)]
    pub query: Option<String>,
    /// A SELECT statement over the table `events`.
    #[schema(max_length = 16384)]
    pub sql: Option<String>,
    /// The dialect of `sql`. The default is that of the cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<SqlDialect>)]
    pub dialect: Option<Dialect>,
    /// Counts the events that match `query` in intervals of this length instead of returning them. The rows have the
    /// `start_ms` and the `count` of each interval with events, oldest first.
    #[serde(default, deserialize_with = "api::number::optional_integer")]
    #[schema(minimum = 1)]
    pub interval_ms: Option<u64>,
    /// The highest number of rows to return: 1 to 10000, default 1000.
    #[serde(default, deserialize_with = "api::number::optional_integer")]
    #[schema(minimum = 1, maximum = 10000)]
    pub limit: Option<usize>,
    /// The time to wait for the result, in milliseconds: at most 20000, default 5000. After that, the response refers
    /// to a job.
    #[serde(default, deserialize_with = "api::number::optional_integer")]
    pub wait_ms: Option<u64>,
}

/// A hunt: detection rules that run over stored events.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct EventHunt {
    /// The tenant whose events to use, as for a search.
    pub tenant: Option<String>,
    /// The start of the time span, as for a search. An alert is found if its last event is in the span.
    #[serde(default, deserialize_with = "api::number::optional_timestamp")]
    pub from_ms: Option<u64>,
    /// The end of the time span, as for a search.
    #[serde(default, deserialize_with = "api::number::optional_timestamp")]
    pub to_ms: Option<u64>,
    /// Sigma rules as YAML; the rules of the responding node if absent.
    #[schema(max_length = 1048576)]
    pub rules: Option<String>,
    /// The processing pipelines for `rules`, applied in order: `ocsf`, which is built in, or a pipeline as YAML.
    #[serde(default)]
    #[schema(max_items = 8)]
    pub pipelines: Vec<String>,
    /// The ids or names of the rules whose alerts to return, including rules in shadow mode. If empty, returns the
    /// alerts of all rules that are not in shadow mode.
    #[serde(default)]
    #[schema(max_items = 1000)]
    pub only: Vec<String>,
    /// The time to wait for the result, as for a search.
    #[serde(default, deserialize_with = "api::number::optional_integer")]
    pub wait_ms: Option<u64>,
}

/// The state of a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum JobState {
    /// The job is running.
    Running,
    /// The job has ended and its result is available.
    Done,
    /// The job failed; `problem` gives the reason.
    Failed,
    /// The job was cancelled.
    Cancelled,
}

/// A search or hunt.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct JobView {
    /// The job's id, for `/v1/events/jobs/{id}`.
    pub id: String,
    /// The kind: `search` or `hunt`.
    pub kind: String,
    /// The state.
    pub state: JobState,
    /// The tenant whose events are searched; `*` for all.
    pub tenant: String,
    /// The query or the rules.
    pub question: String,
    /// The dialect in which a query in SQL was read.
    #[schema(value_type = Option<SqlDialect>)]
    pub dialect: Option<Dialect>,
    /// The start time, in Unix milliseconds.
    pub began_ms: u64,
    /// The number of files processed.
    pub files_done: u64,
    /// The number of files to process.
    pub files_total: u64,
    /// The number of events read.
    pub rows_read: u64,
    /// The number of events or alerts found so far.
    pub rows_matched: u64,
    /// The reason for a failure.
    pub problem: Option<String>,
    /// The damaged files that were skipped, with the reasons. If there are any, the result may be incomplete.
    pub broken: BTreeMap<String, String>,
    /// The column names of the rows, in order.
    pub columns: Vec<String>,
    /// The rows of a search or the alerts of a hunt, from the requested position on.
    pub rows: Vec<Value>,
    /// The position of the next rows, for `after`; `null` at the end.
    pub next: Option<usize>,
    /// Whether the result was cut off at its size limit.
    pub truncated: bool,
    /// Hints about the result: what was excluded and why, and which events were searched if nothing was found.
    pub notes: Vec<String>,
}

/// The jobs that the session may see.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct JobList {
    /// The jobs, without their rows.
    pub jobs: Vec<JobView>,
}

/// The contents of a node's event archive.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct ArchiveView {
    /// The node that responded. Each node of a region has its own copy.
    pub node: String,
    /// The node's region.
    pub region: String,
    /// The tenants that the session may see.
    pub tenants: Vec<ArchiveTenant>,
    /// The number of events that are not in a file yet. They are searched too.
    pub open_rows: u64,
    /// The size of all files, in bytes.
    pub size_bytes: u64,
    /// The size limit of all files, in bytes. Beyond it, the oldest files are deleted.
    pub size_bytes_max: u64,
    /// The damaged files, with the reasons.
    pub broken: BTreeMap<String, String>,
}

/// The archived events of a tenant.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct ArchiveTenant {
    /// The tenant's name.
    pub tenant: String,
    /// The number of files.
    pub files: u64,
    /// The number of events in the files.
    pub rows: u64,
    /// The size of the files, in bytes.
    pub size_bytes: u64,
    /// The oldest day with events, as `YYYY-MM-DD`.
    pub first_day: String,
    /// The newest day with events.
    pub last_day: String,
    /// The number of days for which events are kept.
    pub retention_days: u32,
    /// Descriptions of the legal holds on the events.
    pub holds: Vec<String>,
}
