//! Sigma 2.1 rules: parsed from YAML, checked, and compiled to matchers on interned fields.
//!
//! The module is pure: it takes text and returns rules, or errors with file, line and reason. A document with an error
//! does not affect the other documents of its file.
//!
//! Start at `document`, which splits a file into rules, filters and correlations. `selection`, `modifier` and
//! `condition` compile a rule to a `tree` of tests; `correlate` parses correlations. A rule's semantic hash changes
//! only if its logic does.

pub(crate) mod budget;
mod condition;
mod context;
mod correlate;
mod document;
mod encode;
mod error;
mod grammar;
mod keys;
mod lines;
mod modifier;
pub(crate) mod pattern;
mod pipeline;
pub(crate) mod renumber;
mod rule;
mod selection;
mod time_part;
pub(crate) mod tree;
pub(crate) mod view;
pub(crate) mod yaml;

pub use document::{RuleDocument, parse, parse_with};
pub use error::{RuleError, RuleErrorKind};
pub use pipeline::Pipeline;
pub use rule::{FilterTarget, Rule, SigmaFilter};
pub use view::{EventView, FieldId, FieldNames};

pub(crate) use context::Taxonomy;
pub(crate) use rule::ExtraKind;

use crate::alert::{RuleReference, Severity};
use events::LogSource;
use serde::Serialize;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The maximum size of a rule file in bytes.
pub const FILE_SIZE_BYTES_MAX: usize = 1024 * 1024;
/// The maximum nesting depth of a condition or a selection.
pub const DEPTH_MAX: usize = 64;
/// The maximum number of values under one field of a selection.
pub const VALUES_MAX: usize = 20_000;

/// The properties of a rule apart from its detection.
#[derive(Clone, Debug)]
pub struct RuleHeader {
    /// The rule's id (or name, or title), title, semantic hash and tags.
    pub reference: RuleReference,
    /// The rule's `name`, by which correlations may refer to it.
    pub name: Option<Arc<str>>,
    pub severity: Severity,
    /// Whether the rule raises alerts even if a correlation uses it: `alerts: true` beside the title.
    pub always_alerts: bool,
    /// Whether the rule only counts the alerts that it would raise: `shadow: true` beside the title.
    pub is_shadow: bool,
    pub description: Option<Arc<str>>,
    /// The runbook for the rule's alerts: the first of its `references` that is a file and not a URL.
    pub runbook: Option<Arc<str>>,
    /// Whether the rule is marked `status: experimental`, as are rules for events that no source sends yet.
    pub is_experimental: bool,
    /// Whether a correlation uses the matches of all regions: `across_regions: true` beside the title.
    pub across_regions: bool,
    /// The owners of the events that the rule reads.
    pub audience: Audience,
    pub file: Arc<str>,
    /// The line at which the rule's document begins.
    pub line: u32,
}

/// The owners of the events that a rule reads and of the alerts that it raises.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Audience {
    /// The platform. The rule reads all events, whoever owns them.
    #[default]
    Platform,
    /// All tenants that have the rule. Each tenant's events are evaluated separately.
    Tenants,
    Tenant(Arc<str>),
}

/// The log source that a rule is for. A missing part matches every value.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct LogSourceFilter {
    pub product: Option<Arc<str>>,
    pub category: Option<Arc<str>>,
    pub service: Option<Arc<str>>,
}

impl LogSourceFilter {
    /// Returns whether the rule is for events of that source. Case and surrounding space of labels do not matter.
    pub fn matches(&self, source: &LogSource) -> bool {
        let matches_any = |required: &Option<Arc<str>>, mut labels: &mut dyn Iterator<Item = &str>| {
            required.as_deref().is_none_or(|required| Iterator::any(&mut labels, |label| labels_equal(required, label)))
        };
        matches_any(&self.product, &mut source.product.as_deref().into_iter())
            && matches_any(&self.category, &mut source.categories())
            && matches_any(&self.service, &mut source.services.iter().map(AsRef::as_ref))
    }

    /// Returns whether every event that `other` matches is also matched by this filter.
    pub fn contains(&self, other: &Self) -> bool {
        let covers = |required: &Option<Arc<str>>, label: &Option<Arc<str>>| match (required, label) {
            (None, _) => true,
            (Some(required), Some(label)) => labels_equal(required, label),
            (Some(_), None) => false,
        };
        covers(&self.product, &other.product)
            && covers(&self.category, &other.category)
            && covers(&self.service, &other.service)
    }
}

/// Returns whether two labels of log sources are equal.
fn labels_equal(left: &str, right: &str) -> bool {
    left == right || events::source::text::fold_case(left.trim()) == events::source::text::fold_case(right.trim())
}

