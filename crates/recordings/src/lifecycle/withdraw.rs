//! The first step of an erasure: hides the versions that no lock keeps. The erasure then deletes their rows in every
//! region without asking again, which is safe because a hidden version can get no lock.

use super::lock::{Grounds, obstacle};
use super::purge::{about, grounds, parts_of, replaced_by};
use crate::error::Result;
use crate::row::{Kind, Row, Version};
use crate::rows::{ATTEMPTS_MAX, Rows, Write, contended};
use blobs::Id;
use machine::draft::AuditDraft;
use std::collections::BTreeSet;
use store::retention::{Wanted, Withdrawn};

/// The number of rows after which an erasure takes no further version. The control plane keeps their keys for ever.
pub(super) const KEYS_MAX: usize = 5_000;
/// The highest number of retained versions that are listed.
const RETAINED_MAX: usize = 1_000;

pub(super) async fn withdraw(rows: &Rows<'_>, wanted: &Wanted, draft: &AuditDraft) -> Result<Withdrawn> {
    let (grounds, mut done, mut seen) = (grounds(rows, false).await?, Withdrawn::default(), BTreeSet::new());
    let names = wanted.names.iter().map(|name| Kind::Version.named(name));
    let spans: Vec<_> = names.chain(wanted.subjects.iter().map(|subject| Kind::Subject.named(subject))).collect();
    for span in spans {
        // Oldest first, so that no replaced version shows while the others go.
        for stored in rows.scan(span).all().await?.into_iter().rev() {
            let (Row::Version(Version { id, .. }) | Row::Subject { version: id, .. }) = stored.row else { continue };
            if done.keys.len() >= KEYS_MAX {
                return Ok(Withdrawn { has_more: true, ..done });
            }
            if seen.insert(id) {
                hide(rows, (id, false), grounds, draft, &mut done).await?;
            }
        }
    }
    Ok(done)
}

/// `is_checked` says that the versions which this one has replaced are hidden already.
async fn hide(rows: &Rows<'_>, (id, is_checked): (Id, bool), grounds: Grounds, draft_of_all: &AuditDraft, done: &mut Withdrawn) -> Result<()> {
    for _ in 0..ATTEMPTS_MAX {
        let Some(stored) = rows.get(id).await? else { return Ok(()) };
        let version = match &stored.row {
            Row::Erasing(version, _) => version,
            Row::Version(version) => {
                let draft = AuditDraft { action: audit::Action::RecordingPurge, ..about(draft_of_all, rows, version, "erased") };
                if let Some(reason) = obstacle(version.lock, grounds) {
                    rows.node.record(rows.tenant.id, AuditDraft { refused: Some(reason.clone()), ..draft }).await?;
                    done.retained.extend((done.retained.len() < RETAINED_MAX).then(|| (id.to_string(), reason)));
                    return Ok(());
                }
                if version.is_null && !is_checked {
                    // The versions that it has replaced go too, or one of them would take its place.
                    let all = rows.versions(&version.name).await?;
                    for older in replaced_by(&all, id).into_iter().rev() {
                        Box::pin(hide(rows, (older, true), grounds, draft_of_all, done)).await?;
                    }
                }
                let ops = vec![Row::Erasing(version.clone(), grounds.now_ms).write(rows.table, Some(&stored.row))];
                if rows.write(Write { guards: vec![stored.guard()], ops, drafts: vec![draft], is_strong: true }).await?.is_none() {
                    continue;
                }
                version
            }
            _ => return Ok(()),
        };
        done.versions += u64::from(!done.keys.contains(&id.to_string()));
        done.keys.extend(keys_of(rows, version).await?);
        return Ok(());
    }
    Err(contended())
}

/// Returns the keys of all rows of a version.
pub(super) async fn keys_of(rows: &Rows<'_>, version: &Version) -> Result<Vec<String>> {
    let parts = if version.parts().is_empty() { Vec::new() } else { parts_of(rows, version.id).await? };
    let ids = parts.iter().map(|part| part.id).chain([version.id]).map(|id| id.to_string());
    Ok(ids.chain(version.subject_rows().iter().map(Row::key)).collect())
}
