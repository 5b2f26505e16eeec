//! Requests on single rules: list, describe with rollout status and shadow alerts, and promote.
//!
//! The phase of a rule comes from the statuses that the shards store; their `loaded_hash` identifies the rules that
//! they have loaded.

use super::Detection;
use super::examples::ShadowExample;
use super::rollout::rule_group::Promotion;
use super::shard::{self, PROMOTION_PREFIX};
use super::status::{RULES_LISTED_MAX, RolloutStatus, StoredShardStatus};
use crate::incidents::api_enums::to_api_severity;
use crate::incidents::summaries::name_if_distinct;
use crate::list::paginate;
use crate::rules::snapshot::RuleSnapshot;
use crate::types::{
    BaseRuleView, EntityEventCount, PromoteRule, RuleDetail, RuleException, RuleExceptionList, RuleFilter, RuleList,
    RuleRolloutProgress, RuleView, ShadowAlertView,
};
use api::ApiResult;
use api::problem::Problem;
use api::types::{PageBounds, Requester};
use detection::alert::fields_for_kind;
use detection::report::{ListedRule, list_rules};
use detection::sigma::{Audience, FilterTarget, Rule, RuleHeader, SigmaFilter};
use detection::{EntityKind, SemanticHash};
use machine::command::WriteCondition;
use machine::control::platform;
use machine::draft::AuditDraft;
use replica::problems::internal_problem;
use std::borrow::Cow;
use std::sync::Arc;

/// The kinds of entities that an exception can be for.
const EXCEPTION_ENTITY_KINDS: [(&str, EntityKind); 4] = [
    ("user", EntityKind::User),
    ("address", EntityKind::Address),
    ("host", EntityKind::Host),
    ("badge", EntityKind::Badge),
];

impl Detection {
    /// Lists all rules, or those that apply to `tenant`.
    pub fn rule_list(&self, tenant: Option<&str>, filter: &RuleFilter) -> ApiResult<RuleList> {
        let loaded = self.rules.borrow().clone();
        build_rule_list(&loaded, &self.shard_statuses()?, tenant, filter)
    }

    /// Lists the filters of the platform and of all tenants.
    pub(super) fn exception_list(&self, page: &PageBounds) -> ApiResult<RuleExceptionList> {
        let loaded = self.rules.borrow().clone();
        let (filters, next) = paginate(loaded.rules.filters().iter().collect(), page)?;
        Ok(RuleExceptionList { exceptions: filters.into_iter().map(exception_view).collect(), next })
    }

    /// Describes a rule that this node has loaded, by its id or name. A tenant can see the rules that apply to it, and
    /// the platform's rules whose alerts are shared with tenants.
    pub(super) fn rule_detail(&self, tenant: Option<&str>, id: &str) -> ApiResult<RuleDetail> {
        let loaded = self.rules.borrow().clone();
        let tenant_rules = tenant.map(|tenant| loaded.rules.for_tenant(tenant));
        let tenant_rules =
            tenant_rules.filter(|tenant_rules| find_rule(&list_rules(tenant_rules, tenant), id).is_some());
        let rules = tenant_rules.as_ref().unwrap_or(&*loaded.rules);
        let listed_rules = list_rules(rules, tenant.filter(|_| tenant_rules.is_some()));
        let is_shared = |header: &RuleHeader| header.audience == Audience::Platform && header.reference.is_shared();
        let listed = find_rule(&listed_rules, id)
            .filter(|listed| tenant.is_none() || tenant_rules.is_some() || is_shared(listed.header));
        let listed = listed.ok_or(Problem::not_found("rule"))?;
        let header = listed.header;
        let source = loaded.source.as_ref();
        // Would-be alerts may name several tenants, so that only the platform sees them.
        let would_raise = if tenant.is_none() { self.shadow_examples(&header.reference.id)? } else { Vec::new() };
        let base_rules = rules.base_rules(&header.reference.id);
        let shares_events = |other: &&Arc<str>| {
            **other != header.reference.id
                && rules.base_rules(other).iter().any(|rule| base_rules.iter().any(|base| std::ptr::eq(*base, *rule)))
        };
        let others = if tenant.is_none() { rules.alerting_ids() } else { Default::default() };
        let name = |id: &Arc<str>| rules.header(id).and_then(|other| other.name.as_ref()).unwrap_or(id).to_string();
        let stored = loaded.stored.as_ref().filter(|_| tenant.is_none());
        let pack_folder =
            stored.and_then(|stored| std::path::Path::new(&*header.file).strip_prefix(&stored.folder).ok()?.parent());
        Ok(RuleDetail {
            shares_events_with: others.iter().filter(shares_events).map(name).collect(),
            pack_folder: pack_folder.map(|folder| folder.display().to_string()),
            rule: rule_view(listed, loaded.rules.content_hash(), &self.shard_statuses()?),
            description: header.description.as_deref().map(str::to_owned),
            runbook: header.runbook.as_deref().map(str::to_owned),
            runbook_text: source.and_then(|source| source.runbook(header)),
            made_of: base_rules.into_iter().map(base_rule_view).collect(),
            would_raise,
            entity_fields: EXCEPTION_ENTITY_KINDS
                .into_iter()
                .map(|(name, kind)| (name.to_owned(), fields_for_kind(kind).map(str::to_owned).collect()))
                .collect(),
        })
    }

