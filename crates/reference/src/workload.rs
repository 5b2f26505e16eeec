//! The workload: clients and administrators of two tenants, who check each response against the model.
//!
//! Read `client` first; most other files add methods to its `Client`. `write` enters writes in the model, `check`
//! compares reads with it, and `verify` checks the cluster at the end. `operator` changes the topology meanwhile.
//! `recordings` has the clients of buckets; `queries`, `conditions` and `wallboard` those of the seeds with queries.
//! `protections` has a tenant of its own, with an agreement, restrictions and strict mode.

mod admin;
mod archive;
mod backups;
mod client;
mod conditions;
mod discard;
mod draw;
mod follow;
mod hazards;
mod healing;
mod history;
mod judge;
mod mixed;
mod operations;
mod operator;
mod pages;
mod protections;
mod queries;
mod recordings;
mod run;
mod secrets;
mod setup;
mod steady;
mod verify;
mod view;
mod wallboard;
mod write;

pub use run::{Report, Settings};

use crate::topology::{Course, Machines};
use crate::{Administrator, Cluster, Feature, PASTS, PROTECTIONS_FROM, Random, Swarm};
use client::Client;
use operator::Operator;
use parking_lot::Mutex;
use run::{Region, Run};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::Instant;

pub struct Workload {
    run: Arc<Run>,
    tasks: JoinSet<()>,
    followers: JoinSet<follow::Follower>,
}

impl Workload {
    /// Creates tenants, accounts, tables and records in a healthy cluster, and starts the clients.
    ///
    /// # Errors
    /// The request that did not succeed in time.
    pub async fn start(
        cluster: Arc<dyn Cluster>,
        first: &Administrator,
        swarm: Swarm,
        settings: Settings,
    ) -> Result<Self, String> {
        cluster.note(&format!("features {:?}", swarm.features));
        let region = |(name, nodes): (String, usize)| Region { name, nodes: (0..nodes).collect(), serves: true };
        let mut run = Run {
            regions: Mutex::new(cluster.regions().into_iter().map(region).collect()),
            sizes: Mutex::new(cluster.regions().into_iter().map(|(_, nodes)| nodes).collect()),
            archive: Mutex::default(),
            protected: run::Protected::default(),
            cluster,
            swarm,
            settings,
            began: Instant::now(),
            admin: String::new(),
            first: first.clone(),
            devices: Mutex::default(),
            tenants: Vec::new(),
            points: Mutex::default(),
            restores: 0,
            is_over: AtomicBool::new(false),
            is_elastic: AtomicBool::new(false),
            renewed: Mutex::default(),
            report: Mutex::default(),
        };
        setup::accounts(&mut run).await?;
        if run.swarm.has(Feature::Protections) {
            protections::create(&mut run).await?;
            protections::settings::import(&run).await?;
        }
        let mut workload = Self { run: Arc::new(run), tasks: JoinSet::new(), followers: JoinSet::new() };
        setup::tables(&workload.run).await?;
        for tenant in (0..workload.run.tenants.len()).filter(|_| workload.run.swarm.has(Feature::Recordings)) {
            Client::new(&workload.run, tenant, Random::new(workload.run.swarm.seed, 0xb0c7)).create_buckets().await?;
        }
        workload.resume();
        Ok(workload)
    }

