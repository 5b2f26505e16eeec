//! Step 6: compares the measurements with the targets, and lists the cluster's addresses and files.

use super::state::Demo;
use crate::report::{format_date, machine_info};
use crate::verdict::RecoveryVerdict;
use anyhow::{Context as _, Result};
use model::duration;
use serde_json::json;
use std::path::Path;
use std::time::{Duration, SystemTime};

pub(super) fn run(demo: &mut Demo, elapsed: Duration) {
    let header =
        ["outage", "class", "RTO measured", "RTO target", "", "RPO measured", "RPO target", ""].map(str::to_owned);
    let mut rows = vec![header.to_vec()];
    for outage in &demo.outages {
        let target = outage.objective.target;
        rows.push(vec![
            outage.description.to_owned(),
            outage.objective.class.to_string(),
            outage.recovery.rto_slo_ms.map_or("none".into(), |rto| format!("{rto} ms")),
            duration::format(target.rto_ms),
            outage.rto.to_string(),
            format!("{} ms ({} writes)", outage.loss.window_ms, outage.loss.writes),
            duration::format(target.rpo_ms),
            outage.rpo.to_string(),
        ]);
    }
    for row in align_columns(&rows) {
        demo.print(row);
    }
    if let Some(line) = demo.transfers.as_ref().map(ToString::to_string) {
        demo.print(line);
    }
    let breached: Vec<&str> = demo
        .outages
        .iter()
        .filter(|outage| outage.rto != RecoveryVerdict::Met || outage.rpo != RecoveryVerdict::Met)
        .map(|outage| outage.description)
        .collect();
    for description in breached {
        demo.report_failure(format!("{description}: a target of cluster/bia.toml was not met"));
    }
    let description = demo.cluster.description().clone();
    for region in &description.regions {
        let apis: Vec<String> = region.nodes.iter().map(|node| format!("https://{}", node.api)).collect();
        let metrics: Vec<String> = region.nodes.iter().map(|node| format!("http://{}/metrics", node.metrics)).collect();
        demo.print(format!("{}  API      {}", region.name, apis.join("  ")));
        demo.print(format!("    metrics  {}", metrics.join("  ")));
    }
    let directory = demo.cluster.directory().to_owned();
    demo.print(format!("logs {}; authority {}", directory.join("logs").display(), directory.join("ca.pem").display()));
    demo.print(format!("first administrator: {}", directory.join("bootstrap.toml").display()));
    demo.print(format!("these six steps took {:.0} s", elapsed.as_secs_f64()));
}

/// Pads cells so that all columns have equal width.
fn align_columns(rows: &[Vec<String>]) -> Vec<String> {
    let width = |column: usize| {
        rows.iter().filter_map(|row| row.get(column)).map(|cell| cell.chars().count()).max().unwrap_or(0)
    };
    let format_row = |row: &Vec<String>| {
        let cells: Vec<String> =
            row.iter().enumerate().map(|(column, cell)| format!("{cell:<0$}", width(column))).collect();
        cells.join("  ").trim_end().to_owned()
    };
    rows.iter().map(format_row).collect()
}

/// Writes all measurements as JSON.
pub(super) fn write_report(demo: &Demo, path: &Path, elapsed: Duration) -> Result<()> {
    let now_s = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).map_or(0, |since| since.as_secs());
    let report = json!({
        "date": format_date(now_s),
        "machine": machine_info(),
        "seconds": elapsed.as_secs_f64(),
        "steps": demo.steps,
        "outages": demo.outages,
        "transfers": demo.transfers,
        "shortfalls": demo.failures,
        "cluster": demo.cluster.description(),
        "directory": demo.cluster.directory(),
    });
    let text = serde_json::to_vec_pretty(&report).context("cannot encode the report as JSON")?;
    std::fs::write(path, text).with_context(|| format!("{}: cannot be written", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn demo_summary_table_pads_columns_to_equal_width() {
        let rows = [vec!["a".to_owned(), "bcd".to_owned()], vec!["ef".to_owned(), "g".to_owned()]];
        assert_eq!(align_columns(&rows), ["a   bcd", "ef  g"]);
    }
}
