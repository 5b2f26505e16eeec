//! Sums the calls of each queue, over one day and over the whole table, with the same SQL for both products.

use super::fill::{self, Databases, FillCost, TableSpec, to_plain_text};
use crate::holdfast::{self, HoldfastClient};
use crate::load::{Product, median, wait_until_idle};
use crate::postgres;
use crate::process::cpu_seconds_with_children;
use crate::random::Random;
use anyhow::{Context as _, Result, ensure};
use http::{Method, StatusCode};
use serde::Serialize;
use serde_json::{Value, json};
use std::time::Instant;

/// 2026-06-01T00:00:00Z, and the time over which calls are spread from then on.
const START_S: usize = 1_780_272_000;
const SPAN_S: usize = 30 * 86_400;
const QUEUES: usize = 20;
const AGENTS: usize = 500;
const TALK_S_MAX: usize = 900;
/// The longest time that Holdfast allows a query.
const TIMEOUT_MS: u64 = 25_000;

/// The names and conditions of the sums.
const SCOPES: [(&str, &str); 2] =
    [("one day", "WHERE began >= '2026-06-15T00:00:00Z' AND began < '2026-06-16T00:00:00Z'"), ("all calls", "")];

/// The outcome of a query in Holdfast. A refusal for a limit of time or memory is reported as a result, not an error.
enum QueryOutcome {
    Rows(Vec<Vec<String>>),
    Refused(String),
}

pub fn calls_table(rows: usize) -> TableSpec {
    TableSpec {
        name: "calls",
        rows,
        fields: &[("began", "time"), ("queue", "text"), ("agent", "text"), ("caller", "text"), ("talk_s", "int")],
        indexes: &["began"],
        setup_sql: "",
        columns: "key text, began timestamptz, queue text, agent text, caller text, talk_s int",
        index_sql: "CREATE INDEX ON calls (tenant, began)",
        generate_row: call_row,
    }
}

/// Returns a call. Calls are in the order of their time, as they would arrive.
fn call_row(row: usize, rows: usize) -> Vec<Value> {
    let mut random = Random::new(row);
    let started = jiff::Timestamp::from_second((START_S + row * SPAN_S / rows) as i64).expect("2026 is in range");
    vec![
        started.to_string().into(),
        format!("queue-{:02}", random.below(QUEUES)).into(),
        format!("agent-{:03}", random.below(AGENTS)).into(),
        format!("+49{:010}", random.below(10_000_000_000)).into(),
        random.below(TALK_S_MAX).into(),
    ]
}

/// All measurements.
#[derive(Clone, Debug, Serialize)]
pub struct SumResults {
    calls: usize,
    loads: Vec<FillCost>,
    sums: Vec<SumComparison>,
}

/// One sum in both products.
#[derive(Clone, Debug, Serialize)]
struct SumComparison {
    scope: &'static str,
    calls: usize,
    holdfast: QueryTimings,
    postgres: QueryTimings,
    /// The reason why Holdfast refused a run. After a refusal, Holdfast is not queried again.
    refusal: Option<String>,
}

/// The time and the servers' processor time of each run.
#[derive(Clone, Debug, Default, Serialize)]
struct QueryTimings {
    wall_ms: Vec<f64>,
    cpu_ms: Vec<f64>,
}

impl QueryTimings {
    async fn measure<T>(&mut self, product: &impl Product, query: impl Future<Output = Result<T>>) -> Result<T> {
        let servers = product.pids();
        let cpu_before_s = cpu_seconds_with_children(&servers)?;
        let started = Instant::now();
        let output = query.await?;
        self.wall_ms.push(started.elapsed().as_secs_f64() * 1_000.0);
        self.cpu_ms.push((wait_until_idle(&servers).await? - cpu_before_s) * 1_000.0);
        Ok(output)
    }

    /// Returns the median time of the runs after the first.
    fn median_ms(&self) -> f64 {
        median(self.wall_ms.iter().skip(1).copied())
    }

    fn table_cells(&self, ratio: &str) -> String {
        let first_ms = self.wall_ms.first().copied().unwrap_or_default();
        let cpu_ms = median(self.cpu_ms.iter().skip(1).copied());
        format!("{first_ms:.0} | {:.0} | {ratio} | {cpu_ms:.0}", self.median_ms())
    }
}

