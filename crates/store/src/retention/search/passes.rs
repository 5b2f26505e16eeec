//! Runs a search in passes. Each pass reads all regions, and another follows as long as new records of the person turn
//! up, because other records may refer to them.
//!
//! Invariant: a region or table that could not be read is listed in `unsearched`, so the result never looks complete.

use super::result::{MATCHES_MAX, PersonSearchResult, SearchCriteria};
use super::scan::{ScanForPerson, SearchCursor};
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
const ATTEMPTS_PER_NODE: usize = 3;
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// A search between two of its pages. It runs only while [`PersonSearch::advance`] does.
pub struct PersonSearch {
    criteria: SearchCriteria,
    /// The rest of this pass.
    pending: VecDeque<(RegionId, SearchCursor)>,
    /// The index of the node to call among those of its region.
    node_index: usize,
    /// The number of failed calls since the last page.
    failures: usize,
    unreached: BTreeSet<RegionId>,
    result: PersonSearchResult,
    /// The remains that the first pass has counted, once it is over.
    remains: Option<Vec<ResidualData>>,
}

impl PersonSearch {
    /// Starts with the `known` records of a person, and excludes the `spared` ones.
    pub fn new(
        node: &Node,
        tenant: &Tenant,
        person: Fingerprints,
        (known, spared): (KeysByTable, KeysByTable),
        until_ms: u64,
    ) -> Self {
        let criteria =
            SearchCriteria { tenant: tenant.id, person, known, linked_names: BTreeSet::new(), spared, until_ms };
        let (pending, unreached, result) = Default::default();
        let mut search = Self { criteria, pending, node_index: 0, failures: 0, unreached, result, remains: None };
        search.plan_pass(node, tenant);
        search
    }

    fn plan_pass(&mut self, node: &Node, tenant: &Tenant) {
        assert!(self.pending.is_empty(), "a pass starts before the last one has ended");
        let control = node.control();
        let has_values = self.criteria.person.has_values;
        let regions = control.topology.cluster.regions.iter().map(|region| region.id);
        for region in regions.filter(|id| control.topology.has_hosted(tenant, *id) && !self.unreached.contains(id)) {
            let rows = |place| tenant.allows_region(region).then_some(SearchCursor::Rows(place, Vec::new()));
            let first_page = |place: &Place| match place {
                Place::AuditValues => Some(SearchCursor::Audit(GroupId::new(0), 0)),
                Place::Records => rows(MatchPlace::Record),
                Place::Versions => rows(MatchPlace::Version).filter(|_| has_values),
                Place::Conflicts => rows(MatchPlace::Conflict).filter(|_| has_values),
                Place::Events => (has_values && self.remains.is_none()).then_some(SearchCursor::Events(0)),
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
            let mut pages: Vec<SearchCursor> = Place::ALL.iter().filter_map(first_page).collect();
            // The log comes first: a recording that it has and the rows lack is then gone, and not new.
            pages.sort_by_key(|cursor| !matches!(cursor, SearchCursor::Audit(..)));
            self.pending.extend(pages.into_iter().map(|cursor| (region, cursor)));
            for table in control.all_tables(tenant.id).filter(|table| has_values || table.is_bucket()) {
                if control.gap(region, tenant.id, table.id).is_some()
                    && !control.is_destroyed(DiscardedData::Table(tenant.id, table.id))
                {
                    let region = node.region_name(region);
                    self.result
                        .unsearched
                        .insert(format!("{} in region {region}: it is not back after a loss", table.name));
                }
            }
        }
    }

    /// Searches for about `budget`. Returns the result once the search has finished; it must not be used after that.
    pub async fn advance(
        &mut self,
        topic: &Retention,
        tenant: &Tenant,
        budget: Duration,
    ) -> Option<PersonSearchResult> {
        let node = &*topic.node;
        let deadline = Instant::now() + budget;
        while Instant::now() < deadline {
            if self.result.hits.len() > MATCHES_MAX + iter_keys(&self.criteria.known).count() {
                self.result.unsearched.insert(format!("the rest: more than {MATCHES_MAX} records match"));
                return Some(self.finish(topic, tenant));
            }
            match self.pending.pop_front() {
                Some((region, cursor)) => self.fetch_page(node, region, cursor).await,
                None if self.expand_known(node) => {
                    let PersonSearchResult { remains, unsearched, .. } = std::mem::take(&mut self.result);
                    self.remains.get_or_insert(remains);
                    self.result.unsearched = unsearched;
                    self.plan_pass(node, tenant);
                }
                None => return Some(self.finish(topic, tenant)),
            }
        }
        None
    }

    async fn fetch_page(&mut self, node: &Node, region: RegionId, cursor: SearchCursor) {
        assert!(!self.unreached.contains(&region), "a region that was given up is searched again");
        let nodes = node.candidate_nodes(region, node.tenant_group_id(self.criteria.tenant));
        if self.failures >= ATTEMPTS_PER_NODE * nodes.len() {
            self.result
                .unsearched
                .insert(format!("region {}: no node that has the data responds", node.region_name(region)));
            self.pending.retain(|(pending_region, _)| *pending_region != region);
            self.unreached.insert(region);
            self.failures = 0;
            return;
        }
        let last_table = node.control().all_tables(self.criteria.tenant).map(|table| table.id).max();
        let scan = ScanForPerson { criteria: self.criteria.clone(), last_table, cursor };
        let next = if let Ok((page, next)) = node.call(nodes[self.node_index % nodes.len()], &scan).await {
            self.result.merge(page);
            self.failures = 0;
            next
        } else {
            self.node_index += 1;
            self.failures += 1;
            if self.failures.is_multiple_of(nodes.len()) {
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
            Some(scan.cursor)
        };
        if let Some(next) = next {
            self.pending.push_front((region, next));
        }
    }

    /// Adds the records of this pass to the known ones. Returns whether another pass can find more.
    fn expand_known(&mut self, node: &Node) -> bool {
        let control = node.control();
        let tenant = self.criteria.tenant;
        let mut has_new = !self.result.linked_names.is_subset(&self.criteria.linked_names);
        self.criteria.linked_names.append(&mut self.result.linked_names);
        for ((table, key), hit) in &self.result.hits {
            if !hit.evidence.is_later
                && !hit.evidence.is_doubtful
                && (self.result.has_copies || !control.is_bucket(tenant, *table))
            {
                has_new |= insert_key(&mut self.criteria.known, *table, key);
            }
        }
        has_new && !node.home_group().machine.has_defect(defects::REFERENCES_UNFOLLOWED)
    }

    fn finish(&mut self, topic: &Retention, tenant: &Tenant) -> PersonSearchResult {
        let mut result = std::mem::take(&mut self.result);
        result.remains = self.remains.take().unwrap_or(result.remains);
        for hit in result.hits.values_mut() {
            // The subject 17 may be the contact 17, and not the person's call 17.
            hit.evidence.is_doubtful |= hit.subject.as_ref().is_some_and(|key| result.ambiguous_keys.contains(key));
        }
        if self.criteria.person.has_values {
            match topic.consumers.search_alerts(tenant, &self.criteria.person) {
                Ok(remains) => result.remains.extend(remains),
                Err(problem) => drop(result.unsearched.insert(format!("alerts: {problem}"))),
            }
        }
        result
    }
}
