//! The plans of regions, and the losses that a cut shows.

use super::cut::{HeaderSummary, RegionCut, TailRequest};
use super::positions::PartitionVectors;
use super::{cancel, losses, plan, roster};
use crate::plan::{ChangePlan, ClusterFacts, PlanError, review_plan};
use crate::survey::{Survey, SurveyReport};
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
struct RegionsFixture {
    control: ControlState,
    survey: Survey,
}

impl RegionsFixture {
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
            survey.0.insert(id, SurveyReport::default());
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

    fn facts(&self) -> ClusterFacts<'_> {
        ClusterFacts { control: &self.control, topology: &self.control.topology, survey: &self.survey, now_ms: 1_000 }
    }

    fn topology_mut(&mut self) -> &mut Topology {
        Arc::make_mut(&mut self.control.topology)
    }

    fn plan(&self, change: ChangeKind) -> Result<ChangePlan, PlanError> {
        let mut plan = plan(self.facts(), &change)?;
        review_plan(self.facts(), &mut plan).map(|()| plan)
    }

    fn plan_error(&self, change: ChangeKind) -> PlanError {
        self.plan(change).err().unwrap()
    }

    fn stop_eu(&mut self) {
        self.survey.0.remove(&NodeId::new(1));
    }
}

fn cut_of_eu(last: u64) -> PartitionVectors {
    [(PARTITION, [(Origin::new(EU, 0), last)].into_iter().collect())].into()
}

#[test]
fn region_cannot_be_fenced_unless_others_keep_control_quorum() {
    assert!(RegionsFixture::new(&["eu"], &[]).plan_error(ChangeKind::FenceRegion(EU)).contains("last region"));
    let mut two = RegionsFixture::new(&["eu", "us"], &[]);
    two.stop_eu();
    assert!(two.plan_error(ChangeKind::FenceRegion(EU)).contains("no majority"));

    let mut three =
        RegionsFixture::new(&["eu", "us", "ap"], &[("solo", &[EU]), ("pair", &[EU, US]), ("far", &[US, EU])]);
    three.stop_eu();
    let plan = three.plan(ChangeKind::FenceRegion(EU)).unwrap();
    assert_eq!(plan.update.topology.layout.control, [NodeId::new(2), NodeId::new(3)]);
    assert!(!plan.update.topology.is_replication_source(EU));
    assert!(plan.warnings[0].ends_with(": solo") && plan.warnings[1].ends_with(": pair"), "{:?}", plan.warnings);
}

#[test]
fn forced_region_removal_requires_fencing_and_accepting_data_loss() {
    let mut fixture = RegionsFixture::new(&["eu", "us", "ap"], &[("solo", &[EU]), ("pair", &[EU, US])]);
    let forget = |accepts_loss| ChangeKind::ForgetRegion { region: EU, accepts_loss };
    assert!(fixture.plan_error(forget(true)).contains("fence it first"));
    let cuts = Cuts::from([(US, cut_of_eu(1)), (AP, cut_of_eu(1))]);
    fixture.topology_mut().regions.insert(EU, RegionState::Fenced { at_ms: 5, cuts: cuts.clone() });
    assert!(fixture.plan_error(forget(true)).contains("eu-1 responds"));
    fixture.stop_eu();
    assert!(fixture.plan_error(forget(false)).contains("solo"));
    assert_eq!(fixture.plan(forget(true)).unwrap().title, "forget region eu, losing solo");

    let update = roster::remove_region(fixture.facts(), EU, Some(cuts));
    assert_eq!(update.tenants.into_values().collect::<Vec<_>>(), [vec![], vec![US]]);
    assert_eq!(update.topology.residences[&TenantId::new(2)].epoch, update.topology.epoch);
    assert_eq!(update.topology.former_nodes[&NodeId::new(1)].region, "eu");
    assert!(update.topology.layout.replicas.keys().all(|(region, _)| *region != EU));

    // A region that was fenced meanwhile may have content that the others pass over.
    *fixture.topology_mut() = update.topology;
    fixture.topology_mut().regions.insert(AP, RegionState::Fenced { at_ms: 5, cuts: Cuts::new() });
    assert!(fixture.plan_error(ChangeKind::UnfenceRegion(AP)).contains("forget ap too"));
}

