//! Mutes of notifications. There is one record for each entity or rule, and a later mute replaces it.

use super::Incidents;
use super::escalation::policy::active_mutes;
use crate::list::resource;
use crate::permission::{authorise_manage, authorise_read};
use crate::types::{MuteList, MuteView, NewMute};
use api::ApiResult;
use api::problem::Problem;
use api::types::Requester;
use detection::entity;
use incidents::IncidentEngine;
use incidents::mute::{MUTES_MAX, Mute, MuteError, MuteSubject, VERSION, seen_entities};
use machine::command::WriteCondition;
use machine::control::platform;
use machine::draft::AuditDraft;
use std::sync::Arc;

/// The prefix of the rule ids that the detector itself uses for alerts.
const BUILT_IN_PREFIX: &str = "holdfast-";

impl Incidents {
    /// Lists the entities and rules whose notifications are muted.
    pub async fn list_mutes(&self, requester: &Requester) -> ApiResult<MuteList> {
        authorise_read(&self.node, requester, "mutes").await?;
        let mut mutes = active_mutes(&self.node)?;
        mutes.sort_by_key(|mute| (mute.until_ms, mute.id()));
        Ok(MuteList { mutes: mutes.iter().map(mute_view).collect() })
    }

    /// Mutes notifications about an entity or a rule. A later mute of the same entity or rule replaces it.
    pub async fn mute(&self, requester: &Requester, request: NewMute) -> ApiResult<MuteView> {
        authorise_manage(&self.node, requester, "mutes").await?;
        let result = self.create_mute(requester, request).await;
        self.node.audit_if_rejected(requester, audit::Action::IncidentMute, "mutes".to_owned(), result).await
    }

    /// Ends a mute by storing it as expired.
    pub async fn unmute(&self, requester: &Requester, id: &str) -> ApiResult<()> {
        authorise_manage(&self.node, requester, &resource("mutes", id)).await?;
        let mutes = active_mutes(&self.node)?;
        let mute = mutes.into_iter().find(|mute| mute.id().to_string() == id).ok_or(Problem::not_found("mute"))?;
        let expired = Mute { until_ms: 0, by: requester.session.account().login.as_str().into(), ..mute };
        self.store_mute(requester, audit::Action::IncidentUnmute, &expired).await
    }

    async fn create_mute(&self, requester: &Requester, request: NewMute) -> ApiResult<MuteView> {
        if let Some(name) = &request.tenant
            && self.node.control().tenant(name).is_none()
        {
            return Err(Problem::invalid("tenant", "there is no such tenant"));
        }
        let subject = self.mute_subject(&request).await?;
        let mute = Mute {
            version: VERSION,
            seen: self.cache.read(|engine| seen_entities(&subject, engine.iter())).await?,
            subject,
            tenant: request.tenant.map(Into::into),
            until_ms: request.until_ms,
            by: requester.session.account().login.as_str().into(),
            reason: request.why.into(),
        };
        mute.validate(self.node.world.clock.wall_ms()).map_err(|error| match error {
            MuteError::TimeOutOfRange => Problem::invalid("until_ms", error.to_string()),
            MuteError::ReasonRequired => Problem::invalid("why", error.to_string()),
            MuteError::RuleRequired => Problem::invalid("rule", error.to_string()),
        })?;
        if active_mutes(&self.node)?.len() >= MUTES_MAX {
            return Err(Problem::conflict(format!("{MUTES_MAX} entities and rules are muted already")));
        }
        self.store_mute(requester, audit::Action::IncidentMute, &mute).await?;
        Ok(mute_view(&mute))
    }

    async fn store_mute(&self, requester: &Requester, action: audit::Action, mute: &Mute) -> ApiResult<()> {
        let id = mute.id().to_string();
        let draft = AuditDraft { resource: Some(format!("mutes/{id}")), ..self.node.caller_draft(requester, action) };
        self.node.store_json(platform::MUTES, id, WriteCondition::Always, mute, draft).await
    }

    async fn mute_subject(&self, request: &NewMute) -> ApiResult<MuteSubject> {
        match (&request.entity, &request.rule) {
            (Some(text), None) => {
                let entity = text.split_once(':').and_then(|(kind, name)| entity::parse(kind, name));
                entity
                    .map(MuteSubject::Entity)
                    .ok_or_else(|| Problem::invalid("entity", "kind and name, such as user:ann"))
            }
            (None, Some(rule)) => self.resolve_rule(rule).await.map(MuteSubject::Rule),
            _ => Err(Problem::invalid("entity", "specify either entity or rule")),
        }
    }

    /// Returns the id of a rule by its id or name. Also accepts rules that are no longer loaded but raised an alert.
    async fn resolve_rule(&self, name: &str) -> ApiResult<Arc<str>> {
        let rules = Arc::clone(&self.rules.borrow().rules);
        if let Some(header) = rules.header(name) {
            return Ok(header.reference.id.clone());
        }
        let has_raised = |engine: &IncidentEngine| {
            engine.iter().flat_map(|incident| incident.alerts.values()).any(|alert| *alert.rule == *name)
        };
        if name.starts_with(BUILT_IN_PREFIX) || self.cache.read(has_raised).await? {
            return Ok(name.into());
        }
        Err(Problem::invalid("rule", "no rule has this id or name, and no alert came from one"))
    }
}

fn mute_view(mute: &Mute) -> MuteView {
    let (entity, rule) = match &mute.subject {
        MuteSubject::Entity(entity) => (Some(entity::qualified_name(entity)), None),
        MuteSubject::Rule(rule) => (None, Some(rule.to_string())),
    };
    MuteView {
        id: mute.id().to_string(),
        entity,
        rule,
        tenant: mute.tenant.as_ref().map(ToString::to_string),
        until_ms: mute.until_ms,
        by: mute.by.to_string(),
        why: mute.reason.to_string(),
    }
}
