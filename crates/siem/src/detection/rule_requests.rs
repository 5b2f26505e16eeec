//! Requests on single rules: list, describe with rollout status and shadow alerts, and promote.
//!
//! The phase of a rule comes from the statuses that the shards store; their `loaded_hash` identifies the rules that
//! they have loaded.

use super::Detection;
use super::examples::Example;
use super::rollout::part::Promotion;
use super::shard::{self, PROMOTION_PREFIX};
use super::status::{InRollout, RULES_LISTED_MAX, Status};
use crate::incidents::about::other_name;
use crate::incidents::kinds::severity;
use crate::list::paged;
use crate::rules::snapshot::RuleSnapshot;
use crate::types::{
    ChargeRule, Concerned, RuleDetail, RuleException, RuleExceptionList, RuleFilter, RuleList, RuleSource, RuleTrial,
    RuleView, WouldRaise,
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
const EXCEPTED: [(&str, EntityKind); 4] = [
    ("user", EntityKind::User),
    ("address", EntityKind::Address),
    ("host", EntityKind::Host),
    ("badge", EntityKind::Badge),
];

impl Detection {
    /// Lists all rules, or those that apply to `tenant`.
    pub fn rules_listed(&self, tenant: Option<&str>, filter: &RuleFilter) -> ApiResult<RuleList> {
        let loaded = self.rules.borrow().clone();
        list(&loaded, &self.shard_statuses()?, tenant, filter)
    }

    /// Lists the filters of the platform and of all tenants.
    pub(super) fn exceptions_listed(&self, page: &PageBounds) -> ApiResult<RuleExceptionList> {
        let loaded = self.rules.borrow().clone();
        let (filters, next) = paged(loaded.rules.filters().iter().collect(), page)?;
        Ok(RuleExceptionList { exceptions: filters.into_iter().map(exception_view).collect(), next })
    }

    /// Describes a rule that this node has loaded, by its id or name. A tenant gets those that apply to it, and those
    /// of the platform that share their alerts.
    pub(super) fn rule_detail(&self, tenant: Option<&str>, id: &str) -> ApiResult<RuleDetail> {
        let loaded = self.rules.borrow().clone();
        let own = tenant.map(|tenant| loaded.rules.for_tenant(tenant));
        let own = own.filter(|own| find(&list_rules(own, tenant), id).is_some());
        let rules = own.as_ref().unwrap_or(&*loaded.rules);
        let all = list_rules(rules, tenant.filter(|_| own.is_some()));
        let is_shared = |header: &RuleHeader| header.audience == Audience::Platform && header.reference.is_shared();
        let one = find(&all, id).filter(|one| tenant.is_none() || own.is_some() || is_shared(one.header));
        let one = one.ok_or(Problem::not_found("rule"))?;
        let header = one.header;
        let source = loaded.source.as_ref();
        // Would-be alerts may name several tenants, so that only the platform sees them.
        let would_raise = if tenant.is_none() { self.would_raise(&header.reference.id)? } else { Vec::new() };
        let base_rules = rules.base_rules(&header.reference.id);
        let shares = |other: &&Arc<str>| {
            **other != header.reference.id
                && rules.base_rules(other).iter().any(|rule| base_rules.iter().any(|base| std::ptr::eq(*base, *rule)))
        };
        let others = if tenant.is_none() { rules.alerting_ids() } else { Default::default() };
        let name = |id: &Arc<str>| rules.header(id).and_then(|other| other.name.as_ref()).unwrap_or(id).to_string();
        let stored = loaded.stored.as_ref().filter(|_| tenant.is_none());
        let pack_folder =
            stored.and_then(|stored| std::path::Path::new(&*header.file).strip_prefix(&stored.folder).ok()?.parent());
        Ok(RuleDetail {
            shares_events_with: others.iter().filter(shares).map(name).collect(),
            pack_folder: pack_folder.map(|folder| folder.display().to_string()),
            rule: rule_view(one, loaded.rules.content_hash(), &self.shard_statuses()?),
            description: header.description.as_deref().map(str::to_owned),
            runbook: header.runbook.as_deref().map(str::to_owned),
            runbook_text: source.and_then(|source| source.runbook(header)),
            made_of: base_rules.into_iter().map(made_of).collect(),
            would_raise,
            entity_fields: EXCEPTED
                .into_iter()
                .map(|(name, kind)| (name.to_owned(), fields_for_kind(kind).map(str::to_owned).collect()))
                .collect(),
        })
    }

    fn would_raise(&self, rule: &str) -> ApiResult<Vec<WouldRaise>> {
        let view = |one: &Example| WouldRaise {
            first_ms: one.first_ms,
            last_ms: one.last_ms,
            events: one.events,
            concerned: one
                .whom
                .iter()
                .map(|(entity, events)| Concerned { entity: entity.clone(), events: *events })
                .collect(),
        };
        for shard in 0..self.node.cluster().detection_shards {
            let read = |error| internal_problem("the alerts of rules in shadow cannot be read", &error);
            if let Some(found) = shard::would_raise(&self.node, shard).map_err(read)?.get(rule) {
                return Ok(found.iter().map(view).collect());
            }
        }
        Ok(Vec::new())
    }

    /// Stores a request to promote a rule. The shards poll for such requests.
    pub(super) async fn promote_rule(&self, who: &Requester, id: &str, request: ChargeRule) -> ApiResult<RuleDetail> {
        let loaded = self.rules.borrow().clone();
        let reference = {
            let all = list_rules(&loaded.rules, None);
            find(&all, id).ok_or(Problem::not_found("rule"))?.header.reference.clone()
        };
        let rejected = self.shard_statuses()?.into_iter().flatten().filter_map(|status| status.rejected);
        if let Some(rejected) = rejected.into_iter().find(|rejected| rejected.rules.contains(&reference.id)) {
            let why = format!("the rule's rollout failed, and is not retried until it changes: {}", rejected.why);
            return Err(Problem::conflict(why));
        }
        let promotion = Promotion {
            rule: reference.id.clone(),
            meaning: reference.semantic_hash,
            at_ms: self.node.world.clock.wall_ms(),
            by: who.session.account().login.as_str().to_owned(),
            why: request.why,
        };
        // There is one record for each rule, so that a new request replaces the previous one.
        let key = format!("{PROMOTION_PREFIX}{}", &blake3::hash(reference.id.as_bytes()).to_hex()[..32]);
        let resource = Some(format!("detection/rules/{}", reference.id));
        let draft = AuditDraft { resource, ..self.node.caller_draft(who, audit::Action::RulePromote) };
        self.node.store_json(platform::POLICIES, key, WriteCondition::Always, &promotion, draft).await?;
        self.rule_detail(None, &reference.id)
    }
}

fn list(
    loaded: &RuleSnapshot,
    statuses: &[Option<Status>],
    tenant: Option<&str>,
    filter: &RuleFilter,
) -> ApiResult<RuleList> {
    let identity = loaded.rules.content_hash();
    let rules = tenant.map_or(Cow::Borrowed(&*loaded.rules), |tenant| Cow::Owned(loaded.rules.for_tenant(tenant)));
    let all = list_rules(&rules, tenant);
    let total = all.len() as u64;
    let (page, next) = paged(all, &filter.page)?;
    let view = |one: ListedRule<'_>| rule_view(&one, identity, statuses);
    Ok(RuleList { rules: page.into_iter().map(view).collect(), total, next })
}

fn rule_view(one: &ListedRule<'_>, loaded: SemanticHash, statuses: &[Option<Status>]) -> RuleView {
    let reference = &one.header.reference;
    let (audience, tenant) = match &one.header.audience {
        Audience::Platform => ("platform", None),
        Audience::Tenants => ("tenants", None),
        Audience::Tenant(tenant) => ("tenant", Some(tenant.to_string())),
    };
    RuleView {
        id: reference.id.to_string(),
        name: other_name(&one.header.name, &reference.id),
        title: reference.title.to_string(),
        level: severity(one.header.severity),
        kind: one.kind.into(),
        tags: reference.tags.iter().map(ToString::to_string).collect(),
        audience: audience.into(),
        tenant,
        alerts: one.raises_alerts,
        shadow: one.header.is_shadow,
        semantic_hash: reference.semantic_hash.to_string(),
        status: status_text(one, loaded, statuses),
        trial: on_trial(&reference.id, statuses),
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

fn status_text(one: &ListedRule<'_>, loaded: SemanticHash, statuses: &[Option<Status>]) -> String {
    let id = &one.header.reference.id;
    let has_loaded = |status: &Option<Status>| status.as_ref().is_some_and(|status| status.known == Some(loaded));
    if !statuses.iter().all(has_loaded) {
        return "not known to all shards yet".into();
    }
    let reports = || statuses.iter().flatten();
    let rejected = reports().filter_map(|status| status.rejected.as_ref()).find(|rejected| rejected.rules.contains(id));
    if let Some(rejected) = rejected {
        return format!("rejected: {}", rejected.why);
    }
    match on_trial(id, statuses).as_ref().map(|trial| trial.phase.as_str()) {
        Some("shadow") => return "on trial in shadow".into(),
        Some(_) => return "in charge, and watched".into(),
        None => {}
    }
    // A status lists only some rules, so a rule that is missing there may be in rollout nevertheless.
    let is_truncated = |status: &Status| {
        let of_trial = status.trial.as_ref().is_some_and(|trial| trial.new > trial.first.len() as u64);
        of_trial || status.rejected.as_ref().is_some_and(|rejected| rejected.rules.len() >= RULES_LISTED_MAX)
    };
    match (one.header.is_shadow, reports().any(is_truncated)) {
        (true, _) => "in shadow: it counts what it would raise".into(),
        (false, true) => "in charge, or on trial with many others".into(),
        (false, false) => "in charge".into(),
    }
}

/// Returns the progress of a rule's rollout.
fn on_trial(id: &str, statuses: &[Option<Status>]) -> Option<RuleTrial> {
    let of = |status: &Status| {
        let trial: &InRollout = status.trial.as_ref()?;
        let (_, alerts, allowed) = trial.first.iter().find(|(rule, ..)| **rule == *id)?;
        let rule_phase = trial.phases.get(id);
        Some(RuleTrial {
            phase: rule_phase.map_or(&status.phase, |rule_phase| &rule_phase.phase).clone(),
            since_ms: rule_phase.map_or(trial.since_ms, |rule_phase| rule_phase.since_ms),
            until_ms: rule_phase.map_or(trial.since_ms, |rule_phase| rule_phase.until_ms),
            alerts: *alerts,
            allowed: *allowed,
        })
    };
    statuses.iter().flatten().find_map(of)
}

fn made_of(rule: &Rule) -> RuleSource {
    let text = |part: &Option<Arc<str>>| part.as_deref().map(str::to_owned);
    let header = &rule.header;
    RuleSource {
        rule: header.name.as_ref().unwrap_or(&header.reference.id).to_string(),
        product: text(&rule.source.product),
        category: text(&rule.source.category),
        service: text(&rule.source.service),
    }
}

/// Finds a rule by its id, or else by its name.
fn find<'a, 'b>(all: &'a [ListedRule<'b>], id: &str) -> Option<&'a ListedRule<'b>> {
    let by_name = || all.iter().find(|one| one.header.name.as_deref() == Some(id));
    all.iter().find(|one| &*one.header.reference.id == id).or_else(by_name)
}
