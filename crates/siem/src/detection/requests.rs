//! Requests on detection and its rules. Any node of the region can respond, because the node that runs a shard stores
//! its status and its progress in rows of the leased task.

use super::status::Status;
use super::{Detection, shard};
use crate::ingest::streams;
use crate::permission::{may_manage, may_see, may_see_alerts};
use crate::types::{
    ChargeRule, DetectionStatus, KnownRules, RejectedRules, RuleCount, RuleDetail, RuleExceptionList, RuleFilter,
    RuleList, RuleOnTrial, RulesOnTrial, ShardReport, ShardStatus, StreamStatus, TenantLimits,
};
use api::ApiResult;
use api::types::{PageBounds, Requester};
use detection::SemanticHash;
use detection::report::{TenantRules, list_tenants};
use replica::audit_log::holder::{Freshness, GroupLog, read_problem};
use replica::problems::internal_problem;
use std::sync::Arc;

/// The counters that indicate missed detections.
const LOSSES: [&str; 7] =
    ["keys_evicted", "entries_lost", "early", "forgotten_early", "late_unseen", "not_numbers", "rows_lost"];

impl Detection {
    pub async fn detection(&self, who: &Requester) -> ApiResult<DetectionStatus> {
        may_see(&self.node, who, "detection").await?;
        self.whole_status().await
    }

    /// Lists the rules that this node has loaded, by id. A tenant's own SOC sees those that apply to the tenant.
    pub async fn rules(&self, who: &Requester, filter: &RuleFilter) -> ApiResult<RuleList> {
        let tenant = may_see_alerts(&self.node, who, "detection/rules").await?;
        self.rules_listed(tenant.as_deref(), filter)
    }

    /// Returns one rule by its id or name.
    pub async fn rule(&self, who: &Requester, id: &str) -> ApiResult<RuleDetail> {
        let tenant = may_see_alerts(&self.node, who, &format!("detection/rules/{id}")).await?;
        self.rule_detail(tenant.as_deref(), id)
    }

    /// Lists the exceptions that this node has loaded. They may name people of any tenant, so no tenant sees them.
    pub async fn exceptions(&self, who: &Requester, page: &PageBounds) -> ApiResult<RuleExceptionList> {
        may_see(&self.node, who, "detection/exceptions").await?;
        self.exceptions_listed(page)
    }

    /// Promotes a rule: makes it active without waiting for the end of its shadow phase.
    pub async fn promote_now(&self, who: &Requester, id: &str, request: ChargeRule) -> ApiResult<RuleDetail> {
        let what = format!("detection/rules/{id}");
        may_manage(&self.node, who, &what).await?;
        let done = self.promote_rule(who, id, request).await;
        self.node.audit_if_rejected(who, audit::Action::RulePromote, what, done).await
    }

    /// Returns the status of all shards and streams of the region. Fails if an audit log cannot be reached.
    pub async fn whole_status(&self) -> ApiResult<DetectionStatus> {
        let mut status = self.detection_status()?;
        let mut heads = Vec::new();
        for stream in streams::detected(&self.node) {
            let head = match streams::group_of(&stream) {
                Some(group) => {
                    GroupLog::open(&self.node, group, Freshness::Applied).await.map_err(read_problem)?.head.size
                }
                None => streams::head(&self.node, &stream),
            };
            heads.push((stream, head));
        }
        for shard in &mut status.shards {
            shard.streams = self.stream_status(shard.shard, &heads).await?;
        }
        Ok(status)
    }

    /// Returns the status of all shards of the region, without their streams.
    pub fn detection_status(&self) -> ApiResult<DetectionStatus> {
        let loaded = self.rules.borrow().clone();
        let identity = loaded.rules.content_hash();
        let leases = self
            .node
            .home_group()
            .machine
            .leases()
            .map_err(|error| internal_problem("the leased tasks cannot be read", &error))?;
        let shard = |shard: u16| {
            let task = shard::task_of(shard);
            let lease = leases.get(&task);
            Ok(ShardStatus {
                shard,
                node: lease.map(|lease| self.node.node_name(lease.holder)),
                epoch: lease.map(|lease| lease.epoch),
                report: self.shard_status(shard)?.map(|status| report(status, identity)),
                streams: Vec::new(),
            })
        };
        Ok(DetectionStatus {
            region: self.node.region.name.clone(),
            node: self.node.local.name.clone(),
            rules: KnownRules {
                set: identity.to_string(),
                rules: loaded.rules.rules().len() as u64,
                correlations: loaded.rules.correlations().len() as u64,
                is_foretold: loaded.forecast.is_some(),
            },
            shards: (0..self.node.cluster().detection_shards).map(shard).collect::<ApiResult<_>>()?,
            tenants: list_tenants(&loaded.rules).into_iter().map(limits).collect(),
        })
    }

