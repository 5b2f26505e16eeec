//! The records of a request as the audit log names them, and the entries that are reads of them.

use crate::subjects::entry::Keys;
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
pub(super) struct Sought {
    pub(super) tenant: String,
    /// The records by each name that their table, or a copy or restore of it, has had.
    tables: BTreeMap<String, Named>,
    /// The ids of recordings. They are random, and stay the same in a restore to another bucket.
    versions: Named,
    /// The names of the tenant's buckets.
    buckets: BTreeSet<String>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Named {
    keys: BTreeSet<String>,
    /// Whether an unrelated table has had the name too.
    is_reused: bool,
}

/// An entry that may be a read of the target records.
pub(super) struct Read<'a> {
    event: &'a AuditEvent,
    table: &'a str,
    route: &'a str,
    named: &'a Named,
    /// Whether its records are listed in its values.
    is_list: bool,
}

impl Sought {
    pub(super) async fn of(node: &Node, tenant: &Arc<Tenant>, keys: Keys) -> ApiResult<Self> {
        let control = node.control();
        let buckets = control.all_tables(tenant.id).filter(|one| one.is_bucket()).map(|one| one.name.clone()).collect();
        let mut sought =
            Self { tenant: tenant.name.clone(), tables: BTreeMap::new(), versions: Named::default(), buckets };
        let names = |table: &Table| {
            let former = control.former_names.get(&(tenant.id, table.id)).into_iter().flatten();
            former.chain([&table.name]).cloned().collect::<Vec<_>>()
        };
        for (id, keys) in keys {
            let id = TableId::new(id);
            if control.is_bucket(tenant.id, id) {
                sought.versions.keys.extend(with_sources(&BucketRows::new(node, Arc::clone(tenant), id), keys).await?);
                continue;
            }
            let relatives = control.related_tables(tenant.id, id);
            let (own, others): (Vec<_>, Vec<_>) =
                control.all_tables(tenant.id).partition(|one| relatives.contains(&one.id));
            let others: BTreeSet<String> = others.into_iter().flat_map(names).collect();
            for name in own.into_iter().flat_map(names) {
                let named = sought.tables.entry(name.clone()).or_default();
                named.keys.extend(keys.iter().cloned());
                named.is_reused |= others.contains(&name);
            }
        }
        Ok(sought)
    }

    /// Returns the read in an entry, unless it is of other records. `resource_prefix` is the part before the table's
    /// name.
    pub(super) fn read_in<'a>(&'a self, event: &'a AuditEvent, start: &str) -> Option<Read<'a>> {
        let (table, rest) = event.resource.as_ref()?.strip_prefix(start)?.split_once('/')?;
        let key = rest.strip_prefix("records/");
        let (named, route, is_list) = match event.action {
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
            true => event.detail_digest.is_some() && !named.keys.is_empty(),
            false => named.keys.contains(key?),
        };
        (may_match && event.outcome == Outcome::Success).then_some(Read { event, table, route, named, is_list })
    }

    /// Returns the version and the doubtful reader of a listen that [`Self::read_in`] takes for somebody else's.
    pub(super) fn other_listen(
        &self,
        event: &AuditEvent,
        start: &str,
        control: &ControlState,
    ) -> Option<(Id, SubjectReader)> {
        (event.action == Action::RecordingListen && event.outcome == Outcome::Success).then_some(())?;
        let (table, id) = event.resource.as_ref()?.strip_prefix(start)?.split_once("/records/")?;
        let reader =
            Read { event, table, route: "listen", named: &self.versions, is_list: false }.reader(None, control)?;
        Some((Id::parse(id)?, SubjectReader { doubt: Some(ReaderDoubt::Purged), ..reader }))
    }

    /// Returns the readers of those recordings that this region cannot show to exist. No search has judged these.
    pub(super) async fn of_purged(&self, node: &Node, mut listens: Vec<(Id, SubjectReader)>) -> Vec<SubjectReader> {
        let tenant = node.control().tenant(&self.tenant).cloned();
        for name in &self.buckets {
            let Some((tenant, bucket)) = tenant.as_ref().and_then(|of| Some((of, of.bucket(name)?.id))) else {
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

impl Read<'_> {
    /// Returns the reader, unless the entry's values show that only other records were read.
    pub(super) fn reader(self, values: Option<Detail>, control: &ControlState) -> Option<SubjectReader> {
        let Self { event, table, route, named, is_list } = self;
        // Lists have `KEY@VERSION`, and only the key can have an `@`.
        let is_sought = |one: &Value| {
            one.as_str().and_then(|text| text.rsplit_once('@')).is_some_and(|(key, _)| named.keys.contains(key))
        };
        let has_sought = |id: u64| match control.erasures.get(&id).map(|erasure| &erasure.subject) {
            Some(ErasureScope::Records(keys)) => keys.values().any(|keys| !keys.is_disjoint(&named.keys)),
            _ => true,
        };
        let may_be_erased = values.as_ref().is_some_and(|values| values.erasures().any(has_sought));
        let doubt = match values {
            _ if !is_list => None,
            None => Some(ReaderDoubt::KeysErased),
            Some(Detail { new: Some(Value::Array(listed)), .. }) => match listed.iter().any(is_sought) {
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
            doubt: doubt.or(named.is_reused.then_some(ReaderDoubt::NameReused)),
            reads: 1,
            first_ms: event.time_ms,
            last_ms: event.time_ms,
        })
    }
}

/// Adds the versions that these were copied from, because a move gives a recording another id.
async fn with_sources(rows: &BucketRows<'_>, mut keys: BTreeSet<String>) -> ApiResult<BTreeSet<String>> {
    let ids: Vec<Id> = keys.iter().filter_map(|key| Id::parse(key)).collect();
    for stored in rows.get_all(&ids).await?.into_iter().flatten() {
        if let Row::Version(version) | Row::Erasing(version, _) = stored.row {
            keys.extend(version.lineage(rows.table).map(|(_, id)| id));
        }
    }
    Ok(keys)
}