pub async fn run(databases: &Databases, runs: usize) -> Result<SumResults> {
    let mut sums = Vec::new();
    for (scope, condition) in SCOPES {
        let sql = format!(
            "SELECT queue, count(*) AS answered, sum(talk_s) AS talked_s FROM calls {condition} \
             GROUP BY queue ORDER BY queue"
        );
        let mut holdfast = databases.holdfast.open_clients(1, 1).await?.remove(0);
        let mut postgres = databases.postgres.connect_as_application(&[("sum", &sql)]).await?;
        let mut sum = SumComparison {
            scope,
            calls: 0,
            holdfast: QueryTimings::default(),
            postgres: QueryTimings::default(),
            refusal: None,
        };
        for _ in 0..=runs {
            let postgres_rows =
                sum.postgres.measure(&databases.postgres, postgres.execute("sum", &[])).await?.into_rows()?;
            sum.calls = postgres_rows.iter().filter_map(|row| row.get(1)?.parse::<usize>().ok()).sum();
            if sum.refusal.is_none() {
                match sum.holdfast.measure(&databases.holdfast, query_holdfast(&mut holdfast, &sql)).await? {
                    QueryOutcome::Rows(holdfast_rows) => {
                        ensure!(
                            holdfast_rows == postgres_rows,
                            "{scope}: Holdfast has {holdfast_rows:?}, PostgreSQL {postgres_rows:?}"
                        );
                    }
                    QueryOutcome::Refused(refusal) => sum.refusal = Some(refusal),
                }
            }
        }
        eprintln!("    {scope}: Holdfast {:.0?} ms, PostgreSQL {:.0?} ms", sum.holdfast.wall_ms, sum.postgres.wall_ms);
        sums.push(sum);
    }
    databases.holdfast.check_alerts().await?;
    Ok(SumResults { calls: databases.rows, loads: databases.fill_costs.clone(), sums })
}

async fn query_holdfast(client: &mut HoldfastClient, sql: &str) -> Result<QueryOutcome> {
    let body = json!({"sql": sql, "timeout_ms": TIMEOUT_MS}).to_string();
    let response = client.tenant_request(Method::POST, "/sql", body.into()).await?;
    if response.status == StatusCode::UNPROCESSABLE_ENTITY {
        return Ok(QueryOutcome::Refused(String::from_utf8_lossy(&response.body).into_owned()));
    }
    let result: Value = serde_json::from_slice(&response.into_success_body()?)?;
    let rows = result["rows"].as_array().context("SQL response has no rows")?;
    let rows = rows.iter().map(|row| row.as_array().into_iter().flatten().map(to_plain_text).collect()).collect();
    Ok(QueryOutcome::Rows(rows))
}

impl SumResults {
    pub fn write_tables(&self, out: &mut impl std::fmt::Write) -> std::fmt::Result {
        writeln!(out, "\n### Sums of calls\n")?;
        writeln!(out, "{} calls in 30 days, grouped by {QUEUES} queues; one client, products in turn.\n", self.calls)?;
        writeln!(out, "| sum | calls | product | first ms | then, median ms | this ÷ Holdfast | server CPU ms |")?;
        writeln!(out, "|---|--:|---|--:|--:|--:|--:|")?;
        for SumComparison { scope, calls, holdfast: ours, postgres: theirs, refusal } in &self.sums {
            let (cells, ratio) = match refusal {
                Some(refusal) => (format!("refused: `{refusal}` | | |"), String::new()),
                None => {
                    let runs = theirs.wall_ms.iter().zip(&ours.wall_ms).skip(1);
                    (ours.table_cells(""), crate::turn::median_and_range(runs.map(|(theirs, ours)| theirs / ours)))
                }
            };
            writeln!(out, "| {scope} | {calls} | {} | {cells} |", holdfast::NAME)?;
            writeln!(out, "| {scope} | {calls} | {} | {} |", postgres::NAME, theirs.table_cells(&ratio))?;
        }
        fill::write_table(out, &self.loads)
    }
}
