//! Applies each kind of change, and checks its preconditions.
//!
//! [`Folded::apply`] handles the changes that involve alerts or several incidents, `Incident::apply` the others. An
//! error makes the change void: recorded, but without effect. An *alarm* is one round of paging, which lasts until
//! someone acknowledges it.

use crate::alert_line::AlertLine;
use crate::breach::{Clock, ClockKind};
use crate::change::{Change, ChangeKind, Order};
use crate::fold::Folded;
use crate::refusal::Refusal;
use crate::state::{Acknowledgement, Alarm, Cause, Incident, Suppression};
use crate::status::Status;
use crate::{ALERTS_MERGED_MAX, CLOCKS_MAX, NOTIFIED_MAX, SUPPRESSION_MAX_MS};
use detection::alert::Severity;
use detection::entity_counts::EntityCounts;
use detection::id::{AlertId, IncidentId};
use std::collections::{BTreeMap, BTreeSet};

impl Folded {
    /// Applies a change, or returns why it is void.
    pub(super) fn apply(&mut self, order: &Order, change: &Change) -> Result<(), Refusal> {
        if let ChangeKind::Opened { alert, tenant, line } = &change.kind {
            return self.open(order, change.incident, *alert, tenant, line);
        }
        let id = self.survivor(change.incident).ok_or(Refusal::Unknown)?;
        // The split that would have created this incident is void, so its alerts are back in the original. A verdict on
        // them must not apply to the original's other alerts.
        if !self.incidents.contains_key(&change.incident) && change.kind.is_verdict() {
            return Err(Refusal::Undone);
        }
        match &change.kind {
            ChangeKind::AlertJoined { alert, line, is_unseen, .. } => {
                if self.home.contains_key(alert) {
                    return Err(Refusal::NoEffect);
                }
                self.home.insert(*alert, id);
                self.get_mut(id)?.add_alert(order, *alert, line);
                self.get_mut(id)?.page_again_if(*is_unseen, order);
                Ok(())
            }
            ChangeKind::AlertSuperseded { old, by } => {
                let id = self.home.get(old).copied().ok_or(Refusal::Unknown)?;
                self.get_mut(id)?.superseded.insert(*old, *by);
                Ok(())
            }
            ChangeKind::AlertExtended { alert, count, last_ms, whom, is_unseen } => {
                let id = self.home.get(alert).copied().ok_or(Refusal::Unknown)?;
                self.get_mut(id)?.extend(order, *alert, (*count, *last_ms), whom)?;
                self.get_mut(id)?.page_again_if(*is_unseen, order);
                Ok(())
            }
            ChangeKind::Merged { from } => self.merge(order, id, *from),
            ChangeKind::Split { alerts, into } => self.split(order, id, alerts, *into),
            _ => self.get_mut(id)?.apply(order, change),
        }
    }

    fn get_mut(&mut self, id: IncidentId) -> Result<&mut Incident, Refusal> {
        self.incidents.get_mut(&id).ok_or(Refusal::Unknown)
    }

    fn open(
        &mut self,
        order: &Order,
        id: IncidentId,
        alert: AlertId,
        tenant: &str,
        line: &AlertLine,
    ) -> Result<(), Refusal> {
        if self.incidents.contains_key(&id) {
            return Err(Refusal::NoEffect);
        }
        let mut incident = Incident::new(id, tenant, order, line);
        // If another region concurrently joined the alert to another incident, this one is merged into that one.
        incident.merged_into = self.home.get(&alert).copied();
        if incident.merged_into.is_none() {
            self.home.insert(alert, id);
            incident.alerts.insert(alert, line.clone());
        }
        self.incidents.insert(id, incident);
        Ok(())
    }

