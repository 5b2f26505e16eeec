//! Damaged files of the archive: they are read or refused, whatever their bytes are.
#![no_main]

mod support;

use archive::query::{QueryText, SearchLimits, SearchProgress, SearchQuery};
use archive::{LocalArchive, Span, Tenants};
use libfuzzer_sys::fuzz_target;
use std::path::PathBuf;
use std::sync::{Arc, LazyLock};

struct ArchiveFixture {
    archive: LocalArchive,
    path: PathBuf,
    bytes: Vec<u8>,
}

static FIXTURE: LazyLock<ArchiveFixture> = LazyLock::new(|| {
    // Panics in the Parquet reader are caught by the archive and must not end the run. All others must.
    std::panic::set_hook(Box::new(|panic| {
        let file = panic.location().map_or("", |location| location.file());
        if !["/parquet-", "/arrow-"].iter().any(|reader| file.contains(reader)) {
            eprintln!("{panic}");
            std::process::abort();
        }
    }));
    let archive = support::create_archive(&[("acme", "door opened")]);
    archive.flush_to_disk().expect("the archive file can be written");
    let path = archive.files().remove(0).path.clone();
    let bytes = std::fs::read(&path).expect("the archive file can be read");
    ArchiveFixture { archive, path, bytes }
});

const QUERIES: [&str; 3] = [
    "SELECT * FROM events ORDER BY time",
    "SELECT count(*) AS n FROM events WHERE user_name = 'u3' AND time > '2026-01-01'",
    "SELECT max(severity_id) AS n FROM events WHERE matches(fields, 'user.name', 'U3')",
];

fuzz_target!(|input: (u16, Vec<(u16, u8)>)| {
    let (cut, damage) = input;
    let mut bytes = FIXTURE.bytes.clone();
    bytes.truncate(bytes.len().saturating_sub((cut / 64).into()));
    for (offset, mask) in damage {
        // Offsets count from the end, because the footer there locates everything else.
        let size = bytes.len();
        if let Some(byte) = size.checked_sub(usize::from(offset) + 1).and_then(|index| bytes.get_mut(index)) {
            *byte ^= mask;
        }
    }
    std::fs::write(&FIXTURE.path, bytes).expect("the damaged file can be written");
    for text in QUERIES {
        let sql = QueryText::Sql(text.to_owned(), Default::default());
        let tenants = Tenants::one("acme");
        let request = SearchQuery { tenants, audit: Tenants::All.into(), span: Span::ALL, text: sql, rows_max: 100 };
        let _ = search::run(
            FIXTURE.archive.snapshot(&request.tenants, request.span),
            &request,
            SearchLimits::default(),
            &Arc::new(SearchProgress::default()),
        );
    }
});