    fn shadow_examples(&self, rule: &str) -> ApiResult<Vec<ShadowAlertView>> {
        let view = |example: &ShadowExample| ShadowAlertView {
            first_ms: example.first_ms,
            last_ms: example.last_ms,
            events: example.events,
            concerned: example
                .entities
                .iter()
                .map(|(entity, events)| EntityEventCount { entity: entity.clone(), events: *events })
                .collect(),
        };
        for shard in 0..self.node.cluster().detection_shards {
            let read_error = |error| internal_problem("the alerts of rules in shadow cannot be read", &error);
            if let Some(examples) = shard::load_examples(&self.node, shard).map_err(read_error)?.get(rule) {
                return Ok(examples.iter().map(view).collect());
            }
        }
        Ok(Vec::new())
    }

    /// Stores a request to promote a rule. The shards poll for such requests.
    pub(super) async fn promote_rule(
        &self,
        requester: &Requester,
        id: &str,
        request: PromoteRule,
    ) -> ApiResult<RuleDetail> {
        let loaded = self.rules.borrow().clone();
        let reference = {
            let listed_rules = list_rules(&loaded.rules, None);
            find_rule(&listed_rules, id).ok_or(Problem::not_found("rule"))?.header.reference.clone()
        };
        let rejected = self.shard_statuses()?.into_iter().flatten().filter_map(|status| status.rejected);
        if let Some(rejected) = rejected.into_iter().find(|rejected| rejected.rules.contains(&reference.id)) {
            let message = format!("the rule's rollout failed, and is not retried until it changes: {}", rejected.why);
            return Err(Problem::conflict(message));
        }
        let promotion = Promotion {
            rule: reference.id.clone(),
            semantic_hash: reference.semantic_hash,
            at_ms: self.node.world.clock.wall_ms(),
            by: requester.session.account().login.as_str().to_owned(),
            why: request.why,
        };
        // There is one record for each rule, so that a new request replaces the previous one.
        let key = format!("{PROMOTION_PREFIX}{}", &blake3::hash(reference.id.as_bytes()).to_hex()[..32]);
        let resource = Some(format!("detection/rules/{}", reference.id));
        let draft = AuditDraft { resource, ..self.node.caller_draft(requester, audit::Action::RulePromote) };
        self.node.store_json(platform::POLICIES, key, WriteCondition::Always, &promotion, draft).await?;
        self.rule_detail(None, &reference.id)
    }
}

fn build_rule_list(
    loaded: &RuleSnapshot,
    statuses: &[Option<StoredShardStatus>],
    tenant: Option<&str>,
    filter: &RuleFilter,
) -> ApiResult<RuleList> {
    let rules_hash = loaded.rules.content_hash();
    let rules = tenant.map_or(Cow::Borrowed(&*loaded.rules), |tenant| Cow::Owned(loaded.rules.for_tenant(tenant)));
    let listed_rules = list_rules(&rules, tenant);
    let total = listed_rules.len() as u64;
    let (page, next) = paginate(listed_rules, &filter.page)?;
    let view = |listed: ListedRule<'_>| rule_view(&listed, rules_hash, statuses);
    Ok(RuleList { rules: page.into_iter().map(view).collect(), total, next })
}

