//! Notifies external receivers about stored records. One node of the region does this for each sink, and sends pages
//! separately from everything else.
//!
//! Reads the change log of alerts, incidents and notifications. A notification has the same key at every attempt, so
//! receivers can recognise duplicates. The stored position moves only after all notifications before it were accepted,
//! postponed or rejected, and that is stored. So none is lost.

use super::page::{self, Call, Outcome};
use super::queue::{Item, Lane, Queue, Source, WAITING_MAX};
use super::rejected::{self, RejectedNotification, letters};
use crate::incidents::cache::Cache;
use crate::incidents::change_log::{self, ChangeLogEntry, PLACE, STORED_EVERY};
use crate::incidents::tickets::stored::{self, ticket_heard};
use api::ApiResult;
use async_trait::async_trait;
use detection::Alert;
use incidents::{Change, Input};
use machine::command::{Row, Select, Transact};
use machine::control::platform::{self, ONLY};
use model::codec::{decode, encode};
use model::{FieldState, TenantId, Value, VersionVector};
use pipeline::sink::{Notice, Refused, Sink, Topic};
use replica::Node;
use replica::audit_log::record::draft;
use replica::leases::handle::{LeaseHandle, LeaseLost, LeasedTask};
use replica::platform::transact;
use replica::problems::internal;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// The key prefix of rows for postponed notifications. The notification's key follows.
const WAITING: &[u8] = b"w";
/// The format version of such a row.
const WAITING_VERSION: u8 = 1;
/// The maximum time between two checks.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// The age of the oldest records that a new sink is notified about.
const LOOK_BACK_MS: u64 = 3_600_000;

/// The leased task that sends one lane of a sink's notifications.
pub struct Outbox {
    sink: Arc<dyn Sink>,
    lane: Lane,
    cache: Arc<Cache>,
}

/// The stored row of a postponed notification: format version, source, and the time since which it waits.
type Waiting = (u8, Source, u64);

impl Outbox {
    /// Returns the leased tasks of a sink: one for pages, which wait for nothing else, and one for the rest.
    pub fn lanes(sink: &Arc<dyn Sink>, cache: &Arc<Cache>) -> [Self; 2] {
        [Lane::Calls, Lane::Rest].map(|lane| Self { sink: Arc::clone(sink), lane, cache: Arc::clone(cache) })
    }

    fn wants(&self, notice: &Notice) -> bool {
        self.sends(notice) && self.sink.wants(notice)
    }

    /// Returns whether this lane sends a notification, if the sink wants it.
    fn sends(&self, notice: &Notice) -> bool {
        (notice.topic == Topic::Page) == (self.lane == Lane::Calls)
    }
}

#[async_trait]
impl LeasedTask for Outbox {
    fn task(&self) -> String {
        match self.lane {
            Lane::Calls => format!("sink/{}/calls", self.sink.name()),
            Lane::Rest => format!("sink/{}", self.sink.name()),
        }
    }

    async fn work(&self, lease: LeaseHandle) -> LeaseLost {
        let Err(lost) = NotificationSender::take_over(lease, self).await;
        lost
    }
}

/// Returns the keys of a sink's postponed notifications, and the time since which each waits.
pub(crate) fn waiting(node: &Node, sink: &str) -> io::Result<Vec<(String, u64)>> {
    let mut found = Vec::new();
    for task in [format!("sink/{sink}/calls"), format!("sink/{sink}")] {
        for (key, row) in node.home().machine.task_rows(&task, WAITING)? {
            if let Ok((WAITING_VERSION, _, since_ms)) = decode::<Waiting>(&row) {
                found.push((String::from_utf8_lossy(&key[WAITING.len()..]).into_owned(), since_ms));
            }
        }
    }
    Ok(found)
}

