//! Draws the state. Pure: the output depends only on the state, the time and the size of the terminal.

use super::list::{self, colour, due};
use super::state::{Events, Open, State, Tab, Typing};
use crate::incidents::view::{is_open, note};
use crate::terminal::show::{self, plain, short, text, time};
use ratatui::Frame;
use ratatui::layout::{Constraint, Layout, Rect};
use ratatui::style::{Color, Stylize as _};
use ratatui::text::{Line, Span};
use ratatui::widgets::{Block, Paragraph, Wrap};
use siem::types::{EntityGraph, IncidentStatus, IncidentSummary, IncidentView, Severity, Timeline, TimelineEntry};

/// The help screen: each key with its explanation.
const KEYS: [(&str, &str); 19] = [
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
const BAR_MAX: u64 = 20;

/// Draws the whole screen.
pub fn draw(frame: &mut Frame<'_>, state: &State, now_ms: u64) {
    let [head, body, foot] =
        Layout::vertical([Constraint::Length(1), Constraint::Min(3), Constraint::Length(1)]).areas(frame.area());
    frame.render_widget(header(state, now_ms), head);
    match &state.open {
        _ if state.shows_help => frame.render_widget(help(), body),
        Some(open) => detail(frame, body, state, open, now_ms),
        None => list::draw(frame, body, state, now_ms),
    }
    frame.render_widget(footer(state), foot);
}

fn header(state: &State, now_ms: u64) -> Paragraph<'_> {
    let count = |is: &dyn Fn(&IncidentSummary) -> bool| {
        state.list.iter().filter(|one| is(one)).map(|one| 1 + one.alike.len()).sum::<usize>()
    };
    let incidents = state.total + state.list.iter().map(|one| one.alike.len() as u64).sum::<u64>();
    let critical = count(&|one| one.severity == Severity::Critical);
    let overdue = count(&|one| one.due_ms.is_some_and(|due_ms| due_ms < now_ms));
    let unseen = count(&|one| one.acknowledged_by.is_none() && one.status == IncidentStatus::New);
    let warn = |count: usize, what: &str| {
        let span = Span::raw(format!("  {count} {what}"));
        if count > 0 { span.fg(Color::LightRed).bold() } else { span }
    };
    Paragraph::new(Line::from(vec![
        Span::raw("holdfast soc").bold(),
        Span::raw(format!("  {incidents} incidents: {}", plain(&state.terms()))),
        warn(critical, "critical"),
        warn(unseen, "unacknowledged"),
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

fn footer(state: &State) -> Paragraph<'_> {
    match &state.typing {
        Some((typing, typed)) => {
            let label = match typing {
                Typing::Filter => "filter",
                Typing::Assignee => "assign to",
                Typing::Comment => "comment",
                Typing::Merge => "merge into it",
                Typing::Mute => "mute: duration and reason",
                Typing::Cause => "close: root cause",
                Typing::Actions { .. } => "close: actions taken",
            };
            Paragraph::new(Line::from(vec![Span::raw(format!("{label}> ")).bold(), plain(typed).into(), "▏".into()]))
        }
        None => match &state.error {
            Some(error) => Paragraph::new(plain(error)).fg(Color::LightRed),
            None => Paragraph::new(plain(&state.message)).dim(),
        },
    }
}

fn help() -> Paragraph<'static> {
    let line = |(key, what): (&'static str, &'static str)| {
        Line::from(vec![Span::raw(format!("{key:>9}  ")).bold(), Span::raw(what)])
    };
    Paragraph::new(KEYS.map(line).to_vec()).block(Block::bordered().title(" keys "))
}

fn detail(frame: &mut Frame<'_>, area: Rect, state: &State, open: &Open, now_ms: u64) {
    let Some(incident) = &open.incident else {
        frame.render_widget(Paragraph::new("loading …").block(Block::bordered()), area);
        return;
    };
    let [top, rest] = Layout::vertical([Constraint::Length(5), Constraint::Min(3)]).areas(area);
    let one = &incident.summary;
    let values = show::cells![one.status, one.severity, one.priority, one.risk, one.assignee, one.tenant];
    let named = ["status", "severity", "priority", "risk", "assignee", "tenant"].into_iter().zip(values);
    let words = named
        .flat_map(|(name, value)| [format!("{name} ").dim(), Span::styled(plain(&value), colour(&value)), "  ".into()]);
    let mut times = vec![Span::raw(format!("opened {}  last event {}  ", time(one.opened_ms), time(one.last_ms)))];
    if one.due_ms.is_some() {
        times.extend([Span::raw("deadline "), due(one.due_ms, now_ms), Span::raw("  ")]);
    }
    times.extend(one.quiet_until_ms.map(|until_ms| format!("muted until {}", time(until_ms)).fg(Color::Yellow)));
    let acknowledged = match &one.acknowledged_by {
        Some(login) => Line::from(format!("acknowledged by {}", plain(login))),
        None => Line::from("not acknowledged").fg(Color::LightRed),
    };
    let title = format!(" {} {} ", short(&one.id), plain(&one.title));
    let lines = vec![words.collect(), Line::from(times), acknowledged];
    frame.render_widget(Paragraph::new(lines).block(Block::bordered().title(title)), top);
    let (name, lines) = match state.tab {
        Tab::Timeline => (" timeline │ entities │ facts │ events ", open.timeline.as_ref().map(timeline)),
        Tab::Entities => (" entities │ facts │ events │ timeline ", Some(entities(&incident.graph))),
        Tab::Facts => (" facts │ events │ timeline │ entities ", Some(facts(incident, now_ms))),
        Tab::Events => (" events │ timeline │ entities │ facts ", open.events.as_ref().map(events)),
    };
    let body = Paragraph::new(lines.unwrap_or_else(|| vec!["loading …".into()]));
    frame.render_widget(
        body.wrap(Wrap { trim: false }).scroll((state.scroll, 0)).block(Block::bordered().title(name)),
        rest,
    );
}

fn timeline(timeline: &Timeline) -> Vec<Line<'static>> {
    let line = |moment: &TimelineEntry| {
        let (time_ms, kind, description) = match moment {
            TimelineEntry::Event { time_ms, text, entities, .. } => {
                (time_ms, "event  ".dim(), show::event(text, entities))
            }
            TimelineEntry::Alert { time_ms, title, severity, .. } => {
                (time_ms, Span::styled("alert  ", colour(&text(severity))), format!("{title} [{}]", text(severity)))
            }
            TimelineEntry::Act { time_ms, note: one, .. } => (time_ms, "action ".fg(Color::Green), note(one)),
        };
        Line::from(vec![format!("{}  ", time(*time_ms)).dim(), kind, plain(&description).into()])
    };
    let more = (timeline.left_out > 0).then(|| format!("and {} more events", timeline.left_out).into());
    timeline.moments.iter().map(line).chain(more).collect()
}

/// Formats all events around the incident that concern its entities, whether a rule matched them or not.
fn events(found: &Events) -> Vec<Line<'static>> {
    let mut lines = Vec::new();
    for row in &found.rows {
        let parts = ["operation", "user_name", "src_address", "host"].map(|column| text(&row[column]));
        let parts: Vec<String> =
            parts.into_iter().chain([show::message(row)]).filter(|part| !part.is_empty()).collect();
        lines
            .push(Line::from(vec![format!("{}  ", plain(&text(&row["time"]))).dim(), plain(&parts.join("  ")).into()]));
    }
    if lines.is_empty() {
        lines.push(Line::from("nothing was found"));
    }
    lines.extend(found.notes.iter().map(|note| Line::from(plain(note)).dim()));
    lines
}

