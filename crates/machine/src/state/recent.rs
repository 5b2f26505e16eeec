//! The identities (hashes) of recently stored events, by which a repeated delivery is recognised.

use crate::command::Identity;
use crate::keys;
use crate::view::{View, stored};
use model::codec::encode;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::ops::Bound;
use storage::StateStore;

/// The time for which an identity is kept.
pub const REMEMBERED_MS: u64 = 3600 * 1000;
/// The highest number of identities kept. Beyond it, the oldest are removed early.
pub const REMEMBERED_MAX: usize = 500_000;

/// The identities of the events that one command stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Kept {
    pub(crate) wall_ms: u64,
    pub(crate) identities: Vec<Identity>,
}

/// The identities kept for deduplication; always equal to the stored rows.
#[derive(Debug, Default)]
pub struct Recent {
    /// The identities by command, oldest first, each with the number of its row.
    kept: VecDeque<(u64, Kept)>,
    all: BTreeSet<Identity>,
}

impl Recent {
    /// Loads the identities from the state store.
    pub(crate) fn read(space: &dyn StateStore) -> io::Result<Self> {
        let from = keys::identities(0);
        let to = keys::identities(u64::MAX);
        let rows = space.scan(keys::DUTY, Bound::Included(&from), Bound::Included(&to), false, usize::MAX)?;
        let mut recent = Self::default();
        for (key, row) in rows {
            let number = key[1..].try_into().map(u64::from_be_bytes);
            let number = number.map_err(|_| io::Error::new(io::ErrorKind::InvalidData, "invalid identity key"))?;
            recent.push(number, stored(&row)?);
        }
        Ok(recent)
    }

    pub(crate) fn contains(&self, identity: &Identity) -> bool {
        self.all.contains(identity)
    }

    /// Adds the identities of one command, whose first event has this `number`, and evicts expired and excess ones.
    pub(crate) fn remember(&mut self, view: &mut View, number: u64, wall_ms: u64, identities: Vec<Identity>) {
        let kept = Kept { wall_ms, identities };
        view.put(keys::DUTY, keys::identities(number), encode(&kept));
        self.push(number, kept);
        while self.all.len() > REMEMBERED_MAX
            || self.kept.front().is_some_and(|(_, kept)| kept.wall_ms.saturating_add(REMEMBERED_MS) < wall_ms)
        {
            let Some((number, kept)) = self.kept.pop_front() else { break };
            view.delete(keys::DUTY, keys::identities(number));
            for identity in &kept.identities {
                self.all.remove(identity);
            }
        }
    }

    fn push(&mut self, number: u64, kept: Kept) {
        self.all.extend(&kept.identities);
        self.kept.push_back((number, kept));
    }
}
