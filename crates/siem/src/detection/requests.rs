//! Requests on detection and its rules. Any node of the region can respond, because the node that runs a shard stores
//! its status and its progress in rows of the leased task.

use super::status::StoredShardStatus;
use super::{Detection, shard};
use crate::ingest::streams;
use crate::permission::{authorise_alert_read, authorise_manage, authorise_read};
use crate::types::{
    DetectionStatus, LoadedRules, PromoteRule, RejectedRules, RolloutRuleView, RolloutView, RuleCount, RuleDetail,
    RuleExceptionList, RuleFilter, RuleList, ShardReport, ShardStatus, StreamStatus, TenantLimits,
};
use api::ApiResult;
use api::types::{PageBounds, Requester};
use detection::SemanticHash;
use detection::report::{TenantRules, list_tenants};
use replica::audit_log::holder::{Freshness, GroupLog, read_problem};
use replica::problems::internal_problem;
use std::sync::Arc;

/// The counters that indicate missed detections.
const LOSS_COUNTERS: [&str; 7] =
    ["keys_evicted", "entries_lost", "early", "forgotten_early", "late_unseen", "not_numbers", "rows_lost"];

impl Detection {
    pub async fn get_status(&self, requester: &Requester) -> ApiResult<DetectionStatus> {
        authorise_read(&self.node, requester, "detection").await?;
        self.full_status().await
    }

    /// Lists the rules that this node has loaded, by id. A tenant's own SOC sees those that apply to the tenant.
    pub async fn list_rules(&self, requester: &Requester, filter: &RuleFilter) -> ApiResult<RuleList> {
        let tenant = authorise_alert_read(&self.node, requester, "detection/rules").await?;
        self.rule_list(tenant.as_deref(), filter)
    }

    /// Returns one rule by its id or name.
    pub async fn get_rule(&self, requester: &Requester, id: &str) -> ApiResult<RuleDetail> {
        let tenant = authorise_alert_read(&self.node, requester, &format!("detection/rules/{id}")).await?;
        self.rule_detail(tenant.as_deref(), id)
    }

    /// Lists the exceptions that this node has loaded. They may name people of any tenant, so no tenant sees them.
    pub async fn list_exceptions(&self, requester: &Requester, page: &PageBounds) -> ApiResult<RuleExceptionList> {
        authorise_read(&self.node, requester, "detection/exceptions").await?;
        self.exception_list(page)
    }

    /// Promotes a rule: makes it active without waiting for the end of its shadow phase.
    pub async fn promote_now(&self, requester: &Requester, id: &str, request: PromoteRule) -> ApiResult<RuleDetail> {
        let resource = format!("detection/rules/{id}");
        authorise_manage(&self.node, requester, &resource).await?;
        let result = self.promote_rule(requester, id, request).await;
        self.node.audit_if_rejected(requester, audit::Action::RulePromote, resource, result).await
    }

