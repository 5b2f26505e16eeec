//! Requests of clients: each goes to a running node of its region, with a deadline, and gets a definite outcome or
//! `Unknown`.

use crate::history::{Kind, Op, Outcome};
use crate::plot::Signal;
use crate::random::Random;
use crate::setup::{ANALYST, CALLS, METERS, PASSWORD, TENANTS, address};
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
    pub requests: AtomicU64,
}

/// The response to a successful request.
#[derive(Clone, Debug, Default)]
pub struct Done {
    pub request: u128,
    /// Whether this is the stored response to an earlier attempt.
    pub replayed: bool,
}

#[derive(Debug)]
pub enum Reply {
    Ok(Done),
    /// The request definitely had no effect, with the reason.
    Failed(String),
    /// There was no response, or it leaves the outcome open.
    Unknown,
}

impl ClientPool {
    /// Returns a running node of a region.
    pub fn handle(&self, region: usize, random: &mut Random) -> Option<NodeHandle> {
        let handles = self.handles.lock();
        let here: Vec<&NodeHandle> =
            handles.values().filter(|handle| crate::setup::position(handle.topics.node.region.id) == region).collect();
        random.pick(&here).map(|handle| (*handle).clone())
    }

    /// Returns a caller with a new request id, and with the token of `login` if one is given.
    pub fn caller(&self, login: Option<&str>) -> Caller {
        let number = self.requests.fetch_add(1, Ordering::Relaxed);
        let bearer = login.and_then(|login| self.tokens.get(login).cloned());
        Caller {
            address: address(),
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
    pub async fn send(&self, op: &Op, random: &mut Random) -> Reply {
        let Some(mut handle) = self.handle(op.region, random) else { return Reply::Failed("no node is up".into()) };
        let login = match op.kind {
            Kind::Login | Kind::WrongLogin => None,
            Kind::Ingest(_) => Some(ANALYST),
            _ => Some(TENANTS[op.tenant].login),
        };
        let caller = self.caller(login);
        let response = tokio::select! {
            biased;
            _ = handle.ended.wait_for(|ended| *ended) => None,
            response = tokio::time::timeout(TIMEOUT, self.perform(&handle.topics, &caller, op)) => response.ok(),
        };
        let reply = match response {
            None => Reply::Unknown,
            Some(Ok(done)) => Reply::Ok(Done { request: caller.request_id, ..done }),
            Some(Err(problem)) => self.classify(op, &problem),
        };
        self.trace.event("told", &[op.id, op.region as u64], format!("{reply:?}").as_bytes());
        reply
    }

    fn classify(&self, op: &Op, problem: &Problem) -> Reply {
        match problem {
            Problem::Unavailable { reason: UnavailableReason::Timeout, .. } => Reply::Unknown,
            Problem::Internal | Problem::IdempotencyReuse => {
                self.trace.finding(format!("service: {:?} {} failed with: {problem}", op.kind, op.key));
                Reply::Unknown
            }
            other => Reply::Failed(other.to_string()),
        }
    }

    async fn perform(&self, topics: &Topics, caller: &Caller, op: &Op) -> ApiResult<Done> {
        if matches!(op.kind, Kind::Login | Kind::WrongLogin) {
            return self.log_in(topics, caller, op).await;
        }
        let who = topics.node.authenticate(caller.clone()).await?;
        let tenant = TENANTS[op.tenant].name;
        let at = RecordAt { tenant: tenant.into(), table: CALLS.into(), key: op.key.clone() };
        let write = WriteOptions {
            idempotency_key: Some(op.idempotency()),
            fingerprint: Some(*blake3::hash(op.idempotency().as_bytes()).as_bytes()),
            ..WriteOptions::default()
        };
        let owner = ("owner".to_owned(), Json::from(op.owner()));
        let note = ("note".to_owned(), Json::from(op.note()));
        let patch = |field| RecordChange::Patch(Patch { set: [field].into(), ..Patch::default() });
        // No entity tag is excluded, so this precondition always holds.
        let anything = || Precondition::Differs(Vec::new());
        let (change, precondition) = match &op.kind {
            Kind::Put => (RecordChange::Put([owner, note].into_iter().collect()), anything()),
            Kind::Patch => (patch(note), Precondition::Exists),
            Kind::Delete => (RecordChange::Delete, Precondition::Exists),
            Kind::Transact => {
                let add = RecordChange::Patch(Patch { increment: [("n".to_owned(), 1)].into(), ..Patch::default() });
                let operations = [(CALLS, patch(owner)), (METERS, add)].map(|(table, change)| TransactionOperation {
                    table: table.into(),
                    key: op.key.clone(),
                    precondition: anything(),
                    change: Some(change),
                    written_ms: None,
                });
                let done = topics.records.transact(&who, tenant, operations.into(), &write).await?;
                return Ok(Done { replayed: done.replayed, ..Done::default() });
            }
            Kind::Ingest(signal) => {
                let key = signal.is_keyed.then(|| op.idempotency());
                topics.ingestion.ingest(&who, "doors", vec![line(op, signal)], key.as_deref()).await?;
                return Ok(Done::default());
            }
            _ => {
                let level = if op.kind == Kind::Read { Level::Linearizable } else { Level::Local };
                return match topics
                    .records
                    .get_record(&who, &at, &ReadOptions { level, ..ReadOptions::default() })
                    .await
                {
                    Ok(_) | Err(Problem::NotFound { object: "record" }) => Ok(Done::default()),
                    Err(problem) => Err(problem),
                };
            }
        };
        let written = topics.records.write_record(&who, &at, change, precondition, &write).await?;
        Ok(Done { replayed: written.replayed, ..Done::default() })
    }

    async fn log_in(&self, topics: &Topics, caller: &Caller, op: &Op) -> ApiResult<Done> {
        let right = op.kind == Kind::Login;
        let login = if right { TENANTS[op.tenant].login.to_owned() } else { format!("mallory{}", op.id) };
        let password = if right { PASSWORD } else { "Wrong-horse-8-battery" };
        let caller = Caller { address: if right { caller.address } else { op_address(op) }, ..caller.clone() };
        let request = Login { login, password: password.into(), totp: None };
        match topics.accounts.login(&caller, request).await {
            Ok(_) => Ok(Done::default()),
            // This operation expects a refusal.
            Err(Problem::Unauthenticated(_)) if !right => Ok(Done::default()),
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
            let caller = self.caller(None);
            let request = Login { login: login.into(), password: PASSWORD.into(), totp: None };
            let begun = topics
                .accounts
                .login(&caller, request)
                .await
                .map_err(|problem| anyhow::anyhow!("{login}: {problem}"))?;
            self.tokens.insert(login, begun.token);
        }
        Ok(())
    }
}

/// Returns the event as it is sent, the same bytes each time.
fn line(op: &Op, signal: &Signal) -> Bytes {
    let Signal { kind, host, at_ms, value, uid, copy, .. } = signal;
    let mut line = serde_json::json!({
        "product": "doors", "kind": kind, "door": op.key, "value": value, "event": format!("ev~{}~", op.id),
        "device": {"hostname": format!("h{host}")}, "time": crate::clock::EPOCH_MS + at_ms,
    });
    if let Some(uid) = uid {
        line["metadata"] = serde_json::json!({"uid": uid});
        line["copy"] = (*copy).into();
    }
    line.to_string().into()
}

/// Spreads wrong logins over many addresses, so that no address is locked out.
fn op_address(op: &Op) -> std::net::IpAddr {
    let [.., high, low] = op.id.to_be_bytes();
    std::net::IpAddr::from([198, 18, high, low])
}

pub const fn outcome_of(reply: &Reply) -> Outcome {
    match reply {
        Reply::Ok(_) => Outcome::Ok,
        Reply::Failed(_) => Outcome::Failed,
        Reply::Unknown => Outcome::Unknown,
    }
}
