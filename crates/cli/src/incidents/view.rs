//! Formats incidents for people: tables and sections of text.

use crate::terminal::show::{self, about, cells, list, now_ms, plain, section, short, span, text, time, when};
use siem::types::{
    DeadlineView, EntityGraph, IncidentNote, IncidentSummary, IncidentView, RuleNote, Timeline, TimelineEntry,
};
use std::collections::BTreeSet;

/// The maximum number of listed entities. `--json` has all.
const ENTITIES_MAX: usize = 30;
/// The maximum number of listed pairs of entities.
const PAIRS_MAX: usize = 12;

/// Formats incidents as a table, with a note if they are fewer than `total`. A `total` of 0 gives no note.
pub fn table(incidents: &[IncidentSummary], total: u64) -> String {
    if incidents.is_empty() {
        return "No incidents.".into();
    }
    let now_ms = now_ms();
    let tenants = incidents.iter().map(|one| &one.tenant).collect::<BTreeSet<_>>();
    let row = |one: &IncidentSummary| {
        let IncidentSummary { severity, priority, risk, status, assignee, .. } = one;
        let last = span(now_ms.saturating_sub(one.last_ms)) + " ago";
        let due = show::left(one.due_ms, now_ms);
        let tenant = one.tenant.as_ref().filter(|_| tenants.len() > 1);
        let [user, address, host] =
            [&["user", "badge"][..], &["address", "number"], &["host"]].map(|kinds| about(&one.about, kinds));
        cells![
            short(&one.id),
            severity,
            priority,
            risk,
            status,
            last,
            due,
            assignee,
            tenant,
            title(one),
            user,
            address,
            host
        ]
    };
    let header = [
        "id",
        "severity",
        "priority",
        "risk",
        "status",
        "last event",
        "deadline",
        "assignee",
        "tenant",
        "title",
        "user",
        "address",
        "host",
    ];
    let more = format!("\n{} of {total}", incidents.len());
    show::sparse_table(header, incidents.iter().map(row)) + when(total > incidents.len() as u64, &more)
}

/// Returns the title of a row, with the number of its incidents if there are several.
pub fn title(row: &IncidentSummary) -> String {
    format!("{}{}", when(!row.alike.is_empty(), &format!("{} × ", row.alike.len() + 1)), row.title)
}

/// Returns whether a deadline has neither been met nor stopped.
pub fn is_open(deadline: &DeadlineView) -> bool {
    ["running", "overdue"].contains(&deadline.state.as_str())
}

pub fn describe(one: IncidentView) -> String {
    let IncidentSummary { id, risk, opened_ms, first_ms, last_ms, .. } = &one.summary;
    let [status, severity, priority] = cells![one.summary.status, one.summary.severity, one.summary.priority];
    let [opened, first, last] = [*opened_ms, *first_ms, *last_ms].map(time);
    let attack = &one.attack;
    let mut facts = vec![
        format!(
            "id {id}  status {status}  severity {severity}  priority {priority}  risk {risk} ({})",
            one.risk_parts.level
        ),
        format!("opened {opened}  first event {first}  last event {last}"),
    ];
    facts.extend(one.summary.merged_into.iter().map(|other| format!("merged into {other}")));
    facts.extend(one.summary.quiet_until_ms.map(|until_ms| format!("muted until {}", time(until_ms))));
    facts.push(format!("ATT&CK {}: {}; {}", attack.version, list(&attack.tactics), list(&attack.techniques)));
    let alerts =
        one.alerts.iter().map(|one| cells![time(one.time_ms), one.severity, one.title, one.count, short(&one.id)]);
    // The API gives thousandths of a point.
    let risks =
        one.risk_parts.rules.iter().map(|(rule, points)| cells![rule, format!("{:.1}", *points as f64 / 1_000.0)]);
    let deadlines = one.clocks.iter().map(|one| {
        let left = show::left(is_open(one).then_some(one.due_ms), now_ms());
        cells![one.clock, one.subject, one.state, time(one.due_ms), left, one.reference]
    });
    let blocks = one.blocks.iter().map(|one| cells![one.address, time(one.until_ms), one.tenant]);
    let related = one
        .related
        .iter()
        .map(|one| cells![short(&one.id), time(one.last_ms), one.status, one.title, list(&one.shared)]);
    [
        format!(
            "{}\n{}\n\n{}",
            plain(&one.summary.title),
            table(std::slice::from_ref(&one.summary), 0),
            show::lines(facts)
        ),
        section("Alerts", ["time", "severity", "title", "events", "id"], alerts),
        one.rules.iter().map(rule).collect(),
        entities(&one.graph),
        section("Risk by rule, before factors", ["rule", "points"], risks),
        section("Deadlines", ["kind", "subject", "state", "due", "left", "reference"], deadlines),
        section("Blocks", ["address", "until", "list of"], blocks),
        section("Related incidents", ["id", "last event", "status", "title", "shared entities"], related),
        one.post_mortem.iter().map(|text| format!("\n\nPost-mortem\n{}", show::lines(text.lines()))).collect(),
        format!("\n\nHistory\n{}", show::lines(history(&one.history))),
        format!("\n\nSurrounding events: holdfast incidents events {}", short(id)),
    ]
    .concat()
}

