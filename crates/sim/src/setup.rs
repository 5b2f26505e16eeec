//! The description of a simulated cluster, and the tenants, tables, users and rules of the runs that check logs.
//!
//! Everything is created through the node's own commands, never written to its storage directly.

use crate::door_events;
use crate::random::{Random, SeededEntropy};
use identity::password::{HashCost, PasswordHash};
use identity::token::KeyId;
use identity::totp::TotpSecret;
use identity::{Account, Grant, Login, Role, SessionKey};
use model::address::Address;
use model::cluster::{Cluster, Environment, Node, Region};
use model::{NodeId, RegionId, TenantId, UserId};
use reference::topology::region_name;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

/// The regions of a cluster that does not change, in order of their ids.
pub const REGIONS: [&str; 3] = ["eu", "us", "ap"];
/// The highest number of nodes in each of them.
pub const NODES_PER_REGION: u64 = 3;
/// The number of partitions of the tenants' data.
const PARTITIONS: u16 = 8;
/// The number of detection shards in each region.
const DETECTION_SHARDS: u16 = 2;

/// A tenant of the workload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TenantSpec {
    pub name: &'static str,
    /// The login that works with the tenant's data.
    pub login: &'static str,
    /// The positions of the regions that may hold the tenant's data.
    pub regions: &'static [usize],
}

/// A tenant with data in all regions, and one that is pinned to two.
pub const TENANTS: [TenantSpec; 2] = [
    TenantSpec { name: "acme", login: "alice", regions: &[0, 1, 2] },
    TenantSpec { name: "globex", login: "bob", regions: &[0, 1] },
];

/// The position of the tenant whose tables combine their reads in the audit log.
pub const COMBINED_READS_TENANT: usize = 1;

/// The login of the platform's analyst, who sends events.
pub const ANALYST: &str = "carol";
pub const PASSWORD: &str = "Unlikely-horse-7-battery";
/// The table of records with many concurrent writers.
pub const CALLS_TABLE: &str = "calls";
/// The table of counters, which are never deleted.
pub const METERS_TABLE: &str = "meters";

/// A rule for five events of one kind at one door, and one for six at any doors of all regions.
const RULES: &str = "title: Door forced
name: door_forced
logsource: {product: doors}
detection:
  selection:
    kind: forced
  condition: selection
level: informational
---
title: doors_forced
name: doors_forced
correlation:
  type: event_count
  rules: [door_forced]
  group-by: [door]
  timespan: 5m
  condition: {gte: 5}
level: high
---
title: forced_anywhere
name: forced_anywhere
across_regions: true
correlation:
  type: event_count
  rules: [door_forced]
  timespan: 20s
  condition: {gte: 6}
level: high
";
/// The title of the rule that correlates across regions.
pub const CROSS_REGION_RULE: &str = "forced_anywhere";

/// Returns the rules of every node, with each type of correlation.
pub fn rules() -> detection::rules::RuleSet {
    let (rules, errors) =
        detection::rules::load_texts(vec![("sim.yml".to_owned(), RULES.to_owned() + &door_events::rules())]);
    assert!(errors.is_empty(), "the simulator's rules are invalid: {errors:?}");
    rules
}

/// Returns the id of the region at a position. Regions that are added get the next one.
pub fn region_id(position: usize) -> RegionId {
    RegionId::new(u16::try_from(position + 1).unwrap_or(u16::MAX))
}

pub fn region_position(region: RegionId) -> usize {
    usize::from(region.get()) - 1
}

/// Returns the addresses of a machine for links, clients and metrics. Nothing listens on them.
pub fn addresses(number: u64) -> [Address; 3] {
    let port = |offset: u64| u16::try_from(1000 + number * 3 + offset).unwrap_or(u16::MAX);
    [0, 1, 2].map(|offset| SocketAddr::from(([127, 0, 0, 1], port(offset))).into())
}

/// Returns the description of a cluster with this many nodes in each region.
pub fn cluster(regions: usize, nodes: u64, groups: u16) -> Cluster {
    let node = |region: usize, index: u64| {
        let id = region as u64 * nodes.max(NODES_PER_REGION) + index + 1;
        let [link, api, metrics] = addresses(id);
        let name = format!("{}-{}", region_name(region), index + 1);
        Node { id: NodeId::new(id), name, zone: "protected".into(), link, api, metrics }
    };
    let region = |position: usize| Region {
        id: region_id(position),
        name: region_name(position),
        incarnation: 0,
        nodes: (0..nodes).map(|index| node(position, index)).collect(),
    };
    Cluster {
        name: "sim".into(),
        environment: Environment::Development,
        partitions: PARTITIONS.max(groups),
        groups,
        detection_shards: DETECTION_SHARDS,
        regions: (0..regions).map(region).collect(),
        links: Vec::new(),
    }
}

/// Returns the first session key and the analyst's account. An administrator's account has a second factor.
pub fn bootstrap_identity(seed: u64, is_administrator: bool) -> (SessionKey, Account) {
    let entropy = SeededEntropy::new(Random::new(seed, 0xb007));
    let key = SessionKey::generate(KeyId::FIRST, &entropy);
    let mut account = new_account(ANALYST, TenantId::PLATFORM, &[Role::Soc, Role::Auditor], &entropy);
    if is_administrator {
        account.grants.push(Grant::unrestricted(Role::PlatformAdmin));
        account.totp = Some(TotpSecret::generate(&entropy));
    }
    (key, account)
}

pub(crate) fn new_account(login: &str, tenant: TenantId, roles: &[Role], entropy: &SeededEntropy) -> Account {
    Account {
        id: UserId::new(0),
        login: Login::parse(login).expect("the simulator's logins are valid"),
        person: login.to_owned(),
        tenant,
        grants: roles.iter().copied().map(Grant::unrestricted).collect(),
        password: PasswordHash::new(PASSWORD, HashCost::Cheap, entropy),
        totp: None,
        totp_last: None,
        is_factor_required: false,
        must_change: false,
        disabled: false,
        epoch: 1,
    }
}

/// Returns the source address of all clients.
pub const fn client_address() -> IpAddr {
    IpAddr::V4(Ipv4Addr::new(192, 0, 2, 7))
}
