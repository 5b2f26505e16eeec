//! Queries over a table in memory.

use super::*;
use model::cells::RowCollector;
use model::index::CompareOp;
use model::sql::{Dialect, RowBatch, Scan, ScanCondition, TableSchema};
use model::{FieldId, FieldKind, FieldState, Record, Stamp, Value};
use parking_lot::Mutex;
use serde_json::json;
use std::io;
use std::time::Duration;

/// Midnight of 2026-12-18 in Berlin.
const MIDNIGHT_MS: i64 = 1_797_548_400_000;
const LARGEST_DECIMAL: &str = "99999999999999999999.99";

/// A node with the table `calls`, which records the scans.
#[derive(Debug, Default)]
struct MockCallsNode(Mutex<Vec<Scan>>);

impl TableSource for MockCallsNode {
    fn schemas(&self, names: Vec<String>) -> io::Result<Vec<TableSchema>> {
        let kinds = [FieldKind::Text, FieldKind::Time, FieldKind::Decimal, FieldKind::Int, FieldKind::List];
        let columns = ["key", "at", "price", "secs", "tags"].map(str::to_owned).into_iter().zip(kinds).collect();
        let schema = TableSchema { columns, estimated_rows: 3 };
        let lookup = |name: &String| (name == "calls").then(|| schema.clone()).ok_or(io::ErrorKind::NotFound.into());
        names.iter().map(lookup).collect()
    }

