//! The input and the result of a search, as they pass between regions.

use crate::types::{MatchPlace, MatchReason};
use machine::control::follow_up::{Fingerprints, KeysByTable, ResidualData};
use model::{TableId, TenantId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The number of new matches after which a search gives up.
pub const MATCHES_MAX: usize = 5_000;

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct SearchCriteria {
    pub tenant: TenantId,
    pub person: Fingerprints,
    /// The person's records and recordings so far.
    pub known: KeysByTable,
    /// The hashes of the names of the recordings to which those refer.
    pub linked_names: BTreeSet<u128>,
    /// The records that are not the person's.
    pub spared: KeysByTable,
    /// The time after which data is reported as later, and not followed, in Unix milliseconds.
    pub until_ms: u64,
}

/// One reason to take a record for the person's. The strongest sorts first.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct MatchEvidence {
    pub is_later: bool,
    /// Whether the record may well be somebody else's, so that a person has to decide.
    pub is_doubtful: bool,
    pub reason: MatchReason,
    pub place: MatchPlace,
    pub at_ms: u64,
    pub field: String,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PersonMatch {
    pub evidence: MatchEvidence,
    /// Whether any evidence is in a present record.
    pub exists: bool,
    /// Whether any evidence is later.
    pub has_later: bool,
    /// The key that a recording has as its subject, if that is the evidence.
    pub(super) subject: Option<String>,
}

#[derive(Default, Serialize, Deserialize)]
pub struct PersonSearchResult {
    pub hits: BTreeMap<(TableId, String), PersonMatch>,
    /// The matches outside tables and buckets, which no erasure removes.
    pub remains: Vec<ResidualData>,
    /// The places that could not be searched, each with the reason.
    pub unsearched: BTreeSet<String>,
    pub(super) linked_names: BTreeSet<u128>,
    /// Whether any recording is a copy, so that found ones have to be followed too.
    pub(super) has_copies: bool,
    /// The keys of the person's records that records of unrelated tables have too.
    pub(super) ambiguous_keys: BTreeSet<String>,
}

impl PersonSearchResult {
    pub(super) fn add(&mut self, record: (TableId, String), new: PersonMatch) {
        let existing = self.hits.entry(record).or_insert_with(|| new.clone());
        existing.exists = existing.exists || new.exists;
        existing.has_later = existing.has_later || new.has_later;
        if new.evidence < existing.evidence {
            existing.evidence = new.evidence;
            existing.subject = new.subject;
        }
    }

    pub(super) fn merge(&mut self, page: Self) {
        page.hits.into_iter().for_each(|(record, hit)| self.add(record, hit));
        page.remains.into_iter().for_each(|remains| remains.merge_into(&mut self.remains));
        self.unsearched.extend(page.unsearched);
        self.has_copies |= page.has_copies;
        self.linked_names.extend(page.linked_names);
        self.ambiguous_keys.extend(page.ambiguous_keys);
    }
}
