//! Finds callers by the beginning of their name, typed without capitals and accents, and by their phone number.
//!
//! Every caller is as likely as any other, so a cache helps only as far as the table fits into it.

use super::fill::{self, Databases, FillCost, TableSpec};
use crate::holdfast::{HoldfastClient, parse_rows};
use crate::load::{LoadPlan, Product as _};
use crate::postgres::{Postgres, PostgresConnection};
use crate::random::Random;
use crate::turn::{self, TurnResult, Worker};
use anyhow::{Result, ensure};
use bytes::Bytes;
use http::Method;
use serde::Serialize;
use serde_json::Value;
use std::num::NonZeroUsize;
use std::path::Path;

const SYLLABLES: [&str; 32] = [
    "an", "bä", "ber", "ço", "da", "dé", "fel", "gar", "han", "ić", "jo", "ka", "ło", "lin", "mü", "mar", "ne", "ño",
    "ov", "pe", "qui", "řa", "ros", "sø", "sch", "ta", "ul", "vi", "weiß", "ya", "zá", "ten",
];
const GIVEN_NAMES: [&str; 8] = ["Anne", "Änne", "Björn", "Chloé", "José", "Łukasz", "Mia", "Zoë"];
/// The letters of a name that an agent types.
const PREFIX_CHARS: usize = 7;
/// Gives each row its own phone number, because it is coprime to 10¹⁰, the count of phone numbers.
const PHONE_MULTIPLIER: usize = 2_654_435_761;
/// The number of searches of each kind whose results are compared between the products.
const COMPARED_SEARCHES: usize = 200;

/// Row-level security keeps an index from serving `LIKE` or an expression, which might leak rows. So the folded name is
/// a column, and its prefix a range.
const STATEMENTS: [(&str, &str); 2] = [
    (
        "name",
        "SELECT key, name, phone FROM callers WHERE folded >= fold($1) AND folded < fold($1) || chr(1114111) \
         ORDER BY folded, key LIMIT 10",
    ),
    ("phone", "SELECT key, name, phone FROM callers WHERE phone = $1 LIMIT 10"),
];

pub fn callers_table(rows: usize) -> TableSpec {
    TableSpec {
        name: "callers",
        rows,
        fields: &[("name", "text"), ("phone", "text")],
        indexes: &["fold(name)", "phone"],
        setup_sql: "CREATE EXTENSION unaccent; CREATE FUNCTION fold(text) RETURNS text IMMUTABLE PARALLEL SAFE STRICT \
                 RETURN lower(unaccent('unaccent', $1))",
        columns: "key text, name text, phone text, folded text GENERATED ALWAYS AS (fold(name)) STORED",
        index_sql: "CREATE INDEX ON callers (tenant, folded, key); CREATE INDEX ON callers (tenant, phone)",
        generate_row: |row, _| vec![Value::from(caller_name(row)), Value::from(phone_number(row))],
    }
}

/// Returns one of a million family names, and a given name.
fn caller_name(row: usize) -> String {
    let mut random = Random::new(row);
    let family: String = (0..4).map(|_| SYLLABLES[random.below(SYLLABLES.len())]).collect();
    let capitalised: String =
        family.chars().take(1).flat_map(char::to_uppercase).chain(family.chars().skip(1)).collect();
    format!("{capitalised}, {}", GIVEN_NAMES[random.below(GIVEN_NAMES.len())])
}

fn phone_number(row: usize) -> String {
    format!("+49{:010}", row * PHONE_MULTIPLIER % 10_000_000_000)
}

#[derive(Clone, Copy, Debug)]
enum LookupKind {
    Name,
    Phone,
}

impl LookupKind {
    /// Returns the text that finds a row.
    fn search_text(self, row: usize) -> String {
        match self {
            Self::Name => model::fold::fold(&caller_name(row)).chars().take(PREFIX_CHARS).collect(),
            Self::Phone => phone_number(row),
        }
    }

    fn statement(self) -> &'static str {
        match self {
            Self::Name => "name",
            Self::Phone => "phone",
        }
    }
}

/// A connection that finds up to ten callers, and returns the key, name and phone number of each.
trait CallerFinder: Send + 'static {
    fn find(&mut self, kind: LookupKind, text: &str) -> impl Future<Output = Result<Vec<Vec<String>>>> + Send;
}

