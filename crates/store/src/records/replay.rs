//! Retries of writes that have become invalid, because their table was changed after the first attempt.
//!
//! A refusal would tell a client that never got the first response that nothing has happened.

use super::Records;
use api::ApiResult;
use api::problem::Problem;
use api::types::{Caller, WriteOptions};
use identity::Session;
use machine::command::{Command, Idempotency, KnownTables, Outcome, Transact, Write, Written};
use machine::entry::Edition;
use model::TenantId;
use replica::problems::failed;

impl Records {
    /// Returns the result of an earlier attempt of a request with this many operations, or else the problem.
    pub(super) async fn replayed_or(
        &self,
        problem: Problem,
        (caller, session): (&Caller, &Session),
        tenant: TenantId,
        write: &WriteOptions,
        operations: usize,
    ) -> ApiResult<Written> {
        let Some(idempotency) = idempotency(session, write).filter(|_| self.node.control().edition >= Edition::Third)
        else {
            return Err(problem);
        };
        let transact = Transact {
            tenant,
            schema_version: 0,
            operations: Vec::new(),
            idempotency: Some(idempotency),
            draft: self.node.draft(caller, session, audit::Action::RequestReplay),
            trace: None,
        };
        let (tables, home) = (KnownTables::new(), self.node.region.id);
        let command = Command::Write(Write { transact, tables, home, has_asked: false, view: None });
        let outcome = self.node.propose(self.node.cluster.group(tenant), &command).await.map_err(failed)?;
        let Outcome::Written(mut done) = outcome else { return Err(problem) };
        done.operations.truncate(operations);
        Ok(done)
    }
}

/// Returns the idempotency key of a request. It contains the user, so that nobody can find out about requests of
/// others.
pub(super) fn idempotency(session: &Session, write: &WriteOptions) -> Option<Idempotency> {
    let owned = [session.user().get().to_be_bytes().as_slice(), write.idempotency_key.as_ref()?.as_bytes()].concat();
    let key = blake3::hash(&owned).to_hex().to_string();
    Some(Idempotency { key, digest: write.fingerprint.unwrap_or_default() })
}
