//! Lookups: reads of several records by their keys, all from one snapshot.

use super::Records;
use super::find::with_mask;
use super::read::{requested_fields, unsortable, view};
use crate::types::{LookupResult, Read, ReadOptions};
use api::ApiResult;
use api::problem::Problem;
use api::types::{RecordView, Requester};
use machine::command::RecordSelection;
use machine::reads::page::LOOKUP_BYTES_MAX;
use model::Record;
use replica::release::mask::visible_ids;
use replica::release::table_read::TableRead;
use std::collections::BTreeSet;

impl Records {
    /// Reads records by their keys, which are validated. Restricted records are missing, as they are in lists.
    pub async fn lookup(
        &self,
        who: &Requester,
        tenant: &str,
        table: &str,
        mut keys: Vec<String>,
        options: &ReadOptions,
    ) -> ApiResult<Read<LookupResult>> {
        let mut reading = TableRead::start(&self.node, who, tenant, table).await?;
        let mut known = BTreeSet::new();
        keys.retain(|key| known.insert(key.clone()));
        loop {
            let response = self.read_keys(&reading, &keys, options).await;
            if reading.is_current().await? {
                return response;
            }
        }
    }

    async fn read_keys(
        &self,
        reading: &TableRead<'_>,
        keys: &[String],
        options: &ReadOptions,
    ) -> ApiResult<Read<LookupResult>> {
        let TableRead { requester: who, target, .. } = reading;
        let wanted = requested_fields(target, options)?;
        let draft = self.read_draft(who, audit::Action::RecordQuery, target.record_resource("*"), &wanted);
        let select = with_mask(RecordSelection::Keys(keys.to_vec()), visible_ids(target));
        let found = self.read_at_level(target, select, options, self.read_entry(who, target, draft)).await;
        let (found, draft) = found.map_err(|problem| if problem == unsortable() { too_large() } else { problem })?;
        reading.require_schema(&found.records).await?;
        let view = |(key, record): &(String, Record)| view(target, &wanted, options.values, key, record);
        let mut records: Vec<RecordView> = found.records.iter().filter_map(view).collect();
        let missing = missing(keys, &records);
        let released = self.node.export_table(who, target, &wanted, &mut records).await;
        self.node.audit_release(target, draft, released).await?;
        Ok(Read { value: LookupResult { records, missing }, token: self.sign(target.tenant.id, found.vector)? })
    }
}

fn missing(keys: &[String], records: &[RecordView]) -> Vec<String> {
    let found: BTreeSet<&String> = records.iter().map(|record| &record.key).collect();
    keys.iter().filter(|key| !found.contains(key)).cloned().collect()
}

fn too_large() -> Problem {
    let message = format!("the records have {} MiB or more together: ask for fewer", LOOKUP_BYTES_MAX >> 20);
    Problem::invalid("keys", message)
}
