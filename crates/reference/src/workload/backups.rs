//! Backups, and the checks after a restore. The caller of the workload destroys the cluster and restores it.
//!
//! Invariant: a restore point is recorded with a window of the clock skew on each side, so that the window contains the
//! point in time by every node's clock.

pub use super::run::Point;

use super::client::Client;
use super::draw::{NOTE_KEYS, note_key};
use super::run::{Run, items};
use super::verify::{self, Verdict, no_service};
use super::{Workload, protections, setup};
use crate::model::rewind::{Catalog, Expected, Window};
use crate::model::table::Role;
use crate::{Check, Random, Route};
use std::sync::Arc;
use std::time::Duration;

impl Run {
    fn catalogs(&self) -> Vec<(Duration, Catalog)> {
        self.tenants.iter().map(|tenant| (self.now(), tenant.model.lock().catalog())).collect()
    }

    /// Requests a backup of a region, and waits for it.
    pub(super) async fn back_up(&self, region: usize) -> Result<(), String> {
        let node = self.first_node(region);
        let status = Route::Backups.call(&[]).bearer(&self.admin);
        let before = self.must_send(node, &Route::BackUp.call(&[]).bearer(&self.admin)).await?.body;
        let is_made = async || {
            let now = self.attempt(node, &status).await?.body;
            let is_later = now["last"]["moment_ms"].as_u64() >= before["requested_ms"].as_u64();
            // The files of recordings follow their backup. Those that went with a region or a restore stay missing.
            let files = &now["recordings"];
            let may_miss = self.tenants.iter().any(|one| one.model.lock().losses > 0);
            let is_through = files["through"].as_u64() >= now["last"]["number"].as_u64();
            let is_made = is_later && (files.is_null() || is_through && (may_miss || files["missing"] == 0));
            is_made.then_some(()).ok_or_else(|| format!("{} is not backed up: {now}", self.region_name(region)))
        };
        self.retry(&is_made).await
    }
}

impl Client {
    /// Requests backups until the run is over.
    pub async fn request_backups(mut self) {
        while self.pause(100, 1_500 * u64::from(self.run.swarm.slowness())).await {
            self.switch_region();
            let call = Route::BackUp.call(&[]).bearer(&self.run.admin).query("full", self.random.percent(12));
            let node = self.node();
            self.run.send(node, &call).await;
        }
    }

    /// Records points in time to which the cluster can be restored, until the run is over.
    pub async fn note_points(mut self) {
        let run = Arc::clone(&self.run);
        while self.pause(0, 1_000).await {
            let from = run.catalogs();
            tokio::time::sleep(run.settings.skew).await;
            let unix_ms = run.cluster.unix_ms();
            tokio::time::sleep(run.settings.skew).await;
            let windows = from.into_iter().zip(run.catalogs()).map(|(from, to)| Window { from, to }).collect();
            // A point that ends after the run would overlap with the writes of the final checks. A cluster that is
            // restored to a time at which a region was forked stops again.
            let is_usable = !run.is_over() && self.model().forked.is_none();
            run.points.lock().extend(is_usable.then_some(Point { unix_ms, windows }));
        }
    }

    /// Checks that the tables are those of the point in time, and that a legal hold from that time is in force.
    async fn judge_restored(&mut self, expected: Vec<Expected>) -> Verdict {
        let node = self.node();
        let name = self.tenant().name;
        for Expected { table, view, is_exact } in expected {
            self.await_table(table).await.map_err(|why| (Check::Backups, why))?;
            let found = self.model().tables[table].view.clone();
            if is_exact && found["version"] != view["version"] {
                return Err((Check::Backups, format!("{name} has table {found} after the restore, expected {view}")));
            }
        }
        let holds =
            self.run.must_send(node, &Route::Retention.call(&[]).bearer(&self.run.admin)).await.map_err(no_service)?;
        // The last hold was never ended, and no request about a hold has an unknown outcome.
        let must_hold =
            !self.model().may_be_held && self.model().holds.last().is_some_and(|(_, ended)| ended.is_none());
        if must_hold && items(&holds, "holds").iter().all(|hold| hold["tenant"] != name) {
            return Err((Check::Backups, format!("the legal hold on {name} is gone")));
        }
        Ok(())
    }

