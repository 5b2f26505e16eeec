//! Switches the running node to each version of the stored settings.
//!
//! An area that this node cannot run keeps its last good settings, leaves its tasks to other nodes, and is retried.

use super::telemetry;
use crate::config::Config;
use crate::settings::files::unpack;
use crate::settings::install::{self, AreaErrors, InstalledRules, InstalledSettings, SettingsArea};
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

pub(super) struct SettingsFollower {
    topics: Arc<Topics>,
    local_config: Config,
    /// The configuration with the pipeline and the backups in force.
    pub(super) effective_config: watch::Sender<Config>,
    rules: watch::Sender<RuleSnapshot>,
    /// The channel to the pipeline, once that runs.
    pipeline: Option<mpsc::Sender<ReconfigureRequest>>,
    version: u64,
    latest: Option<Arc<InstalledSettings>>,
    /// The version whose files each area reads.
    in_use: BTreeMap<SettingsArea, Arc<InstalledSettings>>,
    errors: AreaErrors,
}

impl SettingsFollower {
    /// Applies the current settings before any task or source runs.
    pub(super) async fn start(topics: &Arc<Topics>, local_config: &Config, rules: watch::Sender<RuleSnapshot>) -> Self {
        install::remove_leftovers(local_config);
        topics.settings.local_config.get_or_init(|| local_config.clone());
        topics.blocks.configure(local_config.detection.blocks.clone());
        let effective_config = watch::Sender::new(local_config.clone());
        let (pipeline, latest, in_use, errors) = Default::default();
        let mut follower = Self {
            topics: Arc::clone(topics),
            local_config: local_config.clone(),
            effective_config,
            rules,
            pipeline,
            version: 0,
            latest,
            in_use,
            errors,
        };
        if topics.node.control().settings_version() > 0 {
            // The node's own files may be long outdated, so they are no fallback.
            let detection = DetectionConfig {
                dead_letters_bytes_max: local_config.detection.dead_letters_bytes_max,
                ..DetectionConfig::default()
            };
            follower.effective_config.send_modify(|config| (config.detection, config.backup) = (detection, None));
            topics.backups.configure(None);
            follower.switch_object_storage(None);
            follower.apply().await;
        }
        configure_object_storage(topics, &follower.effective_config.borrow());
        follower.publish();
        follower
    }

    /// Follows the node's own rules until settings are stored, and then those. Runs until the node stops.
    pub(super) async fn run(mut self, pipeline: mpsc::Sender<ReconfigureRequest>, refused_rules: Vec<RuleError>) {
        let node = Arc::clone(&self.topics.node);
        let mut audited = AreaErrors::new();
        let mut changes = node.control.machine.subscribe();
        let mut reloads = self.rules.subscribe();
        let mut rule_watcher = tokio::task::JoinSet::new();
        if self.version == 0 {
            rule_watcher.spawn(reload::watch(refused_rules, self.rules.clone(), Arc::clone(&node)));
        }
        self.pipeline = Some(pipeline);
        loop {
            self.publish();
            for (_, reason) in self.errors.iter().filter(|(area, reason)| audited.get(area) != Some(reason)) {
                audit_error(&node, self.version, reason).await;
            }
            audited.clone_from(&self.errors);
            // Installing a snapshot of the control plane signals no change, so the loop also polls.
            let changed = async { drop(changes.wait_for(|_| node.control().settings_version() != self.version).await) };
            tokio::select! {
                biased;
                Ok(()) = reloads.changed() => continue,
                _ = tokio::time::timeout(RETRY_INTERVAL, changed) => {}
            }
            if node.control().settings_version() != self.version || !self.errors.is_empty() {
                rule_watcher.shutdown().await;
                self.apply().await;
                self.topics.settings.reconfigured.notify_one();
            }
        }
    }

    fn publish(&self) {
        let mut applied = self.topics.settings.applied.lock();
        let applied = applied.get_or_insert_default();
        applied.version = self.version;
        applied.errors = self.errors.clone();
        applied.has_rules = !reload::is_empty(&self.rules.borrow().rules);
    }

    /// Applies all areas of a new version, or retries the failed areas of the current one.
    async fn apply(&mut self) {
        let version = self.topics.node.control().settings_version();
        if version != self.version || self.latest.is_none() {
            let node = Arc::clone(&self.topics.node);
            let local_config = self.local_config.clone();
            let installed = spawn_blocking(move || install_version(&node, &local_config, version))
                .await
                .unwrap_or_else(|error| Err(error.into()));
            let reason = installed.as_ref().err().map(|error| format!("{error:#}")).unwrap_or_default();
            self.version = version;
            self.latest = installed.ok().map(Arc::new);
            self.errors = SettingsArea::ALL.map(|area| (area, reason.clone())).into();
        }
        let Some(latest) = self.latest.clone() else { return };
        telemetry::set_log_filter(latest.log_filter());
        for area in std::mem::take(&mut self.errors).into_keys() {
            let switched = match area {
                SettingsArea::Rules => self.switch_rules(Arc::clone(&latest)).await,
                SettingsArea::Pipeline => self.switch_pipeline(Arc::clone(&latest)).await,
                SettingsArea::Backup => self.switch_backup(Arc::clone(&latest)).await,
            };
            match switched {
                Ok(()) => drop(self.in_use.insert(area, Arc::clone(&latest))),
                Err(error) => drop(self.errors.insert(area, latest.format_error(&error))),
            }
        }
    }

