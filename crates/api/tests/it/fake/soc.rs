//! The security operations of the fake core.

use super::views::*;
use super::{Fake, NOW_MS};
use api::types::*;
use api::{Answer, Problem};
use identity::Session;

#[async_trait::async_trait]
impl api::core::Detection for Fake {
    async fn detection(&self, _: &Caller, _: &Session) -> Answer<DetectionStatus> {
        self.trip()?;
        Ok(detection())
    }
    async fn rules(&self, _: &Caller, _: &Session, filter: &RuleFilter) -> Answer<RuleList> {
        self.trip()?;
        let place: usize = filter.page.after.as_deref().map_or(0, |after| after.parse().unwrap());
        let end = (place + filter.page.limit).min(3);
        let next = (end < 3).then(|| end.to_string());
        Ok(RuleList { rules: (place..end).map(rule).collect(), total: 3, next })
    }
    async fn rule(&self, _: &Caller, _: &Session, id: &str) -> Answer<RuleDetail> {
        self.trip()?;
        (0..3).map(rule).find(|rule| rule.id == id).map(rule_detail).ok_or(Problem::not_found("rule"))
    }
    async fn charge_rule(&self, caller: &Caller, session: &Session, id: &str, _: ChargeRule) -> Answer<RuleDetail> {
        self.rule(caller, session, id).await
    }
}

#[async_trait::async_trait]
impl api::core::Alerts for Fake {
    async fn explain_event(&self, _: &Caller, _: &Session, _: &str, _: &str) -> Answer<EventExplanation> {
        self.trip().map(|()| EventExplanation { raw: "{}".into(), matches: vec![] })
    }
    async fn alerts(&self, _: &Caller, _: &Session, filter: &AlertFilter) -> Answer<AlertList> {
        self.trip()?;
        let next = filter.page.after.is_none().then(|| "1-a1".to_owned());
        Ok(AlertList { alerts: vec![alert()], next })
    }
    async fn alert(&self, _: &Caller, _: &Session, id: &str) -> Answer<AlertDetail> {
        self.trip()?;
        if id == "a1" { Ok(alert_detail()) } else { Err(Problem::not_found("alert")) }
    }
}

#[async_trait::async_trait]
impl api::core::Incidents for Fake {
    async fn incidents_revision(&self, _: &Caller, _: &Session) -> Answer<IncidentsRevision> {
        self.trip().map(|()| IncidentsRevision { revision: "1".into() })
    }
    async fn incidents(&self, _: &Caller, _: &Session, _: &IncidentFilter) -> Answer<IncidentList> {
        self.trip()?;
        Ok(IncidentList { incidents: vec![summary("i1")], total: 1, next: None })
    }
    async fn incident(&self, _: &Caller, _: &Session, id: &str) -> Answer<IncidentView> {
        self.trip()?;
        Ok(incident(id))
    }
    async fn incident_timeline(&self, _: &Caller, _: &Session, id: &str) -> Answer<Timeline> {
        self.trip()?;
        let act = Moment::Act { time_ms: 4, incident: id.into(), note: note("opened", "a1".into()) };
        Ok(Timeline { moments: vec![act], left_out: 0 })
    }
    async fn act_on_incident(
        &self,
        caller: &Caller,
        session: &Session,
        id: &str,
        action: IncidentAction,
        precondition: Precondition,
    ) -> Answer<IncidentView> {
        let mut view = self.incident(caller, session, id).await?;
        if matches!(precondition, Precondition::Matches(tags) if !tags.contains(&view.etag)) {
            return Err(Problem::PreconditionFailed { operation: None });
        }
        let (act, text) = match action {
            IncidentAction::Acknowledge => ("acknowledged", String::new()),
            IncidentAction::Assign(assign) => ("assigned", assign.assignee),
            IncidentAction::Comment(comment) => ("commented", comment.text),
            IncidentAction::Close(close) => ("closed", close.cause.unwrap_or_default()),
            other => ("other", format!("{other:?}")),
        };
        view.history.push(note(act, text));
        Ok(view)
    }
}