    /// Returns the status of all shards and streams of the region. Fails if an audit log cannot be reached.
    pub async fn full_status(&self) -> ApiResult<DetectionStatus> {
        let mut status = self.status_without_streams()?;
        let mut heads = Vec::new();
        for stream in streams::detection_names(&self.node) {
            let head = match streams::audit_group(&stream) {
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
    pub fn status_without_streams(&self) -> ApiResult<DetectionStatus> {
        let loaded = self.rules.borrow().clone();
        let rules_hash = loaded.rules.content_hash();
        let leases = self
            .node
            .home_group()
            .machine
            .leases()
            .map_err(|error| internal_problem("the leased tasks cannot be read", &error))?;
        let shard = |shard: u16| {
            let task = shard::task_name(shard);
            let lease = leases.get(&task);
            Ok(ShardStatus {
                shard,
                node: lease.map(|lease| self.node.node_name(lease.holder)),
                epoch: lease.map(|lease| lease.epoch),
                report: self.shard_status(shard)?.map(|status| to_shard_report(status, rules_hash)),
                streams: Vec::new(),
            })
        };
        Ok(DetectionStatus {
            region: self.node.region.name.clone(),
            node: self.node.local.name.clone(),
            rules: LoadedRules {
                set: rules_hash.to_string(),
                rules: loaded.rules.rules().len() as u64,
                correlations: loaded.rules.correlations().len() as u64,
                is_foretold: loaded.forecast.is_some(),
            },
            shards: (0..self.node.cluster().detection_shards).map(shard).collect::<ApiResult<_>>()?,
            tenants: list_tenants(&loaded.rules).into_iter().map(to_tenant_limits).collect(),
        })
    }

    fn shard_status(&self, shard: u16) -> ApiResult<Option<StoredShardStatus>> {
        shard::load_status(&self.node, shard)
            .map_err(|error| internal_problem("the status of a shard cannot be read", &error))
    }

    async fn stream_status(&self, shard: u16, heads: &[(String, u64)]) -> ApiResult<Vec<StreamStatus>> {
        let positions = shard::load_positions(&self.node, shard)
            .map_err(|error| internal_problem("the position of a shard cannot be read", &error))?;
        let now_ms = self.node.world.clock.wall_ms();
        let mut statuses = Vec::with_capacity(heads.len());
        for (stream, head) in heads {
            let next = positions.get(stream).copied().unwrap_or(0);
            let behind = head.saturating_sub(next);
            let mut behind_ms = None;
            // Read the stream only if there are unread events.
            if behind > 0 {
                let unread = streams::fetch_batch(&self.node, None, stream, (next, false), next + 1)
                    .await
                    .map_err(read_problem)?;
                behind_ms = unread.oldest_ms().map(|since_ms| now_ms.saturating_sub(since_ms));
            }
            statuses.push(StreamStatus { stream: stream.clone(), next, head: *head, behind, behind_ms });
        }
        Ok(statuses)
    }

    /// Returns the last reported status of each shard.
    pub(super) fn shard_statuses(&self) -> ApiResult<Vec<Option<StoredShardStatus>>> {
        (0..self.node.cluster().detection_shards).map(|shard| self.shard_status(shard)).collect()
    }
}

/// Converts a shard's status for the API. `loaded_hash` is the identity of this node's rules.
fn to_shard_report(status: StoredShardStatus, loaded_hash: SemanticHash) -> ShardReport {
    let hash = |set: Option<SemanticHash>| set.map(|set| set.to_string()).unwrap_or_default();
    let texts = |rules: Vec<Arc<str>>| rules.iter().map(ToString::to_string).collect();
    let is_loss = |(name, count): &(&String, &u64)| **count > 0 && LOSS_COUNTERS.contains(&name.as_str());
    let losses = status.counts.iter().filter(is_loss).map(|(name, count)| (name.clone(), *count)).collect();
    let to_rule_view = |(rule, alerts, allowed): (Arc<str>, u64, Option<u64>)| RolloutRuleView {
        rule: rule.to_string(),
        alerts,
        allowed,
    };
    ShardReport {
        at_ms: status.at_ms,
        has_same_rules: status.loaded_hash == Some(loaded_hash),
        set: hash(status.active),
        rules: status.rules,
        correlations: status.correlations,
        phase: status.phase,
        trial: status.rollout.map(|rollout| RolloutView {
            set: hash(rollout.set),
            since_ms: rollout.since_ms,
            events: rollout.events,
            is_foretold: rollout.has_forecast,
            new: rollout.rule_count,
            rules: rollout.top_rules.into_iter().map(to_rule_view).collect(),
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

fn to_tenant_limits(tenant_rules: TenantRules) -> TenantLimits {
    TenantLimits {
        tenant: tenant_rules.tenant.map(|tenant| tenant.to_string()),
        rules: tenant_rules.rules as u64,
        own: tenant_rules.own_rules as u64,
        rules_max: tenant_rules.rules_max as u64,
        alerts_per_rule_hour: tenant_rules.alerts_per_rule_hour,
        alerts_show_text: tenant_rules.shows_text,
        disabled: tenant_rules.disabled.iter().map(ToString::to_string).collect(),
    }
}
