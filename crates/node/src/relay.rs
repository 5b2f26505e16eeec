//! Relays the requests of clients to a node that holds their tenant; see [`api::relay`].

mod remainder;

use api::relay::{RelayError, RelayedRequest, RelayedResponse};
use consensus::RaftGroup;
use model::TenantId;
use remainder::Remainders;
use replica::Node;
use replica::call::{Call, CallRegistry, is_not_executed};
use serde::{Deserialize, Serialize};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use transport::{Peer, Service};

/// The longest time that a request waits until this node has applied as much of a group as its sender.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Serialize, Deserialize)]
struct RelayCall {
    request: RelayedRequest,
    /// The indices that the sender has applied of the control group and of the home group.
    applied: (Option<u64>, Option<u64>),
}

impl Call for RelayCall {
    const NAME: &'static str = "request";
    const TIMEOUT: Duration = api::limit::REQUEST_TIME_MAX;
    const SERVICE: Service = Service::Forward;
    type Response = RelayedResponse;
}

/// The receiving side. It refuses requests until the node serves clients.
#[derive(Default)]
pub struct RelayReceiver {
    router: OnceLock<api::Router>,
    remainders: Arc<Remainders>,
}

impl RelayReceiver {
    pub(crate) fn set_router(&self, router: &api::Router) {
        self.router.get_or_init(|| router.clone());
    }
}

pub(crate) fn register(calls: &mut CallRegistry, node: &Arc<Node>, receiver: &Arc<RelayReceiver>) {
    let state = Arc::new((Arc::clone(node), Arc::clone(receiver)));
    calls.register(&state, |state, _: Peer, call: RelayCall| async move {
        let node = &state.0;
        let receiver = &state.1;
        let router = receiver.router.get()?.clone();
        let (control_index, home_index) = call.applied;
        futures::join!(catch_up(&node.control.group, control_index), catch_up(&node.home_group().group, home_index));
        let id = call.request.id();
        let response = call.request.serve(router).await?;
        Some(receiver.remainders.split(node, id, response))
    });
    remainder::register(calls, &receiver.remainders);
}

/// Waits for an entry that the sender has applied, such as a table's new version or a revocation. The request is served
/// in any case, as if the client had come here directly: records must stay available while a group has no leader.
async fn catch_up(group: &RaftGroup, index: Option<u64>) {
    let Some(index) = index.filter(|_| group.applied_index() < index && group.has_live_leader()) else { return };
    let applied = async {
        tokio::select! {
            biased;
            _ = group.wait_applied(index) => {}
            // Requesting the read index makes the leader announce its commits without delay.
            _ = group.read_index() => {
                let _ = group.wait_applied(index).await;
            }
        }
    };
    let _ = tokio::time::timeout(CATCH_UP_TIMEOUT, applied).await;
}

pub(crate) async fn send_to_holder(
    node: &Node,
    tenant: TenantId,
    request: &RelayedRequest,
) -> Result<RelayedResponse, RelayError> {
    let group = node.tenant_group_id(tenant);
    // The partition is moving out of a group of this node.
    if node.holds(group) {
        return Err(RelayError::NotExecuted);
    }
    let response =
        node.call_other_holder(group, &relay_call(node, request)).await.map_err(|error| to_relay_error(&error))?;
    remainder::fetch_remainder(node, request.id(), response).await
}

pub(crate) async fn send_to(
    node: &Node,
    to: model::NodeId,
    request: &RelayedRequest,
) -> Result<RelayedResponse, RelayError> {
    let response = node.call(to, &relay_call(node, request)).await.map_err(|error| to_relay_error(&error))?;
    remainder::fetch_remainder(node, request.id(), response).await
}

fn relay_call(node: &Node, request: &RelayedRequest) -> RelayCall {
    RelayCall {
        request: request.clone(),
        applied: (node.control.group.applied_index(), node.home_group().group.applied_index()),
    }
}

const fn to_relay_error(error: &transport::LinkError) -> RelayError {
    if is_not_executed(error) { RelayError::NotExecuted } else { RelayError::OutcomeUnknown }
}
