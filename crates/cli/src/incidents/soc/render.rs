//! Draws the state. Pure: the output depends only on the state, the time and the size of the terminal.

use super::list::{self, deadline_span, severity_style};
use super::state::{InputKind, OpenIncident, SocState, SurroundingEvents, Tab};
use crate::incidents::view::{format_note, is_open};
use crate::terminal::show::{self, format_time, sanitise, short_id, to_text};
use ratatui::Frame;
use ratatui::layout::{Constraint, Layout, Rect};
use ratatui::style::{Color, Stylize as _};
use ratatui::text::{Line, Span};
use ratatui::widgets::{Block, Paragraph, Wrap};
use siem::types::{EntityGraph, IncidentStatus, IncidentSummary, IncidentView, Severity, Timeline, TimelineEntry};

/// The help screen: each key with its explanation.
const HELP_KEYS: [(&str, &str); 19] = [
    ("↑ ↓ j k", "choose, or scroll"),
    ("Enter", "open the incident"),
    ("Esc", "back; in the list, drop the filter"),
    ("Tab", "timeline, entities, facts, all events around it"),
    ("l e", "of an open one: its alerts and facts, all events around it"),
    ("a", "acknowledge: paging stops"),
    ("m", "assign to me"),
    ("s", "assign"),
    ("c", "comment"),
    ("i h d", "in progress, on hold, resolved"),
    ("g", "merge another into it, by the beginning of its id"),
    ("z", "mute, with a duration and a reason; a z before the title marks muted incidents"),
    ("x", "close: asks for the cause and what was done"),
    ("14 ×", "a row of similar incidents: an action asks whether it is for all"),
    ("/", "only incidents with a text"),
    ("o", "open, new, in progress, done"),
    ("t", "by priority, severity, risk, newest, updated, due"),
    ("r", "refresh"),
    ("q", "quit"),
];
/// The width of the longest risk bar, in cells.
const BAR_WIDTH_MAX: u64 = 20;

/// Draws the whole screen.
pub fn draw(frame: &mut Frame<'_>, state: &SocState, now_ms: u64) {
    let [header_area, body, footer_area] =
        Layout::vertical([Constraint::Length(1), Constraint::Min(3), Constraint::Length(1)]).areas(frame.area());
    frame.render_widget(header(state, now_ms), header_area);
    match &state.open {
        _ if state.shows_help => frame.render_widget(help(), body),
        Some(open) => draw_detail(frame, body, state, open, now_ms),
        None => list::draw(frame, body, state, now_ms),
    }
    frame.render_widget(footer(state), footer_area);
}

fn header(state: &SocState, now_ms: u64) -> Paragraph<'_> {
    let count = |predicate: &dyn Fn(&IncidentSummary) -> bool| {
        state.list.iter().filter(|incident| predicate(incident)).map(|incident| 1 + incident.alike.len()).sum::<usize>()
    };
    let incidents = state.total + state.list.iter().map(|incident| incident.alike.len() as u64).sum::<u64>();
    let critical = count(&|incident| incident.severity == Severity::Critical);
    let overdue = count(&|incident| incident.due_ms.is_some_and(|due_ms| due_ms < now_ms));
    let unacknowledged =
        count(&|incident| incident.acknowledged_by.is_none() && incident.status == IncidentStatus::New);
    let warn = |count: usize, label: &str| {
        let span = Span::raw(format!("  {count} {label}"));
        if count > 0 { span.fg(Color::LightRed).bold() } else { span }
    };
    Paragraph::new(Line::from(vec![
        Span::raw("holdfast soc").bold(),
        Span::raw(format!("  {incidents} incidents: {}", sanitise(&state.describe_filters()))),
        warn(critical, "critical"),
        warn(unacknowledged, "unacknowledged"),
        warn(overdue, "overdue"),
        match &state.error {
            Some(_) if state.updated_ms > 0 => {
                let age = show::span(now_ms.saturating_sub(state.updated_ms));
                Span::raw(format!("  AS OF {age} AGO")).fg(Color::LightRed).bold()
            }
            _ => Span::raw(""),
        },
    ]))
}

