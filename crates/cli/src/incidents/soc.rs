//! `holdfast soc`: the incidents, live in the terminal.
//!
//! The API has no change feed for incidents, so the list is polled with `If-None-Match`. `run_event_loop` is the event
//! loop: it passes keys to [`state`], runs the requests that result, and is the only caller of [`render`].

mod list;
mod render;
mod state;

use super::lookup::{resolve_incident_id, surrounding_search};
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
use state::{IncidentAction, KeyEffect, OpenIncident, SocState, SurroundingEvents, Tab};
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
pub struct SocArgs {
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
pub async fn run(soc: &SocArgs) -> anyhow::Result<()> {
    let client = soc.remote.connect().await?.discover().await;
    let state = SocState::new(client.me().await?.user.login);
    let client = client.with_nodes(&node_urls(&client).await?)?.with_timeout(TIMEOUT);
    let mut app = SocApp { client, state, cached_path_and_etag: (String::new(), None) };
    if soc.once {
        if let Some(id) = &soc.incident {
            let id = resolve_incident_id(&app.client, id).await?;
            app.state.open = Some(OpenIncident { id, ..OpenIncident::default() });
        }
        app.refresh_once().await?;
        print!("{}", app.render_text()?);
        return Ok(());
    }
    let mut terminal = ratatui::try_init().context("standard output is not a terminal: use --once")?;
    let exit = app.run_event_loop(&mut terminal).await;
    ratatui::restore();
    exit
}

/// Returns the URLs of all nodes, beginning with the region of the connected node, for failover.
async fn node_urls(client: &Client) -> anyhow::Result<String> {
    let Endpoints { region, mut regions, .. } = client.read("/v1/endpoints").await?;
    regions.sort_by_key(|other| other.name != region);
    Ok(regions.iter().map(|other| other.api.join(",")).collect::<Vec<_>>().join(" "))
}

struct SocApp {
    client: Client,
    state: SocState,
    /// The path of the last list, and the entity tag of its response.
    cached_path_and_etag: (String, Option<String>),
}

/// The requests that reload the screen: the list at `path`, unless it still has `etag`, and the incident `open_id`.
struct RefreshRequest {
    client: Client,
    path: String,
    etag: Option<String>,
    open_id: Option<String>,
    /// Whether to search events around the open incident. Each search is recorded in the audit log.
    searches_events: bool,
}

enum RequestResult {
    Refresh { path: String, result: anyhow::Result<RefreshData> },
    Action { action: IncidentAction, result: anyhow::Result<()> },
}

/// The list, unless it has not changed, and the open incident.
struct RefreshData {
    list: Option<(IncidentList, Option<String>)>,
    open: Option<OpenIncident>,
}

impl RefreshRequest {
    async fn send(&self) -> anyhow::Result<RefreshData> {
        let list = self.client.get_if_changed(&self.path, self.etag.as_deref()).await?;
        let open = match &self.open_id {
            Some(id) => {
                let incident = self.client.read(&format!("/v1/incidents/{id}")).await?;
                let timeline = self.client.read(&format!("/v1/incidents/{id}/timeline")).await?;
                let events = if self.searches_events { Some(self.events_around(&incident).await?) } else { None };
                Some(OpenIncident { id: id.clone(), incident: Some(incident), timeline: Some(timeline), events })
            }
            None => None,
        };
        Ok(RefreshData { list, open })
    }

