//! A cluster of processes as the reference workload sees it.

use crate::auth::Authenticator;
use crate::client::{ApiClient, ApiResponse, Endpoint, node_endpoints};
use crate::cluster::LocalCluster;
use anyhow::Result;
use holdfast_client::{Failure, Method};
use reference::{Node, Request, Response, SendResult};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, SystemTime};

/// The time that a client waits for a response.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(12);

pub fn node_name(node: Node) -> String {
    format!("{}-{}", reference::topology::region_name(node.region), node.index + 1)
}

/// The APIs of all nodes.
pub struct Endpoints {
    regions: Vec<(String, usize)>,
    nodes: Mutex<(ApiClient, Vec<Endpoint>)>,
    is_verbose: bool,
    run_log: Mutex<String>,
}

impl Endpoints {
    pub fn new(cluster: &LocalCluster, is_verbose: bool) -> Result<Self> {
        let regions =
            cluster.description().regions.iter().map(|region| (region.name.clone(), region.nodes.len())).collect();
        let client = ApiClient::new(&cluster.read_ca_certificate()?, None)?;
        Ok(Self {
            regions,
            nodes: Mutex::new((client, node_endpoints(cluster))),
            is_verbose,
            run_log: Mutex::default(),
        })
    }

    /// Switches to the cluster's current nodes, and trusts these certificate authorities.
    pub fn refresh(&self, cluster: &LocalCluster, authorities: &[u8]) -> Result<()> {
        *self.nodes.lock().unwrap_or_else(PoisonError::into_inner) =
            (ApiClient::new(authorities, None)?, node_endpoints(cluster));
        Ok(())
    }

    /// Returns the log of the run, each line with its time of day in UTC.
    pub fn run_log(&self) -> String {
        self.run_log.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

#[async_trait::async_trait]
impl reference::Cluster for Endpoints {
    fn regions(&self) -> Vec<(String, usize)> {
        self.regions.clone()
    }

    async fn send(&self, node: Node, request: &Request) -> SendResult {
        let (client, endpoints) = self.nodes.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let endpoint = endpoints.iter().find(|endpoint| endpoint.node == node_name(node));
        let (Some(endpoint), Ok(method)) = (endpoint, request.method.parse::<Method>()) else {
            return SendResult::NotSent;
        };
        if request.headers.iter().any(|(name, _)| *name == reference::POSTGRES_PORT_HEADER) {
            return super::postgres::query(endpoint, request, REQUEST_TIMEOUT).await;
        }
        let http_request = holdfast_client::Request::new(method, request.path.as_str()).within(REQUEST_TIMEOUT);
        let http_request =
            request.headers.iter().fold(http_request, |http_request, (name, value)| http_request.header(name, value));
        let http_request = request.body.iter().fold(http_request, |http_request, body| http_request.json(body));
        match client.send(endpoint, &http_request).await {
            Ok(ApiResponse { status, consistency_token, body, bytes, .. }) => {
                SendResult::Response(Response { status, session: consistency_token, body, bytes })
            }
            Err(Failure::NotSent { .. }) => SendResult::NotSent,
            Err(Failure::Lost(_)) => SendResult::NoResponse,
        }
    }

    fn unix_ms(&self) -> u64 {
        u64::try_from(SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis()).unwrap_or(u64::MAX)
    }

    fn totp_code(&self, secret: &str, unix_ms: u64) -> String {
        Authenticator::new(secret).map(|authenticator| authenticator.code_at(unix_ms / 1_000)).unwrap_or_default()
    }

    fn log(&self, line: &str) {
        let time_of_day_ms = self.unix_ms() % 86_400_000;
        let line = format!(
            "{:02}:{:02}:{:06.3} {line}\n",
            time_of_day_ms / 3_600_000,
            time_of_day_ms / 60_000 % 60,
            (time_of_day_ms % 60_000) as f64 / 1e3
        );
        if self.is_verbose {
            print!("{line}");
        }
        self.run_log.lock().unwrap_or_else(PoisonError::into_inner).push_str(&line);
    }
}
