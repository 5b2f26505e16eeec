//! Carries out the operations on the topology: chooses their nodes, regions and tenants, and updates the model.
//!
//! Invariant: the model marks a tenant as moving before the move is requested, and ends the move with the regions that
//! the cluster then lists.

use super::client::Client;
use super::operator::{Interruption, Operator};
use super::run::{Region, items};
use super::verify::{self, CheckResult, service_violation};
use crate::topology::{ChangeSequence, TopologyOperation, region_name};
use crate::{Check, Node, Random, Route};
use serde_json::json;
use std::time::Duration;

/// The number of voters of a group.
const VOTER_COUNT: usize = 3;
/// The time in which a fenced region goes on writing.
const FENCE_DURATION: Duration = Duration::from_secs(2);

impl Operator {
    pub async fn run_changes(&mut self, changes: ChangeSequence) -> CheckResult {
        // A plan succeeds once all nodes have agreed on their feature version.
        self.must_send(Route::PlanChange.call(&[]).json(json!({"type": "rebalance"}))).await?;
        let view = self.must_send(Route::Topology.call(&[])).await?;
        self.update_view(view);
        match changes {
            ChangeSequence::Operations(operations) => {
                for operation in operations {
                    self.log(&format!("next operation: {operation:?}"));
                    Box::pin(self.perform(operation)).await?;
                    tokio::time::sleep(self.random.millis(0, 600)).await;
                }
                Ok(())
            }
            ChangeSequence::Mixed(rounds) => Box::pin(self.run_mixed(rounds)).await,
            ChangeSequence::Healing(operations) => Box::pin(self.run_healing(operations)).await,
            ChangeSequence::Tour => self.run_tour().await,
            ChangeSequence::Grow { regions, nodes } => {
                self.ensure_regions(regions).await?;
                for region in self.view.regions() {
                    self.grow_region(region, nodes).await?;
                }
                self.rebalance().await
            }
        }
    }

    async fn run_tour(&mut self) -> CheckResult {
        self.grow_region(0, 5).await?;
        self.rebalance().await?;
        for region in [1, 2] {
            self.add_region().await?;
            self.grow_region(region, VOTER_COUNT).await?;
        }
        for (tenant, regions) in [(0, vec![0, 1, 2]), (0, vec![1, 2]), (1, vec![2, 1])] {
            self.move_tenant(tenant, regions).await?;
        }
        self.change_region("remove_region", 0).await
    }

    pub(super) async fn perform(&mut self, operation: TopologyOperation) -> CheckResult {
        let region = self.pick(&self.view.regions());
        match operation {
            TopologyOperation::Adopt => {
                let view = self.must_send(Route::Adopt.call(&[])).await?;
                self.update_view(view);
                self.wait_for_all_nodes().await
            }
            TopologyOperation::AddNode => self.add_node(region, None).await,
            TopologyOperation::Drain => self.drain().await,
            TopologyOperation::Undrain => {
                if self.view.nodes(|member| !member.is_active).is_empty() {
                    self.drain().await?;
                }
                let node = self.pick(&self.view.nodes(|member| !member.is_active));
                self.apply_change(json!({"type": "undrain", "node": self.run.node_name(node)})).await.map(drop)
            }
            TopologyOperation::Replace => {
                let old = self.pick(&self.view.active_nodes(region));
                if self.view.active_nodes(region).len() >= VOTER_COUNT && self.random.chance(50) {
                    self.destroy(&[old]).await?;
                }
                self.add_node(region, Some(old)).await
            }
            TopologyOperation::Remove => self.remove_node(region, false).await,
            TopologyOperation::RemoveDead => self.remove_node(region, true).await,
            TopologyOperation::SetRack => {
                let node = self.pick(&self.view.active_nodes(region));
                let rack = format!("rack{}", self.random.below(3));
                self.apply_change(json!({"type": "set_rack", "node": self.run.node_name(node), "rack": rack}))
                    .await
                    .map(drop)
            }
            TopologyOperation::Rebalance => {
                self.grow_region(region, VOTER_COUNT + 1).await?;
                self.rebalance().await
            }
            TopologyOperation::MovePartition => self.move_partition().await,
            TopologyOperation::ExtendTenant => self.extend_tenant().await,
            TopologyOperation::ShrinkTenant => self.shrink_or_rehome_tenant(true).await,
            TopologyOperation::MoveHome => self.shrink_or_rehome_tenant(false).await,
            TopologyOperation::AddRegion => self.add_region().await,
            TopologyOperation::Fence => self.fence_and_unfence().await,
            TopologyOperation::Forget => self.forget_region().await,
            TopologyOperation::RemoveRegion => self.remove_region().await,
            TopologyOperation::Cancel => self.cancel_random_change(region).await,
            TopologyOperation::LoseControl => {
                self.ensure_regions(2).await?;
                self.interruption = Some(Interruption::CutOffRegions);
                self.move_partition().await
            }
        }
    }

