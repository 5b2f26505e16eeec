//! Memory limits for rules, because a short text can require large automata and long conditions.

use super::error::Reason;

/// The maximum memory for the rules of one file, in approximate bytes.
pub(crate) const FILE_COST_BYTES_MAX: usize = 64 * 1024 * 1024;
/// The memory for one part of a condition without its text, in approximate bytes.
pub(crate) const PART_COST_BYTES: usize = 96;

/// The remaining memory for the rules of a file.
#[derive(Debug)]
pub(crate) struct Budget {
    left: usize,
}

impl Budget {
    pub(crate) fn new(bytes: usize) -> Self {
        Self { left: bytes }
    }

    pub(crate) fn left(&self) -> usize {
        self.left
    }

    /// Subtracts the cost of a part.
    ///
    /// # Errors
    /// Returns [`Reason::TooCostly`] if less remains; the budget is then empty.
    pub(crate) fn spend(&mut self, bytes: usize) -> Result<(), Reason> {
        let left = self.left.checked_sub(bytes);
        self.left = left.unwrap_or(0);
        left.map(|_| ()).ok_or(Reason::TooCostly)
    }
}