fn footer(state: &SocState) -> Paragraph<'_> {
    match &state.input {
        Some((typing, typed)) => {
            let label = match typing {
                InputKind::Filter => "filter",
                InputKind::Assignee => "assign to",
                InputKind::Comment => "comment",
                InputKind::Merge => "merge into it",
                InputKind::Mute => "mute: duration and reason",
                InputKind::Cause => "close: root cause",
                InputKind::Actions { .. } => "close: actions taken",
            };
            Paragraph::new(Line::from(vec![Span::raw(format!("{label}> ")).bold(), sanitise(typed).into(), "▏".into()]))
        }
        None => match &state.error {
            Some(error) => Paragraph::new(sanitise(error)).fg(Color::LightRed),
            None => Paragraph::new(sanitise(&state.message)).dim(),
        },
    }
}

fn help() -> Paragraph<'static> {
    let line = |(key, label): (&'static str, &'static str)| {
        Line::from(vec![Span::raw(format!("{key:>9}  ")).bold(), Span::raw(label)])
    };
    Paragraph::new(HELP_KEYS.map(line).to_vec()).block(Block::bordered().title(" keys "))
}

fn draw_detail(frame: &mut Frame<'_>, area: Rect, state: &SocState, open: &OpenIncident, now_ms: u64) {
    let Some(incident) = &open.incident else {
        frame.render_widget(Paragraph::new("loading …").block(Block::bordered()), area);
        return;
    };
    let [top, rest] = Layout::vertical([Constraint::Length(5), Constraint::Min(3)]).areas(area);
    let summary = &incident.summary;
    let values = show::cells![
        summary.status,
        summary.severity,
        summary.priority,
        summary.risk,
        summary.assignee,
        summary.tenant
    ];
    let labelled = ["status", "severity", "priority", "risk", "assignee", "tenant"].into_iter().zip(values);
    let words = labelled.flat_map(|(name, value)| {
        [format!("{name} ").dim(), Span::styled(sanitise(&value), severity_style(&value)), "  ".into()]
    });
    let mut times = vec![Span::raw(format!(
        "opened {}  last event {}  ",
        format_time(summary.opened_ms),
        format_time(summary.last_ms)
    ))];
    if summary.due_ms.is_some() {
        times.extend([Span::raw("deadline "), deadline_span(summary.due_ms, now_ms), Span::raw("  ")]);
    }
    times.extend(
        summary.quiet_until_ms.map(|until_ms| format!("muted until {}", format_time(until_ms)).fg(Color::Yellow)),
    );
    let acknowledged = match &summary.acknowledged_by {
        Some(login) => Line::from(format!("acknowledged by {}", sanitise(login))),
        None => Line::from("not acknowledged").fg(Color::LightRed),
    };
    let title = format!(" {} {} ", short_id(&summary.id), sanitise(&summary.title));
    let lines = vec![words.collect(), Line::from(times), acknowledged];
    frame.render_widget(Paragraph::new(lines).block(Block::bordered().title(title)), top);
    let (name, lines) = match state.tab {
        Tab::Timeline => (" timeline │ entities │ facts │ events ", open.timeline.as_ref().map(timeline_lines)),
        Tab::Entities => (" entities │ facts │ events │ timeline ", Some(entity_lines(&incident.graph))),
        Tab::Facts => (" facts │ events │ timeline │ entities ", Some(fact_lines(incident, now_ms))),
        Tab::Events => (" events │ timeline │ entities │ facts ", open.events.as_ref().map(event_lines)),
    };
    let body = Paragraph::new(lines.unwrap_or_else(|| vec!["loading …".into()]));
    frame.render_widget(
        body.wrap(Wrap { trim: false }).scroll((state.scroll, 0)).block(Block::bordered().title(name)),
        rest,
    );
}

fn timeline_lines(timeline: &Timeline) -> Vec<Line<'static>> {
    let line = |item: &TimelineEntry| {
        let (time_ms, kind, description) = match item {
            TimelineEntry::Event { time_ms, text, entities, .. } => {
                (time_ms, "event  ".dim(), show::format_event(text, entities))
            }
            TimelineEntry::Alert { time_ms, title, severity, .. } => (
                time_ms,
                Span::styled("alert  ", severity_style(&to_text(severity))),
                format!("{title} [{}]", to_text(severity)),
            ),
            TimelineEntry::Act { time_ms, note: entry, .. } => {
                (time_ms, "action ".fg(Color::Green), format_note(entry))
            }
        };
        Line::from(vec![format!("{}  ", format_time(*time_ms)).dim(), kind, sanitise(&description).into()])
    };
    let more = (timeline.left_out > 0).then(|| format!("and {} more events", timeline.left_out).into());
    timeline.moments.iter().map(line).chain(more).collect()
}