    fn read_rows(&self, scan: &Scan) -> io::Result<(RowBatch, Vec<u8>)> {
        self.0.lock().push(scan.clone());
        let field = |column: &usize| (*column > 0).then(|| FieldId::new(*column as u16));
        let mut rows = RowCollector::new(scan.columns.iter().map(field).collect(), None);
        let records = [
            ("a", -1, "1234.56", Value::Int(5)),
            ("b", 0, LARGEST_DECIMAL, Value::ABSENT),
            ("c", 1, LARGEST_DECIMAL, Value::Null),
        ];
        for (key, offset_ms, price, secs) in records {
            let tags = Value::List(r#"["vip"]"#.into());
            let values = [Value::Time(MIDNIGHT_MS + offset_ms), Value::Decimal(price.parse().unwrap()), secs, tags];
            let states = values.map(|value| FieldState::Register { value, stamp: Stamp::default() });
            rows.push(key, &Record { fields: (1..).map(FieldId::new).zip(states).collect(), tombstone: None });
        }
        Ok((RowBatch { rows: rows.count, next_cursor: None }, rows.cells))
    }
}

fn new_query(sql: &str) -> Query {
    let sql = sql.into();
    let time_zone = "Europe/Berlin".into();
    let time = Duration::from_secs(1);
    Query {
        dialect: Dialect::Postgresql,
        sql,
        parameters: Vec::new(),
        time_zone,
        timeout: time,
        memory_bytes: 64 << 20,
        rows_max: 10,
        result_bytes_max: 1_000,
        session: None,
    }
}

fn run_query(query: &Query) -> (Result<QueryOutput, QueryError>, Vec<Scan>) {
    let node = Arc::new(MockCallsNode::default());
    let result = run(query, &(Arc::clone(&node) as Arc<dyn TableSource>));
    let scans = node.0.lock().clone();
    (result, scans)
}

fn query_rows(sql: &str) -> serde_json::Value {
    let result = run_query(&new_query(sql)).0.unwrap();
    result.rows.iter().map(|row| row.iter().map(Value::to_json).collect::<serde_json::Value>()).collect()
}

#[test]
fn sql_query_reports_how_many_records_one_row_can_combine() {
    let pivot = "max(key) FILTER (WHERE key = 'a') || max(key) FILTER (WHERE key = 'b')";
    for (sql, expected) in [
        ("SELECT * FROM calls ORDER BY at LIMIT 2", 1),
        ("SELECT key FROM calls UNION ALL SELECT key FROM calls", 1),
        ("SELECT secs, count(*) FROM calls GROUP BY secs", 1),
        ("SELECT DISTINCT ON (secs) * FROM calls ORDER BY secs, at", 1),
        (&format!("SELECT {pivot} FROM calls"), 2),
        (&format!("SELECT {pivot} FROM (SELECT {pivot} AS key FROM calls GROUP BY secs) AS pairs"), 4),
        ("SELECT key || lead(key) OVER (ORDER BY at) || lead(key, 2) OVER (ORDER BY at) FROM calls", 3),
        ("SELECT a.key || b.key FROM calls a JOIN calls b ON a.at < b.at", 2),
        // An upper bound: each subquery has a second aggregate, which checks that it has one row.
        ("SELECT (SELECT min(key) FROM calls) || (SELECT max(key) FROM calls)", 4),
        ("SELECT string_agg(key, '') FROM calls", usize::MAX),
        ("SELECT ARRAY(SELECT secs FROM calls)", usize::MAX),
        ("WITH RECURSIVE r (k) AS (SELECT '' UNION SELECT key FROM r, calls) SELECT * FROM r", usize::MAX),
        ("SELECT percentile_disc(0.5) WITHIN GROUP (ORDER BY secs) FROM calls", 1),
    ] {
        assert_eq!(run_query(&new_query(sql)).0.unwrap().records_per_row, expected, "{sql}");
    }
}

#[test]
fn sql_arithmetic_on_decimal_fields_is_exact() {
    let sums = query_rows("SELECT sum(price), count(secs), count(*), max(at) - min(at) FROM calls");
    assert_eq!(sums, json!([["200000000000000001234.54", 1, 3, 2]]));
    assert_eq!(query_rows("SELECT key, price * secs FROM calls WHERE price = 1234.56"), json!([["a", "6172.8"]]));
    assert_eq!(query_rows("SELECT price * 1.19 FROM calls WHERE key = 'a'"), json!([[1469.1264]]));
    assert_eq!(query_rows("SELECT (max(price) * 1.19)::numeric FROM calls"), json!([["118999999999999999999.9881"]]));
}

#[test]
fn sql_dates_begin_at_midnight_in_query_time_zone() {
    for day in ["at >= DATE '2026-12-19' - 1", "at >= '2026-12-18'", "CAST(at AS DATE) = '2026-12-18'"] {
        assert_eq!(
            query_rows(&format!("SELECT key FROM calls WHERE {day} ORDER BY key")),
            json!([["b"], ["c"]]),
            "{day}"
        );
    }
    let first = query_rows("SELECT date_trunc('day', at), extract(hour FROM at) FROM calls WHERE key = 'c'");
    assert_eq!(first, json!([[MIDNIGHT_MS, 0]]));
    let unknown_zone = Query { time_zone: "Europe/Atlantis".into(), ..new_query("SELECT 1") };
    assert_eq!(run_query(&unknown_zone).0, Err(QueryError::TimeZone));
}

#[test]
fn sql_time_functions_use_query_time_zone() {
    let midnights = [
        "CAST(at AS TIMESTAMP)",
        "TIMESTAMP '2026-12-18 00:00'",
        "to_timestamp('2026-12-18 00:00')",
        "to_timestamp('18.12.2026 00:00', '%d.%m.%Y %H:%M')",
        "to_timestamp(1797548400)",
        "from_unixtime(to_unixtime(DATE '2026-12-18'))",
        "date_trunc('day', DATE '2026-12-18')",
        "date_bin(INTERVAL '1 day', at + INTERVAL '5 hours')",
        "DATE '2026-12-17' + INTERVAL '24 hours'",
        "greatest(at, DATE '2026-12-18')",
    ];
    for time in midnights {
        let sql = format!("SELECT {time} AS t, extract(hour FROM {time}) AS h FROM calls WHERE key = 'b'");
        assert_eq!(query_rows(&sql), json!([[MIDNIGHT_MS, 0]]), "{time}");
    }
    let tokyo = "TIMESTAMP '2026-12-18 08:00:00' AT TIME ZONE 'Asia/Tokyo'";
    assert_eq!(query_rows(&format!("SELECT {tokyo} AS t, extract(hour FROM {tokyo}) AS h")), json!([[MIDNIGHT_MS, 0]]));
    for since in ["at::timestamp >= '2026-12-18'", "at >= '2026-12-18 00:00'", "at >= '2026-12-17T23:00Z'"] {
        assert_eq!(query_rows(&format!("SELECT count(*) FROM calls WHERE {since}")), json!([[2]]), "{since}");
    }
    let parts = "SELECT at - DATE '2026-12-18' AS a, at::time AS b, to_char(at, '%F %R') FROM calls WHERE key = 'b'";
    assert_eq!(query_rows(parts), json!([[0, "00:00:00", "2026-12-18 00:00"]]));
    let days = "SELECT date_bin(INTERVAL '1 day', at), count(*) FROM calls GROUP BY 1 ORDER BY 1";
    assert_eq!(query_rows(days), json!([[MIDNIGHT_MS - 86_400_000, 1], [MIDNIGHT_MS, 2]]));
}

#[test]
fn date_bin_follows_daylight_saving_changes() {
    let bins = [
        ("1 day", "2026-10-25 12:00", "2026-10-25T00:00:00+02:00"),
        ("15 minutes", "2026-10-25T02:20+02:00", "2026-10-25T02:15:00+02:00"),
        ("15 minutes", "2026-10-25T02:20+01:00", "2026-10-25T02:15:00+01:00"),
        ("2 hours", "2026-03-29 03:30", "2026-03-29T03:00:00+02:00"),
    ];
    for (stride, time, start) in bins {
        let sql = format!("SELECT to_char(date_bin(INTERVAL '{stride}', TIMESTAMPTZ '{time}'), '%FT%T%:z')");
        assert_eq!(query_rows(&sql), json!([[start]]), "{sql}");
    }
}

#[test]
fn comparison_with_case_folded_column_also_folds_constants() {
    for condition in ["fold(key) = 'Ç'", "fold(key) IN ('Ç', 'X')", "fold(key) LIKE 'Ç%'"] {
        assert_eq!(query_rows(&format!("SELECT key FROM calls WHERE {condition}")), json!([["c"]]), "{condition}");
    }
}

#[test]
fn sql_errors_suggest_supported_alternatives() {
    let cases = [
        ("SELECT to_char(at, 'HH24 TZ') FROM calls", "write OF"),
        ("SELECT to_char(secs, 'L999') FROM calls", "double quotes"),
        ("SELECT to_date('2026 1', 'YYYY Q')", "%Y-%m-%d"),
        ("SELECT key FROM calls WHERE unnest(tags) = 'vip'", "FROM calls, unnest(tags)"),
        ("SELECT generate_series(1, 2000000)", "larger step"),
        ("SELECT secs FROM (SELECT * FROM calls) t GROUP BY key", "must be in GROUP BY"),
        ("SELECT string_agg(DISTINCT key, ',' ORDER BY secs) FROM calls", "its own value"),
        ("SELECT array_length(tags, 1) FROM calls", "jsonb_array_length"),
        ("SELECT * FROM acme.calls", "schema public"),
        ("WITH RECURSIVE r (n) AS (SELECT 1 UNION SELECT n + 0.5 FROM r) SELECT * FROM r", "::numeric"),
        ("WITH RECURSIVE r AS (SELECT * FROM calls), calls AS (SELECT 1) SELECT * FROM r", "put it earlier"),
        ("SELECT * FROM calls TABLESAMPLE SYSTEM (1)", "WHERE or LIMIT"),
        ("SELECT to_local_time(at) FROM calls", "AT TIME ZONE"),
        ("SELECT unaccent(key) FROM calls", "fold(x)"),
        ("SELECT key, count(*) FROM calls", "'key' must be in GROUP BY"),
        ("SELECT (SELECT key FROM calls)", "LIMIT 1"),
        ("SELECT at AT TIME ZONE '+02:00' FROM calls", "Europe/Berlin"),
        ("SELECT secs::char FROM calls", "TEXT"),
        ("SELECT * ILIKE 'k%' FROM calls", "name the columns"),
        ("SELECT count(*) OVER (ORDER BY at::date RANGE 1 PRECEDING) FROM calls", "INTERVAL"),
        ("SELECT to_char(now() - at, '%H:%M') FROM calls", "x::text"),
        ("SELECT \"calls.secs + Int64(2)\" FROM (SELECT secs + 1 FROM calls)", "with AS"),
        ("SELECT price * 1.19 FROM calls", "::numeric"),
        ("SELECT $1", "has no value"),
        ("SELECT * FROM calls-restored", "double quotes"),
        ("SELECT key FROM calls WHERE at > '2026-12-18 9'", "09:00:00"),
    ];
    for (sql, advice) in cases {
        let result = run_query(&new_query(sql)).0;
        assert!(matches!(&result, Err(QueryError::Sql(message)) if message.contains(advice)), "{sql}: {result:?}");
    }
}

#[test]
fn sql_that_would_be_ignored_or_misparsed_is_rejected() {
    let correlated = |aggregate| format!("(SELECT {aggregate}) FROM calls c");
    let cases = [
        ("INTERVAL(0) '90 seconds'", "no precision"),
        ("'2'::interval day", "takes no unit"),
        ("1_000", "only digits"),
        ("'a'\n'b'", "with ||"),
        ("trim(LEADING '007', '0')", "ltrim"),
        ("key FROM calls WITH (TABLOCK)", "not supported"),
        ("1 FROM calls a JOIN calls b", "CROSS JOIN"),
        ("1 FROM calls a LEFT JOIN calls b WHERE a.key = b.key", "CROSS JOIN"),
        ("key FROM calls ORDER BY 'at'", "sorts nothing"),
        ("key FROM calls FETCH FIRST 1 ROW WITH TIES", "needs ORDER BY"),
        ("median(0.5) WITHIN GROUP (ORDER BY secs) FROM calls", "no WITHIN GROUP"),
        ("percentile_cont(0.5, 0.9) WITHIN GROUP (ORDER BY secs) FROM calls", "0.95"),
        ("count(secs) RESPECT NULLS FROM calls", "ignores nulls"),
        ("sum(secs ORDER BY nothing) FROM calls", "no column"),
        ("count(other.*) FROM calls", "no table"),
        ("lag(DISTINCT secs) OVER () FROM calls", "without DISTINCT"),
        ("rank() OVER w FROM calls WINDOW w AS (), w AS (ORDER BY at)", "defined twice"),
        ("* FROM (WITH a AS (SELECT 1), a AS (SELECT 2) SELECT * FROM a)", "defined twice"),
        ("1 AS a, 2 AS a UNION BY NAME SELECT 3 AS a", "name of its own"),
        (&correlated("max((SELECT 1 WHERE c.secs = 5))"), "enclosing query"),
        (&correlated("count(c.secs IN (SELECT 5))"), "enclosing query"),
        (&correlated("count(1 ORDER BY c.secs)"), "enclosing query"),
        ("key FROM calls WHERE tags IN ('vip', 'new')", "not a list"),
        ("'abc'::bytea LIKE '_b_'", "takes texts"),
        ("substring('abc'::bytea FROM 2)", "not (bytea"),
        ("x FROM (VALUES (10.5), ('9'), ('inf')) t (x)", "as numeric"),
        ("extract(day FROM TIME '10:00')", "no date"),
        ("'a b' ~ '[[:<:]]b'", "[:class:]"),
        ("20261218::date", "counts days"),
    ];
    for (sql, advice) in cases {
        let result = run_query(&new_query(&format!("SELECT {sql}"))).0;
        assert!(matches!(&result, Err(QueryError::Sql(message)) if message.contains(advice)), "{sql}: {result:?}");
    }
}

#[test]
fn sql_edge_case_expressions_return_expected_values() {
    let cases = [
        (r"regexp_replace('0044207946', '^(0|00)(.*)', '+\2')", json!("+44207946")),
        (r"regexp_replace('00442079460101', '^(\+|0|00)(44)?(.*)', '\3')", json!("2079460101")),
        (r"substring('ab123' FROM '.*?(\d+)')", json!("1")),
        (r"substring('aab' FROM '(a|aa|b)*b')", json!("aa")),
        (r"regexp_replace('ab', '(a) (b) # [', '\2\1', 'x')", json!("ba")),
        (r"regexp_replace('aB', '(?i:(b))', '<\1>')", json!("a<B>")),
        (r"'&' ~ '[a&&b]' AND '[' ~ '[[]' AND 'a' ~ '[:alpha:]' AND '«' ~ '[[:punct:]]'", json!(true)),
        (r"'٣' ~ '\d' OR 'AB' ~ '\x41B' OR regexp_like(E'\n', '[^x]', 'n')", json!(false)),
        (r#"'ab' SIMILAR TO 'a\"b\"' AND '%' SIMILAR TO '[]%]'"#, json!(true)),
        ("round(date_part('epoch', INTERVAL '150 seconds') / 60)", json!(2.0)),
        ("round(extract(epoch FROM INTERVAL '150 seconds') / 60)", json!(3.0)),
        ("(date_part('minute', TIME '00:30') / 60)::int", json!(0)),
        ("date_part('hour', TIME '10:00') + 1", json!(11)),
        ("(date_part('hour', TIME '10:00') * 1.50)::text", json!("15")),
        ("round(round(5) / 2)", json!(2)),
        ("DATE '2026-12-18' - '7'", json!("2026-12-11")),
        ("concat(('[1, 2]'::jsonb)['1'], ('{\"1\": 3}'::jsonb)[1], ('4'::jsonb)[0])", json!("23")),
        ("count(*) FROM calls WHERE tags <> '[]' AND tags[0] = '\"vip\"'", json!(3)),
        ("count(*) FROM calls WHERE tags[1] IS NULL AND tags <> '{}' AND tags <> '' AND NOT tags <@ '{}'", json!(3)),
        ("key FROM calls WITH (NOLOCK) WHERE secs = 5 ORDER BY 'any' FOR UPDATE", json!("a")),
        ("count(*)/2pairs FROM calls a GLOBAL JOIN calls b ON true", json!(4)),
        ("upper('k'::bytea) || '' 'digits'", json!(r"\X6B")),
        ("(TIMESTAMP '1999-12-31 23:59:58.5')::timestamp(0)::text", json!("1999-12-31 23:59:58")),
        ("(TIMESTAMP '2000-01-01 00:00:00.5')::timestamp(0)::text", json!("2000-01-01 00:00:01")),
        ("'2000-01-01 00:00:00.5'::timestamptz(0)::text", json!("2000-01-01 00:00:00+01")),
        ("CASE (1, NULL::int) WHEN (1, NULL) THEN 1 END", json!(1)),
        ("CASE WHEN n > 0 THEN -n ELSE n END FROM (VALUES (1), (2)) t (n) ORDER BY n LIMIT 1", json!(-2)),
        ("(SELECT -t.n AS n) FROM (VALUES (1), (2)) t (n) ORDER BY n LIMIT 1", json!(-2)),
        ("(SELECT max((SELECT i.secs + c.secs)) FROM calls i) FROM calls c WHERE key = 'a'", json!(10)),
        ("lead(secs, 1, length(key)) IGNORE NULLS OVER (ORDER BY key) FROM calls ORDER BY key LIMIT 1", json!(1)),
    ];
    for (sql, expected) in cases {
        assert_eq!(query_rows(&format!("SELECT {sql}")), json!([[expected]]), "{sql}");
    }
}

#[test]
fn legacy_sql_dialect_keeps_its_original_results() {
    let tokyo = "(at AT TIME ZONE 'Asia/Tokyo')";
    let cases = [
        ("sum(secs) / 2", json!(2)),
        ("avg(secs)::text", json!("5.0")),
        ("count(key, secs)", json!(1)),
        ("(secs / 3.0)::bigint + price::int", json!(1235)),
        ("round(secs / 2.0)", json!(3.0)),
        ("round(secs) / 2", json!(2)),
        ("secs / 0.0", json!(null)),
        ("price::decimal(10, 2) / 7", json!("176.365714")),
        ("coalesce(price, 0.5)", json!("1234.56")),
        ("'99999999999999999999'::decimal(30) < 1e20", json!(true)),
        ("concat(upper('ß'), true, X'61', 7::char, 8::int unsigned)", json!("SStruea78")),
        ("tags || tags", json!(r#"["vip"]["vip"]"#)),
        (r"regexp_replace('0044', '^(0|00)(.)', '$2-\1-')", json!("0-0-44")),
        ("extract(minute FROM at) / 15 * 15", json!(45)),
        ("date_part('second', at)", json!(59)),
        ("extract(minute FROM at - DATE '2026-12-17')", json!(1439)),
        ("(at - DATE '2026-12-17')::text", json!("0 days 23 hours 59 mins 59.999 secs")),
        ("at::timestamp::text", json!("2026-12-17T23:59:59.999+01:00")),
        ("(at AT TIME ZONE '-05:00')::text", json!("2026-12-17T17:59:59.999-05:00")),
        (&format!("{tokyo} = at AND {tokyo} > DATE '2026-12-18'"), json!(true)),
        (&format!("date_trunc('day', {tokyo})::text"), json!("2026-12-18T00:00:00+09:00")),
        ("TIMESTAMP '2026-12-18T01:00:00+02:00'", json!(MIDNIGHT_MS)),
        ("TIMESTAMP '2026-12-18 08:00' AT TIME ZONE 'Asia/Tokyo'", json!(MIDNIGHT_MS)),
        ("date_bin('1 day', at, '2026-06-01')", json!(MIDNIGHT_MS - 86_400_000)),
        ("(DATE '2026-12-18' + INTERVAL '1 day')::text", json!("2026-12-19")),
        ("(SELECT count(*) FROM calls a JOIN calls b)", json!(9)),
        // Wrong results of that release are not reproduced.
        ("'sales' SIMILAR TO 's%' AND secs ^ 2 = 25 AND 'sales'::char(3) = 'sal'", json!(true)),
    ];
    for (expr, expected) in cases {
        let sql = format!("SELECT {expr} FROM calls WHERE key = 'a'");
        let result = run_query(&Query { dialect: Dialect::Legacy, ..new_query(&sql) }).0;
        assert_eq!(result.map(|result| result.rows[0][0].to_json()), Ok(expected), "{expr}");
    }
}

#[test]
fn sql_time_parameter_is_truncated_to_stored_precision() {
    let keys = |condition: &str, parameter: serde_json::Value| {
        let sql = format!("SELECT key FROM calls WHERE {condition}");
        run_query(&Query { parameters: vec![parameter.to_string()], ..new_query(&sql) }).0.map(|result| result.rows)
    };
    let last_row = Ok(vec![vec![Value::Text("c".into())]]);
    for time in ["2026-12-17T23:00:00.001789+00:00", "2026-12-17T23:00:00.001999999Z"] {
        assert_eq!(Value::from_json(FieldKind::Time, &json!(time)), Ok(Value::Time(MIDNIGHT_MS + 1)));
        for condition in
            ["at = $1", "at >= $1", "at >= $1::timestamptz", "at IN ($1, now())", "at = coalesce($1, now())"]
        {
            assert_eq!(keys(condition, json!(time)), last_row, "{condition}");
        }
        assert_eq!(keys("at = ANY ($1)", json!([time, "2000-01-01"])), last_row);
    }
    assert_eq!(keys("at = to_timestamp_millis($1)", json!(MIDNIGHT_MS + 1)), last_row);
    assert_eq!(keys("at > $1::timestamptz", json!(MIDNIGHT_MS / 1_000)), last_row);
    assert_eq!(keys("at < $1::timestamptz AND key = 'c'", json!(253_402_300_799_i64)), last_row);
    for ms_in_1975_or_1965 in [157_766_400_000_i64, -157_766_400_000] {
        let result = keys("at >= $1::timestamptz", json!(ms_in_1975_or_1965));
        assert!(
            matches!(&result, Err(QueryError::Sql(message)) if message.contains("to_timestamp_millis")),
            "{result:?}"
        );
    }
    for condition in ["at >= $1", "at >= $1::timestamptz", "at >= to_timestamp($1)"] {
        let result = keys(condition, json!(MIDNIGHT_MS));
        assert!(
            matches!(&result, Err(QueryError::Sql(message)) if message.contains("to_timestamp_millis")),
            "{result:?}"
        );
    }
}

#[test]
fn sql_errors_never_contain_stored_values() {
    let failing =
        ["x::int", "x::date", "x::bool", "x::interval", "'a' ~ ('(' || x)", "to_date(x, '%F')", "now() AT TIME ZONE x"];
    for expr in failing {
        let result = run_query(&new_query(&format!("SELECT {expr} FROM (SELECT price::text AS x FROM calls)"))).0;
        assert!(matches!(&result, Err(QueryError::Sql(message)) if !message.contains("1234")), "{expr}: {result:?}");
    }
}

#[test]
fn sql_result_column_names_and_types_are_stable() {
    use FieldKind::{Date, Decimal, Float, Int};
    let sql = "SELECT count(*), sum(secs), avg(secs), sum(price), sum(secs) / 60.0 AS a, max(at) - min(at) AS b, \
        coalesce(max(price), 0.0) AS c, DATE '2026-12-18' + INTERVAL '1 day' AS d FROM calls";
    let (names, kinds): (Vec<_>, Vec<_>) = run_query(&new_query(sql)).0.unwrap().columns.into_iter().unzip();
    assert_eq!(names[..4], ["count(*)", "sum(calls.secs)", "avg(calls.secs)", "sum(calls.price)"]);
    assert_eq!(kinds, [Int, Int, Float, Decimal, Float, Int, Decimal, Date]);
}

#[test]
fn constant_column_is_nullable_after_outer_join() {
    let joined = "calls LEFT JOIN (SELECT key, 3 AS x FROM calls WHERE key = 'b') some USING (key)";
    assert_eq!(query_rows(&format!("SELECT x FROM {joined} ORDER BY x DESC")), json!([[null], [null], [3]]));
    assert_eq!(
        query_rows(&format!("SELECT x, count(*) FROM {joined} GROUP BY x ORDER BY x")),
        json!([[3, 1], [null, 2]])
    );
}

#[test]
fn cte_with_limit_is_evaluated_once() {
    let (result, scans) =
        run_query(&new_query("WITH one AS (SELECT key FROM calls LIMIT 1) SELECT a.key = b.key FROM one a, one b"));
    assert_eq!((result.unwrap().rows, scans.len()), (vec![vec![Value::Bool(true)]], 1));
}

#[test]
fn table_scan_pushes_down_columns_and_simple_conditions() {
    let sql =
        "SELECT count(*) FROM calls WHERE at >= DATE '2026-12-18' AND secs IN (4, 5) AND (secs > 1 OR at IS NULL)";
    let scan = run_query(&new_query(sql)).1.remove(0);
    assert_eq!(scan.columns, [1, 3]);
    let since = ScanCondition { column: 1, compare: CompareOp::GreaterOrEqual, values: vec![Value::Time(MIDNIGHT_MS)] };
    let in_list = ScanCondition { column: 3, compare: CompareOp::Equal, values: vec![Value::Int(4), Value::Int(5)] };
    let conditions = scan.conditions;
    assert!(conditions.len() == 2 && conditions.contains(&since) && conditions.contains(&in_list), "{conditions:?}");
    for indexed in ["at::date = '2026-12-18'", "at > now() - INTERVAL '1 day'", "key = ANY (ARRAY['a', 'b'])"] {
        let scan = run_query(&new_query(&format!("SELECT count(*) FROM calls WHERE {indexed}"))).1.remove(0);
        assert!(!scan.conditions.is_empty(), "{indexed}");
    }
}

#[test]
fn sql_rejects_everything_but_single_select_on_tenant_tables() {
    let statements = [
        "DELETE FROM calls",
        "SELECT 1; SELECT 2",
        "SELECT * INTO other FROM calls",
        "EXPLAIN SELECT * FROM calls",
        "COPY calls TO 'calls.csv'",
        "CREATE EXTERNAL TABLE t STORED AS CSV LOCATION 'Cargo.toml'",
        "SELECT * FROM 'Cargo.toml'",
        "SELECT * FROM information_schema.tables",
    ];
    for sql in statements {
        let (result, scans) = run_query(&new_query(sql));
        assert!(matches!(result, Err(QueryError::Sql(_))) && scans.is_empty(), "{sql}: {result:?}");
    }
}

#[test]
fn table_query_enforces_row_size_and_memory_limits() {
    let pairs = "SELECT a.key, b.key FROM calls a, calls b ORDER BY 1, 2";
    let size = |query: Query| run_query(&query).0.map(|result| (result.rows.len(), result.is_truncated));
    assert_eq!(size(Query { rows_max: 9, ..new_query(pairs) }), Ok((9, false)));
    assert_eq!(size(Query { rows_max: 8, ..new_query(pairs) }), Ok((8, true)));
    assert_eq!(size(Query { result_bytes_max: 9, ..new_query(pairs) }), Ok((2, true)));
    assert_eq!(size(Query { memory_bytes: 1, ..new_query(pairs) }), Err(QueryError::Memory));
}

#[test]
fn sql_aggregation_memory_depends_on_groups_not_rows() {
    let ctes = "WITH ten AS (SELECT unnest AS x FROM unnest('[0,1,2,3,4,5,6,7,8,9]')), \
        few AS (SELECT a.x || b.x || c.x AS x FROM ten a, ten b, ten c), \
        many AS (SELECT a.x, rpad(few.x, 400) AS y FROM few, ten a, ten b)";
    let queries = [
        "SELECT count(DISTINCT x), count(*) FROM few GROUP BY x",
        "SELECT DISTINCT ON (x) y FROM many ORDER BY x, y",
        "SELECT max(y) FROM many WHERE EXISTS (SELECT FROM few)",
    ];
    for sql in queries {
        let result = run_query(&Query { memory_bytes: 4 << 20, ..new_query(&format!("{ctes} {sql}")) }).0;
        assert!(result.is_ok(), "{sql}: {result:?}");
    }
}

#[test]
fn regex_brace_without_count_is_literal() {
    let sql = r"SELECT '{a}' SIMILAR TO '{%', 'x{a}' ~ 'x{a}', 'aa' ~ '^a{2}$', 'A' ~ '\p{Lu}', 'a' ~ 'a{,2}'";
    assert_eq!(query_rows(sql), json!([[true, true, true, true, false]]));
}
