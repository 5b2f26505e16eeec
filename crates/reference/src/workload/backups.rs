//! Backups, and the checks after a restore. The caller of the workload destroys the cluster and restores it.
//!
//! Invariant: a restore point is recorded with a window of the clock skew on each side, so that the window contains the
//! point in time by every node's clock.

pub use super::run::RestorePoint;

use super::client::Client;
use super::generate::{NOTE_KEY_COUNT, note_key};
use super::run::{RunState, items};
use super::verify::{self, CheckResult, service_violation};
use super::{Workload, protections, setup};
use crate::model::rewind::{CatalogSnapshot, ExpectedTable, RestoreWindow};
use crate::model::table::TableRole;
use crate::{Check, Random, Route};
use std::sync::Arc;
use std::time::Duration;

impl RunState {
    fn snapshot_catalogs(&self) -> Vec<(Duration, CatalogSnapshot)> {
        self.tenants.iter().map(|tenant| (self.now(), tenant.model.lock().snapshot_catalog())).collect()
    }

    /// Requests a backup of a region, and waits for it.
    pub(super) async fn back_up(&self, region: usize) -> Result<(), String> {
        let node = self.first_node(region);
        let status_call = Route::Backups.call(&[]).bearer(&self.admin_token);
        let requested = self.must_send(node, &Route::BackUp.call(&[]).bearer(&self.admin_token)).await?.body;
        let is_backed_up = async || {
            let status = self.try_send(node, &status_call).await?.body;
            let is_later = status["last"]["moment_ms"].as_u64() >= requested["requested_ms"].as_u64();
            // The files of recordings are copied after their backup. Files that were lost with a region or in a restore
            // stay missing.
            let files = &status["recordings"];
            let may_miss = self.tenants.iter().any(|tenant| tenant.model.lock().loss_count > 0);
            let has_files = files["through"].as_u64() >= status["last"]["number"].as_u64();
            let is_backed_up = is_later && (files.is_null() || has_files && (may_miss || files["missing"] == 0));
            is_backed_up.then_some(()).ok_or_else(|| format!("{} is not backed up: {status}", self.region_name(region)))
        };
        self.retry(&is_backed_up).await
    }
}

impl Client {
    /// Requests backups until the run is over.
    pub async fn request_backups(mut self) {
        while self.pause(100, 1_500 * u64::from(self.run.swarm.pause_factor())).await {
            self.switch_region();
            let call = Route::BackUp.call(&[]).bearer(&self.run.admin_token).query("full", self.random.chance(12));
            let node = self.random_node();
            self.run.send(node, &call).await;
        }
    }

    /// Records points in time to which the cluster can be restored, until the run is over.
    pub async fn collect_restore_points(mut self) {
        let run = Arc::clone(&self.run);
        while self.pause(0, 1_000).await {
            let from = run.snapshot_catalogs();
            tokio::time::sleep(run.settings.clock_skew).await;
            let unix_ms = run.cluster.unix_ms();
            tokio::time::sleep(run.settings.clock_skew).await;
            let windows =
                from.into_iter().zip(run.snapshot_catalogs()).map(|(from, to)| RestoreWindow { from, to }).collect();
            // A point that ends after the run would overlap with the writes of the final checks. A cluster that is
            // restored to a time at which a region was forked stops again.
            let is_usable = !run.is_over() && self.model().forked_region.is_none();
            run.restore_points.lock().extend(is_usable.then_some(RestorePoint { unix_ms, windows }));
        }
    }

    /// Checks that the tables are those of the point in time, and that a legal hold from that time is in force.
    async fn check_restored_tables(&mut self, expected: Vec<ExpectedTable>) -> CheckResult {
        let node = self.random_node();
        let name = self.tenant().name;
        for ExpectedTable { table, view, is_exact } in expected {
            self.wait_for_table(table).await.map_err(|error| (Check::Backups, error))?;
            let actual = self.model().tables[table].view.clone();
            if is_exact && actual["version"] != view["version"] {
                return Err((Check::Backups, format!("{name} has table {actual} after the restore, expected {view}")));
            }
        }
        let retention = self
            .run
            .must_send(node, &Route::Retention.call(&[]).bearer(&self.run.admin_token))
            .await
            .map_err(service_violation)?;
        // The last hold was never ended, and no request about a hold has an unknown outcome.
        let must_hold = !self.model().has_uncertain_hold
            && self.model().legal_holds.last().is_some_and(|(_, ended)| ended.is_none());
        if must_hold && items(&retention, "holds").iter().all(|hold| hold["tenant"] != name) {
            return Err((Check::Backups, format!("the legal hold on {name} is gone")));
        }
        Ok(())
    }

