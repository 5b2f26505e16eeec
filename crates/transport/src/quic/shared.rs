//! The state that the tasks of a QUIC link share.

use super::admission::Admission;
use super::names::Names;
use super::slot::Slot;
use crate::identity::{Identity, IdentityError};
use crate::link::{Handler, Peer, Service};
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
pub(super) const BULK_ID_BYTES: usize = 19;

/// State shared by the tasks of a link.
pub(super) struct Shared {
    pub(super) endpoint: Endpoint,
    pub(super) client: ArcSwap<quinn::ClientConfig>,
    /// `None` until a policy is set; until then every certificate from the initial authorities is accepted.
    pub(super) admission: watch::Sender<Option<Admission>>,
    /// The peer that has refused this node as a removed one.
    pub(super) removed_by: watch::Sender<Option<NodeId>>,
    /// The peer that has refused this process because it is connected to another one of this node.
    pub(super) twin_known_to: watch::Sender<Option<NodeId>>,
    pub(super) identity: Identity,
    pub(super) feature_version: u8,
    pub(super) allowed: Arc<dyn Fn(&Peer) -> bool + Send + Sync>,
    pub(super) entropy: Arc<dyn Entropy>,
    /// A random id of this process, by which peers recognise a restart.
    pub(super) boot: u64,
    pub(super) slots: Mutex<BTreeMap<NodeId, Arc<Slot>>>,
    pub(super) names: Names,
    pub(super) handler: OnceLock<Arc<dyn Handler>>,
    /// The runtime for connections. That of the caller that dials may have a low priority.
    pub(super) threads: Handle,
    /// The runtime for bulk connections, if they have their own.
    pub(super) bulk_threads: OnceLock<Handle>,
    pub(super) tasks: Mutex<JoinSet<()>>,
    pub(super) services: BTreeMap<Service, Limits>,
    pub(super) accepted: AtomicU64,
    pub(super) refused: AtomicU64,
    pub(super) refusals: Mutex<VecDeque<(SocketAddr, String)>>,
    pub(super) overloaded: AtomicU64,
}

/// The limits of one service: running calls and streams, and KiB of request bodies. They are separate for each service,
/// so that services that call each other cannot deadlock.
pub(super) struct Limits {
    pub(super) calls: Semaphore,
    pub(super) kib: Semaphore,
}

impl Shared {
    pub(super) fn slot_or_new(&self, node: NodeId) -> Arc<Slot> {
        let mut slots = self.slots.lock().expect("lock poisoned");
        slots.entry(node).or_insert_with(|| Slot::new(node, None)).clone()
    }

    /// Returns the identity of the node at the other end of a connection, if it is allowed.
    pub(super) fn authenticate(&self, connection: &Connection) -> Result<Identity, IdentityError> {
        let chain = connection.peer_identity().ok_or(IdentityError::NotACertificate)?;
        let chain = chain.downcast::<Vec<rustls::pki_types::CertificateDer<'static>>>();
        let chain = chain.map_err(|_| IdentityError::NotACertificate)?;
        let identity = Identity::of_certificate(chain.first().ok_or(IdentityError::NotACertificate)?)?;
        if chain.iter().any(|one| crate::certificate::is_cross_der(one)) {
            return Err(IdentityError::CrossSigned);
        }
        let is_removed = self.admission.borrow().as_ref().is_some_and(|rules| rules.removed.contains(&identity.node));
        self.identity.accepts(&identity, &*self.allowed).map_err(|error| match error {
            IdentityError::NotDescribed { node, .. } if is_removed => IdentityError::Removed(node),
            other => other,
        })?;
        if let Some(admission) = &*self.admission.borrow() {
            admission.check(identity.node, &chain)?;
        }
        if identity.node == self.identity.node {
            // The peer is a second process with this node's certificate, or this process itself.
            return Err(IdentityError::OtherNode { expected: self.identity.node, found: identity.node });
        }
        Ok(identity)
    }

    /// Returns the address at which the link reaches itself.
    pub(super) fn own_address(&self) -> std::io::Result<SocketAddr> {
        self.endpoint.local_addr().map(model::address::loopback_if_unspecified)
    }

    pub(super) fn count_refusal(&self, address: SocketAddr, reason: String) {
        // The link's self-test is not counted.
        if self.own_address().is_ok_and(|own| own == address) {
            return;
        }
        self.refused.fetch_add(1, Ordering::Relaxed);
        let mut refusals = self.refusals.lock().expect("lock poisoned");
        // Logs repeated refusals with the same address and reason only once.
        if !refusals.iter().any(|(known, why)| *known == address && *why == reason) {
            tracing::warn!(%address, %reason, "a connection was refused");
        }
        if refusals.len() == REFUSALS_MAX {
            refusals.pop_front();
        }
        refusals.push_back((address, reason));
    }

    pub(super) fn threads(&self, is_bulk: bool) -> Handle {
        self.bulk_threads.get().filter(|_| is_bulk).cloned().unwrap_or_else(|| self.threads.clone())
    }

    pub(super) fn spawn(&self, is_bulk: bool, task: impl Future<Output = ()> + Send + 'static) {
        let mut tasks = self.tasks.lock().expect("lock poisoned");
        while let Some(done) = tasks.try_join_next() {
            log_panic(done);
        }
        tasks.spawn_on(task, &self.threads(is_bulk));
    }
}

/// Logs a panic of a task. It is a bug, but must not stop the node.
pub(super) fn log_panic(done: Result<(), JoinError>) {
    if let Err(error) = done
        && error.is_panic()
    {
        tracing::error!(%error, "a task of a link panicked");
    }
}
