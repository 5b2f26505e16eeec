//! New nodes: one-time tokens, their redemption, and the addresses that a node announces.
//!
//! Invariant: a token admits one key only, and the id and name of a removed node are never used again.

use crate::plan::ClusterFacts;
use crate::service::TopologyService;
use crate::survey::{Survey, SurveyReport};
use crate::types::{InvitationView, NewInvitation};
use api::types::Requester;
use api::{ApiResult, Problem};
use identity::Action;
use machine::draft::AuditDraft;
use model::address::Address;
use model::cluster::{Node as NodeConfig, PROTECTED_ZONE, Region};
use model::schema::check_name;
use model::topology::{ChangeKind, JoinToken, Member, NodeState, RegionState};
use model::{GroupId, NodeId, RegionId, TenantId, Topology};
use replica::Node;
use replica::call::{Call, CallRegistry};
use serde::{Deserialize, Serialize};
use std::net::IpAddr;
use std::sync::Arc;
use transport::Peer;

const TOKEN_LIFETIME_MS: u64 = 3_600_000;
const TOKENS_MAX: usize = 100;
const NODES_MAX: usize = 256;
const REGIONS_MAX: usize = 16;

const UNKNOWN_TOKEN: &str = "the token is not of this cluster, or has expired: ask for a new one";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeAddresses {
    pub link: Address,
    pub api: Address,
    pub metrics: Address,
}

impl NodeAddresses {
    pub fn from_config(node: &NodeConfig) -> Self {
        Self { link: node.link.clone(), api: node.api.clone(), metrics: node.metrics.clone() }
    }
}

/// Asks a node for the addresses that it has started with. A node of the previous release refuses, and counts as down.
#[derive(Serialize, Deserialize)]
struct GetAddresses;

impl Call for GetAddresses {
    const NAME: &'static str = "topology.addresses";
    const CROSSES_REGIONS: bool = true;
    type Response = NodeAddresses;
}

pub(crate) fn register_calls(calls: &mut CallRegistry, node: &Arc<Node>) {
    calls.register(node, |node, _: Peer, GetAddresses| async move { Some(NodeAddresses::from_config(&node.local)) });
}

/// Gives nodes their addresses. Fails if two would share one.
fn set_addresses(next: &mut Topology, moved: &[(NodeId, NodeAddresses)]) -> ApiResult<()> {
    for node in next.cluster.regions.iter_mut().flat_map(|region| &mut region.nodes) {
        if let Some((_, new)) = moved.iter().find(|(id, _)| *id == node.id) {
            NodeAddresses { link: node.link, api: node.api, metrics: node.metrics } = new.clone();
        }
    }
    next.cluster.check().map_err(|error| Problem::conflict(error.to_string()))
}

/// A node that presents a token.
pub struct Applicant {
    /// The secret in the token.
    pub secret: [u8; 32],
    /// The hash of its public key.
    pub key_hash: [u8; 32],
    pub addresses: NodeAddresses,
    /// The address that its request came from.
    pub source_address: IpAddr,
}

pub(crate) fn token_hash(secret: &[u8; 32]) -> [u8; 32] {
    blake3::derive_key("holdfast join token 1", secret)
}

/// Adds a joining node, and its region if that is new.
pub(crate) fn add_joining_node(
    next: &mut Topology,
    token: &JoinToken,
    addresses: NodeAddresses,
) -> Result<NodeId, String> {
    let was_used = |name: &String| {
        next.former_nodes.values().any(|node| node.name == *name)
            || next.former_regions.values().any(|former| former.name == *name)
    };
    if let Some(name) = [&token.name, &token.region].into_iter().find(|name| was_used(name)) {
        return Err(format!(
            "the name {name} stays with what was removed, because the audit log has it: choose another"
        ));
    }
    if next.cluster.node_by_name(&token.name).is_some() {
        return Err(format!("the cluster has a node {} already", token.name));
    }
    let last = next.members.keys().chain(next.former_nodes.keys()).max();
    let id = NodeId::new(last.map_or(1, |last| last.get() + 1));
    let NodeAddresses { link, api, metrics } = addresses;
    let node = NodeConfig { id, name: token.name.clone(), zone: token.zone.clone(), link, api, metrics };
    if let Some(region) = next.cluster.regions.iter_mut().find(|region| region.name == token.region) {
        if matches!(next.regions.get(&region.id), Some(RegionState::Fenced { .. } | RegionState::Leaving)) {
            return Err(format!("region {} is fenced or being removed", region.name));
        }
        region.nodes.push(node);
    } else {
        let last = next.cluster.regions.iter().map(|region| region.id).chain(next.former_regions.keys().copied()).max();
        let region = RegionId::new(last.map_or(1, |last| last.get().saturating_add(1)));
        next.cluster.regions.push(Region { id: region, name: token.region.clone(), incarnation: 0, nodes: vec![node] });
        next.regions.insert(region, RegionState::Joining { founder: id });
        next.layout.replicas.extend((0..next.group_count()).map(|group| ((region, GroupId::new(group)), vec![id])));
    }
    let rack = token.rack.clone();
    let replaces = token.replaces;
    next.members.insert(id, Member { state: NodeState::Joining, rack, replaces, destruction: None });
    if next.members.len() > NODES_MAX || next.cluster.regions.len() > REGIONS_MAX {
        return Err(format!("a cluster has at most {NODES_MAX} nodes and {REGIONS_MAX} regions"));
    }
    next.cluster.check().map(|()| id).map_err(|error| error.to_string())
}

