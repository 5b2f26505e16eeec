//! Checks a read again after it has waited, because sessions end, permissions shrink and tables change meanwhile.
//!
//! No response is sent that was built with a schema or with permissions that this node knows to be outdated.

use crate::auth::authorize::AuthorizedTable;
use crate::auth::session::AuthSnapshot;
use crate::node::Node;
use crate::problems::{RETRY_AFTER, internal_problem};
use api::ApiResult;
use api::problem::{Problem, UnavailableReason};
use api::types::Requester;
use identity::Action;
use model::{FieldId, Record};
use std::borrow::Cow;
use std::time::Duration;

/// The maximum number of times in a row that a read is repeated because its table has changed. Then it gets `503`.
const RETRIES_MAX: u8 = 3;
/// The time for which a request waits for the definition of a field that records have already.
pub const SCHEMA_TIMEOUT: Duration = Duration::from_secs(2);

/// The access check of a request that reads a table. The handler builds its response until [`TableRead::is_current`].
pub struct TableRead<'a> {
    pub requester: Cow<'a, Requester>,
    pub target: AuthorizedTable,
    node: &'a Node,
    snapshot: AuthSnapshot,
    retries: u8,
    includes_restricted: bool,
}

impl<'a> TableRead<'a> {
    /// Checks that a session may read a table.
    pub async fn start(node: &'a Node, requester: &'a Requester, tenant: &str, table: &str) -> ApiResult<Self> {
        let snapshot = AuthSnapshot::take(node);
        let target = node.authorize_table(requester, Action::RecordRead, tenant, table).await?;
        Ok(Self { requester: Cow::Borrowed(requester), target, node, snapshot, retries: 0, includes_restricted: false })
    }

    /// Lets the read see restricted records, for the data subject's own request.
    pub fn include_restricted(&mut self) {
        self.includes_restricted = true;
        self.target.restricted = Default::default();
    }

    /// Returns whether the session still sees the table as in `target`; if not, `target` is updated. The error is the
    /// one that a new request would get.
    pub async fn is_current(&mut self) -> ApiResult<bool> {
        if self.snapshot.is_outdated(self.node) && !Box::pin(self.reauthorize()).await? {
            self.retries += 1;
            let detail = "the table keeps changing while it is read: retry";
            let retries_exhausted = || Problem::unavailable(UnavailableReason::Timeout, detail, RETRY_AFTER);
            return if self.retries > RETRIES_MAX { Err(retries_exhausted()) } else { Ok(false) };
        }
        self.retries = 0;
        Ok(true)
    }

    /// Returns whether a record has a field that is newer than this request's schema.
    fn has_unknown_field(&self, record: &Record) -> bool {
        let is_known = |id: &FieldId| self.target.table.fields.last().is_some_and(|last| *id <= last.id);
        record.fields.last_key_value().is_some_and(|(id, _)| !is_known(id) && *id > highest_field_id(&self.target))
    }

    /// Waits for a later version of the table if one of these records was written with it. Records and schemas come
    /// through different groups, and a response without the new field would look complete.
    pub async fn require_schema<K: Sync>(&self, records: &[(K, Record)]) -> ApiResult<()> {
        if records.iter().any(|(_, record)| self.has_unknown_field(record)) && !Box::pin(self.wait_for_schema()).await {
            return Err(unknown_field_problem());
        }
        Ok(())
    }

    /// Returns whether the table has changed within [`SCHEMA_TIMEOUT`], or the control plane confirms that this node
    /// misses no change. Without that confirmation, a field whose definition is lost would block its record for ever.
    async fn wait_for_schema(&self) -> bool {
        let AuthorizedTable { tenant, table, .. } = &self.target;
        let mut changes = self.node.control.machine.subscribe();
        let is_same_version = |candidate: &model::Table| (candidate.id, candidate.version) == (table.id, table.version);
        let is_same = || {
            self.node
                .control()
                .tenants
                .get(&tenant.id)
                .is_some_and(|current| current.tables.iter().any(is_same_version))
        };
        let changed = async { while is_same() && changes.changed().await.is_ok() {} };
        tokio::time::timeout(SCHEMA_TIMEOUT, changed).await.is_ok() || self.node.confirmed_now_ms().await.is_some()
    }

    async fn reauthorize(&mut self) -> ApiResult<bool> {
        self.snapshot = AuthSnapshot::take(self.node);
        self.requester.to_mut().session = self.node.verify_session(&self.requester.caller).await?;
        let tenant = &self.target.tenant.name;
        let table = &self.target.table.name;
        let current = self.node.authorize_table(&self.requester, Action::RecordRead, tenant, table).await?;
        let previous = std::mem::replace(&mut self.target, current);
        if self.includes_restricted {
            self.include_restricted();
        }
        let current = &self.target;
        Ok(previous.table == current.table
            && previous.mask == current.mask
            && previous.details == current.details
            && previous.restricted == current.restricted)
    }
}

impl Node {
    /// Catches up with the control plane if any record of the table has a field that `target` lacks. A filter, a count
    /// or a sum also depends on the records that it does not return, and a new merge rule stores values under a new id.
    /// Call it between the read and [`TableRead::is_current`]. `is_ahead` says that the read saw changes that this node lacks.
    pub async fn require_fields(&self, target: &AuthorizedTable, is_ahead: bool) -> ApiResult<()> {
        let stored = self.tenant_group(target.tenant.id).machine.last_field(target.tenant.id, target.table.id);
        let stored = stored.map_err(|error| internal_problem("the state of a table cannot be read", &error))?;
        if is_ahead || stored > Some(highest_field_id(target)) {
            Box::pin(self.confirmed_now_ms()).await.ok_or_else(unknown_field_problem)?;
        }
        Ok(())
    }
}

fn unknown_field_problem() -> Problem {
    let detail = "a record may have a field that this node does not know yet: retry, or use another node";
    Problem::unavailable(UnavailableReason::Timeout, detail, RETRY_AFTER)
}

/// Returns the highest id that a field of the table has had, hidden ones included. Later fields get higher ones.
pub fn highest_field_id(target: &AuthorizedTable) -> FieldId {
    let unmasked = target.tenant.tables.iter().filter(|table| table.id == target.table.id);
    let retired = target.details.iter().flat_map(|details| &details.retired);
    let fields = unmasked.flat_map(|table| &table.fields).chain(retired).map(|field| field.id);
    let slots = target.field_histories().values().flat_map(|field| &field.slots).map(|slot| slot.id);
    fields.chain(slots).max().unwrap_or_default()
}
