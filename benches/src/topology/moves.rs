//! Measures a tenant's writes, and the memory of the nodes, while its partition, its replica or all of it moves.

use super::operator::{Operator, ROUND_TRIP};
use crate::load::{rest_within, value};
use crate::process::{resident_bytes, written_bytes};
use crate::tenancy::{FIELD, TABLE};
use anyhow::{Context as _, Result};
use holdfast_client::{Table, Update};
use serde::Serialize;
use serde_json::{Value, json};
use std::convert::Infallible;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

const CLIENTS: usize = 16;
/// The home group, and two between which the partition moves.
const GROUPS: u16 = 3;
const WARM_UP: Duration = Duration::from_secs(1);
/// The interval at which memory is sampled.
const SAMPLE_EVERY: Duration = Duration::from_millis(50);

/// The rate that moves aim at. The control lasts as long as a move at this rate.
const AIM_MB_PER_SECOND: f64 = 10.0;
const COPIES: f64 = 3.0;
const REST_WITHIN: Duration = Duration::from_secs(600);

/// The cost of filling a tenant with records.
#[derive(Clone, Debug, Serialize)]
pub struct Load {
    pub size_mb: f64,
    pub seconds: f64,
    /// The bytes that a node with a copy writes for a byte of value, until it is idle again.
    pub write_amplification: f64,
}

/// One move.
#[derive(Clone, Debug, Serialize)]
pub struct Move {
    /// `partition`, `replica` or `tenant`.
    pub kind: &'static str,
    /// The size of the tenant's values.
    pub size_mb: f64,
    pub seconds: f64,
    /// The control: the same clients, without a move.
    pub before: Writes,
    pub during: Writes,
    /// The highest resident memory of a node before the move, and during it.
    pub memory_before_mb: f64,
    pub memory_peak_mb: f64,
    /// The most by which the memory of one node has risen.
    pub memory_rise_mb: f64,
}

/// The writes of all clients in a period.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Writes {
    pub per_second: f64,
    /// The longest time in which no write was acknowledged.
    pub stall_ms: f64,
    pub slowest_ms: f64,
}

/// The times at which a write was sent and acknowledged.
type Write = (Instant, Instant);

impl Writes {
    /// Summarises writes in the order of their acknowledgements. A stall that overlaps the period counts as a whole.
    fn of(writes: &[Write], from: Instant, to: Instant) -> Self {
        let overlap_ms = |(began, ended): Write| {
            if ended > from && began < to { (ended - began).as_secs_f64() * 1e3 } else { 0.0 }
        };
        let count = writes.iter().filter(|(_, ended)| (from..to).contains(ended)).count();
        Self {
            per_second: count as f64 / (to - from).as_secs_f64(),
            stall_ms: writes.windows(2).map(|pair| overlap_ms((pair[0].1, pair[1].1))).fold(0.0, f64::max),
            slowest_ms: writes.iter().copied().map(overlap_ms).fold(0.0, f64::max),
        }
    }
}

pub async fn run(
    binary: &Path,
    folder: &Path,
    rules: Option<&Path>,
    size_mb: f64,
    seconds: f64,
) -> Result<(Load, [Move; 2])> {
    eprintln!("    one tenant with {size_mb} MB on four nodes");
    let mut operator = Operator::start(binary, folder, rules, ("eu", GROUPS), 1).await?;
    operator.add_node("eu-4").await?;
    let tenancy = operator.tenancies[0].clone();
    let home = operator.lab.description.home_group().get();
    let source = (home + 1) % GROUPS;
    let target = (home + 2) % GROUPS;
    let move_to = |group: u16| json!({"type": "move_partition", "tenant": tenancy.tenant, "group": group});
    operator.change(&move_to(source)).await?;
    let load = load(&operator, size_mb).await?;

    let partition = measure(&mut operator, "partition", &move_to(target), size_mb, seconds).await?;
    // The leader's replica is the most expensive one to move. The fourth node has none so far, and takes it.
    let leader = operator.settled().await?.into_iter().find(|node| node.leads.contains(&target));
    let drain = json!({"type": "drain", "node": leader.context("the tenant's group has no leader")?.name});
    Ok((load, [partition, measure(&mut operator, "replica", &drain, size_mb, seconds).await?]))
}

/// Measures the move to another region, until the old one has erased the tenant.
pub async fn across_regions(
    binary: &Path,
    folder: &Path,
    rules: Option<&Path>,
    size_mb: f64,
    seconds: f64,
) -> Result<Move> {
    let mut operator = Operator::start(binary, folder, rules, ("eu,us", GROUPS), 1).await?;
    let tenancy = operator.tenancies[0].clone();
    let move_to = |region: &str| json!({"type": "move_tenant", "tenant": tenancy.tenant, "regions": [region]});
    operator.change(&move_to("eu")).await?;
    load(&operator, size_mb).await?;
    measure(&mut operator, "tenant", &move_to("us"), size_mb, seconds).await
}

async fn load(operator: &Operator, size_mb: f64) -> Result<Load> {
    let processes = operator.lab.processes();
    let before = written_bytes(&processes)?;
    let began = Instant::now();
    operator.fill(&operator.tenancies[0], size_mb).await?;
    let seconds = began.elapsed().as_secs_f64();
    rest_within(&processes, REST_WITHIN).await?;
    let write_amplification = (written_bytes(&processes)? - before) as f64 / 1e6 / size_mb / COPIES;
    let load = Load { size_mb, seconds, write_amplification };
    eprintln!("    {load:.1?}");
    Ok(load)
}

