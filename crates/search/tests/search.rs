//! Tests of searches: what they find, what they must never find, and how they treat damaged files and expensive
//! queries.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

#[path = "../../archive/tests/common/mod.rs"]
mod common;

use archive::query::{QueryText, SearchLimits, SearchProgress, SearchQuery, SearchResult};
use archive::{Archive, ArchiveError, AuditScope, LocalArchive, Span, Tenants};
use common::{NOW_MS, archive_with_events, audit_entry, audit_entry_for, event};
use events::{Position, RawEvent, SourceKind};
use std::sync::Arc;
use std::time::Duration;

/// Runs a query in this process, as `holdfast-search` does for a node.
fn run_search(
    archive: &Archive,
    search_query: &SearchQuery,
    limits: SearchLimits,
    progress: &Arc<SearchProgress>,
) -> Result<SearchResult, ArchiveError> {
    let result =
        search::run(archive.snapshot(&search_query.tenants, search_query.span), search_query, limits, progress);
    progress.report_broken(archive);
    result
}

fn search_tenants(
    archive: &Archive,
    tenants: Tenants,
    query_text: QueryText,
) -> Result<archive::query::SearchResult, ArchiveError> {
    let search_query =
        SearchQuery { tenants, audit: Tenants::All.into(), span: Span::ALL, text: query_text, rows_max: 1000 };
    run_search(archive, &search_query, SearchLimits::default(), &Arc::new(SearchProgress::default()))
}

fn matching_sequences(archive: &Archive, query: &str) -> Vec<u64> {
    let result = search_tenants(archive, Tenants::one("acme"), QueryText::Text(query.into())).unwrap();
    result.rows.iter().map(|row| row["sequence"].as_u64().unwrap()).collect()
}

fn run_sql(archive: &Archive, tenant: &str, query: &str) -> Result<archive::query::SearchResult, ArchiveError> {
    search_tenants(archive, Tenants::one(tenant), QueryText::Sql(query.into(), Default::default()))
}

#[test]
fn search_matches_normalised_fields_of_auditd_and_windows_events() {
    let folder = tempfile::tempdir().unwrap();
    let archive = archive_with_events(folder.path(), 0);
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
        assert_eq!(matching_sequences(&archive, query), [expected], "{query}");
    }
    assert_eq!(["service:auditd", "service:audit"].map(|query| matching_sequences(&archive, query).len()), [2, 0]);
}

#[test]
fn search_returns_archived_and_buffered_events_newest_first() {
    let folder = tempfile::tempdir().unwrap();
    let archive = archive_with_events(folder.path(), 300);
    // The last fifty events are not in a file yet.
    for sequence in 300..350 {
        archive.append("events/eu", sequence, Some(event("acme", sequence)), NOW_MS);
    }
    let actual = matching_sequences(&archive, "user:U7");
    let expected: Vec<u64> = (0..350).rev().filter(|n| n % 10 == 7).collect();
    assert_eq!(actual, expected);
    assert_eq!(
        matching_sequences(&archive, "user:u7 severity_id>=3"),
        expected.iter().copied().filter(|n| n % 5 >= 3).collect::<Vec<_>>()
    );
    assert_eq!(
        matching_sequences(&archive, "address:10.0.0.3"),
        matching_sequences(&archive, "src_endpoint.ip:10.0.0.3")
    );
    assert_eq!(
        matching_sequences(&archive, "address:10.0.0.0/30").len(),
        matching_sequences(&archive, "address:10.0.0.? severity_id:* unmapped.n:*").len() * 4 / 10
    );
    assert_eq!(matching_sequences(&archive, "\"number 123 \""), [123]);
    assert_eq!(matching_sequences(&archive, "unmapped.n>345"), [349, 348, 347, 346]);
    assert_eq!(matching_sequences(&archive, "not user:u?"), [] as [u64; 0]);
    assert_eq!(matching_sequences(&archive, "").len(), 350);
}