    pub(super) fn pick<T: Copy>(&mut self, items: &[T]) -> T {
        *self.random.pick(items).expect("each operation first ensures that there are candidates")
    }

    pub(super) fn client(&self, tenant: usize) -> Client {
        Client::new(&self.run, tenant, Random::new(self.run.swarm.seed, 0x70b2))
    }

    /// Adds nodes until a region has this many active ones.
    pub(super) async fn grow_region(&mut self, region: usize, node_count: usize) -> CheckResult {
        for _ in self.view.active_nodes(region).len()..node_count {
            self.add_node(region, None).await?;
        }
        Ok(())
    }

    /// Drains a node that has votes, in the largest region.
    async fn drain(&mut self) -> CheckResult {
        let region =
            self.view.regions().into_iter().max_by_key(|region| self.view.active_nodes(*region).len()).unwrap_or(0);
        self.grow_region(region, 2).await?;
        let voters =
            self.view.nodes(|member| member.is_active && member.node.region == region && !member.groups.is_empty());
        let node = self.pick(&voters);
        self.apply_change(json!({"type": "drain", "node": self.run.node_name(node)})).await.map(drop)
    }

    pub(super) async fn remove_node(&mut self, region: usize, is_dead: bool) -> CheckResult {
        self.grow_region(region, if is_dead { VOTER_COUNT } else { 2 }).await?;
        let node = self.pick(&self.view.nodes(|member| member.node.region == region));
        let name = self.run.node_name(node);
        let has_fewer_copies = self.view.active_nodes(region).len() <= VOTER_COUNT;
        if is_dead {
            self.destroy(&[node]).await?;
        }
        self.apply_change(
            json!({"type": "remove_node", "node": name, "dead": is_dead, "fewer_copies": has_fewer_copies}),
        )
        .await?;
        if !is_dead {
            return Ok(());
        }
        // A repetition is refused if the first request was carried out.
        let deadline = self.deadline();
        let attest = Route::Attest.call(&[]).json(json!({"node": name, "evidence": "7"}));
        loop {
            let node = self.random_node();
            match self.try_send(node, attest.clone()).await {
                Err(error) if !error.contains("on record already") => self.back_off(deadline, error).await?,
                _ => return Ok(()),
            }
        }
    }

    async fn rebalance(&mut self) -> CheckResult {
        self.apply_change(json!({"type": "rebalance"})).await.map(drop)
    }

    /// Moves a tenant's partition to another group. The API does not show the current group, but a plan to move there
    /// has no steps.
    async fn move_partition(&mut self) -> CheckResult {
        let group_count = self.view.group_count();
        let deadline = self.deadline();
        let mut last_error = String::new();
        let first = self.random.below(group_count);
        let tenants = if self.random.chance(80) { [0, 1] } else { [1, 0] };
        loop {
            for tenant in tenants {
                for group in first..first + group_count {
                    let node = self.random_node();
                    let name = self.run.tenants[tenant].name;
                    let change = json!({"type": "move_partition", "tenant": name, "group": group % group_count});
                    match self.try_send(node, Route::PlanChange.call(&[]).json(change.clone())).await {
                        Ok(plan) if items(&plan, "steps").is_empty() => {}
                        Ok(_) => return self.apply_change(change).await.map(drop),
                        Err(error) => last_error = error,
                    }
                }
            }
            self.back_off(deadline, format!("no partition can be moved: {last_error}")).await?;
        }
    }