async fn measure(
    operator: &mut Operator,
    kind: &'static str,
    change: &Value,
    size_mb: f64,
    seconds: f64,
) -> Result<Move> {
    eprintln!("    the {kind} moves");
    let mut clients = JoinSet::new();
    let ends = Arc::new(AtomicBool::new(false));
    for number in 0..CLIENTS {
        let tenancy = &operator.tenancies[0];
        let table = operator.client(tenancy, number)?.table(&tenancy.tenant, TABLE);
        clients.spawn(write(table, format!("{kind}-{number}"), Arc::clone(&ends)));
    }
    tokio::time::sleep(WARM_UP).await;
    let warm = Instant::now();
    tokio::time::sleep(Duration::from_secs_f64(seconds.max(size_mb / AIM_MB_PER_SECOND))).await;
    let planned = Instant::now();
    let processes = operator.lab.processes();
    let before = processes.iter().map(|id| resident_bytes(*id)).collect::<Result<Vec<u64>>>()?;
    let mut peaks = before.clone();
    let began = tokio::select! {
        biased;
        began = operator.change(change) => began?,
        Err(error) = watch(&processes, &mut peaks) => return Err(error),
    };
    let ended = Instant::now();
    ends.store(true, Ordering::Relaxed);
    let mut writes: Vec<Write> = Vec::new();
    while let Some(client) = clients.join_next().await {
        writes.extend(client?.with_context(|| format!("a write has failed while the {kind} moved"))?);
    }
    writes.sort_by_key(|(_, acknowledged)| *acknowledged);
    let rises: Vec<u64> = peaks.iter().zip(&before).map(|(peak, before)| peak - before).collect();
    let highest_mb = |all: &[u64]| all.iter().max().map_or(0.0, |bytes| *bytes as f64 / 1e6);
    let measured = Move {
        kind,
        size_mb,
        seconds: (ended - began).as_secs_f64(),
        before: Writes::of(&writes, warm, planned),
        during: Writes::of(&writes, began, ended),
        memory_before_mb: highest_mb(&before),
        memory_peak_mb: highest_mb(&peaks),
        memory_rise_mb: highest_mb(&rises),
    };
    eprintln!("    {measured:.1?}");
    operator.alerts.check().await?;
    Ok(measured)
}

/// Changes one record again and again, so that the tenant keeps its size.
async fn write(table: Table, key: String, ends: Arc<AtomicBool>) -> Result<Vec<Write>> {
    table.create(&key, json!({FIELD: ""})).await?;
    let mut writes = Vec::new();
    while !ends.load(Ordering::Relaxed) {
        let sent = Instant::now();
        table.update(&key, Update::new().set(FIELD, value(writes.len()))).await?;
        writes.push((sent, Instant::now()));
    }
    Ok(writes)
}

/// Raises the peak of each process to its resident memory, again and again.
async fn watch(processes: &[u32], peaks: &mut [u64]) -> Result<Infallible> {
    loop {
        for (id, peak) in processes.iter().zip(peaks.iter_mut()) {
            *peak = resident_bytes(*id)?.max(*peak);
        }
        tokio::time::sleep(SAMPLE_EVERY).await;
    }
}

pub fn write_tables(out: &mut impl std::fmt::Write, loads: &[Load], moves: &[Move]) -> std::fmt::Result {
    writeln!(out, "\n### Loading records of 2 kB\n")?;
    writeln!(out, "| values MB | seconds | bytes written on a node for a byte of value | target |\n|--:|--:|--:|--:|")?;
    for Load { size_mb, seconds, write_amplification } in loads {
        writeln!(out, "| {size_mb} | {seconds:.1} | {write_amplification:.1} | ≤ 7 |")?;
    }
    writeln!(out, "\n### Moves under load\n")?;
    writeln!(out, "{CLIENTS} clients of the moved tenant write as fast as they can.")?;
    writeln!(out, "A round trip between regions takes {} ms.", ROUND_TRIP.as_millis())?;
    writeln!(out, "Targets: 10 MB/s, a stall below 1,000 ms, at most 30 % of the writes lost, flat memory.\n")?;
    writeln!(
        out,
        "| move | values MB | MB/s | longest stall ms: control | during | slowest write ms | writes a second: control \
         | during | lost | memory MB: before | peak | largest rise |"
    )?;
    writeln!(out, "|---|--:|--:|--:|--:|--:|--:|--:|--:|--:|--:|--:|")?;
    for one in moves {
        let before = &one.before;
        let during = &one.during;
        let lost = 100.0 * (1.0 - during.per_second / before.per_second);
        write!(out, "| {} | {} | {:.1} ", one.kind, one.size_mb, one.size_mb / one.seconds)?;
        write!(out, "| {:.0} | {:.0} | {:.0} ", before.stall_ms, during.stall_ms, during.slowest_ms)?;
        write!(out, "| {:.0} | {:.0} | {lost:.0} % ", before.per_second, during.per_second)?;
        writeln!(out, "| {:.0} | {:.0} | {:.0} |", one.memory_before_mb, one.memory_peak_mb, one.memory_rise_mb)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stall_that_outlasts_the_period_counts_as_a_whole() {
        let start = Instant::now();
        let at = |seconds: u64| start + Duration::from_secs(seconds);
        let writes = [(0, 9), (9, 11), (11, 12), (11, 16), (16, 40)].map(|(sent, ended)| (at(sent), at(ended)));
        let expected = Writes { per_second: 0.5, stall_ms: 4_000.0, slowest_ms: 5_000.0 };
        assert_eq!(Writes::of(&writes, at(10), at(14)), expected);
    }
}
