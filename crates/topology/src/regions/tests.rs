//! The plans of regions, and the losses that a cut shows.

use super::cut::{Cut, Seen, Tail};
use super::positions::Vectors;
use super::{cancel, losses, plan, roster};
use crate::plan::{Facts, Plan, Refusal, review};
use crate::survey::{Report, Survey};
use machine::control::ControlState;
use model::address::Address;
use model::cluster::{Node, Region};
use model::topology::{ChangeKind, Cuts, NodeState, RegionState, RunningChange};
use model::{NodeId, Origin, PartitionId, RegionId, Tenant, TenantId, Topology};
use std::sync::Arc;

const EU: RegionId = RegionId::new(1);
const US: RegionId = RegionId::new(2);
const AP: RegionId = RegionId::new(3);
const PARTITION: PartitionId = PartitionId::new(0);

/// Regions of one node each, which has its region's number. Tenants are numbered from 1.
struct Setting {
    control: ControlState,
    survey: Survey,
}

impl Setting {
    fn new(regions: &[&str], tenants: &[(&str, &[RegionId])]) -> Self {
        let mut cluster = Topology::default().cluster;
        let mut control = ControlState::default();
        let mut survey = Survey::default();
        for (number, name) in (1_u16..).zip(regions) {
            let address = |port: u16| Address::try_from(format!("{name}.example:{port}")).unwrap();
            let id = NodeId::new(number.into());
            let link = address(1);
            let api = address(2);
            let metrics = address(3);
            let nodes = vec![Node { id, name: format!("{name}-1"), zone: "protected".into(), link, api, metrics }];
            cluster.regions.push(Region { id: RegionId::new(number), name: (*name).into(), incarnation: 0, nodes });
            survey.0.insert(id, Report::default());
        }
        for (number, (name, regions)) in (1..).zip(tenants) {
            let id = TenantId::new(number);
            let name = (*name).to_owned();
            let allowed_regions = regions.to_vec();
            let tenant = Tenant { id, name, allowed_regions, continuity_class: 0, tables: Vec::new() };
            control.tenants.insert(id, Arc::new(tenant));
        }
        control.topology = Arc::new(Topology::seed(&cluster).next());
        Self { control, survey }
    }

    fn facts(&self) -> Facts<'_> {
        Facts { control: &self.control, topology: &self.control.topology, survey: &self.survey, now_ms: 1_000 }
    }

    fn topology(&mut self) -> &mut Topology {
        Arc::make_mut(&mut self.control.topology)
    }

    fn plan(&self, change: ChangeKind) -> Result<Plan, Refusal> {
        let mut plan = plan(self.facts(), &change)?;
        review(self.facts(), &mut plan).map(|()| plan)
    }

    fn refusal(&self, change: ChangeKind) -> Refusal {
        self.plan(change).err().unwrap()
    }

    fn stop_eu(&mut self) {
        self.survey.0.remove(&NodeId::new(1));
    }
}

fn cut_of_eu(last: u64) -> Vectors {
    [(PARTITION, [(Origin::new(EU, 0), last)].into_iter().collect())].into()
}

#[test]
fn a_fence_keeps_a_region_and_the_majority_of_control() {
    assert!(Setting::new(&["eu"], &[]).refusal(ChangeKind::FenceRegion(EU)).contains("last region"));
    let mut two = Setting::new(&["eu", "us"], &[]);
    two.stop_eu();
    assert!(two.refusal(ChangeKind::FenceRegion(EU)).contains("no majority"));

    let mut three = Setting::new(&["eu", "us", "ap"], &[("solo", &[EU]), ("pair", &[EU, US]), ("far", &[US, EU])]);
    three.stop_eu();
    let plan = three.plan(ChangeKind::FenceRegion(EU)).unwrap();
    assert_eq!(plan.update.topology.layout.control, [NodeId::new(2), NodeId::new(3)]);
    assert!(!plan.update.topology.is_replication_source(EU));
    assert!(plan.warnings[0].ends_with(": solo") && plan.warnings[1].ends_with(": pair"), "{:?}", plan.warnings);
}

