//! A cluster of processes as the reference workload sees it.

use crate::access::Authenticator;
use crate::client::{Answer, Client, Endpoint, endpoints};
use crate::cluster::Lab;
use anyhow::Result;
use holdfast_client::{Failure, Method};
use reference::{Node, Request, Response, SendResult};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, SystemTime};

/// The time that a client waits for a response.
const PATIENCE: Duration = Duration::from_secs(12);

pub fn name(node: Node) -> String {
    format!("{}-{}", reference::topology::region_name(node.region), node.index + 1)
}

/// The APIs of all nodes.
pub struct Endpoints {
    regions: Vec<(String, usize)>,
    nodes: Mutex<(Client, Vec<Endpoint>)>,
    is_verbose: bool,
    notes: Mutex<String>,
}

impl Endpoints {
    pub fn of(lab: &Lab, is_verbose: bool) -> Result<Self> {
        let regions =
            lab.description().regions.iter().map(|region| (region.name.clone(), region.nodes.len())).collect();
        let client = Client::new(&lab.authority()?, None)?;
        Ok(Self { regions, nodes: Mutex::new((client, endpoints(lab))), is_verbose, notes: Mutex::default() })
    }

    /// Switches to the cluster's current nodes, and trusts these certificate authorities.
    pub fn renew(&self, lab: &Lab, authorities: &[u8]) -> Result<()> {
        *self.nodes.lock().unwrap_or_else(PoisonError::into_inner) = (Client::new(authorities, None)?, endpoints(lab));
        Ok(())
    }

    /// Returns the log of the run, each line with its time of day in UTC.
    pub fn notes(&self) -> String {
        self.notes.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

#[async_trait::async_trait]
impl reference::Cluster for Endpoints {
    fn regions(&self) -> Vec<(String, usize)> {
        self.regions.clone()
    }

    async fn send(&self, node: Node, request: &Request) -> SendResult {
        let (client, all) = self.nodes.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let endpoint = all.iter().find(|endpoint| endpoint.node == name(node));
        let (Some(endpoint), Ok(method)) = (endpoint, request.method.parse::<Method>()) else {
            return SendResult::NotSent;
        };
        if request.headers.iter().any(|(name, _)| *name == reference::POSTGRES_PORT_HEADER) {
            return super::port::query(endpoint, request, PATIENCE).await;
        }
        let call = holdfast_client::Request::new(method, request.path.as_str()).within(PATIENCE);
        let call = request.headers.iter().fold(call, |call, (name, value)| call.header(name, value));
        let call = request.body.iter().fold(call, |call, body| call.json(body));
        match client.send(endpoint, &call).await {
            Ok(Answer { status, seen, body, bytes, .. }) => {
                SendResult::Response(Response { status, session: seen, body, bytes })
            }
            Err(Failure::NotSent { .. }) => SendResult::NotSent,
            Err(Failure::Lost(_)) => SendResult::NoResponse,
        }
    }

    fn unix_ms(&self) -> u64 {
        u64::try_from(SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis()).unwrap_or(u64::MAX)
    }

    fn totp_code(&self, secret: &str, unix_ms: u64) -> String {
        Authenticator::new(secret).map(|device| device.code_at(unix_ms / 1_000)).unwrap_or_default()
    }

    fn log(&self, line: &str) {
        let ms = self.unix_ms() % 86_400_000;
        let line =
            format!("{:02}:{:02}:{:06.3} {line}\n", ms / 3_600_000, ms / 60_000 % 60, (ms % 60_000) as f64 / 1e3);
        if self.is_verbose {
            print!("{line}");
        }
        self.notes.lock().unwrap_or_else(PoisonError::into_inner).push_str(&line);
    }
}
