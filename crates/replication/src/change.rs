//! Change records: one transaction of one tenant, in the form in which regions exchange it.
//!
//! `chain = BLAKE3(previous chain ‖ header ‖ BLAKE3(body))`. A region that must not store the tenant's data gets the
//! header and the body's digest, so that the sequence has no gap and the chain can be verified without the content.
//!
//! Invariant: withholding the content of a change leaves its chain value unchanged, so all regions agree on the chain.

use crate::Digest;
use crate::merge::WriteContext;
use crate::op::{self, Op, OpError};
use model::codec::{self, CodecError};
use model::{Hlc, Origin, PartitionId, Stamp, TenantId, VersionVector, limit};
use serde::{Deserialize, Serialize};

/// Maximum size in bytes of an encoded change: the transaction, its header, and the totals that its deletes observed.
pub const CHANGE_BYTES_MAX: usize = 2 * limit::TRANSACTION_BYTES_MAX;
/// Maximum number of origins in a change's dependencies; more than any cluster has regions and incarnations.
pub const DEPS_MAX: usize = 1024;
/// Weight of a change without content: its header and chain.
const CHANGE_WEIGHT_MIN: usize = 128;

/// The part of a change that every region may store.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ChangeHeader {
    /// The region and incarnation that wrote the change.
    pub origin: Origin,
    /// The number in the (partition, origin) sequence, from 1, without gaps.
    pub sequence: u64,
    pub hlc: Hlc,
    /// The version vector of the origin's partition over other origins at the time of the write.
    pub deps: VersionVector,
    pub tenant: TenantId,
    pub partition: PartitionId,
    /// The version of the tenant's schema at the time of the write.
    pub schema_version: u32,
}

/// The part of a change that only regions allowed to store the tenant's data may have.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ChangeBody {
    /// The client's idempotency key, and since feature version 5 the digest of its request.
    pub request_id: Option<String>,
    /// The distributed trace that the transaction belongs to, if it is traced.
    pub trace: Option<ChangeTrace>,
    /// The operations, at most one per record.
    pub ops: Vec<Op>,
}

/// The position of a change in a distributed trace (W3C trace context), which its spans in other regions join.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeTrace {
    pub trace_id: u128,
    /// The id of the span that wrote the change.
    pub span_id: u64,
}

/// The body of a change, or its digest. New variants go last.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum ChangeContent {
    /// The body, to be applied.
    Body(ChangeBody),
    /// The digest of the body, because the tenant's data must not be stored in this region.
    Withheld(Digest),
}

/// One transaction of one tenant.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Change {
    /// The part that every region may store.
    pub header: ChangeHeader,
    pub content: ChangeContent,
    /// The running digest of this origin's sequence, up to and including this change.
    pub chain: Digest,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChangeError {
    /// The change is longer than [`CHANGE_BYTES_MAX`].
    #[error("change too large: {size_bytes} bytes, at most {CHANGE_BYTES_MAX} are allowed")]
    TooLarge { size_bytes: usize },
    /// The bytes are not an encoded change.
    #[error(transparent)]
    Codec(#[from] CodecError),
    /// The sequence is 0, or the dependencies contain the origin itself or more than [`DEPS_MAX`] origins.
    #[error("invalid change header: sequence 0, a dependency on its own origin, or too many dependencies")]
    InvalidHeader,
    /// The request id is longer than [`limit::IDEMPOTENCY_KEY_BYTES_MAX`].
    #[error("the request id is too long")]
    RequestIdTooLong,
    #[error(transparent)]
    Op(#[from] OpError),
}

impl ChangeHeader {
    /// Returns the stamp, which orders this change among all changes.
    pub const fn stamp(&self) -> Stamp {
        Stamp { hlc: self.hlc, origin: self.origin, sequence: self.sequence }
    }
    /// Returns the writer of the change, for [`crate::merge`].
    pub const fn writer(&self) -> WriteContext<'_> {
        WriteContext { tenant: self.tenant, stamp: self.stamp(), deps: &self.deps }
    }
}

impl ChangeBody {
    /// Returns the digest that the chain covers.
    pub fn digest(&self) -> Digest {
        Digest::hash(&[&codec::encode(self)])
    }
}

impl ChangeContent {
    /// Returns the digest that the chain covers.
    pub fn digest(&self) -> Digest {
        match self {
            Self::Body(body) => body.digest(),
            Self::Withheld(digest) => *digest,
        }
    }
}

impl Change {
    /// Creates a change at its origin. `previous_chain` is the chain of its predecessor, or [`Digest::ZERO`] for the first.
    pub fn new(header: ChangeHeader, body: ChangeBody, previous_chain: Digest) -> Self {
        let chain = chain_digest(previous_chain, &header, body.digest());
        Self { header, content: ChangeContent::Body(body), chain }
    }
    /// Returns whether this change directly follows the one with chain `previous_chain` and is unaltered.
    pub fn follows(&self, previous_chain: Digest) -> bool {
        chain_digest(previous_chain, &self.header, self.content.digest()) == self.chain
    }
    /// Replaces the content by its digest, for a region that must not store the tenant's data.
    #[must_use]
    pub fn without_content(self) -> Self {
        Self { content: ChangeContent::Withheld(self.content.digest()), ..self }
    }
    /// Returns the operations, unless they are withheld from this region.
    pub const fn body(&self) -> Option<&ChangeBody> {
        match &self.content {
            ChangeContent::Body(body) => Some(body),
            ChangeContent::Withheld(_) => None,
        }
    }
    /// Returns the weight for credits and batches: roughly the size in bytes, and equal for sender and receiver.
    pub fn weight(&self) -> u64 {
        let deps_weight = self.header.deps.iter().count() * 8;
        let ops_weight = self.body().map_or(0, |body| body.ops.iter().map(Op::weight).sum());
        (CHANGE_WEIGHT_MIN + deps_weight + ops_weight) as u64
    }
    /// Encodes the change for storage and for peers.
    pub fn encode(&self) -> Vec<u8> {
        codec::encode(self)
    }
    /// Decodes and checks a change. Never panics, whatever the bytes.
    pub fn decode(bytes: &[u8]) -> Result<Self, ChangeError> {
        if bytes.len() > CHANGE_BYTES_MAX {
            return Err(ChangeError::TooLarge { size_bytes: bytes.len() });
        }
        let change: Self = codec::decode(bytes)?;
        change.validate()?;
        Ok(change)
    }
    /// Checks the rules that every region relies on.
    pub fn validate(&self) -> Result<(), ChangeError> {
        let header = &self.header;
        if header.sequence == 0 || header.deps.get(header.origin) != 0 || header.deps.iter().count() > DEPS_MAX {
            return Err(ChangeError::InvalidHeader);
        }
        let ChangeContent::Body(body) = &self.content else { return Ok(()) };
        if body.request_id.as_ref().is_some_and(|id| id.len() > limit::IDEMPOTENCY_KEY_BYTES_MAX) {
            return Err(ChangeError::RequestIdTooLong);
        }
        Ok(op::validate_ops(&body.ops)?)
    }
}

/// Computes a change's chain value from that of its predecessor.
fn chain_digest(previous_chain: Digest, header: &ChangeHeader, body_digest: Digest) -> Digest {
    Digest::hash(&[previous_chain.bytes(), &codec::encode(header), body_digest.bytes()])
}
