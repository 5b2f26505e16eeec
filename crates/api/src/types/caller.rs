//! The caller of a request, as its connection and headers describe it.

use identity::Session;
use model::TenantId;
use std::fmt;
use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

/// The unverified caller of one request.
#[derive(Clone)]
pub struct Caller {
    /// The client's address: the connection's peer address, unless the peer is a trusted proxy.
    pub address: IpAddr,
    /// The id of the request.
    pub request_id: u128,
    /// The request's own span. On a node without a trace collector, it is the span in the request's `traceparent`, if
    /// that is valid.
    pub trace: Option<TraceParent>,
    /// The bearer token as received, not verified.
    pub bearer: Option<String>,
    /// The id of the access key that signed the request, which then counts instead of a token.
    ///
    /// Ids are public: set it only after the signature was verified with the key's secret.
    pub access_key: Option<String>,
    /// Whether the route is one of SCIM, where a directory's secret works even if a leaver may know it.
    pub is_scim: bool,
    /// The recipient of an export, from `Holdfast-Recipient`.
    pub recipient: Option<String>,
    /// The traffic that the request causes.
    pub traffic: Traffic,
}

/// A caller with a verified session.
#[derive(Clone)]
pub struct Requester {
    /// The address and the request.
    pub caller: Caller,
    /// The verified session.
    pub session: Session,
}

impl Caller {
    /// Returns the caller of a request that did not come over HTTP.
    pub fn new(address: IpAddr, bearer: Option<String>) -> Self {
        let traffic = Traffic::default();
        Self { address, request_id: 0, trace: None, bearer, access_key: None, is_scim: false, recipient: None, traffic }
    }

    /// Returns the id of the access key, or else the bearer token.
    pub fn credential(&self) -> Option<&str> {
        self.access_key.as_deref().or(self.bearer.as_deref())
    }
}

/// The traffic of one request, which counts for its tenant's quota. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct Traffic(Arc<TrafficCounter>);

#[derive(Debug, Default)]
struct TrafficCounter {
    tenant: OnceLock<TenantId>,
    bytes: AtomicU64,
}

impl Traffic {
    /// Sets the tenant whose quota is charged, once the session is verified.
    pub fn charge_to(&self, tenant: TenantId) {
        // A request has one session.
        let _ = self.0.tenant.set(tenant);
    }

    /// Adds bytes that were received or are about to be sent.
    pub fn add(&self, bytes: u64) {
        self.0.bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Returns the tenant and the number of bytes so far; `None` without a session.
    pub(crate) fn total(&self) -> Option<(TenantId, u64)> {
        Some((*self.0.tenant.get()?, self.0.bytes.load(Ordering::Relaxed)))
    }
}

impl fmt::Debug for Caller {
    /// Omits the token, which is a secret.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Caller")
            .field("address", &self.address)
            .field("request", &format_args!("{:032x}", self.request_id))
            .field("trace", &self.trace)
            .field("bearer", &self.bearer.as_ref().map(|_| "…"))
            .field("access_key", &self.access_key)
            .finish()
    }
}

/// A W3C trace context (`traceparent`, version 00).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TraceParent {
    /// The id of the trace; never zero.
    pub trace_id: u128,
    /// The id of the caller's span; never zero.
    pub span_id: u64,
    /// Whether the caller records the trace.
    pub sampled: bool,
}
