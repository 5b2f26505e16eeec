//! Tests of storage and retention: nothing is stored twice, lost in a crash, or removed silently.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

mod common;

use archive::merge::EventMerger;
use archive::query::SearchProgress;
use archive::retention::{Hold, RemovalReason, RetentionPolicy};
use archive::{Archive, ArchiveError, LocalArchive, Span, Tenants};
use common::{NOW_MS, archive_with_events, event};
use model::duration::DAY_MS;
use proptest::prelude::*;
use std::collections::BTreeMap;
use std::path::Path;

fn sequences(archive: &Archive) -> Vec<i64> {
    let progress = SearchProgress::default();
    let audit = archive::AuditScope::from(Tenants::All);
    let events = EventMerger::new(archive.snapshot(&Tenants::All, Span::ALL), Span::ALL, &audit, &progress);
    let mut sequences: Vec<i64> =
        events.map(|event| event.raw.position.unwrap().sequence.try_into().unwrap()).collect();
    assert!(progress.skipped_files().is_empty(), "{:?}", progress.skipped_files());
    sequences.sort_unstable();
    sequences
}

/// Feeds events as the archive worker does, from the position that the archive returns.
fn feed(archive: &Archive, to: u64) {
    for sequence in archive.next_sequence("events/eu")..to {
        archive.append("events/eu", sequence, Some(event("acme", sequence)), NOW_MS);
    }
}

/// Copies a folder in the state that a crash would leave.
fn copy_folder(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let target = to.join(entry.file_name());
        if entry.path().is_dir() {
            copy_folder(&entry.path(), &target)
        } else {
            let _ = std::fs::copy(entry.path(), target).unwrap();
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(40))]
    // Invariant (detection): After any crash every event is in the archive once.
    #[test]
    fn crash_neither_loses_nor_duplicates_events(
        steps in proptest::collection::vec((1..40_u64, 0..4_u8), 1..10)
    ) {
        let root = tempfile::tempdir().unwrap();
        let mut folder = root.path().join("0");
        let mut archive = LocalArchive::open(&folder).unwrap();
        let mut end = 0;
        for (number, (count, action)) in steps.into_iter().enumerate() {
            end += count;
            feed(&archive, end);
            match action {
                0 => drop(archive.flush_to_disk().unwrap()),
                1 => drop(archive.compact(u64::MAX / 2, || true).unwrap()),
                2 => {
                    archive.flush_to_disk().unwrap();
                    let next = root.path().join(format!("{}", number + 1));
                    copy_folder(&folder, &next);
                    folder = next;
                    archive = LocalArchive::open(&folder).unwrap();
                }
                _ => archive = LocalArchive::open(&folder).unwrap(),
            }
            feed(&archive, end);
            prop_assert_eq!(sequences(&archive), (0..end.cast_signed()).collect::<Vec<_>>());
        }
    }
}

#[test]
fn reopened_archive_ignores_uncommitted_files() {
    let root = tempfile::tempdir().unwrap();
    let folder = root.path().join("archive");
    let archive = archive_with_events(&folder, 30);
    let commit = std::fs::read(folder.join("commit.json")).unwrap();
    feed(&archive, 60);
    archive.flush_to_disk().unwrap();
    assert_eq!(archive.files().len(), 2);
    drop(archive);
    std::fs::write(folder.join("commit.json"), commit).unwrap();
    std::fs::write(folder.join("tenant=acme/day=2026-11-23/hour=21/half.parquet.tmp"), b"half").ok();
    let archive = LocalArchive::open(&folder).unwrap();
    assert_eq!((archive.next_sequence("events/eu"), archive.files().len()), (30, 1));
    feed(&archive, 60);
    archive.flush_to_disk().unwrap();
    assert_eq!(sequences(&archive), (0..60).collect::<Vec<_>>());
}

#[test]
fn crash_after_compaction_does_not_duplicate_events() {
    let root = tempfile::tempdir().unwrap();
    let folder = root.path().join("archive");
    let archive = archive_with_events(&folder, 30);
    feed(&archive, 60);
    archive.flush_to_disk().unwrap();
    let before = root.path().join("before");
    copy_folder(&folder, &before);
    // A reader holds the old files while they are merged, and reads them to the end.
    let snapshot = archive.snapshot(&Tenants::All, Span::ALL);
    assert_eq!(archive.compact(NOW_MS + DAY_MS, || true).unwrap().rows, 60);
    assert!(snapshot.files.iter().all(|file| file.path.exists()));
    // The crash happens while both the old files and the new one exist.
    let crashed = root.path().join("crashed");
    copy_folder(&folder, &crashed);
    assert_eq!(sequences(&LocalArchive::open(&crashed).unwrap()), (0..60).collect::<Vec<_>>());
    // Later commits remember that the old files do not count.
    feed(&archive, 70);
    archive.flush_to_disk().unwrap();
    let crashed = root.path().join("crashed later");
    copy_folder(&folder, &crashed);
    assert_eq!(sequences(&LocalArchive::open(&crashed).unwrap()), (0..70).collect::<Vec<_>>());
    drop(snapshot);
    assert_eq!(archive.files().len(), 2);
    assert_eq!(archive::check::check(&folder, &encryption::FileCipher::plain(), |_| true).rows, 70);
    assert_eq!(archive::check::check(&before, &encryption::FileCipher::plain(), |_| true).rows, 60);
}

