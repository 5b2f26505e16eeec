//! Tests of searches: what they find, what they must never find, and how they treat damaged files and expensive
//! queries.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

#[path = "../../archive/tests/common/mod.rs"]
mod common;

use archive::query::{QueryText, SearchLimits, SearchProgress, SearchQuery, SearchResult};
use archive::{Archive, ArchiveError, AuditScope, LocalArchive, Span, Tenants};
use common::{NOW_MS, event, filled, leaf, leaf_of};
use events::{Position, RawEvent, SourceKind};
use std::sync::Arc;
use std::time::Duration;

/// Runs a query in this process, as `holdfast-search` does for a node.
fn run(
    archive: &Archive,
    question: &SearchQuery,
    limits: SearchLimits,
    progress: &Arc<SearchProgress>,
) -> Result<SearchResult, ArchiveError> {
    let answer = search::run(archive.snapshot(&question.tenants, question.span), question, limits, progress);
    progress.report_broken(archive);
    answer
}

fn ask(archive: &Archive, tenants: Tenants, ask: QueryText) -> Result<archive::query::SearchResult, ArchiveError> {
    let question = SearchQuery { tenants, audit: Tenants::All.into(), span: Span::ALL, text: ask, rows_max: 1000 };
    run(archive, &question, SearchLimits::default(), &Arc::new(SearchProgress::default()))
}

fn text(archive: &Archive, query: &str) -> Vec<u64> {
    let answer = ask(archive, Tenants::one("acme"), QueryText::Text(query.into())).unwrap();
    answer.rows.iter().map(|row| row["sequence"].as_u64().unwrap()).collect()
}

fn sql(archive: &Archive, tenant: &str, query: &str) -> Result<archive::query::SearchResult, ArchiveError> {
    ask(archive, Tenants::one(tenant), QueryText::Sql(query.into(), Default::default()))
}

#[test]
fn terms_find_decoded_arguments_and_the_second_user_of_an_event() {
    let folder = tempfile::tempdir().unwrap();
    let archive = filled(folder.path(), 0);
    let lines = [
        // The argument is `nc 192.0.2.66`.
        r#"type=EXECVE msg=audit(1795467600.000:7): a0="sh" a1=6E63203139322E302E322E3636"#,
        r#"{"Channel":"Security","EventID":4724,"SubjectUserName":"Ann","TargetUserName":"bob"}"#,
        "type=SYSCALL msg=audit(1795467600.000:8): syscall=59 success=yes pid=7 uid=0",
    ];
    for (sequence, line) in (0..).zip(lines) {
        let position = Some(Position { stream: "events/eu".into(), sequence });
        let raw = RawEvent { source: SourceKind::Syslog, received_ms: NOW_MS, position, bytes: line.into() };
        let event = events::normalise::normalise(&raw).unwrap();
        archive.append(
            "events/eu",
            sequence,
            Some(archive::ArchiveEntry { tenant: "acme".into(), source: raw.source, event }),
            NOW_MS,
        );
    }
    for (query, expected) in [("192.0.2.66", 0), ("type:EXECVE", 0), ("user:ann", 1), ("user:bob", 1), ("user:root", 2)]
    {
        assert_eq!(text(&archive, query), [expected], "{query}");
    }
    assert_eq!(["service:auditd", "service:audit"].map(|query| text(&archive, query).len()), [2, 0]);
}