#[test]
fn only_a_silent_region_with_a_cut_is_forgotten_and_no_only_copy_by_accident() {
    let mut it = Setting::new(&["eu", "us", "ap"], &[("solo", &[EU]), ("pair", &[EU, US])]);
    let forget = |accepts_loss| ChangeKind::ForgetRegion { region: EU, accepts_loss };
    assert!(it.refusal(forget(true)).contains("fence it first"));
    let cuts = Cuts::from([(US, cut_of_eu(1)), (AP, cut_of_eu(1))]);
    it.topology().regions.insert(EU, RegionState::Fenced { at_ms: 5, cuts: cuts.clone() });
    assert!(it.refusal(forget(true)).contains("eu-1 responds"));
    it.stop_eu();
    assert!(it.refusal(forget(false)).contains("solo"));
    assert_eq!(it.plan(forget(true)).unwrap().title, "forget region eu, losing solo");

    let update = roster::strike_region(it.facts(), EU, Some(cuts));
    assert_eq!(update.tenants.into_values().collect::<Vec<_>>(), [vec![], vec![US]]);
    assert_eq!(update.topology.residences[&TenantId::new(2)].epoch, update.topology.epoch);
    assert_eq!(update.topology.former_nodes[&NodeId::new(1)].region, "eu");
    assert!(update.topology.layout.replicas.keys().all(|(region, _)| *region != EU));

    // A region that was fenced meanwhile may have content that the others pass over.
    *it.topology() = update.topology;
    it.topology().regions.insert(AP, RegionState::Fenced { at_ms: 5, cuts: Cuts::new() });
    assert!(it.refusal(ChangeKind::UnfenceRegion(AP)).contains("forget ap too"));
}

#[test]
fn a_cut_shows_the_changes_whose_content_no_region_has() {
    let mut it = Setting::new(&["eu", "us", "ap"], &[("west", &[EU, US]), ("east", &[EU, AP]), ("solo", &[EU])]);
    let tail = Tail { partition: PARTITION, origin: Origin::new(EU, 0), after: 1, last: 5 };
    let seen = |(sequence, tenant): (u64, u64)| Seen { sequence, tenant: TenantId::new(tenant), at_ms: 100 * sequence };
    let tails = vec![(tail, [(2, 2), (3, 1), (4, 3), (5, 1)].map(seen).to_vec())];
    let mut cut = Cut { cuts: [(US, cut_of_eu(1)), (AP, cut_of_eu(5))].into(), tails };
    assert_eq!(cut.reachable(it.facts(), US), cut_of_eu(5));
    cut.cuts.insert(US, cut_of_eu(2));
    assert!(cut.reachable(it.facts(), US).is_empty());

    assert!(!cut.lacks_headers());
    cut.tails.push((Tail { partition: PartitionId::new(1), ..tail }, Vec::new()));
    assert!(cut.lacks_headers());
    let much_later = Facts { now_ms: u64::MAX, ..it.facts() };
    assert_eq!(cut.losses(much_later, EU, 700).last_replicated_ms, None, "the purged change may be the last one");

    let known = cut.losses(it.facts(), EU, 700);
    it.topology().losses.insert(EU, known);
    it.topology().regions.insert(EU, RegionState::Fenced { at_ms: 700, cuts: cut.cuts });
    let listed = losses::list(&it.control).regions.remove(0);
    let missing: Vec<_> = listed.missing.iter().map(|of| (&*of.tenant, of.changes, of.first_ms, of.last_ms)).collect();
    assert_eq!(missing, [("west", 2, 300, 500)]);
    assert_eq!((listed.last_change_ms, listed.cut[0].sequence), (Some(500), 5));
    assert_eq!(listed.only_there, ["solo"]);
}

#[test]
fn a_removal_needs_an_empty_region_and_is_cancelled_until_keys_are_destroyed() {
    let mut it = Setting::new(&["eu", "us"], &[("pair", &[US, EU])]);
    assert!(it.refusal(ChangeKind::RemoveRegion(EU)).contains("pair"));
    it.control.drill_tenant = Some(TenantId::new(1));
    assert!(it.plan(ChangeKind::RemoveRegion(EU)).is_ok());
    it.control.probe_tenant = it.control.drill_tenant.take();
    let change = ChangeKind::RemoveRegion(EU);
    let before = it.control.topology.layout.clone();
    let Plan { title, update, .. } = it.plan(change.clone()).unwrap();
    let running =
        RunningChange { id: 2, change, title, author: "ann".into(), started_ms: 0, stage: 0, previous_layout: before };
    *it.topology() = update.topology;
    assert_eq!(it.control.topology.layout.control, [NodeId::new(2)]);

    let undone = cancel(it.facts(), &running).unwrap().topology;
    assert!(undone.is_serving(EU) && undone.layout == running.previous_layout);
    crate::nodes::set_state(it.topology(), NodeId::new(1), NodeState::Leaving);
    assert!(cancel(it.facts(), &running).is_err());
    it.stop_eu();
    assert!(cancel(it.facts(), &running).unwrap().topology.former_regions.contains_key(&EU));
}