#[test]
fn duplicate_event_is_stored_once() {
    let folder = tempfile::tempdir().unwrap();
    let archive = LocalArchive::open(folder.path()).unwrap();
    for sequence in [0, 1, 1, 0, 2, 1] {
        archive.append("events/eu", sequence, Some(event("acme", sequence)), NOW_MS);
    }
    assert_eq!(archive.buffered_rows(), 3);
    assert_eq!(sequences(&archive), [0, 1, 2]);
}

#[test]
fn archive_file_encoding_is_deterministic() {
    let first = tempfile::tempdir().unwrap();
    let second = tempfile::tempdir().unwrap();
    let names = |folder: &Path| -> Vec<_> {
        archive_with_events(folder, 500).files().iter().map(|file| file.name.clone()).collect()
    };
    assert_eq!(names(first.path()), names(second.path()));
}

fn policy(days: u32, size_bytes_max: u64, holds: Vec<Hold>) -> RetentionPolicy {
    RetentionPolicy {
        default_days: days,
        days_by_tenant: BTreeMap::from([("short".into(), 1)]),
        holds,
        size_bytes_max,
        ..RetentionPolicy::default()
    }
}

/// Creates an archive with one event a day for ten days, from each of two tenants.
fn ten_day_archive(folder: &Path) -> LocalArchive {
    let archive = LocalArchive::open(folder).unwrap();
    for day in 0..10 {
        for (index, tenant) in ["acme", "short"].into_iter().enumerate() {
            let mut entry = event(tenant, day);
            entry.event.time_ms = NOW_MS + day * DAY_MS;
            entry.event.received_ms = entry.event.time_ms;
            archive.append(&format!("events/{index}"), day, Some(entry), NOW_MS);
        }
    }
    archive.flush_to_disk().unwrap();
    archive
}

// Invariant (detection): Events under legal hold are never deleted.
#[test]
fn retention_removes_expired_days_unless_under_legal_hold() {
    let folder = tempfile::tempdir().unwrap();
    let archive = ten_day_archive(folder.path());
    let now_ms = NOW_MS + 9 * DAY_MS;
    let hold = Hold { tenant: "short".into(), span: Span { from_ms: NOW_MS + 2 * DAY_MS, to_ms: NOW_MS + 4 * DAY_MS } };
    let policy = policy(5, u64::MAX, vec![hold]);
    let removals = archive.plan_removals(&policy, now_ms);
    assert!(removals.iter().all(|removal| removal.reason == RemovalReason::Expired && removal.rows == 1));
    removals.into_iter().for_each(|removal| archive.remove(removal.files));
    assert!(archive.plan_removals(&policy, now_ms).is_empty());
    let days = |tenant: &str| archive.files().iter().filter(|file| file.partition.tenant.as_ref() == tenant).count();
    // Acme keeps days four to nine. The other tenant keeps the two held days and the last two.
    assert_eq!((days("acme"), days("short")), (6, 4));
    let folder_count = std::fs::read_dir(folder.path().join("tenant=short")).unwrap().count();
    assert_eq!(folder_count, days("short"), "empty folders go too");
}

#[test]
fn disk_limit_removes_oldest_days_first() {
    let folder = tempfile::tempdir().unwrap();
    let archive = ten_day_archive(folder.path());
    let size_bytes = archive.size_bytes();
    let policy = policy(1000, size_bytes / 2, vec![Hold { tenant: "acme".into(), span: Span::ALL }]);
    let without_short = RetentionPolicy { days_by_tenant: BTreeMap::new(), ..policy.clone() };
    let removals = archive.plan_removals(&without_short, NOW_MS);
    assert!(!removals.is_empty() && removals.iter().all(|removal| removal.reason == RemovalReason::DiskLimit));
    assert!(removals.iter().all(|removal| removal.tenant.as_ref() == "short"));
    assert!(removals.windows(2).all(|pair| pair[0].day < pair[1].day));
    removals.into_iter().for_each(|removal| archive.remove(removal.files));
    assert!(archive.size_bytes() <= size_bytes / 2 || archive.is_blocked_by_holds(&without_short, NOW_MS));
    let all_held = RetentionPolicy {
        holds: vec![Hold { tenant: "acme".into(), span: Span::ALL }, Hold { tenant: "short".into(), span: Span::ALL }],
        size_bytes_max: 0,
        ..without_short
    };
    assert!(
        archive.plan_removals(&all_held, u64::MAX / 2).is_empty()
            && archive.is_blocked_by_holds(&all_held, u64::MAX / 2)
    );
}

