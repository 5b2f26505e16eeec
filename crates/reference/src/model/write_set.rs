//! Sets of writes.

/// A set of writes that a client or a region has certainly seen, with one bit for each [`WriteId`].
#[derive(Clone, Debug, Default)]
pub struct WriteSet(Vec<u64>);

impl WriteSet {
    pub fn contains(&self, write: WriteId) -> bool {
        self.0.get(write / 64).is_some_and(|bits| (bits >> (write % 64)) & 1 == 1)
    }

    pub fn insert(&mut self, write: WriteId) {
        self.0.resize(self.0.len().max(write / 64 + 1), 0);
        self.0[write / 64] |= 1 << (write % 64);
    }

    pub fn union_with(&mut self, other: &Self) {
        self.0.resize(self.0.len().max(other.0.len()), 0);
        self.0.iter_mut().zip(&other.0).for_each(|(word, other_word)| *word |= other_word);
    }
}

impl FromIterator<WriteId> for WriteSet {
    fn from_iter<I: IntoIterator<Item = WriteId>>(writes: I) -> Self {
        let mut set = Self::default();
        writes.into_iter().for_each(|write| set.insert(write));
        set
    }
}

/// The number of a write, in the order in which the requests were sent.
pub type WriteId = usize;