#[test]
fn histogram_counts_matching_events() {
    const INTERVAL_MS: u64 = 60_000;
    let folder = tempfile::tempdir().unwrap();
    let archive = archive_with_events(folder.path(), 300);
    for query in ["", "user:u7 severity_id>=2", "user:nobody"] {
        let mut counts = std::collections::BTreeMap::<u64, u64>::new();
        for sequence in matching_sequences(&archive, query) {
            *counts.entry(event("acme", sequence).time_ms() / INTERVAL_MS * INTERVAL_MS).or_default() += 1;
        }
        assert_eq!(counts.len() > 1, query != "user:nobody");
        let row = |(start_ms, count)| serde_json::json!({"start_ms": start_ms, "count": count});
        let result =
            search_tenants(&archive, Tenants::one("acme"), QueryText::Histogram(query.into(), INTERVAL_MS)).unwrap();
        assert_eq!(result.rows, counts.into_iter().map(row).collect::<Vec<_>>(), "{query}");
    }
}

#[test]
fn event_sql_supports_aggregates_subqueries_and_comparisons() {
    let folder = tempfile::tempdir().unwrap();
    let archive = archive_with_events(folder.path(), 300);
    let result = run_sql(
        &archive,
        "acme",
        "SELECT user_name, count(*) AS n FROM events WHERE time > '2026-01-01' GROUP BY user_name ORDER BY 1",
    )
    .unwrap();
    assert_eq!(result.columns, ["user_name", "n"]);
    assert_eq!(result.rows.len(), 10);
    assert_eq!(result.rows[0], serde_json::json!({"user_name": "u0", "n": 30}));
    let with_subquery =
        "SELECT count(*) AS n FROM events WHERE user_name IN (SELECT user_name FROM events WHERE severity_id = 4)";
    assert_eq!(run_sql(&archive, "acme", with_subquery).unwrap().rows[0]["n"], 60);
    let date_arithmetic = "SELECT count(*), count(*), min(time - time), max(DATE '2026-01-02'::timestamptz) AS day FROM events \
        WHERE time - TIMESTAMP '2001-01-01' > INTERVAL '1 day' AND user_name = 'u3' AND 1 / severity_id >= 0";
    let expected =
        serde_json::json!({"count(*)": 30, "count(*)_": 30, "min(time - time)": "P0D", "day": "2026-01-02T00:00:00Z"});
    assert_eq!(run_sql(&archive, "acme", date_arithmetic).unwrap().rows, [expected]);
    let with_field_functions = "SELECT field(fields, 'unmapped.n') AS n FROM events WHERE matches(fields, 'user.name', 'U3') ORDER BY time LIMIT 1";
    assert_eq!(run_sql(&archive, "acme", with_field_functions).unwrap().rows[0]["n"], "3");
    // Comparisons ignore case as terms do, regardless of the names of the result's columns.
    for condition in [
        "user_name = 'U3'",
        "'U3' = user_name",
        r"user_name ~ '^\S3$' AND user_name !~ 'Z'",
        "user_name IN ('U3', 'Zoe')",
        "user_name LIKE 'U_' AND severity_id = 3",
    ] {
        let count = format!("SELECT count(*) AS n, max(user_name = 'U3') FROM events WHERE {condition}");
        assert!(run_sql(&archive, "acme", &count).unwrap().rows[0]["n"].as_u64() >= Some(30), "{condition}");
    }
}

