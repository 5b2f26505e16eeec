//! Runs a search in passes. Each pass reads all regions, and another follows as long as new records of the person turn
//! up, because other records may refer to them.
//!
//! Invariant: a region or table that could not be read is listed in `unsearched`, so the result never looks complete.

use super::found::{Found, MATCHES_MAX, Sought};
use super::scan::{Cursor, Scan};
use crate::defects;
use crate::retention::Retention;
use crate::types::MatchPlace;
use machine::control::destroy::DiscardedData;
use machine::control::follow_up::{Fingerprints, KeysByTable, ResidualData, insert_key, iter_keys};
use machine::inventory::Place;
use model::{GroupId, RegionId, Tenant};
use replica::Node;
use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;
use tokio::time::Instant;

/// The number of times that each node of a region is tried for a page.
const ROUNDS: usize = 3;
const ROUND_PAUSE: Duration = Duration::from_secs(1);

/// A search between two of its pages. It runs only while [`Search::advance`] does.
pub struct Search {
    sought: Sought,
    /// The rest of this pass.
    pending: VecDeque<(RegionId, Cursor)>,
    /// The index of the node to call among those of its region.
    node: usize,
    /// The number of failed calls since the last page.
    failures: usize,
    unreached: BTreeSet<RegionId>,
    found: Found,
    /// The remains that the first pass has counted, once it is over.
    remains: Option<Vec<ResidualData>>,
}

impl Search {
    /// Starts with the `known` records of a person, and excludes the `spared` ones.
    pub fn new(
        node: &Node,
        owner: &Tenant,
        person: Fingerprints,
        (known, spared): (KeysByTable, KeysByTable),
        until_ms: u64,
    ) -> Self {
        let sought = Sought { tenant: owner.id, person, known, linked: BTreeSet::new(), spared, until_ms };
        let (pending, unreached, found) = Default::default();
        let mut search = Self { sought, pending, node: 0, failures: 0, unreached, found, remains: None };
        search.plan(node, owner);
        search
    }

    fn plan(&mut self, node: &Node, owner: &Tenant) {
        let control = node.control();
        let has_values = self.sought.person.has_values;
        let regions = control.topology.cluster.regions.iter().map(|region| region.id);
        for region in regions.filter(|id| control.topology.has_hosted(owner, *id) && !self.unreached.contains(id)) {
            let rows = |place| owner.allows_region(region).then_some(Cursor::Rows(place, Vec::new()));
            let first_page = |place: &Place| match place {
                Place::AuditValues => Some(Cursor::Audit(GroupId::new(0), 0)),
                Place::Records => rows(MatchPlace::Record),
                Place::Versions => rows(MatchPlace::Version).filter(|_| has_values),
                Place::Conflicts => rows(MatchPlace::Conflict).filter(|_| has_values),
                Place::Events => (has_values && self.remains.is_none()).then_some(Cursor::Events(0)),
                // They are read with the records, with the audit values, and at the end.
                Place::Copies | Place::Recordings | Place::AuditEntries | Place::Alerts | Place::SavedSearches => None,
                Place::Changes
                | Place::Responses
                | Place::Indexes
                | Place::Counters
                | Place::Buffers
                | Place::DeadLetters
                | Place::Accounts
                | Place::Objects
                | Place::Backups => {
                    assert!(!place.obligations().search.is_enforced(), "the inventory promises a search of {place:?}");
                    None
                }
            };
            let mut pages: Vec<Cursor> = Place::ALL.iter().filter_map(first_page).collect();
            // The log comes first: a recording that it has and the rows lack is then gone, and not new.
            pages.sort_by_key(|cursor| !matches!(cursor, Cursor::Audit(..)));
            self.pending.extend(pages.into_iter().map(|cursor| (region, cursor)));
            for table in control.all_tables(owner.id).filter(|table| has_values || table.is_bucket()) {
                if control.gap(region, owner.id, table.id).is_some()
                    && !control.is_destroyed(DiscardedData::Table(owner.id, table.id))
                {
                    let region = node.region_name(region);
                    self.found
                        .unsearched
                        .insert(format!("{} in region {region}: it is not back after a loss", table.name));
                }
            }
        }
    }