/// Frees the addresses of the node `old` that its replacement wants, and returns whether there were any.
///
/// So no two nodes ever share an address, which nodes of every version check.
fn release_addresses(next: &mut Topology, old: NodeId, requested: &NodeAddresses) -> bool {
    let mut nodes = next.cluster.regions.iter_mut().flat_map(|region| &mut region.nodes);
    let Some(node) = nodes.find(|node| node.id == old) else { return false };
    let mut is_released = false;
    for (address, requested_address) in
        [(&mut node.link, &requested.link), (&mut node.api, &requested.api), (&mut node.metrics, &requested.metrics)]
    {
        if *address == *requested_address {
            address.host = crate::nodes::unresolvable_host(old);
            is_released = true;
        }
    }
    is_released
}

/// Returns unused addresses, to plan the admission of a node whose real addresses are not known yet.
fn placeholder_addresses() -> ApiResult<NodeAddresses> {
    let address = |port: u16| Address::try_from(format!("new-node.invalid:{port}")).map_err(|_| Problem::Internal);
    Ok(NodeAddresses { link: address(1)?, api: address(2)?, metrics: address(3)? })
}

impl TopologyService {
    /// Issues a token, and returns it with the plan of the node's admission.
    pub async fn invite(&self, requester: &Requester, request: NewInvitation) -> ApiResult<InvitationView> {
        let node = &self.node;
        let resource = format!("nodes/{}", request.name.chars().take(64).collect::<String>());
        node.authorize(requester, Action::ClusterManage, TenantId::PLATFORM, &resource).await?;
        for (field, name) in
            [("name", Some(&request.name)), ("region", Some(&request.region)), ("rack", request.rack.as_ref())]
        {
            name.map(|name| check_name(name))
                .transpose()
                .map_err(|error| Problem::invalid(field, error.to_string()))?;
        }
        let control = node.control();
        let topology = node.topology();
        let now_ms = node.world.clock.wall_ms();
        let find_replaced = |old: &String| {
            let entry = topology.cluster.node_by_name(old).filter(|(region, _)| region.name == request.region);
            entry
                .map(|(_, old)| old.id)
                .ok_or_else(|| Problem::invalid("replaces", "the region has no node of this name"))
        };
        let token = JoinToken {
            name: request.name.clone(),
            region: request.region.clone(),
            zone: PROTECTED_ZONE.into(),
            rack: request.rack.clone(),
            replaces: request.replaces.as_ref().map(find_replaced).transpose()?,
            created_by: requester.session.account().login.as_str().to_owned(),
            expires_ms: now_ms + TOKEN_LIFETIME_MS,
            used_by: None,
        };
        let mut joined = topology.next();
        let mut survey = Survey::take(node, &topology, false).await;
        let id = add_joining_node(&mut joined, &token, placeholder_addresses()?).map_err(Problem::conflict)?;
        survey.0.insert(id, SurveyReport::default());
        let facts = ClusterFacts { control: &control, topology: &joined, survey: &survey, now_ms };
        let plan = self.plan_with_only_copies(facts, &ChangeKind::Admit(id)).await?;
        self.adopt(requester).await?;
        let mut secret = [0; 32];
        node.world.entropy.fill(&mut secret);
        let token_text = crate::trust::token_text(self, &secret, &request.region).await?;
        let draft = AuditDraft { resource: Some(resource), ..node.caller_draft(requester, audit::Action::NodeInvite) };
        let add_token = |next: &mut Topology| {
            // A new token for a name takes the place of an unused one.
            next.tokens.retain(|_, old| old.expires_ms > now_ms && (old.name != token.name || old.used_by.is_some()));
            next.tokens.insert(token_hash(&secret), token.clone());
            let is_within_limit = next.tokens.len() <= TOKENS_MAX;
            is_within_limit
                .then_some(())
                .ok_or_else(|| Problem::conflict(format!("at most {TOKENS_MAX} tokens in an hour")))
        };
        self.update(vec![plan.title.clone()], draft, add_token).await?;
        let NewInvitation { name, region, .. } = request;
        let plan = crate::view::plan_view(&topology, plan);
        Ok(InvitationView { name, region, expires_ms: token.expires_ms, token: Some(token_text), plan: Some(plan) })
    }