#[test]
fn region_removal_reports_changes_lost_by_each_tenant() {
    let mut fixture =
        RegionsFixture::new(&["eu", "us", "ap"], &[("west", &[EU, US]), ("east", &[EU, AP]), ("solo", &[EU])]);
    let tail = TailRequest { partition: PARTITION, origin: Origin::new(EU, 0), after: 1, last: 5 };
    let header = |(sequence, tenant): (u64, u64)| HeaderSummary {
        sequence,
        tenant: TenantId::new(tenant),
        at_ms: 100 * sequence,
    };
    let tails = vec![(tail, [(2, 2), (3, 1), (4, 3), (5, 1)].map(header).to_vec())];
    let mut cut = RegionCut { cuts: [(US, cut_of_eu(1)), (AP, cut_of_eu(5))].into(), tails };
    assert_eq!(cut.attainable_vectors(fixture.facts(), US), cut_of_eu(5));
    cut.cuts.insert(US, cut_of_eu(2));
    assert!(cut.attainable_vectors(fixture.facts(), US).is_empty());

    assert!(!cut.lacks_headers());
    cut.tails.push((TailRequest { partition: PartitionId::new(1), ..tail }, Vec::new()));
    assert!(cut.lacks_headers());
    let much_later = ClusterFacts { now_ms: u64::MAX, ..fixture.facts() };
    assert_eq!(cut.losses(much_later, EU, 700).last_replicated_ms, None, "the purged change may be the last one");

    let recorded = cut.losses(fixture.facts(), EU, 700);
    fixture.topology_mut().losses.insert(EU, recorded);
    fixture.topology_mut().regions.insert(EU, RegionState::Fenced { at_ms: 700, cuts: cut.cuts });
    let listed = losses::build_loss_list(&fixture.control).regions.remove(0);
    let missing: Vec<_> =
        listed.missing.iter().map(|loss| (&*loss.tenant, loss.changes, loss.first_ms, loss.last_ms)).collect();
    assert_eq!(missing, [("west", 2, 300, 500)]);
    assert_eq!((listed.last_change_ms, listed.cut[0].sequence), (Some(500), 5));
    assert_eq!(listed.only_there, ["solo"]);
}

#[test]
fn region_removal_can_be_cancelled_until_its_nodes_start_leaving() {
    let mut fixture = RegionsFixture::new(&["eu", "us"], &[("pair", &[US, EU])]);
    assert!(fixture.plan_error(ChangeKind::RemoveRegion(EU)).contains("pair"));
    fixture.control.drill_tenant = Some(TenantId::new(1));
    assert!(fixture.plan(ChangeKind::RemoveRegion(EU)).is_ok());
    fixture.control.probe_tenant = fixture.control.drill_tenant.take();
    let change = ChangeKind::RemoveRegion(EU);
    let before = fixture.control.topology.layout.clone();
    let ChangePlan { title, update, .. } = fixture.plan(change.clone()).unwrap();
    let running =
        RunningChange { id: 2, change, title, author: "ann".into(), started_ms: 0, stage: 0, previous_layout: before };
    *fixture.topology_mut() = update.topology;
    assert_eq!(fixture.control.topology.layout.control, [NodeId::new(2)]);

    let cancelled = cancel(fixture.facts(), &running).unwrap().topology;
    assert!(cancelled.is_serving(EU) && cancelled.layout == running.previous_layout);
    crate::nodes::set_state(fixture.topology_mut(), NodeId::new(1), NodeState::Leaving);
    assert!(cancel(fixture.facts(), &running).is_err());
    fixture.stop_eu();
    assert!(cancel(fixture.facts(), &running).unwrap().topology.former_regions.contains_key(&EU));
}
