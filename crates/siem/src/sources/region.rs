//! The leased task that watches the sources of a whole region, so that it does not matter which node a sender uses.
//!
//! Each minute it collects the updates of all nodes, and writes an audit log entry for each new anomaly or fault. Its
//! rows preserve the baselines across restarts.

use super::activity::{HostDelays, SourceActivity};
use super::counts::{SOURCES_MAX, SourceUpdate};
use super::report::GetCountsCall;
use super::share::ShareBaseline;
use super::watch::audit_degradation;
use super::{PLATFORM, Sources};
use async_trait::async_trait;
use futures::future::join_all;
use machine::command::RowUpdate;
use model::NodeId;
use model::codec::{decode, encode};
use model::duration::HOUR_MS;
use replica::call::{Call, CallRegistry};
use replica::leases::handle::{LeaseHandle, LeaseLost, LeasedTask};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

const ROUND_INTERVAL: Duration = Duration::from_secs(60);
/// The number of rounds after which a source is stored even if nothing has happened.
const CHECKPOINT_ROUNDS: u32 = 5;
/// The rounds of a new source that are all stored, so that restarts do not keep it from becoming steady.
const WARM_UP_ROUNDS: u32 = 60;
/// The first byte of the rows' keys, which names their format.
const ROW_PREFIX: u8 = b'h';

/// The state of a source, by tenant and name.
type SourcesByTenant = BTreeMap<String, BTreeMap<String, TrackedSource>>;

#[derive(Default, Serialize, Deserialize)]
struct TrackedSource {
    activity: SourceActivity,
    rounds: u32,
    /// The usual share of understood events on each node.
    shares: BTreeMap<NodeId, ShareBaseline>,
    /// The time at which each kind of fault was recorded, within the last hour.
    recorded_ms: BTreeMap<String, u64>,
    /// The updates of this round.
    #[serde(skip)]
    delays: HostDelays,
    #[serde(skip)]
    faults: BTreeMap<String, String>,
}

pub fn tasks(sources: &Arc<Sources>) -> Vec<Arc<dyn LeasedTask>> {
    vec![Arc::clone(sources) as Arc<dyn LeasedTask>]
}

/// Asks a node for its updates, and returns its stored baselines to it, by tenant and source.
#[derive(Serialize, Deserialize)]
struct TakeUpdatesCall(Vec<(String, String, ShareBaseline)>);

impl Call for TakeUpdatesCall {
    const NAME: &'static str = "sources.news";
    const TIMEOUT: Duration = Duration::from_secs(2);
    type Response = Vec<SourceUpdate>;
}

#[async_trait]
impl LeasedTask for Sources {
    fn name(&self) -> String {
        "sources".to_owned()
    }

    async fn run(&self, mut lease: LeaseHandle) -> LeaseLost {
        let mut state = SourcesByTenant::new();
        for (key, row) in lease.load_rows(&[ROW_PREFIX]).await {
            if let (Ok((tenant, source)), Ok(tracked)) = (decode(&key[1..]), decode(&row)) {
                state.entry(tenant).or_default().insert(source, tracked);
            }
        }
        loop {
            tokio::time::sleep(ROUND_INTERVAL).await;
            // A node that is cut off would take every other node's sources for silent.
            if !self.collect_updates(&mut state).await {
                continue;
            }
            let mut rows = Vec::new();
            for (tenant, sources) in &mut state {
                rows.extend(self.end_tenant_round(tenant, sources).await);
            }
            state.retain(|_, sources| !sources.is_empty());
            if !rows.is_empty() && lease.checkpoint(rows, Vec::new()).await.is_err() {
                return LeaseLost;
            }
        }
    }
}

impl Sources {
    pub fn register(self: &Arc<Self>, calls: &mut CallRegistry) {
        calls.register(self, |topic, _, TakeUpdatesCall(baselines)| async move {
            Some(topic.counts.lock().take_updates(topic.node.now_ms(), baselines))
        });
        calls.register(self, |topic, _, GetCountsCall(tenant)| async move {
            let snapshot = topic.counts.lock().snapshot(topic.node.now_ms(), &topic.node.local.name, tenant.as_deref());
            serde_json::to_vec(&snapshot).ok()
        });
    }

