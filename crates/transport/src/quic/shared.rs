//! The state that the tasks of a QUIC link share.

use super::admission::AdmissionPolicy;
use super::dns::DnsCache;
use super::slot::PeerSlot;
use crate::identity::{IdentityError, NodeIdentity};
use crate::link::{LinkHandler, Peer, Service};
use arc_swap::ArcSwap;
use model::NodeId;
use model::entropy::Entropy;
use quinn::{Connection, Endpoint};
use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, watch};
use tokio::task::{JoinError, JoinSet};

/// Maximum number of refusals in the status.
const REFUSALS_MAX: usize = 16;

/// The size of the first connection id of a bulk connection; others have 20 bytes. The size marks it as bulk, because
/// `quinn` drives a connection on the runtime that accepts it, which must be chosen before the hello arrives.
pub(super) const BULK_CONNECTION_ID_BYTES: usize = 19;

/// State shared by the tasks of a link.
pub(super) struct LinkState {
    pub(super) endpoint: Endpoint,
    pub(super) client_config: ArcSwap<quinn::ClientConfig>,
    /// `None` until a policy is set; until then every certificate from the initial authorities is accepted.
    pub(super) admission: watch::Sender<Option<AdmissionPolicy>>,
    /// The peer that has refused this node as a removed one.
    pub(super) removed_by: watch::Sender<Option<NodeId>>,
    /// The peer that has refused this process because it is connected to another one of this node.
    pub(super) duplicate_reported_by: watch::Sender<Option<NodeId>>,
    pub(super) identity: NodeIdentity,
    pub(super) feature_version: u8,
    pub(super) is_allowed: Arc<dyn Fn(&Peer) -> bool + Send + Sync>,
    pub(super) entropy: Arc<dyn Entropy>,
    /// A random id of this process, by which peers recognise a restart.
    pub(super) boot_id: u64,
    pub(super) slots: Mutex<BTreeMap<NodeId, Arc<PeerSlot>>>,
    pub(super) dns: DnsCache,
    pub(super) handler: OnceLock<Arc<dyn LinkHandler>>,
    /// The runtime for connections. The runtime of the caller that dials is not used, because it may have a low
    /// priority.
    pub(super) runtime: Handle,
    /// The runtime for bulk connections, if they have their own.
    pub(super) bulk_runtime: OnceLock<Handle>,
    pub(super) tasks: Mutex<JoinSet<()>>,
    pub(super) service_limits: BTreeMap<Service, ServiceLimits>,
    pub(super) accepted: AtomicU64,
    pub(super) refused: AtomicU64,
    pub(super) refusals: Mutex<VecDeque<(SocketAddr, String)>>,
    pub(super) overloaded: AtomicU64,
}

/// The limits of one service: running calls and streams, and KiB of request bodies. They are separate for each service,
/// so that services that call each other cannot deadlock.
pub(super) struct ServiceLimits {
    pub(super) calls: Semaphore,
    pub(super) body_kib: Semaphore,
}

impl LinkState {
    pub(super) fn get_or_create_slot(&self, node: NodeId) -> Arc<PeerSlot> {
        let mut slots = self.slots.lock().expect("lock poisoned");
        slots.entry(node).or_insert_with(|| PeerSlot::new(node, None)).clone()
    }

    /// Returns the identity of the node at the other end of a connection, if it is allowed.
    pub(super) fn authenticate(&self, connection: &Connection) -> Result<NodeIdentity, IdentityError> {
        let chain = connection.peer_identity().ok_or(IdentityError::NotACertificate)?;
        let chain = chain.downcast::<Vec<rustls::pki_types::CertificateDer<'static>>>();
        let chain = chain.map_err(|_| IdentityError::NotACertificate)?;
        let identity = NodeIdentity::from_certificate(chain.first().ok_or(IdentityError::NotACertificate)?)?;
        if chain.iter().any(|der| crate::certificate::is_cross_certificate_der(der)) {
            return Err(IdentityError::CrossSigned);
        }
        let is_removed = self.admission.borrow().as_ref().is_some_and(|policy| policy.removed.contains(&identity.node));
        self.identity.check_peer(&identity, &*self.is_allowed).map_err(|error| match error {
            IdentityError::UnknownNode { node, .. } if is_removed => IdentityError::Removed(node),
            other => other,
        })?;
        if let Some(admission) = &*self.admission.borrow() {
            admission.check(identity.node, &chain)?;
        }
        if identity.node == self.identity.node {
            // The peer is a second process with this node's certificate, or this process itself.
            return Err(IdentityError::WrongNode { expected: self.identity.node, found: identity.node });
        }
        Ok(identity)
    }

    /// Returns the address at which the link reaches itself.
    pub(super) fn loopback_address(&self) -> std::io::Result<SocketAddr> {
        self.endpoint.local_addr().map(model::address::loopback_if_unspecified)
    }

    pub(super) fn record_refusal(&self, address: SocketAddr, reason: String) {
        // The link's self-test is not counted.
        if self.loopback_address().is_ok_and(|local| local == address) {
            return;
        }
        self.refused.fetch_add(1, Ordering::Relaxed);
        let mut refusals = self.refusals.lock().expect("lock poisoned");
        // Logs repeated refusals with the same address and reason only once.
        if !refusals.iter().any(|(past_address, past_reason)| *past_address == address && *past_reason == reason) {
            tracing::warn!(%address, %reason, "a connection was refused");
        }
        if refusals.len() == REFUSALS_MAX {
            refusals.pop_front();
        }
        refusals.push_back((address, reason));
    }

    pub(super) fn runtime(&self, is_bulk: bool) -> Handle {
        self.bulk_runtime.get().filter(|_| is_bulk).cloned().unwrap_or_else(|| self.runtime.clone())
    }

    pub(super) fn spawn(&self, is_bulk: bool, task: impl Future<Output = ()> + Send + 'static) {
        let mut tasks = self.tasks.lock().expect("lock poisoned");
        while let Some(result) = tasks.try_join_next() {
            log_panic(result);
        }
        tasks.spawn_on(task, &self.runtime(is_bulk));
    }
}

/// Logs a panic of a task. It is a bug, but must not stop the node.
pub(super) fn log_panic(result: Result<(), JoinError>) {
    if let Err(error) = result
        && error.is_panic()
    {
        tracing::error!(%error, "a task of a link panicked");
    }
}