/// The state of a running outbox.
struct NotificationSender<'a> {
    lease: LeaseHandle,
    outbox: &'a Outbox,
    queue: Queue,
    /// The position in the change log up to which entries were read.
    place: u64,
    /// The position that was stored last.
    stored: u64,
    /// The time of the oldest change to notify about, in milliseconds since 1970.
    since_ms: u64,
    /// Whether there were notifications for this sink since the last stored position.
    has_told: bool,
    /// Rows to be stored together with the position, like `writes` and `inputs`.
    rows: BTreeMap<Vec<u8>, Option<Vec<u8>>>,
    /// The keys of postponed notifications that have a row.
    put_off: BTreeSet<String>,
    writes: Vec<Transact>,
    inputs: Vec<Input>,
    /// The version of the records when rejected notifications were last checked.
    letters_at: Option<VersionVector>,
}

impl<'a> NotificationSender<'a> {
    async fn take_over(lease: LeaseHandle, outbox: &'a Outbox) -> Result<std::convert::Infallible, LeaseLost> {
        let stored = change_log::place(&lease, PLACE).await;
        let now_ms = lease.node.now_ms();
        let mut teller = Self {
            outbox,
            queue: Queue::new(outbox.lane),
            place: stored.unwrap_or(0),
            stored: stored.unwrap_or(0),
            since_ms: if stored.is_some() { 0 } else { now_ms.saturating_sub(LOOK_BACK_MS) },
            has_told: false,
            rows: BTreeMap::new(),
            put_off: BTreeSet::new(),
            writes: Vec::new(),
            inputs: Vec::new(),
            letters_at: None,
            lease,
        };
        while let Err(error) = teller.restore().await {
            tracing::error!(%error, "the postponed notifications cannot be read");
            tokio::time::sleep(LOOK_EVERY).await;
        }
        loop {
            teller.turn().await?;
        }
    }

    /// Loads the postponed notifications.
    async fn restore(&mut self) -> ApiResult<()> {
        let rows = self.lease.rows(WAITING).map_err(|error| internal("a task's state cannot be read", &error))?;
        for (key, value) in rows {
            let Ok((WAITING_VERSION, source, since_ms)) = decode::<Waiting>(&value) else {
                tracing::error!(key = %String::from_utf8_lossy(&key), "a postponed notification cannot be decoded");
                continue;
            };
            match notice_of(&self.outbox.cache, &source).await? {
                Some(notice) => {
                    self.put_off.insert(notice.key.clone());
                    self.queue.restore(Item::new(source, notice, since_ms));
                }
                None => drop(self.rows.insert(key, None)),
            }
        }
        Ok(())
    }

    async fn turn(&mut self) -> Result<(), LeaseLost> {
        let node = Arc::clone(&self.lease.node);
        let mut is_idle = true;
        if self.queue.has_room() {
            match self.read_on().await {
                Ok(has_read) => is_idle = !has_read,
                // The position does not move, so the records are read again later.
                Err(problem) => tracing::error!(%problem, task = self.lease.task(), "new notifications cannot be read"),
            }
        }
        let items = self.queue.next(node.now_ms());
        if !items.is_empty() {
            is_idle = false;
            self.tell(items).await;
        }
        self.store().await?;
        if is_idle {
            let left = self.queue.next_ms().map(|at_ms| at_ms.saturating_sub(node.now_ms()).max(1));
            let left = left.map_or(Duration::MAX, Duration::from_millis).min(node.world.until_beat(LOOK_EVERY));
            change_log::more(&node, left).await;
        }
        Ok(())
    }

    /// Reads new change log entries, and rejected notifications that an operator wants sent again. Returns whether
    /// there were new entries.
    async fn read_on(&mut self) -> ApiResult<bool> {
        let node = Arc::clone(&self.lease.node);
        // Read before the records, which are therefore at least as new.
        let vector = node.home().machine.vector(node.cluster.partition(TenantId::PLATFORM));
        if self.letters_at.as_ref() != Some(&vector) {
            let sink = self.outbox.sink.name();
            let ours = |letter: &RejectedNotification| letter.is_asked_for && letter.region == node.region.id;
            for letter in letters(&node, Some(sink))?.into_iter().filter(ours) {
                // The sink's filter does not count, since an operator has asked for the notification.
                if let Some(notice) =
                    notice_of(&self.outbox.cache, &letter.source).await?.filter(|one| self.outbox.sends(one))
                {
                    self.queue.push(Item::new(letter.source, notice, node.now_ms()));
                }
            }
            self.letters_at = Some(vector);
        }
        let read = change_log::after(&node, self.place);
        let (wrote, end) = read.map_err(|error| internal("the change log cannot be read", &error))?;
        let mut items = Vec::new();
        // Pages are stored as notifications, so other records need not be converted into some.
        let may_be_of_lane = |one: &&ChangeLogEntry| self.outbox.lane == Lane::Rest || one.table == platform::NOTICES;
        for one in wrote.iter().filter(may_be_of_lane).filter(|one| one.at_ms >= self.since_ms) {
            if let Some(notice) = notice(&self.outbox.cache, one).await?.filter(|notice| self.outbox.wants(notice)) {
                let source = Source { table: one.table, key: one.key.clone() };
                items.push(Item::new(source, notice, node.now_ms()));
            }
        }
        self.has_told |= !items.is_empty();
        items.into_iter().for_each(|item| self.queue.push(item));
        let has_read = end != self.place;
        self.place = end;
        Ok(has_read)
    }