/// The type of a correlation.
#[derive(Clone, Debug, PartialEq)]
pub enum CorrelationKind {
    /// A minimum number of events.
    EventCount { at_least: u32 },
    /// A minimum number of distinct values of a field, or of several fields together.
    ValueCount { fields: Vec<String>, at_least: u32 },
    /// A minimum number of the rules, in any order.
    Temporal { at_least: u32 },
    /// A minimum number of the rules, in their order.
    TemporalOrdered { at_least: u32 },
    /// The number of matching rules, within bounds that further matches may violate again.
    BoundedRuleCount {
        /// Whether only rules that match in their order count.
        ordered: bool,
        /// The bounds, all of which must hold.
        bounds: Vec<Bound>,
    },
    /// A number of events, or of distinct values of fields, within bounds that further events may violate again.
    BoundedCount {
        /// The fields whose values are counted. If there are none, events are counted.
        fields: Vec<String>,
        /// The bounds, all of which must hold.
        bounds: Vec<Bound>,
    },
    /// An aggregate of the values of a field, within bounds.
    Aggregation {
        aggregate: Aggregate,
        field: String,
        /// The bounds, all of which must hold.
        bounds: Vec<Bound>,
    },
    /// An extended condition over the rules.
    Expression {
        condition: RuleExpression,
        /// Whether the rules must match in the order in which they are listed.
        ordered: bool,
    },
    /// An event whose group had none within the timespan before it.
    FirstSeen,
    /// A minimum number of overlapping intervals. Each interval starts at the time in `field` and ends at the time of
    /// its event.
    Overlap { field: String, at_least: u32 },
}

impl CorrelationKind {
    /// Returns whether it tells its rules apart (the temporal types) instead of pooling their matches.
    pub(crate) fn is_temporal(&self) -> bool {
        match self {
            Self::Temporal { .. }
            | Self::TemporalOrdered { .. }
            | Self::BoundedRuleCount { .. }
            | Self::Expression { .. } => true,
            Self::EventCount { .. }
            | Self::ValueCount { .. }
            | Self::BoundedCount { .. }
            | Self::Aggregation { .. } => false,
            Self::FirstSeen | Self::Overlap { .. } => false,
        }
    }

    /// Returns the fields whose values it uses.
    pub(crate) fn value_fields(&self) -> Vec<String> {
        match self {
            Self::ValueCount { fields, .. } | Self::BoundedCount { fields, .. } => fields.clone(),
            Self::Aggregation { field, .. } | Self::Overlap { field, .. } => vec![field.clone()],
            _ => Vec::new(),
        }
    }
}

/// An aggregate of the values of a field.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Aggregate {
    Sum,
    Average,
    /// The value at this percentile; the median is 50.
    Percentile(f64),
    /// The percentage of events that have the same value.
    Share,
}

/// A bound of a correlation.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Bound {
    pub comparison: Comparison,
    /// The number to compare with.
    pub value: f64,
}

/// The comparison of a correlation's number with a bound.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Comparison {
    /// `gt`
    Greater,
    /// `gte`
    GreaterOrEqual,
    /// `lt`
    Less,
    /// `lte`
    LessOrEqual,
    /// `eq`
    Equal,
    /// `neq`
    NotEqual,
    /// `times_usual`: above this multiple of the highest window of the last weeks.
    TimesUsual,
}

impl Comparison {
    /// Returns its mathematical sign.
    pub(crate) const fn symbol(self) -> &'static str {
        match self {
            Self::Greater => ">",
            Self::GreaterOrEqual => "≥",
            Self::Less => "<",
            Self::LessOrEqual => "≤",
            Self::Equal => "=",
            Self::TimesUsual => "above the usual by a factor of",
            Self::NotEqual => "≠",
        }
    }
}

/// A condition over the rules of a correlation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RuleExpression {
    /// All parts hold.
    All(Vec<RuleExpression>),
    /// At least one part holds.
    Any(Vec<RuleExpression>),
    /// The part does not hold.
    Not(Box<RuleExpression>),
    /// The rule at this position in the correlation's list matched within the timespan.
    Rule(usize),
}

/// A parsed correlation rule. It names the rules that it uses; they are resolved when a rule set is built.
#[derive(Clone, Debug)]
pub struct Correlation {
    pub header: RuleHeader,
    /// Its type and threshold.
    pub kind: CorrelationKind,
    /// The ids or names of the rules that it uses, in order.
    pub rules: Vec<String>,
    /// The fields or aliases whose values form the group key.
    pub group_by: Vec<String>,
    /// For each alias, the field that it stands for in each rule, by the rule's id or name.
    pub aliases: BTreeMap<String, BTreeMap<String, String>>,
    /// The values of fields for events that lack them.
    pub defaults: BTreeMap<String, String>,
    /// The maximum time between the first and the last event.
    pub timespan_ms: u64,
    /// Whether all rules that it uses raise alerts of their own: `generate: true`.
    pub generate: bool,
}

/// The maximum threshold of events, values or rules. The state of each group key can grow to that size.
pub const THRESHOLD_MAX: u32 = 100_000;
/// The maximum threshold of overlapping intervals, and the number of intervals that a group key keeps: the newest.
pub const INTERVALS_MAX: usize = 256;
