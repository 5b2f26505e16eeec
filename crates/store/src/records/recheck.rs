//! Checking a request again after it has waited. Sessions end, rights shrink and tables change meanwhile.
//!
//! A response never leaves that was made with a description or with rights that this node knows to be outdated.

use api::ApiResult;
use api::problem::{Problem, Unavailable};
use api::types::Caller;
use identity::{Action, Session};
use model::{FieldId, Record};
use replica::Node;
use replica::auth::authorize::Target;
use replica::auth::session::Checked;
use replica::problems::RETRY_AFTER;
use std::borrow::Cow;
use std::time::Duration;

/// The number of times in a row that a read is repeated because its table has changed. Then it is answered with `503`.
const REPEATS_MAX: u8 = 3;
/// The time for which a request waits for the description of a field that records have already.
pub(super) const DESCRIPTION_WAIT: Duration = Duration::from_secs(2);

/// A request that reads a table. It makes its response, and makes it again unless [`Reading::holds`].
pub(super) struct Reading<'a> {
    pub(super) caller: &'a Caller,
    pub(super) session: Cow<'a, Session>,
    pub(super) target: Target,
    node: &'a Node,
    checked: Checked,
    repeats: u8,
}

impl<'a> Reading<'a> {
    /// Checks that a session may read a table.
    pub async fn begin(
        node: &'a Node,
        caller: &'a Caller,
        session: &'a Session,
        tenant: &str,
        table: &str,
    ) -> ApiResult<Self> {
        let checked = Checked::now(node);
        let target = node.target(caller, session, Action::RecordRead, tenant, table).await?;
        Ok(Self { caller, session: Cow::Borrowed(session), target, node, checked, repeats: 0 })
    }

    /// Returns whether the session still sees the table as `target` said; if not, `target` is up to date afterwards.
    /// The error is the one that a new request would get.
    pub async fn holds(&mut self) -> ApiResult<bool> {
        if self.checked.is_outdated(self.node) && !Box::pin(self.check_again()).await? {
            self.repeats += 1;
            let detail = "the table keeps changing while it is read: retry";
            let too_often = || Problem::unavailable(Unavailable::Timeout, detail, RETRY_AFTER);
            return if self.repeats > REPEATS_MAX { Err(too_often()) } else { Ok(false) };
        }
        self.repeats = 0;
        Ok(true)
    }

    /// Returns whether a record has a field that was added after the table was described.
    pub(super) fn lacks_field_of(&self, record: &Record) -> bool {
        let is_shown = |id: &FieldId| self.target.table.fields.last().is_some_and(|last| *id <= last.id);
        record.fields.last_key_value().is_some_and(|(id, _)| !is_shown(id) && *id > last_field(&self.target))
    }

    /// Waits until this node has a later description of the table, for a limited time. Records and descriptions come
    /// through different groups, and a response without the new field would pass for complete.
    pub(super) async fn wait_for_description(&self) {
        let (Target { tenant, table, .. }, mut changes) = (&self.target, self.node.control.machine.changes());
        let is_it = |known: &model::Table| (known.id, known.version) == (table.id, table.version);
        let is_same = || self.node.control().tenants.get(&tenant.id).is_some_and(|now| now.tables.iter().any(is_it));
        let changed = async { while is_same() && changes.changed().await.is_ok() {} };
        let _ = tokio::time::timeout(DESCRIPTION_WAIT, changed).await;
    }

    async fn check_again(&mut self) -> ApiResult<bool> {
        self.checked = Checked::now(self.node);
        self.session = Cow::Owned(self.node.verified(self.caller).await?);
        let (tenant, table) = (&self.target.tenant.name, &self.target.table.name);
        let now = self.node.target(self.caller, &self.session, Action::RecordRead, tenant, table).await?;
        let before = std::mem::replace(&mut self.target, now);
        let now = &self.target;
        Ok(before.table == now.table && before.mask == now.mask && before.details == now.details)
    }
}

/// Returns the highest id that a field of the table has had, hidden ones included. Later fields get higher ones.
pub(super) fn last_field(target: &Target) -> FieldId {
    let whole = target.tenant.tables.iter().filter(|table| table.id == target.table.id);
    let retired = target.details.iter().flat_map(|details| &details.retired);
    let fields = whole.flat_map(|table| &table.fields).chain(retired).map(|field| field.id);
    let places = target.evolved().values().flat_map(|field| &field.slots).map(|place| place.id);
    fields.chain(places).max().unwrap_or_default()
}
