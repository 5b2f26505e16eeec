//! The name of a table, as every command spells it.

use std::fmt;
use std::str::FromStr;

/// `TENANT/TABLE`, where the table may be a bucket. Both parts are valid names, which need no escaping in a URL.
#[derive(Clone)]
pub struct TableName {
    pub tenant: String,
    pub table: String,
}

impl TableName {
    /// Returns the table's path in the API.
    pub fn path(&self) -> String {
        format!("/v1/tenants/{}/tables/{}", self.tenant, self.table)
    }
}

impl FromStr for TableName {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> anyhow::Result<Self> {
        let is_name = |name| model::schema::check_name(name).is_ok();
        match text.split_once('/') {
            Some((tenant, table))
                if is_name(tenant) && (is_name(table) || model::bucket::check_name(table).is_ok()) =>
            {
                Ok(Self { tenant: tenant.into(), table: table.into() })
            }
            _ => anyhow::bail!("'{text}' is not TENANT/TABLE, such as acme/contacts"),
        }
    }
}

impl fmt::Display for TableName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.tenant, self.table)
    }
}