    async fn cancel_random_change(&mut self, region: usize) -> CheckResult {
        let kind = self.random.below(5);
        match kind {
            0 | 1 => self.grow_region(region, VOTER_COUNT + 1).await?,
            2 => self.ensure_multi_region_tenant().await?,
            _ => {}
        }
        self.interruption = Some(Interruption::Cancel);
        match kind {
            0 => self.drain().await,
            1 => self.rebalance().await,
            2 => {
                let shrinks = self.random.chance(50);
                self.shrink_or_rehome_tenant(shrinks).await
            }
            3 => self.extend_tenant().await,
            _ => self.move_partition().await,
        }
    }

    async fn add_region(&mut self) -> CheckResult {
        let region = self.region_sizes.len();
        self.region_sizes.push(0);
        self.run.regions.lock().push(Region { name: region_name(region), nodes: vec![0], is_serving: false });
        self.add_node(region, None).await
    }

    pub(super) async fn ensure_regions(&mut self, count: usize) -> CheckResult {
        for _ in self.view.regions().len()..count {
            self.add_region().await?;
        }
        Ok(())
    }

    async fn change_region(&mut self, kind: &str, region: usize) -> CheckResult {
        self.apply_change(json!({"type": kind, "region": self.run.region_name(region)})).await.map(drop)
    }

    /// Returns the regions that serve, except these.
    pub(super) fn regions_except(&self, excluded: &[usize]) -> Vec<usize> {
        self.view.regions().into_iter().filter(|region| !excluded.contains(region)).collect()
    }

    pub(super) async fn move_tenant(&mut self, tenant: usize, regions: Vec<usize>) -> CheckResult {
        let names: Vec<String> = regions.iter().map(|region| self.run.region_name(*region)).collect();
        let name = self.run.tenants[tenant].name;
        self.run.tenants[tenant].start_move(&regions);
        let is_done = self.apply_change(json!({"type": "move_tenant", "tenant": name, "regions": names})).await?;
        let actual = self.end_move(tenant).await?;
        match is_done && actual != regions {
            true => Err((Check::Control, format!("{name} was moved to the regions {regions:?}, and has {actual:?}"))),
            false => Ok(()),
        }
    }

    /// Gives the model the regions that a tenant has now, and returns them.
    async fn end_move(&mut self, tenant: usize) -> CheckResult<Vec<usize>> {
        let list = self.must_send(Route::Tenants.call(&[])).await?;
        let tenant = &self.run.tenants[tenant];
        let listed = items(&list, "tenants").iter().find(|entry| entry["name"] == tenant.name);
        let names = listed.and_then(|entry| entry["allowed_regions"].as_array()).into_iter().flatten();
        let regions: Vec<usize> = names.filter_map(|name| self.run.region_index(name.as_str()?)).collect();
        if regions.is_empty() {
            return Err((Check::Control, format!("{} has no regions in {}", tenant.name, list.body)));
        }
        tenant.end_move(&regions);
        Ok(regions)
    }

    async fn extend_tenant(&mut self) -> CheckResult {
        let tenant = self.random.index(self.run.tenants.len());
        let mut regions = self.run.tenants[tenant].regions();
        self.ensure_regions(regions.len() + 1).await?;
        regions.push(self.pick(&self.regions_except(&regions)));
        self.move_tenant(tenant, regions).await
    }

    /// Returns the tenant with the most regions.
    fn tenant_with_most_regions(&self) -> usize {
        (0..self.run.tenants.len()).rev().max_by_key(|tenant| self.run.tenants[*tenant].regions().len()).unwrap_or(0)
    }

