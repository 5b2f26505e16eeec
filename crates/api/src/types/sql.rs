//! The dialects of SQL, which queries of records and of events share.

use utoipa::ToSchema;

/// The meaning of a query in SQL: `postgresql`, or `legacy` for the results of the releases up to the third.
#[derive(Clone, Copy, Debug, ToSchema)]
#[schema(rename_all = "snake_case")]
pub enum SqlDialect {
    /// PostgreSQL's results.
    Postgresql,
    /// The results of the releases up to the third.
    Legacy,
}
