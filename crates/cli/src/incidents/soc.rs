//! `holdfast soc`: the incidents, live in the terminal.
//!
//! The API has no change feed for incidents, so the list is polled with `If-None-Match`. `run_event_loop` is the event
//! loop: it passes keys to [`state`], runs the requests that result, and is the only caller of [`render`].

mod list;
mod render;
mod state;

use super::lookup::{around, find};
use crate::connection::{Client, Remote};
use crate::terminal::show::now_ms;
use anyhow::Context;
use clap::Args;
use holdfast_client::Method;
use node::types::Endpoints;
use ratatui::Terminal;
use ratatui::backend::TestBackend;
use ratatui::crossterm::event::{self, Event, KeyEvent, KeyEventKind};
use siem::types::{EventSearch, IncidentList, IncidentView, JobView};
use state::{Action, Effect, Events, Open, State, Tab};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

const REFRESH_INTERVAL: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(5);
/// The time to wait for a key before checking whether the view is quitting.
const KEY_POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The time before and after an incident in which events are searched.
const EVENTS_AROUND_MS: u64 = 3_600_000;
/// The maximum number of events in that search.
const EVENTS_MAX: usize = 200;
/// The number of keys that can wait to be handled.
const KEYS_MAX: usize = 64;
/// The number of rows around the list, for `--once`.
const FRAME_ROWS: u16 = 5;
const ONCE_COLUMNS: u16 = 160;

/// The arguments of `holdfast soc`.
#[derive(Args)]
#[command(after_help = "Press ? in the view for its keys, and q to quit.")]
pub struct Soc {
    #[command(flatten)]
    remote: Remote,
    /// Draw once as plain text, and exit. For pipes and tests.
    #[arg(long)]
    once: bool,
    /// The incident to draw with --once, instead of the list.
    #[arg(long, requires = "once")]
    incident: Option<String>,
}

/// Shows incidents until the user quits.
pub async fn run(soc: &Soc) -> anyhow::Result<()> {
    let client = soc.remote.connect().await?.discover().await;
    let state = State::new(client.me().await?.user.login);
    let client = client.at(&nodes(&client).await?)?.within(TIMEOUT);
    let mut view = View { client, state, cached: (String::new(), None) };
    if soc.once {
        if let Some(id) = &soc.incident {
            let id = find(&view.client, id).await?;
            view.state.open = Some(Open { id, ..Open::default() });
        }
        view.read().await?;
        print!("{}", view.once()?);
        return Ok(());
    }
    let mut terminal = ratatui::try_init().context("standard output is not a terminal: use --once")?;
    let ended = view.live(&mut terminal).await;
    ratatui::restore();
    ended
}

/// Returns the URLs of all nodes, beginning with the region of the connected node, for failover.
async fn nodes(client: &Client) -> anyhow::Result<String> {
    let Endpoints { region, mut regions, .. } = client.read("/v1/endpoints").await?;
    regions.sort_by_key(|one| one.name != region);
    Ok(regions.iter().map(|one| one.api.join(",")).collect::<Vec<_>>().join(" "))
}

struct View {
    client: Client,
    state: State,
    /// The path of the last list, and the entity tag of its response.
    cached: (String, Option<String>),
}

/// The requests that reload the screen: the list at `path`, unless it still has `etag`, and the `open` incident.
struct Refresh {
    client: Client,
    path: String,
    etag: Option<String>,
    open: Option<String>,
    /// Whether to search events around the open incident. Each search is recorded in the audit log.
    events: bool,
}

enum Outcome {
    Read { path: String, found: anyhow::Result<Found> },
    Done { action: Action, done: anyhow::Result<()> },
}

/// The list, unless it has not changed, and the open incident.
struct Found {
    list: Option<(IncidentList, Option<String>)>,
    open: Option<Open>,
}

