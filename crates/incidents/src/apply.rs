//! Applies each kind of change, and checks its preconditions.
//!
//! [`FoldState::apply`] handles the changes that involve alerts or several incidents, `Incident::apply` the others. An
//! error makes the change void: recorded, but without effect. An *alarm* is one round of paging, which lasts until
//! someone acknowledges it.

use crate::alert_summary::AlertSummary;
use crate::breach::{DeadlineKind, ReportingDeadline};
use crate::change::{Change, ChangeKind, ChangeOrder};
use crate::fold::FoldState;
use crate::refusal::IncidentRefusal;
use crate::state::{Acknowledgement, Alarm, AlarmCause, Incident, IncidentMute};
use crate::status::LifecycleStatus;
use crate::{ALERTS_MERGED_MAX, DEADLINES_MAX, MUTE_MAX_MS, NOTIFICATIONS_MAX};
use detection::alert::Severity;
use detection::entity_counts::EntityCounts;
use detection::id::{AlertId, IncidentId};
use std::collections::{BTreeMap, BTreeSet};

impl FoldState {
    /// Applies a change, or returns why it is void.
    pub(super) fn apply(&mut self, order: &ChangeOrder, change: &Change) -> Result<(), IncidentRefusal> {
        if let ChangeKind::Opened { alert, tenant, summary } = &change.kind {
            return self.open(order, change.incident, *alert, tenant, summary);
        }
        let id = self.survivor(change.incident).ok_or(IncidentRefusal::Unknown)?;
        // The split that would have created this incident is void, so its alerts are back in the original. A verdict on
        // them must not apply to the original's other alerts.
        if !self.incidents.contains_key(&change.incident) && change.kind.is_verdict() {
            return Err(IncidentRefusal::Undone);
        }
        match &change.kind {
            ChangeKind::AlertJoined { alert, summary, is_unseen, .. } => {
                if self.incident_by_alert.contains_key(alert) {
                    return Err(IncidentRefusal::NoEffect);
                }
                self.incident_by_alert.insert(*alert, id);
                self.get_mut(id)?.add_alert(order, *alert, summary);
                self.get_mut(id)?.page_again_if(*is_unseen, order);
                Ok(())
            }
            ChangeKind::AlertSuperseded { old, by } => {
                let id = self.incident_by_alert.get(old).copied().ok_or(IncidentRefusal::Unknown)?;
                self.get_mut(id)?.superseded.insert(*old, *by);
                Ok(())
            }
            ChangeKind::AlertExtended { alert, count, last_ms, entities, is_unseen } => {
                let id = self.incident_by_alert.get(alert).copied().ok_or(IncidentRefusal::Unknown)?;
                self.get_mut(id)?.extend_alert(order, *alert, (*count, *last_ms), entities)?;
                self.get_mut(id)?.page_again_if(*is_unseen, order);
                Ok(())
            }
            ChangeKind::Merged { from } => self.merge(order, id, *from),
            ChangeKind::Split { alerts, into } => self.split(order, id, alerts, *into),
            _ => self.get_mut(id)?.apply(order, change),
        }
    }

    fn get_mut(&mut self, id: IncidentId) -> Result<&mut Incident, IncidentRefusal> {
        self.incidents.get_mut(&id).ok_or(IncidentRefusal::Unknown)
    }

    fn open(
        &mut self,
        order: &ChangeOrder,
        id: IncidentId,
        alert: AlertId,
        tenant: &str,
        summary: &AlertSummary,
    ) -> Result<(), IncidentRefusal> {
        if self.incidents.contains_key(&id) {
            return Err(IncidentRefusal::NoEffect);
        }
        let mut incident = Incident::new(id, tenant, order, summary);
        // If another region concurrently joined the alert to another incident, this one is merged into that one.
        incident.merged_into = self.incident_by_alert.get(&alert).copied();
        if incident.merged_into.is_none() {
            self.incident_by_alert.insert(alert, id);
            incident.alerts.insert(alert, summary.clone());
        }
        self.incidents.insert(id, incident);
        Ok(())
    }

