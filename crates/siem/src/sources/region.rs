//! The leased task that watches the sources of a whole region, so that it does not matter which node a sender uses.
//!
//! Each minute it collects the updates of all nodes, and writes an audit log entry for each new anomaly or fault. Its
//! rows preserve the baselines across restarts.

use super::counts::{News, SOURCES_MAX};
use super::report::Tally;
use super::rhythm::{Habits, Heard};
use super::share::Usual;
use super::watch::record;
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

const ROUND: Duration = Duration::from_secs(60);
/// The number of rounds after which a source is stored even if nothing has happened.
const STORE_ROUNDS: u32 = 5;
/// The rounds of a new source that are all stored, so that restarts do not keep it from becoming steady.
const FIRST_ROUNDS: u32 = 60;
/// The first byte of the rows' keys, which names their format.
const ROW: u8 = b'h';

/// The state of a source, by tenant and name.
type State = BTreeMap<String, BTreeMap<String, Watched>>;

#[derive(Default, Serialize, Deserialize)]
struct Watched {
    activity: Habits,
    rounds: u32,
    /// The usual share of understood events on each node.
    shares: BTreeMap<NodeId, Usual>,
    /// The time at which each kind of fault was recorded, within the last hour.
    recorded_ms: BTreeMap<String, u64>,
    /// The updates of this round.
    #[serde(skip)]
    delays: Heard,
    #[serde(skip)]
    faults: BTreeMap<String, String>,
}

pub fn tasks(sources: &Arc<Sources>) -> Vec<Arc<dyn LeasedTask>> {
    vec![Arc::clone(sources) as Arc<dyn LeasedTask>]
}

/// Asks a node for its updates, and returns its stored baselines to it, by tenant and source.
#[derive(Serialize, Deserialize)]
struct TakeNews(Vec<(String, String, Usual)>);

impl Call for TakeNews {
    const NAME: &'static str = "sources.news";
    const TIMEOUT: Duration = Duration::from_secs(2);
    type Response = Vec<News>;
}

#[async_trait]
impl LeasedTask for Sources {
    fn name(&self) -> String {
        "sources".to_owned()
    }

    async fn run(&self, mut lease: LeaseHandle) -> LeaseLost {
        let mut state = State::new();
        for (key, row) in lease.load_rows(&[ROW]).await {
            if let (Ok((tenant, source)), Ok(watched)) = (decode(&key[1..]), decode(&row)) {
                state.entry(tenant).or_default().insert(source, watched);
            }
        }
        loop {
            tokio::time::sleep(ROUND).await;
            // A node that is cut off would take every other node's sources for silent.
            if !self.collect(&mut state).await {
                continue;
            }
            let mut rows = Vec::new();
            for (tenant, sources) in &mut state {
                rows.extend(self.judge(tenant, sources).await);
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
        calls.register(self, |topic, _, TakeNews(shares)| async move {
            Some(topic.counts.lock().take_news(topic.node.now_ms(), shares))
        });
        calls.register(self, |topic, _, Tally(tenant)| async move {
            let reading = topic.counts.lock().read(topic.node.now_ms(), &topic.node.local.name, tenant.as_deref());
            serde_json::to_vec(&reading).ok()
        });
    }

    /// Adds the updates of the region's nodes. Returns whether most of them have responded.
    async fn collect(&self, state: &mut State) -> bool {
        let members = self.node.region_nodes();
        let responses = join_all(members.iter().map(|member| self.news(member.id, state))).await;
        let is_majority = responses.iter().flatten().count() * 2 > members.len();
        for (member, news) in members.iter().zip(responses) {
            for News { tenant, source, heard, usual, faults } in news.unwrap_or_default() {
                let sources = state.entry(tenant).or_default();
                if sources.len() > SOURCES_MAX * members.len() && !sources.contains_key(&source) {
                    continue;
                }
                let watched = sources.entry(source).or_default();
                for (host, delay) in heard {
                    watched.delays.entry(host).and_modify(|least| *least = delay.min(*least)).or_insert(delay);
                }
                watched.shares.insert(member.id, usual);
                watched.faults.extend(faults);
            }
        }
        is_majority
    }

    async fn news(&self, of: NodeId, state: &State) -> Option<Vec<News>> {
        let mut shares = Vec::new();
        for (tenant, sources) in state {
            for (name, source) in sources {
                shares.extend(source.shares.get(&of).map(|usual| (tenant.clone(), name.clone(), *usual)));
            }
        }
        self.node.call(of, &TakeNews(shares)).await.ok()
    }

    /// Ends the round for the sources of a tenant. Returns the rows to store.
    async fn judge(&self, tenant: &str, sources: &mut BTreeMap<String, Watched>) -> Vec<RowUpdate> {
        let node = &*self.node;
        let mut rows = Vec::new();
        let is_here =
            tenant == PLATFORM || node.control().tenant(tenant).is_some_and(|one| one.allows_region(node.region.id));
        for name in sources.keys().cloned().collect::<Vec<_>>() {
            let key = [vec![ROW], encode(&(tenant, &name))].concat();
            let Some(mut source) = sources.remove(&name).filter(|one| is_here && !one.activity.is_forgotten()) else {
                rows.push((key, None));
                continue;
            };
            let others: Vec<&Habits> = sources.values().map(|other| &other.activity).collect();
            let reasons = source.end_round(node.world.clock.wall_ms(), &others);
            if !reasons.is_empty() || source.rounds <= FIRST_ROUNDS || source.rounds.is_multiple_of(STORE_ROUNDS) {
                rows.push((key, Some(encode(&source))));
            }
            for reason in reasons {
                record(node, tenant, &name, reason).await;
            }
            sources.insert(name, source);
        }
        rows
    }
}

impl Watched {
    /// Returns the reasons to record.
    fn end_round(&mut self, now_ms: u64, others: &[&Habits]) -> Vec<String> {
        self.rounds += 1;
        self.recorded_ms.retain(|_, at_ms| *at_ms + HOUR_MS > now_ms);
        let mut reasons = self.activity.pass(&std::mem::take(&mut self.delays), others);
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
    fn a_stored_source_is_missed_after_a_restart_and_no_fault_is_recorded_twice() {
        let mut source = Watched::default();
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
