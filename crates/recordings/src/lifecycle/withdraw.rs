//! The first step of an erasure: hides the versions that no lock protects.
//!
//! Invariant: a hidden version can get no lock. So the erasure may then delete its rows in every region without
//! checking again.

use super::lock::{RemovalContext, removal_blocker};
use super::purge::{load_parts, load_removal_context, refresh_tenant_hold, replaced_by, version_draft};
use crate::error::Result;
use crate::row::{Row, RowKind, Version};
use crate::rows::{ATTEMPTS_MAX, BucketRows, RowWrite, StoredRow, contention_error};
use blobs::Id;
use machine::command::RecordSelection;
use machine::draft::AuditDraft;
use model::VersionVector;
use std::collections::BTreeSet;
use std::time::Duration;
use store::retention::{RecordingSelector, WithdrawResult};
use tokio::time::Instant;

/// The number of rows after which an erasure takes no further version. The control plane keeps their keys for ever.
pub(super) const KEYS_MAX: usize = 5_000;
/// The time after which an erasure takes no further version, so that its request gets a response.
const TIME_MAX: Duration = Duration::from_secs(8);
/// The highest number of retained versions that are listed and audited. Further ones are only counted.
const RETAINED_MAX: usize = 1_000;

/// Returns the ids of the selected versions, the oldest of each name first, without delete markers. Those that are
/// selected by their id need not exist.
pub(crate) async fn matching_ids(rows: &BucketRows<'_>, selection: &RecordingSelector) -> Result<Vec<Id>> {
    let mut spans = Vec::new();
    for (kind, names) in [(RowKind::Version, &selection.names), (RowKind::Subject, &selection.subjects)] {
        // A zero byte ends a name in a sort key, and no stored name has one.
        spans.extend(names.iter().filter(|name| !name.contains('\0')).map(|name| kind.name_span(name)));
    }
    let mut ids: Vec<Id> = selection.versions.iter().filter_map(|id| Id::parse(id)).collect();
    for span in spans {
        for stored in rows.scan(span).collect_all().await?.into_iter().rev() {
            match stored.row {
                Row::Version(version) if version.content().is_some() => ids.push(version.id),
                Row::Subject { version, .. } => {
                    ids.extend(copy_sources(rows, version).await?);
                    ids.push(version);
                }
                _ => {}
            }
        }
    }
    let mut seen = BTreeSet::new();
    ids.retain(|id| seen.insert(*id));
    Ok(ids)
}

/// Returns the versions of the same name of which a version is a full copy, the oldest first. An S3 client adds a
/// subject by such a copy, so they are the same person's. A source of another name may be shared by many people.
async fn copy_sources(rows: &BucketRows<'_>, id: Id) -> Result<Vec<Id>> {
    let as_version = |stored: Option<StoredRow>| match stored?.row {
        Row::Version(as_version) | Row::Erasing(as_version, _) => Some(as_version),
        _ => None,
    };
    let Some(copy) = as_version(rows.get(id).await?) else { return Ok(Vec::new()) };
    let sources = copy.lineage(rows.table).skip(1).filter(|(bucket, _)| *bucket == rows.table);
    let ids: Vec<Id> = sources.filter_map(|(_, id)| Id::parse(&id)).collect();
    if ids.is_empty() {
        return Ok(ids);
    }
    let size = |as_version: &Version| as_version.content().map(|content| content.size);
    let candidates = rows.get_all(&ids).await?.into_iter().rev().filter_map(as_version);
    Ok(candidates
        .filter(|source| source.name == copy.name && size(source) == size(&copy))
        .map(|source| source.id)
        .collect())
}

pub(super) async fn withdraw(
    rows: &BucketRows<'_>,
    selection: &RecordingSelector,
    draft: &AuditDraft,
) -> Result<WithdrawResult> {
    let deadline = Instant::now() + TIME_MAX;
    let mut ids = matching_ids(rows, selection).await?;
    // An earlier attempt may have hidden versions, which are then no longer sorted by their names.
    for stored in rows.scan(RowKind::Removing.name_span("")).collect_all().await? {
        if let Row::Erasing(version, _) = stored.row
            && selection.names.contains(&version.name)
        {
            ids.push(version.id);
        }
    }
    let context = load_removal_context(rows, false).await?;
    let mut withdrawal =
        Withdrawal { rows, selection, draft, context, decided: BTreeSet::new(), result: WithdrawResult::default() };
    for id in ids {
        if withdrawal.result.keys.len() >= KEYS_MAX || !withdrawal.result.keys.is_empty() && Instant::now() >= deadline
        {
            return Ok(WithdrawResult { has_more: true, ..withdrawal.result });
        }
        withdrawal.withdraw_version(id).await?;
    }
    for name in &selection.names {
        if !name.contains('\0') {
            withdrawal.hide_markers(name).await?;
        }
    }
    Ok(withdrawal.result)
}

struct Withdrawal<'a> {
    rows: &'a BucketRows<'a>,
    selection: &'a RecordingSelector,
    draft: &'a AuditDraft,
    context: RemovalContext,
    /// The versions that are hidden, retained or gone.
    decided: BTreeSet<Id>,
    result: WithdrawResult,
}

