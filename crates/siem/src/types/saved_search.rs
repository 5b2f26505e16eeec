//! Searches that the analysts of a tenant keep under a name.

use api::types::SqlDialect;
use model::sql::Dialect;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The language of a search.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum SearchLanguage {
    /// Search terms, for `query`.
    Words,
    /// A SELECT statement, for `sql`.
    Sql,
}

/// A search to save.
#[derive(Clone, Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewSavedSearch {
    /// The name. A saved search with the same name is replaced.
    #[schema(min_length = 1, max_length = 128)]
    pub name: String,
    /// The language of the text.
    pub language: SearchLanguage,
    /// The terms or the statement.
    #[schema(max_length = 8192)]
    pub text: String,
    /// The dialect of a statement. The default is the present one of the cluster.
    #[schema(value_type = Option<SqlDialect>)]
    pub dialect: Option<Dialect>,
}

/// A saved search.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct SavedSearch {
    /// The id, which follows from the name.
    pub id: String,
    /// The name.
    pub name: String,
    /// The language of the text.
    pub language: SearchLanguage,
    /// The terms or the statement.
    pub text: String,
    /// The dialect of a statement, in which it gives the results that it gave when it was saved.
    #[schema(value_type = Option<SqlDialect>)]
    pub dialect: Option<Dialect>,
    /// The login of the user who saved it.
    pub by: String,
}

/// The saved searches of a tenant.
#[derive(Clone, Debug, Serialize, ToSchema)]
pub struct SavedSearchList {
    /// The searches, by name.
    pub searches: Vec<SavedSearch>,
}
