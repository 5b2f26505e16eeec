//! The workload: clients and administrators of two tenants, who check each response against the model.
//!
//! Read `client` first; most other files add methods to its `Client`. `write` enters writes in the model, `check`
//! compares reads with it, and `verify` checks the cluster at the end. `operator` changes the topology meanwhile.
//! `recordings` has the clients of buckets. `queries`, `conditions` and `wallboard` have the clients of the seeds with
//! queries. `protections` has a tenant of its own, with an agreement, restrictions and strict mode.

mod admin;
mod availability;
mod backups;
mod check;
mod client;
mod conditions;
mod discard;
mod follow;
mod generate;
mod hazards;
mod healing;
mod history;
mod idle_tenant;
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
mod verify;
mod view;
mod wallboard;
mod write;

pub use run::{WorkloadReport, WorkloadSettings};

use crate::topology::{ChangeSequence, MachineProvider};
use crate::{AdminCredentials, Cluster, FIRST_PROTECTIONS_SEED, Feature, ROLLBACK_SEEDS, Random, SwarmConfig};
use client::Client;
use operator::Operator;
use parking_lot::Mutex;
use run::{Region, RunState};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::Instant;

pub struct Workload {
    run: Arc<RunState>,
    tasks: JoinSet<()>,
    consumers: JoinSet<follow::FeedConsumer>,
}

impl Workload {
    /// Creates tenants, accounts, tables and records in a healthy cluster, and starts the clients.
    ///
    /// # Errors
    /// The request that did not succeed in time.
    pub async fn start(
        cluster: Arc<dyn Cluster>,
        first_admin: &AdminCredentials,
        swarm: SwarmConfig,
        settings: WorkloadSettings,
    ) -> Result<Self, String> {
        cluster.log(&format!("features {:?}", swarm.features));
        let region = |(name, nodes): (String, usize)| Region { name, nodes: (0..nodes).collect(), is_serving: true };
        let mut run = RunState {
            regions: Mutex::new(cluster.regions().into_iter().map(region).collect()),
            region_sizes: Mutex::new(cluster.regions().into_iter().map(|(_, nodes)| nodes).collect()),
            idle_tenant: Mutex::default(),
            protected: run::ProtectedTenant::default(),
            cluster,
            swarm,
            settings,
            started_at: Instant::now(),
            admin_token: String::new(),
            first_admin: first_admin.clone(),
            totp_devices: Mutex::default(),
            tenants: Vec::new(),
            restore_points: Mutex::default(),
            restore_count: 0,
            is_over: AtomicBool::new(false),
            changes_topology: AtomicBool::new(false),
            renewed_tokens: Mutex::default(),
            report: Mutex::default(),
        };
        setup::create_accounts(&mut run).await?;
        if run.swarm.has(Feature::Protections) {
            protections::create_tenant(&mut run).await?;
            protections::settings::import(&run).await?;
        }
        let mut workload = Self { run: Arc::new(run), tasks: JoinSet::new(), consumers: JoinSet::new() };
        setup::create_tables(&workload.run).await?;
        for tenant in (0..workload.run.tenants.len()).filter(|_| workload.run.swarm.has(Feature::Recordings)) {
            Client::new(&workload.run, tenant, Random::new(workload.run.swarm.seed, 0xb0c7)).create_buckets().await?;
        }
        workload.resume();
        Ok(workload)
    }

