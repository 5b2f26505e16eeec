//! Compares random queries with a real PostgreSQL. `tests/generator` generates 100 for each seed.

use super::scalar::{Kernel, overloads};
use crate::tables::{self, Node};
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
const REFUSALS: [&str; 3] =
    ["frame ends where the clock changes", "out of range", "only columns of an enclosing query"];

#[derive(Deserialize)]
struct Seed {
    seed: u64,
    tables: BTreeMap<String, Table>,
    cases: Vec<Case>,
}

#[derive(Debug, Deserialize)]
struct Table {
    columns: Vec<(String, FieldKind)>,
    rows: Vec<Vec<Json>>,
}

#[derive(Debug, Deserialize)]
struct Case {
    sql: String,
    parameters: Vec<Json>,
    zone: String,
    is_ordered: bool,
    /// `None` if PostgreSQL rejects the query.
    rows: Option<Vec<Vec<Option<String>>>>,
}

/// A node that sends small batches, and has an index on every column.
#[derive(Debug)]
struct Tables(BTreeMap<String, Table>, Mutex<Vec<String>>);

impl Node for Tables {
    fn tables(&self, names: Vec<String>) -> io::Result<Vec<TableSchema>> {
        self.1.lock().clone_from(&names);
        let schema = |table: &Table| TableSchema { columns: table.columns.clone(), estimated_rows: table.rows.len() };
        let missing = || io::Error::other(super::refusal::refusal("there is no such table"));
        names.iter().map(|name| self.0.get(name).map(schema).ok_or_else(missing)).collect()
    }

    fn rows(&self, scan: &Scan) -> io::Result<(RowBatch, Vec<u8>)> {
        let table = &self.0[&self.1.lock()[scan.table]];
        let batch = scan.after.as_ref().map_or(0, |after| after[0]);
        let mut rows = RowCollector::new(scan.columns.iter().map(|at| Some(FieldId::new(*at as u16))).collect(), None);
        let some = table.rows.chunks(9).nth(batch.into());
        for row in some.unwrap_or_default() {
            let values = row.iter().zip(&table.columns).map(|(json, (_, kind))| Value::from_json(*kind, json).unwrap());
            let values: Vec<Value> = values.collect();
            if scan.conditions.iter().all(|condition| fulfils(&values[condition.column], condition)) {
                let states = values.into_iter().map(|value| FieldState::Register { value, stamp: Stamp::default() });
                rows.push("", &Record { fields: (0..).map(FieldId::new).zip(states).collect(), tombstone: None });
            }
        }
        Ok((RowBatch { rows: rows.count, next_cursor: some.map(|_| vec![batch + 1]) }, rows.cells))
    }
}

fn fulfils(value: &Value, condition: &ScanCondition) -> bool {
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

fn is_same(value: &Value, kind: FieldKind, expected: Option<&str>) -> bool {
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
            chrono::DateTime::parse_from_rfc3339(expected).is_ok_and(|at| at.timestamp_millis() == *time_ms)
        }
        Value::Bool(value) => value.to_string() == expected,
        other => other.to_json() == expected,
    }
}

fn agrees(answer: &QueryOutput, case: &Case) -> bool {
    let mut expected: Vec<_> = case.rows.iter().flatten().collect();
    let has_all = answer.rows.iter().all(|row| {
        let fits = |other: &&Vec<Option<String>>| {
            let mut cells = row.iter().zip(&answer.columns).zip(*other);
            row.len() == other.len() && cells.all(|((value, (_, kind)), other)| is_same(value, *kind, other.as_deref()))
        };
        expected.iter().position(fits).filter(|at| *at == 0 || !case.is_ordered).map(|at| expected.remove(at)).is_some()
    });
    has_all && expected.is_empty()
}

/// Runs the queries of some seeds, and passes on those that agree.
fn compare_drawn(first: u64, seeds: u64, agreed: impl FnMut(&Query, &Arc<dyn Node>)) {
    assert!(compare(&["main.py", &first.to_string(), &seeds.to_string()], &REFUSALS, agreed) > seeds * 95);
}

