//! Plans for nodes and placement, on a region of three nodes with 100 tenants of equal size.

use crate::coordinator;
use crate::heal::outages;
use crate::join::{Addresses, register};
use crate::nodes::{step_admit, step_remove};
use crate::plan::{Facts, Plan, Refusal, Step};
use crate::survey::{Led, Replica, Report, Survey};
use blobs::placement::holders;
use machine::control::ControlState;
use model::cluster::Cluster;
use model::topology::{ChangeKind, JoinToken, Outage, RunningChange};
use model::{GroupId, NodeId, RegionId, TenantId, Topology};
use std::collections::BTreeSet;
use std::time::Duration;

const EU: RegionId = RegionId::new(1);
const TENANT_BYTES: u64 = 10_000_000;

struct Case {
    topology: Topology,
    down: BTreeSet<NodeId>,
    free_bytes: Option<u64>,
    /// The size of the disk of eu-1. The others are ten times as large.
    small_disk: Option<u64>,
    /// The size of the recordings in each slot.
    slot_bytes: u64,
    file_room: u64,
}

impl Case {
    fn with_nodes(count: u64) -> Self {
        Self::with_groups(4, count)
    }

    fn with_groups(groups: u16, count: u64) -> Self {
        let node = "[[regions.nodes]]\nid = 1\nname = 'eu-1'\nlink = 'eu-1:1'\napi = 'eu-1:2'\nmetrics = 'eu-1:3'";
        let text =
            format!("name = 'test'\nenvironment = 'qa'\ngroups = {groups}\n[[regions]]\nid = 1\nname = 'eu'\n{node}");
        let topology = Topology::seed(&Cluster::parse(&text).unwrap()).next();
        let mut case = Self {
            topology,
            down: BTreeSet::new(),
            free_bytes: None,
            small_disk: None,
            slot_bytes: 0,
            file_room: u64::MAX,
        };
        for number in 2..=count {
            let id = case.join(&format!("eu-{number}")).unwrap();
            case.apply(&ChangeKind::Admit(id));
        }
        case
    }

    fn join(&mut self, name: &str) -> Result<NodeId, Refusal> {
        let address = |port: u16| format!("{name}:{port}").try_into().unwrap();
        let region = "eu".into();
        let zone = "protected".into();
        let by = String::new();
        let token = JoinToken {
            name: name.into(),
            region,
            zone,
            rack: None,
            replaces: None,
            created_by: by,
            expires_ms: 0,
            used_by: None,
        };
        register(&mut self.topology, &token, Addresses { link: address(1), api: address(2), metrics: address(3) })
    }

    fn report(&self, node: NodeId) -> Report {
        let mut report = Report { free_bytes: self.free_bytes, ..Report::default() };
        for partition in (1..=100).map(|tenant| self.topology.cluster.partition(TenantId::new(tenant))) {
            let group = self.topology.partition_group(partition);
            if self.topology.target_members(EU, group).contains(&node) {
                let replica = report.replicas.entry(group).or_insert(Replica { is_held: true, ..Replica::default() });
                replica.size_bytes += TENANT_BYTES;
                *replica.partition_bytes.entry(partition).or_default() += TENANT_BYTES;
            }
        }
        report.file_bytes = self.slot_bytes * self.slots(node.get());
        report.file_room = self.file_room;
        if let Some(size) = self.small_disk.map(|size| if node.get() == 1 { size } else { 10 * size }) {
            let used: u64 = report.replicas.values().map(|replica| replica.size_bytes).sum();
            report.disk_bytes = Some(size);
            report.free_bytes = Some(size - used - report.file_bytes);
        }
        report
    }