/// Formats all events around the incident that concern its entities, whether a rule matched them or not.
fn event_lines(events: &SurroundingEvents) -> Vec<Line<'static>> {
    let mut lines = Vec::new();
    for row in &events.rows {
        let parts = ["operation", "user_name", "src_address", "host"].map(|column| to_text(&row[column]));
        let parts: Vec<String> =
            parts.into_iter().chain([show::event_message(row)]).filter(|part| !part.is_empty()).collect();
        lines.push(Line::from(vec![
            format!("{}  ", sanitise(&to_text(&row["time"]))).dim(),
            sanitise(&parts.join("  ")).into(),
        ]));
    }
    if lines.is_empty() {
        lines.push(Line::from("nothing was found"));
    }
    lines.extend(events.notes.iter().map(|note| Line::from(sanitise(note)).dim()));
    lines
}

/// Formats each entity with its risk, and below it the entities that share alerts with it.
fn entity_lines(graph: &EntityGraph) -> Vec<Line<'static>> {
    let risk_max = graph.entities.iter().map(|entity| entity.risk).max().unwrap_or(0).max(1);
    let mut lines = Vec::new();
    for entity in &graph.entities {
        let name = format!("{}:{}", entity.kind, entity.name);
        let bar = "█".repeat(usize::try_from(entity.risk * BAR_WIDTH_MAX / risk_max).unwrap_or_default());
        let counts = format!("  {} events  {} alerts  risk {} ", entity.events, entity.alerts, entity.risk);
        lines.push(Line::from(vec![sanitise(&name).bold(), counts.into(), bar.fg(Color::Yellow)]));
        for edge in graph.edges.iter().filter(|edge| edge.one == name || edge.other == name) {
            let other = if edge.one == name { &edge.other } else { &edge.one };
            lines.push(Line::from(format!("  ├─ {} ×{}", sanitise(other), edge.alerts)).dim());
        }
    }
    lines
}

