//! The topology changes of a mixed seed. Between the random operations the idle tenant moves, a follower falls behind,
//! and a region loses its disks just after a change.
//!
//! Invariant: the idle tenant's records, recordings and legal holds are verified after every round.

use super::operator::Operator;
use super::run::IDLE_TENANT;
use super::verify::{CheckResult, service_violation};
use crate::Check;
use crate::route::Route;
use crate::topology::{FollowUp, Hazard, LossRecovery, MixedRound};
use serde_json::json;
use std::time::Duration;

/// The time after the last change during which restore points are collected.
const RESTORE_POINT_PERIOD: Duration = Duration::from_secs(4);
/// The number of large records that a follower misses.
const MISSED_RECORDS: usize = 40;

impl Operator {
    pub(super) async fn run_mixed(&mut self, rounds: Vec<MixedRound>) -> CheckResult {
        self.run.create_idle_tenant().await.map_err(service_violation)?;
        for MixedRound(operation, follow_up, recovery) in rounds {
            self.run.grow_idle_tenant().await?;
            self.log(&format!("next operation: {operation:?}"));
            Box::pin(self.perform(operation)).await?;
            if recovery.is_some() {
                self.give_tenants_two_regions().await?;
            }
            let region = self.run.idle_tenant_node().region;
            match follow_up {
                Some(FollowUp::MoveTenant) => self.move_idle_tenant_from(region).await?,
                Some(FollowUp::RemoveNode) => self.remove_node(region, false).await?,
                Some(FollowUp::SlowFollower) => self.check_lagging_follower(region).await?,
                None => {}
            }
            if let Some(recovery) = recovery {
                self.lose_disks(recovery == LossRecovery::Restored).await?;
            }
            self.wait_for_repair().await?;
            self.run.verify_idle_tenant().await?;
        }
        // The model does not rewind the topology, and the window of a restore point may have opened before the last
        // change.
        tokio::time::sleep(2 * self.run.settings.clock_skew).await;
        self.run.restore_points.lock().clear();
        tokio::time::sleep(RESTORE_POINT_PERIOD).await;
        self.run.hold_idle_tenant_recording().await
    }

    /// Moves the idle tenant to another region, if it exists and is in this one.
    pub(super) async fn move_idle_tenant_from(&mut self, region: usize) -> CheckResult {
        if self.run.idle_tenant.lock().agent_token.is_empty() || self.run.idle_tenant_node().region != region {
            return Ok(());
        }
        self.ensure_regions(2).await?;
        let target = self.pick(&self.regions_except(&[region]));
        self.client(0).extend_change_retention().await;
        self.apply_change(
            json!({"type": "move_tenant", "tenant": IDLE_TENANT, "regions": [self.run.region_name(target)]}),
        )
        .await?;
        self.run.idle_tenant.lock().region = target;
        Ok(())
    }

    /// Gives each of the other tenants two regions, so that it outlives one.
    async fn give_tenants_two_regions(&mut self) -> CheckResult {
        self.ensure_regions(2).await?;
        for tenant in 0..self.run.tenants.len() {
            if let [only] = self.run.tenants[tenant].regions()[..] {
                let other = self.pick(&self.regions_except(&[only]));
                self.move_tenant(tenant, vec![only, other]).await?;
            }
        }
        self.client(0).extend_change_retention().await;
        Ok(())
    }

    async fn check_lagging_follower(&mut self, region: usize) -> CheckResult {
        self.grow_region(region, 3).await?;
        let nodes = self.view.active_nodes(region);
        let key = format!("missed{}", self.run.now().as_millis());
        self.log(&format!("{} misses writes, and gets them over a slow link", self.run.node_name(nodes[1])));
        self.machines.inject_hazard(Hazard::NodeStopped(nodes[1])).await.map_err(service_violation)?;
        for _ in 0..MISSED_RECORDS {
            let words =
                (0..self.run.settings.large_value_bytes / 16).map(|_| format!("{:016x}", self.random.next_u64()));
            self.run.put_idle_tenant_record(nodes[0], "missed", &words.collect::<String>()).await?;
        }
        self.run.put_idle_tenant_record(nodes[0], &key, "").await?;
        self.machines.inject_hazard(Hazard::SlowLink(nodes[1])).await.map_err(service_violation)?;
        let read = self.run.idle_tenant_call(Route::Get, "files", &key).query("level", "local");
        let result = self.run.must_send(nodes[1], &read).await;
        result
            .map_err(|error| (Check::Progress, format!("a follower behind a slow link does not catch up: {error}")))?;
        self.machines.clear_hazards().await.map_err(service_violation)
    }

    /// Destroys all disks of the idle tenant's region. If the region comes back empty, it must refuse requests for the
    /// tenant until that is restored, or its loss is accepted.
    async fn lose_disks(&mut self, restores_backups: bool) -> CheckResult {
        let run = std::sync::Arc::clone(&self.run);
        let node = run.idle_tenant_node();
        let admin = run.idle_tenant.lock().admin_token.clone();
        self.log(&format!("{} loses all its disks; it is restored: {restores_backups}", run.region_name(node.region)));
        let on_loss = || {
            for tenant in &run.tenants {
                let model = &mut *tenant.model.lock();
                model.lose_region(node.region);
                // The region may have been the control group's majority, whose last changes no other node has yet.
                for state in
                    model.tables.iter_mut().map(|table| &mut table.discard_state).chain([&mut model.discard_state])
                {
                    state.may_be_discarded |=
                        state.restored_at.is_some_and(|restored_at| (run.now() - restored_at).as_millis() < 500);
                }
            }
        };
        self.machines
            .lose_region(node.region, restores_backups, &run.admin_token, &on_loss)
            .await
            .map_err(|error| (Check::Progress, error))?;
        self.wait_for_all_nodes().await?;
        // A region that copies a tenant again is ready before that ends, and cannot serve it alone until then.
        for tenant in &run.tenants {
            let check_recovered = async || {
                let missing =
                    run.try_send(node, &Route::Missing.call(&[tenant.name]).bearer(&run.admin_token)).await?.body;
                (missing["waiting"] == json!([]))
                    .then_some(())
                    .ok_or_else(|| format!("{} lacks {missing}", tenant.name))
            };
            run.retry(&check_recovered).await.map_err(|error| (Check::Progress, error))?;
        }
        if restores_backups {
            return Ok(());
        }
        for call in
            [run.idle_tenant_call(Route::List, "files", ""), run.idle_tenant_call(Route::Recordings, "calls", "")]
        {
            // Returns `None` for the expected refusal. Other errors are retried.
            let try_read = async || match run.try_send(node, &call).await {
                Ok(response) => Ok(Some(response.body)),
                Err(error) if error.contains("data-missing") => Ok(None),
                Err(error) => Err(error),
            };
            if let Some(body) = run.retry(&try_read).await.map_err(|error| (Check::Losses, error))? {
                return Err((Check::Losses, format!("{IDLE_TENANT} has lost its only copy, and is served as {body}")));
            }
        }
        if let Some(restored) = self.machines.restore_tenant(IDLE_TENANT, node.region, &admin).await {
            restored.map_err(|error| (Check::Backups, error))?;
            return Ok(());
        }
        let missing = self.must_send(Route::Missing.call(&[IDLE_TENANT])).await?.body;
        self.must_send(Route::Recover.call(&[IDLE_TENANT]).json(json!({"tables": missing["lost"]}))).await?;
        run.idle_tenant.lock().files.clear();
        run.grow_idle_tenant().await
    }
}