impl Withdrawal<'_> {
    /// Hides a version, with the rows that would show its name or an earlier content afterwards.
    async fn withdraw_version(&mut self, id: Id) -> Result<()> {
        let row = self.rows.get(id).await?.map(|stored| stored.row);
        let is_visible = matches!(row, Some(Row::Version(_)));
        let Some(Row::Version(version) | Row::Erasing(version, _)) = row else { return Ok(()) };
        if version.content().is_none() && is_visible {
            return self.hide_markers(&version.name).await;
        }
        if version.is_null {
            let replaced = replaced_by(&self.rows.versions(&version.name).await?, id);
            for older in replaced.into_iter().rev() {
                self.hide(older).await?;
            }
        }
        self.hide(id).await?;
        self.hide_markers(&version.name).await
    }

    /// Hides the delete markers of a name that hide no version. The others keep retained versions out of sight.
    async fn hide_markers(&mut self, name: &str) -> Result<()> {
        let versions = self.rows.versions(name).await?;
        for stored in versions.into_iter().rev() {
            match stored.row {
                Row::Version(marker) if marker.content().is_none() => self.hide(marker.id).await?,
                _ => break,
            }
        }
        Ok(())
    }

    async fn hide(&mut self, id: Id) -> Result<()> {
        if !self.decided.insert(id) {
            return Ok(());
        }
        let rows = self.rows;
        for _ in 0..ATTEMPTS_MAX {
            let Some(stored) = rows.get(id).await? else { return Ok(()) };
            let (Row::Version(version) | Row::Erasing(version, _)) = &stored.row else { return Ok(()) };
            if matches!(stored.row, Row::Version(_)) {
                let draft = version_draft(self.draft, rows, version, "erased");
                // The erasure has checked the restrictions that name one of its ids: its own request may hold them.
                let is_checked = self.selection.versions.contains(&id.to_string()) && rows.is_upload_restricted(id);
                let restricted =
                    (rows.is_restricted(version) && !is_checked).then(|| "the version is restricted".into());
                if let Some(reason) =
                    removal_blocker(version.lock, refresh_tenant_hold(rows, self.context)).or(restricted)
                {
                    return self.record_retained(id, reason, draft).await;
                }
                let ops = vec![Row::Erasing(version.clone(), self.context.now_ms).to_op(rows.table, Some(&stored.row))];
                let write = RowWrite { guards: vec![stored.guard()], ops, drafts: vec![draft], is_strong: true };
                if rows.write(write).await?.is_none() {
                    continue;
                }
            }
            let keys = row_keys(rows, version).await?;
            self.result.keys.extend(keys);
            self.result.versions += u64::from(version.content().is_some());
            return Ok(());
        }
        Err(contention_error())
    }

    async fn record_retained(&mut self, id: Id, reason: String, draft: AuditDraft) -> Result<()> {
        self.result.retained_count += 1;
        if self.result.retained.len() < RETAINED_MAX {
            self.rows
                .node
                .write_audit(self.rows.tenant.id, AuditDraft { refused: Some(reason.clone()), ..draft })
                .await?;
            self.result.retained.push((id.to_string(), reason));
        }
        Ok(())
    }
}

/// Adds the keys of the given versions and uploads that no longer exist. The audit log still has their names, and a
/// restore may have brought back their parts and subjects.
pub(crate) async fn add_leftover_keys(
    rows: &BucketRows<'_>,
    ids: &BTreeSet<String>,
    withdrawn: &mut WithdrawResult,
) -> Result<()> {
    for id in ids.iter().filter_map(|id| Id::parse(id)) {
        match rows.get(id).await?.map(|stored| stored.row) {
            None | Some(Row::Discarded(_)) => {
                // The keys of a version's subjects are its id, `s` and a number.
                let from = format!("{id}s");
                let to = Some(format!("{id}t"));
                let limit = u8::MAX.into();
                let subjects = rows
                    .query(
                        rows.table,
                        vec![RecordSelection::Range { from, to, after: None, limit }],
                        VersionVector::new(),
                    )
                    .await?;
                withdrawn.keys.extend(subjects.into_iter().flat_map(|page| page.records).map(|(key, _)| key));
                withdrawn.keys.extend(
                    load_parts(rows, id).await?.iter().map(|part| part.id).chain([id]).map(|id| id.to_string()),
                );
            }
            Some(row) => withdrawn.has_more |= matches!(row, Row::Upload(_)),
        }
    }
    Ok(())
}

/// Returns the keys of all rows of a version.
pub(super) async fn row_keys(rows: &BucketRows<'_>, version: &Version) -> Result<Vec<String>> {
    let parts = if version.parts().is_empty() { Vec::new() } else { load_parts(rows, version.id).await? };
    let mut keys: Vec<String> = parts.iter().map(|part| part.id).chain([version.id]).map(|id| id.to_string()).collect();
    keys.extend(version.subject_rows().iter().map(Row::key));
    Ok(keys)
}
