//! The topology changes of a mixed seed. Between the random operations the idle tenant moves, a follower falls behind,
//! and a region loses its disks just after a change.
//!
//! Invariant: the idle tenant's records, recordings and legal holds are verified after every round.

use super::operator::Operator;
use super::run::ARCHIVE;
use super::verify::{Verdict, no_service};
use crate::Check;
use crate::route::Route;
use crate::topology::{Hazard, Loss, Round, Sequel};
use serde_json::json;
use std::time::Duration;

/// The time after the last change during which restore points are collected.
const RESTORABLE_FOR: Duration = Duration::from_secs(4);
/// The number of large records that a follower misses.
const MISSED_RECORDS: usize = 40;

impl Operator {
    pub(super) async fn mix(&mut self, rounds: Vec<Round>) -> Verdict {
        self.run.create_archive().await.map_err(no_service)?;
        for Round(operation, sequel, loss) in rounds {
            self.run.add_to_archive().await?;
            self.note(&format!("next operation: {operation:?}"));
            Box::pin(self.perform(operation)).await?;
            if loss.is_some() {
                self.spread_tenants().await?;
            }
            let region = self.run.archive_node().region;
            match sequel {
                Some(Sequel::Move) => self.move_archive_from(region).await?,
                Some(Sequel::RemoveNode) => self.remove(region, false).await?,
                Some(Sequel::SlowFollower) => self.leave_follower_behind(region).await?,
                None => {}
            }
            if let Some(loss) = loss {
                self.lose_disks(loss == Loss::Restored).await?;
            }
            self.await_repair().await?;
            self.run.verify_archive().await?;
        }
        // The model does not rewind the topology, and the window of a restore point may have opened before the last
        // change.
        tokio::time::sleep(2 * self.run.settings.skew).await;
        self.run.points.lock().clear();
        tokio::time::sleep(RESTORABLE_FOR).await;
        self.run.hold_in_archive().await
    }

    /// Moves the idle tenant to another region, if it exists and is in this one.
    pub(super) async fn move_archive_from(&mut self, region: usize) -> Verdict {
        if self.run.archive.lock().agent.is_empty() || self.run.archive_node().region != region {
            return Ok(());
        }
        self.require_regions(2).await?;
        let to = self.any(&self.regions_beside(&[region]));
        self.client(0).keep_changes_long().await;
        self.change(json!({"type": "move_tenant", "tenant": ARCHIVE, "regions": [self.run.region_name(to)]})).await?;
        self.run.archive.lock().region = to;
        Ok(())
    }

    /// Gives each of the other tenants two regions, so that it outlives one.
    async fn spread_tenants(&mut self) -> Verdict {
        self.require_regions(2).await?;
        for tenant in 0..self.run.tenants.len() {
            if let [only] = self.run.tenants[tenant].regions()[..] {
                let other = self.any(&self.regions_beside(&[only]));
                self.move_tenant(tenant, vec![only, other]).await?;
            }
        }
        self.client(0).keep_changes_long().await;
        Ok(())
    }

    async fn leave_follower_behind(&mut self, region: usize) -> Verdict {
        self.grow(region, 3).await?;
        let nodes = self.view.active(region);
        let key = format!("missed{}", self.run.now().as_millis());
        self.note(&format!("{} misses writes, and gets them over a slow link", self.run.name(nodes[1])));
        self.machines.impose(Hazard::Away(nodes[1])).await.map_err(no_service)?;
        for _ in 0..MISSED_RECORDS {
            let words = (0..self.run.settings.large_bytes / 16).map(|_| format!("{:016x}", self.random.next_u64()));
            self.run.put_in_archive(nodes[0], "missed", &words.collect::<String>()).await?;
        }
        self.run.put_in_archive(nodes[0], &key, "").await?;
        self.machines.impose(Hazard::SlowLink(nodes[1])).await.map_err(no_service)?;
        let read = self.run.archive_call(Route::Get, "files", &key).query("level", "local");
        let found = self.run.must_send(nodes[1], &read).await;
        found.map_err(|why| (Check::Progress, format!("a follower behind a slow link does not catch up: {why}")))?;
        self.machines.lift().await.map_err(no_service)
    }

    /// Destroys all disks of the idle tenant's region. If the region comes back empty, it must refuse requests for the
    /// tenant until that is restored, or its loss is accepted.
    async fn lose_disks(&mut self, restores: bool) -> Verdict {
        let run = std::sync::Arc::clone(&self.run);
        let node = run.archive_node();
        let admin = run.archive.lock().admin.clone();
        self.note(&format!("{} loses all its disks; it is restored: {restores}", run.region_name(node.region)));
        let on_loss = || {
            for tenant in &run.tenants {
                let model = &mut *tenant.model.lock();
                model.lose(node.region);
                // The region may have been the control group's majority, whose last changes no other node has yet.
                for presence in model.tables.iter_mut().map(|table| &mut table.presence).chain([&mut model.presence]) {
                    presence.is_in_doubt |= presence.restored.is_some_and(|at| (run.now() - at).as_millis() < 500);
                }
            }
        };
        self.machines.lose(node.region, restores, &run.admin, &on_loss).await.map_err(|why| (Check::Progress, why))?;
        self.spread().await?;
        // A region that copies a tenant again is ready before that ends, and cannot serve it alone until then.
        for tenant in &run.tenants {
            let is_back = async || {
                let missing = run.attempt(node, &Route::Missing.call(&[tenant.name]).bearer(&run.admin)).await?.body;
                (missing["waiting"] == json!([]))
                    .then_some(())
                    .ok_or_else(|| format!("{} lacks {missing}", tenant.name))
            };
            run.retry(&is_back).await.map_err(|why| (Check::Progress, why))?;
        }
        if restores {
            return Ok(());
        }
        for call in [run.archive_call(Route::List, "files", ""), run.archive_call(Route::Recordings, "calls", "")] {
            // Returns `None` for the expected refusal. Other errors are retried.
            let try_read = async || match run.attempt(node, &call).await {
                Ok(served) => Ok(Some(served.body)),
                Err(why) if why.contains("data-missing") => Ok(None),
                Err(why) => Err(why),
            };
            if let Some(body) = run.retry(&try_read).await.map_err(|why| (Check::Losses, why))? {
                return Err((Check::Losses, format!("{ARCHIVE} has lost its only copy, and is served as {body}")));
            }
        }
        if let Some(restored) = self.machines.restore_tenant(ARCHIVE, node.region, &admin).await {
            restored.map_err(|why| (Check::Backups, why))?;
            return Ok(());
        }
        let missing = self.must(Route::Missing.call(&[ARCHIVE])).await?.body;
        self.must(Route::Recover.call(&[ARCHIVE]).json(json!({"tables": missing["lost"]}))).await?;
        run.archive.lock().files.clear();
        run.add_to_archive().await
    }
}