#[async_trait::async_trait]
impl api::core::Mutes for Fake {
    async fn mutes(&self, _: &Caller, _: &Session) -> Answer<MuteList> {
        self.trip()?;
        Ok(MuteList { mutes: vec![] })
    }
    async fn mute(&self, _: &Caller, _: &Session, request: NewMute) -> Answer<MuteView> {
        self.trip()?;
        let NewMute { entity, rule, tenant, until_ms, why } = request;
        Ok(MuteView { id: "m1".into(), entity, rule, tenant, until_ms, by: "alice".into(), why })
    }
    async fn unmute(&self, _: &Caller, _: &Session, _: &str) -> Answer<()> {
        self.trip()
    }
}

#[async_trait::async_trait]
impl api::core::Notices for Fake {
    async fn refused_notices(&self, _: &Caller, _: &Session, _: &RefusedFilter) -> Answer<RefusedList> {
        self.trip()?;
        Ok(RefusedList { notices: vec![], total: 0, waiting: vec![], next: None })
    }
    async fn replay_notices(&self, _: &Caller, _: &Session, chosen: ChosenNotices) -> Answer<NoticesDone> {
        self.trip()?;
        Ok(NoticesDone { count: chosen.keys.map_or(7, |keys| keys.len() as u64) })
    }
    async fn drop_notices(&self, _: &Caller, _: &Session, chosen: ChosenNotices) -> Answer<NoticesDone> {
        self.trip()?;
        Ok(NoticesDone { count: chosen.keys.map_or(7, |keys| keys.len() as u64) })
    }
}

#[async_trait::async_trait]
impl api::core::Escalation for Fake {
    async fn escalation_policy(&self, _: &Caller, _: &Session) -> Answer<PolicyView> {
        self.trip()?;
        Ok(policy(1, "version = 1"))
    }
    async fn apply_escalation_policy(
        &self,
        _: &Caller,
        _: &Session,
        request: ApplyPolicy,
        precondition: Precondition,
    ) -> Answer<PolicyView> {
        self.trip()?;
        match precondition {
            Precondition::Matches(tags) if tags.contains(&policy(1, "").etag) => Ok(policy(2, &request.text)),
            Precondition::Unstated => Err(Problem::PreconditionRequired),
            _ => Err(Problem::PreconditionFailed { operation: None }),
        }
    }
    async fn on_call(&self, _: &Caller, _: &Session, at_ms: Option<u64>) -> Answer<OnCallList> {
        self.trip()?;
        Ok(OnCallList { at_ms: at_ms.unwrap_or(NOW_MS), schedules: vec![] })
    }
    async fn escalations(&self, _: &Caller, _: &Session) -> Answer<EscalationList> {
        self.trip()?;
        Ok(EscalationList { escalations: vec![] })
    }
}

#[async_trait::async_trait]
impl api::core::Tickets for Fake {
    async fn tickets(&self, _: &Caller, _: &Session, _: &TicketFilter) -> Answer<TicketList> {
        self.trip()?;
        Ok(TicketList { tickets: vec![], next: None })
    }
    async fn ticket(&self, _: &Caller, _: &Session, id: &str) -> Answer<TicketView> {
        self.trip()?;
        Ok(ticket(id))
    }
    async fn open_ticket(&self, _: &Caller, _: &Session, _: NewTicket) -> Answer<TicketView> {
        self.trip()?;
        Ok(ticket("t1"))
    }
    async fn change_ticket(
        &self,
        _: &Caller,
        _: &Session,
        id: &str,
        request: ChangeTicket,
        _: Precondition,
    ) -> Answer<TicketView> {
        self.trip()?;
        let state = request.state.unwrap_or(TicketState::Open);
        Ok(TicketView { state, ..ticket(id) })
    }
}
