//! Plans for nodes and placement, on a region of three nodes with 100 tenants of equal size.

use crate::coordinator;
use crate::heal::outages;
use crate::join::{NodeAddresses, add_joining_node};
use crate::nodes::{step_admit, step_remove};
use crate::plan::{ChangePlan, ChangeStep, ClusterFacts, PlanError};
use crate::survey::{LeaderState, ReplicaReport, Survey, SurveyReport};
use blobs::placement::holders;
use machine::control::ControlState;
use model::cluster::Cluster;
use model::topology::{ChangeKind, JoinToken, Outage, RunningChange};
use model::{GroupId, NodeId, RegionId, TenantId, Topology};
use std::collections::BTreeSet;
use std::time::Duration;

const EU: RegionId = RegionId::new(1);
const TENANT_BYTES: u64 = 10_000_000;

struct ClusterFixture {
    topology: Topology,
    down: BTreeSet<NodeId>,
    free_bytes: Option<u64>,
    /// The size of the disk of eu-1. The others are ten times as large.
    small_disk: Option<u64>,
    /// The size of the recordings in each slot.
    slot_bytes: u64,
    file_room: u64,
}

impl ClusterFixture {
    fn with_nodes(count: u64) -> Self {
        Self::with_groups(4, count)
    }

    fn with_groups(groups: u16, count: u64) -> Self {
        let node = "[[regions.nodes]]\nid = 1\nname = 'eu-1'\nlink = 'eu-1:1'\napi = 'eu-1:2'\nmetrics = 'eu-1:3'";
        let text =
            format!("name = 'test'\nenvironment = 'qa'\ngroups = {groups}\n[[regions]]\nid = 1\nname = 'eu'\n{node}");
        let topology = Topology::seed(&Cluster::parse(&text).unwrap()).next();
        let mut fixture = Self {
            topology,
            down: BTreeSet::new(),
            free_bytes: None,
            small_disk: None,
            slot_bytes: 0,
            file_room: u64::MAX,
        };
        for number in 2..=count {
            let id = fixture.join(&format!("eu-{number}")).unwrap();
            fixture.apply(&ChangeKind::Admit(id));
        }
        fixture
    }

    fn join(&mut self, name: &str) -> Result<NodeId, PlanError> {
        let address = |port: u16| format!("{name}:{port}").try_into().unwrap();
        let region = "eu".into();
        let zone = "protected".into();
        let author = String::new();
        let token = JoinToken {
            name: name.into(),
            region,
            zone,
            rack: None,
            replaces: None,
            created_by: author,
            expires_ms: 0,
            used_by: None,
        };
        add_joining_node(
            &mut self.topology,
            &token,
            NodeAddresses { link: address(1), api: address(2), metrics: address(3) },
        )
    }

    fn report(&self, node: NodeId) -> SurveyReport {
        let mut report = SurveyReport { free_bytes: self.free_bytes, ..SurveyReport::default() };
        for partition in (1..=100).map(|tenant| self.topology.cluster.partition(TenantId::new(tenant))) {
            let group = self.topology.partition_group(partition);
            if self.topology.target_members(EU, group).contains(&node) {
                let replica =
                    report.replicas.entry(group).or_insert(ReplicaReport { is_held: true, ..ReplicaReport::default() });
                replica.size_bytes += TENANT_BYTES;
                *replica.partition_bytes.entry(partition).or_default() += TENANT_BYTES;
            }
        }
        report.file_bytes = self.slot_bytes * self.slot_count(node.get());
        report.file_room = self.file_room;
        if let Some(size) = self.small_disk.map(|size| if node.get() == 1 { size } else { 10 * size }) {
            let used: u64 = report.replicas.values().map(|replica| replica.size_bytes).sum();
            report.disk_bytes = Some(size);
            report.free_bytes = Some(size - used - report.file_bytes);
        }
        report
    }