// Invariant (tenants): A flood of events from one tenant does not shorten the retention of others.
#[test]
fn disk_limit_removes_only_events_of_flooding_tenant() {
    let folder = tempfile::tempdir().unwrap();
    let archive = ten_day_archive(folder.path());
    let before = archive.size_bytes();
    for number in 100..3_100 {
        let mut entry = event("flood", number);
        // The content cannot be compressed.
        let words = (number * 16..number * 16 + 16).map(|word| word.wrapping_mul(0x9e37_79b9_7f4a_7c15));
        entry.event.raw = words.map(|word| format!("{word:016x}")).collect::<String>().into();
        entry.event.time_ms = NOW_MS + 9 * DAY_MS;
        entry.event.received_ms = NOW_MS + 9 * DAY_MS;
        archive.append("events/eu", number, Some(entry), NOW_MS);
    }
    archive.flush_to_disk().unwrap();
    assert!(archive.size_bytes() > 2 * before);
    let policy = policy(1000, archive.size_bytes() - 1, Vec::new());
    let removals = archive.plan_removals(&RetentionPolicy { days_by_tenant: BTreeMap::new(), ..policy }, NOW_MS);
    // This day is the newest of all, and is removed nevertheless.
    let summary: Vec<_> = removals.iter().map(|removal| (&*removal.tenant, removal.rows, removal.reason)).collect();
    assert_eq!(summary, [("flood", 3_000, RemovalReason::DiskLimit)]);
}

#[test]
fn legal_hold_protects_events_received_very_late() {
    let folder = tempfile::tempdir().unwrap();
    let archive = LocalArchive::open(folder.path()).unwrap();
    let received_ms = NOW_MS + 60 * DAY_MS;
    for (number, time_ms) in [NOW_MS, received_ms].into_iter().enumerate() {
        let mut entry = event(["acme", "globex"][number], number as u64);
        entry.event.time_ms = time_ms;
        entry.event.received_ms = received_ms;
        archive.append("events/eu", number as u64, Some(entry), NOW_MS);
    }
    archive.flush_to_disk().unwrap();
    let removed_tenants = |from_ms: u64, to_ms: u64| {
        let hold = |tenant: &str| Hold { tenant: tenant.into(), span: Span { from_ms, to_ms } };
        let policy = policy(5, u64::MAX, vec![hold("acme"), hold("globex")]);
        let removals = archive.plan_removals(&policy, received_ms + 10 * DAY_MS);
        removals.iter().map(|removal| removal.tenant.to_string()).collect::<Vec<_>>()
    };
    // The stray of acme happened sixty days before the hour it lies in. The event of globex happened in that hour.
    assert_eq!(removed_tenants(NOW_MS, NOW_MS + DAY_MS), ["globex"]);
    assert_eq!(removed_tenants(received_ms, received_ms + 1), [] as [&str; 0]);
    assert_eq!(removed_tenants(received_ms + 2 * DAY_MS, u64::MAX), ["acme", "globex"]);
}

#[test]
fn flush_retried_after_failed_commit_loses_no_files() {
    let folder = tempfile::tempdir().unwrap();
    let archive = archive_with_events(folder.path(), 10);
    let commit = folder.path().join("commit.json");
    let saved = folder.path().join("aside");
    for (number, end) in (0..).zip([20, 30, 40]) {
        feed(&archive, end);
        // A folder in place of `commit.json` makes the commit fail after its files are written.
        std::fs::rename(&commit, &saved).unwrap();
        std::fs::create_dir(&commit).unwrap();
        assert!(matches!(archive.flush_to_disk(), Err(ArchiveError::Disk { .. })));
        std::fs::remove_dir(&commit).unwrap();
        std::fs::rename(&saved, &commit).unwrap();
        // The next commit writes the same events again, in later rounds with more.
        feed(&archive, end + number);
        archive.flush_to_disk().unwrap();
        let expected: Vec<i64> = (0..i64::try_from(end + number).unwrap()).collect();
        assert_eq!(sequences(&archive), expected);
        assert_eq!(sequences(&LocalArchive::open(folder.path()).unwrap()), expected, "after the next start");
        assert_eq!(archive::check::check(folder.path(), &encryption::FileCipher::plain(), |_| true).rows, end + number);
    }
}

#[test]
fn disk_failure_loses_no_events() {
    let folder = tempfile::tempdir().unwrap();
    let archive = archive_with_events(folder.path(), 10);
    feed(&archive, 20);
    // A file takes the place of the tenant's folder.
    let tenant = folder.path().join("tenant=acme");
    let saved = folder.path().join("aside");
    std::fs::rename(&tenant, &saved).unwrap();
    std::fs::write(&tenant, b"").unwrap();
    assert!(matches!(archive.flush_to_disk(), Err(ArchiveError::Disk { .. })));
    assert_eq!(archive.buffered_rows(), 10);
    std::fs::remove_file(&tenant).unwrap();
    std::fs::rename(&saved, &tenant).unwrap();
    archive.flush_to_disk().unwrap();
    assert_eq!(sequences(&archive), (0..20).collect::<Vec<_>>());
    assert_eq!(sequences(&LocalArchive::open(folder.path()).unwrap()), (0..20).collect::<Vec<_>>());
}
