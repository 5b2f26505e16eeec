//! Conversions of records by the kinds of their fields, for which a table is described from time to time.

use super::record::Record;
use crate::cluster::Cluster;
use crate::error::{Error, Kind};
use crate::kinds::{FieldKinds, is_ambiguous};
use crate::request::Request;
use serde_json::Value;
use std::sync::Arc;

impl Cluster {
    /// Converts records from a response of the table at `path`, if this client is [typed](Cluster::typed).
    pub(super) async fn decode_records(&self, path: &str, mut records: Vec<&mut Record>) -> Result<(), Error> {
        if self.is_typed && !records.is_empty() {
            let kinds =
                self.field_kinds(path, |kinds| records.iter().all(|record| kinds.matches(&record.fields))).await?;
            for record in &mut records {
                kinds.decode_fields(&mut record.fields);
            }
        }
        Ok(())
    }

    /// Checks and converts fields that are to be written. Few values need the kinds for that.
    pub(crate) async fn encode_fields(&self, path: &str, fields: &mut Value) -> Result<(), Error> {
        let Some(fields) = fields.as_object_mut() else { return Ok(()) };
        if !fields.values().any(|value| is_ambiguous(value, self.is_typed)) {
            return Ok(());
        }
        let is_usable = |kinds: &FieldKinds| {
            kinds.has_all(fields) && !(self.is_typed && kinds.wrong_unit_message(fields).is_some())
        };
        let kinds = match self.field_kinds(path, is_usable).await {
            // Let the write go ahead: its refusal is more informative than this error.
            Err(error) if matches!(error.kind(), Some(Kind::NotFound | Kind::Forbidden)) => return Ok(()),
            kinds => kinds?,
        };
        if self.is_typed {
            kinds.encode_fields(fields);
        }
        match kinds.wrong_unit_message(fields) {
            Some(message) if self.is_typed => return Err(Error::Settings(message)),
            // Only warn: clients of earlier releases wrote such a value, and a program may read the same number back.
            Some(message) => kinds.warn_once(&message),
            None => {}
        }
        Ok(())
    }

    /// Returns the kinds of a table's fields. Cached ones that fail `is_usable` may be outdated, and are fetched again.
    async fn field_kinds(&self, path: &str, is_usable: impl Fn(&FieldKinds) -> bool) -> Result<Arc<FieldKinds>, Error> {
        if let Some(kinds) = self.kinds_cache.get(path).filter(|kinds| is_usable(kinds)) {
            return Ok(kinds);
        }
        let kinds = Arc::new(FieldKinds::from_description(&self.send(Request::get(path)).await?.json()?));
        self.kinds_cache.insert(path, Arc::clone(&kinds));
        Ok(kinds)
    }
}
