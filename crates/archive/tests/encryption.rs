//! Encrypted archives: nothing in them can be read without the key, and unencrypted files get encrypted.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

mod common;

use archive::check::check;
use archive::{Archive, ArchiveError, LocalArchive, Tenants};
use common::{NOW_MS, event, filled};
use encryption::FileCipher;
use encryption::testing::file_cipher;
use std::path::Path;

/// Returns the files and folders that show the tenant or an event, by name or by content.
fn shown(folder: &Path) -> Vec<String> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        let has = |bytes: &[u8]| {
            ["acme", "event number"].iter().any(|text| bytes.windows(text.len()).any(|part| part == text.as_bytes()))
        };
        if has(path.file_name().unwrap().as_encoded_bytes()) || path.is_file() && has(&std::fs::read(&path).unwrap()) {
            found.push(path.display().to_string());
        }
        if path.is_dir() {
            found.extend(shown(&path));
        }
    }
    found
}

fn events(archive: &Archive) -> u64 {
    archive.files().iter().map(|file| file.name.rows).sum()
}

#[test]
fn files_from_before_are_read_and_become_encrypted() {
    let folder = tempfile::tempdir().unwrap();
    filled(folder.path(), 10);
    assert!(!shown(folder.path()).is_empty());
    let archive = LocalArchive::open_with(folder.path(), &file_cipher(1)).unwrap();
    for sequence in 10..20 {
        archive.take("events/eu", sequence, Some(event("acme", sequence)), NOW_MS);
    }
    archive.roll().unwrap();
    assert_eq!((events(&archive), archive.plain_files().len()), (20, 1));
    // A search that still runs keeps its files.
    let reader = archive.snapshot(&Tenants::one("acme"), archive::Span::ALL);
    for file in archive.plain_files() {
        archive.encrypt(std::sync::Arc::clone(&file)).unwrap();
        // It was replaced already, so a second time changes nothing.
        archive.encrypt(file).unwrap();
    }
    assert_eq!((events(&archive), archive.plain_files().len()), (20, 0));
    drop(reader);
    drop(archive);
    let archive = LocalArchive::open_with(folder.path(), &file_cipher(1)).unwrap();
    assert_eq!((events(&archive), archive.next("events/eu")), (20, 20));
    let report = check(folder.path(), &file_cipher(1), |_| true);
    assert_eq!((report.rows, report.broken.len()), (20, 0), "{report:?}");
    archive.compact(NOW_MS + 86_400_000, || true).unwrap();
    assert_eq!((events(&archive), archive.files().len()), (20, 1));
    assert_eq!(shown(folder.path()), [""; 0]);
}

#[test]
fn a_broken_file_is_reported_and_not_made_good() {
    let folder = tempfile::tempdir().unwrap();
    let path = filled(folder.path(), 10).files()[0].path.clone();
    let mut bytes = std::fs::read(&path).unwrap();
    bytes[100] ^= 1;
    std::fs::write(&path, bytes).unwrap();
    let archive = LocalArchive::open_with(folder.path(), &file_cipher(1)).unwrap();
    archive.encrypt(archive.plain_files().remove(0)).unwrap();
    assert!(archive.broken().contains_key(&path) && archive.plain_files().is_empty());
    assert_eq!(check(folder.path(), &file_cipher(1), |_| true).broken.len(), 1);
}

#[test]
fn without_its_key_an_archive_is_refused_and_stays() {
    let folder = tempfile::tempdir().unwrap();
    let archive = LocalArchive::open_with(folder.path(), &file_cipher(1)).unwrap();
    archive.take("events/eu", 0, Some(event("acme", 0)), NOW_MS);
    archive.roll().unwrap();
    drop(archive);
    for files in [FileCipher::plain(), file_cipher(2)] {
        assert!(matches!(LocalArchive::open_with(folder.path(), &files), Err(ArchiveError::Broken { .. })));
        assert_eq!(check(folder.path(), &files, |_| true).broken.len(), 1);
    }
    assert_eq!(events(&LocalArchive::open_with(folder.path(), &file_cipher(1)).unwrap()), 1);
}

#[test]
fn a_file_of_an_erased_tenant_does_not_open_if_it_is_put_back() {
    let folder = tempfile::tempdir().unwrap();
    let archive = LocalArchive::open_with(folder.path(), &file_cipher(1)).unwrap();
    for (sequence, tenant) in (0..).zip(["acme", "other"]) {
        archive.take("events/eu", sequence, Some(event(tenant, sequence)), NOW_MS);
    }
    archive.roll().unwrap();
    archive.take("events/eu", 2, Some(event("acme", 2)), NOW_MS);
    let path = archive.snapshot(&Tenants::one("acme"), archive::Span::ALL).files[0].path.clone();
    let undeleted = std::fs::read(&path).unwrap();
    assert!(archive.erase("acme").unwrap().is_some());
    assert_eq!((events(&archive), archive.open_rows(), archive.erase("acme").unwrap()), (1, 0, None));
    std::fs::create_dir_all(path.parent().unwrap()).unwrap();
    std::fs::write(&path, undeleted).unwrap();
    let report = check(folder.path(), &file_cipher(1), |_| true);
    assert!(report.rows == 1 && report.broken[path.to_str().unwrap()].contains("destroyed"), "{report:?}");
}

#[test]
fn an_entry_that_is_stored_once_is_read_with_its_fields() {
    let [whole, short] = [false, true].map(|is_short| {
        let folder = tempfile::tempdir().unwrap();
        let archive = LocalArchive::open(folder.path()).unwrap();
        let entry = common::leaf("acme", 0);
        let position = entry.event.position.clone();
        let bytes = entry.event.raw.clone();
        let raw = events::RawEvent { source: entry.source, received_ms: NOW_MS, position, bytes };
        match is_short {
            true => archive.take_audit("audit/eu-0", 0, &raw, |_| true, NOW_MS),
            false => archive.take("audit/eu-0", 0, Some(entry), NOW_MS),
        }
        let open = archive.snapshot(&Tenants::All, archive::Span::ALL).open;
        let size_bytes = archive.roll().unwrap().size_bytes;
        let file = archive::read::Opened::open(&archive.files()[0]).unwrap();
        let columns = [0, archive::row::schema().index_of("fields").unwrap()];
        (size_bytes, open, file.read(0, &columns, None).unwrap().next().unwrap().unwrap())
    });
    assert!(short.0 < whole.0);
    assert_eq!((short.1, short.2), (whole.1, whole.2));
}
