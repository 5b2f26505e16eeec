//! Admission: decides whether the state machine applies a replicated change from its log.
//!
//! This final check does not rely on the inbox: two links may deliver the same change, and a proposal may be repeated.
//!
//! Invariant: each origin's changes are applied once, in sequence, on an unbroken hash chain, and only after their
//! dependencies.

use crate::{Change, ChangeContent, Digest};
use model::VersionVector;
use serde::{Deserialize, Serialize};

/// The last applied change of an origin in a partition. Stored in the same batch as the effects of that change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct AppliedPosition {
    /// The sequence of the last applied change, or 0 before the first.
    pub sequence: u64,
    /// The chain of that change, or [`Digest::ZERO`] before the first.
    pub chain: Digest,
}

/// The decision about a change of another origin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Admission {
    /// Apply the change, and set the origin's position to its sequence and chain in the same batch.
    Apply,
    /// Ignore the change, because it has been applied already.
    Duplicate,
    /// Ignore the change, because earlier changes are missing.
    Gap {
        /// The next sequence that can be applied.
        expected: u64,
    },
    /// Ignore the change, because it depends on changes that are not applied here yet.
    MissingDeps,
    /// Raise an alarm: the change does not continue the applied chain, because of damage or a fork of its origin.
    ForkedChain,
    /// Wait for another source: the content is withheld although this region may store the tenant's data.
    ContentMissing,
}

/// Decides whether to apply a change.
///
/// `applied` is the partition's applied version over all origins, and `head` the position of the change's origin.
/// `is_tenant_allowed_here` says whether this region may store the tenant's data.
pub fn admit(
    applied: &VersionVector,
    head: AppliedPosition,
    change: &Change,
    is_tenant_allowed_here: bool,
) -> Admission {
    let sequence = change.header.sequence;
    if sequence <= head.sequence {
        let is_forked = sequence == head.sequence && change.chain != head.chain;
        return if is_forked { Admission::ForkedChain } else { Admission::Duplicate };
    }
    if sequence != head.sequence + 1 {
        return Admission::Gap { expected: head.sequence + 1 };
    }
    if !change.follows(head.chain) {
        return Admission::ForkedChain;
    }
    if is_tenant_allowed_here && matches!(change.content, ChangeContent::Withheld(_)) {
        return Admission::ContentMissing;
    }
    if applied.covers(&change.header.deps) { Admission::Apply } else { Admission::MissingDeps }
}
