//! Encrypted archives: nothing in them can be read without the key, and unencrypted files get encrypted.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

mod common;

use archive::check::check;
use archive::{Archive, ArchiveError, LocalArchive, Tenants};
use common::{NOW_MS, archive_with_events, event};
use encryption::FileCipher;
use encryption::testing::file_cipher;
use std::path::Path;

/// Returns the files and folders that show the tenant or an event, by name or by content.
fn plaintext_leaks(folder: &Path) -> Vec<String> {
    let mut leaks = Vec::new();
    for entry in std::fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        let has_plaintext = |bytes: &[u8]| {
            ["acme", "event number"].iter().any(|text| bytes.windows(text.len()).any(|part| part == text.as_bytes()))
        };
        if has_plaintext(path.file_name().unwrap().as_encoded_bytes())
            || path.is_file() && has_plaintext(&std::fs::read(&path).unwrap())
        {
            leaks.push(path.display().to_string());
        }
        if path.is_dir() {
            leaks.extend(plaintext_leaks(&path));
        }
    }
    leaks
}

fn event_count(archive: &Archive) -> u64 {
    archive.files().iter().map(|file| file.name.rows).sum()
}

#[test]
fn existing_plaintext_archive_files_can_be_encrypted() {
    let folder = tempfile::tempdir().unwrap();
    archive_with_events(folder.path(), 10);
    assert!(!plaintext_leaks(folder.path()).is_empty());
    let archive = LocalArchive::open_with(folder.path(), &file_cipher(1)).unwrap();
    for sequence in 10..20 {
        archive.append("events/eu", sequence, Some(event("acme", sequence)), NOW_MS);
    }
    archive.flush_to_disk().unwrap();
    assert_eq!((event_count(&archive), archive.unencrypted_files().len()), (20, 1));
    // A search that still runs keeps its files.
    let reader = archive.snapshot(&Tenants::one("acme"), archive::Span::ALL);
    for file in archive.unencrypted_files() {
        archive.encrypt(std::sync::Arc::clone(&file)).unwrap();
        // It was replaced already, so a second time changes nothing.
        archive.encrypt(file).unwrap();
    }
    assert_eq!((event_count(&archive), archive.unencrypted_files().len()), (20, 0));
    drop(reader);
    drop(archive);
    let archive = LocalArchive::open_with(folder.path(), &file_cipher(1)).unwrap();
    assert_eq!((event_count(&archive), archive.next_sequence("events/eu")), (20, 20));
    let report = check(folder.path(), &file_cipher(1), |_| true);
    assert_eq!((report.rows, report.broken.len()), (20, 0), "{report:?}");
    archive.compact(NOW_MS + 86_400_000, || true).unwrap();
    assert_eq!((event_count(&archive), archive.files().len()), (20, 1));
    assert_eq!(plaintext_leaks(folder.path()), [""; 0]);
}

#[test]
fn archive_encryption_skips_damaged_file() {
    let folder = tempfile::tempdir().unwrap();
    let path = archive_with_events(folder.path(), 10).files()[0].path.clone();
    let mut bytes = std::fs::read(&path).unwrap();
    bytes[100] ^= 1;
    std::fs::write(&path, bytes).unwrap();
    let archive = LocalArchive::open_with(folder.path(), &file_cipher(1)).unwrap();
    archive.encrypt(archive.unencrypted_files().remove(0)).unwrap();
    assert!(archive.broken_files().contains_key(&path) && archive.unencrypted_files().is_empty());
    assert_eq!(check(folder.path(), &file_cipher(1), |_| true).broken.len(), 1);
}

#[test]
fn opening_with_wrong_key_fails_and_leaves_archive_intact() {
    let folder = tempfile::tempdir().unwrap();
    let archive = LocalArchive::open_with(folder.path(), &file_cipher(1)).unwrap();
    archive.append("events/eu", 0, Some(event("acme", 0)), NOW_MS);
    archive.flush_to_disk().unwrap();
    drop(archive);
    for files in [FileCipher::plain(), file_cipher(2)] {
        assert!(matches!(LocalArchive::open_with(folder.path(), &files), Err(ArchiveError::Broken { .. })));
        assert_eq!(check(folder.path(), &files, |_| true).broken.len(), 1);
    }
    assert_eq!(event_count(&LocalArchive::open_with(folder.path(), &file_cipher(1)).unwrap()), 1);
}

#[test]
fn restored_file_of_erased_tenant_is_unreadable() {
    let folder = tempfile::tempdir().unwrap();
    let archive = LocalArchive::open_with(folder.path(), &file_cipher(1)).unwrap();
    for (sequence, tenant) in (0..).zip(["acme", "other"]) {
        archive.append("events/eu", sequence, Some(event(tenant, sequence)), NOW_MS);
    }
    archive.flush_to_disk().unwrap();
    archive.append("events/eu", 2, Some(event("acme", 2)), NOW_MS);
    let path = archive.snapshot(&Tenants::one("acme"), archive::Span::ALL).files[0].path.clone();
    let saved = std::fs::read(&path).unwrap();
    assert!(archive.erase("acme").unwrap().is_some());
    assert_eq!((event_count(&archive), archive.buffered_rows(), archive.erase("acme").unwrap()), (1, 0, None));
    std::fs::create_dir_all(path.parent().unwrap()).unwrap();
    std::fs::write(&path, saved).unwrap();
    let report = check(folder.path(), &file_cipher(1), |_| true);
    assert!(report.rows == 1 && report.broken[path.to_str().unwrap()].contains("destroyed"), "{report:?}");
}

#[test]
fn audit_fields_omitted_from_archive_are_rebuilt_on_read() {
    let [full, short] = [false, true].map(|use_fast_path| {
        let folder = tempfile::tempdir().unwrap();
        let archive = LocalArchive::open(folder.path()).unwrap();
        let entry = common::audit_entry("acme", 0);
        let position = entry.event.position.clone();
        let bytes = entry.event.raw.clone();
        let raw = events::RawEvent { source: entry.source, received_ms: NOW_MS, position, bytes };
        match use_fast_path {
            true => archive.append_audit("audit/eu-0", 0, &raw, |_| true, NOW_MS),
            false => archive.append("audit/eu-0", 0, Some(entry), NOW_MS),
        }
        let buffered = archive.snapshot(&Tenants::All, archive::Span::ALL).buffered;
        let size_bytes = archive.flush_to_disk().unwrap().size_bytes;
        let file = archive::read::FileReader::open(&archive.files()[0]).unwrap();
        let columns = [0, archive::row::schema().index_of("fields").unwrap()];
        (size_bytes, buffered, file.read(0, &columns, None).unwrap().next().unwrap().unwrap())
    });
    assert!(short.0 < full.0);
    assert_eq!((short.1, short.2), (full.1, full.2));
}
