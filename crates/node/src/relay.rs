//! Carries the requests of clients to a node that has their tenant; see [`api::relay`].

use api::relay::{RelayFailed, RelayedRequest, RelayedResponse};
use model::TenantId;
use replica::Node;
use replica::call::{Call, Calls, has_done_nothing};
use serde::{Deserialize, Serialize};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use transport::{Peer, Service};

#[derive(Serialize, Deserialize)]
struct Relay(RelayedRequest);

impl Call for Relay {
    const NAME: &'static str = "request";
    const TIMEOUT: Duration = api::limit::REQUEST_TIME_MAX;
    const SERVICE: Service = Service::Forward;
    type Response = RelayedResponse;
}

/// The receiving side. It refuses requests until the node serves clients.
#[derive(Default)]
pub struct Relays(OnceLock<api::Router>);

impl Relays {
    pub(crate) fn open(&self, router: &api::Router) {
        self.0.get_or_init(|| router.clone());
    }
}

pub(crate) fn register(calls: &mut Calls, relays: &Arc<Relays>) {
    calls.on(relays, |relays, _: Peer, Relay(request)| async move { request.serve(relays.0.get()?.clone()).await });
}

pub(crate) async fn send(
    node: &Node,
    tenant: TenantId,
    request: &RelayedRequest,
) -> Result<RelayedResponse, RelayFailed> {
    let group = node.group_of(tenant);
    // The partition is on its way out of a group of this node.
    if node.holds(group) {
        return Err(RelayFailed::NothingDone);
    }
    let response = node.call_other_holder(group, &Relay(request.clone())).await;
    response.map_err(|error| if has_done_nothing(&error) { RelayFailed::NothingDone } else { RelayFailed::Unknown })
}