    fn merge(&mut self, order: &ChangeOrder, id: IncidentId, from: IncidentId) -> Result<(), IncidentRefusal> {
        let from = self.survivor(from).ok_or(IncidentRefusal::Unknown)?;
        if from == id {
            return Err(IncidentRefusal::NoEffect);
        }
        let target = self.incidents.get(&id).ok_or(IncidentRefusal::Unknown)?;
        let source = &self.incidents[&from];
        if target.status == LifecycleStatus::Closed {
            return Err(IncidentRefusal::Closed);
        }
        if target.tenant != source.tenant {
            return Err(IncidentRefusal::OtherTenant);
        }
        let deadlines = target.deadlines.len() + source.deadlines.len();
        if target.alerts.len() + source.alerts.len() > ALERTS_MERGED_MAX || deadlines > DEADLINES_MAX {
            return Err(IncidentRefusal::TooLarge);
        }
        let source = self.get_mut(from)?;
        source.merged_into = Some(id);
        let alerts = std::mem::take(&mut source.alerts);
        let superseded = std::mem::take(&mut source.superseded);
        let deadlines = std::mem::take(&mut source.deadlines);
        for alert in alerts.keys() {
            self.incident_by_alert.insert(*alert, id);
        }
        // Superseded alerts are no longer listed, but later changes may still refer to them.
        for alert in superseded.keys() {
            self.incident_by_alert.insert(*alert, id);
        }
        let incident = self.get_mut(id)?;
        incident.absorbed.insert(from);
        incident.superseded.extend(superseded);
        for deadline in deadlines {
            // The limit was checked above. If the same deadline exists here, it takes the earlier times.
            let _ = incident.add_deadline(deadline);
        }
        for (alert, summary) in alerts {
            incident.add_alert(order, alert, &summary);
        }
        Ok(())
    }

    fn split(
        &mut self,
        order: &ChangeOrder,
        id: IncidentId,
        alerts: &BTreeSet<AlertId>,
        into: IncidentId,
    ) -> Result<(), IncidentRefusal> {
        if self.incidents.contains_key(&into) {
            return Err(IncidentRefusal::NoEffect);
        }
        let incident = self.get_mut(id)?;
        if incident.status == LifecycleStatus::Closed {
            return Err(IncidentRefusal::Closed);
        }
        let is_subset = !alerts.is_empty() && alerts.iter().all(|alert| incident.alerts.contains_key(alert));
        if !is_subset || alerts.len() == incident.alerts.len() {
            return Err(IncidentRefusal::InvalidSplit);
        }
        let (moved, remaining): (BTreeMap<_, _>, BTreeMap<_, _>) =
            std::mem::take(&mut incident.alerts).into_iter().partition(|(alert, _)| alerts.contains(alert));
        incident.alerts = remaining;
        let (superseded, remaining_superseded): (BTreeMap<_, _>, BTreeMap<_, _>) =
            std::mem::take(&mut incident.superseded).into_iter().partition(|(alert, _)| alerts.contains(alert));
        incident.superseded = remaining_superseded;
        let most_severe = moved.values().max_by_key(|summary| summary.severity).ok_or(IncidentRefusal::InvalidSplit)?;
        let mut created = Incident::new(into, &incident.tenant, order, most_severe);
        // The person who split the incident has seen it, so the new part keeps the alarm and notifies nobody again.
        created.alarm = incident.alarm.clone();
        created.status = incident.status;
        created.ended_ms = incident.ended_ms;
        created.assignee.clone_from(&incident.assignee);
        created.alerts = moved;
        created.superseded = superseded;
        for alert in alerts {
            self.incident_by_alert.insert(*alert, into);
        }
        self.incidents.insert(into, created);
        Ok(())
    }
}

impl Incident {
    fn new(id: IncidentId, tenant: &str, order: &ChangeOrder, summary: &AlertSummary) -> Self {
        let at_ms = order.hlc.wall_ms();
        Self {
            id,
            tenant: tenant.into(),
            title: summary.title.clone(),
            status: LifecycleStatus::New,
            severity: summary.severity,
            severity_set: None,
            priority_set: None,
            assignee: None,
            entities: BTreeSet::new(),
            alerts: BTreeMap::new(),
            events: Vec::new(),
            first_ms: summary.first_ms,
            last_ms: summary.last_ms,
            opened_ms: at_ms,
            closed_ms: None,
            ended_ms: None,
            post_mortem: None,
            merged_into: None,
            absorbed: BTreeSet::new(),
            deadlines: Vec::new(),
            mute: None,
            alarm: Alarm {
                cause: AlarmCause::Opened,
                started_ms: at_ms,
                severity: summary.severity,
                acknowledged: None,
            },
            notified: BTreeSet::new(),
            superseded: BTreeMap::new(),
            history: Vec::new(),
        }
    }

    /// Adds an alert. Starts a new alarm if the incident had ended or the alert's severity is higher than the alarm's.
    fn add_alert(&mut self, order: &ChangeOrder, alert: AlertId, summary: &AlertSummary) {
        self.alerts.insert(alert, summary.clone());
        if matches!(self.status, LifecycleStatus::Resolved | LifecycleStatus::Closed) {
            self.reopen(order);
        } else if summary.severity > self.alarm.severity {
            let cause = AlarmCause::SeverityRaised { severity: summary.severity };
            self.raise_alarm(order, cause);
        }
    }