    /// Sends notifications in order until one is not accepted.
    async fn tell(&mut self, items: Vec<Item>) {
        let node = Arc::clone(&self.lease.node);
        let mut wanted = Vec::with_capacity(items.len());
        for item in items {
            match self.unwanted(&item).await {
                None => wanted.push(item),
                Some(why) => self.withdrawn(&node, &item, &why),
            }
        }
        if wanted.is_empty() {
            return;
        }
        let notices: Vec<Notice> = wanted.iter().map(|item| item.notice.clone()).collect();
        let bundled = page::bundled(&notices).filter(|_| self.outbox.lane == Lane::Calls && notices.len() > 1);
        if let Some(bundled) = bundled {
            return self.tell_bundled(&node, wanted, &bundled).await;
        }
        let (taken, outcome) = self.outbox.sink.deliver(&notices).await;
        let mut rest = wanted.split_off(taken.min(wanted.len()));
        if !wanted.is_empty() {
            self.queue.took();
        }
        wanted.iter().for_each(|item| self.taken(&node, item));
        let Err(refused) = outcome else { return self.queue.put_back(rest) };
        if rest.is_empty() {
            return;
        }
        let item = rest.remove(0);
        self.queue.put_back(rest);
        match refused {
            Refused::Never(reason) => self.refused(&node, item.because(reason)),
            refused => self.later(&node, vec![item], &refused),
        }
    }

    /// Sends several pages to the same contact as one. The sink's response counts for each of them.
    async fn tell_bundled(&mut self, node: &Node, items: Vec<Item>, bundled: &Notice) {
        let (taken, outcome) = self.outbox.sink.deliver(std::slice::from_ref(bundled)).await;
        match outcome {
            _ if taken > 0 => {
                self.queue.took();
                items.iter().for_each(|item| self.taken(node, item));
            }
            Ok(()) => self.queue.put_back(items),
            Err(Refused::Never(reason)) => {
                items.into_iter().for_each(|item| self.refused(node, item.because(reason.clone())));
            }
            Err(refused) => self.later(node, items, &refused),
        }
    }

    /// Postpones notifications that the sink does not accept now. If only these are affected, the others are sent
    /// meanwhile.
    fn later(&mut self, node: &Node, items: Vec<Item>, refused: &Refused) {
        let Some((wait, reason)) = refused.wait() else { return };
        let is_aside = matches!(refused, Refused::Aside(_));
        if is_aside {
            self.queue.took()
        } else {
            self.queue.rest(wait, node.now_ms())
        }
        for item in items {
            self.count("later");
            tracing::warn!(sink = self.outbox.sink.name(), key = item.notice.key, reason, "a notification waits");
            self.keep(&item);
            let given_up = self.queue.later(item, reason.to_owned(), node.now_ms());
            let beyond = || if is_aside { self.queue.oldest_beyond(WAITING_MAX - 1) } else { None };
            if let Some(given_up) = given_up.or_else(beyond) {
                let reason = format!("given up: {}", given_up.reason);
                self.refused(node, given_up.because(reason));
            }
        }
    }

