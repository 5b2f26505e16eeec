//! Exports: the records that match a filter, page by page, all from one snapshot.
//!
//! The first page pins the snapshot on its node. Each page checks rights and restrictions anew, and an erasure in the
//! table ends the export.

use super::cursor::invalid_token;
use super::pins::Snapshot;
use super::report::copy_target;
use super::validity::Validity;
use super::visibility::Visibility;
use super::{Records, filter, find, read};
use crate::types::{Read, ReadOptions, RecordPage};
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
const STEPS_MAX: usize = 20;

/// A request for a page of an export.
pub struct Wanted<'a> {
    pub filter: Option<&'a str>,
    /// The `next` of the previous page: the number of the pin, a space, and the position in hexadecimal.
    pub after: Option<&'a str>,
    pub limit: usize,
}

impl Snapshot {
    /// Returns the next records, and the position after them if there may be more.
    fn page(&self, mut after: Option<Vec<u8>>, limit: usize) -> ApiResult<(Vec<(String, Record)>, Option<Vec<u8>>)> {
        for _ in 0..STEPS_MAX {
            let (records, more) =
                find::scan(&self.reader, &self.target, self.filter.as_ref(), after.as_deref(), limit)?;
            if !records.is_empty() || more.is_none() {
                return Ok((records, more));
            }
            after = more;
        }
        Ok((Vec::new(), after))
    }
}

impl Records {
    /// Returns a page of an export. The token is a position in the table's change feed.
    pub async fn export_page(
        &self,
        who: &Requester,
        (tenant, table): (&str, &str),
        wanted: &Wanted<'_>,
        options: &ReadOptions,
    ) -> ApiResult<Read<RecordPage>> {
        let mut reading = TableRead::start(&self.node, who, tenant, table).await?;
        let fields = read::requested_fields(&reading.target, options)?.into_owned();
        let (pinned, after) = wanted.after.map(parse_position).transpose()?.unzip();
        let snapshot = match pinned {
            Some(id) => self.exports.get(id).ok_or_else(|| ended(GONE))?,
            None => Arc::new(self.begin_export(&reading, wanted.filter, options).await?),
        };
        self.check_export(pinned, &snapshot, &reading.target)?;
        let shared = Arc::clone(&snapshot);
        let limit = wanted.limit;
        let (found, more) = self.in_background(move || shared.page(after, limit)).await??;
        reading.require_schema(&found).await?;
        let target = &reading.target;
        self.node.require_fields(target, false).await?;
        let seen = read::audited(target, &found);
        let draft = self.read_draft(who, audit::Action::RecordQuery, target.record_resource("*"), &fields);
        let draft = AuditDraft { values: Some((None, serde_json::to_string(&seen).ok())), ..draft };
        let view = |(key, record): &(String, Record)| read::view(target, &fields, options.values, key, record);
        let mut records: Vec<RecordView> = found.iter().filter_map(view).collect();
        let released = async {
            if pinned.is_some() || more.is_some() {
                self.node.require_recipient(who, &target.tenant).await?;
            }
            self.node.export_table(who, target, &fields, &mut records).await
        };
        self.node.audit_release(target, Some(draft), released.await).await?;
        // `is_current` refreshes `reading.target`, so it must run before `check_export`.
        let is_current = reading.is_current().await?;
        self.check_export(pinned, &snapshot, &reading.target)?;
        if !is_current {
            return Err(rights_changed_problem());
        }
        let position = super::cursor::Position::new(snapshot.reader.vector(), snapshot.visibility);
        let token = self.sign_position(&reading.target, position)?;
        let more = self.keep_export(pinned, &snapshot, more)?;
        Ok(Read { value: RecordPage { records, more }, token })
    }

    /// Releases the snapshot of an export, if this node has it. It needs no permission check, because the page token is
    /// valid only for the user who got it.
    pub fn end_export(&self, after: Option<&str>) -> ApiResult<()> {
        let after = after.ok_or_else(|| Problem::invalid("end", "needs the page_token of the export"))?;
        self.exports.remove(parse_position(after)?.0);
        Ok(())
    }

    async fn begin_export(
        &self,
        reading: &TableRead<'_>,
        text: Option<&str>,
        options: &ReadOptions,
    ) -> ApiResult<Snapshot> {
        let target = copy_target(&reading.target);
        let filter = text.map(|text| filter::resolve(&target, text, "filter")).transpose()?;
        let validity = Validity::of(&self.node, target.tenant.id, &[target.table.id]);
        let token = options.token.as_deref();
        let reader =
            self.report_snapshot(&reading.requester, &target.tenant, token, target.record_resource("*")).await?;
        let visibility = Visibility::of(&self.node, &reading.requester, &target);
        Ok(Snapshot { reader, target, filter, validity, visibility })
    }

    /// Ends an export unless the session sees the table as at its beginning, and nothing was erased or moved since.
    fn check_export(&self, pinned: Option<u64>, snapshot: &Snapshot, now: &AuthorizedTable) -> ApiResult<()> {
        let before = &snapshot.target;
        let is_same = before.table == now.table && before.mask == now.mask && before.details == now.details;
        if is_same && Validity::of(&self.node, now.tenant.id, &[now.table.id]) == snapshot.validity {
            return Ok(());
        }
        let Some(id) = pinned else { return Err(rights_changed_problem()) };
        self.exports.remove(id);
        Err(ended("the table or the session's fields have changed, or records were erased or moved"))
    }

    /// Pins a snapshot after its first page, and releases it after the last one. Returns the next position.
    fn keep_export(
        &self,
        pinned: Option<u64>,
        snapshot: &Arc<Snapshot>,
        more: Option<Vec<u8>>,
    ) -> ApiResult<Option<String>> {
        let Some(more) = more else {
            if let Some(id) = pinned {
                self.exports.remove(id);
            }
            return Ok(None);
        };
        // Random, so that no other node or later process has a pin of this number.
        let id = pinned.unwrap_or_else(|| self.node.world.entropy.random_u64());
        if pinned.is_none() {
            self.exports.insert(id, snapshot.target.tenant.id, Arc::clone(snapshot))?;
        }
        Ok(Some(format!("{id:020} {}", hex::encode(more))))
    }
}

const GONE: &str = "this node does not have the snapshot: it has expired, or the first page came from another node";

fn ended(why: &str) -> Problem {
    Problem::invalid("page_token", format!("{why}: {}", crate::types::EXPORT_ENDED))
}

fn parse_position(position: &str) -> ApiResult<(u64, Vec<u8>)> {
    let (id, after) = position.split_once(' ').ok_or_else(invalid_token)?;
    id.parse().ok().zip(hex::decode(after).ok()).ok_or_else(invalid_token)
}
