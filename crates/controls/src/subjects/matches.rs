//! The latest search of a request and the decisions about its matches, as the register stores them.
//!
//! Invariant: a search replaces only its own result; it never changes which records people have added or removed.

use crate::types::{MatchState, SubjectAct};
use api::ApiResult;
use api::problem::Problem;
use machine::control::ControlState;
use machine::control::follow_up::{Fingerprints, KeysByTable, ResidualData, contains_key, insert_key, iter_keys};
use model::register::{EntryContent, RegisterEntry};
use model::{TableId, TenantId};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use store::retention::search::{PersonSearch, PersonSearchResult, terms};
use store::types::{MatchPlace, MatchReason};
use tokio::time::Instant;

/// The field of the entry. It has the key of the hashes, so no route shows it.
const FIELD: &str = "search";

/// The searches that wait on this node for their step to be sent again, by tenant and request.
pub(super) type Searches = Mutex<BTreeMap<(TenantId, String), Running>>;

pub(super) struct Running {
    /// The step, and the version of the request that it changes.
    pub step: (SubjectAct, u64),
    pub matches: Matches,
    pub search: PersonSearch,
    pub paused: Instant,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Match {
    pub table: TableId,
    pub key: String,
    pub field: String,
    pub place: MatchPlace,
    pub reason: MatchReason,
    pub state: MatchState,
    pub exists: bool,
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Matches {
    pub person: Fingerprints,
    pub searched_ms: u64,
    /// The records that people have added and removed. A search changes neither.
    pub added: KeysByTable,
    pub removed: KeysByTable,
    /// The keys that the request has erased. Other records may still refer to them.
    pub erased: KeysByTable,
    pub found: Vec<Match>,
    pub remains: Vec<ResidualData>,
    pub unsearched: BTreeSet<String>,
}

impl Matches {
    pub fn of(request: &RegisterEntry) -> Self {
        let added = || serde_json::from_str(request.field("records")).unwrap_or_default();
        serde_json::from_str(request.field(FIELD)).unwrap_or_else(|_| Self { added: added(), ..Self::default() })
    }

    /// Returns a request's content with these matches.
    pub fn stored_in(&self, request: &RegisterEntry) -> EntryContent {
        let mut content = request.content.clone();
        content.fields.insert("records".into(), serde_json::json!(self.included()).to_string());
        content.fields.remove(FIELD);
        if self.person.has_values || !self.removed.is_empty() {
            content.fields.insert(FIELD.into(), serde_json::to_string(self).expect("map keys are table ids"));
        }
        content
    }

    pub fn id(&self, one: &Match) -> String {
        format!("{:010x}", terms::name_hash(&self.person, one.table, &one.key) >> 88)
    }

    pub fn included(&self) -> KeysByTable {
        let mut all = self.added.clone();
        for one in self.found.iter().filter(|one| one.state == MatchState::Included) {
            insert_key(&mut all, one.table, &one.key);
        }
        all
    }

    /// Returns the included keys in all copies and restores of their tables too, dropped or not.
    pub fn covered(&self, control: &ControlState, tenant: TenantId) -> KeysByTable {
        let included = self.included();
        let mut all = KeysByTable::new();
        let source =
            |table: &TableId| control.table_sources.get(&(tenant, *table)).map(|of| of.table).filter(|of| of < table);
        for (table, key) in iter_keys(&included) {
            for related in control.related_tables(tenant, table) {
                // A copy that was made after the search follows the decision about its source.
                let mut lineage =
                    std::iter::successors(Some(related), source).take_while(|of| !contains_key(&included, *of, key));
                if !lineage.any(|of| contains_key(&self.removed, of, key)) {
                    insert_key(&mut all, related, key);
                }
            }
        }
        all
    }

    /// Returns the records from which a search starts.
    pub fn seeds(&self) -> KeysByTable {
        let mut all = self.added.clone();
        for (table, key) in iter_keys(&self.erased).filter(|(table, key)| !contains_key(&self.removed, *table, key)) {
            insert_key(&mut all, table, key);
        }
        all
    }

    /// Records an erasure. A record that gets one of its keys later is another one, about which nobody has decided.
    pub fn note_erased(&mut self) {
        for (table, keys) in self.included() {
            self.erased.entry(table).or_default().extend(keys);
        }
        self.added.clear();
    }

    pub fn decide(&mut self, table: TableId, key: &str, is_added: bool) {
        let (to, from) =
            if is_added { (&mut self.added, &mut self.removed) } else { (&mut self.removed, &mut self.added) };
        insert_key(to, table, key);
        from.entry(table).or_default().remove(key);
        from.retain(|_, keys| !keys.is_empty());
    }

    /// Replaces the result. Removed matches stay listed, so that they can be added again.
    pub fn take(&mut self, PersonSearchResult { hits, remains, unsearched, .. }: PersonSearchResult) {
        self.found.retain(|one| contains_key(&self.removed, one.table, &one.key));
        self.found.iter_mut().for_each(|one| one.state = MatchState::Removed);
        for ((table, key), hit) in hits {
            let exists = hit.exists;
            let seen = hit.evidence;
            let is_reused = seen.reason == MatchReason::Named && seen.field == "key" && exists;
            let is_open = (seen.is_doubtful || is_reused) && !contains_key(&self.added, table, &key);
            let state = if is_open { MatchState::Undecided } else { MatchState::Included };
            self.found.push(Match {
                table,
                key,
                field: seen.field,
                place: seen.place,
                reason: seen.reason,
                state,
                exists,
            });
        }
        self.remains = remains;
        self.unsearched = unsearched;
    }

    pub fn undecided(&self) -> usize {
        self.found.iter().filter(|one| one.state == MatchState::Undecided).count()
    }

    pub fn require_searched(&self) -> ApiResult<()> {
        let Some(place) = self.unsearched.first() else { return Ok(()) };
        Err(Problem::conflict(format!("the search has left out {place}; repeat `holdfast subjects find`")))
    }

    /// Refuses a step whose result would look complete, and not be.
    pub fn require_complete(&self) -> ApiResult<()> {
        self.require_searched()?;
        match self.undecided() {
            0 => Ok(()),
            count => Err(Problem::conflict(format!(
                "{count} matches are undecided: `holdfast subjects find` lists them, and `add` or `remove` decides; \
                 an exact match in a field of `holdfast registers put identifiers TABLE fields=...` needs none"
            ))),
        }
    }
}