    /// Reads the versions and the audit log of some records in each region.
    async fn judge_restored_past(&mut self) -> Verdict {
        verify::replicate(self).await.map_err(no_service)?;
        for region in self.tenant().regions() {
            for _ in 0..4 {
                let node = self.run.first_node(region);
                let key = note_key(self.random.below(NOTE_KEYS));
                let Some(table) = self.table(Role::Notes) else { return Ok(()) };
                self.versions(node, table, &key).await;
                self.audited(node, table, &key).await;
            }
        }
        Ok(())
    }
}

impl Workload {
    /// Backs up all regions of an idle cluster.
    pub async fn back_up(&self) {
        // Wait until the time has passed that a fast clock may have given to earlier backups.
        tokio::time::sleep(self.run.settings.skew).await;
        for region in self.run.serving() {
            if let Err(why) = self.run.back_up(region).await {
                return self.run.violation(Check::Backups, &why);
            }
        }
    }

    /// Returns the points in time to which the cluster may be restored, in the order in which to try them. The last one
    /// is `None`, for the latest backups.
    pub fn restore_points(&self) -> Vec<Option<u64>> {
        let mut random = Random::new(self.run.swarm.seed, 0xbac0 + self.run.restores);
        let mut points: Vec<(u64, u64)> =
            self.run.points.lock().iter().map(|point| (random.next_u64(), point.unix_ms)).collect();
        points.sort_unstable();
        let count = if random.percent(20) { 0 } else { points.len() };
        points.into_iter().take(count).map(|(_, unix_ms)| Some(unix_ms)).chain([None]).collect()
    }

    /// Rolls the model back to one of the [restore points](Self::restore_points), and compares the restored cluster
    /// with it.
    pub async fn restored(&mut self, at_ms: Option<u64>) {
        if let Err((check, why)) = self.rewind(at_ms).await {
            self.run.violation(check, &why);
        }
    }

    /// Rewinds each tenant's model to the window around `at_ms`, or to now for the latest backups, and runs all checks.
    async fn rewind(&mut self, at_ms: Option<u64>) -> Verdict {
        let run = Arc::get_mut(&mut self.run).expect("all clients have stopped");
        run.restores += 1;
        run.protected.model.get_mut().rewind();
        run.report.get_mut().erased.clear();
        run.report.get_mut().purged.clear();
        // Later points in time are of a history that the model does not keep.
        run.points.get_mut().retain(|point| at_ms.is_none_or(|at_ms| point.unix_ms <= at_ms));
        let windows = match run.points.lock().last().filter(|_| at_ms.is_some()) {
            Some(point) => point.windows.clone(),
            None => run.catalogs().into_iter().map(|now| Window { from: now.clone(), to: now }).collect(),
        };
        let expected: Vec<_> =
            run.tenants.iter().zip(&windows).map(|(tenant, window)| tenant.model.lock().rewind(window)).collect();
        setup::log_in_again(run).await.map_err(no_service)?;
        let client =
            |tenant| Client::new(&self.run, tenant, Random::new(self.run.swarm.seed, 0xbac1 + self.run.restores));
        client(0).keep_changes_long().await;
        for (mut client, expected) in
            expected.into_iter().enumerate().map(|(tenant, expected)| (client(tenant), expected))
        {
            if !client.model().presence.is_in_doubt {
                client.judge_restored(expected).await?;
                client.judge_restored_past().await?;
            }
        }
        self.run.verify_archive().await?;
        verify::all(&self.run, Vec::new()).await?;
        protections::verify(&self.run).await
    }
}
