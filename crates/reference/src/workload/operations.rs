//! Carries out the operations on the topology: chooses their nodes, regions and tenants, and updates the model.
//!
//! Invariant: the model marks a tenant as moving before the move is requested, and ends the move with the regions that
//! the cluster then lists.

use super::client::Client;
use super::operator::{Operator, Twist};
use super::run::{Region, items};
use super::verify::{self, Verdict, no_service};
use crate::topology::{Course, Operation, region_name};
use crate::{Check, Node, Random, Route};
use serde_json::json;
use std::time::Duration;

/// The number of voters of a group.
const COPIES: usize = 3;
/// The time in which a fenced region goes on writing.
const FENCED_FOR: Duration = Duration::from_secs(2);

impl Operator {
    pub async fn take(&mut self, course: Course) -> Verdict {
        // A plan succeeds once all nodes have agreed on their feature version.
        self.must(Route::PlanChange.call(&[]).json(json!({"type": "rebalance"}))).await?;
        let view = self.must(Route::Topology.call(&[])).await?;
        self.learn(view);
        match course {
            Course::Operations(operations) => {
                for operation in operations {
                    self.note(&format!("next operation: {operation:?}"));
                    Box::pin(self.perform(operation)).await?;
                    tokio::time::sleep(self.random.millis(0, 600)).await;
                }
                Ok(())
            }
            Course::Mixed(rounds) => Box::pin(self.mix(rounds)).await,
            Course::Healing(operations) => Box::pin(self.heal(operations)).await,
            Course::Walk => self.walk().await,
            Course::Grow { regions, nodes } => {
                self.require_regions(regions).await?;
                for region in self.view.regions() {
                    self.grow(region, nodes).await?;
                }
                self.rebalance().await
            }
        }
    }

    async fn walk(&mut self) -> Verdict {
        self.grow(0, 5).await?;
        self.rebalance().await?;
        for region in [1, 2] {
            self.add_region().await?;
            self.grow(region, COPIES).await?;
        }
        for (tenant, regions) in [(0, vec![0, 1, 2]), (0, vec![1, 2]), (1, vec![2, 1])] {
            self.move_tenant(tenant, regions).await?;
        }
        self.change_region("remove_region", 0).await
    }

    pub(super) async fn perform(&mut self, operation: Operation) -> Verdict {
        let region = self.any(&self.view.regions());
        match operation {
            Operation::Adopt => {
                let view = self.must(Route::Adopt.call(&[])).await?;
                self.learn(view);
                self.spread().await
            }
            Operation::AddNode => self.add_node(region, None).await,
            Operation::Drain => self.drain().await,
            Operation::Undrain => {
                if self.view.nodes(|member| !member.is_active).is_empty() {
                    self.drain().await?;
                }
                let node = self.any(&self.view.nodes(|member| !member.is_active));
                self.change(json!({"type": "undrain", "node": self.run.name(node)})).await.map(drop)
            }
            Operation::Replace => {
                let old = self.any(&self.view.active(region));
                if self.view.active(region).len() >= COPIES && self.random.percent(50) {
                    self.destroy(&[old]).await?;
                }
                self.add_node(region, Some(old)).await
            }
            Operation::Remove => self.remove(region, false).await,
            Operation::RemoveDead => self.remove(region, true).await,
            Operation::SetRack => {
                let node = self.any(&self.view.active(region));
                let rack = format!("rack{}", self.random.below(3));
                self.change(json!({"type": "set_rack", "node": self.run.name(node), "rack": rack})).await.map(drop)
            }
            Operation::Rebalance => {
                self.grow(region, COPIES + 1).await?;
                self.rebalance().await
            }
            Operation::MovePartition => self.move_partition().await,
            Operation::ExtendTenant => self.extend_tenant().await,
            Operation::ShrinkTenant => self.reorder_tenant(true).await,
            Operation::MoveHome => self.reorder_tenant(false).await,
            Operation::AddRegion => self.add_region().await,
            Operation::Fence => self.fence().await,
            Operation::Forget => self.forget().await,
            Operation::RemoveRegion => self.remove_region().await,
            Operation::Cancel => self.cancel_any(region).await,
            Operation::LoseControl => {
                self.require_regions(2).await?;
                self.twist = Some(Twist::Divide);
                self.move_partition().await
            }
        }
    }

    pub(super) fn any<T: Copy>(&mut self, all: &[T]) -> T {
        *self.random.pick(all).expect("each operation first ensures that there are candidates")
    }

    pub(super) fn client(&self, tenant: usize) -> Client {
        Client::new(&self.run, tenant, Random::new(self.run.swarm.seed, 0x70b2))
    }

    /// Adds nodes until a region has this many active ones.
    pub(super) async fn grow(&mut self, region: usize, nodes: usize) -> Verdict {
        for _ in self.view.active(region).len()..nodes {
            self.add_node(region, None).await?;
        }
        Ok(())
    }

