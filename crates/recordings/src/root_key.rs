//! Refuses new buckets while a node has no root key. Such a node stores no bytes of recordings, but its Raft groups
//! would store their names and keys unencrypted.

use crate::copies::Copies;
use crate::error::{Error, Result};
use futures::future::join_all;
use machine::control::register::PROBE_TENANT;
use model::Tenant;
use replica::Node;
use replica::call::{Call, CallRegistry};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use transport::Peer;

#[derive(Serialize, Deserialize)]
struct HasRootKey;

impl Call for HasRootKey {
    const NAME: &'static str = "recordings.encrypted";
    const TIMEOUT: Duration = Duration::from_secs(1);
    const CROSSES_REGIONS: bool = true;
    type Response = bool;
}

/// Asks whether customers have buckets. A node without a root key does so before it takes any data.
#[derive(Serialize, Deserialize)]
pub struct HasBuckets;

impl Call for HasBuckets {
    const NAME: &'static str = "recordings.any";
    const CROSSES_REGIONS: bool = true;
    type Response = bool;
}

pub(crate) fn register(calls: &mut CallRegistry, node: &Arc<Node>, copies: &Arc<Copies>) {
    calls.register(node, |node, _: Peer, _: HasBuckets| async move { Some(node.control().has_recordings()) });
    calls.register(copies, |copies, _: Peer, _: HasRootKey| async move { Some(copies.has_root_key()) });
}

/// Fails if a node of the tenant's regions says that it has no root key. For the first bucket, all must respond.
pub(crate) async fn require_root_keys(node: &Node, tenant: &Tenant) -> Result<()> {
    // The probes store nothing about people, and must be able to report such a node.
    if tenant.name == PROBE_TENANT {
        return Ok(());
    }
    let cluster = node.cluster();
    let mut calls = Vec::new();
    for (_, member) in cluster.nodes().filter(|(region, _)| tenant.allows_region(region.id)) {
        calls.push(async { (&member.name, node.call(member.id, &HasRootKey).await.ok()) });
    }
    let responses = join_all(calls).await;
    let control = node.control();
    let is_first = !control.has_recordings();
    let Some((name, has_key)) =
        responses.into_iter().find(|(_, has_key)| has_key.map_or(is_first, |has_root_key| !has_root_key))
    else {
        return Ok(());
    };
    if has_key.is_none() {
        return Err(Error::unavailable(format!(
            "before the first bucket, node {name} has to confirm that it encrypts its data"
        )));
    }
    Err(Error::InvalidBucketState(format!(
        "node {name} has no root key, and would keep the names and keys of recordings unencrypted: set up encryption \
         at rest"
    )))
}

/// Logs an error on a node without a root key in a cluster that has buckets. Stopping it could cost a majority.
pub(crate) fn report_missing_root_key(node: &Node, copies: &Copies) {
    if !copies.has_root_key() && node.control().has_recordings() {
        tracing::error!(
            "this node has no root key, and keeps the names and keys of its tenants' recordings unencrypted"
        );
    }
}
