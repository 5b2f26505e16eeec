//! The state of the terminal view, and its changes when a key is pressed. It sends no requests and draws nothing.
//!
//! [`SocState::handle_key`] gives a key to the first active mode: text `input`, a y/n prompt (`unconfirmed_action`),
//! the help screen, or else the list or the `open` incident. The caller executes the returned [`KeyEffect`].

use crate::connection::with_query;
use crate::terminal::show::{now_ms, parse_span, short_id, to_text};
use ratatui::crossterm::event::{KeyCode, KeyEvent, KeyModifiers};
use serde_json::{Value, json};
use siem::types::{
    Assign, Close, Comment, IncidentList, IncidentStatus, IncidentSummary, IncidentView, Merge, MuteIncident,
    SetStatus, Timeline,
};

/// The maximum number of rows in the list.
pub const ROWS_MAX: usize = 200;
/// The filters by status that the key `o` steps through.
const STATUSES: [&str; 4] = ["open", "new", "in_progress,on_hold", "resolved,closed"];
/// The orders that the key `t` steps through.
const SORTS: [&str; 6] = ["priority", "severity", "risk", "newest", "updated", "due"];
/// The maximum length of typed text, in characters.
const INPUT_CHARACTERS_MAX: usize = 2_000;

/// The kind of text that is being typed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum InputKind {
    /// The filter of the list.
    Filter,
    /// The login of the new assignee.
    Assignee,
    Comment,
    /// The beginning of the id of an incident to merge into this one.
    Merge,
    /// The duration of a mute, and the reason.
    Mute,
    /// The cause of the incident, to close it.
    Cause,
    /// The actions that were taken, to close the incident. The cause was typed before.
    Actions {
        cause: String,
    },
}

/// A tab of the view of one incident.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub enum Tab {
    /// The events, alerts and actions in the order of time.
    #[default]
    Timeline,
    /// The entities that the incident concerns, and their connections.
    Entities,
    /// The alerts, ATT&CK techniques, deadlines to report, and the post-mortem.
    Facts,
    /// All events around the incident that concern its entities.
    Events,
}

/// The incident that is open in the detail view, with the data that was last fetched.
#[derive(Default)]
pub struct OpenIncident {
    pub id: String,
    /// The incident as the API returns it; `None` until it is fetched.
    pub incident: Option<IncidentView>,
    /// The timeline; `None` until it is fetched.
    pub timeline: Option<Timeline>,
    /// The events around the incident; `None` until they are fetched.
    pub events: Option<SurroundingEvents>,
}

/// The rows of a search, and its notes about events that were left out.
pub struct SurroundingEvents {
    pub rows: Vec<Value>,
    pub notes: Vec<String>,
}

/// Returns the ids of a row. The list combines similar (`alike`) incidents into one row.
fn row_ids(row: &IncidentSummary) -> impl Iterator<Item = &String> {
    std::iter::once(&row.id).chain(&row.alike)
}

#[derive(Default)]
pub struct SocState {
    /// The login of the user, to assign incidents to.
    pub login: String,
    /// The incidents as the API lists them.
    pub list: Vec<IncidentSummary>,
    /// The number of rows in the whole list.
    pub total: u64,
    /// The id of the selected incident. The selection follows it from row to row, and is cleared if it leaves the list.
    pub selected: Option<String>,
    /// Whether a response has arrived for the current filter and order. Only the first one selects an incident.
    is_loaded: bool,
    /// The incident that the typed text is for, in the state that it had when typing started.
    target: Option<ActionTarget>,
    /// An action on a row of several incidents, until the user says whether it is for all of them.
    unconfirmed_action: Option<IncidentAction>,
    /// The first incident of the last action, and the words that explain it if that incident leaves the list.
    last_outcome: Option<(String, &'static str)>,
    /// The index of the filter by status in [`STATUSES`].
    status_index: usize,
    /// The index of the order in [`SORTS`].
    sort_index: usize,
    /// The text that incidents must contain.
    pub filter: String,
    pub open: Option<OpenIncident>,
    pub tab: Tab,
    /// The number of lines that the open incident is scrolled by.
    pub scroll: u16,
    /// The kind of text that is being typed, and the text so far.
    pub input: Option<(InputKind, String)>,
    /// The text of the status line, such as the result of the last action.
    pub message: String,
    /// The time of the last successful response.
    pub updated_ms: u64,
    /// The error of the last request, if it failed.
    pub error: Option<String>,
    pub shows_help: bool,
}

/// The incident that an action is for, in the state that the user saw.
#[derive(Clone, Debug, PartialEq)]
struct ActionTarget {
    id: String,
    /// The entity tag, if the incident was fetched in full.
    etag: Option<String>,
    /// The other incidents in its row.
    alike: Vec<String>,
}

/// A POST to `/v1/incidents/{id}/{verb}` for each of `ids`.
#[derive(Clone, Debug, PartialEq)]
pub struct IncidentAction {
    pub ids: Vec<String>,
    pub verb: &'static str,
    pub body: Value,
    /// The value of `If-Match`, if the action could overwrite another user's change.
    pub etag: Option<String>,
}

/// The work that a key leaves to the event loop.
#[derive(Clone, Debug, PartialEq)]
pub enum KeyEffect {
    /// Only a redraw.
    Nothing,
    Quit,
    /// A refresh of the list and the open incident.
    Refresh,
    Action(IncidentAction),
}

impl SocState {
    pub fn new(login: String) -> Self {
        Self { login, message: "? explains the keys".into(), ..Self::default() }
    }

