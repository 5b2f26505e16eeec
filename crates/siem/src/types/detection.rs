//! The status of detection: active rules, rules on trial, counters and backlog.

use super::alert::EntityEventCount;
use super::severity::Severity;
use api::types::PageBounds;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// The status of detection in this region. Any node answers; each shard runs on one of them.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct DetectionStatus {
    /// The region.
    pub region: String,
    /// The node that responded.
    pub node: String,
    /// The rules that this node has loaded.
    pub rules: LoadedRules,
    /// All shards of the detector.
    pub shards: Vec<ShardStatus>,
    /// The limits of tenants' rules: an entry for each configured tenant, then one for all others. Empty if only the
    /// platform has rules.
    pub tenants: Vec<TenantLimits>,
}

/// The set of rules that a node has loaded.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = KnownRules)]
pub struct LoadedRules {
    /// A hash of everything in the rules that alerts depend on.
    pub set: String,
    /// The number of rules on single events.
    pub rules: u64,
    /// The number of correlations.
    pub correlations: u64,
    /// Whether the expected alert rates of the rules are known. A backtest computes them when rules change while the
    /// node runs.
    pub is_foretold: bool,
}

/// A shard of the detector. It runs a part of the rules on all events.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct ShardStatus {
    /// The shard's number.
    pub shard: u16,
    /// The node that runs the shard; `null` while none does.
    pub node: Option<String>,
    /// The epoch of the shard's lease.
    pub epoch: Option<u64>,
    /// The latest report of the node that runs the shard, or ran it before; `null` until the first report.
    pub report: Option<ShardReport>,
    /// The event streams that the shard reads.
    pub streams: Vec<StreamStatus>,
}

/// A report of the node that runs a shard, written at most every ten seconds. Counters restart when another node takes
/// over the shard.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct ShardReport {
    /// The time of the report, in Unix milliseconds.
    pub at_ms: u64,
    /// Whether the reporting node has loaded the same rules as the responding node.
    pub has_same_rules: bool,
    /// A hash of the active rules.
    pub set: String,
    /// The number of active rules on single events.
    pub rules: u64,
    /// The number of active correlations.
    pub correlations: u64,
    /// The rollout phase: `steady`, `shadow` while new rules run beside the active ones, or `watched` after they became
    /// active.
    pub phase: String,
    /// The rules on trial.
    pub trial: Option<RolloutView>,
    /// Rules that failed their trial. They are not tried again until they change.
    pub rejected: Option<RejectedRules>,
    /// The number of alerts that rules with `shadow: true` would have raised, for the hundred rules with the most.
    pub shadows: Vec<RuleCount>,
    /// The number of time spans whose stored events will be evaluated again because an event arrived late.
    pub late_spans: u64,
    /// The number of group keys that correlations keep in memory.
    pub keys: u64,
    /// The number of event ids kept for deduplication.
    pub remembered: u64,
    /// All counters, named as in the metric `holdfast_detection_events_total`.
    pub counts: BTreeMap<String, u64>,
    /// The counters that indicate missed detections: lost keys, entries and rows, and late events that were not
    /// evaluated. Empty if there are none.
    pub losses: BTreeMap<String, u64>,
}

/// Rules on trial.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = RulesOnTrial)]
pub struct RolloutView {
    /// A hash of the rules.
    pub set: String,
    /// The start of this phase of the trial, in Unix milliseconds.
    pub since_ms: u64,
    /// The number of events seen in this phase.
    pub events: u64,
    /// Whether the expected alert rates of the rules are known. The trial does not end before.
    pub is_foretold: bool,
    /// The number of rules that are new or changed in meaning.
    pub new: u64,
    /// The hundred of them with the most alerts.
    pub rules: Vec<RolloutRuleView>,
}

/// A rule on trial.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = RuleOnTrial)]
pub struct RolloutRuleView {
    /// The rule's id.
    pub rule: String,
    /// The number of alerts that the rule raised, or would have raised, in this phase.
    pub alerts: u64,
    /// The number of alerts allowed so far; `null` while it is not known.
    pub allowed: Option<u64>,
}

/// Rules that failed their trial.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct RejectedRules {
    /// The reason.
    pub why: String,
    /// The ids of the new rules among them, at most a hundred.
    pub rules: Vec<String>,
}