    fn with_facts<T>(&self, decide: impl FnOnce(ClusterFacts<'_>) -> T) -> T {
        let up = self.topology.members.keys().filter(|node| !self.down.contains(node));
        let survey = Survey(up.map(|node| (*node, self.report(*node))).collect());
        let control = ControlState::default();
        decide(ClusterFacts { control: &control, topology: &self.topology, survey: &survey, now_ms: 0 })
    }

    fn plan(&self, change: &ChangeKind) -> Result<ChangePlan, PlanError> {
        self.with_facts(|facts| coordinator::plan_change(facts, change))
    }

    fn held_bytes(&self, node: u64) -> u64 {
        self.report(NodeId::new(node)).replicas.values().map(|replica| replica.size_bytes).sum()
    }

    fn slot_count(&self, node: u64) -> u64 {
        (0..=u8::MAX).filter(|slot| holders(&self.topology, EU, *slot).contains(&NodeId::new(node))).count() as u64
    }

    fn apply(&mut self, change: &ChangeKind) {
        self.topology = self.plan(change).unwrap().update.topology;
    }

    fn plan_error(&self, change: &ChangeKind) -> PlanError {
        self.plan(change).err().unwrap()
    }
}

fn removal(node: u64, is_dead: bool, allows_fewer_copies: bool) -> ChangeKind {
    ChangeKind::RemoveNode { node: NodeId::new(node), is_dead, allows_fewer_copies }
}

#[test]
fn rebalance_spreads_load_and_is_idempotent() {
    let mut fixture = ClusterFixture::with_nodes(6);
    fixture.apply(&ChangeKind::Rebalance);
    for node in fixture.topology.members.keys() {
        let held: u64 = fixture.report(*node).replicas.values().map(|replica| replica.size_bytes).sum();
        assert!(held <= 60 * TENANT_BYTES, "{node}: {held}");
    }
    assert!(fixture.topology.layout.replicas.values().all(|voters| voters.iter().collect::<BTreeSet<_>>().len() == 3));
    assert_eq!(fixture.plan(&ChangeKind::Rebalance).unwrap().steps, Vec::<String>::new());
}

#[test]
fn rebalance_spreads_voters_over_racks() {
    let mut fixture = ClusterFixture::with_nodes(6);
    for node in 1..=6_u64 {
        fixture.apply(&ChangeKind::SetRack(NodeId::new(node), Some(format!("r{}", node.div_ceil(2)))));
    }
    fixture.apply(&ChangeKind::Rebalance);
    for group in (0..4).map(GroupId::new).chain([GroupId::CONTROL]) {
        let racks: BTreeSet<_> = fixture.topology.voters(EU, group).iter().map(|node| node.get().div_ceil(2)).collect();
        assert_eq!(racks.len(), 3, "{group}");
    }
}

#[test]
fn unsafe_node_removal_is_refused() {
    assert!(ClusterFixture::with_nodes(1).plan_error(&removal(1, false, true)).contains("the last copy"));
    let mut fixture = ClusterFixture::with_nodes(3);
    assert!(fixture.plan_error(&removal(3, false, false)).contains("2 copies instead of 3"));
    assert!(fixture.plan_error(&removal(3, true, true)).contains("eu-3 responds"));
    fixture.down.insert(NodeId::new(2));
    assert!(fixture.plan_error(&removal(3, false, true)).contains("would have no majority: no response from eu-2"));
    let mut fixture = ClusterFixture::with_nodes(4);
    fixture.free_bytes = Some(10 * TENANT_BYTES);
    assert!(fixture.plan_error(&removal(3, false, false)).starts_with("eu-4 would get"));
}

#[test]
fn drained_node_stays_voter_only_if_no_node_can_replace_it() {
    for (nodes, keeps) in [(3, true), (4, false)] {
        let mut fixture = ClusterFixture::with_nodes(nodes);
        fixture.apply(&ChangeKind::Drain(NodeId::new(1)));
        for group in (0..4).map(GroupId::new).chain([GroupId::CONTROL]) {
            let voters = fixture.topology.voters(EU, group);
            assert_eq!((voters.len(), voters.contains(&NodeId::new(1))), (3, keeps));
        }
    }
}

#[test]
fn removed_node_name_and_id_are_not_reused() {
    let mut fixture = ClusterFixture::with_nodes(4);
    crate::nodes::remove_from_topology(&mut fixture.topology, NodeId::new(4), 0);
    assert!(fixture.join("eu-4").unwrap_err().contains("choose another"));
    assert_eq!(fixture.join("eu-5"), Ok(NodeId::new(5)));
}

#[test]
fn rebalance_empties_home_group_if_region_has_three_data_groups() {
    for (groups, is_emptied) in [(1, false), (2, false), (3, true)] {
        let mut fixture = ClusterFixture::with_groups(groups, 6);
        fixture.apply(&ChangeKind::Rebalance);
        assert_eq!(!fixture.topology.layout.moved_partitions.is_empty(), is_emptied, "{groups} groups");
    }
}

#[test]
fn replaced_node_gets_time_to_destroy_its_key() {
    let mut fixture = ClusterFixture::with_nodes(3);
    let old = NodeId::new(1);
    let new = fixture.join("eu-4").unwrap();
    fixture.topology.members.get_mut(&new).unwrap().replaces = Some(old);
    fixture.apply(&ChangeKind::Admit(new));
    let topology = &fixture.topology;
    let control = ControlState::default();
    let mut report = SurveyReport::default();
    for group in (0..4).map(GroupId::new).chain([GroupId::CONTROL]) {
        let voters = topology.voters(EU, group).iter().copied().collect();
        let led = Some(LeaderState { voters, is_settled: true, ..LeaderState::default() });
        report.replicas.insert(group, ReplicaReport { is_held: true, leader_state: led, ..ReplicaReport::default() });
    }
    let old_is_down = Survey([(new, report)].into());
    let facts = ClusterFacts { control: &control, topology, survey: &old_is_down, now_ms: 59_000 };
    let title = String::new();
    let author = String::new();
    let before = topology.layout.clone();
    let running = RunningChange {
        id: 1,
        change: ChangeKind::Admit(new),
        title,
        author,
        started_ms: 0,
        stage: 0,
        previous_layout: before,
    };
    assert!(matches!(
        step_admit(ClusterFacts { now_ms: 600_000, ..facts }, &running, new, Vec::new(), |_| Duration::from_secs(1)),
        ChangeStep::Wait(_)
    ));
    assert!(matches!(
        step_admit(facts, &running, new, Vec::new(), |_| Duration::from_secs(60)),
        ChangeStep::Advance(..)
    ));

    let running = RunningChange { stage: 1, ..running };
    let old_is_back = Survey([(old, SurveyReport::default())].into());
    assert!(matches!(
        step_remove(ClusterFacts { survey: &old_is_back, ..facts }, &running, old, true),
        ChangeStep::Wait(_)
    ));
    assert!(matches!(step_remove(facts, &running, old, true), ChangeStep::Finish(_)));
}

#[test]
fn rebalance_lowers_load_per_node_as_nodes_are_added() {
    for nodes in 4..=8 {
        let mut fixture = ClusterFixture::with_groups(
            crate::groups::target_group_count(&ClusterFixture::with_nodes(nodes).topology),
            nodes,
        );
        fixture.apply(&ChangeKind::Rebalance);
        let fullest = (1..=nodes).map(|node| fixture.held_bytes(node)).max().unwrap();
        assert!(fullest <= (330 / nodes + 1) * TENANT_BYTES, "{nodes}: {fullest}");
    }
}

#[test]
fn rebalance_moves_replicas_off_full_disk_and_keeps_them_off() {
    let mut fixture = ClusterFixture::with_groups(6, 5);
    fixture.apply(&ChangeKind::Rebalance);
    let size = fixture.held_bytes(1) / 9 * 10;
    fixture.small_disk = Some(size);
    for _ in 0..4 {
        fixture.apply(&ChangeKind::Rebalance);
        assert!(fixture.held_bytes(1) <= size / 4 * 3, "{} of {size}", fixture.held_bytes(1));
    }
    let held = fixture.held_bytes(1);
    fixture.small_disk = Some(held / 9 * 10 + 1_000);
    fixture.apply(&ChangeKind::Drain(NodeId::new(2)));
    assert_eq!(fixture.held_bytes(1), held, "the replicas of another node go elsewhere");
}

#[test]
fn rebalance_adapts_recording_placement_to_free_disk_space() {
    let mut fixture = ClusterFixture { slot_bytes: 100_000_000, ..ClusterFixture::with_nodes(4) };
    fixture.apply(&ChangeKind::Rebalance);
    let slots = fixture.slot_count(1);
    let held = fixture.held_bytes(1);
    let size = (slots * fixture.slot_bytes + held) / 9 * 10;
    fixture.small_disk = Some(size);
    for _ in 0..3 {
        fixture.apply(&ChangeKind::Rebalance);
        let free_percent = fixture.report(NodeId::new(1)).free_bytes.unwrap() * 100 / size;
        assert_eq!((free_percent, fixture.held_bytes(1)), (25, held));
    }
    let mut drained = fixture.plan(&ChangeKind::Drain(NodeId::new(2))).unwrap().update.topology;
    std::mem::swap(&mut fixture.topology, &mut drained);
    assert_eq!(fixture.slot_count(1), 256, "a full node is a better holder than a drained one");
    fixture.topology = drained;
    fixture.small_disk = Some(2 * size);
    fixture.down = [NodeId::new(1)].into();
    assert_eq!(
        fixture.with_facts(crate::balance::plan_rebalance).update.topology.extension,
        fixture.topology.extension
    );
    fixture.down.clear();
    fixture.apply(&ChangeKind::Rebalance);
    assert_eq!(fixture.slot_count(1), slots);
}

#[test]
fn recordings_stay_on_full_disk_if_others_lack_room() {
    let mut fixture = ClusterFixture { slot_bytes: 100_000_000, ..ClusterFixture::with_nodes(3) };
    fixture.small_disk = Some(256 * fixture.slot_bytes / 9 * 10);
    fixture.apply(&ChangeKind::Rebalance);
    assert!(fixture.topology.extension.shed_slots.is_empty());
    let mut fixture =
        ClusterFixture { slot_bytes: 100_000_000, file_room: 150_000_000, ..ClusterFixture::with_nodes(4) };
    fixture.small_disk = Some(fixture.slot_count(1) * fixture.slot_bytes / 9 * 10);
    fixture.apply(&ChangeKind::Rebalance);
    assert_eq!(fixture.topology.extension.shed_slots[&NodeId::new(1)].len(), 3, "each other node has room for one");
}

#[test]
fn node_is_declared_dead_only_if_majority_cannot_reach_it() {
    let confirm = |nodes, reached: &[bool]| {
        outages::confirm_dead(&ClusterFixture::with_nodes(nodes).topology, NodeId::new(1), reached)
    };
    assert_eq!((confirm(5, &[false; 4]), confirm(8, &[false; 6])), (Ok(()), Ok(())));
    assert!(confirm(5, &[false, false, false, true]).unwrap_err().contains("reach it"));
    assert!(confirm(5, &[false; 3]).unwrap_err().contains("2 of the 5"));
}

#[test]
fn evacuating_failed_node_is_recorded_without_ending_running_change() {
    let mut fixture = ClusterFixture::with_nodes(6);
    let change = ChangeKind::Drain(NodeId::new(5));
    let plan = fixture.plan(&change).unwrap();
    fixture.topology =
        fixture.with_facts(|facts| coordinator::start_change(facts, change, plan, "ada".into())).topology;
    fixture.down = [NodeId::new(1)].into();
    let next = fixture.with_facts(|facts| outages::plan_evacuation(facts, NodeId::new(1))).unwrap().update.topology;
    let last = next.finished.last().unwrap();
    assert!(last.id == next.epoch && last.title.contains("which does not respond"), "{last:?}");
    assert_eq!(next.running.unwrap().author, "ada");
}

#[test]
fn dead_node_is_drained_automatically_if_others_have_capacity() {
    let node = NodeId::new(1);
    let dead = |nodes| ClusterFixture { down: [node].into(), ..ClusterFixture::with_nodes(nodes) };
    let heal = |fixture: &ClusterFixture| {
        fixture.with_facts(|facts| outages::plan_evacuation(facts, node)).map(|plan| plan.update.topology)
    };
    assert!(heal(&dead(3)).unwrap_err().contains("add one"));
    assert!(heal(&ClusterFixture { free_bytes: Some(1_000), ..dead(4) }).unwrap_err().contains("free"));
    let mut fixture = dead(4);
    for outage in [Outage::First, Outage::Repeated] {
        fixture.topology = heal(&fixture).unwrap();
        assert_eq!(fixture.topology.extension.outages[&node], outage);
        assert!(fixture.topology.layout.replicas.values().all(|voters| voters.len() == 3 && !voters.contains(&node)));
        assert_eq!(model::codec::decode(&model::codec::encode(&fixture.topology)).as_ref(), Ok(&fixture.topology));
        fixture.apply(&ChangeKind::Undrain(node));
    }
}