    /// Drains a node that has votes, in the largest region.
    async fn drain(&mut self) -> Verdict {
        let region = self.view.regions().into_iter().max_by_key(|region| self.view.active(*region).len()).unwrap_or(0);
        self.grow(region, 2).await?;
        let voters = self.view.nodes(|one| one.is_active && one.node.region == region && !one.groups.is_empty());
        let node = self.any(&voters);
        self.change(json!({"type": "drain", "node": self.run.name(node)})).await.map(drop)
    }

    pub(super) async fn remove(&mut self, region: usize, is_dead: bool) -> Verdict {
        self.grow(region, if is_dead { COPIES } else { 2 }).await?;
        let node = self.any(&self.view.nodes(|member| member.node.region == region));
        let name = self.run.name(node);
        let fewer = self.view.active(region).len() <= COPIES;
        if is_dead {
            self.destroy(&[node]).await?;
        }
        self.change(json!({"type": "remove_node", "node": name, "dead": is_dead, "fewer_copies": fewer})).await?;
        if !is_dead {
            return Ok(());
        }
        // A repetition is refused if the first request was carried out.
        let until = self.deadline();
        let attest = Route::Attest.call(&[]).json(json!({"node": name, "evidence": "7"}));
        loop {
            let node = self.node();
            match self.ask(node, attest.clone()).await {
                Err(why) if !why.contains("on record already") => self.pause(until, why).await?,
                _ => return Ok(()),
            }
        }
    }

    async fn rebalance(&mut self) -> Verdict {
        self.change(json!({"type": "rebalance"})).await.map(drop)
    }

    /// Moves a tenant's partition to another group. Its current group shows only in the plans: that one has no steps.
    async fn move_partition(&mut self) -> Verdict {
        let groups = self.view.groups();
        let until = self.deadline();
        let mut refusal = String::new();
        let first = self.random.below(groups);
        let tenants = if self.random.percent(80) { [0, 1] } else { [1, 0] };
        loop {
            for tenant in tenants {
                for group in first..first + groups {
                    let node = self.node();
                    let name = self.run.tenants[tenant].name;
                    let change = json!({"type": "move_partition", "tenant": name, "group": group % groups});
                    match self.ask(node, Route::PlanChange.call(&[]).json(change.clone())).await {
                        Ok(plan) if items(&plan, "steps").is_empty() => {}
                        Ok(_) => return self.change(change).await.map(drop),
                        Err(why) => refusal = why,
                    }
                }
            }
            self.pause(until, format!("no partition can be moved: {refusal}")).await?;
        }
    }

    async fn cancel_any(&mut self, region: usize) -> Verdict {
        let kind = self.random.below(5);
        match kind {
            0 | 1 => self.grow(region, COPIES + 1).await?,
            2 => self.require_wide_tenant().await?,
            _ => {}
        }
        self.twist = Some(Twist::Cancel);
        match kind {
            0 => self.drain().await,
            1 => self.rebalance().await,
            2 => {
                let leaves = self.random.percent(50);
                self.reorder_tenant(leaves).await
            }
            3 => self.extend_tenant().await,
            _ => self.move_partition().await,
        }
    }

    async fn add_region(&mut self) -> Verdict {
        let region = self.sizes.len();
        self.sizes.push(0);
        self.run.regions.lock().push(Region { name: region_name(region), nodes: vec![0], serves: false });
        self.add_node(region, None).await
    }

    pub(super) async fn require_regions(&mut self, count: usize) -> Verdict {
        for _ in self.view.regions().len()..count {
            self.add_region().await?;
        }
        Ok(())
    }

    async fn change_region(&mut self, kind: &str, region: usize) -> Verdict {
        self.change(json!({"type": kind, "region": self.run.region_name(region)})).await.map(drop)
    }

    /// Returns the regions that serve, except these.
    pub(super) fn regions_beside(&self, these: &[usize]) -> Vec<usize> {
        self.view.regions().into_iter().filter(|region| !these.contains(region)).collect()
    }

    pub(super) async fn move_tenant(&mut self, tenant: usize, regions: Vec<usize>) -> Verdict {
        let names: Vec<String> = regions.iter().map(|region| self.run.region_name(*region)).collect();
        let name = self.run.tenants[tenant].name;
        self.run.tenants[tenant].begin_move(&regions);
        let is_done = self.change(json!({"type": "move_tenant", "tenant": name, "regions": names})).await?;
        let found = self.end_move(tenant).await?;
        match is_done && found != regions {
            true => Err((Check::Control, format!("{name} was moved to the regions {regions:?}, and has {found:?}"))),
            false => Ok(()),
        }
    }

