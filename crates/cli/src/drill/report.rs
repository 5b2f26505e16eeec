//! The report of a drill: JSON for the cluster, and Markdown with a plot for people.

use super::outcome::Outcome;
use super::plan::CLEAN;
use super::plot;
use super::stage::Stage;
use crate::terminal::show::{list, now_ms, plain, time};
use anyhow::{Context as _, Result};
use bia::recovery::measure::{DataLoss, Recovery};
use node::types::ClusterStatus;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};

pub struct Report<'a> {
    pub status: &'a ClusterStatus,
    pub stage: &'a Stage<'a>,
    /// The role that is responsible for the asset.
    pub owner: &'a str,
    pub outcome: &'a Outcome,
}

impl Report<'_> {
    /// Writes `NAME-TIME.json`, `.md` and `.svg`, so that a later drill replaces none. Returns the first, and its text.
    pub fn write(&self, folder: &Path) -> Result<(PathBuf, String)> {
        let at_ms = now_ms();
        let id = format!("{}-{}", self.stage.drill.name, time(at_ms).replace(['-', ':'], ""));
        let file = folder.join(format!("{id}.json"));
        let json = format!("{:#}\n", self.json(&id, at_ms));
        let markdown = self.markdown(&id, at_ms);
        let svg = plot::svg(&self.title(), &self.outcome.seconds, &self.outcome.timeline);
        for (ending, text) in [("json", &json), ("md", &markdown), ("svg", &svg)] {
            let path = file.with_extension(ending);
            std::fs::write(&path, text).with_context(|| path.display().to_string())?;
        }
        Ok((file, json))
    }

    fn is_short(&self) -> bool {
        self.stage.pace.clean.0 < CLEAN
    }

    fn title(&self) -> String {
        let Stage { drill, target, .. } = self.stage;
        let verdict = &self.outcome.verdict;
        let short = if self.is_short() { " (short)" } else { "" };
        format!("Drill {}{short}: {verdict}; target: RTO {} ms, RPO {} ms", drill.name, target.rto_ms, target.rpo_ms)
    }

    fn struck(&self) -> Vec<&str> {
        self.stage.struck.iter().map(|node| node.name.as_str()).collect()
    }

    fn json(&self, id: &str, at_ms: u64) -> Value {
        let Stage { drill, pace, target, .. } = self.stage;
        json!({
            "id": id,
            "time_s": at_ms / 1_000,
            "build": self.status.version,
            "cluster": self.status.cluster,
            "environment": self.status.environment,
            "is_short": self.is_short(),
            "scenario": {
                "name": drill.name, "asset": drill.asset, "disruption": drill.disruption, "region": drill.region,
                "struck": self.struck(), "rate": pace.rate,
            },
            "owner": self.owner,
            "target": target,
            "verdict": self.outcome.verdict,
            "runs": [self.outcome],
        })
    }

    fn markdown(&self, id: &str, at_ms: u64) -> String {
        let Stage { drill, pace, target, nodes, .. } = self.stage;
        let status = self.status;
        let Outcome { measured, rto, rpo, verdict, timeline, seconds } = self.outcome;
        let outage = |one: &Recovery| match one.rto_slo_ms {
            Some(ms) => format!("{ms} ms"),
            None => format!("at least {} ms", one.outage_ms),
        };
        let lost = |loss: DataLoss| format!("{} writes, {} ms", loss.writes, loss.window_ms);
        let (ok, errors) = seconds.iter().fold((0, 0), |(ok, errors), one| (ok + one.ok, errors + one.errors));
        let [p50_ms, p99_ms] = [measured.baseline.p50_us, measured.baseline.p99_us].map(|us| us as f64 / 1e3);
        let short = match self.is_short() {
            true => format!("\n\nThis drill is **short**: `load.clean` is less than {CLEAN:?}."),
            false => String::new(),
        };
        let mut lines = vec![
            format!("# Drill {}\n\nVerdict: **{verdict}**{short}\n\n| | |\n|---|---|", drill.name),
            format!("| time | {} |", time(at_ms)),
            format!("| cluster | {}, version {} |", plain(&status.cluster), plain(&status.version)),
            format!("| asset, owner | {}, {} |", drill.asset, plain(self.owner)),
            format!("| disruption | {}, striking {} |", drill.disruption, list(self.struck())),
            format!("| effect | {} |", measured.bite.as_deref().unwrap_or("none was seen")),
            format!("| load | {} writes a second through {} nodes |", pace.rate, nodes.len()),
            format!("| writes | {ok} acknowledged, {errors} given up |"),
            format!("| latency before the fault | p50 {p50_ms:.1} ms, p99 {p99_ms:.1} ms |"),
            "\n| | measured | target | verdict |\n|---|---|---|---|".to_owned(),
            format!("| RTO | {} | {} ms | {rto} |", outage(&measured.recovery), target.rto_ms),
            format!("| the same at the healing | {} | | |", outage(&measured.healing)),
            format!("| RPO | {} | {} ms | {rpo} |", lost(measured.loss), target.rpo_ms),
        ];
        lines.extend(measured.loss_during.map(|loss| format!("| the same before the healing | {} | | |", lost(loss))));
        lines.push(format!("\n![Timeline]({id}.svg)\n"));
        lines.extend(timeline.iter().map(|mark| format!("1. {:.3} s: {}", mark.at_ms as f64 / 1e3, plain(&mark.what))));
        lines.join("\n") + "\n"
    }
}