    async fn unwanted(&self, item: &Item) -> Option<String> {
        if item.notice.topic != Topic::Page || !self.outbox.sink.calls_people() {
            return None;
        }
        // If the incidents cannot be read, people are paged: one page too many is better than one too few.
        let others = self.queue.iter().map(|other| &other.notice);
        self.outbox.cache.look(|engine| page::unwanted(engine, &item.notice, others)).await.ok().flatten()
    }

    fn count(&self, what: &str) {
        self.lease.node.metrics.notices.with_label_values(&[self.outbox.sink.name(), what]).inc();
    }

    fn taken(&mut self, node: &Node, item: &Item) {
        self.count("taken");
        self.forget(&item.notice.key);
        self.called(node, &item.notice, Outcome::Taken, "taken");
        self.heard(node, &item.notice, None);
        self.without_letter(node, &item.notice);
    }

    fn withdrawn(&mut self, node: &Node, item: &Item, why: &str) {
        self.count("withdrawn");
        self.forget(&item.notice.key);
        self.called(node, &item.notice, Outcome::Withdrawn, "withdrawn");
        self.inputs.extend(page::not_told(&item.notice, why));
        self.without_letter(node, &item.notice);
    }

    fn refused(&mut self, node: &Node, item: Item) {
        let sink = self.outbox.sink.name();
        match rejected::refused(node, sink, &item) {
            Ok(writes) => self.writes.extend(writes),
            Err(problem) => {
                // The notification is sent again, rejected again and then stored. Its row makes the next leaseholder do
                // the same.
                tracing::error!(%problem, key = item.notice.key, "a rejected notification cannot be stored yet");
                self.keep(&item);
                return self.queue.hold(item, node.now_ms());
            }
        }
        tracing::error!(sink, key = item.notice.key, reason = item.reason, "a notification was rejected permanently");
        self.count("refused");
        self.forget(&item.notice.key);
        self.called(node, &item.notice, Outcome::Refused, "refused");
        if item.notice.topic == Topic::Page && self.outbox.sink.calls_people() {
            self.inputs.extend(page::not_told(&item.notice, &format!("{sink}: {}", item.reason)));
        }
        self.heard(node, &item.notice, Some(item.reason));
    }

    /// Deletes the record of a rejected notification that is now accepted or no longer wanted. For a ticket, this
    /// includes the records of earlier revisions.
    fn without_letter(&mut self, node: &Node, notice: &Notice) {
        let sink = self.outbox.sink.name();
        let told = stored::told(&notice.key);
        let ticket = notice.key.rsplit_once('/').filter(|_| told.is_some());
        let prefix = ticket.map_or(notice.key.as_str(), |(ticket, _)| ticket);
        let is_done = |letter: &RejectedNotification| match (told, stored::told(&letter.key)) {
            (Some((_, told)), Some((_, refused))) => refused <= told,
            _ => letter.key == notice.key,
        };
        let found = node
            .json_records::<RejectedNotification>(platform::REFUSED, &RejectedNotification::record_key(sink, prefix));
        let letters = found.unwrap_or_default().into_iter().map(|(_, _, letter)| letter);
        for letter in letters.filter(is_done) {
            let draft = draft(node, audit::Action::NoticeUpdate, String::new());
            self.writes.push(transact(vec![RejectedNotification::delete(sink, &letter.key)], draft));
        }
    }

    /// Stores that a notification waits, so that the position in the change log may move past it.
    fn keep(&mut self, item: &Item) {
        if self.put_off.insert(item.notice.key.clone()) {
            let row = encode(&(WAITING_VERSION, item.source.clone(), item.since_ms));
            self.rows.insert(row_of(&item.notice.key), Some(row));
        }
    }

    fn forget(&mut self, key: &str) {
        if self.put_off.remove(key) {
            self.rows.insert(row_of(key), None);
        }
    }

    /// Stores the outcome of a page. Does nothing for other notifications.
    fn called(&mut self, node: &Node, notice: &Notice, outcome: Outcome, what: &str) {
        if notice.topic != Topic::Page || !self.outbox.sink.calls_people() {
            return;
        }
        node.metrics.pages.with_label_values(&[what]).inc();
        if let Ok(operation) = Call::put(notice, self.outbox.sink.name(), outcome, node.now_ms()) {
            self.writes.push(transact(vec![operation], draft(node, audit::Action::EscalationStep, String::new())));
        }
    }

