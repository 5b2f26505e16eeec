//! Queries in SQL over the tables of a tenant, and exports.

use api::types::SqlDialect;
use model::sql::Dialect;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::ToSchema;

/// The size limit of a query, in bytes.
pub const SQL_BYTES_MAX: usize = 16 * 1024;

/// The end of the message with which a page is refused because the snapshot of its export is gone.
pub const EXPORT_ENDED: &str = "begin the export again";

/// A query in SQL.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(example = json!({"sql": "SELECT city, count(*) AS contacts FROM contacts GROUP BY city"}))]
pub struct SqlQuery {
    /// One `SELECT`. A table has its fields as columns, and `key`, or `_key` if a field has that name.
    #[schema(min_length = 1, max_length = 16384)]
    pub sql: String,
    /// The values of `$1`, `$2` and so on. A text takes its type from its place, as a quoted constant does. A list is
    /// for `x = ANY ($1)`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub parameters: Vec<Value>,
    /// The time zone in which days begin and times without a zone are meant, such as `Europe/Berlin`. Default `UTC`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(min_length = 1, max_length = 64, example = "Europe/Berlin")]
    pub time_zone: Option<String>,
    /// The dialect. The default is that of the cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<SqlDialect>)]
    pub dialect: Option<Dialect>,
    /// The time after which the query is refused, in milliseconds: up to 25,000, default 20,000.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "api::number::optional_integer")]
    #[schema(minimum = 1, maximum = 25000)]
    pub timeout_ms: Option<u64>,
}

/// A column of the result of a query.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SqlColumn {
    /// The name that `AS` gives it, or else its field or expression.
    pub name: String,
    /// The type of its values, named as that of a field: `bool`, `int`, `float`, `text`, `bytes`, `time`, `date` or
    /// `decimal`. Lists and maps are texts in JSON.
    #[schema(example = "int")]
    pub kind: String,
}

/// The result of a query in SQL.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct SqlResult {
    /// The columns.
    pub columns: Vec<SqlColumn>,
    /// The rows, each with a value for each column, written as in records.
    pub rows: Vec<Vec<Value>>,
    /// Whether further rows were left out because the result was too large.
    pub truncated: bool,
    /// The dialect in which the query was read. Earlier releases do not say it.
    #[schema(value_type = Option<SqlDialect>)]
    pub dialect: Option<Dialect>,
}
