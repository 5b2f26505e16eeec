//! The topics of a node. Each gets the other topics that it uses, and no more.

use crate::cluster::ClusterOverview;
use crate::holdings::HoldingsService;
use crate::keys::KeyRotations;
use crate::settings::SettingsService;
use crate::settings::install::SettingsArea;
use crate::status::StatusChecker;
use backup::schedule::BackupScheduler;
use backup::schedule::destination::Destination;
use controls::continuity::Continuity;
use controls::probes::Prober;
use controls::processing::Processing;
use controls::registers::Registers;
use controls::releases::Releases;
use controls::reports::Reports;
use controls::sites::Sites;
use controls::status::Assessor;
use controls::subjects::Subjects;
use iam::access::AccessWorkflow;
use iam::accounts::Accounts;
use iam::audit::Auditor;
use pipeline::sink::Sink;
use pipeline::transform::enrich::CountryLookup;
use recordings::Recordings;
use recordings::feed::BucketFeed;
use replica::Node;
use replica::call::CallRegistry;
use replica::leases::assign::LeasedTasks;
use replica::leases::handle::LeasedTask;
use siem::blocks::Blocks;
use siem::config::ArchiveConfig;
use siem::consumers::SiemConsumers;
use siem::detection::Detection;
use siem::detection::shard::Shard;
use siem::incidents::Incidents;
use siem::ingest::Ingestion;
use siem::rules::snapshot::RuleSnapshot;
use siem::search::Search;
use siem::search::archiver::ArchiveFolders;
use siem::search::worker::ArchiveTiming;
use std::sync::Arc;
use store::catalog::Catalog;
use store::records::Records;
use store::replication::links::ReplicationLinks;
use store::retention::Retention;
use tokio::sync::watch;

/// The settings of the topics.
#[derive(Clone)]
pub struct TopicSettings {
    /// The lifetime of sessions in milliseconds.
    pub session_lifetime_ms: u64,
    pub password_cost: identity::password::HashCost,
    /// The detection rules, updated when they change.
    pub rules: watch::Receiver<RuleSnapshot>,
    /// The list that locates addresses, if one is configured.
    pub country_lookup: Option<Arc<CountryLookup>>,
    /// The sinks that notifications are sent to, until a pipeline starts.
    pub sinks: Vec<Arc<dyn Sink>>,
    /// The destination of the region's backups, if there is one.
    pub backup: Option<Arc<Destination>>,
    /// The store of the bytes of recordings and of archived events.
    pub blobs: Option<Arc<dyn blobs::files::Files>>,
    /// Whether the node encrypts its state. Otherwise it keeps no recordings.
    pub has_root_key: bool,
    /// The data folder. A simulated node has none.
    pub data_dir: Option<std::path::PathBuf>,
}

/// A node's Raft groups, and the topics on them.
pub struct Topics {
    pub node: Arc<Node>,
    pub links: Arc<ReplicationLinks>,
    pub records: Arc<Records>,
    pub catalog: Arc<Catalog>,
    pub recordings: Arc<Recordings>,
    pub bucket_feed: Arc<BucketFeed>,
    pub retention: Arc<Retention>,
    pub accounts: Arc<Accounts>,
    pub workflow: Arc<AccessWorkflow>,
    pub auditor: Arc<Auditor>,
    pub ingestion: Arc<Ingestion>,
    pub search: Arc<Search>,
    pub detection: Arc<Detection>,
    pub incidents: Arc<Incidents>,
    pub blocks: Arc<Blocks>,
    pub backups: Arc<BackupScheduler>,
    pub overview: Arc<ClusterOverview>,
    pub rotations: Arc<KeyRotations>,
    pub registers: Arc<Registers>,
    pub prober: Arc<Prober>,
    pub assessor: Arc<Assessor>,
    pub sites: Arc<Sites>,
    pub processing: Arc<Processing>,
    pub subjects: Arc<Subjects>,
    pub releases: Arc<Releases>,
    pub continuity: Arc<Continuity>,
    pub reports: Arc<Reports>,
    pub settings: Arc<SettingsService>,
    pub status: Arc<StatusChecker>,
    pub topology: Arc<topology::TopologyService>,
    /// The handlers of the requests of other nodes.
    pub(crate) calls: Arc<CallRegistry>,
    pub(crate) relay_receiver: Arc<crate::relay::RelayReceiver>,
}

impl Topics {
    pub(crate) fn new(node: &Arc<Node>, settings: &TopicSettings) -> Arc<Self> {
        let mut topics = Self::wire(node, settings);
        topics.calls = Arc::new(topics.register_handlers(settings));
        node.calls.get_or_init(|| Arc::downgrade(&topics.calls));
        Arc::new(topics)
    }