fn fact_lines(incident: &IncidentView, now_ms: u64) -> Vec<Line<'static>> {
    let attack = &incident.attack;
    let risk = &incident.risk_parts;
    let title = |name: &'static str| Line::from(name).bold();
    let item = |text: &str| Line::from(format!("  {}", sanitise(text)));
    let tactics = format!("version {}  {}", attack.version, attack.tactics.join(", "));
    let mut lines = vec![title("ATT&CK"), item(&tactics), item(&attack.techniques.join(", ")), title("Risk")];
    // The API gives thousandths of a point.
    lines.extend(risk.rules.iter().map(|(rule, points)| item(&format!("{:>7.1}  {rule}", *points as f64 / 1_000.0))));
    lines.push(item(&format!("level {}, assets {}, {}", risk.level, risk.criticality, risk.tactics.join(", "))));
    lines.extend(incident.clocks.first().map(|_| title("Deadlines")));
    for entry in &incident.clocks {
        let remaining = if is_open(entry) {
            deadline_span(Some(entry.due_ms), now_ms)
        } else {
            sanitise(&to_text(&entry.reference)).into()
        };
        lines.push(item(&format!("{} for {}: {}  ", to_text(&entry.clock), entry.subject, entry.state)) + remaining);
    }
    lines.push(title("Alerts"));
    lines.extend(
        incident.alerts.iter().map(|entry| {
            item(&format!("{}  {} [{}]", format_time(entry.time_ms), entry.title, to_text(&entry.severity)))
        }),
    );
    if let Some(post_mortem) = &incident.post_mortem {
        lines.push(title("Post-mortem"));
        lines.extend(post_mortem.lines().map(item));
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sample::from_partial;
    use ratatui::Terminal;
    use ratatui::backend::TestBackend;
    use serde_json::json;

    const NOW_MS: u64 = 1_795_467_600_000;

    fn render(state: &SocState, width: u16, height: u16) -> String {
        let mut terminal = Terminal::new(TestBackend::new(width, height)).unwrap();
        terminal.draw(|frame| draw(frame, state, NOW_MS)).unwrap();
        terminal.backend().to_string()
    }

    fn sample_state() -> SocState {
        let mut state = SocState::new("ann".into());
        let incident = |id: &str, severity: &str, title: &str| {
            json!({
                "id": id, "severity": severity, "priority": "high", "risk": 120, "status": "new", "tenant": "acme",
                "title": title, "alert_count": 3, "last_ms": NOW_MS - 65_000, "assignee": null,
                "alike": if severity == "critical" { vec!["c", "d"] } else { vec![] },
                "about": [
                    {"kind": "user", "count": 2, "first": [{"entity": "user:root", "events": 1}]},
                    {"kind": "address", "count": 1, "first": [{"entity": "address:203.0.113.9", "events": 1}]},
                ],
                "due_ms": NOW_MS + 3_600_000, "acknowledged_by": null, "quiet_until_ms": null,
            })
        };
        let list =
            [incident("aaaaaaaa11", "critical", "Door\u{1b}[2J forced"), incident("bbbbbbbb22", "low", "Log wiped")];
        state.set_list(from_partial(json!({"total": 2, "incidents": list})));
        state
    }

    #[test]
    fn soc_incident_list_shows_severities_entities_and_deadlines() {
        let screen = render(&sample_state(), 160, 8);
        let expected = [
            "4 incidents: open, by priority",
            "3 critical",
            "4 unacknowledged",
            "aaaaaaaa",
            "1m 5s",
            "in 1h 0m",
            "3 × Door",
            "root +1",
            "203.0.113.9",
        ];
        for part in expected {
            assert!(screen.contains(part), "{part}\n{screen}");
        }
        assert!(screen.contains("Door [2J forced"), "control characters must be removed\n{screen}");
    }

    #[test]
    fn soc_list_drops_least_useful_columns_on_narrow_terminal() {
        let screen = render(&sample_state(), 80, 8);
        for part in ["severity", "critical", "title", "Door [2J forced", "user", "root +1", "203.0.113.9"] {
            assert!(screen.contains(part), "{part}\n{screen}");
        }
        assert!(!screen.contains("tenant") && !screen.contains("assignee"), "empty columns must be hidden\n{screen}");
    }

    #[test]
    fn soc_incident_detail_renders_each_tab() {
        let mut state = sample_state();
        let incident = json!({
            "id": "aaaaaaaa11", "title": "Door forced", "status": "new", "severity": "critical", "risk": 120,
            "graph": {
                "entities": [{"kind": "user", "name": "ann", "alerts": 2, "risk": 90},
                    {"kind": "address", "name": "10.0.0.1", "alerts": 1, "risk": 45}],
                "edges": [{"one": "user:ann", "other": "address:10.0.0.1", "alerts": 1}],
            },
            "attack": {"version": 19, "tactics": ["initial-access"], "techniques": ["T1110"]},
            "risk_parts": {"level": "high", "criticality": "normal", "tactics": [], "rules": {"r1": 30_000}},
            "clocks": [{"clock": "gdpr_authority", "subject": "CNIL", "state": "overdue", "due_ms": NOW_MS - 5_000}],
            "alerts": [{"title": "Door forced", "severity": "high", "time_ms": NOW_MS}],
        });
        let timeline = json!({"left_out": 2, "moments": [
            {"kind": "event", "time_ms": NOW_MS, "text": "crowbar"},
            {"kind": "alert", "time_ms": NOW_MS, "title": "Door forced", "severity": "high"},
            {"kind": "act", "time_ms": NOW_MS, "note": {"actor": "ann", "act": "commented", "text": "seen"}},
        ]});
        let events = SurroundingEvents {
            rows: vec![json!({"time": "2026", "user_name": "ann", "message": "curl\u{1b}"})],
            notes: vec!["left out".into()],
        };
        state.open = Some(OpenIncident {
            id: "aaaaaaaa11".into(),
            incident: Some(from_partial(incident)),
            timeline: Some(from_partial(timeline)),
            events: Some(events),
        });
        let tabs = [
            (Tab::Timeline, ["crowbar", "Door forced [high]", "ann commented seen", "and 2 more events"]),
            (Tab::Entities, ["user:ann", "risk 90 ████", "├─ address:10.0.0.1 ×1", "├─ user:ann ×1"]),
            (Tab::Facts, ["T1110", "30.0  r1", "CNIL: overdue", "OVERDUE 5s"]),
            (Tab::Events, ["2026", "ann  curl", "left out", "events │"]),
        ];
        for (tab, expected) in tabs {
            state.tab = tab;
            let screen = render(&state, 120, 24);
            for part in expected {
                assert!(screen.contains(part), "{part}\n{screen}");
            }
        }
    }

    #[test]
    fn soc_view_renders_at_any_terminal_size_without_panic() {
        let mut state = sample_state();
        for open in [None, Some(OpenIncident::default())] {
            state.open = open;
            for (width, height) in [(1, 1), (3, 5), (40, 4), (300, 80)] {
                render(&state, width, height);
            }
        }
        state.open = None;
        state.shows_help = true;
        assert!(render(&state, 80, 20).contains("acknowledge"));
    }
}
