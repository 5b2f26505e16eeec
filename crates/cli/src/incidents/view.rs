//! Formats incidents for people: tables and sections of text.

use crate::terminal::show::{
    self, cells, comma_list, entity_names, format_time, now_ms, sanitise, section, short_id, span, text_if, to_text,
};
use siem::types::{
    DeadlineView, EntityGraph, IncidentNote, IncidentSummary, IncidentView, RuleNote, Timeline, TimelineEntry,
};
use std::collections::BTreeSet;

/// The maximum number of listed entities. `--json` has all.
const ENTITIES_MAX: usize = 30;
/// The maximum number of listed pairs of entities.
const PAIRS_MAX: usize = 12;

/// Formats incidents as a table, with a note if they are fewer than `total`. A `total` of 0 gives no note.
pub fn format_table(incidents: &[IncidentSummary], total: u64) -> String {
    if incidents.is_empty() {
        return "No incidents.".into();
    }
    let now_ms = now_ms();
    let tenants = incidents.iter().map(|incident| &incident.tenant).collect::<BTreeSet<_>>();
    let row = |incident: &IncidentSummary| {
        let IncidentSummary { severity, priority, risk, status, assignee, .. } = incident;
        let last = span(now_ms.saturating_sub(incident.last_ms)) + " ago";
        let due = show::time_left(incident.due_ms, now_ms);
        let tenant = incident.tenant.as_ref().filter(|_| tenants.len() > 1);
        let [user, address, host] = [&["user", "badge"][..], &["address", "number"], &["host"]]
            .map(|kinds| entity_names(&incident.about, kinds));
        cells![
            short_id(&incident.id),
            severity,
            priority,
            risk,
            status,
            last,
            due,
            assignee,
            tenant,
            row_title(incident),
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
    show::sparse_table(header, incidents.iter().map(row)) + text_if(total > incidents.len() as u64, &more)
}

/// Returns the title of a row, with the number of its incidents if there are several.
pub fn row_title(row: &IncidentSummary) -> String {
    format!("{}{}", text_if(!row.alike.is_empty(), &format!("{} × ", row.alike.len() + 1)), row.title)
}

/// Returns whether a deadline has neither been met nor stopped.
pub fn is_open(deadline: &DeadlineView) -> bool {
    ["running", "overdue"].contains(&deadline.state.as_str())
}

pub fn describe(incident: IncidentView) -> String {
    let IncidentSummary { id, risk, opened_ms, first_ms, last_ms, .. } = &incident.summary;
    let [status, severity, priority] =
        cells![incident.summary.status, incident.summary.severity, incident.summary.priority];
    let [opened, first, last] = [*opened_ms, *first_ms, *last_ms].map(format_time);
    let attack = &incident.attack;
    let mut facts = vec![
        format!(
            "id {id}  status {status}  severity {severity}  priority {priority}  risk {risk} ({})",
            incident.risk_parts.level
        ),
        format!("opened {opened}  first event {first}  last event {last}"),
    ];
    facts.extend(incident.summary.merged_into.iter().map(|other| format!("merged into {other}")));
    facts.extend(incident.summary.quiet_until_ms.map(|until_ms| format!("muted until {}", format_time(until_ms))));
    facts.push(format!(
        "ATT&CK {}: {}; {}",
        attack.version,
        comma_list(&attack.tactics),
        comma_list(&attack.techniques)
    ));
    let alerts = incident.alerts.iter().map(|incident| {
        cells![format_time(incident.time_ms), incident.severity, incident.title, incident.count, short_id(&incident.id)]
    });
    // The API gives thousandths of a point.
    let risks =
        incident.risk_parts.rules.iter().map(|(rule, points)| cells![rule, format!("{:.1}", *points as f64 / 1_000.0)]);
    let deadlines = incident.clocks.iter().map(|incident| {
        let remaining = show::time_left(is_open(incident).then_some(incident.due_ms), now_ms());
        cells![
            incident.clock,
            incident.subject,
            incident.state,
            format_time(incident.due_ms),
            remaining,
            incident.reference
        ]
    });
    let blocks = incident
        .blocks
        .iter()
        .map(|incident| cells![incident.address, format_time(incident.until_ms), incident.tenant]);
    let related = incident.related.iter().map(|incident| {
        cells![
            short_id(&incident.id),
            format_time(incident.last_ms),
            incident.status,
            incident.title,
            comma_list(&incident.shared)
        ]
    });
    [
        format!(
            "{}\n{}\n\n{}",
            sanitise(&incident.summary.title),
            format_table(std::slice::from_ref(&incident.summary), 0),
            show::join_lines(facts)
        ),
        section("Alerts", ["time", "severity", "title", "events", "id"], alerts),
        incident.rules.iter().map(format_rule).collect(),
        format_entities(&incident.graph),
        section("Risk by rule, before factors", ["rule", "points"], risks),
        section("Deadlines", ["kind", "subject", "state", "due", "left", "reference"], deadlines),
        section("Blocks", ["address", "until", "list of"], blocks),
        section("Related incidents", ["id", "last event", "status", "title", "shared entities"], related),
        incident
            .post_mortem
            .iter()
            .map(|text| format!("\n\nPost-mortem\n{}", show::join_lines(text.lines())))
            .collect(),
        format!("\n\nHistory\n{}", show::join_lines(format_history(&incident.history))),
        format!("\n\nSurrounding events: holdfast incidents events {}", short_id(id)),
    ]
    .concat()
}

/// Formats the description of a rule, and the command that shows its runbook.
fn format_rule(rule: &RuleNote) -> String {
    let mut lines = vec![format!("{}: {}", rule.title, rule.description.as_deref().unwrap_or("no description"))];
    lines.extend(
        rule.runbook
            .iter()
            .map(|_| format!("  Runbook: holdfast rules show {}", rule.name.as_ref().unwrap_or(&rule.rule))),
    );
    format!("\n\n{}", show::join_lines(lines))
}

fn format_entities(graph: &EntityGraph) -> String {
    let rows = graph
        .entities
        .iter()
        .take(ENTITIES_MAX)
        .map(|entity| cells![entity.kind, entity.name, entity.events, entity.alerts, entity.risk]);
    let more = graph.entities.len().saturating_sub(ENTITIES_MAX);
    // Pairs of entities that only one alert concerns are already in that alert's row.
    let pairs = graph
        .edges
        .iter()
        .filter(|edge| edge.alerts > 1)
        .take(PAIRS_MAX)
        .map(|edge| cells![edge.one, edge.other, edge.alerts]);
    section("Entities", ["kind", "name", "events", "alerts", "risk"], rows)
        + text_if(more > 0, &format!("\nand {more} more: --json has them"))
        + &section("Together in several alerts", ["one", "other", "alerts"], pairs)
}

/// Formats the history. Of the `alert_extended` entries, only the last of each alert is kept.
fn format_history(history: &[IncidentNote]) -> Vec<String> {
    // The text begins with the alert's id.
    let alert =
        |item: &IncidentNote| Some(item.text.split_once(':').filter(|_| item.act == "alert_extended")?.0.to_owned());
    let mut seen = BTreeSet::new();
    let mut entries: Vec<_> =
        history.iter().rev().filter(|item| alert(item).is_none_or(|id| seen.insert(id))).map(format_entry).collect();
    entries.reverse();
    entries
}

/// Formats the last entry of an incident's history.
pub fn format_last_change(incident: &IncidentView) -> String {
    incident.history.last().map(format_entry).unwrap_or_default()
}

fn format_entry(item: &IncidentNote) -> String {
    format!("{}  {}  ({})", format_time(item.time_ms), format_note(item), item.id)
}

/// Formats an entry of the history, without its time and its id.
pub fn format_note(item: &IncidentNote) -> String {
    let because = item.why.as_ref().map(|reason| format!(" because {reason}")).unwrap_or_default();
    let void = item.void.as_ref().map(|void| format!(" [void: {void}]")).unwrap_or_default();
    let outcome = match item.outcome.as_deref() {
        Some("waits") => " (not delivered yet)".to_owned(),
        Some(outcome) => format!(" ({outcome})"),
        None => String::new(),
    };
    sanitise(&format!(
        "{} {} {}{outcome}{}{because}{void}",
        item.actor,
        item.act,
        item.text,
        text_if(item.reopened, ": reopened")
    ))
}

pub fn format_timeline(timeline: Timeline) -> String {
    let line = |item: &TimelineEntry| match item {
        TimelineEntry::Event { time_ms, text, entities, .. } => {
            format!("{}  event  {}", format_time(*time_ms), show::format_event(text, entities))
        }
        TimelineEntry::Alert { time_ms, title, severity, .. } => {
            format!("{}  ALERT  {title} [{}]", format_time(*time_ms), to_text(severity))
        }
        TimelineEntry::Act { time_ms, note: item, .. } => {
            // `incidents undo` needs the id.
            let can_be_undone = matches!(item.act.as_str(), "merged" | "split" | "undone");
            format!(
                "{}  action {}{}",
                format_time(*time_ms),
                format_note(item),
                text_if(can_be_undone, &format!("  ({})", item.id))
            )
        }
    };
    let more = (timeline.left_out > 0).then(|| format!("and {} more events", timeline.left_out));
    let is_repeated = |item: &TimelineEntry, next: &TimelineEntry| match (item, next) {
        (
            TimelineEntry::Event { text, entities, .. },
            TimelineEntry::Event { text: next_text, entities: next_entities, .. },
        ) => entities == next_entities && without_digits(text) == without_digits(next_text),
        _ => false,
    };
    let fold = |run: &[TimelineEntry]| match run {
        [first, .., TimelineEntry::Event { time_ms, .. }] => {
            format!("{}  ({} like this, until {})", line(first), run.len(), format_time(*time_ms))
        }
        _ => line(&run[0]),
    };
    // These only repeat an alert, which has a line of its own.
    let is_echo = |item: &TimelineEntry| matches!(item, TimelineEntry::Act { note, .. } if note.act.starts_with("alert_") && !note.reopened);
    let items: Vec<TimelineEntry> = timeline.moments.into_iter().filter(|item| !is_echo(item)).collect();
    show::join_lines(items.chunk_by(is_repeated).map(fold).chain(more))
}

/// Repeated events differ in their ports and process ids, and in the spelling of a name.
fn without_digits(text: &str) -> String {
    text.to_lowercase().replace(|character: char| character.is_ascii_digit(), "")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    #[test]
    fn incident_timeline_collapses_repeated_events_into_one_line() {
        let event = |text| json!({"kind": "event", "time_ms": 0, "text": text, "entities": [], "alerts": []});
        let moments = ["Ann failed on port 1", "ANN failed on port 2", "Ann logged in"].map(event);
        let output =
            super::format_timeline(serde_json::from_value(json!({"moments": moments, "left_out": 7})).unwrap());
        let lines: Vec<&str> = output.lines().collect();
        assert!(lines[0].contains("port 1  (2 like this") && lines[1].ends_with("logged in"), "{output}");
        assert_eq!(lines[2..], ["and 7 more events"]);
    }
}