    /// Starts the clients, in a cluster that is new or restored.
    pub fn resume(&mut self) {
        let Self { run, tasks, consumers } = self;
        run.is_over.store(false, Ordering::Relaxed);
        let mut random = Random::new(run.swarm.seed, 0xc11e + run.restore_count);
        for tenant in 0..run.tenants.len() {
            let mut new_client = || Client::new(run, tenant, Random::new(random.next_u64(), 0));
            // The first tenant has more clients, so that their requests conflict.
            let client_count = match () {
                () if run.swarm.has(Feature::Queries) => [3, 1][tenant],
                () if run.swarm.seed < FIRST_PROTECTIONS_SEED => [5, 2][tenant],
                () => 1,
            };
            for _ in 0..client_count {
                tasks.spawn(new_client().run_requests());
            }
            tasks.spawn(new_client().change_tables());
            tasks.spawn(new_client().run_discards());
            tasks.spawn(new_client().erase_records());
            if tenant == 0 {
                (0..4).for_each(|number| drop(tasks.spawn(new_client().run_bank_client(number % 2 == 0))));
            }
            if tenant == 0 && run.restore_count == 0 {
                tasks.spawn(new_client().copy_tables());
                tasks.spawn(new_client().extend_retention_after_loss());
                tasks.spawn(new_client().run_revocations());
            }
            for _ in (0..2).filter(|_| run.swarm.has(Feature::Feed)) {
                consumers.spawn(follow::FeedConsumer::new(new_client()).follow());
            }
        }
        if run.swarm.has(Feature::Backups) {
            let mut new_client = || Client::new(run, 0, Random::new(random.next_u64(), 0));
            tasks.spawn(new_client().request_backups());
            tasks.spawn(new_client().collect_restore_points());
        }
        for tenant in [0, 0, 1, 1].into_iter().filter(|_| run.swarm.has(Feature::Recordings)) {
            tasks.spawn(Client::new(run, tenant, Random::new(random.next_u64(), 0)).run_recording_requests());
        }
        for tenant in [0, 0, 0, 1].into_iter().filter(|_| run.swarm.has(Feature::Queries)) {
            tasks.spawn(Client::new(run, tenant, Random::new(random.next_u64(), 0)).run_queries());
        }
        for tenant in [0, 1].into_iter().filter(|_| run.swarm.has(Feature::Images)) {
            tasks.spawn(Client::new(run, tenant, Random::new(random.next_u64(), 0)).run_wallboard());
        }
        if run.swarm.has(Feature::Protections) {
            tasks.spawn(protections::run_admin(Arc::clone(run), Random::new(random.next_u64(), 0)));
            for _ in 0..3 {
                tasks.spawn(protections::settings::run_changes(Arc::clone(run), Random::new(random.next_u64(), 0)));
                tasks.spawn(protections::run_reader(Arc::clone(run), Random::new(random.next_u64(), 0)));
            }
        }
        for (tenant, bucket) in [(0, 0), (0, 1)].into_iter().filter(|_| run.swarm.has(Feature::Recordings)) {
            tasks.spawn(Client::new(run, tenant, Random::new(random.next_u64(), 0)).follow_bucket(bucket));
        }
    }

    /// Changes the topology while the clients work, until all changes are done or the run has failed. No tenant may be
    /// unavailable for `outage_max`.
    pub async fn change_topology(
        &self,
        machines: Arc<dyn MachineProvider>,
        changes: ChangeSequence,
        outage_max: Duration,
    ) {
        let run = &self.run;
        let mut operator = Operator::new(&self.run, machines);
        run.changes_topology.store(true, Ordering::Relaxed);
        operator.log(&format!("{changes:?}"));
        tokio::select! {
            biased;
            result = Box::pin(operator.run_changes(changes)) => {
                if let Err((check, message)) = result {
                    run.report_violation(check, &message);
                }
            }
            () = availability::monitor(run, 0, outage_max) => {}
            () = availability::monitor(run, 1, outage_max) => {}
        }
        *run.region_sizes.lock() = operator.region_sizes;
    }

    /// Records that a region loses all its disks now, or goes back to a snapshot of them. Writes that no other region has
    /// may be lost. After a rollback the region also shows its earlier tables while it is cut off.
    pub fn lose_region(&self, region: usize) {
        for tenant in &self.run.tenants {
            let mut model = tenant.model.lock();
            model.lose_region(region);
            for table in model.tables.iter_mut().filter(|_| ROLLBACK_SEEDS.contains(&self.run.swarm.seed)) {
                table.node_versions.retain(|node, _| node.region != region);
            }
        }
    }

    /// Records that a node starts with its clock ahead. If that exceeds the retention of changes, snapshots follow.
    pub fn record_clock_ahead(&self, ahead_ms: i64) {
        let exceeds_retention = ahead_ms / 1_000 > setup::LONG_RETENTION_S.cast_signed();
        self.run.tenants.iter().for_each(|tenant| tenant.model.lock().has_early_purge |= exceeds_retention);
    }

    /// Sets the region that serves from a snapshot of its disks, without contact to the others.
    pub fn set_forked_region(&self, region: Option<usize>) {
        self.run.tenants.iter().for_each(|tenant| tenant.model.lock().forked_region = region);
    }

    pub fn has_failed(&self) -> bool {
        self.run.has_failed()
    }

    /// Stops the clients, and compares everything that the cluster has with the model. All faults must have ended.
    pub async fn stop_and_verify(&mut self) -> WorkloadReport {
        self.run.is_over.store(true, Ordering::Relaxed);
        if !self.has_failed() {
            std::mem::take(&mut self.tasks).join_all().await;
            let consumers = std::mem::take(&mut self.consumers).join_all().await;
            let checks = async {
                verify::check_all(&self.run, consumers).await?;
                protections::verify(&self.run).await
            };
            if let Err((check, message)) = checks.await {
                self.run.report_violation(check, &message);
            }
        }
        self.report()
    }

    pub fn report(&self) -> WorkloadReport {
        self.run.report.lock().clone()
    }
}
