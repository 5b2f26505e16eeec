//! `TENANT/TABLE` as every command spells it, and hints for common mistakes in names.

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
            _ => anyhow::bail!("'{text}' is not TENANT/TABLE, such as acme/contacts: {}", diagnose_name(text)),
        }
    }
}

/// Explains why a text is not a valid `TENANT/TABLE` or `TENANT/BUCKET`.
pub(super) fn diagnose_name(text: &str) -> String {
    match text.matches('/').count() {
        _ if text.contains("://") => "write the tenant in place of the scheme".into(),
        0 => "the tenant and its slash are missing".into(),
        1 if text.contains(char::is_uppercase) => format!("names have no capitals, so write {}", text.to_lowercase()),
        1 => "a name begins with a letter, and has only a to z, digits, '_' and '-'".into(),
        _ => "it has only one slash, and a key or a recording's name is an argument of its own".into(),
    }
}

/// Warns of a prefix that is written like a pattern or a path. Keys and names may have such characters too.
pub(super) fn warn_of_pattern(prefix: Option<&str>) {
    if prefix.is_some_and(|prefix| prefix.contains('*') || prefix.starts_with('/') || prefix.starts_with("s3://")) {
        eprintln!(
            "holdfast: warning: --prefix is compared as it is: leave out wildcards, s3://BUCKET and a first slash"
        );
    }
}

impl fmt::Display for TableName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.tenant, self.table)
    }
}
