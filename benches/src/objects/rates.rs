//! Measures puts, gets and the first byte of a range.

use super::client::S3Endpoint;
use super::content::splitmix64;
use super::transfers::{Direction, ObjectSet, TransferStats, client_count};
use crate::holdfast::NAME;
use crate::load::{median, wait_until_idle};
use anyhow::Result;
use serde::Serialize;
use std::time::Duration;

/// The number of ranges that are read in a turn, one after the other, and their size.
const RANGES: u64 = 15;
const RANGE_BYTES: u64 = 64 << 10;

pub struct RatePlan<'a> {
    pub sizes_kib: &'a [u64],
    pub rounds: usize,
    /// The time for which a turn starts new transfers.
    pub turn_duration: Duration,
    /// The bytes that one product gets in all turns.
    pub bytes_max: u64,
}

/// The turns of one product with one size.
#[derive(Clone, Debug, Serialize)]
pub struct ObjectRate {
    product: &'static str,
    pub size_kib: u64,
    puts: Vec<TransferRate>,
    gets: Vec<TransferRate>,
    /// The median time until the first byte of a range, for each round.
    first_byte_ms: Vec<f64>,
}

#[derive(Clone, Copy, Debug, Serialize)]
struct TransferRate {
    per_second: f64,
    /// Includes the work that the servers did afterwards.
    per_cpu_second: f64,
}

pub async fn run(endpoint: &S3Endpoint, plan: &RatePlan<'_>) -> Result<Vec<ObjectRate>> {
    let mut rates = Vec::new();
    let turn_bytes = plan.bytes_max / (plan.sizes_kib.len() * plan.rounds) as u64;
    for &size_kib in plan.sizes_kib {
        let mut rate = ObjectRate {
            product: endpoint.name,
            size_kib,
            puts: Vec::new(),
            gets: Vec::new(),
            first_byte_ms: Vec::new(),
        };
        for _ in 0..plan.rounds {
            let mut objects = ObjectSet::new(size_kib << 10, turn_bytes);
            let (stored_count, puts) = run_turn(endpoint, objects, Direction::Put, plan.turn_duration).await?;
            objects.count = stored_count;
            rate.puts.push(puts);
            rate.gets.push(run_turn(endpoint, objects, Direction::Get, plan.turn_duration).await?.1);
            rate.first_byte_ms.push(first_byte_ms(endpoint, objects).await?);
        }
        rates.push(rate);
    }
    Ok(rates)
}

/// Returns the number of transfers, with their rates.
async fn run_turn(
    endpoint: &S3Endpoint,
    objects: ObjectSet,
    direction: Direction,
    duration: Duration,
) -> Result<(u64, TransferRate)> {
    let cpu_before_s = wait_until_idle(&endpoint.pids).await?;
    let TransferStats { count, seconds } = objects.transfer(endpoint, direction, duration).await?;
    let cpu_used_s = (wait_until_idle(&endpoint.pids).await? - cpu_before_s).max(0.01);
    let turn = TransferRate { per_second: count as f64 / seconds, per_cpu_second: count as f64 / cpu_used_s };
    let size_kib = objects.size >> 10;
    let name = endpoint.name;
    eprintln!(
        "    {direction:?} {size_kib:>6} KiB  {name:<18} {:>7.1}/s  {:>7.1} per CPU-second  {count} in {seconds:.1} s",
        turn.per_second, turn.per_cpu_second
    );
    Ok((count, turn))
}

pub async fn first_byte_ms(endpoint: &S3Endpoint, objects: ObjectSet) -> Result<f64> {
    let mut times_ms = Vec::new();
    let length = RANGE_BYTES.min(objects.size);
    for server in 0..endpoint.addresses.len() {
        let mut client = endpoint.connect(server).await?;
        for index in (0..RANGES).skip(server).step_by(endpoint.addresses.len()) {
            let start = splitmix64(index) % (objects.size - length + 1);
            times_ms
                .push(client.get(objects.object(index), Some(start..start + length)).await?.as_secs_f64() * 1_000.0);
        }
    }
    Ok(median(times_ms.into_iter()))
}

impl ObjectRate {
    fn median(&self, direction: Direction) -> TransferRate {
        let turns = if direction == Direction::Put { &self.puts } else { &self.gets };
        TransferRate {
            per_second: median(turns.iter().map(|turn| turn.per_second)),
            per_cpu_second: median(turns.iter().map(|turn| turn.per_cpu_second)),
        }
    }
}

pub fn write_table(out: &mut impl std::fmt::Write, rates: &[ObjectRate]) -> std::fmt::Result {
    writeln!(out, "\n### Recordings over S3\n")?;
    writeln!(
        out,
        "| KiB | clients | operation | product | per second | MB/s | Holdfast ÷ this | per server CPU-second | Holdfast ÷ this | first byte of a range, ms |\n\
         |--:|--:|---|---|--:|--:|--:|--:|--:|--:|"
    )?;
    for same_size in rates.chunk_by(|left, right| left.size_kib == right.size_kib) {
        for (direction, operation) in [(Direction::Put, "put"), (Direction::Get, "get")] {
            let holdfast = same_size[0].median(direction);
            for rate in same_size {
                let TransferRate { per_second, per_cpu_second } = rate.median(direction);
                let bytes = rate.size_kib << 10;
                let ratio = |ratio: f64| if rate.product == NAME { String::new() } else { format!("**{ratio:.2}**") };
                let first_byte = match direction {
                    Direction::Put => String::new(),
                    Direction::Get => format!("{:.1}", median(rate.first_byte_ms.iter().copied())),
                };
                writeln!(
                    out,
                    "| {} | {} | {operation} | {} | {per_second:.1} | {:.0} | {} | {per_cpu_second:.1} | {} | {first_byte} |",
                    rate.size_kib,
                    client_count(bytes),
                    rate.product,
                    per_second * bytes as f64 / 1e6,
                    ratio(holdfast.per_second / per_second),
                    ratio(holdfast.per_cpu_second / per_cpu_second)
                )?;
            }
        }
    }
    Ok(())
}
