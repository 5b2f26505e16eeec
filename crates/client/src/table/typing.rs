//! Conversions of records by the kinds of their fields, for which a table is described from time to time.

use super::record::Record;
use crate::cluster::Cluster;
use crate::error::{Error, Kind};
use crate::kinds::{Kinds, is_ambiguous};
use crate::request::Request;
use serde_json::Value;
use std::sync::Arc;

impl Cluster {
    /// Converts records from a response of the table at `path`, if this client is [typed](Cluster::typed).
    pub(super) async fn convert_read(&self, path: &str, mut records: Vec<&mut Record>) -> Result<(), Error> {
        if self.is_typed && !records.is_empty() {
            let kinds = self.kinds_of(path, |kinds| records.iter().all(|record| kinds.fit(&record.fields))).await?;
            for record in &mut records {
                kinds.read(&mut record.fields);
            }
        }
        Ok(())
    }

    /// Checks and converts fields that are to be written. Few values need the kinds for that.
    pub(crate) async fn convert_written(&self, path: &str, fields: &mut Value) -> Result<(), Error> {
        let Some(fields) = fields.as_object_mut() else { return Ok(()) };
        if !fields.values().any(|value| is_ambiguous(value, self.is_typed)) {
            return Ok(());
        }
        let suits = |kinds: &Kinds| kinds.has(fields) && !(self.is_typed && kinds.slip(fields).is_some());
        let kinds = match self.kinds_of(path, suits).await {
            // The refusal of the write says more.
            Err(error) if matches!(error.kind(), Some(Kind::NotFound | Kind::Forbidden)) => return Ok(()),
            kinds => kinds?,
        };
        if self.is_typed {
            kinds.write(fields);
        }
        match kinds.slip(fields) {
            Some(slip) if self.is_typed => return Err(Error::Settings(slip)),
            // The clients of earlier releases wrote it, and a program may read the same number back.
            Some(slip) => kinds.warn(&slip),
            None => {}
        }
        Ok(())
    }

    /// Returns the kinds of a table's fields. Cached ones that fail `is_usable` may be outdated, and are fetched again.
    async fn kinds_of(&self, path: &str, suits: impl Fn(&Kinds) -> bool) -> Result<Arc<Kinds>, Error> {
        if let Some(kinds) = self.kinds.get(path).filter(|kinds| suits(kinds)) {
            return Ok(kinds);
        }
        let kinds = Arc::new(Kinds::of(&self.send(Request::get(path)).await?.json()?));
        self.kinds.insert(path, Arc::clone(&kinds));
        Ok(kinds)
    }
}
