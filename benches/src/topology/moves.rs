//! Measures a tenant's writes, and the memory of the nodes, while its partition, its replica or all of it moves.

use super::operator::{Operator, ROUND_TRIP};
use crate::load::{generate_value, wait_until_idle_with_timeout};
use crate::process::{resident_bytes, written_bytes};
use crate::tenants::{FIELD, TABLE};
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
const SAMPLE_INTERVAL: Duration = Duration::from_millis(50);

/// The rate that moves aim at. The control lasts as long as a move at this rate.
const TARGET_MB_PER_SECOND: f64 = 10.0;
const COPIES: f64 = 3.0;
const IDLE_TIMEOUT: Duration = Duration::from_secs(600);

/// The cost of filling a tenant with records.
#[derive(Clone, Debug, Serialize)]
pub struct LoadCost {
    pub size_mb: f64,
    pub seconds: f64,
    /// The bytes that a node with a copy writes for a byte of value, until it is idle again.
    pub write_amplification: f64,
}

/// One move.
#[derive(Clone, Debug, Serialize)]
pub struct MoveCost {
    /// `partition`, `replica` or `tenant`.
    pub kind: &'static str,
    /// The size of the tenant's values.
    pub size_mb: f64,
    pub seconds: f64,
    /// The control: the same clients, without a move.
    pub before: WriteStats,
    pub during: WriteStats,
    /// The highest resident memory of a node before the move, and during it.
    pub memory_before_mb: f64,
    pub memory_peak_mb: f64,
    /// The most by which the memory of one node has risen.
    pub memory_rise_mb: f64,
}

/// The writes of all clients in a period.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct WriteStats {
    pub per_second: f64,
    /// The longest time in which no write was acknowledged.
    pub stall_ms: f64,
    pub slowest_ms: f64,
}

/// The times at which a write was sent and acknowledged.
type WriteTimes = (Instant, Instant);

impl WriteStats {
    /// Summarises writes in the order of their acknowledgements. A stall that overlaps the period counts as a whole.
    fn for_period(writes: &[WriteTimes], from: Instant, to: Instant) -> Self {
        let overlap_ms = |(started, ended): WriteTimes| {
            if ended > from && started < to { (ended - started).as_secs_f64() * 1e3 } else { 0.0 }
        };
        let count = writes.iter().filter(|(_, ended)| (from..to).contains(ended)).count();
        Self {
            per_second: count as f64 / (to - from).as_secs_f64(),
            stall_ms: writes.windows(2).map(|pair| overlap_ms((pair[0].1, pair[1].1))).fold(0.0, f64::max),
            slowest_ms: writes.iter().copied().map(overlap_ms).fold(0.0, f64::max),
        }
    }
}

pub async fn run_within_region(
    binary: &Path,
    folder: &Path,
    rules: Option<&Path>,
    size_mb: f64,
    seconds: f64,
) -> Result<(LoadCost, [MoveCost; 2])> {
    eprintln!("    one tenant with {size_mb} MB on four nodes");
    let mut operator = Operator::start(binary, folder, rules, ("eu", GROUPS), 1).await?;
    operator.add_node("eu-4").await?;
    let tenant = operator.tenants[0].clone();
    let home_group = operator.cluster.description.home_group().get();
    let source = (home_group + 1) % GROUPS;
    let target = (home_group + 2) % GROUPS;
    let move_to = |group: u16| json!({"type": "move_partition", "tenant": tenant.name, "group": group});
    operator.apply_change(&move_to(source)).await?;
    let load = load_tenant(&operator, size_mb).await?;

    let partition = measure_move(&mut operator, "partition", &move_to(target), size_mb, seconds).await?;
    // The leader's replica is the most expensive one to move. The fourth node has none so far, and takes it.
    let leader = operator.wait_until_settled().await?.into_iter().find(|node| node.leads.contains(&target));
    let drain = json!({"type": "drain", "node": leader.context("the tenant's group has no leader")?.name});
    Ok((load, [partition, measure_move(&mut operator, "replica", &drain, size_mb, seconds).await?]))
}

/// Measures the move to another region, until the old one has erased the tenant.
pub async fn run_across_regions(
    binary: &Path,
    folder: &Path,
    rules: Option<&Path>,
    size_mb: f64,
    seconds: f64,
) -> Result<MoveCost> {
    let mut operator = Operator::start(binary, folder, rules, ("eu,us", GROUPS), 1).await?;
    let tenant = operator.tenants[0].clone();
    let move_to = |region: &str| json!({"type": "move_tenant", "tenant": tenant.name, "regions": [region]});
    operator.apply_change(&move_to("eu")).await?;
    load_tenant(&operator, size_mb).await?;
    measure_move(&mut operator, "tenant", &move_to("us"), size_mb, seconds).await
}

async fn load_tenant(operator: &Operator, size_mb: f64) -> Result<LoadCost> {
    let pids = operator.cluster.pids();
    let before = written_bytes(&pids)?;
    let started = Instant::now();
    operator.fill(&operator.tenants[0], size_mb).await?;
    let seconds = started.elapsed().as_secs_f64();
    wait_until_idle_with_timeout(&pids, IDLE_TIMEOUT).await?;
    let write_amplification = (written_bytes(&pids)? - before) as f64 / 1e6 / size_mb / COPIES;
    let load = LoadCost { size_mb, seconds, write_amplification };
    eprintln!("    {load:.1?}");
    Ok(load)
}

