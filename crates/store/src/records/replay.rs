//! Retries of writes that have become invalid, because their table was changed after the first attempt.
//!
//! A refusal would make a client that missed the first response believe that nothing was written.

use super::Records;
use api::ApiResult;
use api::problem::Problem;
use api::types::{Requester, WriteOptions};
use identity::Session;
use machine::command::{
    Command, ConstraintsByTable, IdempotencyToken, Outcome, RecordTransaction, WriteCommand, WriteResult,
};
use machine::compat::since;
use model::TenantId;
use replica::Node;
use replica::problems::submit_problem;

impl Records {
    /// Returns the stored result of an earlier attempt, or else `problem`. The result is looked up by proposing an
    /// empty write with the same idempotency key.
    pub(super) async fn replay_or_fail(
        &self,
        problem: Problem,
        requester: &Requester,
        tenant: TenantId,
        options: &WriteOptions,
        operation_count: usize,
    ) -> ApiResult<WriteResult> {
        let Some(idempotency) = idempotency_key(&self.node, &requester.session, options) else {
            return Err(problem);
        };
        let transaction = RecordTransaction {
            tenant,
            schema_version: 0,
            operations: Vec::new(),
            idempotency: Some(idempotency),
            draft: self.node.caller_draft(requester, audit::Action::RequestReplay),
            trace: None,
        };
        let tables = ConstraintsByTable::new();
        let home = self.node.region.id;
        let command = Command::Write(WriteCommand {
            transaction,
            tables,
            home,
            has_requested_stock: false,
            read_audit: None,
            residence: None,
        });
        let outcome = self.node.propose(self.node.tenant_group_id(tenant), &command).await.map_err(submit_problem)?;
        let Outcome::Written(mut written) = outcome else { return Err(problem) };
        written.operations.truncate(operation_count);
        Ok(written)
    }
}

/// Returns the idempotency key of a request, hashed with the user's id so that nobody can probe others' requests.
pub(super) fn idempotency_key(node: &Node, session: &Session, options: &WriteOptions) -> Option<IdempotencyToken> {
    let scoped_key =
        [session.user().get().to_be_bytes().as_slice(), options.idempotency_key.as_ref()?.as_bytes()].concat();
    let key = blake3::hash(&scoped_key).to_hex().to_string();
    let request = IdempotencyToken { key, digest: options.fingerprint.unwrap_or_default() };
    Some(if node.control().feature_version >= since::REPLICATED_DIGESTS {
        request.with_digest_in_key()
    } else {
        request
    })
}
