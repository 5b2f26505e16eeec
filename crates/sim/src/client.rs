//! Requests of clients: each goes to a running node of its region, with a deadline, and gets a definite outcome or
//! `Unknown`.

use crate::door_events::DoorEvent;
use crate::history::{ClientOp, ClientOpKind, OpOutcome};
use crate::random::Random;
use crate::setup::{ANALYST, CALLS_TABLE, METERS_TABLE, PASSWORD, TENANTS, client_address};
use crate::trace::Trace;
use crate::world::{NodeHandle, NodeHandles};
use api::ApiResult;
use api::problem::{Problem, UnavailableReason};
use api::types::{Caller, Precondition, RecordAt, Traffic, WriteOptions};
use bytes::Bytes;
use iam::types::Login;
use node::Topics;
use serde_json::Value as Json;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use store::types::{Level, Patch, ReadOptions, RecordChange, TransactionOperation};

/// The time that a client waits for a response.
pub const TIMEOUT: Duration = Duration::from_secs(9);

/// The state that all clients share.
pub struct ClientPool {
    pub handles: NodeHandles,
    pub trace: Arc<Trace>,
    /// Bearer tokens by login.
    pub tokens: BTreeMap<&'static str, String>,
    /// The number of the next request.
    pub next_request: AtomicU64,
}

/// The response to a successful request.
#[derive(Clone, Debug, Default)]
pub struct RequestSuccess {
    pub request_id: u128,
    /// Whether this is the stored response to an earlier attempt.
    pub replayed: bool,
}

#[derive(Debug)]
pub enum ClientReply {
    Ok(RequestSuccess),
    /// The request definitely had no effect, with the reason.
    Failed(String),
    /// There was no response, or it leaves the outcome open.
    Unknown,
}

impl ClientPool {
    /// Returns a running node of a region.
    pub fn pick_node(&self, region: usize, random: &mut Random) -> Option<NodeHandle> {
        let handles = self.handles.lock();
        let candidates: Vec<&NodeHandle> = handles
            .values()
            .filter(|handle| crate::setup::region_position(handle.topics.node.region.id) == region)
            .collect();
        random.pick(&candidates).map(|handle| (*handle).clone())
    }

    /// Returns a caller with a new request id, and with the token of `login` if one is given.
    pub fn new_caller(&self, login: Option<&str>) -> Caller {
        let number = self.next_request.fetch_add(1, Ordering::Relaxed);
        let bearer = login.and_then(|login| self.tokens.get(login).cloned());
        Caller {
            address: client_address(),
            request_id: (0x51 << 120) | u128::from(number),
            trace: None,
            bearer,
            access_key: None,
            is_scim: false,
            recipient: None,
            traffic: Traffic::default(),
        }
    }

    /// Sends the request to a running node of the operation's region.
    pub async fn send(&self, op: &ClientOp, random: &mut Random) -> ClientReply {
        let Some(mut handle) = self.pick_node(op.region, random) else {
            return ClientReply::Failed("no node is up".into());
        };
        let login = match op.kind {
            ClientOpKind::Login | ClientOpKind::WrongLogin => None,
            ClientOpKind::Ingest(_) => Some(ANALYST),
            _ => Some(TENANTS[op.tenant].login),
        };
        let caller = self.new_caller(login);
        let response = tokio::select! {
            biased;
            _ = handle.crashed.wait_for(|has_crashed| *has_crashed) => None,
            response = tokio::time::timeout(TIMEOUT, self.execute(&handle.topics, &caller, op)) => response.ok(),
        };
        let reply = match response {
            None => ClientReply::Unknown,
            Some(Ok(success)) => ClientReply::Ok(RequestSuccess { request_id: caller.request_id, ..success }),
            Some(Err(problem)) => self.classify(op, &problem),
        };
        self.trace.record_event("told", &[op.id, op.region as u64], format!("{reply:?}").as_bytes());
        reply
    }

    fn classify(&self, op: &ClientOp, problem: &Problem) -> ClientReply {
        match problem {
            Problem::Unavailable { reason: UnavailableReason::Timeout, .. } => ClientReply::Unknown,
            Problem::Internal | Problem::IdempotencyReuse => {
                self.trace.record_violation(format!("service: {:?} {} failed with: {problem}", op.kind, op.key));
                ClientReply::Unknown
            }
            other => ClientReply::Failed(other.to_string()),
        }
    }