/// A counter of one rule.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct RuleCount {
    /// The rule's id.
    pub rule: String,
    /// The count.
    pub count: u64,
}

/// The progress of a shard in a stream. Progress of the last second may not be stored yet.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct StreamStatus {
    /// The stream: an audit log, or events received from other systems.
    pub stream: String,
    /// The position of the next event to read.
    pub next: u64,
    /// The position of the next event to be written.
    pub head: u64,
    /// The number of unread events.
    pub behind: u64,
    /// The age of the oldest unread event, in milliseconds; `null` if there is none.
    pub behind_ms: Option<u64>,
}

/// The limits of a tenant's rules.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct TenantLimits {
    /// The tenant; `null` for all tenants without an entry.
    pub tenant: Option<String>,
    /// The number of rules on single events that apply to the tenant's events, in addition to the platform's.
    pub rules: u64,
    /// The number of the tenant's own rules, including rules that it narrows with filters.
    pub own: u64,
    /// The highest permitted number of the tenant's own rules.
    pub rules_max: u64,
    /// The highest number of alerts that a rule may raise in an hour. Further ones are only counted, and
    /// `holdfast-tenant-quota-exceeded` is raised once.
    pub alerts_per_rule_hour: u32,
    /// Whether alerts contain text of the tenant's events.
    pub alerts_show_text: bool,
    /// The rules that the tenant has disabled.
    pub disabled: Vec<String>,
}

/// A filter for rules.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RuleFilter {
    /// The page to return.
    pub page: PageBounds,
}

/// A page of rules.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct RuleList {
    /// The rules, by id.
    pub rules: Vec<RuleView>,
    /// The number of rules on all pages.
    pub total: u64,
    /// The token of the next page, for `page_token`; `null` at the end.
    #[serde(rename = "next_page_token")]
    pub next: Option<String>,
}

/// A rule that the responding node has loaded.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct RuleView {
    /// The rule's id.
    pub id: String,
    /// The rule's name, if it differs from the id.
    pub name: Option<String>,
    /// The rule's title.
    pub title: String,
    /// The severity of its alerts.
    pub level: Severity,
    /// The kind: `rule`, or the type of a correlation such as `event_count`.
    pub kind: String,
    /// The rule's tags, such as `attack.t1110`.
    pub tags: Vec<String>,
    /// The owner of the events that the rule evaluates: `platform`, `tenants` or `tenant`.
    pub audience: String,
    /// The tenant, if the rule applies to one tenant only.
    pub tenant: Option<String>,
    /// Whether the rule raises alerts, or only feeds correlations.
    pub alerts: bool,
    /// Whether the rule is in shadow mode: it counts the alerts that it would raise and raises none.
    pub shadow: bool,
    /// A hash of the rule's meaning.
    pub semantic_hash: String,
    /// The rollout status as text: `in charge`, `on trial in shadow`…
    pub status: String,
    /// The progress of the rule's trial; `null` if it is not on trial.
    pub trial: Option<RuleRolloutProgress>,
}

/// The progress of a rule's trial. Each rule has its own time: edits of unrelated rules do not change it.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = RuleTrial)]
pub struct RuleRolloutProgress {
    /// The phase: `shadow`, then `watched` after the rule became active.
    pub phase: String,
    /// The start of the phase, in Unix milliseconds.
    pub since_ms: u64,
    /// The end of the phase, in Unix milliseconds, unless the rule raises too many alerts.
    pub until_ms: u64,
    /// The number of alerts that the rule raised, or would have raised, in this phase.
    pub alerts: u64,
    /// The number of alerts allowed so far; `null` while it is not known.
    pub allowed: Option<u64>,
}

