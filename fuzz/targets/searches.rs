//! SQL queries on a small archive. No result contains events of another tenant.
#![no_main]

mod support;

use archive::query::{QueryText, SearchLimits, SearchProgress, SearchQuery};
use archive::{LocalArchive, Span, Tenants};
use libfuzzer_sys::fuzz_target;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

/// A word that occurs only in the other tenant's events.
const SECRET: &str = "zqxjkvb";

static ARCHIVE: LazyLock<LocalArchive> = LazyLock::new(|| {
    let archive = support::create_archive(&[("acme", "door opened"), ("globex", SECRET)]);
    archive.flush_to_disk().expect("the archive file can be written");
    archive
});

fuzz_target!(|text: &str| {
    let sql = QueryText::Sql(text.to_owned(), Default::default());
    let request = SearchQuery {
        tenants: Tenants::one("acme"),
        audit: Tenants::All.into(),
        span: Span::ALL,
        text: sql,
        rows_max: 50,
    };
    let limits = SearchLimits { memory_bytes: 16 << 20, time: Duration::from_secs(2) };
    let result = search::run(
        ARCHIVE.snapshot(&request.tenants, request.span),
        &request,
        limits,
        &Arc::new(SearchProgress::default()),
    );
    assert!(!format!("{result:?}").contains(SECRET) || text.contains(SECRET), "another tenant's event leaked");
});
