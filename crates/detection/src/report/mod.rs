//! Reports about rules: their errors, explanations of their matches, the results of their tests, and their coverage.
//!
//! The module is pure: it takes rules and events and returns serialisable reports. The caller reads files and prints.

mod backtest;
mod cases;
mod catalog;
mod check;
mod check_correlation;
mod coverage;
mod explain;
mod explain_correlation;
mod inactive_rules;
mod listing;
mod satisfiability;

pub use backtest::{BacktestReport, BacktestRun, Forecast, RuleHits, backtest};
pub use cases::{CASES_FILE_BYTES_MAX, CASES_MAX, CaseResult, TestReport, run_tests};
pub use check::{CheckReport, EventCatalog, EventSchema, Finding, FindingKind, ReportedError, check};
pub use coverage::{CoverageEntry, CoverageReport, coverage};
pub use explain::{
    ConditionExplanation, ExtraExplanation, FieldExplanation, NodeExplanation, RuleExplanation, SelectionExplanation,
    explain, explain_all,
};
pub use explain_correlation::{CorrelationExplanation, FeedExplanation, GroupExplanation, explain_correlations};
pub use inactive_rules::{InactiveRule, find_inactive_rules};
pub use listing::{ListedRule, TenantRules, list_rules, list_tenants};
