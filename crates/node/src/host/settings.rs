//! Switches the running node to each version of the stored settings.
//!
//! An area that this node cannot run keeps its last good settings, leaves its tasks to other nodes, and is retried.

use super::telemetry;
use crate::config::Config;
use crate::settings::files::unpack;
use crate::settings::install::{self, Area, Faults, Installed, Rules};
use crate::topics::Topics;
use anyhow::{Context as _, Result};
use backup::TierConfig;
use detection::rules::RuleSet;
use detection::sigma::RuleError;
use machine::command::Command;
use machine::draft::AuditDraft;
use replica::Node;
use replica::leases::handle::propose_with_retry;
use siem::config::DetectionConfig;
use siem::detection::reload;
use siem::ingest::intake::ReconfigureRequest;
use siem::rules::snapshot::{RuleSnapshot, StoredRules};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::spawn_blocking;

const RETRY_INTERVAL: Duration = Duration::from_secs(5);

pub(super) struct Follower {
    topics: Arc<Topics>,
    own: Config,
    /// The configuration with the pipeline and the backups in force.
    pub(super) effective: watch::Sender<Config>,
    rules: watch::Sender<RuleSnapshot>,
    /// The channel to the pipeline, once that runs.
    pipeline: Option<mpsc::Sender<ReconfigureRequest>>,
    version: u64,
    latest: Option<Arc<Installed>>,
    /// The version whose files each area reads.
    in_use: BTreeMap<Area, Arc<Installed>>,
    faults: Faults,
}

impl Follower {
    /// Applies the current settings before any task or source runs.
    pub(super) async fn start(topics: &Arc<Topics>, own: &Config, rules: watch::Sender<RuleSnapshot>) -> Self {
        install::clean(own);
        topics.settings.own.get_or_init(|| own.clone());
        topics.blocks.configure(own.detection.blocks.clone());
        let effective = watch::Sender::new(own.clone());
        let (pipeline, latest, in_use, faults) = Default::default();
        let mut follower = Self {
            topics: Arc::clone(topics),
            own: own.clone(),
            effective,
            rules,
            pipeline,
            version: 0,
            latest,
            in_use,
            faults,
        };
        if topics.node.control().settings_version() > 0 {
            // The node's own files may be long outdated, so they are no fallback.
            let detection = DetectionConfig {
                dead_letters_bytes_max: own.detection.dead_letters_bytes_max,
                ..DetectionConfig::default()
            };
            follower.effective.send_modify(|config| (config.detection, config.backup) = (detection, None));
            topics.backups.configure(None);
            follower.switch_object_storage(None);
            follower.apply().await;
        }
        configure_object_storage(topics, &follower.effective.borrow());
        follower.publish();
        follower
    }

    /// Follows the node's own rules until settings are stored, and then those. Runs until the node stops.
    pub(super) async fn run(mut self, pipeline: mpsc::Sender<ReconfigureRequest>, refused_rules: Vec<RuleError>) {
        let node = Arc::clone(&self.topics.node);
        let mut recorded = Faults::new();
        let mut changes = node.control.machine.subscribe();
        let mut reloads = self.rules.subscribe();
        let mut watching = tokio::task::JoinSet::new();
        if self.version == 0 {
            watching.spawn(reload::watch(refused_rules, self.rules.clone(), Arc::clone(&node)));
        }
        self.pipeline = Some(pipeline);
        loop {
            self.publish();
            for (_, why) in self.faults.iter().filter(|(area, why)| recorded.get(area) != Some(why)) {
                record(&node, self.version, why).await;
            }
            recorded.clone_from(&self.faults);
            // Installing a snapshot of the control plane signals no change, so the loop also polls.
            let changed = async { drop(changes.wait_for(|_| node.control().settings_version() != self.version).await) };
            tokio::select! {
                biased;
                Ok(()) = reloads.changed() => continue,
                _ = tokio::time::timeout(RETRY_INTERVAL, changed) => {}
            }
            if node.control().settings_version() != self.version || !self.faults.is_empty() {
                watching.shutdown().await;
                self.apply().await;
                self.topics.settings.reconfigured.notify_one();
            }
        }
    }

    fn publish(&self) {
        let mut applied = self.topics.settings.applied.lock();
        let applied = applied.get_or_insert_default();
        applied.version = self.version;
        applied.faults = self.faults.clone();
        applied.has_rules = !reload::is_empty(&self.rules.borrow().rules);
    }

    /// Applies all areas of a new version, or retries the failed areas of the current one.
    async fn apply(&mut self) {
        let version = self.topics.node.control().settings_version();
        if version != self.version || self.latest.is_none() {
            let node = Arc::clone(&self.topics.node);
            let own = self.own.clone();
            let written =
                spawn_blocking(move || write(&node, &own, version)).await.unwrap_or_else(|error| Err(error.into()));
            let why = written.as_ref().err().map(|error| format!("{error:#}")).unwrap_or_default();
            self.version = version;
            self.latest = written.ok().map(Arc::new);
            self.faults = Area::ALL.map(|area| (area, why.clone())).into();
        }
        let Some(latest) = self.latest.clone() else { return };
        telemetry::set_log(latest.log());
        for area in std::mem::take(&mut self.faults).into_keys() {
            let switched = match area {
                Area::Rules => self.switch_rules(Arc::clone(&latest)).await,
                Area::Pipeline => self.switch_pipeline(Arc::clone(&latest)).await,
                Area::Backup => self.switch_backup(Arc::clone(&latest)).await,
            };
            match switched {
                Ok(()) => drop(self.in_use.insert(area, Arc::clone(&latest))),
                Err(error) => drop(self.faults.insert(area, latest.explain(&error))),
            }
        }
    }

