//! The identities (hashes) of recently stored events, by which a repeated delivery is recognised.

use crate::command::EventIdentity;
use crate::keys;
use crate::view::{StateView, decode_row};
use model::codec::encode;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::ops::Bound;
use storage::StateStore;

/// The time for which an identity is kept.
pub const IDENTITY_TTL_MS: u64 = 3600 * 1000;
/// The highest number of identities kept. Beyond it, the oldest are removed early.
pub const IDENTITIES_MAX: usize = 500_000;

/// The identities of the events that one command stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct IdentityBatch {
    pub(crate) wall_ms: u64,
    pub(crate) identities: Vec<EventIdentity>,
}

/// The identities kept for deduplication; always equal to the stored rows.
#[derive(Debug, Default)]
pub struct RecentEvents {
    /// The identities by command, oldest first, each with the number of its row.
    batches: VecDeque<(u64, IdentityBatch)>,
    identities: BTreeSet<EventIdentity>,
}

impl RecentEvents {
    /// Loads the identities from the state store.
    pub(crate) fn load(state_store: &dyn StateStore) -> io::Result<Self> {
        let from = keys::identities(0);
        let to = keys::identities(u64::MAX);
        let rows =
            state_store.scan(keys::AUXILIARY, Bound::Included(&from), Bound::Included(&to), false, usize::MAX)?;
        let mut recent = Self::default();
        for (key, row) in rows {
            let number = key[1..].try_into().map(u64::from_be_bytes);
            let number = number.map_err(|_| io::Error::new(io::ErrorKind::InvalidData, "invalid identity key"))?;
            recent.push(number, decode_row(&row)?);
        }
        Ok(recent)
    }

    pub(crate) fn contains(&self, identity: &EventIdentity) -> bool {
        self.identities.contains(identity)
    }

    /// Adds the identities of one command, whose first event has this `number`, and evicts expired and excess ones.
    pub(crate) fn insert(&mut self, view: &mut StateView, number: u64, wall_ms: u64, identities: Vec<EventIdentity>) {
        let batch = IdentityBatch { wall_ms, identities };
        view.put(keys::AUXILIARY, keys::identities(number), encode(&batch));
        self.push(number, batch);
        while self.identities.len() > IDENTITIES_MAX
            || self.batches.front().is_some_and(|(_, batch)| batch.wall_ms.saturating_add(IDENTITY_TTL_MS) < wall_ms)
        {
            let Some((number, batch)) = self.batches.pop_front() else { break };
            view.delete(keys::AUXILIARY, keys::identities(number));
            for identity in &batch.identities {
                self.identities.remove(identity);
            }
        }
    }

    fn push(&mut self, number: u64, batch: IdentityBatch) {
        self.identities.extend(&batch.identities);
        self.batches.push_back((number, batch));
    }
}
