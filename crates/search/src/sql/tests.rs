//! Compares random queries with a real PostgreSQL. `tests/generator` generates 100 for each seed.

use super::scalar::{Kernel, standard_overloads};
use crate::tables::{self, TableSource};
use archive::query::SearchLimits;
use bigdecimal::BigDecimal;
use datafusion::common::tree_node::{TreeNode as _, TreeNodeRecursion};
use datafusion::logical_expr::Expr;
use model::cells::RowCollector;
use model::index::CompareOp;
use model::sql::{Query, QueryError, QueryOutput, RowBatch, Scan, ScanCondition, TableSchema};
use model::{FieldId, FieldKind, FieldState, Record, Stamp, Value};
use parking_lot::Mutex;
use regex::Regex;
use serde::Deserialize;
use serde_json::Value as Json;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, BufRead as _, BufReader};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

/// The errors that a query may get although PostgreSQL runs it. The manual names each.
const ALLOWED_REFUSALS: [&str; 3] =
    ["frame ends where the clock changes", "out of range", "only columns of an enclosing query"];

#[derive(Deserialize)]
struct GeneratedSuite {
    seed: u64,
    tables: BTreeMap<String, GeneratedTable>,
    cases: Vec<QueryCase>,
}

#[derive(Debug, Deserialize)]
struct GeneratedTable {
    columns: Vec<(String, FieldKind)>,
    rows: Vec<Vec<Json>>,
}

#[derive(Debug, Deserialize)]
struct QueryCase {
    sql: String,
    parameters: Vec<Json>,
    zone: String,
    is_ordered: bool,
    /// `None` if PostgreSQL rejects the query.
    rows: Option<Vec<Vec<Option<String>>>>,
}

/// A node that sends small batches, and has an index on every column.
#[derive(Debug)]
struct MockNode(BTreeMap<String, GeneratedTable>, Mutex<Vec<String>>);

impl TableSource for MockNode {
    fn schemas(&self, names: Vec<String>) -> io::Result<Vec<TableSchema>> {
        self.1.lock().clone_from(&names);
        let schema =
            |table: &GeneratedTable| TableSchema { columns: table.columns.clone(), estimated_rows: table.rows.len() };
        let missing = || io::Error::other(super::refusal::refusal("there is no such table"));
        names.iter().map(|name| self.0.get(name).map(schema).ok_or_else(missing)).collect()
    }

    fn read_rows(&self, scan: &Scan) -> io::Result<(RowBatch, Vec<u8>)> {
        let table = &self.0[&self.1.lock()[scan.table]];
        let batch = scan.after.as_ref().map_or(0, |after| after[0]);
        let mut rows =
            RowCollector::new(scan.columns.iter().map(|index| Some(FieldId::new(*index as u16))).collect(), None);
        let chunk = table.rows.chunks(9).nth(batch.into());
        for row in chunk.unwrap_or_default() {
            let values = row.iter().zip(&table.columns).map(|(json, (_, kind))| Value::from_json(*kind, json).unwrap());
            let values: Vec<Value> = values.collect();
            if scan.conditions.iter().all(|condition| satisfies(&values[condition.column], condition)) {
                let states = values.into_iter().map(|value| FieldState::Register { value, stamp: Stamp::default() });
                rows.push("", &Record { fields: (0..).map(FieldId::new).zip(states).collect(), tombstone: None });
            }
        }
        Ok((RowBatch { rows: rows.count, next_cursor: chunk.map(|_| vec![batch + 1]) }, rows.cells))
    }
}

fn satisfies(value: &Value, condition: &ScanCondition) -> bool {
    condition.values.iter().any(|bound| {
        let order = match (value, bound) {
            (Value::Int(a), Value::Int(b)) | (Value::Time(a), Value::Time(b)) => a.cmp(b),
            (Value::Text(a), Value::Text(b)) => a.cmp(b),
            (Value::Date(a), Value::Date(b)) => a.cmp(b),
            (Value::Bool(a), Value::Bool(b)) => a.cmp(b),
            _ => return false,
        };
        order.is_eq()
            || condition.compare == if order.is_lt() { CompareOp::LessOrEqual } else { CompareOp::GreaterOrEqual }
    })
}

