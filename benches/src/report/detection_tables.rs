//! The tables on detection.

use crate::detection::{
    Agreement, DetectionLatency, DetectionRate, DetectionResults, Disagreement, DistinctCost, ReloadCost,
};
use std::fmt::{Result, Write};

/// The number of disagreements that are listed.
const LISTED_MAX: usize = 40;

/// Writes all tables on detection.
pub(super) fn write(out: &mut impl Write, detection: &DetectionResults) -> Result {
    writeln!(out, "\n### Detection on one core\n")?;
    write_rates(out, &detection.rates)?;
    write_latency(out, &detection.latency)?;
    write_distinct_costs(out, &detection.values)?;
    write_reloads(out, &detection.reload)?;
    detection.agreement.as_ref().map_or(Ok(()), |agreement| write_agreement(out, agreement))
}

fn write_rates(out: &mut impl Write, rates: &[DetectionRate]) -> Result {
    writeln!(
        out,
        "From raw bytes to alerts through the live detector; medians of rounds, products in turn, of processor time.\n"
    )?;
    writeln!(
        out,
        "| events | mean bytes | rules + correlations | product | events per CPU-second | lowest – highest | \
         Holdfast ÷ this | alerts a round | rules loaded in ms | rules in MB |\n|---|--:|--:|---|--:|--:|--:|--:|--:|--:|"
    )?;
    for rate in rates {
        let lowest = rate.per_cpu_second.iter().copied().fold(f64::INFINITY, f64::min);
        let highest = rate.per_cpu_second.iter().copied().fold(0.0, f64::max);
        writeln!(
            out,
            "| {} {} | {} | {} + {} | {} | {:.0} | {lowest:.0} – {highest:.0} | {} | {} | {:.0} | {} |",
            rate.events,
            rate.kind,
            rate.event_bytes,
            rate.rules,
            rate.correlations,
            rate.product,
            rate.median(),
            rate.ratio.map_or(String::new(), |ratio| format!("**{ratio:.2}**")),
            rate.alerts,
            rate.load_ms,
            rate.rules_bytes.map_or("–".to_owned(), |bytes| format!("{:.1}", bytes as f64 / 1e6))
        )?;
    }
    Ok(())
}

fn write_latency(out: &mut impl Write, rows: &[DetectionLatency]) -> Result {
    if rows.is_empty() {
        return Ok(());
    }
    writeln!(
        out,
        "\nAt half of that rate, from when an event was due until it was evaluated; *arithmetic*: the same in turn with it, \
         for steps of arithmetic that take as long as an event does:\n"
    )?;
    writeln!(
        out,
        "| events | rules | offered a second | p50 µs | p99 µs | target | p99.9 µs | longest µs | arithmetic: p99 µs | p99.9 µs |\n\
         |---|--:|--:|--:|--:|--:|--:|--:|--:|--:|"
    )?;
    for row in rows {
        writeln!(
            out,
            "| {} {} | {} | {:.0} | {:.1} | {:.1} | < 10000 | {:.1} | {:.0} | {:.1} | {:.1} |",
            row.events,
            row.kind,
            row.rules,
            row.per_second,
            row.p50_us,
            row.p99_us,
            row.p999_us,
            row.max_us,
            row.machine_p99_us,
            row.machine_p999_us
        )?;
    }
    Ok(())
}

fn write_distinct_costs(out: &mut impl Write, rows: &[DistinctCost]) -> Result {
    let Some(first) = rows.first() else { return Ok(()) };
    writeln!(out, "\nCounting distinct values (`value_count`), nanoseconds for each event; × the first row:\n")?;
    writeln!(
        out,
        "| distinct values in the window | below the threshold | above it | below it, one in ten in disorder |\n|--:|--:|--:|--:|"
    )?;
    for row in rows {
        let cell = |field: fn(&DistinctCost) -> f64| format!("{:.0} (× {:.1})", field(row), field(row) / field(first));
        let below = cell(|row| row.below_ns);
        let above = cell(|row| row.above_ns);
        writeln!(out, "| {} | {below} | {above} | {} |", row.distinct, cell(|row| row.disorder_ns))?;
    }
    Ok(())
}