// Invariant (tenants): No search text gives access to another tenant's events.
#[test]
fn sql_event_search_cannot_read_events_of_other_tenants() {
    let folder = tempfile::tempdir().unwrap();
    let archive = archive_with_events(folder.path(), 50);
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
        if let Ok(result) = run_sql(&archive, "acme", query) {
            assert!(result.rows.iter().all(|row| row["tenant"] == "acme"), "{query}: {:?}", result.rows);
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
        let result = run_sql(&archive, "acme", &query);
        assert!(matches!(result, Err(ArchiveError::InvalidQuery(_))), "{query}: {result:?}");
    }
    assert_eq!(
        search_tenants(
            &archive,
            Tenants::All,
            QueryText::Sql("SELECT count(*) AS n FROM events".into(), Default::default())
        )
        .unwrap()
        .rows[0]["n"],
        70
    );
}

#[test]
fn search_returns_only_audit_entries_that_caller_may_read() {
    let folder = tempfile::tempdir().unwrap();
    let archive = archive_with_events(folder.path(), 10);
    archive.append("audit/eu-0", 0, Some(audit_entry("acme", 0)), NOW_MS);
    archive.append("audit/eu-0", 1, Some(audit_entry("globex", 1)), NOW_MS);
    let search_with_scope = |audit: &Tenants, query_text: QueryText| {
        let search_query = SearchQuery {
            tenants: Tenants::All,
            audit: audit.clone().into(),
            span: Span::ALL,
            text: query_text,
            rows_max: 100,
        };
        let result =
            run_search(&archive, &search_query, SearchLimits::default(), &Arc::new(SearchProgress::default())).unwrap();
        let audit = result.rows.iter().filter(|row| row["source"] == "audit");
        (result.rows.len(), audit.map(|row| row["tenant"].as_str().unwrap().to_owned()).collect::<Vec<_>>())
    };
    let query_texts = ["SELECT * FROM events", "SELECT * FROM events WHERE source = 'audit' OR 1 = 1 ORDER BY tenant"];
    let query_texts = query_texts
        .map(|sql| QueryText::Sql(sql.into(), Default::default()))
        .into_iter()
        .chain([QueryText::Text(String::new())]);
    for query_text in query_texts.collect::<Vec<_>>() {
        for _ in ["open", "in files"] {
            assert_eq!(search_with_scope(&Tenants::Only([].into()), query_text.clone()), (10, Vec::new()));
            assert_eq!(search_with_scope(&Tenants::one("globex"), query_text.clone()), (11, vec!["globex".into()]));
            assert_eq!(search_with_scope(&Tenants::All, query_text.clone()).0, 12);
            archive.flush_to_disk().unwrap();
        }
    }
}

#[test]
fn search_omits_record_access_events_unless_user_may_audit_records() {
    let folder = tempfile::tempdir().unwrap();
    let archive = archive_with_events(folder.path(), 10);
    archive.append("audit/eu-0", 0, Some(audit_entry_for("acme", 0, "login.failed", "credentials")), NOW_MS);
    archive.append("audit/eu-0", 1, Some(audit_entry_for("acme", 1, "record.view", "tenants/acme/records/7")), NOW_MS);
    archive.append("audit/eu-0", 2, Some(audit_entry_for("acme", 2, "session.refused", "tables/t/records/7")), NOW_MS);
    let audit = AuditScope { full: Tenants::none(), without_records: Tenants::one("acme") };
    for _ in ["open", "in files"] {
        let query_text = QueryText::Text("user:ann".into());
        let search_query = SearchQuery {
            tenants: Tenants::All,
            audit: audit.clone(),
            span: Span::ALL,
            text: query_text,
            rows_max: 100,
        };
        let result =
            run_search(&archive, &search_query, SearchLimits::default(), &Arc::new(SearchProgress::default())).unwrap();
        let operations: Vec<&str> = result.rows.iter().map(|row| row["operation"].as_str().unwrap()).collect();
        assert_eq!(operations, ["login.failed"]);
        archive.flush_to_disk().unwrap();
    }
}

