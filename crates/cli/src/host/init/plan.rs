//! The plan of a new cluster: its description, and the settings of each node's own files.

use super::machines::{self, Endpoints, NodeSpec, PORTS_PER_NODE};
use super::options::InitArgs;
use anyhow::bail;
use model::address::{Address, Host};
use model::cluster::{Cluster, Environment, Node, Region};
use model::entropy::Entropy as _;
use model::{NodeId, RegionId};
use replica::world::SystemEntropy;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, UdpSocket};

/// The range in which free ports are searched. It is below the ports that the kernel gives to clients, so that a
/// restarted node finds its ports still free.
const FREE_PORTS: std::ops::Range<u16> = 10_000..30_000;

/// A cluster's description and its nodes, in the same order.
pub(super) struct ClusterPlan {
    pub cluster: Cluster,
    pub members: Vec<NodeSpec>,
}

/// Plans a cluster on this machine, or on the machines that a file describes.
pub(super) fn plan(init: &InitArgs) -> anyhow::Result<ClusterPlan> {
    let environment = match init.environment.as_str() {
        "development" => Environment::Development,
        "qa" => Environment::Qa,
        "staging" => Environment::Staging,
        "production" => Environment::Production,
        other => bail!("--environment {other}: development, qa, staging or production"),
    };
    let described = match &init.machines {
        Some(path) => machines::read(path, init.base_port)?,
        None => on_this_machine(init)?,
    };
    let mut id = 0;
    let mut regions = Vec::new();
    let mut members = Vec::new();
    for (index, (name, region_members)) in (1u16..).zip(described) {
        let mut nodes = Vec::new();
        for member in region_members {
            id += 1;
            let Endpoints { link, api, metrics } = &member.endpoints;
            nodes.push(Node {
                id: NodeId::new(id),
                name: member.name.clone(),
                zone: member.zone.clone().unwrap_or_else(|| "protected".to_owned()),
                link: link.clone(),
                api: api.clone(),
                metrics: metrics.clone(),
            });
            members.push(member);
        }
        regions.push(Region { id: RegionId::new(index), name, incarnation: 0, nodes });
    }
    let cluster = Cluster {
        name: init.name.clone(),
        environment,
        partitions: init.partitions,
        groups: init.groups,
        detection_shards: init.detection_shards,
        regions,
        links: Vec::new(),
    };
    cluster.check()?;
    Ok(ClusterPlan { cluster, members })
}

/// Returns a warning for each region with one node or an even number of nodes.
pub(super) fn size_warnings(cluster: &Cluster) -> Vec<String> {
    let warning = |region: &Region| {
        let count = region.nodes.len();
        let spare = (count - 1) / 2;
        let reason = match count {
            1 => "one node: while it is down, the region is unavailable".to_owned(),
            _ if count.is_multiple_of(2) => {
                format!("{count} nodes survive the loss of {spare}, as {} do: an odd number is better", count - 1)
            }
            _ => return None,
        };
        Some(format!("region {} has {reason}", region.name))
    };
    cluster.regions.iter().filter_map(warning).collect()
}

fn on_this_machine(init: &InitArgs) -> anyhow::Result<Vec<(String, Vec<NodeSpec>)>> {
    let counts = match init.nodes.as_slice() {
        [count] => vec![*count; init.regions.len()],
        counts if counts.len() == init.regions.len() => counts.to_vec(),
        counts => bail!(
            "--nodes has {} numbers for {} regions: give one for all, or one for each",
            counts.len(),
            init.regions.len()
        ),
    };
    let total: usize = counts.iter().map(|count| usize::from(*count)).sum();
    let mut described = allocate_ports(init.base_port, total * usize::from(PORTS_PER_NODE + 1))?;
    // The ports of S3 come last, so that the others are where scripts of earlier releases expect them.
    let mut s3_ports = described.split_off(total * usize::from(PORTS_PER_NODE)).into_iter();
    let mut ports = described.into_iter();
    let mut next = || Address::from(SocketAddr::new(Ipv4Addr::LOCALHOST.into(), ports.next().unwrap_or(0)));
    let mut member = |name: String| NodeSpec {
        name,
        zone: None,
        endpoints: Endpoints { link: next(), api: next(), metrics: next() },
        names: vec![Host::Ip(IpAddr::V4(Ipv4Addr::LOCALHOST))],
        listen: [None; PORTS_PER_NODE as usize],
        s3_port: s3_ports.next().unwrap_or(0),
        data: "data".into(),
    };
    let regions = init.regions.iter().zip(counts);
    Ok(regions
        .map(|(name, count)| (name.clone(), (1..=count).map(|n| member(format!("{name}-{n}"))).collect()))
        .collect())
}

/// Returns consecutive ports from `base` on, or free ports if it is 0. Holds each free port until all are chosen, so
/// that none is chosen twice.
pub(super) fn allocate_ports(base: u16, count: usize) -> anyhow::Result<Vec<u16>> {
    if base != 0 {
        let end = usize::from(base) + count;
        if end > usize::from(u16::MAX) {
            bail!("--base-port {base}: {count} ports are needed from there on");
        }
        return Ok((base..).take(count).collect());
    }
    let mut random = [0; 2];
    SystemEntropy.fill(&mut random);
    let range_size = FREE_PORTS.end - FREE_PORTS.start;
    let offset = u16::from_be_bytes(random) % range_size;
    let candidates = (0..range_size).map(|step| FREE_PORTS.start + (offset + step) % range_size);
    // The port must be free for UDP too, because nodes connect over UDP.
    let hold = |port| Some((TcpListener::bind(("127.0.0.1", port)).ok()?, UdpSocket::bind(("127.0.0.1", port)).ok()?));
    let held: Vec<(u16, (TcpListener, UdpSocket))> =
        candidates.filter_map(|port| Some((port, hold(port)?))).take(count).collect();
    if held.len() < count {
        bail!("{count} free ports are needed between {} and {}", FREE_PORTS.start, FREE_PORTS.end);
    }
    Ok(held.into_iter().map(|(port, _)| port).collect())
}
