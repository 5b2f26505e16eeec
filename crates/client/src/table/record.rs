//! A record as the API returns it.

use crate::error::Error;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

/// A record. Its `etag` changes with each write.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[non_exhaustive]
pub struct Record {
    /// The key.
    pub key: String,
    /// The values by the names of their fields.
    pub fields: Map<String, Value>,
    /// The version, for writes that depend on it.
    pub etag: String,
    /// The time of the last change, in Unix milliseconds.
    pub updated_ms: u64,
}

impl Record {
    /// Reads the fields as a type of yours.
    ///
    /// # Errors
    /// [`Error::Unreadable`] if they do not fit it.
    pub fn read<T: DeserializeOwned>(&self) -> Result<T, Error> {
        T::deserialize(&self.fields).map_err(|error| Error::Unreadable(format!("record {}: {error}", self.key)))
    }
}