    fn register_handlers(&self, settings: &TopicSettings) -> CallRegistry {
        let mut calls = CallRegistry::new(self.node.region.id);
        replica::call_routing::register(&mut calls, &self.node);
        replica::release::budget::register(&mut calls, &self.node);
        replica::audit_log::holder::register(&mut calls, &self.node);
        crate::cluster::groups::register(&mut calls, &self.node);
        crate::cluster::replica_check::register(&mut calls, &self.overview);
        store::replication::lineage::register(&mut calls, &self.node);
        store::retention::erasure::register(&mut calls, &self.retention);
        store::retention::lagging::register(&mut calls, &self.node);
        self.recordings.register(&mut calls);
        self.search.register(&mut calls);
        self.accounts.register_calls(&mut calls);
        crate::copy_check::register(&mut calls, &self.recordings);
        self.backups.register(&mut calls);
        crate::relay::register(&mut calls, &self.node, &self.relay_receiver);
        controls::status::register_calls(&mut calls, &self.node);
        controls::subjects::register_calls(&mut calls, &self.node);
        let backups = Arc::clone(&self.backups);
        let ingestion = Arc::clone(&self.ingestion);
        let incidents = Arc::clone(&self.incidents);
        let data_dir = settings.data_dir.clone();
        HoldingsService { backups, ingestion, search: Arc::clone(&self.search), incidents, data_dir }
            .register(&mut calls);
        crate::settings::calls::register(&mut calls, &self.settings);
        self.status.register(&mut calls);
        self.node.clocks.register(&mut calls);
        self.ingestion.sources.register(&mut calls);
        crate::cluster::sampler::register(&mut calls, &self.overview);
        crate::cluster::load::register(&mut calls, &self.node);
        crate::cluster::usage::register(&mut calls, &self.overview);
        topology::register(&mut calls, &self.topology);
        calls
    }

    fn wire(node: &Arc<Node>, settings: &TopicSettings) -> Self {
        let TopicSettings { session_lifetime_ms, password_cost, rules, country_lookup, sinks, backup, blobs, .. } =
            settings.clone();
        let node = || Arc::clone(node);
        let links = Arc::new(ReplicationLinks::default());
        let auditor = Arc::new(Auditor::new(node()));
        let workflow = Arc::new(AccessWorkflow::new(node(), Arc::clone(&auditor)));
        let recordings = Arc::new(Recordings::new(node(), blobs, settings.has_root_key));
        let search = Arc::new(Search::new(Arc::clone(&recordings), rules.clone(), country_lookup));
        let incidents = Arc::new(Incidents::new(node(), rules.clone(), Arc::clone(&search), sinks));
        let consumers = SiemConsumers { node: node(), search: Arc::clone(&search), incidents: Arc::clone(&incidents) };
        let backup_retention_ms = backup.as_ref().map(|destination| destination.retention_ms());
        let last_backup_ms =
            |node: &Node| backup::schedule::status::BackupStatus::load(node).map_or(0, |status| status.timestamp_ms);
        let retention = Arc::new(Retention::new(
            node(),
            Arc::new(consumers),
            backup_retention_ms,
            last_backup_ms,
            Arc::clone(&recordings) as _,
        ));
        let backups = Arc::new(BackupScheduler::new(node(), backup, Arc::clone(&recordings)));
        recordings.repair.set_backups(Box::new(backup::schedule::SecondCopy(Arc::downgrade(&backups))));
        let ingestion = Arc::new(Ingestion::new(node(), settings.rules.clone()));
        let overview = ClusterOverview {
            ingestion: Arc::clone(&ingestion),
            node: node(),
            links: Arc::clone(&links),
            backups: Arc::clone(&backups),
            recordings: Arc::clone(&recordings),
            history: Default::default(),
            slow_requests: Default::default(),
            replica_differences: Default::default(),
            replicas_matched_at: Default::default(),
        };
        let records = Arc::new(Records::new(node()));
        let processing = Arc::new(Processing::new(node()));
        records.set_search_binary_locator(archive::searcher::find_binary);
        let bucket_feed = Arc::new(BucketFeed { recordings: Arc::clone(&recordings), records: Arc::clone(&records) });
        let detection = Arc::new(Detection::new(node(), rules));
        let assessor =
            Arc::new(Assessor::new(node(), Arc::clone(&backups), Arc::clone(&detection), Arc::clone(&incidents)));
        let overview = Arc::new(overview);
        let (local_config, applied, offers, reconfigured) = Default::default();
        let settings_service = Arc::new(SettingsService {
            is_simulated: settings.data_dir.is_none(),
            node: node(),
            ingestion: Arc::clone(&ingestion),
            local_config,
            applied,
            offers,
            reconfigured,
        });
        Self {
            node: node(),
            status: Arc::new(StatusChecker::new(
                &overview,
                &settings_service,
                &detection,
                &incidents,
                &search,
                &assessor,
            )),
            settings: settings_service,
            catalog: Arc::new(Catalog::new(node())),

            accounts: Arc::new(Accounts::new(node(), Arc::clone(&workflow), session_lifetime_ms, password_cost)),
            ingestion,

            overview,
            rotations: Arc::new(KeyRotations { node: node() }),
            blocks: Arc::new(Blocks::new(node(), settings.rules.clone())),
            registers: Arc::new(Registers::new(node())),
            prober: Arc::new(Prober::new(node(), Arc::clone(&recordings))),
            sites: Arc::new(Sites::new(node())),
            releases: Arc::new(Releases::new(node())),
            continuity: Arc::new(Continuity::new(node())),
            subjects: Arc::new(Subjects::new(node(), Arc::clone(&records), Arc::clone(&retention))),
            reports: Arc::new(Reports::new(node(), Arc::clone(&assessor), Arc::clone(&processing))),
            topology: Arc::new(topology::TopologyService::new(node(), Arc::clone(&links))),
            calls: Arc::new(CallRegistry::new(node().region.id)),
            relay_receiver: Arc::default(),
            records,
            recordings,
            bucket_feed,
            retention,
            detection,
            assessor,
            processing,
            links,
            workflow,
            auditor,
            search,
            incidents,
            backups,
        }
    }