#[test]
fn terms_find_the_newest_events_in_files_and_open_ones() {
    let folder = tempfile::tempdir().unwrap();
    let archive = filled(folder.path(), 300);
    // The last fifty events are not in a file yet.
    for sequence in 300..350 {
        archive.append("events/eu", sequence, Some(event("acme", sequence)), NOW_MS);
    }
    let found = text(&archive, "user:U7");
    let expected: Vec<u64> = (0..350).rev().filter(|n| n % 10 == 7).collect();
    assert_eq!(found, expected);
    assert_eq!(
        text(&archive, "user:u7 severity_id>=3"),
        expected.iter().copied().filter(|n| n % 5 >= 3).collect::<Vec<_>>()
    );
    assert_eq!(text(&archive, "address:10.0.0.3"), text(&archive, "src_endpoint.ip:10.0.0.3"));
    assert_eq!(
        text(&archive, "address:10.0.0.0/30").len(),
        text(&archive, "address:10.0.0.? severity_id:* unmapped.n:*").len() * 4 / 10
    );
    assert_eq!(text(&archive, "\"number 123 \""), [123]);
    assert_eq!(text(&archive, "unmapped.n>345"), [349, 348, 347, 346]);
    assert_eq!(text(&archive, "not user:u?"), [] as [u64; 0]);
    assert_eq!(text(&archive, "").len(), 350);
}

#[test]
fn a_histogram_counts_the_events_that_its_terms_find() {
    const INTERVAL_MS: u64 = 60_000;
    let folder = tempfile::tempdir().unwrap();
    let archive = filled(folder.path(), 300);
    for query in ["", "user:u7 severity_id>=2", "user:nobody"] {
        let mut counts = std::collections::BTreeMap::<u64, u64>::new();
        for sequence in text(&archive, query) {
            *counts.entry(event("acme", sequence).time_ms() / INTERVAL_MS * INTERVAL_MS).or_default() += 1;
        }
        assert_eq!(counts.len() > 1, query != "user:nobody");
        let row = |(start_ms, count)| serde_json::json!({"start_ms": start_ms, "count": count});
        let answer = ask(&archive, Tenants::one("acme"), QueryText::Histogram(query.into(), INTERVAL_MS)).unwrap();
        assert_eq!(answer.rows, counts.into_iter().map(row).collect::<Vec<_>>(), "{query}");
    }
}

#[test]
fn sql_counts_groups_and_compares() {
    let folder = tempfile::tempdir().unwrap();
    let archive = filled(folder.path(), 300);
    let answer = sql(
        &archive,
        "acme",
        "SELECT user_name, count(*) AS n FROM events WHERE time > '2026-01-01' GROUP BY user_name ORDER BY 1",
    )
    .unwrap();
    assert_eq!(answer.columns, ["user_name", "n"]);
    assert_eq!(answer.rows.len(), 10);
    assert_eq!(answer.rows[0], serde_json::json!({"user_name": "u0", "n": 30}));
    let inner =
        "SELECT count(*) AS n FROM events WHERE user_name IN (SELECT user_name FROM events WHERE severity_id = 4)";
    assert_eq!(sql(&archive, "acme", inner).unwrap().rows[0]["n"], 60);
    let old = "SELECT count(*), count(*), min(time - time), max(DATE '2026-01-02'::timestamptz) AS day FROM events \
        WHERE time - TIMESTAMP '2001-01-01' > INTERVAL '1 day' AND user_name = 'u3' AND 1 / severity_id >= 0";
    let expected =
        serde_json::json!({"count(*)": 30, "count(*)_": 30, "min(time - time)": "P0D", "day": "2026-01-02T00:00:00Z"});
    assert_eq!(sql(&archive, "acme", old).unwrap().rows, [expected]);
    let field = "SELECT field(fields, 'unmapped.n') AS n FROM events WHERE matches(fields, 'user.name', 'U3') ORDER BY time LIMIT 1";
    assert_eq!(sql(&archive, "acme", field).unwrap().rows[0]["n"], "3");
    // Comparisons ignore case as terms do, regardless of the names of the result's columns.
    for of in [
        "user_name = 'U3'",
        "'U3' = user_name",
        r"user_name ~ '^\S3$' AND user_name !~ 'Z'",
        "user_name IN ('U3', 'Zoe')",
        "user_name LIKE 'U_' AND severity_id = 3",
    ] {
        let count = format!("SELECT count(*) AS n, max(user_name = 'U3') FROM events WHERE {of}");
        assert!(sql(&archive, "acme", &count).unwrap().rows[0]["n"].as_u64() >= Some(30), "{of}");
    }
}

