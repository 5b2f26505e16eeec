//! Checks a read again after it has waited, because sessions end, permissions shrink and tables change meanwhile.
//!
//! No response is sent that was built with a schema or with permissions that this node knows to be outdated.

use crate::auth::authorize::Target;
use crate::auth::session::Checked;
use crate::node::Node;
use crate::problems::{RETRY_AFTER, internal};
use api::ApiResult;
use api::problem::{Problem, UnavailableReason};
use api::types::Requester;
use identity::Action;
use model::{FieldId, Record};
use std::borrow::Cow;
use std::time::Duration;

/// The maximum number of times in a row that a read is repeated because its table has changed. Then it gets `503`.
const REPEATS_MAX: u8 = 3;
/// The time for which a request waits for the definition of a field that records have already.
pub const SCHEMA_WAIT: Duration = Duration::from_secs(2);

/// The access check of a request that reads a table. The handler builds its response until [`Reading::is_current`].
pub struct Reading<'a> {
    pub who: Cow<'a, Requester>,
    pub target: Target,
    node: &'a Node,
    checked: Checked,
    repeats: u8,
    includes_restricted: bool,
}

impl<'a> Reading<'a> {
    /// Checks that a session may read a table.
    pub async fn begin(node: &'a Node, who: &'a Requester, tenant: &str, table: &str) -> ApiResult<Self> {
        let checked = Checked::now(node);
        let target = node.target(who, Action::RecordRead, tenant, table).await?;
        Ok(Self { who: Cow::Borrowed(who), target, node, checked, repeats: 0, includes_restricted: false })
    }

    /// Lets the read see restricted records, for the data subject's own request.
    pub fn include_restricted(&mut self) {
        self.includes_restricted = true;
        self.target.restricted = Default::default();
    }

    /// Returns whether the session still sees the table as in `target`; if not, `target` is updated. The error is the
    /// one that a new request would get.
    pub async fn is_current(&mut self) -> ApiResult<bool> {
        if self.checked.is_outdated(self.node) && !Box::pin(self.check_again()).await? {
            self.repeats += 1;
            let detail = "the table keeps changing while it is read: retry";
            let too_often = || Problem::unavailable(UnavailableReason::Timeout, detail, RETRY_AFTER);
            return if self.repeats > REPEATS_MAX { Err(too_often()) } else { Ok(false) };
        }
        self.repeats = 0;
        Ok(true)
    }

    /// Returns whether a record has a field that is newer than this request's schema.
    fn has_unknown_field(&self, record: &Record) -> bool {
        let is_known = |id: &FieldId| self.target.table.fields.last().is_some_and(|last| *id <= last.id);
        record.fields.last_key_value().is_some_and(|(id, _)| !is_known(id) && *id > last_field(&self.target))
    }

    /// Waits for a later version of the table if one of these records was written with it. Records and schemas come
    /// through different groups, and a response without the new field would look complete.
    pub async fn require_schema<K: Sync>(&self, records: &[(K, Record)]) -> ApiResult<()> {
        if records.iter().any(|(_, record)| self.has_unknown_field(record)) && !Box::pin(self.wait_for_schema()).await {
            return Err(unknown_field());
        }
        Ok(())
    }

    /// Returns whether the table has changed within [`SCHEMA_WAIT`], or the control plane confirms that this node misses
    /// no change. Without the latter, a field whose definition is lost would block its record for ever.
    async fn wait_for_schema(&self) -> bool {
        let Target { tenant, table, .. } = &self.target;
        let mut changes = self.node.control.machine.subscribe();
        let is_it = |known: &model::Table| (known.id, known.version) == (table.id, table.version);
        let is_same = || self.node.control().tenants.get(&tenant.id).is_some_and(|now| now.tables.iter().any(is_it));
        let changed = async { while is_same() && changes.changed().await.is_ok() {} };
        tokio::time::timeout(SCHEMA_WAIT, changed).await.is_ok() || self.node.confirmed_now().await.is_some()
    }

    async fn check_again(&mut self) -> ApiResult<bool> {
        self.checked = Checked::now(self.node);
        self.who.to_mut().session = self.node.verified(&self.who.caller).await?;
        let tenant = &self.target.tenant.name;
        let table = &self.target.table.name;
        let now = self.node.target(&self.who, Action::RecordRead, tenant, table).await?;
        let before = std::mem::replace(&mut self.target, now);
        if self.includes_restricted {
            self.include_restricted();
        }
        let now = &self.target;
        Ok(before.table == now.table
            && before.mask == now.mask
            && before.details == now.details
            && before.restricted == now.restricted)
    }
}

impl Node {
    /// Catches up with the control plane if any record of the table has a field that `target` lacks. A filter, a count
    /// or a sum also depends on the records that it does not return, and a new merge rule stores values under a new id.
    /// Call it between the read and [`Reading::is_current`]. `is_ahead` says that the read saw changes that this node lacks.
    pub async fn require_fields(&self, target: &Target, is_ahead: bool) -> ApiResult<()> {
        let stored = self.data_of(target.tenant.id).machine.last_field(target.tenant.id, target.table.id);
        let stored = stored.map_err(|error| internal("the state of a table cannot be read", &error))?;
        if is_ahead || stored > Some(last_field(target)) {
            Box::pin(self.confirmed_now()).await.ok_or_else(unknown_field)?;
        }
        Ok(())
    }
}

fn unknown_field() -> Problem {
    let detail = "a record may have a field that this node does not know yet: retry, or use another node";
    Problem::unavailable(UnavailableReason::Timeout, detail, RETRY_AFTER)
}

/// Returns the highest id that a field of the table has had, hidden ones included. Later fields get higher ones.
pub fn last_field(target: &Target) -> FieldId {
    let whole = target.tenant.tables.iter().filter(|table| table.id == target.table.id);
    let retired = target.details.iter().flat_map(|details| &details.retired);
    let fields = whole.flat_map(|table| &table.fields).chain(retired).map(|field| field.id);
    let slots = target.evolved().values().flat_map(|field| &field.slots).map(|slot| slot.id);
    fields.chain(slots).max().unwrap_or_default()
}
