//! Routes that fail, panic and wait on demand, behind a gateway that knows no session.

use api::extract::{AnonymousJson, Anyone, At};
use api::types::Caller;
use api::types::Who;
use api::{ApiResult, Origins, Problem, Router, Routes};
use axum::extract::State;
use axum::routing::{get, post};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::Notify;
use utoipa_axum::router::OpenApiRouter;

/// The state of the routes, and their gateway.
#[derive(Default)]
pub struct Probe {
    /// The result of the next read.
    pub problem: Mutex<Option<Problem>>,
    /// The caller of the last read.
    pub caller: Mutex<Option<Caller>>,
    /// Notified when a read of the key `held` arrives.
    pub entered: Notify,
    /// Lets a read of the key `held` continue.
    pub release: Notify,
    /// Whether the node is about to stop.
    pub leaves: AtomicBool,
}

pub fn router(probe: &Arc<Probe>) -> Router {
    let routes = OpenApiRouter::new()
        .route("/healthz", get(async || ()))
        .route("/v1/me", get(async |_: Who| ()))
        .route("/v1/tenants", post(async |_: Who| ()))
        .route("/v1/sessions", post(async |_: AnonymousJson<serde_json::Value>| ()))
        .route("/v1/tenants/{tenant}/tables/{table}/records/{key}", get(read).put(async |_: Who| ()));
    Routes::<Arc<Probe>>::default().topic(routes, |probe| probe).router(probe, probe.clone(), Origins::default())
}

async fn read(State(probe): State<Arc<Probe>>, Anyone(caller): Anyone, At(at): At) -> Problem {
    *probe.caller.lock().unwrap() = Some(caller);
    match at.key.as_str() {
        "panic" => panic!("as the test asked"),
        "held" => {
            probe.entered.notify_one();
            probe.release.notified().await;
        }
        _ => {}
    }
    probe.problem.lock().unwrap().take().unwrap_or(Problem::not_found("record"))
}

#[async_trait::async_trait]
impl api::Gateway for Probe {
    fn monotonic(&self) -> Duration {
        Duration::ZERO
    }
    fn request_id(&self) -> u128 {
        0xabc
    }
    async fn authenticate(&self, _: Caller) -> ApiResult<Who> {
        Err(Problem::unauthenticated())
    }
    fn observe(&self, _: &'static str, _: &str, _: u16, _: Duration) {}
    fn transferred(&self, _: model::TenantId, _: u64) {}
    fn is_leaving(&self) -> bool {
        self.leaves.load(Ordering::Relaxed)
    }
}
