//! Sends a node's [`Call`]s: to a node, to a holder of a group, or to a region.

use crate::Node;
use crate::call::{Call, CallRegistry, encode_frame, send};
use crate::locate::IsLeaderRequest;
use model::codec::decode;
use model::{GroupId, NodeId, RegionId};
use std::sync::{Arc, Weak};
use transport::{LinkError, Peer};

/// Registers the handler by which other nodes find the holders of a group.
pub fn register(calls: &mut CallRegistry, node: &Arc<Node>) {
    calls.register(node, |node, _: Peer, IsLeaderRequest(group)| async move {
        node.data_groups.get(&group).filter(|_| node.holds(group)).map(|data_group| data_group.group.is_leader())
    });
}

impl Node {
    /// Sends a request to a node, which may be this one.
    pub async fn call<C: Call>(&self, to: NodeId, request: &C) -> Result<C::Response, LinkError> {
        if to != self.local.id {
            return send(&*self.world.link, to, request).await;
        }
        let calls = self.calls.get().and_then(Weak::upgrade).ok_or(LinkError::Refused(to))?;
        let local_peer = Peer { node: to, region: self.region.id, zone: self.local.zone.clone() };
        let response = tokio::time::timeout(C::TIMEOUT, calls.dispatch(&local_peer, &encode_frame(request))).await;
        let response = response.map_err(|_| LinkError::Timeout(to))?.ok_or(LinkError::Refused(to))?;
        decode(&response).map_err(|_| LinkError::Closed(to))
    }

    /// Sends a request to a node of this region that holds a group: this one, else its leader, else any. Gives up early
    /// if that node stops responding.
    pub async fn call_holder<C: Call>(&self, group: GroupId, request: &C) -> Result<C::Response, LinkError> {
        if self.holds(group) {
            return self.call(self.local.id, request).await;
        }
        self.call_other_holder(group, request).await
    }

    /// Like [`Node::call_holder`], but never to this node.
    pub async fn call_other_holder<C: Call>(&self, group: GroupId, request: &C) -> Result<C::Response, LinkError> {
        let holder = self.locator.find(group).await.ok_or(LinkError::Unreachable(self.local.id))?.node;
        let response = tokio::select! {
            biased;
            response = self.call(holder, request) => response,
            () = self.locator.wait_unresponsive(group, holder) => Err(LinkError::Timeout(holder)),
        };
        if response.is_err() {
            self.locator.invalidate(group).await;
        }
        response
    }

    /// Sends a request to the nodes of a region in turn, a group's voters first, until one responds. The request must
    /// be safe to repeat.
    pub async fn call_region<C: Call>(&self, region: RegionId, group: GroupId, request: &C) -> Option<C::Response> {
        for to in self.candidate_nodes(region, group) {
            if let Ok(response) = self.call(to, request).await {
                return Some(response);
            }
        }
        None
    }
}