    /// Ends the acknowledgement and the mute, which cover only the alerts that people have seen.
    fn page_again_if(&mut self, is_unseen: bool, order: &ChangeOrder) {
        if is_unseen {
            self.mute = None;
            self.reopen(order);
        }
    }

    fn reopen(&mut self, order: &ChangeOrder) {
        self.status = LifecycleStatus::New;
        self.closed_ms = None;
        self.ended_ms = None;
        self.raise_alarm(order, AlarmCause::Reopened { change: order.id });
    }

    /// Starts a new, unacknowledged alarm, which restarts the escalation.
    fn raise_alarm(&mut self, order: &ChangeOrder, cause: AlarmCause) {
        let severity = self.peak_severity();
        self.alarm = Alarm { cause, started_ms: order.hlc.wall_ms(), severity, acknowledged: None };
    }

    /// Extends the burst of an alert. Reopens the incident if the burst continued after its end.
    fn extend_alert(
        &mut self,
        order: &ChangeOrder,
        alert: AlertId,
        (count, last_ms): (u64, u64),
        counts: &EntityCounts,
    ) -> Result<(), IncidentRefusal> {
        let summary = self.alerts.get_mut(&alert).ok_or(IncidentRefusal::Unknown)?;
        // The merge stores the higher counts by entity. If neither they nor the total rose, the change is a duplicate.
        if !summary.merge_counts(counts) && count <= summary.count {
            return Err(IncidentRefusal::NoEffect);
        }
        summary.count = summary.count.max(count);
        summary.last_ms = summary.last_ms.max(last_ms);
        if self.ended_ms.is_some_and(|ended_ms| last_ms > ended_ms) {
            self.reopen(order);
        }
        Ok(())
    }

    fn apply(&mut self, order: &ChangeOrder, change: &Change) -> Result<(), IncidentRefusal> {
        let at_ms = order.hlc.wall_ms();
        let is_closed = self.status == LifecycleStatus::Closed;
        match &change.kind {
            ChangeKind::Commented { .. } | ChangeKind::NotNotified { .. } => {}
            ChangeKind::PostMortemWritten { text } => self.post_mortem = Some(text.clone()),
            ChangeKind::Notified { notification, .. } if self.notified.len() < NOTIFICATIONS_MAX => {
                let is_new = self.notified.insert(*notification);
                return is_new.then_some(()).ok_or(IncidentRefusal::NoEffect);
            }
            ChangeKind::Notified { .. } => return Err(IncidentRefusal::TooLarge),
            ChangeKind::DeadlineStarted { deadline, subject, aware_ms, limit_ms } => {
                return self.start_deadline(*deadline, subject, *aware_ms, *limit_ms);
            }
            ChangeKind::DeadlineMet { deadline, subject, at_ms, reference } => {
                self.open_deadline_mut(*deadline, subject)?.met = Some((*at_ms, reference.clone()));
            }
            ChangeKind::DeadlineStopped { deadline, subject } => {
                self.open_deadline_mut(*deadline, subject)?.stopped = true
            }
            ChangeKind::StatusSet { to } => return self.set_status(*to, &change.by, at_ms),
            // Only the changes above are allowed on a closed incident.
            _ if is_closed => return Err(IncidentRefusal::Closed),
            ChangeKind::Acknowledged if self.alarm.acknowledged.is_some() => {
                return Err(IncidentRefusal::AlreadyAcknowledged);
            }
            ChangeKind::Acknowledged => self.acknowledge(&change.by, at_ms),
            ChangeKind::Assigned { to } if self.assignee.as_ref() == Some(to) => return Err(IncidentRefusal::NoEffect),
            ChangeKind::Assigned { to } => self.assignee = Some(to.clone()),
            ChangeKind::Unassigned => {
                self.assignee.take().ok_or(IncidentRefusal::NoEffect)?;
            }
            ChangeKind::SeveritySet { to } => self.set_severity(order, *to),
            ChangeKind::PrioritySet { to } => self.priority_set = *to,
            ChangeKind::Closed { post_mortem } => return self.close(post_mortem, &change.by, at_ms),
            ChangeKind::Muted { until_ms } => {
                if *until_ms <= at_ms || *until_ms - at_ms > MUTE_MAX_MS {
                    return Err(IncidentRefusal::TimeOutOfRange);
                }
                let severity = self.peak_severity();
                let by = change.by.clone();
                self.mute = Some(IncidentMute { until_ms: *until_ms, severity, by });
            }
            ChangeKind::Unmuted => {
                self.mute.take().ok_or(IncidentRefusal::NoEffect)?;
            }
            ChangeKind::Opened { .. }
            | ChangeKind::AlertJoined { .. }
            | ChangeKind::AlertSuperseded { .. }
            | ChangeKind::AlertExtended { .. }
            | ChangeKind::Merged { .. }
            | ChangeKind::Split { .. }
            | ChangeKind::Undone { .. } => unreachable!("changes across incidents are applied by the fold"),
        }
        Ok(())
    }

