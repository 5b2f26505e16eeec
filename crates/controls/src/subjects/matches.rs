//! The latest search of a request and the decisions about its matches, as the register stores them.
//!
//! Invariant: a search replaces only its own result; it never changes which records people have added or removed.

use crate::types::{MatchState, SubjectStepInput};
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
const SEARCH_FIELD: &str = "search";

/// The searches that wait on this node for their step to be sent again, by tenant and request.
pub(super) type PausedSearches = Mutex<BTreeMap<(TenantId, String), PausedSearch>>;

pub(super) struct PausedSearch {
    /// The step, and the version of the request that it changes.
    pub step: (SubjectStepInput, u64),
    pub matches: RequestMatches,
    pub search: PersonSearch,
    pub paused_at: Instant,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct RecordMatch {
    pub table: TableId,
    pub key: String,
    pub field: String,
    pub place: MatchPlace,
    pub reason: MatchReason,
    pub state: MatchState,
    pub exists: bool,
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct RequestMatches {
    pub person: Fingerprints,
    pub searched_ms: u64,
    /// The records that people have added and removed. A search changes neither.
    pub added: KeysByTable,
    pub removed: KeysByTable,
    /// The keys that the request has erased. Other records may still refer to them.
    pub erased: KeysByTable,
    pub found: Vec<RecordMatch>,
    pub remains: Vec<ResidualData>,
    pub unsearched: BTreeSet<String>,
}

impl RequestMatches {
    pub fn from_request(request: &RegisterEntry) -> Self {
        let added = || serde_json::from_str(request.field("records")).unwrap_or_default();
        serde_json::from_str(request.field(SEARCH_FIELD)).unwrap_or_else(|_| Self { added: added(), ..Self::default() })
    }

    /// Returns a request's content with these matches.
    pub fn to_content(&self, request: &RegisterEntry) -> EntryContent {
        let mut content = request.content.clone();
        content.fields.insert("records".into(), serde_json::json!(self.included_keys()).to_string());
        content.fields.remove(SEARCH_FIELD);
        if self.person.has_values || !self.removed.is_empty() {
            content.fields.insert(SEARCH_FIELD.into(), serde_json::to_string(self).expect("map keys are table ids"));
        }
        content
    }

    pub fn match_id(&self, record_match: &RecordMatch) -> String {
        format!("{:010x}", terms::name_hash(&self.person, record_match.table, &record_match.key) >> 88)
    }

    pub fn included_keys(&self) -> KeysByTable {
        let mut result = self.added.clone();
        for record_match in self.found.iter().filter(|record_match| record_match.state == MatchState::Included) {
            insert_key(&mut result, record_match.table, &record_match.key);
        }
        result
    }

    /// Returns the included keys in all copies and restores of their tables too, dropped or not.
    pub fn covered_keys(&self, control: &ControlState, tenant: TenantId) -> KeysByTable {
        let included = self.included_keys();
        let mut result = KeysByTable::new();
        let source = |table: &TableId| {
            control.table_sources.get(&(tenant, *table)).map(|origin| origin.table).filter(|origin| origin < table)
        };
        for (table, key) in iter_keys(&included) {
            for related in control.related_tables(tenant, table) {
                // A copy that was made after the search follows the decision about its source.
                let mut lineage = std::iter::successors(Some(related), source)
                    .take_while(|origin| !contains_key(&included, *origin, key));
                if !lineage.any(|origin| contains_key(&self.removed, origin, key)) {
                    insert_key(&mut result, related, key);
                }
            }
        }
        result
    }

    /// Returns the records from which a search starts.
    pub fn seed_keys(&self) -> KeysByTable {
        let mut result = self.added.clone();
        for (table, key) in iter_keys(&self.erased).filter(|(table, key)| !contains_key(&self.removed, *table, key)) {
            insert_key(&mut result, table, key);
        }
        result
    }

    /// Records an erasure. A record that later reuses an erased key is treated as a new record that needs its own
    /// decision.
    pub fn mark_erased(&mut self) {
        for (table, keys) in self.included_keys() {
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
    pub fn replace_result(&mut self, PersonSearchResult { hits, remains, unsearched, .. }: PersonSearchResult) {
        self.found.retain(|record_match| contains_key(&self.removed, record_match.table, &record_match.key));
        self.found.iter_mut().for_each(|record_match| record_match.state = MatchState::Removed);
        for ((table, key), hit) in hits {
            let exists = hit.exists;
            let evidence = hit.evidence;
            let is_reused = evidence.reason == MatchReason::Named && evidence.field == "key" && exists;
            let is_undecided = (evidence.is_doubtful || is_reused) && !contains_key(&self.added, table, &key);
            let state = if is_undecided { MatchState::Undecided } else { MatchState::Included };
            self.found.push(RecordMatch {
                table,
                key,
                field: evidence.field,
                place: evidence.place,
                reason: evidence.reason,
                state,
                exists,
            });
        }
        self.remains = remains;
        self.unsearched = unsearched;
    }

    pub fn undecided_count(&self) -> usize {
        self.found.iter().filter(|record_match| record_match.state == MatchState::Undecided).count()
    }

    pub fn require_searched(&self) -> ApiResult<()> {
        let Some(location) = self.unsearched.first() else { return Ok(()) };
        Err(Problem::conflict(format!("the search has left out {location}; repeat `holdfast subjects find`")))
    }

    /// Refuses a step whose result would look complete, and not be.
    pub fn require_complete(&self) -> ApiResult<()> {
        self.require_searched()?;
        match self.undecided_count() {
            0 => Ok(()),
            count => Err(Problem::conflict(format!(
                "{count} matches are undecided: `holdfast subjects find` lists them, and `add` or `remove` decides; \
                 an exact match in a field of `holdfast registers put identifiers TABLE fields=...` needs none"
            ))),
        }
    }
}