    /// Reads the versions and the audit log of some records in each region.
    async fn check_restored_history(&mut self) -> CheckResult {
        verify::wait_for_replication(self).await.map_err(service_violation)?;
        for region in self.tenant().regions() {
            for _ in 0..4 {
                let node = self.run.first_node(region);
                let key = note_key(self.random.below(NOTE_KEY_COUNT));
                let Some(table) = self.random_table(TableRole::Notes) else { return Ok(()) };
                self.read_versions(node, table, &key).await;
                self.read_audit_tags(node, table, &key).await;
            }
        }
        Ok(())
    }
}

impl Workload {
    /// Backs up all regions of an idle cluster.
    pub async fn back_up(&self) {
        // A fast clock may have given earlier backups a future timestamp. Wait until that time has passed.
        tokio::time::sleep(self.run.settings.clock_skew).await;
        for region in self.run.serving_regions() {
            if let Err(error) = self.run.back_up(region).await {
                return self.run.report_violation(Check::Backups, &error);
            }
        }
    }

    /// Returns the points in time to which the cluster may be restored, in the order in which to try them. The last one
    /// is `None`, for the latest backups.
    pub fn restore_points(&self) -> Vec<Option<u64>> {
        let mut random = Random::new(self.run.swarm.seed, 0xbac0 + self.run.restore_count);
        let mut points: Vec<(u64, u64)> =
            self.run.restore_points.lock().iter().map(|point| (random.next_u64(), point.unix_ms)).collect();
        points.sort_unstable();
        let count = if random.chance(20) { 0 } else { points.len() };
        points.into_iter().take(count).map(|(_, unix_ms)| Some(unix_ms)).chain([None]).collect()
    }

    /// Rolls the model back to one of the [restore points](Self::restore_points), and compares the restored cluster
    /// with it.
    pub async fn verify_restore(&mut self, point_ms: Option<u64>) {
        if let Err((check, error)) = self.rewind(point_ms).await {
            self.run.report_violation(check, &error);
        }
    }

    /// Rewinds each tenant's model to the window around `point_ms`, or to now for the latest backups, and runs all checks.
    async fn rewind(&mut self, point_ms: Option<u64>) -> CheckResult {
        let run = Arc::get_mut(&mut self.run).expect("all clients have stopped");
        run.restore_count += 1;
        run.protected.model.get_mut().rewind();
        run.report.get_mut().erased_texts.clear();
        run.report.get_mut().purged_recording_ids.clear();
        // Later restore points belong to the undone history, which the model does not keep.
        run.restore_points.get_mut().retain(|point| point_ms.is_none_or(|point_ms| point.unix_ms <= point_ms));
        let windows = match run.restore_points.lock().last().filter(|_| point_ms.is_some()) {
            Some(point) => point.windows.clone(),
            None => run
                .snapshot_catalogs()
                .into_iter()
                .map(|snapshot| RestoreWindow { from: snapshot.clone(), to: snapshot })
                .collect(),
        };
        let expected: Vec<_> =
            run.tenants.iter().zip(&windows).map(|(tenant, window)| tenant.model.lock().rewind(window)).collect();
        setup::log_in_again(run).await.map_err(service_violation)?;
        let client =
            |tenant| Client::new(&self.run, tenant, Random::new(self.run.swarm.seed, 0xbac1 + self.run.restore_count));
        client(0).extend_change_retention().await;
        for (mut client, expected) in
            expected.into_iter().enumerate().map(|(tenant, expected)| (client(tenant), expected))
        {
            if !client.model().discard_state.may_be_discarded {
                client.check_restored_tables(expected).await?;
                client.check_restored_history().await?;
            }
        }
        self.run.verify_idle_tenant().await?;
        verify::check_all(&self.run, Vec::new()).await?;
        protections::verify(&self.run).await
    }
}