    /// Gives the model the regions that a tenant has now, and returns them.
    async fn end_move(&mut self, tenant: usize) -> Verdict<Vec<usize>> {
        let list = self.must(Route::Tenants.call(&[])).await?;
        let tenant = &self.run.tenants[tenant];
        let listed = items(&list, "tenants").iter().find(|one| one["name"] == tenant.name);
        let names = listed.and_then(|one| one["allowed_regions"].as_array()).into_iter().flatten();
        let regions: Vec<usize> = names.filter_map(|name| self.run.position(name.as_str()?)).collect();
        if regions.is_empty() {
            return Err((Check::Control, format!("{} has no regions in {}", tenant.name, list.body)));
        }
        tenant.end_move(&regions);
        Ok(regions)
    }

    async fn extend_tenant(&mut self) -> Verdict {
        let tenant = self.random.index(self.run.tenants.len());
        let mut regions = self.run.tenants[tenant].regions();
        self.require_regions(regions.len() + 1).await?;
        regions.push(self.any(&self.regions_beside(&regions)));
        self.move_tenant(tenant, regions).await
    }

    /// Returns the tenant with the most regions.
    fn widest_tenant(&self) -> usize {
        (0..self.run.tenants.len()).rev().max_by_key(|tenant| self.run.tenants[*tenant].regions().len()).unwrap_or(0)
    }

    async fn require_wide_tenant(&mut self) -> Verdict {
        if self.run.tenants[self.widest_tenant()].regions().len() < 2 { self.extend_tenant().await } else { Ok(()) }
    }

    /// Lets a tenant leave any of its regions, or else gives it another home.
    async fn reorder_tenant(&mut self, leaves: bool) -> Verdict {
        self.require_wide_tenant().await?;
        let tenant = self.widest_tenant();
        let mut regions = self.run.tenants[tenant].regions();
        if leaves {
            regions.remove(self.random.index(regions.len()));
        } else {
            let home = 1 + self.random.index(regions.len() - 1);
            regions.swap(0, home);
        }
        self.move_tenant(tenant, regions).await
    }

    /// Returns a region whose loss leaves the control group a majority, and each tenant a region.
    async fn dispensable_region(&mut self) -> Verdict<usize> {
        self.require_regions(3).await?;
        let votes = |region: usize| self.view.nodes(|one| one.votes_in_control && one.node.region == region).len();
        let mut regions = self.view.regions();
        let total = self.view.nodes(|one| one.votes_in_control).len();
        regions.retain(|region| 2 * votes(*region) < total);
        let region = self.any(&regions);
        self.move_archive_from(region).await?;
        for tenant in 0..self.run.tenants.len() {
            if self.run.tenants[tenant].regions() == [region] {
                let other = self.any(&self.regions_beside(&[region]));
                self.move_tenant(tenant, vec![region, other]).await?;
            }
        }
        Ok(region)
    }

    async fn fence(&mut self) -> Verdict {
        let region = self.dispensable_region().await?;
        self.change_region("fence_region", region).await?;
        self.must(Route::Losses.call(&[])).await?;
        tokio::time::sleep(FENCED_FOR).await;

        self.change_region("unfence_region", region).await
    }

    /// Loses a region. The model knows only that one other region has a confirmed write, so a run loses one at most.
    async fn forget(&mut self) -> Verdict {
        if self.run.tenants[0].model.lock().losses > 0 {
            return self.remove_region().await;
        }
        let region = self.dispensable_region().await?;
        let mut tenants: Vec<usize> = (0..self.run.tenants.len()).collect();
        tenants.retain(|tenant| self.run.tenants[*tenant].regions().contains(&region));
        // A region that has just been cut off may need a snapshot to catch up, as after a fence.
        self.client(0).keep_changes_long().await;
        for tenant in &tenants {
            // The writes up to here must survive.
            verify::replicate(&mut self.client(*tenant)).await.map_err(no_service)?;
            let tenant = &self.run.tenants[*tenant];
            tenant.begin_move(&tenant.regions().into_iter().filter(|other| *other != region).collect::<Vec<_>>());
        }
        let nodes: Vec<Node> = (0..self.sizes[region]).map(|index| Node { region, index }).collect();
        self.destroy(&nodes).await?;
        self.run.tenants.iter().for_each(|tenant| tenant.model.lock().lose(region));
        self.change_region("fence_region", region).await?;
        let losses = self.must(Route::Losses.call(&[])).await?;
        self.note(&format!("the losses are {:.600}", losses.body.to_string()));
        self.change_region("forget_region", region).await?;
        for tenant in tenants {
            self.end_move(tenant).await?;
        }
        Ok(())
    }

    async fn remove_region(&mut self) -> Verdict {
        self.require_regions(2).await?;
        let region = self.any(&self.view.regions());
        for tenant in 0..self.run.tenants.len() {
            let mut regions = self.run.tenants[tenant].regions();
            if regions.contains(&region) {
                regions.retain(|other| *other != region);
                if regions.is_empty() {
                    regions.push(self.any(&self.regions_beside(&[region])));
                }
                self.move_tenant(tenant, regions).await?;
            }
        }
        self.move_archive_from(region).await?;
        self.change_region("remove_region", region).await
    }
}