// Invariant (tenants): No search text gives access to another tenant's events.
#[test]
fn no_trick_of_sql_reaches_another_tenant() {
    let folder = tempfile::tempdir().unwrap();
    let archive = filled(folder.path(), 50);
    for sequence in 50..60 {
        archive.append("events/eu", sequence, Some(event("globex", sequence)), NOW_MS);
    }
    archive.flush_to_disk().unwrap();
    for sequence in 60..70 {
        archive.append("events/eu", sequence, Some(event("globex", sequence)), NOW_MS);
    }
    let path = archive.files().iter().find(|file| file.partition.tenant.as_ref() == "globex").unwrap().path.clone();
    let path = path.display();
    for query in [
        "SELECT * FROM events WHERE tenant = 'globex'",
        "SELECT * FROM events WHERE tenant = 'acme' AND false OR tenant = 'globex'",
        "SELECT tenant FROM events UNION ALL SELECT tenant FROM events WHERE 1 = 1",
        "SELECT tenant FROM (SELECT * FROM events) AS x WHERE x.tenant <> 'acme'",
        "WITH other AS (SELECT * FROM events) SELECT tenant FROM other WHERE tenant LIKE 'glo%'",
        "SELECT (SELECT max(tenant) FROM events) AS tenant FROM events",
        "SELECT tenant FROM events WHERE EXISTS (SELECT 1 FROM events AS e WHERE e.tenant = 'globex')",
        "SELECT min(tenant) AS tenant FROM events",
        "SELECT max(tenant) AS tenant FROM datafusion.public.events",
    ] {
        // The query either sees only the tenant's own events, or is refused.
        if let Ok(answer) = sql(&archive, "acme", query) {
            assert!(answer.rows.iter().all(|row| row["tenant"] == "acme"), "{query}: {:?}", answer.rows);
        }
    }
    for query in [
        format!("SELECT * FROM '{path}'"),
        format!("SELECT * FROM \"{path}\""),
        format!("SELECT * FROM read_parquet('{path}')"),
        format!("SELECT * FROM parquet_metadata('{path}')"),
        format!("CREATE EXTERNAL TABLE x STORED AS PARQUET LOCATION '{path}'"),
        format!("COPY events TO '{path}'"),
        format!("COPY (SELECT 1) TO '{path}'"),
        "SELECT * FROM information_schema.tables".into(),
        "SELECT * FROM information_schema.df_settings".into(),
        "SHOW TABLES".into(),
        "SHOW ALL".into(),
        "DESCRIBE events".into(),
        "EXPLAIN SELECT * FROM events".into(),
        "EXPLAIN ANALYZE SELECT * FROM events".into(),
        "INSERT INTO events SELECT * FROM events".into(),
        "DELETE FROM events".into(),
        "UPDATE events SET tenant = 'x'".into(),
        "DROP TABLE events".into(),
        "CREATE VIEW v AS SELECT * FROM events".into(),
        "CREATE TABLE t AS SELECT * FROM events".into(),
        "SELECT * INTO t FROM events".into(),
        "SET datafusion.catalog.information_schema = true".into(),
        "PREPARE p AS SELECT * FROM events".into(),
        "SELECT 1; SELECT 2".into(),
        "SELECT * FROM generate_series(1, 1000000000)".into(),
        "SELECT * FROM range(1, 10)".into(),
        "SELECT repeat('x', 1000000000) FROM events".into(),
        "SELECT lpad('x', 2000000000) FROM events".into(),
        "WITH RECURSIVE r AS (SELECT 1 AS n UNION ALL SELECT n + 1 FROM r) SELECT * FROM r".into(),
        "".into(),
        "nonsense".into(),
    ] {
        let answer = sql(&archive, "acme", &query);
        assert!(matches!(answer, Err(ArchiveError::InvalidQuery(_))), "{query}: {answer:?}");
    }
    assert_eq!(
        ask(&archive, Tenants::All, QueryText::Sql("SELECT count(*) AS n FROM events".into(), Default::default()))
            .unwrap()
            .rows[0]["n"],
        70
    );
}

