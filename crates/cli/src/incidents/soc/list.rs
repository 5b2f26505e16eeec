//! The list of incidents. It shows as many columns as fit into the terminal, the most useful first.

use super::state::SocState;
use crate::incidents::view::row_title;
use crate::terminal::show::{self, entity_names, sanitise, short_id, span, text_if, to_text};
use ratatui::Frame;
use ratatui::layout::{Constraint, Rect};
use ratatui::style::{Color, Modifier, Style, Stylize as _};
use ratatui::text::Span;
use ratatui::widgets::{Block, Cell, Paragraph, Row, Table, TableState};
use siem::types::IncidentSummary;
use std::collections::BTreeSet;

/// The minimum width of the incident's title, in cells.
const TITLE_WIDTH_MIN: u16 = 25;
/// The width of the frame, in cells.
const BORDER_WIDTH: u16 = 2;

/// A column of the list. `width` is its minimum. The highest ranks are dropped first, and rank 0 never.
struct ListColumn {
    title: &'static str,
    width: u16,
    rank: u8,
    cell: fn(&IncidentSummary, u64) -> Span<'static>,
}

const fn column(
    title: &'static str,
    width: u16,
    rank: u8,
    cell: fn(&IncidentSummary, u64) -> Span<'static>,
) -> ListColumn {
    ListColumn { title, width, rank, cell }
}

/// The columns from left to right.
const COLUMNS: [ListColumn; 14] = [
    column("id", 8, 0, |incident, _| Span::raw(short_id(&incident.id))),
    column("severity", 8, 1, |incident, _| {
        Span::styled(to_text(&incident.severity), severity_style(&to_text(&incident.severity)))
    }),
    column("priority", 8, 8, |incident, _| {
        Span::styled(to_text(&incident.priority), severity_style(&to_text(&incident.priority)))
    }),
    column("risk", 4, 9, |incident, _| Span::raw(to_text(&incident.risk))),
    column("status", 11, 6, |incident, _| Span::raw(to_text(&incident.status))),
    column("last", 8, 4, |incident, now_ms| Span::raw(span(now_ms.saturating_sub(incident.last_ms)))),
    column("deadline", 16, 5, |incident, now_ms| deadline_span(incident.due_ms, now_ms)),
    column("assignee", 10, 7, |incident, _| Span::raw(sanitise(&to_text(&incident.assignee)))),
    column("tenant", 10, 11, |incident, _| Span::raw(sanitise(&to_text(&incident.tenant)))),
    column("alerts", 6, 12, |incident, _| Span::raw(to_text(&incident.alert_count))),
    column("title", TITLE_WIDTH_MIN, 0, |incident, _| {
        Span::raw(text_if(incident.quiet_until_ms.is_some(), "z ").to_owned() + &sanitise(&row_title(incident)))
    }),
    column("user", 16, 2, |incident, _| Span::raw(sanitise(&entity_names(&incident.about, &["user", "badge"])))),
    column("address", 15, 3, |incident, _| Span::raw(sanitise(&entity_names(&incident.about, &["address"])))),
    column("host", 12, 10, |incident, _| Span::raw(sanitise(&entity_names(&incident.about, &["host"])))),
];

/// Returns the style of a severity or a priority.
pub fn severity_style(level: &str) -> Style {
    match level {
        "critical" => Style::new().fg(Color::LightRed).add_modifier(Modifier::BOLD),
        "high" => Style::new().fg(Color::Red),
        "medium" => Style::new().fg(Color::Yellow),
        "low" => Style::new().fg(Color::Cyan),
        _ => Style::new(),
    }
}

/// Formats the time left until a deadline. It is red in the last four hours.
pub fn deadline_span(due_ms: Option<u64>, now_ms: u64) -> Span<'static> {
    const SOON_MS: u64 = 4 * 3_600_000;
    let remaining = Span::raw(show::time_left(due_ms, now_ms));
    if due_ms.is_some_and(|due_ms| due_ms < now_ms.saturating_add(SOON_MS)) {
        remaining.fg(Color::LightRed).bold()
    } else {
        remaining
    }
}

/// Returns the columns that are not empty and fit, each with its width. Each gets its minimum width, or less if its
/// cells are shorter. The remaining space goes to columns with longer cells.
fn fit_columns(list: &[IncidentSummary], width: u16, now_ms: u64) -> Vec<(&'static ListColumn, u16)> {
    let has_content = |column: &&ListColumn| {
        let cells: BTreeSet<String> =
            list.iter().map(|incident| (column.cell)(incident, now_ms).content.into_owned()).collect();
        // The tenant is only shown if there are several.
        if column.title == "tenant" { cells.len() > 1 } else { cells.iter().any(|cell| !cell.is_empty()) }
    };
    let full_width = |column: &ListColumn| {
        let cells = list.iter().map(|incident| (column.cell)(incident, now_ms).width());
        cells.fold(column.title.len(), usize::max).try_into().unwrap_or(u16::MAX)
    };
    let mut visible: Vec<(&ListColumn, u16)> =
        COLUMNS.iter().filter(has_content).map(|column| (column, full_width(column))).collect();
    visible.sort_by_key(|(column, _)| column.rank);
    // In the order of rank: first each column that fits takes its minimum and a gap, then they share what is spare.
    let mut spare = width.saturating_sub(BORDER_WIDTH);
    visible.retain(|(column, full_width)| {
        let minimum = column.width.min(*full_width);
        let fits = column.rank == 0 || spare > minimum;
        spare = if fits { spare.saturating_sub(minimum + 1) } else { spare };
        fits
    });
    for (column, width) in &mut visible {
        let minimum = column.width.min(*width);
        let extra = spare.min(*width - minimum);
        *width = minimum + extra;
        spare -= extra;
    }
    let position = |title: &str| COLUMNS.iter().position(|column| column.title == title);
    visible.sort_by_key(|(column, _)| position(column.title));
    visible
}

pub(super) fn draw(frame: &mut Frame<'_>, area: Rect, state: &SocState, now_ms: u64) {
    if state.list.is_empty() {
        frame.render_widget(Paragraph::new("No incidents.").block(Block::bordered()), area);
        return;
    }
    let columns = fit_columns(&state.list, area.width, now_ms);
    let row = |incident: &IncidentSummary| {
        Row::new(columns.iter().map(|(column, _)| Cell::from((column.cell)(incident, now_ms))))
    };
    let widths = columns.iter().map(|(_, width)| Constraint::Length(*width));
    let table = Table::new(state.list.iter().map(row), widths)
        .header(
            Row::new(columns.iter().map(|(column, _)| column.title)).style(Style::new().add_modifier(Modifier::BOLD)),
        )
        .row_highlight_style(Style::new().add_modifier(Modifier::REVERSED))
        .block(Block::bordered());
    let mut table_state = TableState::default().with_selected(state.selected_row());
    frame.render_stateful_widget(table, area, &mut table_state);
}
