//! The description of a simulated cluster, and the tenants, tables, users and rules with which the checks of logs begin.
//!
//! Everything is created through the node's own commands, never written to its storage directly.

use crate::plot;
use crate::random::{Random, SeededEntropy};
use crate::world::World;
use anyhow::{Context, bail};
use identity::password::{Cost, PasswordHash};
use identity::token::KeyId;
use identity::{Account, Grant, Login, Role, SessionKey, totp::TotpSecret};
use machine::control::retention::{Kept, RetentionChange};
use machine::control::table::TableChange;
use machine::control::{ControlCommand, ControlOutcome};
use machine::draft::AuditDraft;
use model::cluster::{Cluster, Environment, Node, Region};
use model::{FieldKind, Merge, NodeId, RegionId, TenantId, UserId};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

/// The regions, in order of their ids.
pub const REGIONS: [&str; 3] = ["eu", "us", "ap"];
/// The highest number of nodes in a region.
pub const NODES: u64 = 3;
/// The number of partitions of the tenants' data.
const PARTITIONS: u16 = 8;
/// The number of detection shards in each region.
const DETECTION_SHARDS: u16 = 2;

/// A tenant of the workload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TenantPlan {
    /// The name.
    pub name: &'static str,
    /// The login that works with the tenant's data.
    pub login: &'static str,
    /// The positions of the regions that may hold the tenant's data.
    pub regions: &'static [usize],
}

/// A tenant with data in all regions, and one that is pinned to two.
pub const TENANTS: [TenantPlan; 2] = [
    TenantPlan { name: "acme", login: "alice", regions: &[0, 1, 2] },
    TenantPlan { name: "globex", login: "bob", regions: &[0, 1] },
];

/// The position of the tenant whose tables combine their reads in the audit log.
pub const COMBINING: usize = 1;

/// The login of the platform's analyst, who sends events.
pub const ANALYST: &str = "carol";
/// The password of all users.
pub const PASSWORD: &str = "Unlikely-horse-7-battery";
/// The table of records with many concurrent writers.
pub const CALLS: &str = "calls";
/// The table of counters, which are never deleted.
pub const METERS: &str = "meters";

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
pub const ACROSS: &str = "forced_anywhere";

/// Returns the rules of every node, with each type of correlation.
pub fn rules() -> detection::rules::RuleSet {
    let (rules, errors) = detection::rules::load_texts(vec![("sim.yml".to_owned(), RULES.to_owned() + &plot::rules())]);
    assert!(errors.is_empty(), "the simulator's rules are sound: {errors:?}");
    rules
}

/// Returns the id of a node.
pub const fn node_id(region: usize, index: u64) -> NodeId {
    NodeId::new(region as u64 * NODES + index + 1)
}

/// Returns the description of a cluster with this many nodes in each region.
pub fn cluster(nodes: u64, groups: u16) -> Cluster {
    let address = |port: u64| SocketAddr::from(([127, 0, 0, 1], u16::try_from(port).unwrap_or(u16::MAX))).into();
    let node = |region: usize, index: u64| {
        let id = node_id(region, index).get();
        Node {
            id: NodeId::new(id),
            name: format!("{}-{}", REGIONS[region], index + 1),
            zone: "protected".into(),
            link: address(1000 + id * 3),
            api: address(1001 + id * 3),
            metrics: address(1002 + id * 3),
        }
    };
    let region = |(position, name): (usize, &&str)| Region {
        id: RegionId::new(u16::try_from(position + 1).unwrap_or(u16::MAX)),
        name: (*name).into(),
        incarnation: 0,
        nodes: (0..nodes).map(|index| node(position, index)).collect(),
    };
    Cluster {
        name: "sim".into(),
        environment: Environment::Development,
        partitions: PARTITIONS,
        groups,
        detection_shards: DETECTION_SHARDS,
        regions: REGIONS.iter().enumerate().map(region).collect(),
        links: Vec::new(),
    }
}

/// Returns the first session key and the analyst's account. An administrator's account has a second factor.
pub fn bootstrap(seed: u64, is_administrator: bool) -> (SessionKey, Account) {
    let entropy = SeededEntropy::new(Random::new(seed, 0xb007));
    let key = SessionKey::generate(KeyId::FIRST, &entropy);
    let mut account = account(ANALYST, TenantId::PLATFORM, &[Role::Soc, Role::Auditor], &entropy);
    if is_administrator {
        account.grants.push(Grant::whole(Role::PlatformAdmin));
        account.totp = Some(TotpSecret::generate(&entropy));
    }
    (key, account)
}