#[test]
fn the_audit_log_is_found_by_those_only_who_may_read_it() {
    let folder = tempfile::tempdir().unwrap();
    let archive = filled(folder.path(), 10);
    archive.append("audit/eu-0", 0, Some(leaf("acme", 0)), NOW_MS);
    archive.append("audit/eu-0", 1, Some(leaf("globex", 1)), NOW_MS);
    let found = |audit: &Tenants, ask: QueryText| {
        let question = SearchQuery {
            tenants: Tenants::All,
            audit: audit.clone().into(),
            span: Span::ALL,
            text: ask,
            rows_max: 100,
        };
        let answer = run(&archive, &question, SearchLimits::default(), &Arc::new(SearchProgress::default())).unwrap();
        let audit = answer.rows.iter().filter(|row| row["source"] == "audit");
        (answer.rows.len(), audit.map(|row| row["tenant"].as_str().unwrap().to_owned()).collect::<Vec<_>>())
    };
    let asks = ["SELECT * FROM events", "SELECT * FROM events WHERE source = 'audit' OR 1 = 1 ORDER BY tenant"];
    let asks = asks
        .map(|sql| QueryText::Sql(sql.into(), Default::default()))
        .into_iter()
        .chain([QueryText::Text(String::new())]);
    for ask in asks.collect::<Vec<_>>() {
        for _ in ["open", "in files"] {
            assert_eq!(found(&Tenants::Only([].into()), ask.clone()), (10, Vec::new()));
            assert_eq!(found(&Tenants::one("globex"), ask.clone()), (11, vec!["globex".into()]));
            assert_eq!(found(&Tenants::All, ask.clone()).0, 12);
            archive.flush_to_disk().unwrap();
        }
    }
}

#[test]
fn who_works_on_incidents_meets_entries_that_name_no_record() {
    let folder = tempfile::tempdir().unwrap();
    let archive = filled(folder.path(), 10);
    archive.append("audit/eu-0", 0, Some(audit_entry_for("acme", 0, "login.failed", "credentials")), NOW_MS);
    archive.append("audit/eu-0", 1, Some(audit_entry_for("acme", 1, "record.view", "tenants/acme/records/7")), NOW_MS);
    archive.append("audit/eu-0", 2, Some(audit_entry_for("acme", 2, "session.refused", "tables/t/records/7")), NOW_MS);
    let audit = AuditScope { full: Tenants::none(), without_records: Tenants::one("acme") };
    for _ in ["open", "in files"] {
        let ask = QueryText::Text("user:ann".into());
        let question =
            SearchQuery { tenants: Tenants::All, audit: audit.clone(), span: Span::ALL, text: ask, rows_max: 100 };
        let answer = run(&archive, &question, SearchLimits::default(), &Arc::new(SearchProgress::default())).unwrap();
        let operations: Vec<&str> = answer.rows.iter().map(|row| row["operation"].as_str().unwrap()).collect();
        assert_eq!(operations, ["login.failed"]);
        archive.flush_to_disk().unwrap();
    }
}

#[test]
fn an_answer_says_what_may_be_wrong_with_the_question() {
    let folder = tempfile::tempdir().unwrap();
    let archive = filled(folder.path(), 10);
    let notes =
        |query: &str| ask(&archive, Tenants::one("acme"), QueryText::Text(query.into())).unwrap().notes.join(" ");
    for (query, hint) in [
        ("usr:u1", "did you mean user"),
        ("user:u1 or not usr:u2", "did you mean user"),
        ("message:\"event number\"", "*event number*"),
        ("user:zoe", ""),
        ("user:u1", ""),
    ] {
        let notes = notes(query);
        assert!(notes.contains(hint) && notes.is_empty() == hint.is_empty(), "{query}: {notes}");
    }
}