    /// Returns the path and query of the list.
    pub fn list_path(&self) -> String {
        let status = STATUSES[self.status_index];
        let sort = SORTS[self.sort_index];
        let path = format!("/v1/incidents?limit={ROWS_MAX}&alike=true&status={status}&sort={sort}");
        with_query(&path, [("text", Some(self.filter.clone()).filter(|filter| !filter.is_empty()))])
    }

    /// Describes the filters and the order in words.
    pub fn describe_filters(&self) -> String {
        let filter = if self.filter.is_empty() { String::new() } else { format!(", with '{}'", self.filter) };
        format!("{}, by {}{filter}", STATUSES[self.status_index], SORTS[self.sort_index])
    }

    /// Replaces the list with a response.
    pub fn set_list(&mut self, response: IncidentList) {
        self.list = response.incidents;
        self.total = response.total;
        // The first response selects the first row. In a later one, the selected incident may have left the list.
        if !std::mem::replace(&mut self.is_loaded, true) {
            self.selected = self.list.first().map(|incident| incident.id.clone());
        } else if self.selected_row().is_none()
            && let Some(previous) = self.selected.take()
        {
            // The selection is cleared, so that the next key does not affect the incident that took its place.
            self.message = match self.last_outcome.take_if(|(id, _)| *id == previous) {
                Some((_, outcome)) => format!("{} is {outcome}; o shows closed incidents", short_id(&previous)),
                None => "the chosen incident is not in this list any more: somebody else worked on it".into(),
            };
        }
    }

    /// Records that an action has succeeded.
    pub fn record_success(&mut self, action: &IncidentAction) {
        let outcome = match (action.verb, action.body["status"].as_str()) {
            ("close", _) => "closed",
            ("merge", _) => "merged",
            ("status", Some("resolved")) => "resolved",
            _ => "not in this list any more",
        };
        self.last_outcome = action.ids.first().map(|id| (id.clone(), outcome));
        let scope = if action.ids.len() > 1 { format!(" to {} incidents", action.ids.len()) } else { String::new() };
        self.message = format!("{}: done{scope}", action.verb);
    }

    /// Returns the index of the row that contains the selected incident.
    pub fn selected_row(&self) -> Option<usize> {
        let selected = self.selected.as_deref()?;
        self.list.iter().position(|row| row_ids(row).any(|id| id == selected))
    }

    /// Starts over after the filter or the order has changed.
    fn reload_list(&mut self) -> KeyEffect {
        self.is_loaded = false;
        self.message.clear();
        KeyEffect::Refresh
    }