    async fn switch_rules(&self, installed: Arc<InstalledSettings>) -> Result<()> {
        let folder = installed.folder.path().to_owned();
        let InstalledRules { snapshot, blocks, .. } = spawn_blocking(move || installed.load_rules()).await??;
        // A weak reference avoids a cycle: the node owns the rules.
        let node = Arc::downgrade(&self.topics.node);
        let local_config = self.local_config.clone();
        let load = Box::new(move |version| load_rules_of_version(&node.upgrade()?, &local_config, version));
        let stored = Some(Arc::new(StoredRules { version: self.version, folder, load }));
        self.rules.send_replace(RuleSnapshot { stored, ..snapshot });
        self.topics.blocks.configure(blocks);
        Ok(())
    }

    async fn switch_pipeline(&self, installed: Arc<InstalledSettings>) -> Result<()> {
        let config = spawn_blocking(move || installed.load_pipeline()).await??;
        self.effective_config.send_modify(|effective_config| effective_config.detection = config.clone());
        let (Some(pipeline), (reply, outcome)) = (&self.pipeline, oneshot::channel()) else { return Ok(()) };
        pipeline.send((config, reply)).await.ok().context("the pipeline has stopped")?;
        outcome.await?
    }

    async fn switch_backup(&self, installed: Arc<InstalledSettings>) -> Result<()> {
        self.switch_object_storage(installed.load_object_storage()?);
        let mut destination =
            spawn_blocking(move || installed.write_backup_file().and_then(|()| installed.load_backup())).await??;
        destination.iter_mut().for_each(|to| to.revision = self.version);
        let destination = destination.map(Arc::new);
        let backups = &self.topics.backups;
        if let Some((new, old)) =
            destination.as_ref().zip(backups.destination()).filter(|(new, old)| new.config.to != old.config.to)
        {
            let node = &self.topics.node;
            let to = new.config.to.clone();
            let key = old.signing_key(node);
            let forwarded = tokio::time::timeout(
                RETRY_INTERVAL,
                old.with_catalog(node, move |catalog| catalog.forward_to(&to, &key)),
            )
            .await;
            if !matches!(forwarded, Ok(Ok(()))) {
                tracing::warn!(?forwarded, "cannot store the new location in the former destination of backups");
            }
        }
        // Another destination ends a backup that is being written.
        if !destination.as_ref().zip(backups.destination()).is_some_and(|(new, old)| new.has_same_settings(&old)) {
            *self.topics.retention.backup_retention_ms.lock() = destination.as_ref().map(|to| to.retention_ms());
            self.effective_config.send_modify(|effective_config| {
                effective_config.backup = destination.as_ref().map(|to| to.config.clone())
            });
            backups.configure(destination.clone());
        }
        spawn_blocking(move || install::check_destination(destination.as_deref())).await?
    }

    fn switch_object_storage(&self, tier: Option<TierConfig>) {
        if self.effective_config.borrow().object_storage != tier {
            self.effective_config.send_modify(|effective_config| effective_config.object_storage = tier);
            configure_object_storage(&self.topics, &self.effective_config.borrow());
        }
    }
}

/// Gives the recordings the object storage that a configuration names.
fn configure_object_storage(topics: &Topics, config: &Config) {
    let cluster = &topics.node.cluster().name;
    let region = &topics.node.region.name;
    let storage = config.object_storage.as_ref().map(|tier| tier.storage(cluster, region, config.is_inert()));
    topics.recordings.copies.set_object_storage(storage);
}

fn install_version(node: &Arc<Node>, local_config: &Config, version: u64) -> Result<InstalledSettings> {
    let files = unpack(&node.control().settings.get(&version).context("the version is no longer stored")?.compressed)?;
    InstalledSettings::write(node, local_config, files)
}

fn load_rules_of_version(node: &Arc<Node>, local_config: &Config, version: u64) -> Option<Arc<RuleSet>> {
    match version {
        0 => local_config.load_rules().ok().map(|(snapshot, _)| snapshot.rules),
        _ => install_version(node, local_config, version).ok()?.load_rules().ok().map(|rules| rules.snapshot.rules),
    }
}

/// Audits an error as a refused file of the pipeline, which raises an alert.
async fn audit_error(node: &Node, version: u64, reason: &str) {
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
