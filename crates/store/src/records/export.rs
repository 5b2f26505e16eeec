//! Exports: the records that match a filter, page by page, all from one snapshot.
//!
//! The first page pins the snapshot on its node. Each page checks rights and restrictions anew, and an erasure in the
//! table ends the export.

use super::bulk_read::clone_target;
use super::cursor::invalid_token;
use super::pins::ExportSnapshot;
use super::validity::SnapshotValidity;
use super::visibility::Visibility;
use super::{Records, filter, find, read};
use crate::types::{ReadOptions, ReadResponse, RecordPage};
use api::ApiResult;
use api::problem::Problem;
use api::types::{RecordView, Requester};
use machine::draft::AuditDraft;
use model::Record;
use replica::auth::authorize::AuthorizedTable;
use replica::release::rights_changed_problem;
use replica::release::table_read::TableRead;
use std::sync::Arc;

/// The number of scans without a match after which an empty page is returned.
const EMPTY_SCANS_MAX: usize = 20;

/// A request for a page of an export.
pub struct ExportRequest<'a> {
    pub filter: Option<&'a str>,
    /// The `next` of the previous page: the number of the pin, a space, and the position in hexadecimal.
    pub after: Option<&'a str>,
    pub limit: usize,
}

impl ExportSnapshot {
    /// Returns the next records, and the position after them if there may be more.
    fn read_page(
        &self,
        mut after: Option<Vec<u8>>,
        limit: usize,
    ) -> ApiResult<(Vec<(String, Record)>, Option<Vec<u8>>)> {
        for _ in 0..EMPTY_SCANS_MAX {
            let (records, next_position) =
                find::scan(&self.reader, &self.target, self.filter.as_ref(), after.as_deref(), limit)?;
            if !records.is_empty() || next_position.is_none() {
                return Ok((records, next_position));
            }
            after = next_position;
        }
        Ok((Vec::new(), after))
    }
}

impl Records {
    /// Returns a page of an export. The token is a position in the table's change feed.
    pub async fn export_page(
        &self,
        requester: &Requester,
        (tenant, table): (&str, &str),
        request: &ExportRequest<'_>,
        options: &ReadOptions,
    ) -> ApiResult<ReadResponse<RecordPage>> {
        let mut reading = TableRead::start(&self.node, requester, tenant, table).await?;
        let fields = read::requested_fields(&reading.target, options)?.into_owned();
        let (pin_id, after) = request.after.map(parse_position).transpose()?.unzip();
        let snapshot = match pin_id {
            Some(id) => self.exports.get(id).ok_or_else(|| export_ended(SNAPSHOT_GONE))?,
            None => Arc::new(self.start_export(&reading, request.filter, options).await?),
        };
        self.check_export(pin_id, &snapshot, &reading.target)?;
        let shared = Arc::clone(&snapshot);
        let limit = request.limit;
        let (rows, next_position) = self.run_low_priority(move || shared.read_page(after, limit)).await??;
        reading.require_schema(&rows).await?;
        let target = &reading.target;
        self.node.require_fields(target, false).await?;
        let audited_keys = read::audit_labels(target, &rows);
        let draft = self.read_draft(requester, audit::Action::RecordQuery, target.record_resource("*"), &fields);
        let draft = AuditDraft { values: Some((None, serde_json::to_string(&audited_keys).ok())), ..draft };
        let view =
            |(key, record): &(String, Record)| read::to_record_view(target, &fields, options.values, key, record);
        let mut records: Vec<RecordView> = rows.iter().filter_map(view).collect();
        let released = async {
            if pin_id.is_some() || next_position.is_some() {
                self.node.require_recipient(requester, &target.tenant).await?;
            }
            self.node.export_table(requester, target, &fields, &mut records).await
        };
        self.node.audit_release(target, Some(draft), released.await).await?;
        // `is_current` refreshes `reading.target`, so it must run before `check_export`.
        let is_current = reading.is_current().await?;
        self.check_export(pin_id, &snapshot, &reading.target)?;
        if !is_current {
            return Err(rights_changed_problem());
        }
        let position = super::cursor::FeedPosition::new(snapshot.reader.vector(), snapshot.visibility);
        let token = self.sign_position(&reading.target, position)?;
        let next_position = self.update_export_pin(pin_id, &snapshot, next_position)?;
        Ok(ReadResponse { value: RecordPage { records, next: next_position }, token })
    }

    /// Releases the snapshot of an export, if this node has it. It needs no permission check, because the page token is
    /// valid only for the user who got it.
    pub fn end_export(&self, after: Option<&str>) -> ApiResult<()> {
        let after = after.ok_or_else(|| Problem::invalid("end", "needs the page_token of the export"))?;
        self.exports.remove(parse_position(after)?.0);
        Ok(())
    }

    async fn start_export(
        &self,
        reading: &TableRead<'_>,
        text: Option<&str>,
        options: &ReadOptions,
    ) -> ApiResult<ExportSnapshot> {
        let target = clone_target(&reading.target);
        let filter = text.map(|text| filter::resolve(&target, text, "filter")).transpose()?;
        let validity = SnapshotValidity::capture(&self.node, target.tenant.id, &[target.table.id]);
        let token = options.token.as_deref();
        let reader =
            self.bulk_read_snapshot(&reading.requester, &target.tenant, token, target.record_resource("*")).await?;
        let visibility = Visibility::capture(&self.node, &reading.requester, &target);
        Ok(ExportSnapshot { reader, target, filter, validity, visibility })
    }

    /// Ends an export unless the session sees the table as at its beginning, and nothing was erased or moved since.
    fn check_export(&self, pin_id: Option<u64>, snapshot: &ExportSnapshot, current: &AuthorizedTable) -> ApiResult<()> {
        let original = &snapshot.target;
        let is_same =
            original.table == current.table && original.mask == current.mask && original.details == current.details;
        if is_same && SnapshotValidity::capture(&self.node, current.tenant.id, &[current.table.id]) == snapshot.validity
        {
            return Ok(());
        }
        let Some(id) = pin_id else { return Err(rights_changed_problem()) };
        self.exports.remove(id);
        Err(export_ended("the table or the session's fields have changed, or records were erased or moved"))
    }

    /// Pins a snapshot after its first page, and releases it after the last one. Returns the next position.
    fn update_export_pin(
        &self,
        pin_id: Option<u64>,
        snapshot: &Arc<ExportSnapshot>,
        next_position: Option<Vec<u8>>,
    ) -> ApiResult<Option<String>> {
        let Some(next_position) = next_position else {
            if let Some(id) = pin_id {
                self.exports.remove(id);
            }
            return Ok(None);
        };
        // Random, so that no other node or later process has a pin of this number.
        let id = pin_id.unwrap_or_else(|| self.node.world.entropy.random_u64());
        if pin_id.is_none() {
            self.exports.insert(id, snapshot.target.tenant.id, Arc::clone(snapshot))?;
        }
        Ok(Some(format!("{id:020} {}", hex::encode(next_position))))
    }
}

const SNAPSHOT_GONE: &str =
    "this node does not have the snapshot: it has expired, or the first page came from another node";

fn export_ended(reason: &str) -> Problem {
    Problem::invalid("page_token", format!("{reason}: {}", crate::types::EXPORT_ENDED))
}

fn parse_position(position: &str) -> ApiResult<(u64, Vec<u8>)> {
    let (id, after) = position.split_once(' ').ok_or_else(invalid_token)?;
    id.parse().ok().zip(hex::decode(after).ok()).ok_or_else(invalid_token)
}
