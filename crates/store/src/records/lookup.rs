//! Lookups: reads of several records by their keys, all from one snapshot.

use super::Records;
use super::find::with_mask;
use super::read::{requested_fields, to_record_view, unsortable_error};
use crate::types::{LookupResult, ReadOptions, ReadResponse};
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
        requester: &Requester,
        tenant: &str,
        table: &str,
        mut keys: Vec<String>,
        options: &ReadOptions,
    ) -> ApiResult<ReadResponse<LookupResult>> {
        let mut reading = TableRead::start(&self.node, requester, tenant, table).await?;
        let mut seen = BTreeSet::new();
        keys.retain(|key| seen.insert(key.clone()));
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
    ) -> ApiResult<ReadResponse<LookupResult>> {
        let TableRead { requester, target, .. } = reading;
        let fields = requested_fields(target, options)?;
        let draft = self.read_draft(requester, audit::Action::RecordQuery, target.record_resource("*"), &fields);
        let select = with_mask(RecordSelection::Keys(keys.to_vec()), visible_ids(target));
        let result = self.read_at_level(target, select, options, self.read_audit_entry(requester, target, draft)).await;
        let (result, draft) =
            result.map_err(|problem| if problem == unsortable_error() { too_large_error() } else { problem })?;
        reading.require_schema(&result.records).await?;
        let view = |(key, record): &(String, Record)| to_record_view(target, &fields, options.values, key, record);
        let mut records: Vec<RecordView> = result.records.iter().filter_map(view).collect();
        let missing = missing_keys(keys, &records);
        let released = self.node.export_table(requester, target, &fields, &mut records).await;
        self.node.audit_release(target, draft, released).await?;
        Ok(ReadResponse {
            value: LookupResult { records, missing },
            token: self.sign_token(target.tenant.id, result.vector)?,
        })
    }
}

fn missing_keys(keys: &[String], records: &[RecordView]) -> Vec<String> {
    let returned_keys: BTreeSet<&String> = records.iter().map(|record| &record.key).collect();
    keys.iter().filter(|key| !returned_keys.contains(key)).cloned().collect()
}

fn too_large_error() -> Problem {
    let message = format!("the records have {} MiB or more together: ask for fewer", LOOKUP_BYTES_MAX >> 20);
    Problem::invalid("keys", message)
}