    /// Handles a key. The last argument of [`Self::build_action`] says whether the action is conditional on the entity
    /// tag.
    pub fn handle_key(&mut self, key: KeyEvent) -> KeyEffect {
        if key.modifiers.contains(KeyModifiers::CONTROL) && matches!(key.code, KeyCode::Char('c' | 'd')) {
            return KeyEffect::Quit;
        }
        if let Some((kind, typed)) = self.input.take() {
            return self.edit_text(kind, typed, key.code);
        }
        if let Some(mut unconfirmed) = self.unconfirmed_action.take() {
            match key.code {
                KeyCode::Char('y') => return KeyEffect::Action(unconfirmed),
                KeyCode::Char('n') => {
                    unconfirmed.ids.truncate(1);
                    return KeyEffect::Action(unconfirmed);
                }
                _ => self.message = "nothing is done".into(),
            }
            return KeyEffect::Nothing;
        }
        if std::mem::take(&mut self.shows_help) {
            return KeyEffect::Nothing;
        }
        match key.code {
            KeyCode::Char('q') => return KeyEffect::Quit,
            KeyCode::Char('?') => self.shows_help = true,
            KeyCode::Char('r') => return KeyEffect::Refresh,
            KeyCode::Char('/') => self.input = Some((InputKind::Filter, self.filter.clone())),
            KeyCode::Char('o') if self.open.is_none() => {
                self.status_index = (self.status_index + 1) % STATUSES.len();
                return self.reload_list();
            }
            KeyCode::Char('t') if self.open.is_none() => {
                self.sort_index = (self.sort_index + 1) % SORTS.len();
                return self.reload_list();
            }
            KeyCode::Char('a') => return self.build_action("acknowledge", json!({}), false),
            KeyCode::Char('m') => {
                return self.build_action("assign", json!(Assign { assignee: self.login.clone() }), true);
            }
            KeyCode::Char('s') => self.start_input(InputKind::Assignee),
            KeyCode::Char('c') => self.start_input(InputKind::Comment),
            KeyCode::Char('x') => self.start_input(InputKind::Cause),
            KeyCode::Char('g') => self.start_input(InputKind::Merge),
            KeyCode::Char('z') => self.start_input(InputKind::Mute),
            KeyCode::Char('i') => return self.set_status(IncidentStatus::InProgress),
            KeyCode::Char('h') => return self.set_status(IncidentStatus::OnHold),
            KeyCode::Char('d') => return self.set_status(IncidentStatus::Resolved),
            KeyCode::Char('l') if self.open.is_some() => {
                self.tab = Tab::Facts;
                self.scroll = 0;
            }
            KeyCode::Char('e') if self.open.is_some() => {
                self.tab = Tab::Events;
                self.scroll = 0;
                return KeyEffect::Refresh;
            }
            KeyCode::Tab | KeyCode::Right => self.switch_tab(true),
            KeyCode::BackTab | KeyCode::Left => self.switch_tab(false),
            KeyCode::Down | KeyCode::Char('j') => self.move_by(1),
            KeyCode::Up | KeyCode::Char('k') => self.move_by(-1),
            KeyCode::PageDown => self.move_by(20),
            KeyCode::PageUp => self.move_by(-20),
            KeyCode::Home => self.move_by(isize::MIN / 2),
            KeyCode::End => self.move_by(isize::MAX / 2),
            KeyCode::Enter if self.open.is_none() => {
                if self.selected_row().is_none() {
                    self.move_by(0);
                }
                if let Some(id) = self.selected.clone() {
                    self.open = Some(OpenIncident { id, ..OpenIncident::default() });
                    self.scroll = 0;
                    return KeyEffect::Refresh;
                }
            }
            KeyCode::Esc if self.open.is_some() => self.open = None,
            KeyCode::Esc if !self.filter.is_empty() => {
                self.filter.clear();
                return self.reload_list();
            }
            _ => {}
        }
        // The events are searched only once their tab is shown.
        if self.tab == Tab::Events && self.open.as_ref().is_some_and(|open| open.events.is_none()) {
            return KeyEffect::Refresh;
        }
        KeyEffect::Nothing
    }

    /// Returns the incident that an action is for: the open one, else the selected one with the others in its row.
    fn current_target(&self) -> Option<ActionTarget> {
        if let Some(open) = &self.open {
            let etag = open.incident.as_ref().map(|incident| to_text(&incident.etag));
            return Some(ActionTarget { id: open.id.clone(), etag, alike: Vec::new() });
        }
        let id = self.selected.clone()?;
        let row = &self.list[self.selected_row()?];
        let row_members = row_ids(row).cloned();
        let alike = row_members.filter(|other| *other != id).collect();
        Some(ActionTarget { id, etag: None, alike })
    }