    async fn switch_rules(&self, to: Arc<Installed>) -> Result<()> {
        let folder = to.folder.path().to_owned();
        let Rules { snapshot, blocks, .. } = spawn_blocking(move || to.rules()).await??;
        // A weak reference avoids a cycle: the node owns the rules.
        let node = Arc::downgrade(&self.topics.node);
        let own = self.own.clone();
        let load = Box::new(move |version| earlier_rules(&node.upgrade()?, &own, version));
        let stored = Some(Arc::new(StoredRules { version: self.version, folder, load }));
        self.rules.send_replace(RuleSnapshot { stored, ..snapshot });
        self.topics.blocks.configure(blocks);
        Ok(())
    }

    async fn switch_pipeline(&self, to: Arc<Installed>) -> Result<()> {
        let config = spawn_blocking(move || to.pipeline()).await??;
        self.effective.send_modify(|effective| effective.detection = config.clone());
        let (Some(pipeline), (done, outcome)) = (&self.pipeline, oneshot::channel()) else { return Ok(()) };
        pipeline.send((config, done)).await.ok().context("the pipeline has stopped")?;
        outcome.await?
    }

    async fn switch_backup(&self, installed: Arc<Installed>) -> Result<()> {
        self.switch_object_storage(installed.object_storage()?);
        let mut destination =
            spawn_blocking(move || installed.note_backup().and_then(|()| installed.backup())).await??;
        destination.iter_mut().for_each(|to| to.revision = self.version);
        let destination = destination.map(Arc::new);
        let backups = &self.topics.backups;
        if let Some((new, old)) =
            destination.as_ref().zip(backups.destination()).filter(|(new, old)| new.config.to != old.config.to)
        {
            let node = &self.topics.node;
            let to = new.config.to.clone();
            let key = old.signing_key(node);
            let noted =
                tokio::time::timeout(RETRY_INTERVAL, old.with_catalog(node, move |all| all.forward_to(&to, &key)))
                    .await;
            if !matches!(noted, Ok(Ok(()))) {
                tracing::warn!(?noted, "cannot store the new location in the former destination of backups");
            }
        }
        // Another destination ends a backup that is being written.
        if !destination.as_ref().zip(backups.destination()).is_some_and(|(new, old)| new.has_same_settings(&old)) {
            *self.topics.retention.backup_retention_ms.lock() = destination.as_ref().map(|to| to.retention_ms());
            self.effective.send_modify(|effective| effective.backup = destination.as_ref().map(|to| to.config.clone()));
            backups.configure(destination.clone());
        }
        spawn_blocking(move || install::reach(destination.as_deref())).await?
    }

    fn switch_object_storage(&self, new: Option<TierConfig>) {
        if self.effective.borrow().object_storage != new {
            self.effective.send_modify(|effective| effective.object_storage = new);
            configure_object_storage(&self.topics, &self.effective.borrow());
        }
    }
}

/// Gives the recordings the object storage that a configuration names.
fn configure_object_storage(topics: &Topics, config: &Config) {
    let cluster = &topics.node.cluster().name;
    let region = &topics.node.region.name;
    let storage = config.object_storage.as_ref().map(|to| to.storage(cluster, region, config.is_inert()));
    topics.recordings.copies.set_object_storage(storage);
}

fn write(node: &Arc<Node>, own: &Config, version: u64) -> Result<Installed> {
    let files = unpack(&node.control().settings.get(&version).context("the version is no longer stored")?.compressed)?;
    Installed::write(node, own, files)
}

fn earlier_rules(node: &Arc<Node>, own: &Config, version: u64) -> Option<Arc<RuleSet>> {
    match version {
        0 => own.rules().ok().map(|(snapshot, _)| snapshot.rules),
        _ => write(node, own, version).ok()?.rules().ok().map(|rules| rules.snapshot.rules),
    }
}

/// Audits an error as a refused file of the pipeline, which raises an alert.
async fn record(node: &Node, version: u64, reason: &str) {
    tracing::error!(version, why = reason, "this node cannot run a part of the stored settings");
    let tenant = Some("platform".into());
    let resource = Some(format!("pipeline/{}/settings/{version}", node.local.name));
    let draft = AuditDraft {
        tenant,
        resource,
        refused: Some(reason.into()),
        node: node.local.id,
        ..AuditDraft::new(audit::Action::ConfigUpdate)
    };
    propose_with_retry(node, &Command::Audit(draft)).await;
}