/// Runs the queries that a script prints, and returns how many agree. A refusal must contain one of `refusals`.
fn compare(script: &[&str], refusals: &[&str], mut agreed: impl FnMut(&Query, &Arc<dyn Node>)) -> u64 {
    let mut generator = Command::new("python3");
    generator.current_dir("tests/generator").arg("-B").args(script);
    let mut generator = generator.stdout(Stdio::piped()).spawn().expect("python3 is installed");
    let is_allowed = |why: &str| !why.starts_with("engine") && refusals.iter().any(|one| why.contains(one));
    let mut counts = BTreeMap::<&str, u64>::new();
    for line in BufReader::new(generator.stdout.take().unwrap()).lines() {
        let Seed { seed, tables, cases } = serde_json::from_str(&line.unwrap()).unwrap();
        let node: Arc<dyn Node> = Arc::new(Tables(tables, Mutex::default()));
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
            let answer = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| tables::run(&query, &node)));
            let verdict = match (&answer, &case.rows) {
                (Ok(Ok(answer)), Some(_)) if agrees(answer, &case) => "agree",
                (Ok(Err(QueryError::Sql(why))), None) if !why.starts_with("engine") => "refused by both",
                (Ok(Ok(_)), None) if !case.sql.contains("overflows") => "refused by PostgreSQL only",
                (Ok(Err(QueryError::Sql(why))), _) if is_allowed(why) => "refused",
                _ => "wrong",
            };
            *counts.entry(verdict).or_default() += 1;
            match verdict {
                "agree" => agreed(&query, &node),
                "wrong" => println!("seed {seed}: {case:?}\n  got {answer:?}"),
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
fn offered_syntax() -> BTreeSet<String> {
    let types = "Sql|Op|Type|Value|UnaryOperator|CastKind|Trim\\w+|Join(?:Operator|Constraint)|TableFactor|Set\\w+|\
        \\w*SelectItem|Distinct|GroupByExpr|LimitClause|Window(?:Type|Frame\\w+)|NamedWindowExpr|\
        FunctionArgumentClause";
    let offered = Regex::new(&format!(r#"\b(?:{types})::([A-Z]\w*)|^ +\("(\w+)".*=>"#)).unwrap();
    let source = binder_source();
    let lines = source.lines().filter(|line| !line.contains("=> Err(unsupported"));
    lines.flat_map(|line| offered.captures_iter(line)).map(|found| found.extract::<1>().1[0].to_owned()).collect()
}

#[test]
fn all_that_is_offered_agrees_with_postgresql() {
    let mut syntax = offered_syntax();
    let mut calls: Vec<_> = overloads().collect();
    assert!(["SimilarTo", "FullOuter", "Intersect", "median"].iter().all(|one| syntax.contains(*one)));
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    let with_members = Regex::new(r"\b([A-Z]\w*) \{ \w+:").unwrap();
    let mut nodes = BTreeSet::new();
    compare_drawn(1, 30, |query, node| {
        let tree = format!("{:?}", super::parse(&query.sql));
        for word in tree.split(|c: char| !c.is_alphanumeric() && c != '_') {
            syntax.remove(word);
        }
        nodes.extend(with_members.captures_iter(&tree).map(|found| found[1].to_owned()));
        let planned = tables::plan(
            query,
            query.time_zone.parse().unwrap(),
            node,
            crate::session::builder(SearchLimits::default()).unwrap(),
        );
        let mut note = |expr: &Expr| {
            Kernel::called(expr).inspect(|(called, _)| calls.retain(|one| !std::ptr::eq(*one, *called)));
            Ok(TreeNodeRecursion::Continue)
        };
        let frame = runtime.block_on(planned).unwrap().frame;
        frame.logical_plan().apply(|node| node.apply_expressions(|expr| expr.apply(&mut note))).unwrap();
    });
    assert!(syntax.is_empty() && calls.is_empty(), "supported, but never generated: {syntax:?} {calls:?}");
    // The compiler checks the members of a pattern, but not those of a node that is only read through its fields.
    let source = binder_source();
    assert!(nodes.contains("OrderByExpr"));
    nodes.retain(|node| !Regex::new(&format!(r"\b{node} \{{\s+\w+[:, ]")).unwrap().is_match(&source));
    nodes.retain(|node| !["TokenWithSpan", "Word"].contains(&node.as_str()));
    assert!(nodes.is_empty(), "the binder has no pattern for {nodes:?}");
}

#[test]
fn the_binder_names_every_member_of_the_nodes_that_it_reads() {
    let source = binder_source();
    let rest = Regex::new(r".*\.\.\s*\}").unwrap();
    let found: Vec<&str> = rest.find_iter(&source).map(|found| found.as_str()).collect();
    assert!(found.is_empty(), "read or refuse the other members: {found:#?}");
}

mod slow {
    /// `HOLDFAST_SQL_SEEDS=FIRST,COUNT` runs others.
    #[test]
    #[ignore = "slow"]
    fn a_hundred_thousand_queries_agree_with_postgresql() {
        let seeds = std::env::var_os("HOLDFAST_SQL_SEEDS").unwrap_or("1000,1000".into());
        let (first, count) = seeds.to_str().unwrap().split_once(',').unwrap();
        super::compare_drawn(first.parse().unwrap(), count.parse().unwrap(), |_, _| {});
    }

    /// Any refusal passes here, because these queries use many unsupported features.
    #[test]
    #[ignore = "slow"]
    fn no_regression_query_of_postgresql_gets_another_answer() {
        assert!(super::compare(&["regress.py"], &[""], |_, _| {}) > 1_500);
    }
}
