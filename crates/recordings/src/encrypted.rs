//! Keeps new buckets from nodes without a root key. Such a node stores no bytes of recordings, but its Raft groups
//! would store their names and keys unencrypted.

use crate::copies::Copies;
use crate::error::{Error, Result};
use futures::future::join_all;
use machine::control::register::PROBE_TENANT;
use model::Tenant;
use replica::Node;
use replica::call::{Call, Calls};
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

pub(crate) fn register(calls: &mut Calls, copies: &Arc<Copies>) {
    calls.on(copies, |copies, _: Peer, _: HasRootKey| async move { Some(copies.files().is_some()) });
}

/// Fails if a node of the tenant's regions says that it has no root key. One that is away must not stop the others.
pub(crate) async fn require_root_keys(node: &Node, tenant: &Tenant) -> Result<()> {
    // The probes store nothing about people, and must be able to report such a node.
    if tenant.name == PROBE_TENANT {
        return Ok(());
    }
    let cluster = node.cluster();
    let mut asking = Vec::new();
    for (_, member) in cluster.nodes().filter(|(region, _)| tenant.allows(region.id)) {
        asking.push(async { matches!(node.call(member.id, &HasRootKey).await, Ok(false)).then_some(&member.name) });
    }
    let Some(name) = join_all(asking).await.into_iter().flatten().next() else { return Ok(()) };
    Err(Error::BucketState(format!(
        "node {name} has no root key, and would keep the names and keys of recordings unencrypted: set up encryption \
         at rest"
    )))
}

/// Logs an error on a node without a root key in a cluster that has buckets. Stopping it could cost a majority.
pub(crate) fn report_missing_root_key(copies: &Copies) {
    if copies.files().is_none() {
        tracing::error!(
            "this node has no root key, and keeps the names and keys of its tenants' recordings unencrypted"
        );
    }
}
