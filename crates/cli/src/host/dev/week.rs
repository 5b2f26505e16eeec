//! The last week of the sample company, as the customers' applications would have written it.

use super::recorder::BUCKET;
use crate::connection::Client;
use anyhow::{Context as _, Result};
use company::{Company, CompanyAction, CompanyEvent, OFFICE, PhoneCall, scenarios};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use model::limit::TRANSACTION_OPERATIONS_MAX;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// It sorts before the other tables, so the console opens it first.
pub(super) const TABLE: &str = "call_log";
const TABLES: &str = include_str!("../../../../../cluster/controls/sample/contact-centre.toml");
const COMPANY: Company = Company { seed: 1, seats: 12, calls: 6 };
const HOUR_S: u64 = 3_600;
/// A week, less the time by which detection could take its first events for too old.
const SPAN_S: u64 = 167 * HOUR_S;
/// The states of the latest calls, which have not ended.
const LIVE_CALL_STATES: [&str; 3] = ["ringing", "answered", "answered"];
const CONCURRENCY: usize = 4;
const BATCH_EVENTS: usize = 1_000;

pub(super) struct SampleWeek {
    events: Vec<CompanyEvent>,
    now_s: u64,
}

impl SampleWeek {
    pub fn ending_at(now_ms: u64) -> Self {
        let now_s = now_ms / 1_000;
        let planted = [
            scenarios::erasure(now_s - 26 * HOUR_S),
            scenarios::toll_fraud(now_s - HOUR_S / 2, 0),
            scenarios::break_in(now_s - 60),
        ];
        let mut events = [COMPANY.activity(now_s - SPAN_S..now_s), planted.concat()].concat();
        events.sort_by_key(|event| event.at_s);
        Self { events, now_s }
    }

    fn tenant_events(&self, tenant: &'static str) -> impl Iterator<Item = &CompanyEvent> {
        self.events.iter().filter(move |event| event.tenant == tenant)
    }

    /// Returns a customer's calls with their keys, oldest first.
    fn calls(&self, tenant: &'static str) -> Vec<(String, &PhoneCall)> {
        let calls = self
            .tenant_events(tenant)
            .filter_map(|event| if let CompanyAction::Call(call) = &event.act { Some(call) } else { None });
        (1..).zip(calls).map(|(number, call)| (format!("call-{number:04}"), call)).collect()
    }

    /// Creates a customer's tables, with its callers and calls. Its bucket must exist.
    pub async fn write_records(&self, admin: &Client, tenant: &'static str) -> Result<()> {
        let file: BTreeMap<String, Value> = toml::from_str(TABLES)?;
        let tables = file.get("tables").and_then(Value::as_object).context("the sample has no tables")?;
        for (name, table) in tables.iter().rev() {
            let mut table = table.clone();
            table["name"] = json!(name);
            admin.post(&format!("/v1/tenants/{tenant}/tables"), &table).await?;
        }
        let put = |table, key: &str, fields| json!({"op": "put", "table": table, "key": key, "fields": fields});
        let calls = self.calls(tenant);
        let callers = BTreeMap::from_iter(calls.iter().map(|(_, call)| (&call.caller.key, &call.caller)));
        let callers = callers
            .iter()
            .map(|(key, caller)| put("callers", key, json!({"name": caller.name, "phones": caller.phones})));
        // The calls refer to them.
        transact(admin, tenant, &Vec::from_iter(callers)).await?;
        let mut operations = Vec::new();
        for (age, (key, call)) in (0..).zip(calls.iter().rev()) {
            let mut fields = json!({"at": call.start_s * 1_000, "caller": call.caller.name, "phones": call.caller.phones,
                "subject": call.caller.key, "queue": call.queue, "agent": call.agent, "state": "missed"});
            if let Some(state) = LIVE_CALL_STATES.get(age as usize) {
                let agent = (age > 0).then(|| COMPANY.staff(self.now_s).swap_remove(age as usize).name);
                let at_ms = (self.now_s - 20 * (age + 1)) * 1_000;
                [fields["state"], fields["at"], fields["agent"]] = [json!(state), json!(at_ms), json!(agent)];
            } else if call.agent.is_some() {
                [fields["state"], fields["seconds"], fields["recording"]] =
                    [json!("ended"), json!(call.seconds), json!(recording_name(key))];
            }
            operations.push(put(TABLE, key, fields));
        }
        transact(admin, tenant, &operations).await
    }

    /// Uploads a customer's recordings, the latest first.
    pub async fn upload_recordings(&self, agent: &Client, tenant: &'static str) -> Result<()> {
        let ended =
            self.calls(tenant).into_iter().rev().skip(LIVE_CALL_STATES.len()).filter(|(_, call)| call.agent.is_some());
        let uploads = ended.map(|(key, call)| {
            json!({"name": recording_name(&key), "content": model::Value::Bytes(call.queue.recording().into()).to_json(),
                "content_type": "audio/wav", "metadata": {"subject": call.caller.key}})
        });
        post_all(agent, &format!("/v1/tenants/{tenant}/buckets/{BUCKET}/recordings"), uploads).await
    }

    /// Sends the logs of a tenant's machines in their order, and the logins to the agents' desktop.
    pub async fn send_events(&self, analyst: &Client, tenant: &'static str) -> Result<()> {
        let mut events = Vec::new();
        for CompanyEvent { at_s, act: action, .. } in self.tenant_events(tenant) {
            match action {
                CompanyAction::Log { line } => events.push(json!({"message": line})),
                CompanyAction::Login { agent, typos } => events.extend((0..=*typos).rev().map(|remaining| {
                    json!({"class_uid": 3002, "activity_id": 1, "status_id": if remaining > 0 { 2 } else { 1 },
                        "time": (at_s - 5 * remaining) * 1_000, "user": {"name": agent}, "src_endpoint": {"ip": OFFICE},
                        "service": {"name": "desktop"}})
                })),
                _ => {}
            }
        }
        for batch in events.chunks(BATCH_EVENTS) {
            analyst.post("/v1/events?source=samples", &batch).await?;
        }
        Ok(())
    }
}

fn recording_name(key: &str) -> String {
    format!("calls/{key}.wav")
}

async fn transact(client: &Client, tenant: &str, operations: &[Value]) -> Result<()> {
    let transactions = operations.chunks(TRANSACTION_OPERATIONS_MAX).map(|batch| json!({"operations": batch}));
    post_all(client, &format!("/v1/tenants/{tenant}/transactions"), transactions).await
}

async fn post_all(client: &Client, path: &str, bodies: impl Iterator<Item = Value>) -> Result<()> {
    let post = async |body: Value| client.post(path, &body).await.map(drop);
    stream::iter(bodies).map(Ok).try_for_each_concurrent(CONCURRENCY, post).await
}
