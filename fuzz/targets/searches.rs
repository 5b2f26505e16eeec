//! Questions in SQL to a small archive. No answer contains events of another tenant.
#![no_main]

mod support;

use archive::question::{Ask, Limits, Progress, Question};
use archive::{LocalArchive, Span, Tenants};
use libfuzzer_sys::fuzz_target;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

/// A word that occurs only in the other tenant's events.
const SECRET: &str = "zqxjkvb";

static ARCHIVE: LazyLock<LocalArchive> = LazyLock::new(|| {
    let archive = support::archive(&[("acme", "door opened"), ("globex", SECRET)]);
    archive.roll().expect("the disk is there");
    archive
});

fuzz_target!(|text: &str| {
    let ask = Ask::Sql(text.to_owned(), Default::default());
    let question =
        Question { tenants: Tenants::one("acme"), audit: Tenants::All.into(), span: Span::ALL, ask, rows_max: 50 };
    let limits = Limits { memory_bytes: 16 << 20, time: Duration::from_secs(2) };
    let answer = search::run(
        ARCHIVE.snapshot(&question.tenants, question.span),
        &question,
        limits,
        &Arc::new(Progress::default()),
    );
    assert!(!format!("{answer:?}").contains(SECRET) || text.contains(SECRET), "another tenant's");
});