    fn start_input(&mut self, kind: InputKind) {
        self.target = self.current_target();
        if self.target.is_some() {
            self.input = Some((kind, String::new()));
        }
    }

    /// Returns an action on the target incident, or asks for confirmation if its row has several incidents. With
    /// `is_conditional`, the incident must still have the entity tag that the user saw, if it was fetched in full.
    fn build_action(&mut self, verb: &'static str, body: Value, is_conditional: bool) -> KeyEffect {
        let Some(target) = self.target.take().or_else(|| self.current_target()) else { return KeyEffect::Nothing };
        let count = target.alike.len() + 1;
        let ids = std::iter::once(target.id).chain(target.alike).collect();
        let action = IncidentAction { ids, verb, body, etag: target.etag.filter(|_| is_conditional) };
        if count == 1 {
            return KeyEffect::Action(action);
        }
        self.message = format!("{} for all {count} of this row? y: all, n: only the first, Esc: nothing", action.verb);
        self.unconfirmed_action = Some(action);
        KeyEffect::Nothing
    }

    fn set_status(&mut self, status: IncidentStatus) -> KeyEffect {
        self.build_action("status", json!(SetStatus { status, why: None }), false)
    }

    fn switch_tab(&mut self, forward: bool) {
        const TABS: [Tab; 4] = [Tab::Timeline, Tab::Entities, Tab::Facts, Tab::Events];
        self.scroll = 0;
        let index = TABS.iter().position(|tab| *tab == self.tab).unwrap_or(0);
        self.tab = TABS[(index + if forward { 1 } else { TABS.len() - 1 }) % TABS.len()];
    }

    /// Moves the selection in the list, or scrolls the open incident.
    fn move_by(&mut self, delta: isize) {
        if self.open.is_some() {
            let position = isize::from(i16::try_from(self.scroll).unwrap_or(i16::MAX)).saturating_add(delta);
            self.scroll = u16::try_from(position.clamp(0, isize::from(i16::MAX))).unwrap_or(0);
            return;
        }
        let last = self.list.len().saturating_sub(1);
        let position = self.selected_row().map_or(0, |index| index.saturating_add_signed(delta)).min(last);
        self.selected = self.list.get(position).map(|incident| incident.id.clone());
    }

    fn edit_text(&mut self, kind: InputKind, mut typed: String, code: KeyCode) -> KeyEffect {
        match code {
            KeyCode::Esc => {
                self.target = None;
                return KeyEffect::Nothing;
            }
            KeyCode::Enter => return self.submit_text(kind, typed.trim().to_owned()),
            KeyCode::Backspace => drop(typed.pop()),
            KeyCode::Char(character) if typed.chars().count() < INPUT_CHARACTERS_MAX => typed.push(character),
            _ => {}
        }
        self.input = Some((kind, typed));
        KeyEffect::Nothing
    }

    fn submit_text(&mut self, kind: InputKind, typed: String) -> KeyEffect {
        match kind {
            InputKind::Filter => {
                self.filter = typed;
                self.open = None;
                self.reload_list()
            }
            _ if typed.is_empty() => {
                self.target = None;
                self.message = "nothing was typed, nothing is done".into();
                KeyEffect::Nothing
            }
            InputKind::Assignee => self.build_action("assign", json!(Assign { assignee: typed }), true),
            InputKind::Comment => self.build_action("comments", json!(Comment { text: typed }), false),
            InputKind::Merge => self.merge(&typed),
            InputKind::Mute => self.mute(&typed),
            InputKind::Cause => {
                self.input = Some((InputKind::Actions { cause: typed }, String::new()));
                KeyEffect::Nothing
            }
            InputKind::Actions { cause } => self.build_action(
                "close",
                json!(Close { cause: Some(cause), actions: Some(typed), verdict: None }),
                true,
            ),
        }
    }

    /// Merges another incident of the list into this one, given by the beginning of its id.
    fn merge(&mut self, typed: &str) -> KeyEffect {
        let matches: Vec<String> =
            self.list.iter().flat_map(row_ids).filter(|id| id.starts_with(typed)).cloned().collect();
        match matches.len() {
            1 => {
                if let Some(target) = &mut self.target {
                    target.alike.clear();
                }
                self.build_action("merge", json!(Merge { incidents: matches, why: None }), false)
            }
            _ => {
                self.target = None;
                self.message = format!("{typed} begins no incident of the list, or more than one");
                KeyEffect::Nothing
            }
        }
    }