    async fn ensure_multi_region_tenant(&mut self) -> CheckResult {
        if self.run.tenants[self.tenant_with_most_regions()].regions().len() < 2 {
            self.extend_tenant().await
        } else {
            Ok(())
        }
    }

    /// Lets a tenant leave any of its regions, or else gives it another home.
    async fn shrink_or_rehome_tenant(&mut self, shrinks: bool) -> CheckResult {
        self.ensure_multi_region_tenant().await?;
        let tenant = self.tenant_with_most_regions();
        let mut regions = self.run.tenants[tenant].regions();
        if shrinks {
            regions.remove(self.random.index(regions.len()));
        } else {
            let home = 1 + self.random.index(regions.len() - 1);
            regions.swap(0, home);
        }
        self.move_tenant(tenant, regions).await
    }

    /// Returns a region whose loss leaves the control group a majority, and each tenant a region.
    async fn pick_expendable_region(&mut self) -> CheckResult<usize> {
        self.ensure_regions(3).await?;
        let votes =
            |region: usize| self.view.nodes(|member| member.votes_in_control && member.node.region == region).len();
        let mut regions = self.view.regions();
        let total = self.view.nodes(|member| member.votes_in_control).len();
        regions.retain(|region| 2 * votes(*region) < total);
        let region = self.pick(&regions);
        self.move_idle_tenant_from(region).await?;
        for tenant in 0..self.run.tenants.len() {
            if self.run.tenants[tenant].regions() == [region] {
                let other = self.pick(&self.regions_except(&[region]));
                self.move_tenant(tenant, vec![region, other]).await?;
            }
        }
        Ok(region)
    }

    async fn fence_and_unfence(&mut self) -> CheckResult {
        let region = self.pick_expendable_region().await?;
        self.change_region("fence_region", region).await?;
        self.must_send(Route::Losses.call(&[])).await?;
        tokio::time::sleep(FENCE_DURATION).await;

        self.change_region("unfence_region", region).await
    }

    /// Loses a region. The model knows only that one other region has a confirmed write, so a run loses one at most.
    async fn forget_region(&mut self) -> CheckResult {
        if self.run.tenants[0].model.lock().loss_count > 0 {
            return self.remove_region().await;
        }
        let region = self.pick_expendable_region().await?;
        let mut tenants: Vec<usize> = (0..self.run.tenants.len()).collect();
        tenants.retain(|tenant| self.run.tenants[*tenant].regions().contains(&region));
        // A region that has just been cut off may need a snapshot to catch up, as after a fence.
        self.client(0).extend_change_retention().await;
        for tenant in &tenants {
            // The writes up to here must survive.
            verify::wait_for_replication(&mut self.client(*tenant)).await.map_err(service_violation)?;
            let tenant = &self.run.tenants[*tenant];
            tenant.start_move(&tenant.regions().into_iter().filter(|other| *other != region).collect::<Vec<_>>());
        }
        let nodes: Vec<Node> = (0..self.region_sizes[region]).map(|index| Node { region, index }).collect();
        self.destroy(&nodes).await?;
        self.run.tenants.iter().for_each(|tenant| tenant.model.lock().lose_region(region));
        self.change_region("fence_region", region).await?;
        let losses = self.must_send(Route::Losses.call(&[])).await?;
        self.log(&format!("the losses are {:.600}", losses.body.to_string()));
        self.change_region("forget_region", region).await?;
        for tenant in tenants {
            self.end_move(tenant).await?;
        }
        Ok(())
    }

    async fn remove_region(&mut self) -> CheckResult {
        self.ensure_regions(2).await?;
        let region = self.pick(&self.view.regions());
        for tenant in 0..self.run.tenants.len() {
            let mut regions = self.run.tenants[tenant].regions();
            if regions.contains(&region) {
                regions.retain(|other| *other != region);
                if regions.is_empty() {
                    regions.push(self.pick(&self.regions_except(&[region])));
                }
                self.move_tenant(tenant, regions).await?;
            }
        }
        self.move_idle_tenant_from(region).await?;
        self.change_region("remove_region", region).await
    }
}
