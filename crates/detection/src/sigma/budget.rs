//! Memory limits for rules, because a short text can require large automata and long conditions.

use super::error::RuleErrorKind;

/// The maximum memory for the rules of one file, in approximate bytes.
pub(crate) const FILE_COST_BYTES_MAX: usize = 64 * 1024 * 1024;
/// The memory for one part of a condition without its text, in approximate bytes.
pub(crate) const PART_COST_BYTES: usize = 96;

/// The remaining memory for the rules of a file.
#[derive(Debug)]
pub(crate) struct MemoryBudget {
    remaining_bytes: usize,
}

impl MemoryBudget {
    pub(crate) fn new(bytes: usize) -> Self {
        Self { remaining_bytes: bytes }
    }

    pub(crate) fn remaining_bytes(&self) -> usize {
        self.remaining_bytes
    }

    /// Subtracts the cost of a part.
    ///
    /// # Errors
    /// Returns [`RuleErrorKind::TooCostly`] if less remains; the budget is then empty.
    pub(crate) fn spend(&mut self, bytes: usize) -> Result<(), RuleErrorKind> {
        let remaining = self.remaining_bytes.checked_sub(bytes);
        self.remaining_bytes = remaining.unwrap_or(0);
        remaining.map(|_| ()).ok_or(RuleErrorKind::TooCostly)
    }
}
