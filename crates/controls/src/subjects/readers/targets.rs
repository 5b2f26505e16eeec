//! The records of a request as the audit log names them, and the entries that are reads of them.

use crate::subjects::entry::KeysByTableId;
use crate::types::{ReaderDoubt, SubjectReader};
use api::ApiResult;
use audit::{Action, AuditEvent, Detail, Outcome};
use machine::control::ControlState;
use machine::control::erasure::ErasureScope;
use model::{Table, TableId, Tenant};
use recordings::Id;
use recordings::row::Row;
use recordings::rows::BucketRows;
use replica::Node;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct SearchTargets {
    pub(super) tenant: String,
    /// The records by each name that their table, or a copy or restore of it, has had.
    tables: BTreeMap<String, TargetKeys>,
    /// The ids of recordings. They are random, and stay the same in a restore to another bucket.
    versions: TargetKeys,
    /// The names of the tenant's buckets.
    buckets: BTreeSet<String>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct TargetKeys {
    keys: BTreeSet<String>,
    /// Whether an unrelated table has had the name too.
    is_reused: bool,
}

/// An entry that may be a read of the target records.
pub(super) struct CandidateRead<'a> {
    event: &'a AuditEvent,
    table: &'a str,
    route: &'a str,
    targets: &'a TargetKeys,
    /// Whether its records are listed in its values.
    is_list: bool,
}

impl SearchTargets {
    pub(super) async fn for_keys(node: &Node, tenant: &Arc<Tenant>, keys: KeysByTableId) -> ApiResult<Self> {
        let control = node.control();
        let buckets =
            control.all_tables(tenant.id).filter(|table| table.is_bucket()).map(|table| table.name.clone()).collect();
        let mut search_targets =
            Self { tenant: tenant.name.clone(), tables: BTreeMap::new(), versions: TargetKeys::default(), buckets };
        let names = |table: &Table| {
            let former = control.former_names.get(&(tenant.id, table.id)).into_iter().flatten();
            former.chain([&table.name]).cloned().collect::<Vec<_>>()
        };
        for (id, keys) in keys {
            let id = TableId::new(id);
            if control.is_bucket(tenant.id, id) {
                search_targets
                    .versions
                    .keys
                    .extend(with_source_versions(&BucketRows::new(node, Arc::clone(tenant), id), keys).await?);
                continue;
            }
            let relatives = control.related_tables(tenant.id, id);
            let (related, others): (Vec<_>, Vec<_>) =
                control.all_tables(tenant.id).partition(|table| relatives.contains(&table.id));
            let others: BTreeSet<String> = others.into_iter().flat_map(names).collect();
            for name in related.into_iter().flat_map(names) {
                let targets = search_targets.tables.entry(name.clone()).or_default();
                targets.keys.extend(keys.iter().cloned());
                targets.is_reused |= others.contains(&name);
            }
        }
        Ok(search_targets)
    }

    /// Returns the read in an entry, unless it is of other records. `resource_prefix` is the part before the table's
    /// name.
    pub(super) fn match_read<'a>(&'a self, event: &'a AuditEvent, resource_prefix: &str) -> Option<CandidateRead<'a>> {
        let (table, rest) = event.resource.as_ref()?.strip_prefix(resource_prefix)?.split_once('/')?;
        let key = rest.strip_prefix("records/");
        let (targets, route, is_list) = match event.action {
            Action::RecordView => (self.tables.get(table)?, "record", false),
            // The values of entries about recordings are audited as those of records are.
            Action::RecordQuery if rest == "audit" && self.buckets.contains(table) => (&self.versions, rest, true),
            Action::RecordQuery => (self.tables.get(table)?, if key.is_some() { "list" } else { rest }, true),
            Action::RecordingListen => (&self.versions, "listen", false),
            Action::RecordingView => (&self.versions, "metadata", false),
            Action::RecordingList => (&self.versions, "list", true),
            _ => return None,
        };
        // A query without values, such as a count, has shown no record.
        let may_match = match is_list {
            true => event.detail_digest.is_some() && !targets.keys.is_empty(),
            false => targets.keys.contains(key?),
        };
        (may_match && event.outcome == Outcome::Success).then_some(CandidateRead {
            event,
            table,
            route,
            targets,
            is_list,
        })
    }