    async fn execute(&self, topics: &Topics, caller: &Caller, op: &ClientOp) -> ApiResult<RequestSuccess> {
        if matches!(op.kind, ClientOpKind::Login | ClientOpKind::WrongLogin) {
            return self.log_in(topics, caller, op).await;
        }
        let session = topics.node.authenticate(caller.clone()).await?;
        let tenant = TENANTS[op.tenant].name;
        let record = RecordAt { tenant: tenant.into(), table: CALLS_TABLE.into(), key: op.key.clone() };
        let write_options = WriteOptions {
            idempotency_key: Some(op.idempotency_key()),
            fingerprint: Some(*blake3::hash(op.idempotency_key().as_bytes()).as_bytes()),
            ..WriteOptions::default()
        };
        let owner = ("owner".to_owned(), Json::from(op.owner_value()));
        let note = ("note".to_owned(), Json::from(op.note_value()));
        let patch = |field| RecordChange::Patch(Patch { set: [field].into(), ..Patch::default() });
        // No entity tag is excluded, so this precondition always holds.
        let unconditional = || Precondition::Differs(Vec::new());
        let (change, precondition) = match &op.kind {
            ClientOpKind::Put => (RecordChange::Put([owner, note].into_iter().collect()), unconditional()),
            ClientOpKind::Patch => (patch(note), Precondition::Exists),
            ClientOpKind::Delete => (RecordChange::Delete, Precondition::Exists),
            ClientOpKind::Transact => {
                let increment =
                    RecordChange::Patch(Patch { increment: [("n".to_owned(), 1)].into(), ..Patch::default() });
                let operations = [(CALLS_TABLE, patch(owner)), (METERS_TABLE, increment)].map(|(table, change)| {
                    TransactionOperation {
                        table: table.into(),
                        key: op.key.clone(),
                        precondition: unconditional(),
                        change: Some(change),
                        written_ms: None,
                    }
                });
                let success = topics.records.transact(&session, tenant, operations.into(), &write_options).await?;
                return Ok(RequestSuccess { replayed: success.replayed, ..RequestSuccess::default() });
            }
            ClientOpKind::Ingest(event) => {
                let key = event.has_idempotency_key.then(|| op.idempotency_key());
                topics.ingestion.ingest(&session, "doors", vec![encode_event(op, event)], key.as_deref()).await?;
                return Ok(RequestSuccess::default());
            }
            _ => {
                let level = if op.kind == ClientOpKind::Read { Level::Linearizable } else { Level::Local };
                return match topics
                    .records
                    .get_record(&session, &record, &ReadOptions { level, ..ReadOptions::default() })
                    .await
                {
                    Ok(_) | Err(Problem::NotFound { object: "record" }) => Ok(RequestSuccess::default()),
                    Err(problem) => Err(problem),
                };
            }
        };
        let written = topics.records.write_record(&session, &record, change, precondition, &write_options).await?;
        Ok(RequestSuccess { replayed: written.replayed, ..RequestSuccess::default() })
    }

    async fn log_in(&self, topics: &Topics, caller: &Caller, op: &ClientOp) -> ApiResult<RequestSuccess> {
        let is_valid = op.kind == ClientOpKind::Login;
        let login = if is_valid { TENANTS[op.tenant].login.to_owned() } else { format!("mallory{}", op.id) };
        let password = if is_valid { PASSWORD } else { "Wrong-horse-8-battery" };
        let caller =
            Caller { address: if is_valid { caller.address } else { wrong_login_address(op) }, ..caller.clone() };
        let request = Login { login, password: password.into(), totp: None };
        match topics.accounts.login(&caller, request).await {
            Ok(_) => Ok(RequestSuccess::default()),
            // This operation expects a refusal.
            Err(Problem::Unauthenticated(_)) if !is_valid => Ok(RequestSuccess::default()),
            Err(problem) => Err(problem),
        }
    }

    /// Starts the sessions of the run.
    pub async fn log_in_all(&mut self) -> anyhow::Result<()> {
        let logins: Vec<&'static str> = TENANTS.iter().map(|plan| plan.login).chain([ANALYST]).collect();
        for login in logins {
            let topics = {
                let handles = self.handles.lock();
                let handle = handles.values().next().ok_or_else(|| anyhow::anyhow!("no node is up"))?;
                Arc::clone(&handle.topics)
            };
            let caller = self.new_caller(None);
            let request = Login { login: login.into(), password: PASSWORD.into(), totp: None };
            let session = topics
                .accounts
                .login(&caller, request)
                .await
                .map_err(|problem| anyhow::anyhow!("{login}: {problem}"))?;
            self.tokens.insert(login, session.token);
        }
        Ok(())
    }
}

/// Returns the event as it is sent, the same bytes each time.
fn encode_event(op: &ClientOp, event: &DoorEvent) -> Bytes {
    let DoorEvent { kind, host, time_ms, value, uid, copy, .. } = event;
    let mut line = serde_json::json!({
        "product": "doors", "kind": kind, "door": op.key, "value": value, "event": format!("ev~{}~", op.id),
        "device": {"hostname": format!("h{host}")}, "time": crate::clock::EPOCH_MS + time_ms,
    });
    if let Some(uid) = uid {
        line["metadata"] = serde_json::json!({"uid": uid});
        line["copy"] = (*copy).into();
    }
    line.to_string().into()
}

/// Spreads wrong logins over many addresses, so that no address is locked out.
fn wrong_login_address(op: &ClientOp) -> std::net::IpAddr {
    let [.., high, low] = op.id.to_be_bytes();
    std::net::IpAddr::from([198, 18, high, low])
}

pub const fn to_outcome(reply: &ClientReply) -> OpOutcome {
    match reply {
        ClientReply::Ok(_) => OpOutcome::Ok,
        ClientReply::Failed(_) => OpOutcome::Failed,
        ClientReply::Unknown => OpOutcome::Unknown,
    }
}
