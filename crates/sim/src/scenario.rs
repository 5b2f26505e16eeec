//! The kinds of runs that change the topology.

use crate::nemesis::topology_faults::FaultTarget;
use crate::random::Random;
use reference::topology::{ChangeSequence, OPERATIONS, TopologyOperation};

/// The changes of a run, and its faults.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Script {
    /// The seed chooses the cluster, the operations and the faults.
    Drawn,
    /// One node becomes three and then five, two regions join, the tenants move, and the first region is removed.
    Walk,
    /// Partitions move, and a leader crashes as soon as it has sealed one.
    Seals,
    /// A node is drained, and for a while its successor gets no messages of the groups.
    Learners,
    /// A tenant leaves one of three regions, and goes on writing.
    Leaver,
    /// Nodes fail and join, and the cluster heals by itself; an operation follows.
    Healing,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TopologyScenario {
    pub script: Script,
    pub has_faults: bool,
    /// The operations that may be drawn, with one bit for each of [`OPERATIONS`].
    pub operation_mask: u32,
}

impl TopologyScenario {
    pub const fn new(script: Script) -> Self {
        Self { script, has_faults: true, operation_mask: u32::MAX }
    }

    /// Parses names of operations, separated by commas, into a bit mask.
    ///
    /// # Errors
    /// A message that lists the valid names.
    pub fn parse_operation_mask(names: &str) -> Result<u32, String> {
        let error_message = || format!("the operations are {}", OPERATIONS.map(|(_, name)| name).join(", "));
        let position = |name: &str| {
            OPERATIONS.iter().position(|(_, error_message)| *error_message == name).ok_or_else(error_message)
        };
        names.split(',').try_fold(0_u32, |mask, name| position(name).map(|index| mask | (1_u32 << index)))
    }

    /// Returns the operations that may be drawn, with their names.
    pub fn operations(&self) -> Vec<(TopologyOperation, &'static str)> {
        (0..OPERATIONS.len())
            .filter(|index| (self.operation_mask >> index) & 1 == 1)
            .map(|index| OPERATIONS[index])
            .collect()
    }

    /// Returns the initial numbers of regions, of nodes in each, and of groups.
    pub(crate) fn cluster_size(&self, seed: u64) -> (usize, u64, u16) {
        let sizes = [(1, 1), (1, 3), (1, 4), (2, 1), (2, 3), (3, 1), (3, 1), (3, 3)];
        let mut random = Random::new(seed, 0x512e);
        let (regions, nodes) = sizes[random.index(sizes.len())];
        let groups = 2 + u16::from(random.chance(50));
        match self.script {
            // These seeds grow the cluster through their operations.
            Script::Drawn if seed >= reference::FIRST_MIXED_SEED && regions > 1 => (regions, 1, 2),
            Script::Drawn => (regions, nodes, groups),
            Script::Walk => (1, 1, 3),
            Script::Healing => (if seed.is_multiple_of(4) { 2 } else { 1 }, 3, groups - 1),
            Script::Seals | Script::Learners => (1, 3, 2),
            Script::Leaver => (3, 1, 2),
        }
    }

    pub(crate) fn change_sequence(&self, seed: u64) -> ChangeSequence {
        match self.script {
            Script::Drawn => ChangeSequence::generate(
                seed,
                &self.operations().into_iter().map(|(operation, _)| operation).collect::<Vec<_>>(),
            ),
            Script::Walk => ChangeSequence::Tour,
            Script::Healing => {
                let operations = self.operations();
                ChangeSequence::Healing(vec![operations[seed as usize % operations.len()].0])
            }
            Script::Seals => ChangeSequence::Operations(vec![TopologyOperation::MovePartition; 2]),
            Script::Learners => ChangeSequence::Operations(vec![TopologyOperation::AddNode, TopologyOperation::Drain]),
            Script::Leaver => ChangeSequence::Operations(vec![TopologyOperation::ShrinkTenant]),
        }
    }

    pub(crate) const fn fault_target(&self) -> FaultTarget {
        match self.script {
            _ if !self.has_faults => FaultTarget::Nothing,
            Script::Drawn | Script::Walk | Script::Healing => FaultTarget::Anything,
            Script::Seals => FaultTarget::Seals,
            Script::Learners => FaultTarget::Learners,
            Script::Leaver => FaultTarget::Nothing,
        }
    }
}
