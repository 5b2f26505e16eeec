//! The simulated cluster as the reference workload sees it. Requests pass the router of the API, without a socket.

use crate::clock::EPOCH_MS;
use crate::conditions::LinkConditions;
use crate::logging;
use crate::planted_bug::PlantedBug;
use crate::setup::client_address;
use crate::trace::Trace;
use crate::world::{NodeHandles, SimWorld};
use async_trait::async_trait;
use http_body_util::BodyExt as _;
use identity::totp::TotpSecret;
use reference::{Node, Request, Response, SendResult};
use std::sync::Arc;
use std::time::Duration;
use tower::ServiceExt as _;

/// The time that a client waits for a response.
const TIMEOUT: Duration = Duration::from_secs(12);
/// The time that a request takes to reach its node. Without it, a busy client could stop virtual time.
const LATENCY: Duration = Duration::from_millis(1);

/// The APIs of all nodes.
pub struct ClusterApi {
    regions: Vec<(String, usize)>,
    handles: NodeHandles,
    conditions: Arc<LinkConditions>,
    trace: Arc<Trace>,
    planted_bug: Option<PlantedBug>,
}

impl ClusterApi {
    /// Returns the APIs of a world's nodes.
    pub fn new(world: &SimWorld) -> Self {
        Self {
            regions: world.cluster.regions.iter().map(|region| (region.name.clone(), region.nodes.len())).collect(),
            handles: Arc::clone(&world.handles),
            conditions: Arc::clone(&world.conditions),
            trace: Arc::clone(&world.trace),
            planted_bug: world.planted_bug,
        }
    }

    fn to_http_request(&self, request: &Request) -> http::Request<String> {
        let path = match self.planted_bug {
            Some(PlantedBug::StaleRead) => request.path.replace("level=linearizable", "level=local"),
            _ => request.path.clone(),
        };
        let builder =
            http::Request::builder().method(request.method).uri(path).extension(api::ClientAddress(client_address()));
        let builder = request.headers.iter().fold(builder, |builder, (name, value)| builder.header(*name, value));
        let http_request = match &request.body {
            Some(body) => builder.header("content-type", "application/json").body(body.to_string()),
            None => builder.body(String::new()),
        };
        http_request.expect("the workload encodes its paths and headers")
    }
}

#[async_trait]
impl reference::Cluster for ClusterApi {
    fn regions(&self) -> Vec<(String, usize)> {
        self.regions.clone()
    }

    async fn send(&self, node: Node, request: &Request) -> SendResult {
        // No node has the id 0, which stands for one that has not joined yet.
        let id = self.conditions.id_of(node).unwrap_or_default();
        tokio::time::sleep(LATENCY + self.conditions.remaining_stall(id)).await;
        let Some(mut handle) = self.handles.lock().get(&id).cloned() else { return SendResult::NotSent };
        let router = handle.router.get_or_init(|| node::http::router(&handle.topics, api::AllowedOrigins::default()).0);
        let pending = router.clone().oneshot(self.to_http_request(request));
        // A truncated body counts as a lost response.
        let read_response = logging::in_node(id, async move {
            let (head, body) = pending.await.ok()?.into_parts();
            Some((head, body.collect().await.ok()?.to_bytes()))
        });
        let response = tokio::select! {
            biased;
            _ = handle.crashed.wait_for(|has_crashed| *has_crashed) => None,
            response = tokio::time::timeout(TIMEOUT, read_response) => response.ok(),
        };
        let Some((head, body)) = response.flatten() else { return SendResult::NoResponse };
        let status = head.status.as_u16();
        self.trace.record_event("told", &[id.get(), status.into()], &body);
        self.trace.log_request(|| {
            let request_body = request.body.as_ref().map(ToString::to_string);
            let response_body = String::from_utf8_lossy(&body);
            format!(
                "{id} {} {} {:.600} -> {status} {response_body:.900}",
                request.method,
                request.path,
                request_body.unwrap_or_default()
            )
        });
        let session = head.headers.get("holdfast-session").and_then(|token| Some(token.to_str().ok()?.to_owned()));
        let is_json =
            head.headers.get("content-type").is_some_and(|content_type| content_type.as_bytes().ends_with(b"json"));
        let bytes = if is_json { Vec::new() } else { body.to_vec() };
        SendResult::Response(Response {
            status,
            session,
            body: serde_json::from_slice(&body).unwrap_or_default(),
            bytes,
        })
    }

    fn unix_ms(&self) -> u64 {
        EPOCH_MS + self.trace.now_us() / 1_000
    }

    fn totp_code(&self, secret: &str, unix_ms: u64) -> String {
        TotpSecret::from_base32(secret).map(|secret| secret.code(unix_ms)).unwrap_or_default()
    }

    fn log(&self, line: &str) {
        self.trace.log(line.to_owned());
    }
}
