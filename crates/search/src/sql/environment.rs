//! Everything that a query can refer to.

use datafusion::arrow::array::timezone::Tz;
use datafusion::catalog::TableProvider;
use model::sql::Dialect;
use model::sql::port::PortSession;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;

pub(crate) struct QueryEnvironment<'a> {
    pub(crate) tables: BTreeMap<String, Arc<dyn TableProvider>>,
    pub(crate) parameters: &'a [serde_json::Value],
    pub(crate) dialect: Dialect,
    pub(crate) zone: Tz,
    /// The number of rows after which the caller stops reading.
    pub(crate) rows_max: usize,
    /// The columns that are stored in lower case. `WHERE` lowercases the constants that are compared with them.
    pub(crate) lowercase_columns: &'a [&'a str],
    /// Set for a query from PostgreSQL's port, which also has the catalog.
    pub(crate) port_session: Option<&'a PortSession>,
    /// The texts that the catalog's functions know by name.
    pub(crate) catalog_constants: Vec<(&'static str, String)>,
    /// The OIDs inferred for untyped parameters, by position. The binder fills it.
    pub(crate) inferred_types: Mutex<BTreeMap<usize, u32>>,
}