/// Formats the description of a rule, and the command that shows its runbook.
fn rule(rule: &RuleNote) -> String {
    let mut lines = vec![format!("{}: {}", rule.title, rule.description.as_deref().unwrap_or("no description"))];
    lines.extend(
        rule.runbook
            .iter()
            .map(|_| format!("  Runbook: holdfast rules show {}", rule.name.as_ref().unwrap_or(&rule.rule))),
    );
    format!("\n\n{}", show::lines(lines))
}

fn entities(graph: &EntityGraph) -> String {
    let rows = graph
        .entities
        .iter()
        .take(ENTITIES_MAX)
        .map(|one| cells![one.kind, one.name, one.events, one.alerts, one.risk]);
    let more = graph.entities.len().saturating_sub(ENTITIES_MAX);
    // Pairs of entities that only one alert concerns are already in that alert's row.
    let pairs = graph
        .edges
        .iter()
        .filter(|edge| edge.alerts > 1)
        .take(PAIRS_MAX)
        .map(|edge| cells![edge.one, edge.other, edge.alerts]);
    section("Entities", ["kind", "name", "events", "alerts", "risk"], rows)
        + when(more > 0, &format!("\nand {more} more: --json has them"))
        + &section("Together in several alerts", ["one", "other", "alerts"], pairs)
}

/// Formats the history. Of the `alert_extended` entries, only the last of each alert is kept.
fn history(history: &[IncidentNote]) -> Vec<String> {
    // The text begins with the alert's id.
    let alert =
        |one: &IncidentNote| Some(one.text.split_once(':').filter(|_| one.act == "alert_extended")?.0.to_owned());
    let mut seen = BTreeSet::new();
    let mut shown: Vec<_> =
        history.iter().rev().filter(|one| alert(one).is_none_or(|id| seen.insert(id))).map(entry).collect();
    shown.reverse();
    shown
}

/// Formats the last entry of an incident's history.
pub fn changed(incident: &IncidentView) -> String {
    incident.history.last().map(entry).unwrap_or_default()
}

fn entry(one: &IncidentNote) -> String {
    format!("{}  {}  ({})", time(one.time_ms), note(one), one.id)
}

/// Formats an entry of the history, without its time and its id.
pub fn note(one: &IncidentNote) -> String {
    let because = one.why.as_ref().map(|why| format!(" because {why}")).unwrap_or_default();
    let void = one.void.as_ref().map(|void| format!(" [void: {void}]")).unwrap_or_default();
    let outcome = match one.outcome.as_deref() {
        Some("waits") => " (not delivered yet)".to_owned(),
        Some(outcome) => format!(" ({outcome})"),
        None => String::new(),
    };
    plain(&format!(
        "{} {} {}{outcome}{}{because}{void}",
        one.actor,
        one.act,
        one.text,
        when(one.reopened, ": reopened")
    ))
}

pub fn timeline(found: Timeline) -> String {
    let line = |one: &TimelineEntry| match one {
        TimelineEntry::Event { time_ms, text, entities, .. } => {
            format!("{}  event  {}", time(*time_ms), show::event(text, entities))
        }
        TimelineEntry::Alert { time_ms, title, severity, .. } => {
            format!("{}  ALERT  {title} [{}]", time(*time_ms), text(severity))
        }
        TimelineEntry::Act { time_ms, note: one, .. } => {
            // `incidents undo` needs the id.
            let can_be_undone = matches!(one.act.as_str(), "merged" | "split" | "undone");
            format!("{}  action {}{}", time(*time_ms), note(one), when(can_be_undone, &format!("  ({})", one.id)))
        }
    };
    let more = (found.left_out > 0).then(|| format!("and {} more events", found.left_out));
    let is_repeated = |one: &TimelineEntry, next: &TimelineEntry| match (one, next) {
        (TimelineEntry::Event { text, entities, .. }, TimelineEntry::Event { text: again, entities: same, .. }) => {
            entities == same && without_digits(text) == without_digits(again)
        }
        _ => false,
    };
    let fold = |run: &[TimelineEntry]| match run {
        [first, .., TimelineEntry::Event { time_ms, .. }] => {
            format!("{}  ({} like this, until {})", line(first), run.len(), time(*time_ms))
        }
        _ => line(&run[0]),
    };
    // These only repeat an alert, which has a line of its own.
    let is_echo = |one: &TimelineEntry| matches!(one, TimelineEntry::Act { note, .. } if note.act.starts_with("alert_") && !note.reopened);
    let moments: Vec<TimelineEntry> = found.moments.into_iter().filter(|one| !is_echo(one)).collect();
    show::lines(moments.chunk_by(is_repeated).map(fold).chain(more))
}

/// Repeated events differ in their ports and process ids, and in the spelling of a name.
fn without_digits(text: &str) -> String {
    text.to_lowercase().replace(|character: char| character.is_ascii_digit(), "")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    #[test]
    fn repeated_events_share_a_line() {
        let event = |text| json!({"kind": "event", "time_ms": 0, "text": text, "entities": [], "alerts": []});
        let moments = ["Ann failed on port 1", "ANN failed on port 2", "Ann logged in"].map(event);
        let shown = super::timeline(serde_json::from_value(json!({"moments": moments, "left_out": 7})).unwrap());
        let lines: Vec<&str> = shown.lines().collect();
        assert!(lines[0].contains("port 1  (2 like this") && lines[1].ends_with("logged in"), "{shown}");
        assert_eq!(lines[2..], ["and 7 more events"]);
    }
}
