//! Sums the calls of each queue, over one day and over the whole table, with the same SQL for both products.

use super::fill::{self, Load, Stores, Table, plain};
use crate::holdfast::{self, HoldfastClient};
use crate::load::{Product, middle, rest};
use crate::postgres;
use crate::process::cpu_seconds_of;
use crate::random::Random;
use anyhow::{Context as _, Result, ensure};
use http::{Method, StatusCode};
use serde::Serialize;
use serde_json::{Value, json};
use std::time::Instant;

/// 2026-06-01T00:00:00Z, and the time over which calls are spread from then on.
const FIRST_S: usize = 1_780_272_000;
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

pub fn table(rows: usize) -> Table {
    Table {
        name: "calls",
        rows,
        fields: &[("began", "time"), ("queue", "text"), ("agent", "text"), ("caller", "text"), ("talk_s", "int")],
        indexes: &["began"],
        before: "",
        columns: "key text, began timestamptz, queue text, agent text, caller text, talk_s int",
        after: "CREATE INDEX ON calls (tenant, began)",
        row: call,
    }
}

/// Returns a call. Calls are in the order of their time, as they would arrive.
fn call(row: usize, rows: usize) -> Vec<Value> {
    let mut random = Random::new(row);
    let began = jiff::Timestamp::from_second((FIRST_S + row * SPAN_S / rows) as i64).expect("2026 is in range");
    vec![
        began.to_string().into(),
        format!("queue-{:02}", random.below(QUEUES)).into(),
        format!("agent-{:03}", random.below(AGENTS)).into(),
        format!("+49{:010}", random.below(10_000_000_000)).into(),
        random.below(TALK_S_MAX).into(),
    ]
}

/// All measurements.
#[derive(Clone, Debug, Serialize)]
pub struct Sums {
    calls: usize,
    loads: Vec<Load>,
    sums: Vec<Sum>,
}

/// One sum in both products.
#[derive(Clone, Debug, Serialize)]
struct Sum {
    scope: &'static str,
    calls: usize,
    holdfast: Runs,
    postgres: Runs,
    /// The reason why Holdfast has refused a run. No run follows that one.
    refusal: Option<String>,
}

/// The time and the servers' processor time of each run.
#[derive(Clone, Debug, Default, Serialize)]
struct Runs {
    wall_ms: Vec<f64>,
    cpu_ms: Vec<f64>,
}

impl Runs {
    async fn add<T>(&mut self, product: &impl Product, query: impl Future<Output = Result<T>>) -> Result<T> {
        let servers = product.processes();
        let before = cpu_seconds_of(&servers)?;
        let began = Instant::now();
        let answer = query.await?;
        self.wall_ms.push(began.elapsed().as_secs_f64() * 1_000.0);
        self.cpu_ms.push((rest(&servers).await? - before) * 1_000.0);
        Ok(answer)
    }

    /// Returns the median time of the runs after the first.
    fn median_ms(&self) -> f64 {
        middle(self.wall_ms.iter().skip(1).copied())
    }

    fn cells(&self, ratio: &str) -> String {
        let first_ms = self.wall_ms.first().copied().unwrap_or_default();
        let cpu_ms = middle(self.cpu_ms.iter().skip(1).copied());
        format!("{first_ms:.0} | {:.0} | {ratio} | {cpu_ms:.0}", self.median_ms())
    }
}

pub async fn run(stores: &Stores, runs: usize) -> Result<Sums> {
    let mut sums = Vec::new();
    for (scope, condition) in SCOPES {
        let sql = format!(
            "SELECT queue, count(*) AS answered, sum(talk_s) AS talked_s FROM calls {condition} \
             GROUP BY queue ORDER BY queue"
        );
        let mut holdfast = stores.holdfast.clients(1, 1).await?.remove(0);
        let mut postgres = stores.postgres.application(&[("sum", &sql)]).await?;
        let mut sum = Sum { scope, calls: 0, holdfast: Runs::default(), postgres: Runs::default(), refusal: None };
        for _ in 0..=runs {
            let theirs = sum.postgres.add(&stores.postgres, postgres.execute("sum", &[])).await?.texts()?;
            sum.calls = theirs.iter().filter_map(|row| row.get(1)?.parse::<usize>().ok()).sum();
            if sum.refusal.is_none() {
                match sum.holdfast.add(&stores.holdfast, ask(&mut holdfast, &sql)).await? {
                    QueryOutcome::Rows(ours) => {
                        ensure!(ours == theirs, "{scope}: Holdfast has {ours:?}, PostgreSQL {theirs:?}");
                    }
                    QueryOutcome::Refused(refusal) => sum.refusal = Some(refusal),
                }
            }
        }
        eprintln!("    {scope}: Holdfast {:.0?} ms, PostgreSQL {:.0?} ms", sum.holdfast.wall_ms, sum.postgres.wall_ms);
        sums.push(sum);
    }
    stores.holdfast.check_alerts().await?;
    Ok(Sums { calls: stores.rows, loads: stores.loads.clone(), sums })
}

async fn ask(client: &mut HoldfastClient, sql: &str) -> Result<QueryOutcome> {
    let body = json!({"sql": sql, "timeout_ms": TIMEOUT_MS}).to_string();
    let answer = client.request(Method::POST, "/sql", body.into()).await?;
    if answer.status == StatusCode::UNPROCESSABLE_ENTITY {
        return Ok(QueryOutcome::Refused(String::from_utf8_lossy(&answer.body).into_owned()));
    }
    let result: Value = serde_json::from_slice(&answer.accepted()?)?;
    let rows = result["rows"].as_array().context("SQL response has no rows")?;
    let rows = rows.iter().map(|row| row.as_array().into_iter().flatten().map(plain).collect()).collect();
    Ok(QueryOutcome::Rows(rows))
}

impl Sums {
    pub fn write_tables(&self, out: &mut impl std::fmt::Write) -> std::fmt::Result {
        writeln!(out, "\n### Sums of calls\n")?;
        writeln!(out, "{} calls in 30 days, grouped by {QUEUES} queues; one client, products in turn.\n", self.calls)?;
        writeln!(out, "| sum | calls | product | first ms | then, median ms | this ÷ Holdfast | server CPU ms |")?;
        writeln!(out, "|---|--:|---|--:|--:|--:|--:|")?;
        for Sum { scope, calls, holdfast: ours, postgres: theirs, refusal } in &self.sums {
            let (cells, ratio) = match refusal {
                Some(refusal) => (format!("refused: `{refusal}` | | |"), String::new()),
                None => {
                    let runs = theirs.wall_ms.iter().zip(&ours.wall_ms).skip(1);
                    (ours.cells(""), crate::turn::median_and_range(runs.map(|(theirs, ours)| theirs / ours)))
                }
            };
            writeln!(out, "| {scope} | {calls} | {} | {cells} |", holdfast::NAME)?;
            writeln!(out, "| {scope} | {calls} | {} | {} |", postgres::NAME, theirs.cells(&ratio))?;
        }
        fill::write_table(out, &self.loads)
    }
}