fn value_matches(value: &Value, kind: FieldKind, expected: Option<&str>) -> bool {
    let Some(expected) = expected else { return *value == Value::Null };
    let is_near = |a: f64| expected.parse().is_ok_and(|b: f64| (a - b).abs() <= 1e-12 * b.abs().max(1.0));
    // Quotients have at least 16 digits, and the last ones depend on the trailing zeros of their operands.
    let is_exact = |text: &str| match (text.parse::<BigDecimal>(), expected.parse::<BigDecimal>()) {
        (Ok(a), Ok(b)) => a == b || b.fractional_digit_count() > 10 && text.parse().is_ok_and(is_near),
        _ => false,
    };
    match value {
        Value::Float(number) => is_near(*number),
        Value::Int(number) => is_exact(&number.to_string()),
        Value::Text(text) if kind == FieldKind::Decimal => is_exact(text),
        Value::Time(time_ms) => {
            chrono::DateTime::parse_from_rfc3339(expected).is_ok_and(|time| time.timestamp_millis() == *time_ms)
        }
        Value::Bool(value) => value.to_string() == expected,
        other => other.to_json() == expected,
    }
}

fn result_matches(result: &QueryOutput, case: &QueryCase) -> bool {
    let mut expected: Vec<_> = case.rows.iter().flatten().collect();
    let all_rows_match = result.rows.iter().all(|row| {
        let row_matches = |other: &&Vec<Option<String>>| {
            let mut cells = row.iter().zip(&result.columns).zip(*other);
            row.len() == other.len()
                && cells.all(|((value, (_, kind)), other)| value_matches(value, *kind, other.as_deref()))
        };
        expected
            .iter()
            .position(row_matches)
            .filter(|index| *index == 0 || !case.is_ordered)
            .map(|index| expected.remove(index))
            .is_some()
    });
    all_rows_match && expected.is_empty()
}

/// Runs the generated queries of some seeds, and calls `on_match` for each query whose result agrees with PostgreSQL's.
fn compare_generated(first_seed: u64, seed_count: u64, on_match: impl FnMut(&Query, &Arc<dyn TableSource>)) {
    assert!(
        compare_with_postgresql(
            &["main.py", &first_seed.to_string(), &seed_count.to_string()],
            &ALLOWED_REFUSALS,
            on_match
        ) > seed_count * 95
    );
}

/// Runs the queries that a script prints, and returns how many agree. A refusal must contain one of `refusals`.
fn compare_with_postgresql(
    script: &[&str],
    refusals: &[&str],
    mut on_match: impl FnMut(&Query, &Arc<dyn TableSource>),
) -> u64 {
    let mut generator = Command::new("python3");
    generator.current_dir("tests/generator").arg("-B").args(script);
    let mut generator = generator.stdout(Stdio::piped()).spawn().expect("python3 is installed");
    let is_allowed =
        |message: &str| !message.starts_with("engine") && refusals.iter().any(|refusal| message.contains(refusal));
    let mut counts = BTreeMap::<&str, u64>::new();
    for line in BufReader::new(generator.stdout.take().unwrap()).lines() {
        let GeneratedSuite { seed, tables, cases } = serde_json::from_str(&line.unwrap()).unwrap();
        let node: Arc<dyn TableSource> = Arc::new(MockNode(tables, Mutex::default()));
        for case in cases {
            let query = Query {
                dialect: model::sql::Dialect::Postgresql,
                sql: case.sql.clone(),
                parameters: case.parameters.iter().map(Json::to_string).collect(),
                time_zone: case.zone.clone(),
                timeout: Duration::MAX,
                memory_bytes: 256 << 20,
                rows_max: 1 << 20,
                result_bytes_max: usize::MAX,
                session: None,
            };
            let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| tables::run(&query, &node)));
            let verdict = match (&result, &case.rows) {
                (Ok(Ok(result)), Some(_)) if result_matches(result, &case) => "agree",
                (Ok(Err(QueryError::Sql(message))), None) if !message.starts_with("engine") => "refused by both",
                (Ok(Ok(_)), None) if !case.sql.contains("overflows") => "refused by PostgreSQL only",
                (Ok(Err(QueryError::Sql(message))), _) if is_allowed(message) => "refused",
                _ => "wrong",
            };
            *counts.entry(verdict).or_default() += 1;
            match verdict {
                "agree" => on_match(&query, &node),
                "wrong" => println!("seed {seed}: {case:?}\n  got {result:?}"),
                _ => {}
            }
        }
    }
    println!("{script:?}: {counts:?}");
    assert!(generator.wait().unwrap().success());
    assert!(!counts.contains_key("wrong"));
    counts["agree"]
}