    /// Mutes the incident. The text is the duration and the reason: `2h a drill`.
    fn mute(&mut self, typed: &str) -> KeyEffect {
        let (span, reason) = typed.split_once(char::is_whitespace).unwrap_or((typed, ""));
        match parse_span(span) {
            Ok(span_ms) if !reason.trim().is_empty() => {
                let until_ms = now_ms().saturating_add(span_ms);
                self.build_action("suppress", json!(MuteIncident { until_ms, why: reason.trim().to_owned() }), false)
            }
            _ => {
                self.target = None;
                self.message = "give a duration and a reason, such as: 2h a drill".into();
                KeyEffect::Nothing
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sample::from_partial;
    use proptest::prelude::*;

    fn key(code: KeyCode) -> KeyEvent {
        KeyEvent::new(code, KeyModifiers::NONE)
    }

    fn sample_state() -> SocState {
        let mut state = SocState::new("ann".into());
        state.set_list(from_partial(json!({"total": 2, "incidents": [{"id": "i1"}, {"id": "i2"}]})));
        state
    }

    fn press(state: &mut SocState, keys: &str) -> KeyEffect {
        let mut last = KeyEffect::Nothing;
        for character in keys.chars() {
            last = state.handle_key(key(match character {
                '\n' => KeyCode::Enter,
                '\u{1b}' => KeyCode::Esc,
                other => KeyCode::Char(other),
            }));
        }
        last
    }

    #[test]
    fn terminal_ui_keeps_incident_selected_when_list_changes() {
        let mut state = sample_state();
        press(&mut state, "j");
        assert_eq!(state.selected_row(), Some(1));
        state.set_list(from_partial(json!({"incidents": [{"id": "i3"}, {"id": "i4"}, {"id": "i2"}]})));
        assert_eq!((state.selected_row(), state.selected.as_deref()), (Some(2), Some("i2")));
        state.set_list(from_partial(json!({"incidents": [{"id": "i5"}]})));
        assert_eq!(press(&mut state, "a"), KeyEffect::Nothing);
        assert_eq!(state.selected, None);
        press(&mut state, "j");
        assert_eq!(state.selected.as_deref(), Some("i5"));
    }

    #[test]
    fn incident_tui_applies_input_to_incident_selected_when_typing_began() {
        let mut state = sample_state();
        press(&mut state, "jxdrill\n");
        // Meanwhile a colleague closes the chosen incident, and another one comes first.
        state.set_list(from_partial(json!({"incidents": [{"id": "i9"}, {"id": "i1"}]})));
        let close = json!({"cause": "drill", "actions": "none"});
        let expected = IncidentAction { ids: vec!["i2".into()], verb: "close", body: close, etag: None };
        assert_eq!(press(&mut state, "none\n"), KeyEffect::Action(expected));
        press(&mut state, "j\n");
        state.open.as_mut().unwrap().incident = Some(from_partial(json!({"etag": "v7"})));
        press(&mut state, "seve");
        state.open.as_mut().unwrap().incident = Some(from_partial(json!({"etag": "v8"})));
        let KeyEffect::Action(IncidentAction { etag, .. }) = press(&mut state, "\n") else { panic!("an act") };
        assert_eq!(etag.as_deref(), Some("v7"), "the ETag must be the one from when typing started");
    }

    #[test]
    fn soc_shortcuts_apply_to_selected_or_open_incident() {
        let act = |id: &str, verb, body, etag: Option<&str>| {
            KeyEffect::Action(IncidentAction { ids: vec![id.into()], verb, body, etag: etag.map(str::to_owned) })
        };
        let mut state = sample_state();
        assert_eq!(press(&mut state, "a"), act("i1", "acknowledge", json!({}), None));
        assert_eq!(press(&mut state, "m"), act("i1", "assign", json!({"assignee": "ann"}), None));
        assert_eq!(press(&mut state, "j\n"), KeyEffect::Refresh);
        state.open.as_mut().unwrap().incident = Some(from_partial(json!({"etag": "v7"})));
        assert_eq!(press(&mut state, "seve\n"), act("i2", "assign", json!({"assignee": "eve"}), Some("v7")));
        assert_eq!(press(&mut state, "cseen q?\n"), act("i2", "comments", json!({"text": "seen q?"}), None));
        let close = json!({"cause": "drill", "actions": "none"});
        assert_eq!(press(&mut state, "xdrill\nnone\n"), act("i2", "close", close, Some("v7")));
        assert_eq!(press(&mut state, "x \n"), KeyEffect::Nothing, "no cause, no closing");
        assert_eq!(press(&mut state, "xdri\u{1b}"), KeyEffect::Nothing, "Esc cancels the input");
        assert_eq!((state.input.clone(), press(&mut state, "q")), (None, KeyEffect::Quit));
    }

    #[test]
    fn soc_list_request_includes_filter_status_and_sort() {
        let mut state = sample_state();
        press(&mut state, "/a&b\n");
        press(&mut state, "ot");
        assert_eq!(state.list_path(), "/v1/incidents?limit=200&alike=true&status=new&sort=severity&text=a%26b");
        assert_eq!(state.describe_filters(), "new, by severity, with 'a&b'");
        assert_eq!(press(&mut state, "\u{1b}"), KeyEffect::Refresh);
        assert!(state.filter.is_empty());
    }

    #[test]
    fn incident_tui_confirms_action_on_multiple_incidents() {
        let mut state = sample_state();
        let row = json!({"total": 1, "incidents": [{"id": "i1", "alike": ["i2", "i3"]}, {"id": "i4", "alike": []}]});
        state.set_list(from_partial(row));
        assert_eq!(press(&mut state, "a"), KeyEffect::Nothing);
        assert!(state.message.contains("all 3"), "{}", state.message);
        let KeyEffect::Action(for_all) = press(&mut state, "y") else { panic!("an act") };
        assert_eq!(for_all.ids, ["i1", "i2", "i3"]);
        press(&mut state, "a");
        assert!(matches!(press(&mut state, "n"), KeyEffect::Action(action) if action.ids == ["i1"]));
        press(&mut state, "a");
        assert_eq!((press(&mut state, "\u{1b}"), press(&mut state, "y")), (KeyEffect::Nothing, KeyEffect::Nothing));
        assert!(matches!(press(&mut state, "ji"), KeyEffect::Action(action) if action.ids == ["i4"]));
    }

    #[test]
    fn soc_view_confirms_that_incident_was_closed() {
        let mut state = sample_state();
        state.record_success(&IncidentAction { ids: vec!["i1".into()], verb: "close", body: json!({}), etag: None });
        state.set_list(from_partial(json!({"incidents": [{"id": "i2"}]})));
        assert!(state.message.starts_with("i1 is closed"), "{}", state.message);
        press(&mut state, "t");
        assert_eq!(state.message, "");
        state.selected = None;
        assert_eq!(press(&mut state, "\n"), KeyEffect::Refresh);
        assert_eq!(state.open.as_ref().map(|open| open.id.as_str()), Some("i2"));
    }

    #[test]
    fn soc_merge_and_mute_prompts_reject_invalid_input() {
        let mut state = sample_state();
        let KeyEffect::Action(merge) = press(&mut state, "gi2\n") else { panic!("an act") };
        assert_eq!((merge.ids, merge.body), (vec!["i1".to_owned()], json!({"incidents": ["i2"], "why": null})));
        assert_eq!(press(&mut state, "gi\n"), KeyEffect::Nothing, "the prefix is ambiguous");
        let KeyEffect::Action(mute) = press(&mut state, "z2h a drill\n") else { panic!("an act") };
        assert_eq!((mute.verb, &mute.body["why"]), ("suppress", &json!("a drill")));
        assert_eq!(press(&mut state, "z2h\n"), KeyEffect::Nothing);
        assert!(state.message.contains("reason"), "{}", state.message);
    }

    proptest! {
        #[test]
        fn incident_tui_selection_stays_valid_after_any_key_sequence(keys in "[ajkqmscxotrgziydhlen/?\n\u{1b}é ]{0,40}") {
            let mut state = sample_state();
            press(&mut state, &keys);
            state.move_by(1);
            prop_assert!(state.selected_row().is_some());
            prop_assert!(state.list_path().is_ascii());
        }
    }
}
