//! Checkers of a recorded history. They do no I/O, and the same history gets the same result.
//!
//! Each checker has tests which show that it rejects invalid histories.

pub mod audit;
pub mod bank;
pub mod convergence;
pub mod counter;
pub mod loss;
pub mod register;
pub mod session;

use serde::Serialize;

/// The number of violations that a checker keeps. Further ones are only counted.
const VIOLATIONS_MAX: usize = 20;

/// The result of a checker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Finding {
    pub property: &'static str,
    /// The number of items examined. With none the result proves nothing.
    pub examined: u64,
    /// The number of violations.
    pub violated: u64,
    /// The first violations.
    pub violations: Vec<String>,
}

impl Finding {
    /// Creates a result without violations.
    pub const fn new(property: &'static str) -> Self {
        Self { property, examined: 0, violated: 0, violations: Vec::new() }
    }
    /// Adds a violation.
    pub fn add_violation(&mut self, describe: impl FnOnce() -> String) {
        self.violated += 1;
        if self.violations.len() < VIOLATIONS_MAX {
            self.violations.push(describe());
        }
    }
    /// Whether the property holds.
    pub const fn holds(&self) -> bool {
        self.violated == 0
    }
}
