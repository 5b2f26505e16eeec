//! Validates a request to erase, and divides it into the keys of records and the recordings to look for.
//!
//! Invariant: a plan's follow-up contains names and subjects only as keyed hashes.

use crate::retention::search::terms;
use crate::retention::{RecordingSelector, buckets};
use crate::types::NewErasure;
use api::ApiResult;
use api::problem::{Problem, Violation};
use machine::control::ControlState;
use machine::control::destroy::DiscardedData;
use machine::control::follow_up::{ErasureFollowUp, Fingerprints, KeysByTable, insert_key};
use model::{TableId, Tenant, TenantId, limit};
use std::collections::{BTreeMap, BTreeSet};

/// The highest number of keys, names, ids and subjects of one erasure.
const RECORDS_MAX: usize = 1_000;
/// The size limit of the name of a recording, and here of an id or a subject, in bytes.
const NAME_BYTES_MAX: usize = 1_024;

/// The validated content of an erasure that is about to start.
pub struct ErasurePlan {
    pub(super) records: KeysByTable,
    /// The search in each bucket; `None` if the request is not about recordings.
    pub(super) recordings: Option<BTreeMap<TableId, RecordingSelector>>,
    pub(super) follow_up: ErasureFollowUp,
}

impl ErasurePlan {
    /// Plans the erasure of the records and recordings that a search has found.
    pub fn from_keys(control: &ControlState, tenant: &Tenant, keys: KeysByTable, follow_up: ErasureFollowUp) -> Self {
        let has_locks =
            |id| control.is_bucket(tenant.id, id) && !control.is_destroyed(DiscardedData::Table(tenant.id, id));
        let (buckets, records): (KeysByTable, KeysByTable) = keys.into_iter().partition(|(id, _)| has_locks(*id));
        let selectors = buckets
            .into_iter()
            .map(|(id, versions)| (id, RecordingSelector { versions, ..RecordingSelector::default() }));
        Self {
            records,
            recordings: Some(BTreeMap::from_iter(selectors)).filter(|by_bucket| !by_bucket.is_empty()),
            follow_up,
        }
    }

    /// Adds each key to the copies and restores of its table. An unfinished copy would get the record after its
    /// erasure, so it is skipped, and the certificate names it instead.
    pub(super) fn add_copies(&mut self, control: &ControlState, tenant: TenantId) {
        let requested = self.records.clone();
        let erasure_count =
            |table, key: &str| control.table_erasures(tenant, table).filter(|erasure| erasure.2.contains(key)).count();
        for table in control.all_tables(tenant) {
            let Some(keys) = requested.get(&table.id) else { continue };
            for copy in control.derived_tables(tenant, table) {
                if control.running_copies(tenant).any(|(unfinished, _)| unfinished.id == copy.id) {
                    continue;
                }
                // A key that was erased only in the copy may be somebody else's there by now.
                for key in keys.iter().filter(|key| erasure_count(copy.id, key) <= erasure_count(table.id, key)) {
                    insert_key(&mut self.records, copy.id, key);
                }
            }
        }
    }
}

/// Returns the hashes of the names and subjects, by which the recordings are found again after a restore.
fn recording_fingerprints(node: &replica::Node, selectors: &BTreeMap<TableId, RecordingSelector>) -> Fingerprints {
    let person = terms::new_fingerprints(&*node.world.entropy);
    let mut hashes = BTreeSet::new();
    for (bucket, selectors) in selectors {
        hashes.extend(selectors.names.iter().map(|name| terms::name_hash(&person, *bucket, name)));
        hashes.extend(selectors.subjects.iter().map(|subject| terms::subject_hash(&person, subject)));
    }
    Fingerprints { hashes, ..person }
}

#[derive(Default)]
struct ErasureParser {
    violations: Vec<Violation>,
    count: usize,
}

impl ErasureParser {
    fn reject(&mut self, path: String, message: String) {
        self.violations.push(Violation { at: path, message });
    }

    /// Validates, deduplicates and counts the items of a list. `item_name` describes an item in an error.
    fn parse_items(&mut self, path: &str, items: Vec<String>, item_name: &str, bytes_max: usize) -> BTreeSet<String> {
        for (index, _) in items.iter().enumerate().filter(|(_, item)| !(1..=bytes_max).contains(&item.len())) {
            self.reject(format!("{path}[{index}]"), format!("{item_name} has 1 to {bytes_max} bytes"));
        }
        let items = BTreeSet::from_iter(items);
        self.count += items.len();
        items
    }
}

/// Converts names of tables and buckets to ids. The error lists all violations.
pub(super) fn parse(node: &replica::Node, tenant: &Tenant, request: NewErasure) -> ApiResult<ErasurePlan> {
    let control = &*node.control();
    let mut parser = ErasureParser::default();
    let mut records = BTreeMap::new();
    let mut selectors = BTreeMap::<TableId, RecordingSelector>::new();
    for (name, keys) in request.records {
        let path = format!("records.{name}");
        if let Some(bucket) = tenant.bucket(&name) {
            selectors.entry(bucket.id).or_default().names = parser.parse_items(&path, keys, "a name", NAME_BYTES_MAX);
            continue;
        }
        let keys = parser.parse_items(&path, keys, "a key", limit::KEY_BYTES_MAX);
        let dropped = control.dropped_tables(tenant.id).filter(|(table, _)| table.name == name && !table.is_bucket());
        match tenant.table(&name).or(dropped.max_by_key(|(_, dropped_ms)| *dropped_ms).map(|(table, _)| table)) {
            Some(table) => drop(records.insert(table.id, keys)),
            None => parser.reject(path, "no such table".into()),
        }
    }
    for (name, ids) in request.versions {
        let path = format!("versions.{name}");
        if ids.iter().any(|id| id.len() != 32 || !id.bytes().all(|byte| byte.is_ascii_hexdigit())) {
            parser.reject(path.clone(), "the id of a version has 32 hexadecimal digits".into());
        }
        let ids = parser.parse_items(&path, ids, "an id", NAME_BYTES_MAX);
        match tenant.bucket(&name) {
            Some(bucket) => selectors.entry(bucket.id).or_default().versions = ids,
            None => parser.reject(path, "no such bucket".into()),
        }
    }
    if request.subjects.iter().any(|subject| subject.contains(',') || subject.trim() != subject) {
        parser.reject("subjects".into(), "no subject has a comma, or spaces around it: give each by itself".into());
    }
    let subjects = parser.parse_items("subjects", request.subjects, "a subject", NAME_BYTES_MAX);
    if !(1..=RECORDS_MAX).contains(&parser.count) && parser.violations.is_empty() {
        parser.reject("records".into(), format!("1 to {RECORDS_MAX} records at once"));
    }
    if !parser.violations.is_empty() {
        return Err(Problem::Invalid { violations: parser.violations });
    }
    if !subjects.is_empty() {
        for bucket in buckets::tenant_buckets(control, tenant) {
            selectors.entry(bucket.id).or_default().subjects.clone_from(&subjects);
        }
    }
    let person = recording_fingerprints(node, &selectors);
    let searched_ms = node.world.clock.wall_ms();
    let follow_up = ErasureFollowUp { person, searched_ms, ..ErasureFollowUp::default() };
    Ok(ErasurePlan {
        records,
        recordings: (!selectors.is_empty() || !subjects.is_empty()).then_some(selectors),
        follow_up,
    })
}