    /// Stores the sink's response in the ticket that the notification is about, if any.
    fn heard(&mut self, node: &Node, notice: &Notice, refused: Option<String>) {
        if notice.topic == Topic::Ticket {
            let draft = draft(node, audit::Action::TicketUpdate, notice.key.clone());
            self.writes.extend(ticket_heard(node, self.outbox.sink.name(), notice, refused, &draft));
        }
    }

    /// Stores pending changes, and the position if all new notifications were sent or postponed.
    async fn store(&mut self) -> Result<(), LeaseLost> {
        let is_far = self.place >= self.stored + STORED_EVERY;
        let is_further = self.queue.is_read() && (self.has_told || is_far) && self.place != self.stored;
        if !is_further && self.rows.is_empty() && self.writes.is_empty() && self.inputs.is_empty() {
            return Ok(());
        }
        if self.queue.is_read() {
            self.rows.insert(PLACE.to_vec(), Some(encode(&self.place)));
            (self.stored, self.has_told) = (self.place, false);
        }
        let rows: Vec<Row> = std::mem::take(&mut self.rows).into_iter().collect();
        let (writes, inputs) = (std::mem::take(&mut self.writes), std::mem::take(&mut self.inputs));
        if inputs.is_empty() {
            return self.lease.report(rows, writes).await;
        }
        let draft = draft(&self.lease.node, audit::Action::IncidentUpdate, String::new());
        while !self
            .outbox
            .cache
            .report(&mut self.lease, rows.clone(), writes.clone(), &inputs, &draft, |_| true)
            .await?
        {
            tokio::time::sleep(LOOK_EVERY).await;
        }
        Ok(())
    }
}

fn row_of(key: &str) -> Vec<u8> {
    [WAITING, key.as_bytes()].concat()
}

/// Returns the notification about a change log entry, if there is one.
async fn notice(cache: &Cache, wrote: &ChangeLogEntry) -> ApiResult<Option<Notice>> {
    match wrote.text(ONLY) {
        Some(json) => made(cache, &Source { table: wrote.table, key: wrote.key.clone() }, json).await,
        None => Ok(None),
    }
}

/// Returns the notification about a stored record, if there is one.
async fn notice_of(cache: &Cache, source: &Source) -> ApiResult<Option<Notice>> {
    let found = cache.node.platform_records(source.table, &Select::Key(source.key.clone()))?;
    let field = found.records.first().and_then(|(_, record)| record.fields.get(&ONLY)).map(FieldState::value);
    match field {
        Some(Value::Text(json)) => made(cache, source, &json).await,
        _ => Ok(None),
    }
}

/// Converts a record into a notification. Logs and skips records that cannot be decoded, since retrying is useless.
async fn made(cache: &Cache, source: &Source, json: &str) -> ApiResult<Option<Notice>> {
    let node = &*cache.node;
    let unreadable = |error: &dyn std::fmt::Display| {
        tracing::error!(%error, key = source.key, "a record to notify about cannot be decoded");
    };
    match source.table {
        platform::ALERTS => {
            let alert = serde_json::from_str::<Alert>(json).inspect_err(|error| unreadable(error));
            Ok(alert.ok().map(|alert| Notice::of_alert(&alert)))
        }
        platform::INCIDENTS => {
            let Ok(change) = Change::decode(json.as_bytes()).inspect_err(|error| unreadable(error)) else {
                return Ok(None);
            };
            let mut state = cache.state.lock().await;
            let Some(incident) = state.refresh_with(node, change.incident)?.get(change.incident) else {
                return Ok(None);
            };
            let entry = incident.history.iter().find(|entry| entry.id == change.id());
            Ok(entry.map(|entry| Notice::of_incident(incident, entry)))
        }
        platform::NOTICES => {
            let notice = serde_json::from_str(json).inspect_err(|error| unreadable(error));
            // A stored notification about access names people by their logins.
            Ok(notice.ok().map(|notice: Notice| match notice.topic {
                Topic::Access => Notice { to: node.email_addresses(&notice.to), ..notice },
                _ => notice,
            }))
        }
        _ => Ok(None),
    }
}