fn account(login: &str, tenant: TenantId, roles: &[Role], entropy: &SeededEntropy) -> Account {
    Account {
        id: UserId::new(0),
        login: Login::parse(login).expect("the plan's logins are sound"),
        person: login.to_owned(),
        tenant,
        grants: roles.iter().copied().map(Grant::whole).collect(),
        password: PasswordHash::new(PASSWORD, Cost::Cheap, entropy),
        totp: None,
        totp_last: None,
        must_change: false,
        disabled: false,
        epoch: 1,
    }
}

/// Returns the source address of all clients.
pub const fn address() -> IpAddr {
    IpAddr::V4(Ipv4Addr::new(192, 0, 2, 7))
}

/// Sets short times for which changes and deletions are kept. They differ between seeds, so that regions which were cut
/// off return sometimes before what they lack is removed and sometimes after it.
async fn retain(node: &node::Node, random: &mut Random) -> anyhow::Result<()> {
    let times = [
        (Kept::Changes, random.between(1_000, 4_000)),
        (Kept::MissingChanges, random.between(2_000, 12_000)),
        (Kept::Deletions, 1_000),
    ];
    let changes = times.map(|(kept, ms)| RetentionChange::Time(kept, ms)).to_vec();
    let draft = AuditDraft::new(audit::Action::RetentionUpdate);
    node.propose_control(&ControlCommand::Retain { changes, draft }).await?;
    Ok(())
}

/// Creates tenants, tables and users, and waits until every node has them.
pub async fn create(world: &World, seed: u64, is_hunt: bool) -> anyhow::Result<()> {
    let node = world.any_node().context("a node lives")?;
    // Such a run lasts so long that looking for what is over would take most of its time.
    if !is_hunt {
        retain(&node, &mut Random::new(seed, 0x4e7a)).await?;
    }
    let entropy = SeededEntropy::new(Random::new(seed, 0xacc0));
    for plan in TENANTS {
        let allowed_regions = plan.regions.iter().map(|at| RegionId::new(*at as u16 + 1)).collect();
        let command = ControlCommand::CreateTenant {
            name: plan.name.into(),
            allowed_regions,
            continuity_class: 1,
            draft: AuditDraft::new(audit::Action::TenantCreate),
        };
        let ControlOutcome::Tenant(tenant) = node.propose_control(&command).await? else { bail!("no tenant") };
        let text = |name: &str| (name.to_owned(), FieldKind::Text, Merge::Lww);
        let tables = [
            (CALLS, vec![text("owner"), text("note")]),
            (METERS, vec![("n".to_owned(), FieldKind::Int, Merge::Counter)]),
        ];
        for (name, fields) in tables {
            let draft = AuditDraft::new(audit::Action::TableCreate);
            let command = ControlCommand::CreateTable { tenant: tenant.id, name: name.into(), fields, draft };
            let ControlOutcome::Table(table) = node.propose_control(&command).await? else { bail!("no table") };
            let command = ControlCommand::ChangeTable {
                tenant: tenant.id,
                table: table.id,
                version: table.version,
                changes: vec![
                    TableChange::AddIndex(table.fields.iter().map(|field| field.name.clone()).collect()),
                    TableChange::SetHistory(1),
                    TableChange::SetCombineReads(plan == TENANTS[COMBINING]),
                ],
                draft: AuditDraft::new(audit::Action::TableUpdate),
            };
            let ControlOutcome::Table(_) = node.propose_control(&command).await? else { bail!("no index") };
        }
        let account = account(plan.login, tenant.id, &[Role::Agent], &entropy);
        let draft = AuditDraft::new(audit::Action::UserCreate);
        let ControlOutcome::User(_) = node.propose_control(&ControlCommand::CreateUser { account, draft }).await?
        else {
            bail!("no user")
        };
    }
    for _ in 0..600 {
        let knows = |node: &node::Node| {
            let control = node.control();
            TENANTS.iter().all(|plan| control.user(plan.login).is_some())
        };
        if world.nodes().all(|node| knows(&node)) {
            return Ok(());
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    bail!("not every node learned of the tenants")
}