    /// Adds the node that presents a token, and returns its id with the topology that has it. The same key may repeat it.
    pub async fn redeem_token(&self, applicant: &Applicant) -> ApiResult<(NodeId, Arc<Topology>)> {
        let node = &self.node;
        let hash = token_hash(&applicant.secret);
        // Another node may have just issued the token.
        if !node.topology().tokens.contains_key(&hash) {
            node.confirmed_now_ms().await;
        }
        let topology = node.topology();
        let now_ms = node.world.clock.wall_ms();
        let token = topology.tokens.get(&hash);
        let resource = token.map_or_else(|| "nodes".into(), |token| format!("nodes/{}", token.name));
        let address = Some(applicant.source_address.to_canonical().to_string());
        let draft = AuditDraft {
            address,
            ..self.system_draft(audit::Action::NodeJoin, resource, &applicant.addresses.link.to_string())
        };
        let joined_id = |topology: &Topology| {
            let (id, key) = topology.tokens.get(&hash).filter(|token| token.expires_ms > now_ms)?.used_by?;
            (key == applicant.key_hash && topology.members.contains_key(&id)).then_some(id)
        };
        let replaced = token.filter(|token| token.used_by.is_none()).and_then(|token| token.replaces);
        let old_responds = match replaced {
            Some(old) => Survey::take(node, &topology, false).await.is_reachable(old),
            None => false,
        };
        let add = |next: &mut Topology| {
            let token = next.tokens.get(&hash).filter(|token| token.expires_ms > now_ms).cloned();
            let token = token.ok_or_else(|| Problem::forbidden(UNKNOWN_TOKEN))?;
            if token.used_by.is_some() {
                return Err(Problem::forbidden(format!(
                    "the token was used already, by {}: ask for a new one",
                    token.name
                )));
            }
            if let Some(old) = replaced {
                let is_released = release_addresses(next, old, &applicant.addresses);
                if is_released && old_responds {
                    let old = next.node_name(old);
                    return Err(Problem::conflict(format!(
                        "{old} still runs at this address: stop it, or use another"
                    )));
                }
            }
            let id = add_joining_node(next, &token, applicant.addresses.clone()).map_err(Problem::conflict)?;
            next.tokens.insert(hash, JoinToken { used_by: Some((id, applicant.key_hash)), ..token });
            crate::trust::pin_key(next, id, applicant.key_hash);
            Ok(())
        };
        let result = self.update(Vec::new(), draft.clone(), add).await;
        let topology = node.topology();
        if let Some(id) = joined_id(&topology) {
            return Ok((id, topology));
        }
        let problem = result.err().unwrap_or_else(crate::service::outdated_problem);
        let draft = AuditDraft { refused: Some(problem.to_string()), values: None, ..draft };
        node.audit_repeatable_refusal(TenantId::PLATFORM, applicant.source_address, None, draft).await?;
        Err(problem)
    }

    /// Commits this node's addresses, if the topology has others. Nodes that have exchanged theirs change together.
    pub async fn announce_addresses(&self, addresses: &NodeAddresses) -> ApiResult<()> {
        let local = &self.node.local;
        let topology = self.node.topology();
        let Some((_, stored)) = topology.cluster.node(local.id).filter(|_| topology.is_adopted()) else {
            return Ok(());
        };
        if NodeAddresses::from_config(stored) == *addresses {
            return Ok(());
        }
        let mut moved = vec![(local.id, addresses.clone())];
        if set_addresses(&mut topology.next(), &moved).is_err() {
            // Only a node itself can give up its address, so a mistake in this node's file takes none from another
            // node.
            let mut requests = Vec::new();
            for (_, other) in topology.cluster.nodes().filter(|(_, other)| other.id != local.id) {
                requests.push(async move {
                    let new = self.node.call(other.id, &GetAddresses).await.ok()?;
                    (new != NodeAddresses::from_config(other)).then_some((other.id, new))
                });
            }
            moved.extend(futures::future::join_all(requests).await.into_iter().flatten());
        }
        let describe = |(id, NodeAddresses { link, api, metrics }): &(NodeId, NodeAddresses)| {
            let prefix = if *id == local.id { String::new() } else { format!("{}: ", topology.node_name(*id)) };
            format!("{prefix}link {link}, api {api}, metrics {metrics}")
        };
        let description = Vec::from_iter(moved.iter().map(describe)).join("; ");
        let draft = self.system_draft(audit::Action::NodeAddress, format!("nodes/{}", local.name), &description);
        self.update(Vec::new(), draft, |next| set_addresses(next, &moved)).await
    }
}