    fn merge(&mut self, order: &Order, id: IncidentId, from: IncidentId) -> Result<(), Refusal> {
        let from = self.survivor(from).ok_or(Refusal::Unknown)?;
        if from == id {
            return Err(Refusal::NoEffect);
        }
        let one = self.incidents.get(&id).ok_or(Refusal::Unknown)?;
        let other = &self.incidents[&from];
        if one.status == Status::Closed {
            return Err(Refusal::Closed);
        }
        if one.tenant != other.tenant {
            return Err(Refusal::OtherTenant);
        }
        let clocks = one.clocks.len() + other.clocks.len();
        if one.alerts.len() + other.alerts.len() > ALERTS_MERGED_MAX || clocks > CLOCKS_MAX {
            return Err(Refusal::TooLarge);
        }
        let source = self.get_mut(from)?;
        source.merged_into = Some(id);
        let alerts = std::mem::take(&mut source.alerts);
        let superseded = std::mem::take(&mut source.superseded);
        let clocks = std::mem::take(&mut source.clocks);
        for alert in alerts.keys() {
            self.home.insert(*alert, id);
        }
        // Superseded alerts are no longer listed, but later changes may still refer to them.
        for alert in superseded.keys() {
            self.home.insert(*alert, id);
        }
        let incident = self.get_mut(id)?;
        incident.absorbed.insert(from);
        incident.superseded.extend(superseded);
        for clock in clocks {
            // The limit was checked above. If the same deadline exists here, it takes the earlier times.
            let _ = incident.add_clock(clock);
        }
        for (alert, line) in alerts {
            incident.add_alert(order, alert, &line);
        }
        Ok(())
    }

    fn split(
        &mut self,
        order: &Order,
        id: IncidentId,
        alerts: &BTreeSet<AlertId>,
        into: IncidentId,
    ) -> Result<(), Refusal> {
        if self.incidents.contains_key(&into) {
            return Err(Refusal::NoEffect);
        }
        let incident = self.get_mut(id)?;
        if incident.status == Status::Closed {
            return Err(Refusal::Closed);
        }
        let is_part = !alerts.is_empty() && alerts.iter().all(|alert| incident.alerts.contains_key(alert));
        if !is_part || alerts.len() == incident.alerts.len() {
            return Err(Refusal::NotAPart);
        }
        let (moved, kept): (BTreeMap<_, _>, BTreeMap<_, _>) =
            std::mem::take(&mut incident.alerts).into_iter().partition(|(alert, _)| alerts.contains(alert));
        incident.alerts = kept;
        let (superseded, others): (BTreeMap<_, _>, BTreeMap<_, _>) =
            std::mem::take(&mut incident.superseded).into_iter().partition(|(alert, _)| alerts.contains(alert));
        incident.superseded = others;
        let most_severe = moved.values().max_by_key(|line| line.severity).ok_or(Refusal::NotAPart)?;
        let mut created = Incident::new(into, &incident.tenant, order, most_severe);
        // The person who split the incident has seen it, so the new part keeps the alarm and notifies nobody again.
        created.alarm = incident.alarm.clone();
        created.status = incident.status;
        created.ended_ms = incident.ended_ms;
        created.assignee.clone_from(&incident.assignee);
        created.alerts = moved;
        created.superseded = superseded;
        for alert in alerts {
            self.home.insert(*alert, into);
        }
        self.incidents.insert(into, created);
        Ok(())
    }
}

impl Incident {
    fn new(id: IncidentId, tenant: &str, order: &Order, line: &AlertLine) -> Self {
        let at_ms = order.hlc.wall_ms();
        Self {
            id,
            tenant: tenant.into(),
            title: line.title.clone(),
            status: Status::New,
            severity: line.severity,
            severity_set: None,
            priority_set: None,
            assignee: None,
            entities: BTreeSet::new(),
            alerts: BTreeMap::new(),
            events: Vec::new(),
            first_ms: line.first_ms,
            last_ms: line.last_ms,
            opened_ms: at_ms,
            closed_ms: None,
            ended_ms: None,
            post_mortem: None,
            merged_into: None,
            absorbed: BTreeSet::new(),
            clocks: Vec::new(),
            suppression: None,
            alarm: Alarm { cause: Cause::Opened, begun_ms: at_ms, severity: line.severity, acknowledged: None },
            notified: BTreeSet::new(),
            superseded: BTreeMap::new(),
            history: Vec::new(),
        }
    }

