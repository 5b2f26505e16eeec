//! The first step of an erasure: hides the versions that no lock protects.
//!
//! Invariant: a hidden version can get no lock. So the erasure may then delete its rows in every region without
//! checking again.

use super::lock::{Grounds, obstacle};
use super::purge::{about, grounds, parts_of, renewed, replaced_by};
use crate::error::Result;
use crate::row::{Kind, Row, Version};
use crate::rows::{ATTEMPTS_MAX, Rows, Stored, Write, contended};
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
/// The time after which it takes no further version either, so that its request gets a response.
const TIME_MAX: Duration = Duration::from_secs(8);
/// The highest number of retained versions that are listed and audited. Further ones are only counted.
const RETAINED_MAX: usize = 1_000;

/// Returns the ids of the selected versions, the oldest of each name first, without delete markers. Those that are
/// selected by their id need not exist.
pub(crate) async fn matching(rows: &Rows<'_>, wanted: &RecordingSelector) -> Result<Vec<Id>> {
    let mut spans = Vec::new();
    for (kind, names) in [(Kind::Version, &wanted.names), (Kind::Subject, &wanted.subjects)] {
        // A zero byte ends a name in a sort key, and no stored name has one.
        spans.extend(names.iter().filter(|name| !name.contains('\0')).map(|name| kind.named(name)));
    }
    let mut ids: Vec<Id> = wanted.versions.iter().filter_map(|id| Id::parse(id)).collect();
    for span in spans {
        for stored in rows.scan(span).all().await?.into_iter().rev() {
            match stored.row {
                Row::Version(version) if version.content().is_some() => ids.push(version.id),
                Row::Subject { version, .. } => {
                    ids.extend(originals(rows, version).await?);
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
async fn originals(rows: &Rows<'_>, id: Id) -> Result<Vec<Id>> {
    let version = |stored: Option<Stored>| match stored?.row {
        Row::Version(version) | Row::Erasing(version, _) => Some(version),
        _ => None,
    };
    let Some(copy) = version(rows.get(id).await?) else { return Ok(Vec::new()) };
    let sources = copy.lineage(rows.table).skip(1).filter(|(bucket, _)| *bucket == rows.table);
    let ids: Vec<Id> = sources.filter_map(|(_, id)| Id::parse(&id)).collect();
    if ids.is_empty() {
        return Ok(ids);
    }
    let size = |version: &Version| version.content().map(|content| content.size);
    let found = rows.get_all(&ids).await?.into_iter().rev().filter_map(version);
    Ok(found.filter(|one| one.name == copy.name && size(one) == size(&copy)).map(|one| one.id).collect())
}

pub(super) async fn withdraw(
    rows: &Rows<'_>,
    wanted: &RecordingSelector,
    draft: &AuditDraft,
) -> Result<WithdrawResult> {
    let until = Instant::now() + TIME_MAX;
    let mut ids = matching(rows, wanted).await?;
    // An earlier attempt may have hidden versions, which are then no longer sorted by their names.
    for stored in rows.scan(Kind::Leaving.named("")).all().await? {
        if let Row::Erasing(version, _) = stored.row
            && wanted.names.contains(&version.name)
        {
            ids.push(version.id);
        }
    }
    let grounds = grounds(rows, false).await?;
    let mut work =
        Withdrawal { rows, wanted, draft, grounds, decided: BTreeSet::new(), done: WithdrawResult::default() };
    for id in ids {
        if work.done.keys.len() >= KEYS_MAX || !work.done.keys.is_empty() && Instant::now() >= until {
            return Ok(WithdrawResult { has_more: true, ..work.done });
        }
        work.take(id).await?;
    }
    for name in &wanted.names {
        if !name.contains('\0') {
            work.hide_markers(name).await?;
        }
    }
    Ok(work.done)
}

struct Withdrawal<'a> {
    rows: &'a Rows<'a>,
    wanted: &'a RecordingSelector,
    draft: &'a AuditDraft,
    grounds: Grounds,
    /// The versions that are hidden, retained or gone.
    decided: BTreeSet<Id>,
    done: WithdrawResult,
}

impl Withdrawal<'_> {
    /// Hides a version, with the rows that would show its name or an earlier content afterwards.
    async fn take(&mut self, id: Id) -> Result<()> {
        let found = self.rows.get(id).await?.map(|stored| stored.row);
        let is_shown = matches!(found, Some(Row::Version(_)));
        let Some(Row::Version(version) | Row::Erasing(version, _)) = found else { return Ok(()) };
        if version.content().is_none() && is_shown {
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
                let draft = about(self.draft, rows, version, "erased");
                // The erasure has checked the restrictions that name one of its ids: its own request may hold them.
                let is_checked = self.wanted.versions.contains(&id.to_string()) && rows.restricts_upload(id);
                let restricted = (rows.restricts(version) && !is_checked).then(|| "the version is restricted".into());
                if let Some(reason) = obstacle(version.lock, renewed(rows, self.grounds)).or(restricted) {
                    return self.retain(id, reason, draft).await;
                }
                let ops = vec![Row::Erasing(version.clone(), self.grounds.now_ms).write(rows.table, Some(&stored.row))];
                let write = Write { guards: vec![stored.guard()], ops, drafts: vec![draft], is_strong: true };
                if rows.write(write).await?.is_none() {
                    continue;
                }
            }
            let keys = keys_of(rows, version).await?;
            self.done.keys.extend(keys);
            self.done.versions += u64::from(version.content().is_some());
            return Ok(());
        }
        Err(contended())
    }

    async fn retain(&mut self, id: Id, reason: String, draft: AuditDraft) -> Result<()> {
        self.done.retained_count += 1;
        if self.done.retained.len() < RETAINED_MAX {
            self.rows
                .node
                .write_audit(self.rows.tenant.id, AuditDraft { refused: Some(reason.clone()), ..draft })
                .await?;
            self.done.retained.push((id.to_string(), reason));
        }
        Ok(())
    }
}

/// Adds the keys of the given versions and uploads that no longer exist. The audit log still has their names, and a
/// restore may have brought back their parts and subjects.
pub(crate) async fn leftovers(rows: &Rows<'_>, ids: &BTreeSet<String>, done: &mut WithdrawResult) -> Result<()> {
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
                done.keys.extend(subjects.into_iter().flat_map(|found| found.records).map(|(key, _)| key));
                done.keys
                    .extend(parts_of(rows, id).await?.iter().map(|part| part.id).chain([id]).map(|id| id.to_string()));
            }
            Some(row) => done.has_more |= matches!(row, Row::Upload(_)),
        }
    }
    Ok(())
}

/// Returns the keys of all rows of a version.
pub(super) async fn keys_of(rows: &Rows<'_>, version: &Version) -> Result<Vec<String>> {
    let parts = if version.parts().is_empty() { Vec::new() } else { parts_of(rows, version.id).await? };
    let mut keys: Vec<String> = parts.iter().map(|part| part.id).chain([version.id]).map(|id| id.to_string()).collect();
    keys.extend(version.subject_rows().iter().map(Row::key));
    Ok(keys)
}