/// A rule with its details.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct RuleDetail {
    /// The rule as in lists.
    #[serde(flatten)]
    pub rule: RuleView,
    /// The rule's description.
    pub description: Option<String>,
    /// The name of the file beside the rule that contains instructions for responders.
    pub runbook: Option<String>,
    /// The content of that file, if the responding node has it.
    pub runbook_text: Option<String>,
    /// The rules on single events that this rule is made of. Exceptions are written for these.
    pub made_of: Vec<BaseRuleView>,
    /// The other rules that alert from the same events, so that an exception silences them too. Only for the platform.
    #[serde(default)]
    pub shares_events_with: Vec<String>,
    /// The folder of the stored settings that has its pack, if `packs.toml` names that. Only for the platform.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pack_folder: Option<String>,
    /// The first alerts that the rule would have raised in shadow mode, at most five.
    pub would_raise: Vec<ShadowAlertView>,
    /// The fields of events that can name a `user`, an `address`, a `host` or a `badge`, for writing an exception.
    #[serde(default)]
    pub entity_fields: BTreeMap<String, Vec<String>>,
}

/// A page of exceptions.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct RuleExceptionList {
    /// The exceptions, in the order in which the node has read them.
    pub exceptions: Vec<RuleException>,
    /// The token of the next page, for `page_token`; `null` at the end.
    #[serde(rename = "next_page_token")]
    pub next: Option<String>,
}

/// An exception: a Sigma filter that the responding node has loaded.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct RuleException {
    /// The filter's title.
    pub title: String,
    /// The filter's description.
    pub description: Option<String>,
    /// The file that has it.
    pub file: String,
    /// The line at which it begins.
    pub line: u32,
    /// The ids or names of its rules, as written; `null` for all rules of its log source.
    pub rules: Option<Vec<String>>,
    /// The number of rules that it narrows.
    pub narrowed: u64,
}

/// A rule on single events and its log source.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = RuleSource)]
pub struct BaseRuleView {
    /// The rule's name, or its id if it has no name.
    pub rule: String,
    /// The product of the log source.
    pub product: Option<String>,
    /// The category of the log source.
    pub category: Option<String>,
    /// The service of the log source.
    pub service: Option<String>,
}

/// An alert that a rule in shadow mode would have raised.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = WouldRaise)]
pub struct ShadowAlertView {
    /// The time of its first event, in Unix milliseconds.
    pub first_ms: u64,
    /// The time of its last event, in Unix milliseconds.
    pub last_ms: u64,
    /// The number of its events.
    pub events: u64,
    /// The entities that most of the events involve.
    pub concerned: Vec<EntityEventCount>,
}

/// A request to activate a rule that is on trial.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = ChargeRule)]
pub struct PromoteRule {
    /// The reason, for the audit trail.
    #[schema(max_length = 2048)]
    pub why: Option<String>,
}

/// The sources of a region, and the rules that their events cannot match. It covers the last 24 hours, and for each
/// node at most the time since its start.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct SourceReport {
    /// The region.
    pub region: String,
    /// Each source on each node that has received its events, by tenant and name.
    pub sources: Vec<SourceView>,
    /// The rules of the responding node that cannot match, by reason. Those that lack fields come first.
    pub unfed: Vec<InactiveRules>,
    /// The nodes that did not respond. Their sources are missing, so rules may be listed wrongly.
    pub unreached: Vec<String>,
}

/// The events that one source has sent to detection through one node.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct SourceView {
    /// The tenant that owns the events.
    pub tenant: String,
    /// The name of a source of the pipeline, or `api/` and the `source` of `POST /v1/events`.
    pub source: String,
    /// The node that received the events.
    pub node: String,
    /// The number of events, including dead letters.
    pub events: u64,
    /// The number of events whose meaning a parser knew.
    pub understood: u64,
    /// The understood share of the last 50 events, from 0 to 1.
    pub latest_share: f64,
    /// The mean of that share over time; `null` before 100 events.
    pub usual_share: Option<f64>,
    /// Whether the share has fallen below half of the usual one, and has not recovered.
    pub has_fallen: bool,
    /// The time at which the last event was received, in Unix milliseconds.
    pub last_ms: u64,
    /// Whether it sends records of calls that are not joined, so that rules count each as a call.
    #[serde(default)]
    pub has_unjoined_calls: bool,
}

/// Rules and correlations that cannot match for the same reason.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = UnfedRules)]
pub struct InactiveRules {
    /// The log source that they read, such as `product: linux, service: sshd`, or `any`.
    pub log_source: String,
    /// The fields that they need and its events lack. Empty if no event of the log source arrives.
    pub fields: Vec<String>,
    /// Their names, or the ids of those without one.
    pub rules: Vec<String>,
}
