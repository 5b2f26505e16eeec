//! A set of rule indexes, stored as one bit each.

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Bitmap(Vec<u64>);

impl Bitmap {
    pub(crate) fn contains(&self, index: usize) -> bool {
        self.0.get(index / 64).is_some_and(|word| word >> (index % 64) & 1 == 1)
    }

    pub(crate) fn set(&mut self, index: usize, value: bool) {
        if self.0.len() <= index / 64 {
            self.0.resize(index / 64 + 1, 0);
        }
        let word = &mut self.0[index / 64];
        *word = if value { *word | 1 << (index % 64) } else { *word & !(1 << (index % 64)) };
    }

    pub(crate) fn len(&self) -> usize {
        self.0.iter().map(|word| word.count_ones() as usize).sum()
    }

    /// Copies the bits of `other` whose index is `selected`. They are renumbered consecutively, starting at `offset`.
    pub(crate) fn copy_selected(&mut self, offset: usize, other: &Self, selected: &[bool]) {
        for (new_index, (index, _)) in selected.iter().enumerate().filter(|(_, is_selected)| **is_selected).enumerate()
        {
            self.set(offset + new_index, other.contains(index));
        }
    }
}