    fn with_facts<T>(&self, decide: impl FnOnce(Facts<'_>) -> T) -> T {
        let up = self.topology.members.keys().filter(|node| !self.down.contains(node));
        let survey = Survey(up.map(|node| (*node, self.report(*node))).collect());
        let control = ControlState::default();
        decide(Facts { control: &control, topology: &self.topology, survey: &survey, now_ms: 0 })
    }

    fn plan(&self, change: &ChangeKind) -> Result<Plan, Refusal> {
        self.with_facts(|facts| coordinator::plan(facts, change))
    }

    fn held(&self, node: u64) -> u64 {
        self.report(NodeId::new(node)).replicas.values().map(|replica| replica.size_bytes).sum()
    }

    fn slots(&self, node: u64) -> u64 {
        (0..=u8::MAX).filter(|slot| holders(&self.topology, EU, *slot).contains(&NodeId::new(node))).count() as u64
    }

    fn apply(&mut self, change: &ChangeKind) {
        self.topology = self.plan(change).unwrap().update.topology;
    }

    fn refusal(&self, change: &ChangeKind) -> Refusal {
        self.plan(change).err().unwrap()
    }
}

fn removal(node: u64, is_dead: bool, allows_fewer_copies: bool) -> ChangeKind {
    ChangeKind::RemoveNode { node: NodeId::new(node), is_dead, allows_fewer_copies }
}

#[test]
fn each_of_six_nodes_holds_at_most_60_percent_and_a_second_plan_is_empty() {
    let mut case = Case::with_nodes(6);
    case.apply(&ChangeKind::Rebalance);
    for node in case.topology.members.keys() {
        let held: u64 = case.report(*node).replicas.values().map(|replica| replica.size_bytes).sum();
        assert!(held <= 60 * TENANT_BYTES, "{node}: {held}");
    }
    assert!(case.topology.layout.replicas.values().all(|voters| voters.iter().collect::<BTreeSet<_>>().len() == 3));
    assert_eq!(case.plan(&ChangeKind::Rebalance).unwrap().steps, Vec::<String>::new());
}

#[test]
fn the_copies_of_each_group_go_to_three_racks() {
    let mut case = Case::with_nodes(6);
    for node in 1..=6_u64 {
        case.apply(&ChangeKind::SetRack(NodeId::new(node), Some(format!("r{}", node.div_ceil(2)))));
    }
    case.apply(&ChangeKind::Rebalance);
    for group in (0..4).map(GroupId::new).chain([GroupId::CONTROL]) {
        let racks: BTreeSet<_> = case.topology.voters(EU, group).iter().map(|node| node.get().div_ceil(2)).collect();
        assert_eq!(racks.len(), 3, "{group}");
    }
}

#[test]
fn a_plan_that_loses_a_copy_or_a_quorum_or_fills_a_disk_is_refused() {
    assert!(Case::with_nodes(1).refusal(&removal(1, false, true)).contains("the last copy"));
    let mut case = Case::with_nodes(3);
    assert!(case.refusal(&removal(3, false, false)).contains("2 copies instead of 3"));
    assert!(case.refusal(&removal(3, true, true)).contains("eu-3 responds"));
    case.down.insert(NodeId::new(2));
    assert!(case.refusal(&removal(3, false, true)).contains("would have no majority: no response from eu-2"));
    let mut case = Case::with_nodes(4);
    case.free_bytes = Some(10 * TENANT_BYTES);
    assert!(case.refusal(&removal(3, false, false)).starts_with("eu-4 would get"));
}

#[test]
fn a_drained_node_keeps_only_the_votes_that_no_other_can_take() {
    for (nodes, keeps) in [(3, true), (4, false)] {
        let mut case = Case::with_nodes(nodes);
        case.apply(&ChangeKind::Drain(NodeId::new(1)));
        for group in (0..4).map(GroupId::new).chain([GroupId::CONTROL]) {
            let voters = case.topology.voters(EU, group);
            assert_eq!((voters.len(), voters.contains(&NodeId::new(1))), (3, keeps));
        }
    }
}

#[test]
fn the_name_and_the_id_of_a_removed_node_are_not_used_again() {
    let mut case = Case::with_nodes(4);
    crate::nodes::strike_off(&mut case.topology, NodeId::new(4), 0);
    assert!(case.join("eu-4").unwrap_err().contains("choose another"));
    assert_eq!(case.join("eu-5"), Ok(NodeId::new(5)));
}

#[test]
fn the_home_group_is_emptied_only_into_several_groups() {
    for (groups, is_emptied) in [(1, false), (2, false), (3, true)] {
        let mut case = Case::with_groups(groups, 6);
        case.apply(&ChangeKind::Rebalance);
        assert_eq!(!case.topology.layout.moved_partitions.is_empty(), is_emptied, "{groups} groups");
    }
}

#[test]
fn a_replaced_node_is_not_taken_for_dead_at_once_and_may_still_destroy_its_key() {
    let mut case = Case::with_nodes(3);
    let old = NodeId::new(1);
    let new = case.join("eu-4").unwrap();
    case.topology.members.get_mut(&new).unwrap().replaces = Some(old);
    case.apply(&ChangeKind::Admit(new));
    let topology = &case.topology;
    let control = ControlState::default();
    let mut report = Report::default();
    for group in (0..4).map(GroupId::new).chain([GroupId::CONTROL]) {
        let voters = topology.voters(EU, group).iter().copied().collect();
        let led = Some(Led { voters, is_settled: true, ..Led::default() });
        report.replicas.insert(group, Replica { is_held: true, led, ..Replica::default() });
    }
    let silent = Survey([(new, report)].into());
    let facts = Facts { control: &control, topology, survey: &silent, now_ms: 59_000 };
    let title = String::new();
    let by = String::new();
    let before = topology.layout.clone();
    let running = RunningChange {
        id: 1,
        change: ChangeKind::Admit(new),
        title,
        author: by,
        started_ms: 0,
        stage: 0,
        previous_layout: before,
    };
    assert!(matches!(
        step_admit(Facts { now_ms: 600_000, ..facts }, &running, new, Vec::new(), |_| Duration::from_secs(1)),
        Step::Wait(_)
    ));
    assert!(matches!(step_admit(facts, &running, new, Vec::new(), |_| Duration::from_secs(60)), Step::Advance(..)));

    let running = RunningChange { stage: 1, ..running };
    let back = Survey([(old, Report::default())].into());
    assert!(matches!(step_remove(Facts { survey: &back, ..facts }, &running, old, true), Step::Wait(_)));
    assert!(matches!(step_remove(facts, &running, old, true), Step::Finish(_)));
}

#[test]
fn with_the_wanted_groups_each_further_node_adds_room() {
    for nodes in 4..=8 {
        let mut case = Case::with_groups(crate::groups::wanted(&Case::with_nodes(nodes).topology), nodes);
        case.apply(&ChangeKind::Rebalance);
        let fullest = (1..=nodes).map(|node| case.held(node)).max().unwrap();
        assert!(fullest <= (330 / nodes + 1) * TENANT_BYTES, "{nodes}: {fullest}");
    }
}

#[test]
fn a_full_disk_is_relieved_and_not_filled_again() {
    let mut case = Case::with_groups(6, 5);
    case.apply(&ChangeKind::Rebalance);
    let size = case.held(1) / 9 * 10;
    case.small_disk = Some(size);
    for _ in 0..4 {
        case.apply(&ChangeKind::Rebalance);
        assert!(case.held(1) <= size / 4 * 3, "{} of {size}", case.held(1));
    }
    let held = case.held(1);
    case.small_disk = Some(held / 9 * 10 + 1_000);
    case.apply(&ChangeKind::Drain(NodeId::new(2)));
    assert_eq!(case.held(1), held, "the replicas of another node go elsewhere");
}

#[test]
fn a_disk_that_recordings_fill_gives_up_as_many_slots_as_it_must_and_gets_them_back() {
    let mut case = Case { slot_bytes: 100_000_000, ..Case::with_nodes(4) };
    case.apply(&ChangeKind::Rebalance);
    let slots = case.slots(1);
    let held = case.held(1);
    let size = (slots * case.slot_bytes + held) / 9 * 10;
    case.small_disk = Some(size);
    for _ in 0..3 {
        case.apply(&ChangeKind::Rebalance);
        let free_percent = case.report(NodeId::new(1)).free_bytes.unwrap() * 100 / size;
        assert_eq!((free_percent, case.held(1)), (25, held));
    }
    let mut drained = case.plan(&ChangeKind::Drain(NodeId::new(2))).unwrap().update.topology;
    std::mem::swap(&mut case.topology, &mut drained);
    assert_eq!(case.slots(1), 256, "a full node is a better holder than a drained one");
    case.topology = drained;
    case.small_disk = Some(2 * size);
    case.down = [NodeId::new(1)].into();
    assert_eq!(case.with_facts(crate::balance::plan).update.topology.extension, case.topology.extension);
    case.down.clear();
    case.apply(&ChangeKind::Rebalance);
    assert_eq!(case.slots(1), slots);
}

#[test]
fn a_full_disk_keeps_the_slots_that_no_other_node_can_take() {
    let mut case = Case { slot_bytes: 100_000_000, ..Case::with_nodes(3) };
    case.small_disk = Some(256 * case.slot_bytes / 9 * 10);
    case.apply(&ChangeKind::Rebalance);
    assert!(case.topology.extension.shed_slots.is_empty());
    let mut case = Case { slot_bytes: 100_000_000, file_room: 150_000_000, ..Case::with_nodes(4) };
    case.small_disk = Some(case.slots(1) * case.slot_bytes / 9 * 10);
    case.apply(&ChangeKind::Rebalance);
    assert_eq!(case.topology.extension.shed_slots[&NodeId::new(1)].len(), 3, "each other node has room for one");
}

#[test]
fn a_node_is_dead_only_if_it_fails_alone_and_nobody_reaches_it() {
    let confirm =
        |nodes, reached: &[bool]| outages::confirm(&Case::with_nodes(nodes).topology, NodeId::new(1), reached);
    assert_eq!((confirm(5, &[false; 4]), confirm(8, &[false; 6])), (Ok(()), Ok(())));
    assert!(confirm(5, &[false, false, false, true]).unwrap_err().contains("reach it"));
    assert!(confirm(5, &[false; 3]).unwrap_err().contains("2 of the 5"));
}

#[test]
fn a_drain_beside_another_change_is_among_the_last_changes() {
    let mut case = Case::with_nodes(6);
    let change = ChangeKind::Drain(NodeId::new(5));
    let plan = case.plan(&change).unwrap();
    case.topology = case.with_facts(|facts| coordinator::begin(facts, change, plan, "ada".into())).topology;
    case.down = [NodeId::new(1)].into();
    let next = case.with_facts(|facts| outages::plan(facts, NodeId::new(1))).unwrap().update.topology;
    let last = next.finished.last().unwrap();
    assert!(last.id == next.epoch && last.title.contains("which does not respond"), "{last:?}");
    assert_eq!(next.running.unwrap().author, "ada");
}

#[test]
fn a_dead_node_is_drained_if_there_is_room_and_for_good_if_it_flaps() {
    let node = NodeId::new(1);
    let dead = |nodes| Case { down: [node].into(), ..Case::with_nodes(nodes) };
    let heal = |case: &Case| case.with_facts(|facts| outages::plan(facts, node)).map(|plan| plan.update.topology);
    assert!(heal(&dead(3)).unwrap_err().contains("add one"));
    assert!(heal(&Case { free_bytes: Some(1_000), ..dead(4) }).unwrap_err().contains("free"));
    let mut case = dead(4);
    for outage in [Outage::First, Outage::Repeated] {
        case.topology = heal(&case).unwrap();
        assert_eq!(case.topology.extension.outages[&node], outage);
        assert!(case.topology.layout.replicas.values().all(|voters| voters.len() == 3 && !voters.contains(&node)));
        assert_eq!(model::codec::decode(&model::codec::encode(&case.topology)).as_ref(), Ok(&case.topology));
        case.apply(&ChangeKind::Undrain(node));
    }
}
