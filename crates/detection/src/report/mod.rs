//! Reports about rules: their errors, explanations of their matches, the results of their tests, and their coverage.
//!
//! The module is pure: it takes rules and events and returns serialisable reports. The caller reads files and prints.

mod backtest;
mod cases;
mod check;
mod correlated;
mod coverage;
mod explain;
mod fed;
mod known;
mod listing;
mod never;
mod unfed;

pub use backtest::{Backtest, Forecast, RuleHits, Run, backtest};
pub use cases::{CASES_FILE_BYTES_MAX, CASES_MAX, CaseResult, TestReport, test};
pub use check::{CheckReport, Finding, FindingKind, Known, Problem, Schema, check};
pub use correlated::{CorrelationExplained, FeedExplained, GroupExplained, explain_correlations};
pub use coverage::{CoverageReport, Covered, coverage};
pub use explain::{
    AddedExplained, ConditionExplained, Explanation, FieldExplained, Part, SelectionExplained, explain, explain_all,
};
pub use listing::{Listed, TenantRules, listing, tenants};
pub use unfed::{Unfed, unfed};
