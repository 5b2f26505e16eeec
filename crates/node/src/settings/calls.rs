//! The requests about settings that nodes send each other.

use super::SettingsService;
use super::applied::AppliedSettings;
use super::files::unpack;
use super::install::{InstalledSettings, SettingsArea};
use super::local::{self, LocalSettings};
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
pub(crate) struct ReadAppliedSettings;

impl Call for ReadAppliedSettings {
    const NAME: &'static str = "settings.report";
    const TIMEOUT: Duration = Duration::from_secs(2);
    const CROSSES_REGIONS: bool = true;
    type Response = AppliedSettings;
}

/// Requests the errors that a version would add to those that a node already has.
#[derive(Serialize, Deserialize)]
pub(super) struct CheckSettings(pub Bytes);

impl Call for CheckSettings {
    const NAME: &'static str = "settings.check";
    const TIMEOUT: Duration = Duration::from_secs(15);
    const CROSSES_REGIONS: bool = true;
    type Response = Vec<String>;
}

#[derive(Serialize, Deserialize)]
pub(super) struct ReadLocalSettings;

impl Call for ReadLocalSettings {
    const NAME: &'static str = "settings.files";
    const TIMEOUT: Duration = Duration::from_secs(15);
    const CROSSES_REGIONS: bool = true;
    type Response = Result<LocalSettings, String>;
}

pub(crate) fn register(calls: &mut CallRegistry, service: &Arc<SettingsService>) {
    calls.register(service, |service, _: Peer, ReadAppliedSettings| async move { service.applied_settings() });
    calls.register(service, |service, _: Peer, CheckSettings(packed)| async move {
        // A real node that is still starting has not checked anything.
        (service.is_simulated || service.local_config.get().is_some()).then_some(())?;
        let (Some(local_config), node) = (service.local_config.get().cloned(), Arc::clone(&service.node)) else {
            return Some(Vec::new());
        };
        let check = move || {
            let check_version =
                |packed: &[u8]| anyhow::Ok(InstalledSettings::write(&node, &local_config, unpack(packed)?)?.check());
            let mut errors = match check_version(&packed) {
                Ok(errors) => errors,
                Err(error) => return vec![format!("{error:#}")],
            };
            if let Some((_, current)) = node.control().settings.last_key_value().filter(|_| !errors.is_empty()) {
                let current_errors = check_version(&current.compressed).unwrap_or_default();
                errors.retain(|area, error| current_errors.get(area) != Some(error));
            }
            errors.into_values().collect()
        };
        service.node.world.background.spawn_blocking(check).await.ok()
    });
    calls.register(service, |service, _: Peer, ReadLocalSettings| async move {
        let local_config = service.local_config.get()?.clone();
        service
            .node
            .world
            .background
            .spawn_blocking(move || local::export_settings(&local_config).map_err(|error| format!("{error:#}")))
            .await
            .ok()
    });
}

/// Sends a request to all nodes concurrently. Returns the region's name, the node's name and the response of each.
pub(crate) async fn call_all_nodes<C: Call>(node: &Node, request: &C) -> Vec<(String, String, Option<C::Response>)> {
    let cluster = node.cluster();
    let mut requests = Vec::new();
    for (region, member) in cluster.nodes() {
        requests.push(async { (region.name.clone(), member.name.clone(), node.call(member.id, request).await.ok()) });
    }
    join_all(requests).await
}

impl SettingsService {
    pub(crate) fn applied_settings(&self) -> Option<AppliedSettings> {
        let mut applied = self.applied.lock().clone()?;
        let pipeline_errors = self.ingestion.config_errors();
        if !pipeline_errors.is_empty() {
            applied.errors.entry(SettingsArea::Pipeline).or_insert_with(|| pipeline_errors.join("; "));
        }
        Some(applied)
    }

    /// Lets a simulated node, which applies no settings, report its tasks and learn those of the others.
    pub async fn exchange_offers(self: Arc<Self>) {
        *self.applied.lock() = Some(AppliedSettings { has_rules: true, ..AppliedSettings::default() });
        self.reconfigured.notify_one();
        self.collect_offers().await;
    }

    /// Learns which tasks the region's nodes can run, while this node assigns them. Runs until the node stops.
    pub(crate) async fn collect_offers(self: Arc<Self>) {
        let node = &*self.node;
        loop {
            let members = if node.home_group().group.is_leader() { node.region_nodes() } else { Vec::new() };
            self.offers.send_modify(|offers| offers.retain(|id, _| members.iter().any(|member| member.id == *id)));
            let offers = &self.offers;
            let mut requests = Vec::new();
            for member in &members {
                requests.push(async move {
                    if let Ok(applied) = node.call(member.id, &ReadAppliedSettings).await
                        && !applied.tasks.is_empty()
                    {
                        offers.send_modify(|offers| drop(offers.insert(member.id, applied.offers())));
                    }
                });
            }
            join_all(requests).await;
            tokio::time::sleep(node.world.until_next_tick(OFFERS_INTERVAL)).await;
        }
    }
}