    /// Adds an alert. Starts a new alarm if the incident had ended or the alert's severity is higher than the alarm's.
    fn add_alert(&mut self, order: &Order, alert: AlertId, line: &AlertLine) {
        self.alerts.insert(alert, line.clone());
        if matches!(self.status, Status::Resolved | Status::Closed) {
            self.reopen(order);
        } else if line.severity > self.alarm.severity {
            let cause = Cause::Graver { severity: line.severity };
            self.raise_alarm(order, cause);
        }
    }

    /// Ends the acknowledgement and the mute, which cover only the alerts that people have seen.
    fn page_again_if(&mut self, is_unseen: bool, order: &Order) {
        if is_unseen {
            self.suppression = None;
            self.reopen(order);
        }
    }

    fn reopen(&mut self, order: &Order) {
        self.status = Status::New;
        self.closed_ms = None;
        self.ended_ms = None;
        self.raise_alarm(order, Cause::Reopened { change: order.id });
    }

    /// Starts a new, unacknowledged alarm, which restarts the escalation.
    fn raise_alarm(&mut self, order: &Order, cause: Cause) {
        let severity = self.peak_severity();
        self.alarm = Alarm { cause, begun_ms: order.hlc.wall_ms(), severity, acknowledged: None };
    }

    /// Extends the burst of an alert. Reopens the incident if the burst continued after its end.
    fn extend(
        &mut self,
        order: &Order,
        alert: AlertId,
        (count, last_ms): (u64, u64),
        counts: &EntityCounts,
    ) -> Result<(), Refusal> {
        let line = self.alerts.get_mut(&alert).ok_or(Refusal::Unknown)?;
        // The merge stores the higher counts by entity. If neither they nor the total rose, the change is a duplicate.
        if !line.learn(counts) && count <= line.count {
            return Err(Refusal::NoEffect);
        }
        line.count = line.count.max(count);
        line.last_ms = line.last_ms.max(last_ms);
        if self.ended_ms.is_some_and(|ended_ms| last_ms > ended_ms) {
            self.reopen(order);
        }
        Ok(())
    }