    /// Opens the archive of events if it is enabled, and hands it to backups and leases.
    pub async fn open_archive(
        &self,
        config: &ArchiveConfig,
        folders: Option<ArchiveFolders<'_>>,
        timing: ArchiveTiming,
    ) -> anyhow::Result<()> {
        self.search.open(config, folders, timing).await?;
        let search = Arc::clone(&self.search);
        self.backups.archive_exporter.get_or_init(|| Some(Arc::new(move || search.export())));
        self.settings.reconfigured.notify_one();
        Ok(())
    }

    /// Returns the leased tasks, and the future that updates them after each change of the pipeline or the settings.
    pub(crate) fn follow_leased_tasks(
        self: Arc<Self>,
        settings: TopicSettings,
    ) -> (LeasedTasks, impl Future<Output = ()>) {
        let mut reloads = self.incidents.sinks.changes();
        let (sender, tasks) = watch::channel(self.leased_tasks(settings.clone()));
        let updater = async move {
            loop {
                tokio::select! {
                    biased;
                    Ok(()) = reloads.changed() => {}
                    () = self.settings.reconfigured.notified() => {}
                }
                sender.send_replace(self.leased_tasks(settings.clone()));
            }
        };
        (tasks, updater)
    }

    /// Returns the tasks that one node of the region runs at a time. A real node has none before it knows its settings.
    pub(crate) fn leased_tasks(&self, settings: TopicSettings) -> Vec<Arc<dyn LeasedTask>> {
        let TopicSettings { rules, country_lookup, data_dir, .. } = settings;
        if data_dir.is_some() && self.settings.applied.lock().is_none() {
            return Vec::new();
        }
        let shard_count = self.node.cluster().detection_shards;
        let shard = |number| Shard { number, shard_count, rules: rules.clone(), addresses: country_lookup.clone() };
        let tasks_by_area = [
            (Some(SettingsArea::Pipeline), self.incidents.tasks()),
            (
                Some(SettingsArea::Rules),
                (0..shard_count).map(|number| Arc::new(shard(number)) as Arc<dyn LeasedTask>).collect(),
            ),
            (Some(SettingsArea::Pipeline), self.ingestion.tasks()),
            (None, siem::sources::region::tasks(&self.ingestion.sources)),
            (Some(SettingsArea::Rules), siem::blocks::task::tasks(&self.blocks)),
            (Some(SettingsArea::Backup), backup::schedule::task::leased_tasks(&self.backups)),
            (None, siem::search::writer::tasks(&self.search)),
            (None, controls::probes::leased_tasks(&self.prober)),
            (None, controls::status::task::leased_tasks(&self.assessor)),
            (None, controls::sites::task::leased_tasks(&self.sites)),
        ];
        if let Some(applied) = &mut *self.settings.applied.lock() {
            applied.tasks =
                tasks_by_area.iter().flat_map(|(area, tasks)| tasks.iter().map(|task| (task.name(), *area))).collect();
        }
        tasks_by_area.into_iter().flat_map(|(_, tasks)| tasks).collect()
    }
}