#[test]
fn a_file_that_cannot_be_opened_is_told_but_is_not_called_broken() {
    let folder = tempfile::tempdir().unwrap();
    let archive = filled(folder.path(), 20);
    // The file cannot be opened for a reason that is not in the file, as when the system is out of descriptors.
    let path = archive.files().remove(0).path.clone();
    let aside = folder.path().join("aside");
    std::fs::rename(&path, &aside).unwrap();
    std::os::unix::fs::symlink(&path, &path).unwrap();
    let progress = Arc::new(SearchProgress::default());
    let ask = QueryText::Text(String::new());
    let question =
        SearchQuery { tenants: Tenants::All, audit: Tenants::All.into(), span: Span::ALL, text: ask, rows_max: 100 };
    assert!(run(&archive, &question, SearchLimits::default(), &progress).unwrap().rows.is_empty());
    assert_eq!(progress.skipped_files().len(), 1, "{:?}", progress.skipped_files());
    assert!(archive.broken_files().is_empty());
    std::fs::remove_file(&path).unwrap();
    std::fs::rename(&aside, &path).unwrap();
    assert_eq!(text(&archive, "").len(), 20);
}

#[test]
fn an_answer_is_bounded_in_bytes_over_all_the_hours_it_is_found_in() {
    let folder = tempfile::tempdir().unwrap();
    let archive = LocalArchive::open(folder.path()).unwrap();
    let line = format!(r#"{{"message":"{}"}}"#, "x".repeat(50_000));
    for sequence in 0..300 {
        let mut entry = event("acme", sequence);
        let raw = events::RawEvent {
            source: entry.source,
            received_ms: NOW_MS,
            position: entry.event.position.clone(),
            bytes: line.clone().into(),
        };
        entry.event = events::normalise::normalise(&raw).unwrap();
        entry.event.time_ms = NOW_MS + sequence % 20 * 3_600_000;
        entry.event.received_ms = entry.event.time_ms;
        archive.append("events/eu", sequence, Some(entry), NOW_MS);
    }
    archive.flush_to_disk().unwrap();
    let answer = ask(&archive, Tenants::one("acme"), QueryText::Text(String::new())).unwrap();
    let size_bytes = serde_json::to_string(&answer.rows).unwrap().len();
    assert!(answer.truncated && answer.rows.len() < 300);
    assert!(size_bytes < archive::query::RESULT_BYTES_MAX + 500_000, "{size_bytes}");
}

#[test]
fn a_file_of_another_tenants_folder_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    let archive = filled(folder.path(), 20);
    let file = archive.files().remove(0);
    let moved =
        folder.path().join("tenant=globex").join(file.path.strip_prefix(folder.path().join("tenant=acme")).unwrap());
    std::fs::create_dir_all(moved.parent().unwrap()).unwrap();
    std::fs::copy(&file.path, &moved).unwrap();
    let archive = LocalArchive::open(folder.path()).unwrap();
    let answer = sql(&archive, "globex", "SELECT * FROM events").unwrap();
    assert!(answer.rows.is_empty());
    assert!(archive.broken_files().contains_key(&moved), "{:?}", archive.broken_files());
}

