//! The requests about settings that nodes send each other.

use super::StoredSettings;
use super::applied::Applied;
use super::files::unpack;
use super::install::{Area, Installed};
use super::own::{self, Parts};
use bytes::Bytes;
use futures::future::join_all;
use replica::Node;
use replica::call::{Call, CallRegistry};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use transport::Peer;

const OFFERS_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Serialize, Deserialize)]
pub(crate) struct Report;

impl Call for Report {
    const NAME: &'static str = "settings.report";
    const TIMEOUT: Duration = Duration::from_secs(2);
    const CROSSES_REGIONS: bool = true;
    type Response = Applied;
}

/// Requests the errors that a version would add to those that a node already has.
#[derive(Serialize, Deserialize)]
pub(super) struct Check(pub Bytes);

impl Call for Check {
    const NAME: &'static str = "settings.check";
    const TIMEOUT: Duration = Duration::from_secs(15);
    const CROSSES_REGIONS: bool = true;
    type Response = Vec<String>;
}

#[derive(Serialize, Deserialize)]
pub(super) struct OwnFiles;

impl Call for OwnFiles {
    const NAME: &'static str = "settings.files";
    const TIMEOUT: Duration = Duration::from_secs(15);
    const CROSSES_REGIONS: bool = true;
    type Response = Result<Parts, String>;
}

pub(crate) fn register(calls: &mut CallRegistry, topic: &Arc<StoredSettings>) {
    calls.register(topic, |topic, _: Peer, Report| async move { topic.report() });
    calls.register(topic, |topic, _: Peer, Check(packed)| async move {
        // A real node that is still starting has not checked anything.
        (topic.is_simulated || topic.own.get().is_some()).then_some(())?;
        let (Some(own), node) = (topic.own.get().cloned(), Arc::clone(&topic.node)) else { return Some(Vec::new()) };
        let check = move || {
            let faults = |packed: &[u8]| anyhow::Ok(Installed::write(&node, &own, unpack(packed)?)?.check());
            let mut found = match faults(&packed) {
                Ok(found) => found,
                Err(error) => return vec![format!("{error:#}")],
            };
            if let Some((_, present)) = node.control().settings.last_key_value().filter(|_| !found.is_empty()) {
                let known = faults(&present.compressed).unwrap_or_default();
                found.retain(|area, why| known.get(area) != Some(why));
            }
            found.into_values().collect()
        };
        topic.node.world.background.spawn_blocking(check).await.ok()
    });
    calls.register(topic, |topic, _: Peer, OwnFiles| async move {
        let own = topic.own.get()?.clone();
        topic
            .node
            .world
            .background
            .spawn_blocking(move || own::parts(&own).map_err(|error| format!("{error:#}")))
            .await
            .ok()
    });
}

/// Sends a request to all nodes concurrently. Returns the region's name, the node's name and the response of each.
pub(crate) async fn ask_all<C: Call>(node: &Node, request: &C) -> Vec<(String, String, Option<C::Response>)> {
    let cluster = node.cluster();
    let mut asked = Vec::new();
    for (region, one) in cluster.nodes() {
        asked.push(async { (region.name.clone(), one.name.clone(), node.call(one.id, request).await.ok()) });
    }
    join_all(asked).await
}

impl StoredSettings {
    pub(crate) fn report(&self) -> Option<Applied> {
        let mut applied = self.applied.lock().clone()?;
        let faults = self.ingestion.config_errors();
        if !faults.is_empty() {
            applied.faults.entry(Area::Pipeline).or_insert_with(|| faults.join("; "));
        }
        Some(applied)
    }

    /// Lets a simulated node, which applies no settings, report its tasks and learn those of the others.
    pub async fn exchange_offers(self: Arc<Self>) {
        *self.applied.lock() = Some(Applied { has_rules: true, ..Applied::default() });
        self.reconfigured.notify_one();
        self.collect_offers().await;
    }

    /// Learns which tasks the region's nodes can run, while this node assigns them. Runs until the node stops.
    pub(crate) async fn collect_offers(self: Arc<Self>) {
        let node = &*self.node;
        loop {
            let members = if node.home_group().group.is_leader() { node.region_nodes() } else { Vec::new() };
            self.offers.send_modify(|offers| offers.retain(|id, _| members.iter().any(|one| one.id == *id)));
            let offers = &self.offers;
            let mut asked = Vec::new();
            for one in &members {
                asked.push(async move {
                    if let Ok(applied) = node.call(one.id, &Report).await
                        && !applied.tasks.is_empty()
                    {
                        offers.send_modify(|offers| drop(offers.insert(one.id, applied.offers())));
                    }
                });
            }
            join_all(asked).await;
            tokio::time::sleep(node.world.until_next_tick(OFFERS_INTERVAL)).await;
        }
    }
}