    /// Returns the version and the doubtful reader of a listen that [`Self::match_read`] takes for somebody else's.
    pub(super) fn unmatched_listen(
        &self,
        event: &AuditEvent,
        resource_prefix: &str,
        control: &ControlState,
    ) -> Option<(Id, SubjectReader)> {
        (event.action == Action::RecordingListen && event.outcome == Outcome::Success).then_some(())?;
        let (table, id) = event.resource.as_ref()?.strip_prefix(resource_prefix)?.split_once("/records/")?;
        let reader = CandidateRead { event, table, route: "listen", targets: &self.versions, is_list: false }
            .into_reader(None, control)?;
        Some((Id::parse(id)?, SubjectReader { doubt: Some(ReaderDoubt::Purged), ..reader }))
    }

    /// Returns the readers of those recordings that this region cannot show to exist. No search has judged these.
    pub(super) async fn readers_of_purged(
        &self,
        node: &Node,
        mut listens: Vec<(Id, SubjectReader)>,
    ) -> Vec<SubjectReader> {
        let tenant = node.control().tenant(&self.tenant).cloned();
        for name in &self.buckets {
            let Some((tenant, bucket)) = tenant.as_ref().and_then(|tenant| Some((tenant, tenant.bucket(name)?.id)))
            else {
                continue;
            };
            let ids: Vec<Id> = listens.iter().filter(|(_, reader)| reader.table == *name).map(|(id, _)| *id).collect();
            let rows = BucketRows::new(node, Arc::clone(tenant), bucket).get_all(&ids).await.unwrap_or_default();
            for (id, stored) in ids.into_iter().zip(rows) {
                if stored.is_some_and(|stored| matches!(stored.row, Row::Version(_))) {
                    listens.retain(|(other, _)| *other != id);
                }
            }
        }
        listens.into_iter().map(|(_, reader)| reader).collect()
    }
}

impl CandidateRead<'_> {
    /// Returns the reader, unless the entry's values show that only other records were read.
    pub(super) fn into_reader(self, values: Option<Detail>, control: &ControlState) -> Option<SubjectReader> {
        let Self { event, table, route, targets, is_list } = self;
        // Lists have `KEY@VERSION`, and only the key can have an `@`.
        let is_target = |listed_key: &Value| {
            listed_key
                .as_str()
                .and_then(|text| text.rsplit_once('@'))
                .is_some_and(|(key, _)| targets.keys.contains(key))
        };
        let erases_target = |id: u64| match control.erasures.get(&id).map(|erasure| &erasure.subject) {
            Some(ErasureScope::Records(keys)) => keys.values().any(|keys| !keys.is_disjoint(&targets.keys)),
            _ => true,
        };
        let may_be_erased = values.as_ref().is_some_and(|values| values.erasures().any(erases_target));
        let doubt = match values {
            _ if !is_list => None,
            None => Some(ReaderDoubt::KeysErased),
            Some(Detail { new: Some(Value::Array(listed)), .. }) => match listed.iter().any(is_target) {
                true => None,
                false => Some(may_be_erased.then_some(ReaderDoubt::KeysErased)?),
            },
            // The old value of a query in SQL is the number of records that it has read.
            Some(Detail { old: Some(count), .. }) if count == 0 => return None,
            Some(_) => Some(ReaderDoubt::NoKeys),
        };
        Some(SubjectReader {
            account: event.user.clone().unwrap_or_default(),
            table: table.into(),
            route: route.into(),
            region: event.region.clone(),
            doubt: doubt.or(targets.is_reused.then_some(ReaderDoubt::NameReused)),
            reads: 1,
            first_ms: event.time_ms,
            last_ms: event.time_ms,
        })
    }
}

/// Adds the versions that these were copied from, because a move gives a recording another id.
async fn with_source_versions(rows: &BucketRows<'_>, mut keys: BTreeSet<String>) -> ApiResult<BTreeSet<String>> {
    let ids: Vec<Id> = keys.iter().filter_map(|key| Id::parse(key)).collect();
    for stored in rows.get_all(&ids).await?.into_iter().flatten() {
        if let Row::Version(version) | Row::Erasing(version, _) = stored.row {
            keys.extend(version.lineage(rows.table).map(|(_, id)| id));
        }
    }
    Ok(keys)
}
