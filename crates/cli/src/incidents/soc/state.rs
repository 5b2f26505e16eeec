//! The state of the terminal view, and its changes when a key is pressed. It sends no requests and draws nothing.
//!
//! [`SocState::handle_key`] gives a key to the first active mode: text `input`, a y/n prompt (`unconfirmed`), the help
//! screen, or else the list or the `open` incident. The caller executes the returned [`KeyEffect`].

use crate::connection::query;
use crate::terminal::show::{now_ms, parse_span, short, text};
use ratatui::crossterm::event::{KeyCode, KeyEvent, KeyModifiers};
use serde_json::{Value, json};
use siem::types::{
    Assign, Close, Comment, IncidentList, IncidentStatus, IncidentSummary, IncidentView, Merge, MuteIncident,
    SetStatus, Timeline,
};

/// The maximum number of rows in the list.
pub const SHOWN_MAX: usize = 200;
/// The filters by status that the key `o` steps through.
const STATUSES: [&str; 4] = ["open", "new", "in_progress,on_hold", "resolved,closed"];
/// The orders that the key `t` steps through.
const SORTS: [&str; 6] = ["priority", "severity", "risk", "newest", "updated", "due"];
/// The maximum length of typed text, in characters.
const TYPED_MAX: usize = 2_000;

/// The kind of text that is being typed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Typing {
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
pub struct Open {
    pub id: String,
    /// The incident as the API returns it; `None` until it is fetched.
    pub incident: Option<IncidentView>,
    /// The timeline; `None` until it is fetched.
    pub timeline: Option<Timeline>,
    /// The events around the incident; `None` until they are fetched.
    pub events: Option<Events>,
}

/// The rows of a search, and its notes about events that were left out.
pub struct Events {
    pub rows: Vec<Value>,
    pub notes: Vec<String>,
}

/// Returns the ids of a row. The list combines similar (`alike`) incidents into one row.
fn ids(row: &IncidentSummary) -> impl Iterator<Item = &String> {
    std::iter::once(&row.id).chain(&row.alike)
}

