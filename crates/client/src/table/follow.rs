//! Changes of a table as they happen.

use super::record::Record;
use crate::answer::Answer;
use crate::cluster::Cluster;
use crate::error::Error;
use crate::request::Request;
use serde::Deserialize;
use std::collections::{HashSet, VecDeque};
use std::time::Duration;

/// The time for which a node waits for changes, and the time within which it must answer.
const LONG_POLL_WAIT: Duration = Duration::from_secs(10);
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(15);
/// The time after which a follower says that no node answers.
const GIVE_UP_AFTER: Duration = Duration::from_secs(60);
/// The number of changes that are recognised if they come again.
const SEEN_IDS_MAX: usize = 10_000;

/// A change. `record` is as it was when the change was delivered; `None` if it had been deleted.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[non_exhaustive]
pub struct Change {
    /// The id, the same in every region.
    pub id: String,
    /// The key of the record.
    pub key: String,
    /// The region that made the change.
    pub region: String,
    /// The time of the change, in Unix milliseconds.
    pub changed_ms: u64,
    /// The names of the fields that were written; none if the record was deleted.
    pub changed: Vec<String>,
    /// The record.
    pub record: Option<Record>,
    /// With a filter: false if the change has taken the record out of it.
    pub matches: Option<bool>,
    /// With images: the record just before the change.
    pub old: Option<Record>,
    /// With images: the record just after the change.
    pub new: Option<Record>,
    /// Whether the region cannot show the record as it was: there are no images, and `matches` is about `record`.
    #[serde(default)]
    pub images_missing: bool,
    /// With [`Changes::restrictions`]: whether a restriction has begun or ended; `None` for a write.
    pub restricted: Option<bool>,
}

#[derive(Deserialize)]
struct ChangePage {
    changes: VecDeque<Change>,
    #[serde(default)]
    stale: bool,
}

/// The changes after a position. It goes on in another region if this one is lost.
#[derive(Debug)]
pub struct Changes {
    cluster: Cluster,
    table: String,
    request: Request,
    page: VecDeque<Change>,
    /// The position before the page, and after it.
    page_start: String,
    page_end: String,
    seen_ids: HashSet<String>,
    /// The known ids, the oldest first.
    seen_order: VecDeque<String>,
    is_stale: bool,
}

impl Changes {
    pub(super) fn new(cluster: Cluster, table: &str, position: String) -> Self {
        let mut request =
            Request::get(format!("{table}/changes")).query("wait", LONG_POLL_WAIT.as_secs()).within(GIVE_UP_AFTER);
        request.attempt_timeout = Some(ATTEMPT_TIMEOUT);
        let page = VecDeque::new();
        let seen_ids = HashSet::new();
        let seen_order = VecDeque::new();
        Self {
            cluster,
            table: table.to_owned(),
            request,
            page,
            page_start: position.clone(),
            page_end: position,
            seen_ids,
            seen_order,
            is_stale: false,
        }
    }

    /// Keeps to the changes of records that match a filter before or after them. The table needs `history_days`.
    #[must_use]
    pub fn filter(self, filter: &str) -> Self {
        Self { request: self.request.query("filter", filter), ..self }
    }

    /// Gives each change the record just before and after it. The table needs `history_days`.
    #[must_use]
    pub fn images(self) -> Self {
        Self { request: self.request.query("images", true), ..self }
    }

    /// Adds the beginning of a data subject's restriction, which looks like a deletion, and its end, with the record.
    #[must_use]
    pub fn restrictions(self) -> Self {
        Self { request: self.request.query("restrictions", true), ..self }
    }

    /// Says whether the caller keeps a copy of the records. [`Changes::next`] then fails with
    /// [`crate::Kind::ChangesGone`] or [`crate::Kind::Behind`] where that copy would become wrong.
    #[must_use]
    pub fn live(self, is_live: bool) -> Self {
        Self { request: self.request.query("live", is_live), ..self }
    }

    /// Waits for the next change. After an error it can be called again, and misses nothing.
    ///
    /// # Errors
    /// As [`Cluster::send`]. The type `changes-gone` means that the records have to be read again: the changes are not kept
    /// any more, another table has the name, or a [live](Changes::live) copy has become wrong.
    pub async fn next(&mut self) -> Result<Change, Error> {
        loop {
            if let Some(change) = self.next_or_idle().await? {
                return Ok(change);
            }
        }
    }

    /// Like [`Changes::next`], but returns `None` after a response without a new change, which a quiet table gives every
    /// ten seconds. Store [`Changes::position`] then too: it moves on with the tenant's other tables.
    ///
    /// # Errors
    /// As [`Changes::next`].
    pub async fn next_or_idle(&mut self) -> Result<Option<Change>, Error> {
        if self.page.is_empty() {
            self.read_page().await?;
        }
        while let Some(change) = self.page.pop_front() {
            if self.mark_seen(&change.id) {
                return Ok(Some(change));
            }
        }
        Ok(None)
    }

    async fn read_page(&mut self) -> Result<(), Error> {
        self.page_start.clone_from(&self.page_end);
        let answer = self.cluster.send(self.request.clone().header("holdfast-session", &self.page_start)).await?;
        let ChangePage { mut changes, stale } = answer.json()?;
        let records = changes.iter_mut().flat_map(|change| [&mut change.record, &mut change.old, &mut change.new]);
        let records = records.flatten().collect();
        self.cluster.decode_records(&self.table, records).await?;
        self.page_end = position_after(&answer)?;
        self.page = changes;
        if stale && !std::mem::replace(&mut self.is_stale, true) {
            tracing::warn!("a copy of the followed records may be wrong from here on: list them again");
        }
        Ok(())
    }

    /// Returns whether a feed without [`Changes::live`] has gone on where a live one would have failed.
    pub const fn is_stale(&self) -> bool {
        self.is_stale
    }

    /// Returns the position from which a later [`super::Table::follow`] has all changes that this one has not returned.
    /// It may repeat some, with the same ids.
    pub fn position(&self) -> &str {
        if self.page.is_empty() { &self.page_end } else { &self.page_start }
    }

    fn mark_seen(&mut self, id: &str) -> bool {
        if !self.seen_ids.insert(id.to_owned()) {
            return false;
        }
        self.seen_order.push_back(id.to_owned());
        if self.seen_order.len() > SEEN_IDS_MAX
            && let Some(oldest) = self.seen_order.pop_front()
        {
            self.seen_ids.remove(&oldest);
        }
        true
    }
}

/// Returns the position after an answer.
pub(super) fn position_after(answer: &Answer) -> Result<String, Error> {
    let header = answer.header("holdfast-session").map(str::to_owned);
    header.ok_or_else(|| Error::Unreadable("it has no Holdfast-Session".into()))
}