fn rule_view(listed: &ListedRule<'_>, loaded_hash: SemanticHash, statuses: &[Option<StoredShardStatus>]) -> RuleView {
    let reference = &listed.header.reference;
    let (audience, tenant) = match &listed.header.audience {
        Audience::Platform => ("platform", None),
        Audience::Tenants => ("tenants", None),
        Audience::Tenant(tenant) => ("tenant", Some(tenant.to_string())),
    };
    RuleView {
        id: reference.id.to_string(),
        name: name_if_distinct(&listed.header.name, &reference.id),
        title: reference.title.to_string(),
        level: to_api_severity(listed.header.severity),
        kind: listed.kind.into(),
        tags: reference.tags.iter().map(ToString::to_string).collect(),
        audience: audience.into(),
        tenant,
        alerts: listed.raises_alerts,
        shadow: listed.header.is_shadow,
        semantic_hash: reference.semantic_hash.to_string(),
        status: status_text(listed, loaded_hash, statuses),
        trial: rollout_view(&reference.id, statuses),
    }
}

fn exception_view((filter, narrowed): &(SigmaFilter, usize)) -> RuleException {
    let header = &filter.header;
    RuleException {
        title: header.reference.title.to_string(),
        description: header.description.as_deref().map(str::to_owned),
        file: header.file.to_string(),
        line: header.line,
        rules: match &filter.target {
            FilterTarget::All => None,
            FilterTarget::Rules(names) => Some(names.clone()),
        },
        narrowed: *narrowed as u64,
    }
}

fn status_text(listed: &ListedRule<'_>, loaded_hash: SemanticHash, statuses: &[Option<StoredShardStatus>]) -> String {
    let id = &listed.header.reference.id;
    let has_loaded = |status: &Option<StoredShardStatus>| {
        status.as_ref().is_some_and(|status| status.loaded_hash == Some(loaded_hash))
    };
    if !statuses.iter().all(has_loaded) {
        return "not known to all shards yet".into();
    }
    let reports = || statuses.iter().flatten();
    let rejected = reports().filter_map(|status| status.rejected.as_ref()).find(|rejected| rejected.rules.contains(id));
    if let Some(rejected) = rejected {
        return format!("rejected: {}", rejected.why);
    }
    match rollout_view(id, statuses).as_ref().map(|rollout| rollout.phase.as_str()) {
        Some("shadow") => return "on trial in shadow".into(),
        Some(_) => return "in charge, and watched".into(),
        None => {}
    }
    // A status lists only some rules, so a rule that is missing there may be in rollout nevertheless.
    let is_truncated = |status: &StoredShardStatus| {
        let is_rollout_truncated =
            status.rollout.as_ref().is_some_and(|rollout| rollout.rule_count > rollout.top_rules.len() as u64);
        is_rollout_truncated
            || status.rejected.as_ref().is_some_and(|rejected| rejected.rules.len() >= RULES_LISTED_MAX)
    };
    match (listed.header.is_shadow, reports().any(is_truncated)) {
        (true, _) => "in shadow: it counts what it would raise".into(),
        (false, true) => "in charge, or on trial with many others".into(),
        (false, false) => "in charge".into(),
    }
}

/// Returns the progress of a rule's rollout.
fn rollout_view(id: &str, statuses: &[Option<StoredShardStatus>]) -> Option<RuleRolloutProgress> {
    let view_from = |status: &StoredShardStatus| {
        let rollout: &RolloutStatus = status.rollout.as_ref()?;
        let (_, alerts, allowed) = rollout.top_rules.iter().find(|(rule, ..)| **rule == *id)?;
        let rule_phase = rollout.phases.get(id);
        Some(RuleRolloutProgress {
            phase: rule_phase.map_or(&status.phase, |rule_phase| &rule_phase.phase).clone(),
            since_ms: rule_phase.map_or(rollout.since_ms, |rule_phase| rule_phase.since_ms),
            until_ms: rule_phase.map_or(rollout.since_ms, |rule_phase| rule_phase.until_ms),
            alerts: *alerts,
            allowed: *allowed,
        })
    };
    statuses.iter().flatten().find_map(view_from)
}

fn base_rule_view(rule: &Rule) -> BaseRuleView {
    let text = |part: &Option<Arc<str>>| part.as_deref().map(str::to_owned);
    let header = &rule.header;
    BaseRuleView {
        rule: header.name.as_ref().unwrap_or(&header.reference.id).to_string(),
        product: text(&rule.source.product),
        category: text(&rule.source.category),
        service: text(&rule.source.service),
    }
}

/// Finds a rule by its id, or else by its name.
fn find_rule<'a, 'b>(listed_rules: &'a [ListedRule<'b>], id: &str) -> Option<&'a ListedRule<'b>> {
    let by_name = || listed_rules.iter().find(|listed| listed.header.name.as_deref() == Some(id));
    listed_rules.iter().find(|listed| &*listed.header.reference.id == id).or_else(by_name)
}