#[test]
fn search_result_includes_hints_about_query_mistakes() {
    let folder = tempfile::tempdir().unwrap();
    let archive = archive_with_events(folder.path(), 10);
    let hints = |query: &str| {
        search_tenants(&archive, Tenants::one("acme"), QueryText::Text(query.into())).unwrap().notes.join(" ")
    };
    for (query, hint) in [
        ("usr:u1", "did you mean user"),
        ("user:u1 or not usr:u2", "did you mean user"),
        ("message:\"event number\"", "*event number*"),
        ("user:zoe", ""),
        ("user:u1", ""),
    ] {
        let hints = hints(query);
        assert!(hints.contains(hint) && hints.is_empty() == hint.is_empty(), "{query}: {hints}");
    }
}

#[test]
fn search_skips_unopenable_file_without_marking_it_broken() {
    let folder = tempfile::tempdir().unwrap();
    let archive = archive_with_events(folder.path(), 20);
    // The file cannot be opened for a reason that is not in the file, as when the system is out of descriptors.
    let path = archive.files().remove(0).path.clone();
    let moved_path = folder.path().join("aside");
    std::fs::rename(&path, &moved_path).unwrap();
    std::os::unix::fs::symlink(&path, &path).unwrap();
    let progress = Arc::new(SearchProgress::default());
    let query_text = QueryText::Text(String::new());
    let search_query = SearchQuery {
        tenants: Tenants::All,
        audit: Tenants::All.into(),
        span: Span::ALL,
        text: query_text,
        rows_max: 100,
    };
    assert!(run_search(&archive, &search_query, SearchLimits::default(), &progress).unwrap().rows.is_empty());
    assert_eq!(progress.skipped_files().len(), 1, "{:?}", progress.skipped_files());
    assert!(archive.broken_files().is_empty());
    std::fs::remove_file(&path).unwrap();
    std::fs::rename(&moved_path, &path).unwrap();
    assert_eq!(matching_sequences(&archive, "").len(), 20);
}

#[test]
fn search_result_size_limit_applies_across_hourly_files() {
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
    let result = search_tenants(&archive, Tenants::one("acme"), QueryText::Text(String::new())).unwrap();
    let size_bytes = serde_json::to_string(&result.rows).unwrap().len();
    assert!(result.truncated && result.rows.len() < 300);
    assert!(size_bytes < archive::query::RESULT_BYTES_MAX + 500_000, "{size_bytes}");
}

#[test]
fn archive_file_in_wrong_tenant_folder_is_rejected() {
    let folder = tempfile::tempdir().unwrap();
    let archive = archive_with_events(folder.path(), 20);
    let file = archive.files().remove(0);
    let moved =
        folder.path().join("tenant=globex").join(file.path.strip_prefix(folder.path().join("tenant=acme")).unwrap());
    std::fs::create_dir_all(moved.parent().unwrap()).unwrap();
    std::fs::copy(&file.path, &moved).unwrap();
    let archive = LocalArchive::open(folder.path()).unwrap();
    let result = run_sql(&archive, "globex", "SELECT * FROM events").unwrap();
    assert!(result.rows.is_empty());
    assert!(archive.broken_files().contains_key(&moved), "{:?}", archive.broken_files());
}

#[test]
fn event_search_enforces_memory_time_and_row_limits() {
    let folder = tempfile::tempdir().unwrap();
    let archive = archive_with_events(folder.path(), 3000);
    let search = |query: &str, limits: SearchLimits, rows_max: usize| {
        let search = QueryText::Sql(query.into(), Default::default());
        let search_query = SearchQuery {
            tenants: Tenants::one("acme"),
            audit: Tenants::All.into(),
            span: Span::ALL,
            text: search,
            rows_max,
        };
        run_search(&archive, &search_query, limits, &Arc::new(SearchProgress::default()))
    };
    let low_memory = SearchLimits { memory_bytes: 64 << 10, ..SearchLimits::default() };
    assert!(matches!(
        search("SELECT raw, count(*) FROM events GROUP BY raw", low_memory, 10),
        Err(ArchiveError::OutOfMemory(_))
    ));
    assert!(matches!(search("SELECT * FROM events ORDER BY raw", low_memory, 3000), Err(ArchiveError::OutOfMemory(_))));
    let zero_timeout = SearchLimits { time: Duration::ZERO, ..SearchLimits::default() };
    assert!(matches!(search("SELECT count(*) FROM events", zero_timeout, 10), Err(ArchiveError::Timeout)));
    let result = search("SELECT sequence FROM events", SearchLimits::default(), 10).unwrap();
    assert_eq!((result.rows.len(), result.truncated), (10, true));
    let result = search("SELECT 1 FROM events WHERE 1 / (sequence - sequence) = 1", SearchLimits::default(), 10);
    assert!(matches!(result, Err(ArchiveError::InvalidQuery(_))), "{result:?}");
    assert!(archive.broken_files().is_empty(), "a query error must not mark the file as broken");
}