impl Refresh {
    async fn send(&self) -> anyhow::Result<Found> {
        let list = self.client.if_changed(&self.path, self.etag.as_deref()).await?;
        let open = match &self.open {
            Some(id) => {
                let incident = self.client.read(&format!("/v1/incidents/{id}")).await?;
                let timeline = self.client.read(&format!("/v1/incidents/{id}/timeline")).await?;
                let events = if self.events { Some(self.events_around(&incident).await?) } else { None };
                Some(Open { id: id.clone(), incident: Some(incident), timeline: Some(timeline), events })
            }
            None => None,
        };
        Ok(Found { list, open })
    }

    async fn events_around(&self, incident: &IncidentView) -> anyhow::Result<Events> {
        let Some(search) = around(incident, EVENTS_AROUND_MS, EVENTS_MAX) else {
            return Ok(Events { rows: Vec::new(), notes: vec!["the incident has no entities to search for".into()] });
        };
        let search = EventSearch { wait_ms: Some(TIMEOUT.as_millis() as u64 / 2), ..search };
        let JobView { rows, notes, .. } = self.client.post("/v1/events/search", &search).await?.read()?;
        Ok(Events { rows, notes })
    }
}

/// Applies an action to each of its incidents in order, until one is refused.
async fn send_action(client: &Client, action: &Action) -> anyhow::Result<()> {
    for id in &action.ids {
        let path = format!("/v1/incidents/{id}/{}", action.verb);
        let response = client.if_match(Method::POST, &path, &action.body, action.etag.as_deref());
        with_timeout(client, response).await?;
    }
    Ok(())
}

/// Waits for a response, for at most [`TIMEOUT`].
async fn with_timeout<T>(client: &Client, response: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    match tokio::time::timeout(TIMEOUT, response).await {
        Ok(response) => response,
        Err(elapsed) => Err(anyhow::Error::new(elapsed).context(format!("{} does not respond", client.api()))),
    }
}

impl View {
    /// Draws, and handles keys and responses until the user quits. Requests run in the background, so that a slow node
    /// never blocks the keys.
    async fn live(&mut self, terminal: &mut ratatui::DefaultTerminal) -> anyhow::Result<()> {
        let (sender, mut keys) = mpsc::channel(KEYS_MAX);
        let stop = Arc::new(AtomicBool::new(false));
        let reader = tokio::task::spawn_blocking({
            let stop = Arc::clone(&stop);
            move || read_keys(&sender, &stop)
        });
        let mut requests = JoinSet::new();
        // One refresh runs at a time. If another is wanted meanwhile, `reads_again` starts it afterwards.
        let mut is_reading = false;
        let mut reads_again = false;
        let mut ticks = tokio::time::interval(REFRESH_INTERVAL);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let ended = loop {
            let now_ms = now_ms();
            if let Err(error) = terminal.draw(|frame| render::draw(frame, &self.state, now_ms)) {
                break Err(error.into());
            }
            let effect = tokio::select! {
                biased;
                key = keys.recv() => match key {
                    Some(Some(key)) => self.state.press(key),
                    // The size of the terminal has changed, so it is drawn again.
                    Some(None) => Effect::Nothing,
                    None => break Ok(()),
                },
                Some(outcome) = requests.join_next() => {
                    let is_action = matches!(outcome, Ok(Outcome::Done { .. }));
                    // Anything but a finished action, even a panic, ends the refresh. An action is followed by one.
                    is_reading &= is_action;
                    if let Ok(outcome) = outcome {
                        self.handle(outcome, now_ms);
                    }
                    if is_action || std::mem::take(&mut reads_again) { Effect::Read } else { Effect::Nothing }
                }
                _ = ticks.tick() => Effect::Read,
            };
            match effect {
                Effect::Nothing => {}
                Effect::Quit => break Ok(()),
                Effect::Read if is_reading => reads_again = true,
                Effect::Read => {
                    is_reading = true;
                    let refresh = self.refresh();
                    requests.spawn(async move {
                        let found = with_timeout(&refresh.client, refresh.send()).await;
                        Outcome::Read { path: refresh.path, found }
                    });
                }
                Effect::Action(action) => {
                    let client = self.client.clone();
                    self.state.message = format!("{} …", action.verb);
                    requests.spawn(async move {
                        let done = send_action(&client, &action).await;
                        Outcome::Done { action, done }
                    });
                }
            }
        };
        stop.store(true, Ordering::Release);
        requests.shutdown().await;
        reader.await?;
        ended
    }