    /// Adds the updates of the region's nodes. Returns whether most of them have responded.
    async fn collect_updates(&self, state: &mut SourcesByTenant) -> bool {
        let members = self.node.region_nodes();
        let responses = join_all(members.iter().map(|member| self.fetch_updates(member.id, state))).await;
        let is_majority = responses.iter().flatten().count() * 2 > members.len();
        for (member, updates) in members.iter().zip(responses) {
            for SourceUpdate { tenant, source, delays, baseline, faults } in updates.unwrap_or_default() {
                let sources = state.entry(tenant).or_default();
                if sources.len() > SOURCES_MAX * members.len() && !sources.contains_key(&source) {
                    continue;
                }
                let tracked = sources.entry(source).or_default();
                for (host, delay) in delays {
                    tracked
                        .delays
                        .entry(host)
                        .and_modify(|min_delay| *min_delay = delay.min(*min_delay))
                        .or_insert(delay);
                }
                tracked.shares.insert(member.id, baseline);
                tracked.faults.extend(faults);
            }
        }
        is_majority
    }

    async fn fetch_updates(&self, node_id: NodeId, state: &SourcesByTenant) -> Option<Vec<SourceUpdate>> {
        let mut baselines = Vec::new();
        for (tenant, sources) in state {
            for (name, source) in sources {
                baselines.extend(source.shares.get(&node_id).map(|baseline| (tenant.clone(), name.clone(), *baseline)));
            }
        }
        self.node.call(node_id, &TakeUpdatesCall(baselines)).await.ok()
    }

    /// Ends the round for the sources of a tenant. Returns the rows to store.
    async fn end_tenant_round(&self, tenant: &str, sources: &mut BTreeMap<String, TrackedSource>) -> Vec<RowUpdate> {
        let node = &*self.node;
        let mut rows = Vec::new();
        let is_resident = tenant == PLATFORM
            || node.control().tenant(tenant).is_some_and(|candidate| candidate.allows_region(node.region.id));
        for name in sources.keys().cloned().collect::<Vec<_>>() {
            let key = [vec![ROW_PREFIX], encode(&(tenant, &name))].concat();
            let Some(mut source) =
                sources.remove(&name).filter(|candidate| is_resident && !candidate.activity.is_expired())
            else {
                rows.push((key, None));
                continue;
            };
            let others: Vec<&SourceActivity> = sources.values().map(|other| &other.activity).collect();
            let reasons = source.end_round(node.world.clock.wall_ms(), &others);
            if !reasons.is_empty() || source.rounds <= WARM_UP_ROUNDS || source.rounds.is_multiple_of(CHECKPOINT_ROUNDS)
            {
                rows.push((key, Some(encode(&source))));
            }
            for reason in reasons {
                audit_degradation(node, tenant, &name, reason).await;
            }
            sources.insert(name, source);
        }
        rows
    }
}

impl TrackedSource {
    /// Returns the reasons to record.
    fn end_round(&mut self, now_ms: u64, others: &[&SourceActivity]) -> Vec<String> {
        self.rounds += 1;
        self.recorded_ms.retain(|_, at_ms| *at_ms + HOUR_MS > now_ms);
        let mut reasons = self.activity.tick(&std::mem::take(&mut self.delays), others);
        for (kind, reason) in std::mem::take(&mut self.faults) {
            self.recorded_ms.entry(kind).or_insert_with(|| {
                reasons.push(reason);
                now_ms
            });
        }
        reasons
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn source_monitoring_state_survives_restarts() {
        let mut source = TrackedSource::default();
        let mut reasons = Vec::new();
        for round in 0..40 {
            source.delays.extend((round < 20).then(|| ("pbx".to_owned(), 0)));
            source.faults.insert("share".into(), format!("fallen in round {round}"));
            reasons.extend(source.end_round(0, &[]));
            source = decode(&encode(&source)).unwrap();
        }
        assert_eq!(reasons, ["fallen in round 0", "silent: no event for 10 minutes"]);
    }
}
