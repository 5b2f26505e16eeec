//! Routes that fail, panic and wait on demand, behind a gateway that knows no session.

use api::extract::{AnonymousJson, RecordPath, UnverifiedCaller};
use api::types::Caller;
use api::types::Requester;
use api::{AllowedOrigins, ApiResult, Problem, Router, Routes};
use axum::extract::State;
use axum::routing::{get, post};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::Notify;
use utoipa_axum::router::OpenApiRouter;

/// The state of the routes, and their gateway.
#[derive(Default)]
pub struct FakeGateway {
    /// The result of the next read.
    pub problem: Mutex<Option<Problem>>,
    /// The caller of the last read.
    pub caller: Mutex<Option<Caller>>,
    /// Notified when a read of the key `held` arrives.
    pub entered: Notify,
    /// Lets a read of the key `held` continue.
    pub release: Notify,
    /// Whether the node is about to stop.
    pub is_stopping: AtomicBool,
}

pub fn test_router(gateway: &Arc<FakeGateway>) -> Router {
    let routes = OpenApiRouter::new()
        .route("/healthz", get(async || ()))
        .route("/v1/me", get(async |_: Requester| ()))
        .route("/v1/tenants", post(async |_: Requester| ()))
        .route("/v1/sessions", post(async |_: AnonymousJson<serde_json::Value>| ()))
        .route("/v1/tenants/{tenant}/tables/{table}/records/{key}", get(read_record).put(async |_: Requester| ()));
    Routes::<Arc<FakeGateway>>::default().with_topic(routes, |gateway| gateway).router(
        gateway,
        gateway.clone(),
        AllowedOrigins::default(),
    )
}

async fn read_record(
    State(gateway): State<Arc<FakeGateway>>,
    UnverifiedCaller(caller): UnverifiedCaller,
    RecordPath(record): RecordPath,
) -> Problem {
    *gateway.caller.lock().unwrap() = Some(caller);
    match record.key.as_str() {
        "panic" => panic!("as the test asked"),
        "held" => {
            gateway.entered.notify_one();
            gateway.release.notified().await;
        }
        _ => {}
    }
    gateway.problem.lock().unwrap().take().unwrap_or(Problem::not_found("record"))
}

#[async_trait::async_trait]
impl api::Gateway for FakeGateway {
    fn monotonic(&self) -> Duration {
        Duration::ZERO
    }
    fn request_id(&self) -> u128 {
        0xabc
    }
    async fn authenticate(&self, _: Caller) -> ApiResult<Requester> {
        Err(Problem::unauthenticated())
    }
    fn record_metrics(&self, _: &'static str, _: &str, _: u16, _: Duration) {}
    fn record_traffic(&self, _: model::TenantId, _: u64) {}
    fn is_stopping(&self) -> bool {
        self.is_stopping.load(Ordering::Relaxed)
    }
}
