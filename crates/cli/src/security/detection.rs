//! `holdfast detection`: the state of detection in a region.

use crate::connection::Remote;
use crate::terminal::show::{self, cells, comma_list, format_time, sanitise, short_id, span, text_if};
use clap::Subcommand;
use siem::types::{
    DetectionStatus, InactiveRules, ShardReport, ShardStatus, SourceReport, SourceView, StreamStatus, TenantLimits,
};

/// The number of rules that a row of a table names.
const RULES_NAMED_MAX: usize = 3;

#[derive(Subcommand)]
pub enum Command {
    /// Show the detection shards of a node's region with their backlog, rollouts and losses, and the tenants' quotas.
    Status,
    /// Show the share of each source's events that is understood, and the rules whose events or fields never arrive.
    Sources {
        /// Name all of these rules, not only the first three of each row.
        #[arg(long)]
        all: bool,
    },
}

pub async fn run(remote: &Remote, command: Command) -> anyhow::Result<()> {
    let client = remote.connect().await?;
    match command {
        Command::Status => remote.print(&client.get("/v1/detection").await?, format_status),
        Command::Sources { all } => remote
            .print(&client.get("/v1/detection/sources").await?, |report: SourceReport| format_sources(&report, all)),
    }
}

fn format_sources(report: &SourceReport, names_all: bool) -> String {
    let percent = |share: f64| format!("{:.0}%", share * 100.0);
    let source = |item: &SourceView| {
        let day = percent(item.understood as f64 / item.events.max(1) as f64);
        let usual = item.usual_share.map(percent);
        let latest = format!("{}{}", percent(item.latest_share), text_if(item.has_fallen, " FALLEN"));
        cells![item.tenant, item.source, item.node, item.events, day, latest, usual, format_time(item.last_ms)]
    };
    let empty = format!("No events have reached detection in region {} lately.", sanitise(&report.region));
    let header =
        ["tenant", "source", "node", "events in 24 h", "understood", "of the last 50", "usually", "last event"];
    let mut text = show::table_or(&empty, header, report.sources.iter().map(source));
    for item in report.sources.iter().filter(|item| item.has_unjoined_calls) {
        text += &format!(
            "\n\nWarning: rules count each record of {} as a call, also those of queues and transfers. Set join_calls = \
             true in [sinks.detector] of the pipeline, or describe the exchange.",
            sanitise(&item.source)
        );
    }
    let rule_names = |item: &InactiveRules| -> Vec<String> {
        match item.rules.len().saturating_sub(RULES_NAMED_MAX) {
            _ if names_all => item.rules.clone(),
            0 => vec![comma_list(&item.rules)],
            more => vec![format!("{} and {more} more", comma_list(&item.rules[..RULES_NAMED_MAX]))],
        }
    };
    let mut missing_fields = Vec::new();
    let mut silent = Vec::new();
    for item in &report.unfed {
        for rules in rule_names(item) {
            if item.fields.is_empty() {
                silent.push(cells![item.log_source, rules]);
            } else {
                missing_fields.push(cells![item.log_source, comma_list(&item.fields), rules]);
            }
        }
    }
    text +=
        &show::section("Rules whose fields never arrive", ["log source", "missing fields", "rules"], missing_fields);
    text += &show::section("Rules whose log source sends nothing", ["log source", "rules"], silent);
    if !report.unreached.is_empty() {
        text += &format!("\n\nThe sources of {} are missing: no response.", sanitise(&comma_list(&report.unreached)));
    }
    text
}

fn format_status(DetectionStatus { region, node, rules, shards, tenants }: DetectionStatus) -> String {
    let count = rules.rules;
    let correlations = rules.correlations;
    let set = short_id(&rules.set);
    let summary =
        format!("{node} of region {region} has loaded {count} rules and {correlations} correlations ({set}).");
    let header =
        ["shard", "node", "rules", "set", "phase", "events", "alerts", "held", "keys", "late spans", "backlog"];
    let notes: String = shards.iter().flat_map(shard_notes).map(|note| format!("\n{}", sanitise(&note))).collect();
    let tenant = |limits: &TenantLimits| {
        let name = limits.tenant.as_deref().unwrap_or("(all others)");
        cells![name, limits.rules, format!("{} of {}", limits.own, limits.rules_max), limits.alerts_per_rule_hour]
    };
    let quotas =
        show::section("Quotas", ["tenant", "rules", "own", "alerts per rule and hour"], tenants.iter().map(tenant));
    format!("{}\n{}{notes}{quotas}", sanitise(&summary), show::table(header, shards.iter().map(shard_row)))
}