impl CallerFinder for HoldfastClient {
    async fn find(&mut self, kind: LookupKind, text: &str) -> Result<Vec<Vec<String>>> {
        let (filter, order) = match kind {
            LookupKind::Name => (format!("fold(name) = \"{text}*\""), "&order=fold(name)"),
            LookupKind::Phone => (format!("phone = \"{text}\""), ""),
        };
        let filter: String = form_urlencoded::byte_serialize(filter.as_bytes()).collect();
        let path = format!("/tables/callers/records?filter={filter}{order}&limit=10");
        let page = self.tenant_request(Method::GET, &path, Bytes::new()).await?.into_success_body()?;
        Ok(parse_rows(&page, ["name", "phone"])?
            .into_iter()
            .map(|(key, [name, phone])| vec![key, name, phone])
            .collect())
    }
}

impl CallerFinder for PostgresConnection {
    async fn find(&mut self, kind: LookupKind, text: &str) -> Result<Vec<Vec<String>>> {
        self.execute(kind.statement(), &[text]).await?.into_rows()
    }
}

struct LookupWorker<F> {
    finder: F,
    kind: LookupKind,
    rows: usize,
    random: Random,
}

impl<F: CallerFinder> Worker for LookupWorker<F> {
    async fn step(&mut self) -> Result<()> {
        let text = self.kind.search_text(self.random.below(self.rows));
        ensure!(!self.finder.find(self.kind, &text).await?.is_empty(), "no caller matches '{text}'");
        Ok(())
    }
}

/// All measurements.
#[derive(Clone, Debug, Serialize)]
pub struct LookupResults {
    callers: usize,
    plan: LoadPlan,
    loads: Vec<FillCost>,
    turns: Vec<TurnResult>,
}

pub async fn run(
    databases: &Databases,
    client_counts: &[NonZeroUsize],
    plan: &LoadPlan,
    work_folder: &Path,
) -> Result<LookupResults> {
    let Databases { holdfast, postgres, rows, .. } = databases;
    let mut turns = Vec::new();
    for kind in [LookupKind::Name, LookupKind::Phone] {
        check_same_results(databases, kind).await?;
        for count in client_counts.iter().map(|count| count.get()) {
            let workload: &'static str = format!("by {}, {count} at once", kind.statement()).leak();
            for _ in 0..plan.rounds {
                let seed = turns.len();
                let holdfast_workers = new_workers(holdfast.open_clients(count, 1).await?, kind, *rows, seed);
                turns.push(turn::run(holdfast, workload, holdfast_workers, plan, work_folder).await?);
                let postgres_workers = new_workers(open_connections(postgres, count).await?, kind, *rows, seed);
                turns.push(turn::run(postgres, workload, postgres_workers, plan, work_folder).await?);
            }
        }
    }
    Ok(LookupResults { callers: *rows, plan: plan.clone(), loads: databases.fill_costs.clone(), turns })
}

fn new_workers<F>(finders: Vec<F>, kind: LookupKind, rows: usize, seed: usize) -> Vec<LookupWorker<F>> {
    let new_worker = |(number, finder)| LookupWorker { finder, kind, rows, random: Random::for_client(seed, number) };
    finders.into_iter().enumerate().map(new_worker).collect()
}

async fn open_connections(postgres: &Postgres, count: usize) -> Result<Vec<PostgresConnection>> {
    let mut connections = Vec::with_capacity(count);
    for _ in 0..count {
        connections.push(postgres.connect_as_application(&STATEMENTS).await?);
    }
    Ok(connections)
}

/// Checks that both products find the same callers, in the same order.
async fn check_same_results(databases: &Databases, kind: LookupKind) -> Result<()> {
    let mut holdfast = databases.holdfast.open_clients(1, 1).await?.remove(0);
    let mut postgres = databases.postgres.connect_as_application(&STATEMENTS).await?;
    let mut random = Random::new(0);
    for _ in 0..COMPARED_SEARCHES {
        let text = kind.search_text(random.below(databases.rows));
        let holdfast_rows = holdfast.find(kind, &text).await?;
        let postgres_rows = postgres.find(kind, &text).await?;
        ensure!(
            holdfast_rows == postgres_rows && !holdfast_rows.is_empty(),
            "'{text}': Holdfast finds {holdfast_rows:?}, PostgreSQL {postgres_rows:?}"
        );
    }
    Ok(())
}

impl LookupResults {
    pub fn write_tables(&self, out: &mut impl std::fmt::Write) -> std::fmt::Result {
        let Self { callers, plan: LoadPlan { rounds, seconds, warm_up_s, .. }, loads, turns } = self;
        writeln!(out, "\n### Finding callers\n")?;
        writeln!(out, "{callers} callers; the target is a p99 below 10 ms.")?;
        writeln!(out, "Medians of {rounds} rounds of {seconds} s after {warm_up_s} s of warm-up, products in turn.\n")?;
        turn::write_table(out, turns)?;
        fill::write_table(out, loads)
    }
}
