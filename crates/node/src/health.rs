//! The health of one node, as it reports it to the others.

use consensus::GroupStatus;
use model::{GroupId, RegionId};
use replica::Node;
use replica::call::Call;
use serde::{Deserialize, Serialize};
use std::time::Duration;
use store::replication::links::{LinkView, ReplicationLinks};

#[derive(Serialize, Deserialize)]
pub(crate) struct ReadHealth;

impl Call for ReadHealth {
    const NAME: &'static str = "health";
    const TIMEOUT: Duration = Duration::from_secs(1);
    const CROSSES_REGIONS: bool = true;
    type Response = HealthReport;
}

/// The health of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HealthReport {
    /// The reason why the node takes no requests, if it does not.
    pub not_ready: Option<String>,
    /// The groups that the node leads. Only a leader knows the state of all members.
    pub led_groups: Vec<GroupStatus>,
    /// The links to other regions, for the groups that the node leads.
    pub links: Vec<(GroupId, RegionId, LinkView)>,
}

impl HealthReport {
    /// Returns the report of a node that is still starting.
    pub fn starting() -> Self {
        Self { not_ready: Some("it is starting, or copying its data from the other nodes".into()), ..Self::default() }
    }

    pub fn local(node: &Node, links: &ReplicationLinks) -> Self {
        let groups = node.data_groups.values().map(|data_group| &data_group.group).chain([&node.control.group]);
        Self {
            not_ready: node.readiness().err().map(|problem| problem.to_string()),
            led_groups: groups.filter(|group| group.is_leader()).map(|group| group.status()).collect(),
            links: links.views.lock().iter().map(|((group, region), link)| (*group, *region, *link)).collect(),
        }
    }
}