fn shard_row(status: &ShardStatus) -> [String; 11] {
    let backlog = |stream: &StreamStatus| {
        let since = stream.behind_ms.map(|ms| format!(", {}", span(ms))).unwrap_or_default();
        (stream.behind > 0).then(|| format!("{}: {}{since}", stream.stream, stream.behind))
    };
    let node = status.node.as_deref().unwrap_or("NOBODY");
    let backlog = comma_list(status.streams.iter().filter_map(backlog));
    let Some(ShardReport { rules, correlations, set, phase, counts, keys, late_spans, .. }) = &status.report else {
        return cells![status.shard, node, "", "", "", "", "", "", "", "", backlog];
    };
    let [events, alerts, held] = ["events", "alerts", "held"].map(|name| counts.get(name));
    cells![
        status.shard,
        node,
        format!("{rules} + {correlations}"),
        short_id(set),
        phase,
        events,
        alerts,
        held,
        keys,
        late_spans,
        backlog
    ]
}

/// Returns messages about everything unusual in a shard. The API calls a rollout a `trial`.
fn shard_notes(item: &ShardStatus) -> Vec<String> {
    let name = format!("Shard {}", item.shard);
    let mut notes = Vec::new();
    let Some(report) = &item.report else { return vec![format!("{name}: no report yet.")] };
    if !report.has_same_rules {
        notes.push(format!("{name}: its node has loaded other rules than this node."));
    }
    if let Some(rollout) = &report.trial {
        let set = short_id(&rollout.set);
        let since = format_time(rollout.since_ms);
        let waits = text_if(!rollout.is_foretold, ", and waits for its forecast");
        let new = rollout.new;
        let phase = &report.phase;
        let events = rollout.events;
        notes.push(format!(
            "{name}: set {set} with {new} new rules is in rollout ({phase}) since {since}, saw {events} events{waits}."
        ));
        notes.extend(rollout.rules.iter().map(|item| {
            let allowed = item.allowed.map_or("not known yet".to_owned(), |allowed| allowed.to_string());
            format!("  {}: {} alerts, allowed: {allowed}", item.rule, item.alerts)
        }));
    }
    notes.extend(
        report
            .rejected
            .iter()
            .map(|item| format!("{name}: the rules were rejected, and are not active: {}.", item.why)),
    );
    notes.extend(
        report
            .shadows
            .iter()
            .map(|item| format!("{name}: {} in shadow would have raised {} alerts.", item.rule, item.count)),
    );
    notes.extend(
        report.losses.iter().map(|(kind, count)| format!("{name}: SOMETHING MAY HAVE BEEN MISSED: {kind} {count}.")),
    );
    notes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detection_sources_output_shows_parse_rates_and_inactive_rules() {
        let response = serde_json::json!({
            "region": "eu", "unreached": ["eu-3"],
            "sources": [{"tenant": "acme", "source": "pbx", "node": "eu-1", "events": 200, "understood": 110,
                "latest_share": 0.1, "usual_share": 1.0, "has_fallen": true, "last_ms": 0}],
            "unfed": [
                {"log_source": "product: p", "fields": ["user.name\u{1b}[2J"], "rules": ["guess"]},
                {"log_source": "product: q", "fields": [], "rules": ["r1", "r2", "r3", "r4", "r5"]},
            ],
        });
        let report: SourceReport = serde_json::from_value(response).unwrap();
        let output = format_sources(&report, false);
        for expected in ["55%", "10% FALLEN", "100%", "user.name", "guess", "r1, r2, r3 and 2 more", "of eu-3 are"] {
            assert!(output.contains(expected), "{expected}: {output}");
        }
        assert!(!output.contains('\u{1b}') && format_sources(&report, true).contains("r5"));
    }

    #[test]
    fn detection_status_output_shows_problems_of_each_shard() {
        let response = serde_json::json!({
            "region": "eu", "node": "eu-1",
            "rules": {"set": "0011223344", "rules": 2, "correlations": 1},
            "shards": [
                {"shard": 0, "node": "eu-2", "streams": [{"stream": "events/eu", "behind": 7, "behind_ms": 65_000}],
                 "report": {"rules": 2, "correlations": 1, "phase": "shadow", "has_same_rules": false,
                    "trial": {"set": "ab", "new": 1, "since_ms": 0, "events": 5, "is_foretold": false,
                        "rules": [{"rule": "noisy\u{1b}[2J", "alerts": 9, "allowed": null}]},
                    "rejected": null, "shadows": [{"rule": "quiet", "count": 3}], "losses": {"keys_evicted": 4}}},
                {"shard": 1, "node": null, "report": null, "streams": []},
            ],
            "tenants": [{"tenant": null, "rules": 3, "own": 0, "rules_max": 500, "alerts_per_rule_hour": 100}],
        });
        let output = format_status(crate::sample::from_partial(response));
        for expected in [
            "events/eu: 7, 1m 5s",
            "other rules than",
            "waits for its forecast",
            "9 alerts",
            "quiet in shadow",
            "keys_evicted 4",
            "NOBODY",
            "no report yet",
            "(all others)",
            "0 of 500",
        ] {
            assert!(output.contains(expected), "{expected}: {output}");
        }
        assert!(!output.contains('\u{1b}'));
    }
}