async fn measure_move(
    operator: &mut Operator,
    kind: &'static str,
    change: &Value,
    size_mb: f64,
    seconds: f64,
) -> Result<MoveCost> {
    eprintln!("    the {kind} moves");
    let mut clients = JoinSet::new();
    let stop = Arc::new(AtomicBool::new(false));
    for number in 0..CLIENTS {
        let tenant = &operator.tenants[0];
        let table = operator.client(tenant, number)?.table(&tenant.name, TABLE);
        clients.spawn(run_writer(table, format!("{kind}-{number}"), Arc::clone(&stop)));
    }
    tokio::time::sleep(WARM_UP).await;
    let control_start = Instant::now();
    tokio::time::sleep(Duration::from_secs_f64(seconds.max(size_mb / TARGET_MB_PER_SECOND))).await;
    let control_end = Instant::now();
    let pids = operator.cluster.pids();
    let before = pids.iter().map(|pid| resident_bytes(*pid)).collect::<Result<Vec<u64>>>()?;
    let mut peaks = before.clone();
    let started = tokio::select! {
        biased;
        started = operator.apply_change(change) => started?,
        Err(error) = track_peak_memory(&pids, &mut peaks) => return Err(error),
    };
    let ended = Instant::now();
    stop.store(true, Ordering::Relaxed);
    let mut writes: Vec<WriteTimes> = Vec::new();
    while let Some(client) = clients.join_next().await {
        writes.extend(client?.with_context(|| format!("a write has failed while the {kind} moved"))?);
    }
    writes.sort_by_key(|(_, acknowledged)| *acknowledged);
    let rises: Vec<u64> = peaks.iter().zip(&before).map(|(peak, before)| peak - before).collect();
    let highest_mb = |sizes: &[u64]| sizes.iter().max().map_or(0.0, |bytes| *bytes as f64 / 1e6);
    let cost = MoveCost {
        kind,
        size_mb,
        seconds: (ended - started).as_secs_f64(),
        before: WriteStats::for_period(&writes, control_start, control_end),
        during: WriteStats::for_period(&writes, started, ended),
        memory_before_mb: highest_mb(&before),
        memory_peak_mb: highest_mb(&peaks),
        memory_rise_mb: highest_mb(&rises),
    };
    eprintln!("    {cost:.1?}");
    operator.alerts.check_no_false_alerts().await?;
    Ok(cost)
}

/// Changes one record again and again, so that the tenant keeps its size.
async fn run_writer(table: Table, key: String, stop: Arc<AtomicBool>) -> Result<Vec<WriteTimes>> {
    table.create(&key, json!({FIELD: ""})).await?;
    let mut writes = Vec::new();
    while !stop.load(Ordering::Relaxed) {
        let sent_at = Instant::now();
        table.update(&key, Update::new().set(FIELD, generate_value(writes.len()))).await?;
        writes.push((sent_at, Instant::now()));
    }
    Ok(writes)
}

/// Raises the peak of each process to its resident memory, again and again.
async fn track_peak_memory(pids: &[u32], peaks: &mut [u64]) -> Result<Infallible> {
    loop {
        for (pid, peak) in pids.iter().zip(peaks.iter_mut()) {
            *peak = resident_bytes(*pid)?.max(*peak);
        }
        tokio::time::sleep(SAMPLE_INTERVAL).await;
    }
}

pub fn write_tables(out: &mut impl std::fmt::Write, loads: &[LoadCost], moves: &[MoveCost]) -> std::fmt::Result {
    writeln!(out, "\n### Loading records of 2 kB\n")?;
    writeln!(out, "| values MB | seconds | bytes written on a node for a byte of value | target |\n|--:|--:|--:|--:|")?;
    for LoadCost { size_mb, seconds, write_amplification } in loads {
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
    for cost in moves {
        let before = &cost.before;
        let during = &cost.during;
        let loss_percent = 100.0 * (1.0 - during.per_second / before.per_second);
        write!(out, "| {} | {} | {:.1} ", cost.kind, cost.size_mb, cost.size_mb / cost.seconds)?;
        write!(out, "| {:.0} | {:.0} | {:.0} ", before.stall_ms, during.stall_ms, during.slowest_ms)?;
        write!(out, "| {:.0} | {:.0} | {loss_percent:.0} % ", before.per_second, during.per_second)?;
        writeln!(out, "| {:.0} | {:.0} | {:.0} |", cost.memory_before_mb, cost.memory_peak_mb, cost.memory_rise_mb)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn write_stall_that_overlaps_measured_period_counts_in_full() {
        let start = Instant::now();
        let instant = |seconds: u64| start + Duration::from_secs(seconds);
        let writes =
            [(0, 9), (9, 11), (11, 12), (11, 16), (16, 40)].map(|(sent_at, ended)| (instant(sent_at), instant(ended)));
        let expected = WriteStats { per_second: 0.5, stall_ms: 4_000.0, slowest_ms: 5_000.0 };
        assert_eq!(WriteStats::for_period(&writes, instant(10), instant(14)), expected);
    }
}