    /// Starts the clients, in a cluster that is new or restored.
    pub fn resume(&mut self) {
        let Self { run, tasks, followers } = self;
        run.is_over.store(false, Ordering::Relaxed);
        let mut random = Random::new(run.swarm.seed, 0xc11e + run.restores);
        for tenant in 0..run.tenants.len() {
            let mut client = || Client::new(run, tenant, Random::new(random.next_u64(), 0));
            // The first tenant has more clients, so that their requests conflict.
            let clients = match () {
                () if run.swarm.has(Feature::Queries) => [3, 1][tenant],
                () if run.swarm.seed < PROTECTIONS_FROM => [5, 2][tenant],
                () => 1,
            };
            for _ in 0..clients {
                tasks.spawn(client().work());
            }
            tasks.spawn(client().change_tables());
            tasks.spawn(client().discard());
            tasks.spawn(client().erase());
            if tenant == 0 {
                (0..4).for_each(|number| drop(tasks.spawn(client().bank(number % 2 == 0))));
            }
            if tenant == 0 && run.restores == 0 {
                tasks.spawn(client().copy());
                tasks.spawn(client().keep_changes());
                tasks.spawn(client().revoke());
            }
            for _ in (0..2).filter(|_| run.swarm.has(Feature::Feed)) {
                followers.spawn(follow::Follower::new(client()).follow());
            }
        }
        if run.swarm.has(Feature::Backups) {
            let mut client = || Client::new(run, 0, Random::new(random.next_u64(), 0));
            tasks.spawn(client().request_backups());
            tasks.spawn(client().note_points());
        }
        for tenant in [0, 0, 1, 1].into_iter().filter(|_| run.swarm.has(Feature::Recordings)) {
            tasks.spawn(Client::new(run, tenant, Random::new(random.next_u64(), 0)).record());
        }
        for tenant in [0, 0, 0, 1].into_iter().filter(|_| run.swarm.has(Feature::Queries)) {
            tasks.spawn(Client::new(run, tenant, Random::new(random.next_u64(), 0)).serve_calls());
        }
        for tenant in [0, 1].into_iter().filter(|_| run.swarm.has(Feature::Images)) {
            tasks.spawn(Client::new(run, tenant, Random::new(random.next_u64(), 0)).show_wallboard());
        }
        if run.swarm.has(Feature::Protections) {
            tasks.spawn(protections::administer(Arc::clone(run), Random::new(random.next_u64(), 0)));
            for _ in 0..3 {
                tasks.spawn(protections::settings::change(Arc::clone(run), Random::new(random.next_u64(), 0)));
                tasks.spawn(protections::read(Arc::clone(run), Random::new(random.next_u64(), 0)));
            }
        }
        for (tenant, bucket) in [(0, 0), (0, 1)].into_iter().filter(|_| run.swarm.has(Feature::Recordings)) {
            tasks.spawn(Client::new(run, tenant, Random::new(random.next_u64(), 0)).follow_bucket(bucket));
        }
    }

    /// Changes the topology while the clients work, until all changes are done or the run has failed. No tenant may be
    /// unavailable for `outage_max`.
    pub async fn operate(&self, machines: Arc<dyn Machines>, course: Course, outage_max: Duration) {
        let run = &self.run;
        let mut operator = Operator::new(&self.run, machines);
        run.is_elastic.store(true, Ordering::Relaxed);
        operator.note(&format!("{course:?}"));
        tokio::select! {
            biased;
            taken = Box::pin(operator.take(course)) => {
                if let Err((check, why)) = taken {
                    run.violation(check, &why);
                }
            }
            () = steady::insist(run, 0, outage_max) => {}
            () = steady::insist(run, 1, outage_max) => {}
        }
        *run.sizes.lock() = operator.sizes;
    }

    /// Records that a region loses all its disks now, or goes back to a snapshot of them. Writes that no other region has
    /// may be lost. After a rollback the region also shows its earlier tables while it is cut off.
    pub fn lose(&self, region: usize) {
        for tenant in &self.run.tenants {
            let mut model = tenant.model.lock();
            model.lose(region);
            for table in model.tables.iter_mut().filter(|_| PASTS.contains(&self.run.swarm.seed)) {
                table.versions.retain(|node, _| node.region != region);
            }
        }
    }

    /// Records that a node starts with its clock ahead. If that exceeds the retention of changes, snapshots follow.
    pub fn start_ahead(&self, ahead_ms: i64) {
        let is_beyond = ahead_ms / 1_000 > setup::KEPT_LONG_S.cast_signed();
        self.run.tenants.iter().for_each(|tenant| tenant.model.lock().has_early_purge |= is_beyond);
    }

    /// Sets the region that serves from a snapshot of its disks, without contact to the others.
    pub fn fork(&self, region: Option<usize>) {
        self.run.tenants.iter().for_each(|tenant| tenant.model.lock().forked = region);
    }

    pub fn has_failed(&self) -> bool {
        self.run.has_failed()
    }

    /// Stops the clients, and compares everything that the cluster has with the model. All faults must have ended.
    pub async fn rest(&mut self) -> Report {
        self.run.is_over.store(true, Ordering::Relaxed);
        if !self.has_failed() {
            std::mem::take(&mut self.tasks).join_all().await;
            let followers = std::mem::take(&mut self.followers).join_all().await;
            let verdict = async {
                verify::all(&self.run, followers).await?;
                protections::verify(&self.run).await
            };
            if let Err((check, why)) = verdict.await {
                self.run.violation(check, &why);
            }
        }
        self.report()
    }

    pub fn report(&self) -> Report {
        self.run.report.lock().clone()
    }
}