    fn acknowledge(&mut self, by: &str, at_ms: u64) {
        self.alarm.acknowledged.get_or_insert_with(|| Acknowledgement { by: by.to_owned(), at_ms });
        if self.status == LifecycleStatus::New {
            self.status = LifecycleStatus::InProgress;
        }
    }

    fn set_status(&mut self, to: LifecycleStatus, by: &str, at_ms: u64) -> Result<(), IncidentRefusal> {
        if to == self.status {
            return Err(IncidentRefusal::NoEffect);
        }
        if !self.status.may_become(to) {
            return Err(if self.status == LifecycleStatus::Closed {
                IncidentRefusal::Closed
            } else {
                IncidentRefusal::InvalidTransition
            });
        }
        self.acknowledge(by, at_ms);
        self.status = to;
        self.closed_ms = None;
        self.ended_ms = (to == LifecycleStatus::Resolved).then_some(at_ms);
        Ok(())
    }

    /// Sets the severity. Starts a new alarm if it is higher than the alarm's.
    fn set_severity(&mut self, order: &ChangeOrder, to: Option<Severity>) {
        self.severity_set = to;
        if let Some(severity) = to.filter(|to| *to > self.alarm.severity) {
            self.raise_alarm(order, AlarmCause::SeverityRaised { severity });
        }
    }

    fn close(&mut self, post_mortem: &str, by: &str, at_ms: u64) -> Result<(), IncidentRefusal> {
        if post_mortem.trim().is_empty() && self.post_mortem.is_none() {
            return Err(IncidentRefusal::TextRequired);
        }
        if self.deadlines.iter().any(ReportingDeadline::is_open) {
            return Err(IncidentRefusal::DeadlineRunning);
        }
        if !post_mortem.trim().is_empty() {
            let previous = self.post_mortem.take().map(|previous| format!("{previous}\n\n")).unwrap_or_default();
            self.post_mortem = Some(previous + post_mortem);
        }
        self.acknowledge(by, at_ms);
        self.status = LifecycleStatus::Closed;
        self.closed_ms = Some(at_ms);
        self.ended_ms = Some(at_ms);
        Ok(())
    }

    fn start_deadline(
        &mut self,
        kind: DeadlineKind,
        subject: &str,
        aware_ms: u64,
        limit_ms: u64,
    ) -> Result<(), IncidentRefusal> {
        if !kind.allows_limit(limit_ms) {
            return Err(IncidentRefusal::TimeOutOfRange);
        }
        let due_ms = aware_ms.checked_add(limit_ms).ok_or(IncidentRefusal::TimeOutOfRange)?;
        self.add_deadline(ReportingDeadline {
            kind,
            subject: subject.to_owned(),
            aware_ms,
            due_ms,
            met: None,
            stopped: false,
        })
    }

    /// Adds a reporting deadline. If one of the same kind and subject exists, it takes the earlier start and deadline,
    /// and stays stopped only if both are.
    fn add_deadline(&mut self, deadline: ReportingDeadline) -> Result<(), IncidentRefusal> {
        let is_same =
            |existing: &&mut ReportingDeadline| existing.kind == deadline.kind && existing.subject == deadline.subject;
        if let Some(existing) = self.deadlines.iter_mut().find(is_same) {
            let is_changed =
                deadline.aware_ms < existing.aware_ms || deadline.due_ms < existing.due_ms || existing.stopped;
            existing.aware_ms = existing.aware_ms.min(deadline.aware_ms);
            existing.due_ms = existing.due_ms.min(deadline.due_ms);
            existing.stopped &= deadline.stopped;
            existing.met = existing.met.take().or(deadline.met);
            return is_changed.then_some(()).ok_or(IncidentRefusal::NoEffect);
        }
        if self.deadlines.len() >= DEADLINES_MAX {
            return Err(IncidentRefusal::TooLarge);
        }
        self.deadlines.push(deadline);
        Ok(())
    }

    fn open_deadline_mut(
        &mut self,
        kind: DeadlineKind,
        subject: &str,
    ) -> Result<&mut ReportingDeadline, IncidentRefusal> {
        let is_match = |deadline: &&mut ReportingDeadline| {
            deadline.kind == kind && deadline.subject == subject && deadline.is_open()
        };
        self.deadlines.iter_mut().find(is_match).ok_or(IncidentRefusal::Unknown)
    }
}
