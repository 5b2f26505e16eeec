//! Version vectors: the last known sequence of each origin.

use crate::Origin;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The last known sequence number of each origin, without gaps. Missing origins count as zero.
#[derive(Clone, Debug, PartialEq, Eq, Default, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct VersionVector(BTreeMap<Origin, u64>);

impl VersionVector {
    pub const fn new() -> Self {
        Self(BTreeMap::new())
    }
    /// Returns the last known sequence number of `origin`.
    pub fn get(&self, origin: Origin) -> u64 {
        self.0.get(&origin).copied().unwrap_or(0)
    }
    /// Raises `origin` to `sequence`. Never lowers it.
    pub fn raise(&mut self, origin: Origin, sequence: u64) {
        if sequence > 0 {
            let current = self.0.entry(origin).or_insert(0);
            *current = (*current).max(sequence);
        }
    }
    /// Returns whether this vector is at least as high as `other` for every origin.
    pub fn covers(&self, other: &Self) -> bool {
        other.0.iter().all(|(origin, sequence)| self.get(*origin) >= *sequence)
    }
    /// Raises this vector to the least upper bound with `other`.
    pub fn join(&mut self, other: &Self) {
        for (origin, sequence) in &other.0 {
            self.raise(*origin, *sequence);
        }
    }
    /// Returns the greatest lower bound with `other`.
    #[must_use]
    pub fn meet(&self, other: &Self) -> Self {
        self.iter().map(|(origin, sequence)| (origin, sequence.min(other.get(origin)))).collect()
    }
    /// Returns every known origin with its sequence, in order.
    pub fn iter(&self) -> impl Iterator<Item = (Origin, u64)> + '_ {
        self.0.iter().map(|(origin, sequence)| (*origin, *sequence))
    }
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl FromIterator<(Origin, u64)> for VersionVector {
    fn from_iter<I: IntoIterator<Item = (Origin, u64)>>(pairs: I) -> Self {
        let mut vector = Self::new();
        for (origin, sequence) in pairs {
            vector.raise(origin, sequence);
        }
        vector
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::RegionId;
    use proptest::prelude::*;

    fn vector() -> impl Strategy<Value = VersionVector> {
        proptest::collection::vec((0u16..4, 0u16..2, 0u64..9), 0..6).prop_map(|items| {
            items
                .into_iter()
                .map(|(region, incarnation, n)| (Origin::new(RegionId::new(region), incarnation), n))
                .collect()
        })
    }

    proptest! {
        #[test]
        fn version_vector_join_is_least_upper_bound(a in vector(), b in vector(), other in vector()) {
            let mut join = a.clone();
            join.join(&b);
            prop_assert!(join.covers(&a) && join.covers(&b));
            prop_assert_eq!(other.covers(&join), other.covers(&a) && other.covers(&b));
        }

        #[test]
        fn version_vector_meet_is_greatest_lower_bound(a in vector(), b in vector(), other in vector()) {
            let meet = a.meet(&b);
            prop_assert!(a.covers(&meet) && b.covers(&meet));
            prop_assert_eq!(meet.covers(&other), a.covers(&other) && b.covers(&other));
        }
    }
}