#[derive(Default)]
pub struct State {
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
    subject: Option<Subject>,
    /// An action on a row of several incidents, until the user says whether it is for all of them.
    unconfirmed: Option<Action>,
    /// The first incident of the last action, and the words that explain it if that incident leaves the list.
    last_outcome: Option<(String, &'static str)>,
    /// The index of the filter by status in [`STATUSES`].
    status: usize,
    /// The index of the order in [`SORTS`].
    sort: usize,
    /// The text that incidents must contain.
    pub filter: String,
    pub open: Option<Open>,
    pub tab: Tab,
    /// The number of lines that the open incident is scrolled by.
    pub scroll: u16,
    /// The kind of text that is being typed, and the text so far.
    pub typing: Option<(Typing, String)>,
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
struct Subject {
    id: String,
    /// The entity tag, if the incident was fetched in full.
    etag: Option<String>,
    /// The other incidents in its row.
    alike: Vec<String>,
}

/// A POST to `/v1/incidents/{id}/{verb}` for each of `ids`.
#[derive(Clone, Debug, PartialEq)]
pub struct Action {
    pub ids: Vec<String>,
    pub verb: &'static str,
    pub body: Value,
    /// The value of `If-Match`, if the action could overwrite another user's change.
    pub etag: Option<String>,
}

/// The work that a key leaves to the event loop.
#[derive(Clone, Debug, PartialEq)]
pub enum Effect {
    /// Only a redraw.
    Nothing,
    Quit,
    /// A refresh of the list and the open incident.
    Read,
    Action(Action),
}

impl State {
    pub fn new(login: String) -> Self {
        Self { login, message: "? explains the keys".into(), ..Self::default() }
    }

    /// Returns the path and query of the list.
    pub fn list_path(&self) -> String {
        let status = STATUSES[self.status];
        let sort = SORTS[self.sort];
        let path = format!("/v1/incidents?limit={SHOWN_MAX}&alike=true&status={status}&sort={sort}");
        query(&path, [("text", Some(self.filter.clone()).filter(|filter| !filter.is_empty()))])
    }

    /// Describes the filters and the order in words.
    pub fn terms(&self) -> String {
        let filter = if self.filter.is_empty() { String::new() } else { format!(", with '{}'", self.filter) };
        format!("{}, by {}{filter}", STATUSES[self.status], SORTS[self.sort])
    }

    /// Replaces the list with a response.
    pub fn set_list(&mut self, found: IncidentList) {
        self.list = found.incidents;
        self.total = found.total;
        // The first response selects the first row. In a later one, the selected incident may have left the list.
        if !std::mem::replace(&mut self.is_loaded, true) {
            self.selected = self.list.first().map(|one| one.id.clone());
        } else if self.row().is_none()
            && let Some(gone) = self.selected.take()
        {
            // The selection is cleared, so that the next key does not affect the incident that took its place.
            self.message = match self.last_outcome.take_if(|(id, _)| *id == gone) {
                Some((_, done)) => format!("{} is {done}; o shows closed incidents", short(&gone)),
                None => "the chosen incident is not in this list any more: somebody else worked on it".into(),
            };
        }
    }

    /// Records that an action has succeeded.
    pub fn record_success(&mut self, action: &Action) {
        let outcome = match (action.verb, action.body["status"].as_str()) {
            ("close", _) => "closed",
            ("merge", _) => "merged",
            ("status", Some("resolved")) => "resolved",
            _ => "not in this list any more",
        };
        self.last_outcome = action.ids.first().map(|id| (id.clone(), outcome));
        let of = if action.ids.len() > 1 { format!(" to {} incidents", action.ids.len()) } else { String::new() };
        self.message = format!("{}: done{of}", action.verb);
    }

    /// Returns the index of the row that contains the selected incident.
    pub fn row(&self) -> Option<usize> {
        let selected = self.selected.as_deref()?;
        self.list.iter().position(|row| ids(row).any(|id| id == selected))
    }

    /// Starts over after the filter or the order has changed.
    fn reload_list(&mut self) -> Effect {
        self.is_loaded = false;
        self.message.clear();
        Effect::Read
    }

    /// Handles a key. The last argument of [`Self::act`] says whether the action is conditional on the entity tag.
    pub fn press(&mut self, key: KeyEvent) -> Effect {
        if key.modifiers.contains(KeyModifiers::CONTROL) && matches!(key.code, KeyCode::Char('c' | 'd')) {
            return Effect::Quit;
        }
        if let Some((typing, typed)) = self.typing.take() {
            return self.edit_text(typing, typed, key.code);
        }
        if let Some(mut unconfirmed) = self.unconfirmed.take() {
            match key.code {
                KeyCode::Char('y') => return Effect::Action(unconfirmed),
                KeyCode::Char('n') => {
                    unconfirmed.ids.truncate(1);
                    return Effect::Action(unconfirmed);
                }
                _ => self.message = "nothing is done".into(),
            }
            return Effect::Nothing;
        }
        if std::mem::take(&mut self.shows_help) {
            return Effect::Nothing;
        }
        match key.code {
            KeyCode::Char('q') => return Effect::Quit,
            KeyCode::Char('?') => self.shows_help = true,
            KeyCode::Char('r') => return Effect::Read,
            KeyCode::Char('/') => self.typing = Some((Typing::Filter, self.filter.clone())),
            KeyCode::Char('o') if self.open.is_none() => {
                self.status = (self.status + 1) % STATUSES.len();
                return self.reload_list();
            }
            KeyCode::Char('t') if self.open.is_none() => {
                self.sort = (self.sort + 1) % SORTS.len();
                return self.reload_list();
            }
            KeyCode::Char('a') => return self.act("acknowledge", json!({}), false),
            KeyCode::Char('m') => return self.act("assign", json!(Assign { assignee: self.login.clone() }), true),
            KeyCode::Char('s') => self.begin_typing(Typing::Assignee),
            KeyCode::Char('c') => self.begin_typing(Typing::Comment),
            KeyCode::Char('x') => self.begin_typing(Typing::Cause),
            KeyCode::Char('g') => self.begin_typing(Typing::Merge),
            KeyCode::Char('z') => self.begin_typing(Typing::Mute),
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
                return Effect::Read;
            }
            KeyCode::Tab | KeyCode::Right => self.switch_tab(true),
            KeyCode::BackTab | KeyCode::Left => self.switch_tab(false),
            KeyCode::Down | KeyCode::Char('j') => self.step(1),
            KeyCode::Up | KeyCode::Char('k') => self.step(-1),
            KeyCode::PageDown => self.step(20),
            KeyCode::PageUp => self.step(-20),
            KeyCode::Home => self.step(isize::MIN / 2),
            KeyCode::End => self.step(isize::MAX / 2),
            KeyCode::Enter if self.open.is_none() => {
                if self.row().is_none() {
                    self.step(0);
                }
                if let Some(id) = self.selected.clone() {
                    self.open = Some(Open { id, ..Open::default() });
                    self.scroll = 0;
                    return Effect::Read;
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
            return Effect::Read;
        }
        Effect::Nothing
    }

    /// Returns the incident that an action is for: the open one, else the selected one with the others in its row.
    fn subject(&self) -> Option<Subject> {
        if let Some(open) = &self.open {
            let etag = open.incident.as_ref().map(|incident| text(&incident.etag));
            return Some(Subject { id: open.id.clone(), etag, alike: Vec::new() });
        }
        let id = self.selected.clone()?;
        let row = &self.list[self.row()?];
        let all = ids(row).cloned();
        let alike = all.filter(|other| *other != id).collect();
        Some(Subject { id, etag: None, alike })
    }

    fn begin_typing(&mut self, typing: Typing) {
        self.subject = self.subject();
        if self.subject.is_some() {
            self.typing = Some((typing, String::new()));
        }
    }

    /// Returns an action on the subject, or asks for confirmation if its row has several incidents. With
    /// `is_conditional`, the incident must still have the entity tag that the user saw, if it was fetched in full.
    fn act(&mut self, verb: &'static str, body: Value, is_conditional: bool) -> Effect {
        let Some(subject) = self.subject.take().or_else(|| self.subject()) else { return Effect::Nothing };
        let count = subject.alike.len() + 1;
        let ids = std::iter::once(subject.id).chain(subject.alike).collect();
        let action = Action { ids, verb, body, etag: subject.etag.filter(|_| is_conditional) };
        if count == 1 {
            return Effect::Action(action);
        }
        self.message = format!("{} for all {count} of this row? y: all, n: only the first, Esc: nothing", action.verb);
        self.unconfirmed = Some(action);
        Effect::Nothing
    }

    fn set_status(&mut self, status: IncidentStatus) -> Effect {
        self.act("status", json!(SetStatus { status, why: None }), false)
    }

    fn switch_tab(&mut self, forward: bool) {
        const TABS: [Tab; 4] = [Tab::Timeline, Tab::Entities, Tab::Facts, Tab::Events];
        self.scroll = 0;
        let index = TABS.iter().position(|tab| *tab == self.tab).unwrap_or(0);
        self.tab = TABS[(index + if forward { 1 } else { TABS.len() - 1 }) % TABS.len()];
    }

    /// Moves the selection in the list, or scrolls the open incident.
    fn step(&mut self, by: isize) {
        if self.open.is_some() {
            let to = isize::from(i16::try_from(self.scroll).unwrap_or(i16::MAX)).saturating_add(by);
            self.scroll = u16::try_from(to.clamp(0, isize::from(i16::MAX))).unwrap_or(0);
            return;
        }
        let last = self.list.len().saturating_sub(1);
        let to = self.row().map_or(0, |index| index.saturating_add_signed(by)).min(last);
        self.selected = self.list.get(to).map(|one| one.id.clone());
    }

    fn edit_text(&mut self, typing: Typing, mut typed: String, code: KeyCode) -> Effect {
        match code {
            KeyCode::Esc => {
                self.subject = None;
                return Effect::Nothing;
            }
            KeyCode::Enter => return self.submit_text(typing, typed.trim().to_owned()),
            KeyCode::Backspace => drop(typed.pop()),
            KeyCode::Char(character) if typed.chars().count() < TYPED_MAX => typed.push(character),
            _ => {}
        }
        self.typing = Some((typing, typed));
        Effect::Nothing
    }

    fn submit_text(&mut self, typing: Typing, typed: String) -> Effect {
        match typing {
            Typing::Filter => {
                self.filter = typed;
                self.open = None;
                self.reload_list()
            }
            _ if typed.is_empty() => {
                self.subject = None;
                self.message = "nothing was typed, nothing is done".into();
                Effect::Nothing
            }
            Typing::Assignee => self.act("assign", json!(Assign { assignee: typed }), true),
            Typing::Comment => self.act("comments", json!(Comment { text: typed }), false),
            Typing::Merge => self.merge(&typed),
            Typing::Mute => self.mute(&typed),
            Typing::Cause => {
                self.typing = Some((Typing::Actions { cause: typed }, String::new()));
                Effect::Nothing
            }
            Typing::Actions { cause } => {
                self.act("close", json!(Close { cause: Some(cause), actions: Some(typed), verdict: None }), true)
            }
        }
    }

    /// Merges another incident of the list into this one, given by the beginning of its id.
    fn merge(&mut self, typed: &str) -> Effect {
        let found: Vec<String> = self.list.iter().flat_map(ids).filter(|id| id.starts_with(typed)).cloned().collect();
        match found.len() {
            1 => {
                if let Some(subject) = &mut self.subject {
                    subject.alike.clear();
                }
                self.act("merge", json!(Merge { incidents: found, why: None }), false)
            }
            _ => {
                self.subject = None;
                self.message = format!("{typed} begins no incident of the list, or more than one");
                Effect::Nothing
            }
        }
    }

    /// Mutes the incident. The text is the duration and the reason: `2h a drill`.
    fn mute(&mut self, typed: &str) -> Effect {
        let (span, why) = typed.split_once(char::is_whitespace).unwrap_or((typed, ""));
        match parse_span(span) {
            Ok(span_ms) if !why.trim().is_empty() => {
                let until_ms = now_ms().saturating_add(span_ms);
                self.act("suppress", json!(MuteIncident { until_ms, why: why.trim().to_owned() }), false)
            }
            _ => {
                self.subject = None;
                self.message = "give a duration and a reason, such as: 2h a drill".into();
                Effect::Nothing
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sample::of;
    use proptest::prelude::*;

    fn key(code: KeyCode) -> KeyEvent {
        KeyEvent::new(code, KeyModifiers::NONE)
    }

    fn state() -> State {
        let mut state = State::new("ann".into());
        state.set_list(of(json!({"total": 2, "incidents": [{"id": "i1"}, {"id": "i2"}]})));
        state
    }

    fn press(state: &mut State, keys: &str) -> Effect {
        let mut last = Effect::Nothing;
        for character in keys.chars() {
            last = state.press(key(match character {
                '\n' => KeyCode::Enter,
                '\u{1b}' => KeyCode::Esc,
                other => KeyCode::Char(other),
            }));
        }
        last
    }

    #[test]
    fn the_choice_stays_with_its_incident_when_the_list_moves() {
        let mut state = state();
        press(&mut state, "j");
        assert_eq!(state.row(), Some(1));
        state.set_list(of(json!({"incidents": [{"id": "i3"}, {"id": "i4"}, {"id": "i2"}]})));
        assert_eq!((state.row(), state.selected.as_deref()), (Some(2), Some("i2")));
        state.set_list(of(json!({"incidents": [{"id": "i5"}]})));
        assert_eq!(press(&mut state, "a"), Effect::Nothing);
        assert_eq!(state.selected, None);
        press(&mut state, "j");
        assert_eq!(state.selected.as_deref(), Some("i5"));
    }

    #[test]
    fn what_is_typed_is_for_the_incident_it_was_begun_for() {
        let mut state = state();
        press(&mut state, "jxdrill\n");
        // Meanwhile a colleague closes the chosen incident, and another one comes first.
        state.set_list(of(json!({"incidents": [{"id": "i9"}, {"id": "i1"}]})));
        let close = json!({"cause": "drill", "actions": "none"});
        let expected = Action { ids: vec!["i2".into()], verb: "close", body: close, etag: None };
        assert_eq!(press(&mut state, "none\n"), Effect::Action(expected));
        press(&mut state, "j\n");
        state.open.as_mut().unwrap().incident = Some(of(json!({"etag": "v7"})));
        press(&mut state, "seve");
        state.open.as_mut().unwrap().incident = Some(of(json!({"etag": "v8"})));
        let Effect::Action(Action { etag, .. }) = press(&mut state, "\n") else { panic!("an act") };
        assert_eq!(etag.as_deref(), Some("v7"), "the ETag must be the one from when typing started");
    }

    #[test]
    fn keys_ask_for_acts_on_what_is_chosen_or_open() {
        let act = |id: &str, verb, body, etag: Option<&str>| {
            Effect::Action(Action { ids: vec![id.into()], verb, body, etag: etag.map(str::to_owned) })
        };
        let mut state = state();
        assert_eq!(press(&mut state, "a"), act("i1", "acknowledge", json!({}), None));
        assert_eq!(press(&mut state, "m"), act("i1", "assign", json!({"assignee": "ann"}), None));
        assert_eq!(press(&mut state, "j\n"), Effect::Read);
        state.open.as_mut().unwrap().incident = Some(of(json!({"etag": "v7"})));
        assert_eq!(press(&mut state, "seve\n"), act("i2", "assign", json!({"assignee": "eve"}), Some("v7")));
        assert_eq!(press(&mut state, "cseen q?\n"), act("i2", "comments", json!({"text": "seen q?"}), None));
        let close = json!({"cause": "drill", "actions": "none"});
        assert_eq!(press(&mut state, "xdrill\nnone\n"), act("i2", "close", close, Some("v7")));
        assert_eq!(press(&mut state, "x \n"), Effect::Nothing, "no cause, no closing");
        assert_eq!(press(&mut state, "xdri\u{1b}"), Effect::Nothing, "Esc cancels the input");
        assert_eq!((state.typing.clone(), press(&mut state, "q")), (None, Effect::Quit));
    }

    #[test]
    fn filter_status_and_order_are_in_the_address() {
        let mut state = state();
        press(&mut state, "/a&b\n");
        press(&mut state, "ot");
        assert_eq!(state.list_path(), "/v1/incidents?limit=200&alike=true&status=new&sort=severity&text=a%26b");
        assert_eq!(state.terms(), "new, by severity, with 'a&b'");
        assert_eq!(press(&mut state, "\u{1b}"), Effect::Read);
        assert!(state.filter.is_empty());
    }

    #[test]
    fn an_act_on_a_row_of_several_asks_whether_it_is_for_all() {
        let mut state = state();
        let row = json!({"total": 1, "incidents": [{"id": "i1", "alike": ["i2", "i3"]}, {"id": "i4", "alike": []}]});
        state.set_list(of(row));
        assert_eq!(press(&mut state, "a"), Effect::Nothing);
        assert!(state.message.contains("all 3"), "{}", state.message);
        let Effect::Action(all) = press(&mut state, "y") else { panic!("an act") };
        assert_eq!(all.ids, ["i1", "i2", "i3"]);
        press(&mut state, "a");
        assert!(matches!(press(&mut state, "n"), Effect::Action(one) if one.ids == ["i1"]));
        press(&mut state, "a");
        assert_eq!((press(&mut state, "\u{1b}"), press(&mut state, "y")), (Effect::Nothing, Effect::Nothing));
        assert!(matches!(press(&mut state, "ji"), Effect::Action(one) if one.ids == ["i4"]));
    }

    #[test]
    fn what_one_closed_is_called_closed_and_enter_goes_on_with_the_first() {
        let mut state = state();
        state.record_success(&Action { ids: vec!["i1".into()], verb: "close", body: json!({}), etag: None });
        state.set_list(of(json!({"incidents": [{"id": "i2"}]})));
        assert!(state.message.starts_with("i1 is closed"), "{}", state.message);
        press(&mut state, "t");
        assert_eq!(state.message, "");
        state.selected = None;
        assert_eq!(press(&mut state, "\n"), Effect::Read);
        assert_eq!(state.open.as_ref().map(|open| open.id.as_str()), Some("i2"));
    }

    #[test]
    fn merging_and_muting_say_what_they_need() {
        let mut state = state();
        let Effect::Action(merge) = press(&mut state, "gi2\n") else { panic!("an act") };
        assert_eq!((merge.ids, merge.body), (vec!["i1".to_owned()], json!({"incidents": ["i2"], "why": null})));
        assert_eq!(press(&mut state, "gi\n"), Effect::Nothing, "the prefix is ambiguous");
        let Effect::Action(rest) = press(&mut state, "z2h a drill\n") else { panic!("an act") };
        assert_eq!((rest.verb, &rest.body["why"]), ("suppress", &json!("a drill")));
        assert_eq!(press(&mut state, "z2h\n"), Effect::Nothing);
        assert!(state.message.contains("reason"), "{}", state.message);
    }

    proptest! {
        #[test]
        fn any_keys_leave_a_choice_that_is_there(keys in "[ajkqmscxotrgziydhlen/?\n\u{1b}é ]{0,40}") {
            let mut state = state();
            press(&mut state, &keys);
            state.step(1);
            prop_assert!(state.row().is_some());
            prop_assert!(state.list_path().is_ascii());
        }
    }
}