    async fn events_around(&self, incident: &IncidentView) -> anyhow::Result<SurroundingEvents> {
        let Some(search) = surrounding_search(incident, EVENTS_AROUND_MS, EVENTS_MAX) else {
            return Ok(SurroundingEvents {
                rows: Vec::new(),
                notes: vec!["the incident has no entities to search for".into()],
            });
        };
        let search = EventSearch { wait_ms: Some(TIMEOUT.as_millis() as u64 / 2), ..search };
        let JobView { rows, notes, .. } = self.client.post("/v1/events/search", &search).await?.parse()?;
        Ok(SurroundingEvents { rows, notes })
    }
}

/// Applies an action to each of its incidents in order, until one is refused.
async fn send_action(client: &Client, action: &IncidentAction) -> anyhow::Result<()> {
    for id in &action.ids {
        let path = format!("/v1/incidents/{id}/{}", action.verb);
        let response = client.send_if_match(Method::POST, &path, &action.body, action.etag.as_deref());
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

impl SocApp {
    /// Draws, and handles keys and responses until the user quits. Requests run in the background, so that a slow node
    /// never blocks the keys.
    async fn run_event_loop(&mut self, terminal: &mut ratatui::DefaultTerminal) -> anyhow::Result<()> {
        let (sender, mut keys) = mpsc::channel(KEYS_MAX);
        let stop = Arc::new(AtomicBool::new(false));
        let reader = tokio::task::spawn_blocking({
            let stop = Arc::clone(&stop);
            move || read_keys(&sender, &stop)
        });
        let mut requests = JoinSet::new();
        // One refresh runs at a time. If another is wanted meanwhile, `refreshes_again` starts it afterwards.
        let mut is_refreshing = false;
        let mut refreshes_again = false;
        let mut ticks = tokio::time::interval(REFRESH_INTERVAL);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let exit = loop {
            let now_ms = now_ms();
            if let Err(error) = terminal.draw(|frame| render::draw(frame, &self.state, now_ms)) {
                break Err(error.into());
            }
            let effect = tokio::select! {
                biased;
                key = keys.recv() => match key {
                    Some(Some(key)) => self.state.handle_key(key),
                    // The size of the terminal has changed, so it is drawn again.
                    Some(None) => KeyEffect::Nothing,
                    None => break Ok(()),
                },
                Some(outcome) = requests.join_next() => {
                    let is_action = matches!(outcome, Ok(RequestResult::Action { .. }));
                    // Any result other than a finished action, even a panic, ends the running refresh. A finished
                    // action triggers a new refresh.
                    is_refreshing &= is_action;
                    if let Ok(outcome) = outcome {
                        self.handle_result(outcome, now_ms);
                    }
                    if is_action || std::mem::take(&mut refreshes_again) { KeyEffect::Refresh } else { KeyEffect::Nothing }
                }
                _ = ticks.tick() => KeyEffect::Refresh,
            };
            match effect {
                KeyEffect::Nothing => {}
                KeyEffect::Quit => break Ok(()),
                KeyEffect::Refresh if is_refreshing => refreshes_again = true,
                KeyEffect::Refresh => {
                    is_refreshing = true;
                    let refresh = self.new_refresh();
                    requests.spawn(async move {
                        let result = with_timeout(&refresh.client, refresh.send()).await;
                        RequestResult::Refresh { path: refresh.path, result }
                    });
                }
                KeyEffect::Action(action) => {
                    let client = self.client.clone();
                    self.state.message = format!("{} …", action.verb);
                    requests.spawn(async move {
                        let result = send_action(&client, &action).await;
                        RequestResult::Action { action, result }
                    });
                }
            }
        };
        stop.store(true, Ordering::Release);
        requests.shutdown().await;
        reader.await?;
        exit
    }

    fn new_refresh(&mut self) -> RefreshRequest {
        let path = self.state.list_path();
        if self.cached_path_and_etag.0 != path {
            self.cached_path_and_etag = (path.clone(), None);
        }
        let open_id = self.state.open.as_ref().map(|open_id| open_id.id.clone());
        let searches_events =
            self.state.tab == Tab::Events && self.state.open.as_ref().is_some_and(|open_id| open_id.events.is_none());
        RefreshRequest {
            client: self.client.clone(),
            path,
            etag: self.cached_path_and_etag.1.clone(),
            open_id,
            searches_events,
        }
    }

    /// Handles a result. After a failed request, the old data stays on the screen with its age and the error.
    fn handle_result(&mut self, outcome: RequestResult, now_ms: u64) {
        match outcome {
            RequestResult::Refresh { path, result: Ok(data) } => {
                self.state.updated_ms = now_ms;
                self.state.error = None;
                // The user may have changed the filter or opened another incident meanwhile; such results are dropped.
                if let Some((list, etag)) = data.list.filter(|_| path == self.state.list_path()) {
                    self.state.set_list(list);
                    self.cached_path_and_etag.1 = etag;
                }
                if let Some(fetched) = data.open
                    && let Some(open) = self.state.open.as_mut().filter(|open| open.id == fetched.id)
                {
                    let events = fetched.events.or(open.events.take());
                    *open = OpenIncident { events, ..fetched };
                }
            }
            RequestResult::Refresh { result: Err(error), .. } => {
                self.state.error = Some(format!("{error:#}"));
            }
            RequestResult::Action { action, result } => match result {
                Ok(()) => self.state.record_success(&action),
                Err(error) => self.state.message = format!("{}: {error:#}", action.verb),
            },
        }
    }

    /// Fetches the view once.
    async fn refresh_once(&mut self) -> anyhow::Result<()> {
        let refresh = self.new_refresh();
        let data = with_timeout(&refresh.client, refresh.send()).await?;
        self.handle_result(RequestResult::Refresh { path: refresh.path, result: Ok(data) }, now_ms());
        Ok(())
    }

    /// Returns the view as plain text.
    fn render_text(&self) -> anyhow::Result<String> {
        let row_count = self.state.list.len().max(40);
        let rows = u16::try_from(row_count).unwrap_or(u16::MAX).saturating_add(FRAME_ROWS);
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
