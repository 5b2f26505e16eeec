//! All limits on stored data.

/// Maximum size of a value in bytes.
pub const VALUE_BYTES_MAX: usize = 64 * 1024;
/// Maximum length of a record's key in bytes.
pub const KEY_BYTES_MAX: usize = 512;
/// Maximum length of the name of a tenant, table, field or login in bytes.
pub const NAME_BYTES_MAX: usize = 64;
pub const FIELDS_MAX: usize = 256;
pub const TRANSACTION_OPERATIONS_MAX: usize = 128;
/// Maximum size of an encoded transaction in bytes.
pub const TRANSACTION_BYTES_MAX: usize = 1024 * 1024;
/// Maximum total size in bytes of all records that a transaction changes, as stored.
pub const TRANSACTION_RECORDS_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Maximum number of records in a page of a query.
pub const PAGE_RECORDS_MAX: usize = 500;
/// Maximum length of an idempotency key in bytes.
pub const IDEMPOTENCY_KEY_BYTES_MAX: usize = 128;