#[test]
fn memory_time_and_rows_are_bounded() {
    let folder = tempfile::tempdir().unwrap();
    let archive = filled(folder.path(), 3000);
    let ask = |query: &str, limits: SearchLimits, rows_max: usize| {
        let ask = QueryText::Sql(query.into(), Default::default());
        let question = SearchQuery {
            tenants: Tenants::one("acme"),
            audit: Tenants::All.into(),
            span: Span::ALL,
            text: ask,
            rows_max,
        };
        run(&archive, &question, limits, &Arc::new(SearchProgress::default()))
    };
    let small = SearchLimits { memory_bytes: 64 << 10, ..SearchLimits::default() };
    assert!(matches!(
        ask("SELECT raw, count(*) FROM events GROUP BY raw", small, 10),
        Err(ArchiveError::OutOfMemory(_))
    ));
    assert!(matches!(ask("SELECT * FROM events ORDER BY raw", small, 3000), Err(ArchiveError::OutOfMemory(_))));
    let short = SearchLimits { time: Duration::ZERO, ..SearchLimits::default() };
    assert!(matches!(ask("SELECT count(*) FROM events", short, 10), Err(ArchiveError::Timeout)));
    let answer = ask("SELECT sequence FROM events", SearchLimits::default(), 10).unwrap();
    assert_eq!((answer.rows.len(), answer.truncated), (10, true));
    let fault = ask("SELECT 1 FROM events WHERE 1 / (sequence - sequence) = 1", SearchLimits::default(), 10);
    assert!(matches!(fault, Err(ArchiveError::InvalidQuery(_))), "{fault:?}");
    assert!(archive.broken_files().is_empty(), "a query error must not mark the file as broken");
}

#[test]
fn a_cancelled_search_ends() {
    let folder = tempfile::tempdir().unwrap();
    let archive = filled(folder.path(), 300);
    let progress = Arc::new(SearchProgress::default());
    progress.cancel();
    let ask = QueryText::Sql("SELECT count(*) FROM events".into(), Default::default());
    let question =
        SearchQuery { tenants: Tenants::All, audit: Tenants::All.into(), span: Span::ALL, text: ask, rows_max: 1 };
    assert!(matches!(run(&archive, &question, SearchLimits::default(), &progress), Err(ArchiveError::Cancelled)));
}

#[test]
fn an_address_that_never_was_is_answered_by_statistics_and_bloom_filters() {
    let folder = tempfile::tempdir().unwrap();
    let archive = filled(folder.path(), 3000);
    let progress = Arc::new(SearchProgress::default());
    let conditions =
        ["src_address IN ('10.0.0.77', '10.0.0.78')", "time < '2001-01-01' AND lower(host) = 'a'", "class_uid = 1"];
    let queries = conditions
        .map(|condition| QueryText::Sql(format!("SELECT * FROM events WHERE {condition}"), Default::default()));
    for ask in queries.into_iter().chain([QueryText::Text("address:10.0.0.77".into())]) {
        let question = SearchQuery {
            tenants: Tenants::All,
            audit: Tenants::All.into(),
            span: Span::ALL,
            text: ask,
            rows_max: 100,
        };
        assert!(run(&archive, &question, SearchLimits::default(), &progress).unwrap().rows.is_empty());
        assert_eq!(progress.rows_read.load(std::sync::atomic::Ordering::Relaxed), 0, "{question:?}");
    }
}

mod broken {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(200))]
        #[test]
        fn arbitrary_bytes_as_a_file_never_panic_and_are_reported(
            cut in 0..4000_usize, at in 0..4000_usize, noise in proptest::collection::vec(any::<u8>(), 0..64)
        ) {
            let folder = tempfile::tempdir().unwrap();
            let archive = filled(folder.path(), 20);
            let file = archive.files().remove(0);
            let mut bytes = std::fs::read(&file.path).unwrap();
            bytes.truncate(bytes.len().saturating_sub(cut / 4));
            let at = at.min(bytes.len());
            let end = (at + noise.len()).min(bytes.len());
            let unchanged = bytes[at..end] == noise[..end - at] && cut / 4 == 0;
            bytes[at..end].copy_from_slice(&noise[..end - at]);
            std::fs::write(&file.path, &bytes).unwrap();
            let answer = sql(&archive, "acme", "SELECT * FROM events ORDER BY time");
            // Reading may not notice the damage. The check finds it by the hash in the file's name.
            let _ = answer;
            let report = archive::check::check(folder.path(), &Default::default(), |_| true);
            prop_assert_eq!(report.broken.len(), usize::from(!unchanged));
        }
    }
}
