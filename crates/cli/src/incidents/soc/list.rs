//! The list of incidents. It shows as many columns as fit into the terminal, the most useful first.

use super::state::State;
use crate::incidents::view::title;
use crate::terminal::show::{self, about, plain, short, span, text, when};
use ratatui::Frame;
use ratatui::layout::{Constraint, Rect};
use ratatui::style::{Color, Modifier, Style, Stylize as _};
use ratatui::text::Span;
use ratatui::widgets::{Block, Cell, Paragraph, Row, Table, TableState};
use siem::types::IncidentSummary;
use std::collections::BTreeSet;

/// The minimum width of the incident's title, in cells.
const TITLE_MIN: u16 = 25;
/// The width of the frame, in cells.
const FRAME: u16 = 2;

/// A column of the list. `width` is its minimum. The highest ranks are dropped first, and rank 0 never.
struct Column {
    title: &'static str,
    width: u16,
    rank: u8,
    cell: fn(&IncidentSummary, u64) -> Span<'static>,
}

const fn column(title: &'static str, width: u16, rank: u8, cell: fn(&IncidentSummary, u64) -> Span<'static>) -> Column {
    Column { title, width, rank, cell }
}

/// The columns from left to right.
const COLUMNS: [Column; 14] = [
    column("id", 8, 0, |one, _| Span::raw(short(&one.id))),
    column("severity", 8, 1, |one, _| Span::styled(text(&one.severity), colour(&text(&one.severity)))),
    column("priority", 8, 8, |one, _| Span::styled(text(&one.priority), colour(&text(&one.priority)))),
    column("risk", 4, 9, |one, _| Span::raw(text(&one.risk))),
    column("status", 11, 6, |one, _| Span::raw(text(&one.status))),
    column("last", 8, 4, |one, now_ms| Span::raw(span(now_ms.saturating_sub(one.last_ms)))),
    column("deadline", 16, 5, |one, now_ms| due(one.due_ms, now_ms)),
    column("assignee", 10, 7, |one, _| Span::raw(plain(&text(&one.assignee)))),
    column("tenant", 10, 11, |one, _| Span::raw(plain(&text(&one.tenant)))),
    column("alerts", 6, 12, |one, _| Span::raw(text(&one.alert_count))),
    column("title", TITLE_MIN, 0, |one, _| {
        Span::raw(when(one.quiet_until_ms.is_some(), "z ").to_owned() + &plain(&title(one)))
    }),
    column("user", 16, 2, |one, _| Span::raw(plain(&about(&one.about, &["user", "badge"])))),
    column("address", 15, 3, |one, _| Span::raw(plain(&about(&one.about, &["address"])))),
    column("host", 12, 10, |one, _| Span::raw(plain(&about(&one.about, &["host"])))),
];

/// Returns the style of a severity or a priority.
pub fn colour(word: &str) -> Style {
    match word {
        "critical" => Style::new().fg(Color::LightRed).add_modifier(Modifier::BOLD),
        "high" => Style::new().fg(Color::Red),
        "medium" => Style::new().fg(Color::Yellow),
        "low" => Style::new().fg(Color::Cyan),
        _ => Style::new(),
    }
}

/// Formats the time left until a deadline. It is red in the last four hours.
pub fn due(due_ms: Option<u64>, now_ms: u64) -> Span<'static> {
    const SOON_MS: u64 = 4 * 3_600_000;
    let left = Span::raw(show::left(due_ms, now_ms));
    if due_ms.is_some_and(|due_ms| due_ms < now_ms.saturating_add(SOON_MS)) {
        left.fg(Color::LightRed).bold()
    } else {
        left
    }
}

/// Returns the columns that are not empty and fit, each with its width. Each gets its minimum width, or less if its
/// cells are shorter. The remaining space goes to columns with longer cells.
fn columns(list: &[IncidentSummary], width: u16, now_ms: u64) -> Vec<(&'static Column, u16)> {
    let shows = |column: &&Column| {
        let cells: BTreeSet<String> = list.iter().map(|one| (column.cell)(one, now_ms).content.into_owned()).collect();
        // The tenant is only shown if there are several.
        if column.title == "tenant" { cells.len() > 1 } else { cells.iter().any(|cell| !cell.is_empty()) }
    };
    let full = |column: &Column| {
        let cells = list.iter().map(|one| (column.cell)(one, now_ms).width());
        cells.fold(column.title.len(), usize::max).try_into().unwrap_or(u16::MAX)
    };
    let mut wanted: Vec<(&Column, u16)> = COLUMNS.iter().filter(shows).map(|column| (column, full(column))).collect();
    wanted.sort_by_key(|(column, _)| column.rank);
    // In the order of rank: first each column that fits takes its minimum and a gap, then they share what is spare.
    let mut spare = width.saturating_sub(FRAME);
    wanted.retain(|(column, full)| {
        let minimum = column.width.min(*full);
        let fits = column.rank == 0 || spare > minimum;
        spare = if fits { spare.saturating_sub(minimum + 1) } else { spare };
        fits
    });
    for (column, width) in &mut wanted {
        let minimum = column.width.min(*width);
        let more = spare.min(*width - minimum);
        *width = minimum + more;
        spare = spare - more;
    }
    let position = |title: &str| COLUMNS.iter().position(|column| column.title == title);
    wanted.sort_by_key(|(column, _)| position(column.title));
    wanted
}

pub(super) fn draw(frame: &mut Frame<'_>, area: Rect, state: &State, now_ms: u64) {
    if state.list.is_empty() {
        frame.render_widget(Paragraph::new("No incidents.").block(Block::bordered()), area);
        return;
    }
    let columns = columns(&state.list, area.width, now_ms);
    let row =
        |one: &IncidentSummary| Row::new(columns.iter().map(|(column, _)| Cell::from((column.cell)(one, now_ms))));
    let widths = columns.iter().map(|(_, width)| Constraint::Length(*width));
    let table = Table::new(state.list.iter().map(row), widths)
        .header(
            Row::new(columns.iter().map(|(column, _)| column.title)).style(Style::new().add_modifier(Modifier::BOLD)),
        )
        .row_highlight_style(Style::new().add_modifier(Modifier::REVERSED))
        .block(Block::bordered());
    let mut chosen = TableState::default().with_selected(state.row());
    frame.render_stateful_widget(table, area, &mut chosen);
}