    fn shard_status(&self, shard: u16) -> ApiResult<Option<Status>> {
        shard::status_of(&self.node, shard)
            .map_err(|error| internal_problem("the status of a shard cannot be read", &error))
    }

    async fn stream_status(&self, shard: u16, heads: &[(String, u64)]) -> ApiResult<Vec<StreamStatus>> {
        let positions = shard::positions_of(&self.node, shard)
            .map_err(|error| internal_problem("the position of a shard cannot be read", &error))?;
        let now_ms = self.node.world.clock.wall_ms();
        let mut all = Vec::with_capacity(heads.len());
        for (stream, head) in heads {
            let next = positions.get(stream).copied().unwrap_or(0);
            let behind = head.saturating_sub(next);
            let mut behind_ms = None;
            // Read the stream only if there are unread events.
            if behind > 0 {
                let waiting =
                    streams::fetch(&self.node, None, stream, (next, false), next + 1).await.map_err(read_problem)?;
                behind_ms = waiting.oldest_ms().map(|since_ms| now_ms.saturating_sub(since_ms));
            }
            all.push(StreamStatus { stream: stream.clone(), next, head: *head, behind, behind_ms });
        }
        Ok(all)
    }

    /// Returns the last reported status of each shard.
    pub(super) fn shard_statuses(&self) -> ApiResult<Vec<Option<Status>>> {
        (0..self.node.cluster().detection_shards).map(|shard| self.shard_status(shard)).collect()
    }
}

/// Converts a shard's status for the API. `loaded` is the identity of this node's rules.
fn report(status: Status, loaded: SemanticHash) -> ShardReport {
    let hash = |set: Option<SemanticHash>| set.map(|set| set.to_string()).unwrap_or_default();
    let texts = |rules: Vec<Arc<str>>| rules.iter().map(ToString::to_string).collect();
    let is_loss = |(name, count): &(&String, &u64)| **count > 0 && LOSSES.contains(&name.as_str());
    let losses = status.counts.iter().filter(is_loss).map(|(name, count)| (name.clone(), *count)).collect();
    let on_trial =
        |(rule, alerts, allowed): (Arc<str>, u64, Option<u64>)| RuleOnTrial { rule: rule.to_string(), alerts, allowed };
    ShardReport {
        at_ms: status.at_ms,
        has_same_rules: status.known == Some(loaded),
        set: hash(status.active),
        rules: status.rules,
        correlations: status.correlations,
        phase: status.phase,
        trial: status.trial.map(|trial| RulesOnTrial {
            set: hash(trial.set),
            since_ms: trial.since_ms,
            events: trial.events,
            is_foretold: trial.is_foretold,
            new: trial.new,
            rules: trial.first.into_iter().map(on_trial).collect(),
        }),
        rejected: status.rejected.map(|rejected| RejectedRules { why: rejected.why, rules: texts(rejected.rules) }),
        shadows: status.shadows.into_iter().map(|(rule, count)| RuleCount { rule: rule.to_string(), count }).collect(),
        late_spans: status.late_spans,
        keys: status.keys,
        remembered: status.remembered,
        counts: status.counts,
        losses,
    }
}

fn limits(of: TenantRules) -> TenantLimits {
    TenantLimits {
        tenant: of.tenant.map(|tenant| tenant.to_string()),
        rules: of.rules as u64,
        own: of.own_rules as u64,
        rules_max: of.rules_max as u64,
        alerts_per_rule_hour: of.alerts_per_rule_hour,
        alerts_show_text: of.shows_text,
        disabled: of.disabled.iter().map(ToString::to_string).collect(),
    }
}