/// Formats each entity with its risk, and below it the entities that share alerts with it.
fn entities(graph: &EntityGraph) -> Vec<Line<'static>> {
    let most = graph.entities.iter().map(|one| one.risk).max().unwrap_or(0).max(1);
    let mut lines = Vec::new();
    for one in &graph.entities {
        let name = format!("{}:{}", one.kind, one.name);
        let bar = "█".repeat(usize::try_from(one.risk * BAR_MAX / most).unwrap_or_default());
        let counts = format!("  {} events  {} alerts  risk {} ", one.events, one.alerts, one.risk);
        lines.push(Line::from(vec![plain(&name).bold(), counts.into(), bar.fg(Color::Yellow)]));
        for edge in graph.edges.iter().filter(|edge| edge.one == name || edge.other == name) {
            let other = if edge.one == name { &edge.other } else { &edge.one };
            lines.push(Line::from(format!("  ├─ {} ×{}", plain(other), edge.alerts)).dim());
        }
    }
    lines
}

fn facts(incident: &IncidentView, now_ms: u64) -> Vec<Line<'static>> {
    let attack = &incident.attack;
    let risk = &incident.risk_parts;
    let title = |name: &'static str| Line::from(name).bold();
    let item = |text: &str| Line::from(format!("  {}", plain(text)));
    let tactics = format!("version {}  {}", attack.version, attack.tactics.join(", "));
    let mut lines = vec![title("ATT&CK"), item(&tactics), item(&attack.techniques.join(", ")), title("Risk")];
    // The API gives thousandths of a point.
    lines.extend(risk.rules.iter().map(|(rule, points)| item(&format!("{:>7.1}  {rule}", *points as f64 / 1_000.0))));
    lines.push(item(&format!("level {}, assets {}, {}", risk.level, risk.criticality, risk.tactics.join(", "))));
    lines.extend(incident.clocks.first().map(|_| title("Deadlines")));
    for one in &incident.clocks {
        let left = if is_open(one) { due(Some(one.due_ms), now_ms) } else { plain(&text(&one.reference)).into() };
        lines.push(item(&format!("{} for {}: {}  ", text(&one.clock), one.subject, one.state)) + left);
    }
    lines.push(title("Alerts"));
    lines.extend(
        incident
            .alerts
            .iter()
            .map(|one| item(&format!("{}  {} [{}]", time(one.time_ms), one.title, text(&one.severity)))),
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
    use crate::sample::of;
    use ratatui::Terminal;
    use ratatui::backend::TestBackend;
    use serde_json::json;

    const NOW_MS: u64 = 1_795_467_600_000;

    fn drawn(state: &State, width: u16, height: u16) -> String {
        let mut terminal = Terminal::new(TestBackend::new(width, height)).unwrap();
        terminal.draw(|frame| draw(frame, state, NOW_MS)).unwrap();
        terminal.backend().to_string()
    }

    fn state() -> State {
        let mut state = State::new("ann".into());
        let one = |id: &str, severity: &str, title: &str| {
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
        let list = [one("aaaaaaaa11", "critical", "Door\u{1b}[2J forced"), one("bbbbbbbb22", "low", "Log wiped")];
        state.set_list(of(json!({"total": 2, "incidents": list})));
        state
    }

    #[test]
    fn the_list_shows_severities_entities_and_deadlines() {
        let screen = drawn(&state(), 160, 8);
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
        for expect in expected {
            assert!(screen.contains(expect), "{expect}\n{screen}");
        }
        assert!(screen.contains("Door [2J forced"), "control characters must be removed\n{screen}");
    }

    #[test]
    fn a_narrow_terminal_says_less_but_all_of_it() {
        let screen = drawn(&state(), 80, 8);
        for expect in ["severity", "critical", "title", "Door [2J forced", "user", "root +1", "203.0.113.9"] {
            assert!(screen.contains(expect), "{expect}\n{screen}");
        }
        assert!(!screen.contains("tenant") && !screen.contains("assignee"), "empty columns must be hidden\n{screen}");
    }

    #[test]
    fn one_incident_shows_its_timeline_its_entities_and_its_facts() {
        let mut state = state();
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
        let events = Events {
            rows: vec![json!({"time": "2026", "user_name": "ann", "message": "curl\u{1b}"})],
            notes: vec!["left out".into()],
        };
        state.open = Some(Open {
            id: "aaaaaaaa11".into(),
            incident: Some(of(incident)),
            timeline: Some(of(timeline)),
            events: Some(events),
        });
        let parts = [
            (Tab::Timeline, ["crowbar", "Door forced [high]", "ann commented seen", "and 2 more events"]),
            (Tab::Entities, ["user:ann", "risk 90 ████", "├─ address:10.0.0.1 ×1", "├─ user:ann ×1"]),
            (Tab::Facts, ["T1110", "30.0  r1", "CNIL: overdue", "OVERDUE 5s"]),
            (Tab::Events, ["2026", "ann  curl", "left out", "events │"]),
        ];
        for (part, expected) in parts {
            state.tab = part;
            let screen = drawn(&state, 120, 24);
            for expect in expected {
                assert!(screen.contains(expect), "{expect}\n{screen}");
            }
        }
    }

    #[test]
    fn any_size_is_drawn_without_panic() {
        let mut state = state();
        for open in [None, Some(Open::default())] {
            state.open = open;
            for (width, height) in [(1, 1), (3, 5), (40, 4), (300, 80)] {
                drawn(&state, width, height);
            }
        }
        state.open = None;
        state.shows_help = true;
        assert!(drawn(&state, 80, 20).contains("acknowledge"));
    }
}
