//! Finds callers by the beginning of their name, typed without capitals and accents, and by their phone number.
//!
//! Every caller is as likely as any other, so a cache helps only as far as the table fits into it.

use super::fill::{self, Load, Stores, Table};
use crate::holdfast::{HoldfastClient, rows_of};
use crate::load::{Plan, Product as _};
use crate::postgres::{Connection, Postgres};
use crate::random::Random;
use crate::turn::{self, Turn, Worker};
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
const TYPED: usize = 7;
/// Gives each row its own phone number, because it is coprime to 10¹⁰, the count of phone numbers.
const SPREAD: usize = 2_654_435_761;
/// The number of searches of each kind whose results are compared between the products.
const COMPARED: usize = 200;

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

pub fn table(rows: usize) -> Table {
    Table {
        name: "callers",
        rows,
        fields: &[("name", "text"), ("phone", "text")],
        indexes: &["fold(name)", "phone"],
        before: "CREATE EXTENSION unaccent; CREATE FUNCTION fold(text) RETURNS text IMMUTABLE PARALLEL SAFE STRICT \
                 RETURN lower(unaccent('unaccent', $1))",
        columns: "key text, name text, phone text, folded text GENERATED ALWAYS AS (fold(name)) STORED",
        after: "CREATE INDEX ON callers (tenant, folded, key); CREATE INDEX ON callers (tenant, phone)",
        row: |row, _| vec![Value::from(name(row)), Value::from(phone(row))],
    }
}

/// Returns one of a million family names, and a given name.
fn name(row: usize) -> String {
    let mut random = Random::new(row);
    let family: String = (0..4).map(|_| SYLLABLES[random.below(SYLLABLES.len())]).collect();
    let capital: String = family.chars().take(1).flat_map(char::to_uppercase).chain(family.chars().skip(1)).collect();
    format!("{capital}, {}", GIVEN_NAMES[random.below(GIVEN_NAMES.len())])
}

fn phone(row: usize) -> String {
    format!("+49{:010}", row * SPREAD % 10_000_000_000)
}

#[derive(Clone, Copy, Debug)]
enum By {
    Name,
    Phone,
}

impl By {
    /// Returns the text that finds a row.
    fn text(self, row: usize) -> String {
        match self {
            Self::Name => model::fold::fold(&name(row)).chars().take(TYPED).collect(),
            Self::Phone => phone(row),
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
trait Finder: Send + 'static {
    fn find(&mut self, by: By, text: &str) -> impl Future<Output = Result<Vec<Vec<String>>>> + Send;
}

impl Finder for HoldfastClient {
    async fn find(&mut self, by: By, text: &str) -> Result<Vec<Vec<String>>> {
        let (filter, order) = match by {
            By::Name => (format!("fold(name) = \"{text}*\""), "&order=fold(name)"),
            By::Phone => (format!("phone = \"{text}\""), ""),
        };
        let filter: String = form_urlencoded::byte_serialize(filter.as_bytes()).collect();
        let path = format!("/tables/callers/records?filter={filter}{order}&limit=10");
        let page = self.request(Method::GET, &path, Bytes::new()).await?.accepted()?;
        Ok(rows_of(&page, ["name", "phone"])?.into_iter().map(|(key, [name, phone])| vec![key, name, phone]).collect())
    }
}

impl Finder for Connection {
    async fn find(&mut self, by: By, text: &str) -> Result<Vec<Vec<String>>> {
        self.execute(by.statement(), &[text]).await?.texts()
    }
}

struct Agent<F> {
    finder: F,
    by: By,
    rows: usize,
    random: Random,
}

impl<F: Finder> Worker for Agent<F> {
    async fn step(&mut self) -> Result<()> {
        let text = self.by.text(self.random.below(self.rows));
        ensure!(!self.finder.find(self.by, &text).await?.is_empty(), "no caller matches '{text}'");
        Ok(())
    }
}

/// All measurements.
#[derive(Clone, Debug, Serialize)]
pub struct Lookups {
    callers: usize,
    plan: Plan,
    loads: Vec<Load>,
    turns: Vec<Turn>,
}

pub async fn run(stores: &Stores, counts: &[NonZeroUsize], plan: &Plan, home: &Path) -> Result<Lookups> {
    let Stores { holdfast, postgres, rows, .. } = stores;
    let mut turns = Vec::new();
    for by in [By::Name, By::Phone] {
        compare(stores, by).await?;
        for count in counts.iter().map(|count| count.get()) {
            let workload: &'static str = format!("by {}, {count} at once", by.statement()).leak();
            for _ in 0..plan.rounds {
                let seed = turns.len();
                let ours = agents(holdfast.clients(count, 1).await?, by, *rows, seed);
                turns.push(turn::run(holdfast, workload, ours, plan, home).await?);
                let theirs = agents(connections(postgres, count).await?, by, *rows, seed);
                turns.push(turn::run(postgres, workload, theirs, plan, home).await?);
            }
        }
    }
    Ok(Lookups { callers: *rows, plan: plan.clone(), loads: stores.loads.clone(), turns })
}

fn agents<F>(finders: Vec<F>, by: By, rows: usize, seed: usize) -> Vec<Agent<F>> {
    let agent = |(number, finder)| Agent { finder, by, rows, random: Random::of_client(seed, number) };
    finders.into_iter().enumerate().map(agent).collect()
}

async fn connections(postgres: &Postgres, count: usize) -> Result<Vec<Connection>> {
    let mut connections = Vec::with_capacity(count);
    for _ in 0..count {
        connections.push(postgres.application(&STATEMENTS).await?);
    }
    Ok(connections)
}

/// Checks that both products find the same callers, in the same order.
async fn compare(stores: &Stores, by: By) -> Result<()> {
    let mut holdfast = stores.holdfast.clients(1, 1).await?.remove(0);
    let mut postgres = stores.postgres.application(&STATEMENTS).await?;
    let mut random = Random::new(0);
    for _ in 0..COMPARED {
        let text = by.text(random.below(stores.rows));
        let ours = holdfast.find(by, &text).await?;
        let theirs = postgres.find(by, &text).await?;
        ensure!(ours == theirs && !ours.is_empty(), "'{text}': Holdfast finds {ours:?}, PostgreSQL {theirs:?}");
    }
    Ok(())
}

impl Lookups {
    pub fn write_tables(&self, out: &mut impl std::fmt::Write) -> std::fmt::Result {
        let Self { callers, plan: Plan { rounds, seconds, warm_up_s, .. }, loads, turns } = self;
        writeln!(out, "\n### Finding callers\n")?;
        writeln!(out, "{callers} callers; the target is a p99 below 10 ms.")?;
        writeln!(out, "Medians of {rounds} rounds of {seconds} s after {warm_up_s} s of warm-up, products in turn.\n")?;
        turn::write_table(out, turns)?;
        fill::write_table(out, loads)
    }
}