    fn refresh(&mut self) -> Refresh {
        let path = self.state.list_path();
        if self.cached.0 != path {
            self.cached = (path.clone(), None);
        }
        let open = self.state.open.as_ref().map(|open| open.id.clone());
        let events =
            self.state.tab == Tab::Events && self.state.open.as_ref().is_some_and(|open| open.events.is_none());
        Refresh { client: self.client.clone(), path, etag: self.cached.1.clone(), open, events }
    }

    /// Handles a result. After a failed request, the old data stays on the screen with its age and the error.
    fn handle(&mut self, outcome: Outcome, now_ms: u64) {
        match outcome {
            Outcome::Read { path, found: Ok(found) } => {
                self.state.updated_ms = now_ms;
                self.state.error = None;
                // The user may have changed the filter or opened another incident meanwhile; such results are dropped.
                if let Some((list, etag)) = found.list.filter(|_| path == self.state.list_path()) {
                    self.state.set_list(list);
                    self.cached.1 = etag;
                }
                if let Some(read) = found.open
                    && let Some(open) = self.state.open.as_mut().filter(|open| open.id == read.id)
                {
                    let events = read.events.or(open.events.take());
                    *open = Open { events, ..read };
                }
            }
            Outcome::Read { found: Err(error), .. } => {
                self.state.error = Some(format!("{error:#}"));
            }
            Outcome::Done { action, done } => match done {
                Ok(()) => self.state.record_success(&action),
                Err(error) => self.state.message = format!("{}: {error:#}", action.verb),
            },
        }
    }

    /// Fetches the view once.
    async fn read(&mut self) -> anyhow::Result<()> {
        let refresh = self.refresh();
        let found = with_timeout(&refresh.client, refresh.send()).await?;
        self.handle(Outcome::Read { path: refresh.path, found: Ok(found) }, now_ms());
        Ok(())
    }

    /// Returns the view as plain text.
    fn once(&self) -> anyhow::Result<String> {
        let shown = self.state.list.len().max(40);
        let rows = u16::try_from(shown).unwrap_or(u16::MAX).saturating_add(FRAME_ROWS);
        let mut terminal = Terminal::new(TestBackend::new(ONCE_COLUMNS, rows))?;
        let now_ms = now_ms();
        terminal.draw(|frame| render::draw(frame, &self.state, now_ms))?;
        let cells = &terminal.backend().buffer().content;
        let lines = cells.chunks(usize::from(ONCE_COLUMNS)).map(|row| {
            let line: String = row.iter().map(|cell| cell.symbol()).collect();
            line.trim_end().to_owned()
        });
        Ok(lines.collect::<Vec<String>>().join("\n") + "\n")
    }
}

/// Reads keys on a thread that may block. Sends `None` if the size of the terminal has changed.
fn read_keys(keys: &mpsc::Sender<Option<KeyEvent>>, stop: &AtomicBool) {
    while !stop.load(Ordering::Acquire) {
        match event::poll(KEY_POLL_INTERVAL) {
            Ok(true) => {}
            Ok(false) => continue,
            Err(_) => return,
        }
        let sent = match event::read() {
            Ok(Event::Key(key)) if key.kind != KeyEventKind::Release => keys.blocking_send(Some(key)),
            Ok(Event::Resize(..)) => keys.blocking_send(None),
            Ok(_) => Ok(()),
            Err(_) => return,
        };
        if sent.is_err() {
            return;
        }
    }
}
