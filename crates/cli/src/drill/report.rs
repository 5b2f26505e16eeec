//! The report of a drill: JSON for the cluster, and Markdown with a plot for people.

use super::context::DrillContext;
use super::outcome::DrillOutcome;
use super::plan::DEFAULT_CLEAN_PERIOD;
use super::plot;
use crate::terminal::show::{comma_list, format_time, now_ms, sanitise};
use anyhow::{Context as _, Result};
use bia::recovery::measure::{DataLoss, Recovery};
use node::types::ClusterStatus;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};

pub struct DrillReport<'a> {
    pub status: &'a ClusterStatus,
    pub context: &'a DrillContext<'a>,
    /// The role that is responsible for the asset.
    pub owner: &'a str,
    pub outcome: &'a DrillOutcome,
}

impl DrillReport<'_> {
    /// Writes `NAME-TIME.json`, `.md` and `.svg`, so that a later drill replaces none. Returns the first, and its text.
    pub fn write(&self, folder: &Path) -> Result<(PathBuf, String)> {
        let at_ms = now_ms();
        let id = format!("{}-{}", self.context.drill.name, format_time(at_ms).replace(['-', ':'], ""));
        let file = folder.join(format!("{id}.json"));
        let json = format!("{:#}\n", self.to_json(&id, at_ms));
        let markdown = self.to_markdown(&id, at_ms);
        let svg = plot::render_svg(&self.title(), &self.outcome.seconds, &self.outcome.timeline);
        for (extension, text) in [("json", &json), ("md", &markdown), ("svg", &svg)] {
            let path = file.with_extension(extension);
            std::fs::write(&path, text).with_context(|| path.display().to_string())?;
        }
        Ok((file, json))
    }

    fn is_short(&self) -> bool {
        self.context.load.clean.0 < DEFAULT_CLEAN_PERIOD
    }

    fn title(&self) -> String {
        let DrillContext { drill, target, .. } = self.context;
        let verdict = &self.outcome.verdict;
        let short = if self.is_short() { " (short)" } else { "" };
        format!("Drill {}{short}: {verdict}; target: RTO {} ms, RPO {} ms", drill.name, target.rto_ms, target.rpo_ms)
    }

    fn faulted_names(&self) -> Vec<&str> {
        self.context.faulted_nodes.iter().map(|node| node.name.as_str()).collect()
    }

    fn to_json(&self, id: &str, at_ms: u64) -> Value {
        let DrillContext { drill, load, target, .. } = self.context;
        json!({
            "id": id,
            "time_s": at_ms / 1_000,
            "build": self.status.version,
            "cluster": self.status.cluster,
            "environment": self.status.environment,
            "is_short": self.is_short(),
            "scenario": {
                "name": drill.name, "asset": drill.asset, "disruption": drill.disruption, "region": drill.region,
                "struck": self.faulted_names(), "rate": load.rate,
            },
            "owner": self.owner,
            "target": target,
            "verdict": self.outcome.verdict,
            "runs": [self.outcome],
        })
    }

    fn to_markdown(&self, id: &str, at_ms: u64) -> String {
        let DrillContext { drill, load, target, nodes, .. } = self.context;
        let status = self.status;
        let DrillOutcome { measured, rto, rpo, verdict, timeline, seconds } = self.outcome;
        let format_outage = |item: &Recovery| match item.rto_slo_ms {
            Some(ms) => format!("{ms} ms"),
            None => format!("at least {} ms", item.outage_ms),
        };
        let format_loss = |loss: DataLoss| format!("{} writes, {} ms", loss.writes, loss.window_ms);
        let (ok, errors) = seconds.iter().fold((0, 0), |(ok, errors), item| (ok + item.ok, errors + item.errors));
        let [p50_ms, p99_ms] = [measured.baseline.p50_us, measured.baseline.p99_us].map(|us| us as f64 / 1e3);
        let short = match self.is_short() {
            true => format!("\n\nThis drill is **short**: `load.clean` is less than {DEFAULT_CLEAN_PERIOD:?}."),
            false => String::new(),
        };
        let mut lines = vec![
            format!("# Drill {}\n\nVerdict: **{verdict}**{short}\n\n| | |\n|---|---|", drill.name),
            format!("| time | {} |", format_time(at_ms)),
            format!("| cluster | {}, version {} |", sanitise(&status.cluster), sanitise(&status.version)),
            format!("| asset, owner | {}, {} |", drill.asset, sanitise(self.owner)),
            format!("| disruption | {}, striking {} |", drill.disruption, comma_list(self.faulted_names())),
            format!("| effect | {} |", measured.bite.as_deref().unwrap_or("none was seen")),
            format!("| load | {} writes a second through {} nodes |", load.rate, nodes.len()),
            format!("| writes | {ok} acknowledged, {errors} given up |"),
            format!("| latency before the fault | p50 {p50_ms:.1} ms, p99 {p99_ms:.1} ms |"),
            "\n| | measured | target | verdict |\n|---|---|---|---|".to_owned(),
            format!("| RTO | {} | {} ms | {rto} |", format_outage(&measured.recovery), target.rto_ms),
            format!("| the same at the healing | {} | | |", format_outage(&measured.healing)),
            format!("| RPO | {} | {} ms | {rpo} |", format_loss(measured.loss), target.rpo_ms),
        ];
        lines.extend(
            measured.loss_during.map(|loss| format!("| the same before the healing | {} | | |", format_loss(loss))),
        );
        lines.push(format!("\n![Timeline]({id}.svg)\n"));
        lines.extend(
            timeline.iter().map(|mark| format!("1. {:.3} s: {}", mark.at_ms as f64 / 1e3, sanitise(&mark.what))),
        );
        lines.join("\n") + "\n"
    }
}