#[test]
fn cancelled_search_returns_cancellation_error() {
    let folder = tempfile::tempdir().unwrap();
    let archive = archive_with_events(folder.path(), 300);
    let progress = Arc::new(SearchProgress::default());
    progress.cancel();
    let query_text = QueryText::Sql("SELECT count(*) FROM events".into(), Default::default());
    let search_query = SearchQuery {
        tenants: Tenants::All,
        audit: Tenants::All.into(),
        span: Span::ALL,
        text: query_text,
        rows_max: 1,
    };
    assert!(matches!(
        run_search(&archive, &search_query, SearchLimits::default(), &progress),
        Err(ArchiveError::Cancelled)
    ));
}

#[test]
fn search_for_absent_value_prunes_all_row_groups() {
    let folder = tempfile::tempdir().unwrap();
    let archive = archive_with_events(folder.path(), 3000);
    let progress = Arc::new(SearchProgress::default());
    let conditions =
        ["src_address IN ('10.0.0.77', '10.0.0.78')", "time < '2001-01-01' AND lower(host) = 'a'", "class_uid = 1"];
    let queries = conditions
        .map(|condition| QueryText::Sql(format!("SELECT * FROM events WHERE {condition}"), Default::default()));
    for query_text in queries.into_iter().chain([QueryText::Text("address:10.0.0.77".into())]) {
        let search_query = SearchQuery {
            tenants: Tenants::All,
            audit: Tenants::All.into(),
            span: Span::ALL,
            text: query_text,
            rows_max: 100,
        };
        assert!(run_search(&archive, &search_query, SearchLimits::default(), &progress).unwrap().rows.is_empty());
        assert_eq!(progress.rows_read.load(std::sync::atomic::Ordering::Relaxed), 0, "{search_query:?}");
    }
}

mod damaged_files {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(200))]
        #[test]
        fn damaged_archive_file_is_reported_without_panic(
            cut in 0..4000_usize, offset in 0..4000_usize, noise in proptest::collection::vec(any::<u8>(), 0..64)
        ) {
            let folder = tempfile::tempdir().unwrap();
            let archive = archive_with_events(folder.path(), 20);
            let file = archive.files().remove(0);
            let mut bytes = std::fs::read(&file.path).unwrap();
            bytes.truncate(bytes.len().saturating_sub(cut / 4));
            let offset = offset.min(bytes.len());
            let end = (offset + noise.len()).min(bytes.len());
            let unchanged = bytes[offset..end] == noise[..end - offset] && cut / 4 == 0;
            bytes[offset..end].copy_from_slice(&noise[..end - offset]);
            std::fs::write(&file.path, &bytes).unwrap();
            let result = run_sql(&archive, "acme", "SELECT * FROM events ORDER BY time");
            // Reading may not notice the damage. The check finds it by the hash in the file's name.
            let _ = result;
            let report = archive::check::check(folder.path(), &Default::default(), |_| true);
            prop_assert_eq!(report.broken.len(), usize::from(!unchanged));
        }
    }
}
