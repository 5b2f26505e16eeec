//! Measures puts, gets and the first byte of a range.

use super::client::Endpoint;
use super::content::mix;
use super::transfers::{Direction, Done, Load, clients};
use crate::holdfast::NAME;
use crate::load::{middle, rest};
use anyhow::Result;
use serde::Serialize;
use std::time::Duration;

/// The number of ranges that are read in a turn, one after the other, and their size.
const RANGES: u64 = 15;
const RANGE_BYTES: u64 = 64 << 10;

pub struct Plan<'a> {
    pub sizes_kib: &'a [u64],
    pub rounds: usize,
    /// The time for which a turn starts new transfers.
    pub lasting: Duration,
    /// The bytes that one product gets in all turns.
    pub bytes_max: u64,
}

/// The turns of one product with one size.
#[derive(Clone, Debug, Serialize)]
pub struct Rate {
    product: &'static str,
    pub size_kib: u64,
    puts: Vec<Turn>,
    gets: Vec<Turn>,
    /// The median time until the first byte of a range, for each round.
    first_byte_ms: Vec<f64>,
}

#[derive(Clone, Copy, Debug, Serialize)]
struct Turn {
    per_second: f64,
    /// Includes the work that the servers did afterwards.
    per_cpu_second: f64,
}

pub async fn run(endpoint: &Endpoint, plan: &Plan<'_>) -> Result<Vec<Rate>> {
    let mut all = Vec::new();
    let turn_bytes = plan.bytes_max / (plan.sizes_kib.len() * plan.rounds) as u64;
    for &size_kib in plan.sizes_kib {
        let mut rate =
            Rate { product: endpoint.name, size_kib, puts: Vec::new(), gets: Vec::new(), first_byte_ms: Vec::new() };
        for _ in 0..plan.rounds {
            let mut load = Load::new(size_kib << 10, turn_bytes);
            let (stored, puts) = turn(endpoint, load, Direction::Put, plan.lasting).await?;
            load.count = stored;
            rate.puts.push(puts);
            rate.gets.push(turn(endpoint, load, Direction::Get, plan.lasting).await?.1);
            rate.first_byte_ms.push(first_byte_ms(endpoint, load).await?);
        }
        all.push(rate);
    }
    Ok(all)
}

/// Returns the number of transfers, with their rates.
async fn turn(endpoint: &Endpoint, load: Load, direction: Direction, lasting: Duration) -> Result<(u64, Turn)> {
    let before = rest(&endpoint.processes).await?;
    let Done { count, seconds } = load.run(endpoint, direction, lasting).await?;
    let used = (rest(&endpoint.processes).await? - before).max(0.01);
    let turn = Turn { per_second: count as f64 / seconds, per_cpu_second: count as f64 / used };
    let size_kib = load.size >> 10;
    let name = endpoint.name;
    eprintln!(
        "    {direction:?} {size_kib:>6} KiB  {name:<18} {:>7.1}/s  {:>7.1} per CPU-second  {count} in {seconds:.1} s",
        turn.per_second, turn.per_cpu_second
    );
    Ok((count, turn))
}

pub async fn first_byte_ms(endpoint: &Endpoint, load: Load) -> Result<f64> {
    let mut times = Vec::new();
    let length = RANGE_BYTES.min(load.size);
    for server in 0..endpoint.addresses.len() {
        let mut client = endpoint.client(server).await?;
        for index in (0..RANGES).skip(server).step_by(endpoint.addresses.len()) {
            let start = mix(index) % (load.size - length + 1);
            times.push(client.get(load.object(index), Some(start..start + length)).await?.as_secs_f64() * 1_000.0);
        }
    }
    Ok(middle(times.into_iter()))
}

impl Rate {
    fn median(&self, direction: Direction) -> Turn {
        let turns = if direction == Direction::Put { &self.puts } else { &self.gets };
        Turn {
            per_second: middle(turns.iter().map(|turn| turn.per_second)),
            per_cpu_second: middle(turns.iter().map(|turn| turn.per_cpu_second)),
        }
    }
}

pub fn write_table(out: &mut impl std::fmt::Write, rates: &[Rate]) -> std::fmt::Result {
    writeln!(out, "\n### Recordings over S3\n")?;
    writeln!(
        out,
        "| KiB | clients | operation | product | per second | MB/s | Holdfast ÷ this | per server CPU-second | Holdfast ÷ this | first byte of a range, ms |\n\
         |--:|--:|---|---|--:|--:|--:|--:|--:|--:|"
    )?;
    for size in rates.chunk_by(|one, next| one.size_kib == next.size_kib) {
        for (direction, operation) in [(Direction::Put, "put"), (Direction::Get, "get")] {
            let ours = size[0].median(direction);
            for rate in size {
                let Turn { per_second, per_cpu_second } = rate.median(direction);
                let bytes = rate.size_kib << 10;
                let ratio = |ratio: f64| if rate.product == NAME { String::new() } else { format!("**{ratio:.2}**") };
                let first_byte = match direction {
                    Direction::Put => String::new(),
                    Direction::Get => format!("{:.1}", middle(rate.first_byte_ms.iter().copied())),
                };
                writeln!(
                    out,
                    "| {} | {} | {operation} | {} | {per_second:.1} | {:.0} | {} | {per_cpu_second:.1} | {} | {first_byte} |",
                    rate.size_kib,
                    clients(bytes),
                    rate.product,
                    per_second * bytes as f64 / 1e6,
                    ratio(ours.per_second / per_second),
                    ratio(ours.per_cpu_second / per_cpu_second)
                )?;
            }
        }
    }
    Ok(())
}