fn write_reloads(out: &mut impl Write, rows: &[ReloadCost]) -> Result {
    if rows.is_empty() {
        return Ok(());
    }
    writeln!(out, "\nNew rules while events come:\n")?;
    writeln!(
        out,
        "| events | rules | read and compiled in ms | target | state taken over in ms | keys of state | alerts lost or \
         duplicated |\n|---|--:|--:|--:|--:|--:|--:|"
    )?;
    for row in rows {
        writeln!(
            out,
            "| {} | {} | {:.0} | < 1000 | {:.1} | {} | {} |",
            row.kind, row.rules, row.load_ms, row.pause_ms, row.keys, row.lost
        )?;
    }
    Ok(())
}

fn write_agreement(out: &mut impl Write, agreement: &Agreement) -> Result {
    writeln!(
        out,
        "\nRules matched on the same {} events, by id, beside rsigma: {} by both, {} by one alone.",
        agreement.events,
        agreement.both,
        agreement.disagreements.len()
    )?;
    if agreement.disagreements.is_empty() {
        return Ok(());
    }
    writeln!(out, "\n| line | rule | matched by |\n|--:|---|---|")?;
    for Disagreement { line, rule, ours } in agreement.disagreements.iter().take(LISTED_MAX) {
        writeln!(out, "| {line} | {rule} | {} alone |", if *ours { "Holdfast" } else { "rsigma" })?;
    }
    let omitted = agreement.disagreements.len().saturating_sub(LISTED_MAX);
    if omitted > 0 { writeln!(out, "| … | {omitted} more | |") } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rate(product: &str, per_cpu_second: &[f64], ratio: Option<f64>) -> DetectionRate {
        DetectionRate {
            product: product.into(),
            kind: "events",
            events: 10,
            event_bytes: 400,
            per_cpu_second: per_cpu_second.to_vec(),
            alerts: 3,
            rules: 2,
            correlations: 1,
            load_ms: 12.4,
            rules_bytes: ratio.map(|_| 1_500_000),
            ratio,
        }
    }

    #[test]
    fn detection_report_tables_contain_every_measurement() {
        let disagreements = vec![Disagreement { line: 7, rule: "some-rule".into(), ours: false }; LISTED_MAX + 2];
        let detection = DetectionResults {
            rates: vec![rate("Holdfast", &[3.0, 1.0, 2.0], None), rate("rsigma", &[1.0], Some(2.0))],
            latency: vec![DetectionLatency {
                kind: "events",
                rules: 3,
                per_second: 50_000.4,
                events: 9,
                p50_us: 1.25,
                p99_us: 2.5,
                p999_us: 5.0,
                max_us: 9.9,
                machine_p99_us: 2.4,
                machine_p999_us: 4.5,
            }],
            values: vec![
                DistinctCost { distinct: 100, below_ns: 1000.0, above_ns: 2000.0, disorder_ns: 3000.0 },
                DistinctCost { distinct: 1000, below_ns: 1100.0, above_ns: 3000.0, disorder_ns: 30_000.0 },
            ],
            reload: vec![ReloadCost { kind: "events", rules: 3, load_ms: 700.0, pause_ms: 1.23, keys: 4, lost: 1 }],
            agreement: Some(Agreement { events: 10, both: 5, disagreements }),
        };
        let mut text = String::new();
        write(&mut text, &detection).unwrap();
        for line in [
            "| 10 events | 400 | 2 + 1 | Holdfast | 2 | 1 – 3 |  | 3 | 12 | – |",
            "| 10 events | 400 | 2 + 1 | rsigma | 1 | 1 – 1 | **2.00** | 3 | 12 | 1.5 |",
            "| 9 events | 3 | 50000 | 1.2 | 2.5 | < 10000 | 5.0 | 10 | 2.4 | 4.5 |",
            "| 1000 | 1100 (× 1.1) | 3000 (× 1.5) | 30000 (× 10.0) |",
            "| events | 3 | 700 | < 1000 | 1.2 | 4 | 1 |",
            "Rules matched on the same 10 events, by id, beside rsigma: 5 by both, 42 by one alone.",
            "| 7 | some-rule | rsigma alone |",
            "| … | 2 more | |",
        ] {
            assert!(text.lines().any(|actual| actual == line), "{line}\n{text}");
        }
    }
}