    fn apply(&mut self, order: &Order, change: &Change) -> Result<(), Refusal> {
        let at_ms = order.hlc.wall_ms();
        let is_closed = self.status == Status::Closed;
        match &change.kind {
            ChangeKind::Commented { .. } | ChangeKind::NotNotified { .. } => {}
            ChangeKind::PostMortemWritten { text } => self.post_mortem = Some(text.clone()),
            ChangeKind::Notified { notification, .. } if self.notified.len() < NOTIFIED_MAX => {
                let is_new = self.notified.insert(*notification);
                return is_new.then_some(()).ok_or(Refusal::NoEffect);
            }
            ChangeKind::Notified { .. } => return Err(Refusal::TooLarge),
            ChangeKind::ClockStarted { clock, subject, aware_ms, limit_ms } => {
                return self.start_clock(*clock, subject, *aware_ms, *limit_ms);
            }
            ChangeKind::ClockMet { clock, subject, at_ms, reference } => {
                self.open_clock(*clock, subject)?.met = Some((*at_ms, reference.clone()));
            }
            ChangeKind::ClockStopped { clock, subject } => self.open_clock(*clock, subject)?.stopped = true,
            ChangeKind::StatusSet { to } => return self.set_status(*to, &change.by, at_ms),
            // Only the changes above are allowed on a closed incident.
            _ if is_closed => return Err(Refusal::Closed),
            ChangeKind::Acknowledged if self.alarm.acknowledged.is_some() => return Err(Refusal::AlreadyAcknowledged),
            ChangeKind::Acknowledged => self.acknowledge(&change.by, at_ms),
            ChangeKind::Assigned { to } if self.assignee.as_ref() == Some(to) => return Err(Refusal::NoEffect),
            ChangeKind::Assigned { to } => self.assignee = Some(to.clone()),
            ChangeKind::Unassigned => {
                self.assignee.take().ok_or(Refusal::NoEffect)?;
            }
            ChangeKind::SeveritySet { to } => self.set_severity(order, *to),
            ChangeKind::PrioritySet { to } => self.priority_set = *to,
            ChangeKind::Closed { post_mortem } => return self.close(post_mortem, &change.by, at_ms),
            ChangeKind::Suppressed { until_ms } => {
                if *until_ms <= at_ms || *until_ms - at_ms > SUPPRESSION_MAX_MS {
                    return Err(Refusal::TimeOutOfRange);
                }
                let severity = self.peak_severity();
                let by = change.by.clone();
                self.suppression = Some(Suppression { until_ms: *until_ms, severity, by });
            }
            ChangeKind::Unsuppressed => {
                self.suppression.take().ok_or(Refusal::NoEffect)?;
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
        if self.status == Status::New {
            self.status = Status::InProgress;
        }
    }

    fn set_status(&mut self, to: Status, by: &str, at_ms: u64) -> Result<(), Refusal> {
        if to == self.status {
            return Err(Refusal::NoEffect);
        }
        if !self.status.may_become(to) {
            return Err(if self.status == Status::Closed { Refusal::Closed } else { Refusal::Transition });
        }
        self.acknowledge(by, at_ms);
        self.status = to;
        self.closed_ms = None;
        self.ended_ms = (to == Status::Resolved).then_some(at_ms);
        Ok(())
    }

    /// Sets the severity. Starts a new alarm if it is higher than the alarm's.
    fn set_severity(&mut self, order: &Order, to: Option<Severity>) {
        self.severity_set = to;
        if let Some(severity) = to.filter(|to| *to > self.alarm.severity) {
            self.raise_alarm(order, Cause::Graver { severity });
        }
    }

    fn close(&mut self, post_mortem: &str, by: &str, at_ms: u64) -> Result<(), Refusal> {
        if post_mortem.trim().is_empty() && self.post_mortem.is_none() {
            return Err(Refusal::TextRequired);
        }
        if self.clocks.iter().any(Clock::is_open) {
            return Err(Refusal::ClockRunning);
        }
        if !post_mortem.trim().is_empty() {
            let before = self.post_mortem.take().map(|before| format!("{before}\n\n")).unwrap_or_default();
            self.post_mortem = Some(before + post_mortem);
        }
        self.acknowledge(by, at_ms);
        self.status = Status::Closed;
        self.closed_ms = Some(at_ms);
        self.ended_ms = Some(at_ms);
        Ok(())
    }

    fn start_clock(&mut self, kind: ClockKind, subject: &str, aware_ms: u64, limit_ms: u64) -> Result<(), Refusal> {
        if !kind.admits(limit_ms) {
            return Err(Refusal::TimeOutOfRange);
        }
        let due_ms = aware_ms.checked_add(limit_ms).ok_or(Refusal::TimeOutOfRange)?;
        self.add_clock(Clock { kind, subject: subject.to_owned(), aware_ms, due_ms, met: None, stopped: false })
    }

    /// Adds a reporting deadline. If one of the same kind and subject exists, it takes the earlier start and deadline,
    /// and stays stopped only if both are.
    fn add_clock(&mut self, clock: Clock) -> Result<(), Refusal> {
        let is_same = |known: &&mut Clock| known.kind == clock.kind && known.subject == clock.subject;
        if let Some(known) = self.clocks.iter_mut().find(is_same) {
            let is_changed = clock.aware_ms < known.aware_ms || clock.due_ms < known.due_ms || known.stopped;
            known.aware_ms = known.aware_ms.min(clock.aware_ms);
            known.due_ms = known.due_ms.min(clock.due_ms);
            known.stopped &= clock.stopped;
            known.met = known.met.take().or(clock.met);
            return is_changed.then_some(()).ok_or(Refusal::NoEffect);
        }
        if self.clocks.len() >= CLOCKS_MAX {
            return Err(Refusal::TooLarge);
        }
        self.clocks.push(clock);
        Ok(())
    }

    fn open_clock(&mut self, kind: ClockKind, subject: &str) -> Result<&mut Clock, Refusal> {
        let is_match = |clock: &&mut Clock| clock.kind == kind && clock.subject == subject && clock.is_open();
        self.clocks.iter_mut().find(is_match).ok_or(Refusal::Unknown)
    }
}