    /// Searches for about `budget`. Returns the result once the search has finished; it must not be used after that.
    pub async fn advance(&mut self, topic: &Retention, owner: &Tenant, time: Duration) -> Option<Found> {
        let node = &*topic.node;
        let until = Instant::now() + time;
        while Instant::now() < until {
            if self.found.hits.len() > MATCHES_MAX + iter_keys(&self.sought.known).count() {
                self.found.unsearched.insert(format!("the rest: more than {MATCHES_MAX} records match"));
                return Some(self.end(topic, owner));
            }
            match self.pending.pop_front() {
                Some((region, cursor)) => self.ask(node, region, cursor).await,
                None if self.follow(node) => {
                    let Found { remains, unsearched, .. } = std::mem::take(&mut self.found);
                    self.remains.get_or_insert(remains);
                    self.found.unsearched = unsearched;
                    self.plan(node, owner);
                }
                None => return Some(self.end(topic, owner)),
            }
        }
        None
    }

    async fn ask(&mut self, node: &Node, region: RegionId, cursor: Cursor) {
        let nodes = node.candidate_nodes(region, node.tenant_group_id(self.sought.tenant));
        if self.failures >= ROUNDS * nodes.len() {
            self.found
                .unsearched
                .insert(format!("region {}: no node that has the data responds", node.region_name(region)));
            self.pending.retain(|(of, _)| *of != region);
            self.unreached.insert(region);
            self.failures = 0;
            return;
        }
        let last_table = node.control().all_tables(self.sought.tenant).map(|table| table.id).max();
        let scan = Scan { sought: self.sought.clone(), last_table, cursor };
        let next = if let Ok((page, next)) = node.call(nodes[self.node % nodes.len()], &scan).await {
            self.found.merge(page);
            self.failures = 0;
            next
        } else {
            self.node += 1;
            self.failures += 1;
            if self.failures.is_multiple_of(nodes.len()) {
                tokio::time::sleep(ROUND_PAUSE).await;
            }
            Some(scan.cursor)
        };
        if let Some(next) = next {
            self.pending.push_front((region, next));
        }
    }

    /// Adds the records of this pass to the known ones. Returns whether another pass can find more.
    fn follow(&mut self, node: &Node) -> bool {
        let control = node.control();
        let tenant = self.sought.tenant;
        let mut is_new = !self.found.linked.is_subset(&self.sought.linked);
        self.sought.linked.append(&mut self.found.linked);
        for ((table, key), hit) in &self.found.hits {
            if !hit.evidence.is_later
                && !hit.evidence.is_doubtful
                && (self.found.has_copies || !control.is_bucket(tenant, *table))
            {
                is_new |= insert_key(&mut self.sought.known, *table, key);
            }
        }
        is_new && !node.home_group().machine.has_defect(defects::REFERENCES_UNFOLLOWED)
    }

    fn end(&mut self, topic: &Retention, owner: &Tenant) -> Found {
        let mut found = std::mem::take(&mut self.found);
        found.remains = self.remains.take().unwrap_or(found.remains);
        for hit in found.hits.values_mut() {
            // The subject 17 may be the contact 17, and not the person's call 17.
            hit.evidence.is_doubtful |= hit.subject.as_ref().is_some_and(|key| found.namesakes.contains(key));
        }
        if self.sought.person.has_values {
            match topic.consumers.search_alerts(owner, &self.sought.person) {
                Ok(remains) => found.remains.extend(remains),
                Err(problem) => drop(found.unsearched.insert(format!("alerts: {problem}"))),
            }
        }
        found
    }
}