fn binder_source() -> String {
    let files = std::fs::read_dir("src/sql/bind").unwrap().map(|file| file.unwrap().path());
    // PostgreSQL cannot judge the legacy dialect, and has another catalog.
    files
        .filter(|path| !path.ends_with("legacy.rs") && !path.ends_with("catalog.rs"))
        .map(|path| std::fs::read_to_string(path).unwrap())
        .collect()
}

/// Returns the syntax and the functions that the binder's source names.
fn supported_syntax() -> BTreeSet<String> {
    let types = "Sql|Op|Type|Value|UnaryOperator|CastKind|Trim\\w+|Join(?:Operator|Constraint)|TableFactor|Set\\w+|\
        \\w*SelectItem|Distinct|GroupByExpr|LimitClause|Window(?:Type|Frame\\w+)|NamedWindowExpr|\
        FunctionArgumentClause";
    let syntax_regex = Regex::new(&format!(r#"\b(?:{types})::([A-Z]\w*)|^ +\("(\w+)".*=>"#)).unwrap();
    let source = binder_source();
    let lines = source.lines().filter(|line| !line.contains("=> Err(unsupported"));
    lines
        .flat_map(|line| syntax_regex.captures_iter(line))
        .map(|matched| matched.extract::<1>().1[0].to_owned())
        .collect()
}

#[test]
fn all_supported_sql_syntax_agrees_with_postgresql() {
    let mut unused_syntax = supported_syntax();
    let mut unused_overloads: Vec<_> = standard_overloads().collect();
    assert!(["SimilarTo", "FullOuter", "Intersect", "median"].iter().all(|item| unused_syntax.contains(*item)));
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    let struct_regex = Regex::new(r"\b([A-Z]\w*) \{ \w+:").unwrap();
    let mut nodes = BTreeSet::new();
    compare_generated(1, 30, |query, node| {
        let tree = format!("{:?}", super::parse(&query.sql));
        for word in tree.split(|c: char| !c.is_alphanumeric() && c != '_') {
            unused_syntax.remove(word);
        }
        nodes.extend(struct_regex.captures_iter(&tree).map(|matched| matched[1].to_owned()));
        let planned = tables::plan(
            query,
            query.time_zone.parse().unwrap(),
            node,
            crate::session::builder(SearchLimits::default()).unwrap(),
        );
        let mut mark_used = |expr: &Expr| {
            Kernel::match_call(expr)
                .inspect(|(called, _)| unused_overloads.retain(|item| !std::ptr::eq(*item, *called)));
            Ok(TreeNodeRecursion::Continue)
        };
        let frame = runtime.block_on(planned).unwrap().frame;
        frame.logical_plan().apply(|node| node.apply_expressions(|expr| expr.apply(&mut mark_used))).unwrap();
    });
    assert!(
        unused_syntax.is_empty() && unused_overloads.is_empty(),
        "supported, but never generated: {unused_syntax:?} {unused_overloads:?}"
    );
    // The compiler checks the members of a pattern, but not those of a node that is only read through its fields.
    let source = binder_source();
    assert!(nodes.contains("OrderByExpr"));
    nodes.retain(|node| !Regex::new(&format!(r"\b{node} \{{\s+\w+[:, ]")).unwrap().is_match(&source));
    nodes.retain(|node| !["TokenWithSpan", "Word"].contains(&node.as_str()));
    assert!(nodes.is_empty(), "the binder has no pattern for {nodes:?}");
}

#[test]
fn sql_binder_handles_every_field_of_syntax_tree() {
    let source = binder_source();
    let rest_regex = Regex::new(r".*\.\.\s*\}").unwrap();
    let rest_patterns: Vec<&str> = rest_regex.find_iter(&source).map(|rest_patterns| rest_patterns.as_str()).collect();
    assert!(rest_patterns.is_empty(), "read or refuse the other members: {rest_patterns:#?}");
}

mod slow {
    /// Set `HOLDFAST_SQL_SEEDS=FIRST,COUNT` to run other seeds.
    #[test]
    #[ignore = "slow"]
    fn many_generated_queries_agree_with_postgresql() {
        let seed_range = std::env::var_os("HOLDFAST_SQL_SEEDS").unwrap_or("1000,1000".into());
        let (first, count) = seed_range.to_str().unwrap().split_once(',').unwrap();
        super::compare_generated(first.parse().unwrap(), count.parse().unwrap(), |_, _| {});
    }

    /// Any refusal passes here, because these queries use many unsupported features.
    #[test]
    #[ignore = "slow"]
    fn sql_results_match_postgresql_regression_suite() {
        assert!(super::compare_with_postgresql(&["regress.py"], &[""], |_, _| {}) > 1_500);
    }
}
