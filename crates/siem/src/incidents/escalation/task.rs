//! Pages people about incidents until somebody acknowledges. One node of the region does this at a time.
//!
//! There are no timers that could be lost: the due steps are a function of the policy, the incident and the time.
//!
//! Invariant: the state of an escalation, the pages of its next step and their entries in the incident's history are
//! stored in one checkpoint. Only stored pages are sent, and the next leaseholder continues from the records.
//!
//! An `EscalationRun` is the stored state of one incident's escalation, and its `RunStatus` says whether it continues.
//! Reminders are pages about an incident's legal reporting deadlines, and are independent of runs.

use super::policy::{active_mutes, load_policy};
use super::reachability::{self, recipients};
use crate::incidents::cache::IncidentCache;
use crate::incidents::change_log;
use crate::incidents::outbox::page::{self, PAGE_KEY_PREFIX, PageRecord};
use crate::incidents::tickets::records::merged_ticket_notifications;
use api::ApiResult;
use api::problem::Problem;
use async_trait::async_trait;
use detection::{IncidentId, NotificationId, entity};
use incidents::breach::{DeadlineState, ReportingDeadline};
use incidents::escalation::{
    Channel, DuePage, EscalationConfig, EscalationRun, EscalationState, Reminder, ReminderMark, RunStatus, RunUpdate,
    StopReason, advance, due_reminders,
};
use incidents::mute::{Mute, muted_until_ms};
use incidents::risk::RiskWeights;
use incidents::{Incident, IncidentCommand, IncidentEngine, IncidentInput};
use machine::command::WriteCondition;
use machine::control::platform;
use model::duration::format as span;
use model::{RegionId, TenantId, VersionVector};
use pipeline::sink::{Notification, Topic};
use pipeline::switch::NotificationSinks;
use replica::Node;
use replica::audit_log::record::platform_draft;
use replica::leases::handle::{LeaseHandle, LeaseLost, LeasedTask};
use replica::platform::{platform_transaction, put_operation, variant_name};
use replica::telemetry::metrics::Metrics;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The author of these entries in the history of incidents.
const AUTHOR: &str = "escalation";
/// The maximum and the minimum time between two checks.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(200);
/// The time for which a region leaves an incident to the region that opened it, before it pages people itself. Both use
/// the same deduplication keys.
const OTHER_REGION_DELAY_MS: u64 = 120_000;
/// The interval at which tickets are checked for concurrent changes of several regions.
const TICKET_CHECK_INTERVAL_MS: u64 = 10_000;
/// The maximum number of reminders in one transaction, below its limits for operations and bytes.
const REMINDER_BATCH_MAX: usize = 32;
/// The maximum number of entities that a notification names.
const ENTITIES_MAX: usize = 8;

pub struct EscalationTask {
    pub(crate) cache: Arc<IncidentCache>,
    pub(crate) sinks: NotificationSinks,
}

#[async_trait]
impl LeasedTask for EscalationTask {
    fn name(&self) -> String {
        "escalation".into()
    }

    async fn run(&self, mut lease: LeaseHandle) -> LeaseLost {
        let mut planner = EscalationPlanner::default();
        let mut tickets_due_ms = 0u64;
        let mut unreachable = Vec::new();
        let _gauges = GaugeGuard(Arc::clone(&lease.node.metrics));
        loop {
            let Ok(wait) = planner.run_due(self, &mut lease).await else { return LeaseLost };
            // The sinks can change while the policy stays the same, so this is checked in every round.
            let current = planner
                .policy
                .as_ref()
                .map(|(_, config)| reachability::unreachable_contacts(config, &self.sinks.current()));
            if let Some(current) = current.filter(|current| *current != unreachable) {
                reachability::report_unreachable(&lease.node, &current);
                unreachable = current;
            }
            let now_ms = lease.node.now_ms();
            if now_ms >= tickets_due_ms {
                tickets_due_ms = now_ms.saturating_add(TICKET_CHECK_INTERVAL_MS);
                if notify_tickets(&self.cache, &mut lease).await.is_err() {
                    return LeaseLost;
                }
            }
            // During a flood of alerts, incidents are checked at intervals and not after each alert.
            tokio::time::sleep(POLL_INTERVAL_MIN).await;
            change_log::wait_for_changes(&lease.node, wait.min(lease.node.world.until_next_tick(POLL_INTERVAL))).await;
        }
    }
}

/// The incident metrics. They are reset when this node loses the lease, since only the leaseholder reports them.
struct GaugeGuard(Arc<Metrics>);

impl Drop for GaugeGuard {
    fn drop(&mut self) {
        self.0.incidents.reset();
        self.0.reporting_deadlines.reset();
        self.0.unreachable_contacts.reset();
    }
}

/// A cache between two checks: planning is skipped until the platform's version vector differs from `last_read_vector`,
/// or `next_due_ms` is reached.
#[derive(Default)]
struct EscalationPlanner {
    last_read_vector: Option<VersionVector>,
    next_due_ms: u64,
    /// The escalation policies and their revision.
    policy: Option<(u64, EscalationConfig)>,
}

/// Returns the weights for the risk of incidents under the given policies.
pub(crate) fn risk_weights(config: &EscalationConfig) -> RiskWeights {
    let defaults = RiskWeights::default();
    RiskWeights {
        assets: config.assets.clone(),
        half_life_ms: config.half_life_ms.unwrap_or(defaults.half_life_ms),
        ..defaults
    }
}

/// An incident that may need pages, with the properties that they show.
struct PageCandidate {
    state: EscalationState,
    opened_in: Option<RegionId>,
    title: String,
    entities: Vec<String>,
    /// The tenants whose events the incident is about.
    tenants: Vec<String>,
    alert_count: usize,
}

/// A step, and its pages as the outbox sends them.
type PlannedStep = (EscalationStep, Vec<Notification>);

/// The changes of one step, which are stored atomically.
struct EscalationStep {
    run: EscalationRun,
    /// The status of the stored run, if there is one.
    previous: Option<RunStatus>,
    pages: Vec<DuePage>,
    /// The targets of earlier pages that no sink accepted in time.
    missed_targets: Vec<String>,
}

impl EscalationPlanner {
    /// Stores the due steps and reminders. Returns how long to wait, unless something changes before.
    async fn run_due(&mut self, task: &EscalationTask, lease: &mut LeaseHandle) -> Result<Duration, LeaseLost> {
        let node = Arc::clone(&lease.node);
        let now_ms = node.now_ms();
        // Read before the records, which are therefore at least as new.
        let vector = node.home_group().machine.vector(node.tenant_partition(TenantId::PLATFORM));
        if self.last_read_vector.as_ref() != Some(&vector) || now_ms >= self.next_due_ms {
            match self.plan(task, &node, now_ms).await {
                Ok((steps, reminders, next_ms)) => {
                    let mut all_stored = true;
                    for step in steps {
                        all_stored &= store_step(&task.cache, lease, step).await?;
                    }
                    for reminders in reminders {
                        store_reminders(lease, reminders).await?;
                    }
                    // If a step was not stored, everything is planned again from the current state.
                    self.last_read_vector = Some(vector).filter(|_| all_stored);
                    self.next_due_ms = next_ms;
                }
                Err(error) => {
                    tracing::error!(%error, "nobody can be paged: the incidents cannot be read");
                    return Ok(POLL_INTERVAL);
                }
            }
        }
        let remaining_ms = self.next_due_ms.saturating_sub(node.now_ms());
        Ok(Duration::from_millis(remaining_ms).min(POLL_INTERVAL))
    }

    /// Returns the due steps, the due reminders of each incident, and the time at which the next one is due.
    async fn plan(
        &mut self,
        task: &EscalationTask,
        node: &Node,
        now_ms: u64,
    ) -> ApiResult<(Vec<PlannedStep>, Vec<Vec<Notification>>, u64)> {
        let config = self.policy(node)?;
        let mutes = active_mutes(node)?;
        let weights = config.has_conditions().then(|| risk_weights(config));
        let runs = node.json_records::<EscalationRun>(platform::ESCALATIONS, "")?;
        let runs: BTreeMap<IncidentId, EscalationRun> =
            runs.into_iter().map(|(_, _, run)| (run.incident, run)).collect();
        // Collect the reminders, and the incidents that may need a step. An incident may need one if nobody has
        // acknowledged, ended or merged it (`stop_reason`), or if its stored run has not been stopped yet.
        let candidates = task.cache.read(|engine| {
            update_gauges(node, config, engine.iter(), now_ms);
            let is_running = |id| runs.get(&id).is_some_and(|run| !matches!(run.status, RunStatus::Stopped(_)));
            let all_candidates =
                engine.iter().map(|incident| PageCandidate::new(incident, (&mutes[..], weights.as_ref()), now_ms));
            let candidates = all_candidates
                .filter(|candidate| candidate.state.stop_reason.is_none() || is_running(candidate.state.incident));
            let with_delay = engine.iter().filter(|incident| incident.merged_into.is_none());
            let with_delay = with_delay.map(|incident| (incident, region_delay_ms(node, opened_in(incident))));
            let mut reminders = Vec::new();
            let mut next_due_ms = u64::MAX;
            for (incident, delay_ms) in with_delay {
                let (due, next_ms) = due_reminders(config, incident, now_ms.saturating_sub(delay_ms));
                reminders.push(
                    due.iter().map(|entry| reminder_notification(incident, entry)).collect::<Vec<Notification>>(),
                );
                next_due_ms = next_due_ms.min(next_ms.map_or(u64::MAX, |next_ms| next_ms.saturating_add(delay_ms)));
            }
            (candidates.collect::<Vec<PageCandidate>>(), reminders, next_due_ms)
        });
        let (candidates, mut reminders, mut next_due_ms) = candidates.await?;
        // Drop the reminders that are stored already.
        let is_new = |reminder: &Notification| {
            !matches!(node.json_record::<Notification>(platform::NOTIFICATIONS, &reminder.key), Ok(Some(_)))
        };
        reminders.iter_mut().for_each(|due| due.retain(is_new));
        let mut steps: Vec<(EscalationStep, PageCandidate)> = Vec::new();
        for candidate in candidates {
            let delay_ms = region_delay_ms(node, candidate.opened_in);
            // The delay is implemented by evaluating the incident at an earlier time.
            let now_ms = now_ms.saturating_sub(delay_ms);
            let stored = runs.get(&candidate.state.incident);
            // Stop waiting for pages that have an outcome or have timed out; the latter become `timed_out`.
            let updated = stored.map(|run| run.settle_deliveries(now_ms, |id| has_outcome(node, id)));
            let (current, timed_out) = updated.map_or((None, Vec::new()), |(run, timed_out)| (Some(run), timed_out));
            let RunUpdate { run, notifications, next_ms } = advance(current.as_ref(), config, &candidate.state, now_ms);
            next_due_ms = next_due_ms.min(next_ms.map_or(u64::MAX, |next_ms| next_ms.saturating_add(delay_ms)));
            // There is a step to store if the run has changed, either by `advance` or by new outcomes of its pages.
            if let Some(run) = run.or_else(|| current.filter(|current| Some(current) != stored)) {
                let is_over = matches!(run.status, RunStatus::Stopped(_));
                let missed = timed_out.iter().filter(|_| !is_over).map(|id| page_target(node, *id)).collect();
                steps.push((
                    EscalationStep {
                        run,
                        previous: stored.map(|current| current.status),
                        pages: notifications,
                        missed_targets: missed,
                    },
                    candidate,
                ));
            }
        }
        // Each page says how many pages of its tenant go to its channel at once, so that the outbox can combine them.
        let mut burst_sizes: BTreeMap<(&str, &Channel), usize> = BTreeMap::new();
        for (step, candidate) in &steps {
            for entry in &step.pages {
                *burst_sizes.entry((&candidate.state.tenant, &entry.channel)).or_default() += 1;
            }
        }
        let build_pages = |(step, candidate): &(EscalationStep, PageCandidate)| {
            let page = |entry: &DuePage| {
                page_notification(candidate, entry, burst_sizes[&(&*candidate.state.tenant, &entry.channel)])
            };
            step.pages.iter().map(page).collect()
        };
        let pages: Vec<Vec<Notification>> = steps.iter().map(build_pages).collect();
        Ok((steps.into_iter().map(|(step, _)| step).zip(pages).collect(), reminders, next_due_ms))
    }

    /// Returns the escalation policies that were applied last. Without any, nobody is paged.
    fn policy(&mut self, node: &Node) -> ApiResult<&EscalationConfig> {
        let revision = load_policy(node)?.map(|document| (document.revision, document));
        let (revision, document) = revision.map_or((0, None), |(revision, document)| (revision, Some(document)));
        if self.policy.as_ref().map(|(cached, _)| *cached) != Some(revision) {
            let applied_ms = document.as_ref().map_or(0, |document| document.at_ms);
            let config = document.map_or(Ok(EscalationConfig::default()), |document| document.parse()).unwrap_or_else(
                |errors| {
                    // The document was checked before it was stored, but perhaps by another version of Holdfast.
                    tracing::error!(first = ?errors.first().map(ToString::to_string), "the policy cannot be decoded");
                    EscalationConfig::default()
                },
            );
            config.warnings().iter().for_each(|warning| tracing::warn!(warning, "the escalation policy has a warning"));
            self.policy = Some((revision, EscalationConfig { applied_ms, ..config }));
        }
        self.policy.as_ref().map(|(_, config)| config).ok_or(Problem::Internal)
    }
}

/// Returns whether the outcome of a notification is known: accepted, permanently rejected or withdrawn.
fn has_outcome(node: &Node, id: NotificationId) -> bool {
    matches!(node.json_record::<PageRecord>(platform::PAGES, &format!("{PAGE_KEY_PREFIX}{id}")), Ok(Some(_)))
}

pub(crate) fn page_outcome(node: &Node, id: NotificationId) -> &'static str {
    let record = node.json_record::<PageRecord>(platform::PAGES, &format!("{PAGE_KEY_PREFIX}{id}"));
    record.ok().flatten().map_or("waits", |(_, record)| record.outcome())
}

fn page_target(node: &Node, id: NotificationId) -> String {
    let record = node.json_record::<Notification>(platform::NOTIFICATIONS, &format!("{PAGE_KEY_PREFIX}{id}"));
    record.ok().flatten().map(|(_, notification)| page::page_target(&notification)).unwrap_or_default()
}

impl PageCandidate {
    /// Computes the incident's risk only if weights are given.
    fn new(incident: &Incident, (mutes, weights): (&[Mute], Option<&RiskWeights>), now_ms: u64) -> Self {
        let state = weights.map_or_else(
            || EscalationState::from_incident(incident),
            |weights| EscalationState::with_risk(incident, weights, now_ms),
        );
        let state = EscalationState { muted_until_ms: muted_until_ms(incident, mutes, now_ms), ..state };
        let tenants = incident.entities.iter().filter(|candidate| candidate.kind == detection::EntityKind::Tenant);
        Self {
            state,
            opened_in: opened_in(incident),
            title: incident.title.to_string(),
            entities: incident.entities.iter().take(ENTITIES_MAX).map(entity::qualified_name).collect(),
            tenants: tenants.take(ENTITIES_MAX).map(|candidate| candidate.name.to_string()).collect(),
            alert_count: incident.alerts.len(),
        }
    }
}

fn opened_in(incident: &Incident) -> Option<RegionId> {
    incident.history.first().map(|entry| entry.change.region)
}

/// Returns the delay of this region's steps for an incident. There is none in the region that opened it, or in the one
/// that has replaced that region.
fn region_delay_ms(node: &Node, opened_in: Option<RegionId>) -> u64 {
    let is_other = |region: RegionId| region != node.region.id && !node.represented_regions().contains(&region);
    if opened_in.is_some_and(is_other) { OTHER_REGION_DELAY_MS } else { 0 }
}

/// Stores a step: the escalation's state, its pages and their entries in the incident's history. Stores nothing and
/// returns `false` if people have stopped or resumed the escalation meanwhile: the step must then be planned again.
async fn store_step(
    cache: &IncidentCache,
    lease: &mut LeaseHandle,
    (step, pages): PlannedStep,
) -> Result<bool, LeaseLost> {
    let node = Arc::clone(&lease.node);
    let id = step.run.incident;
    let draft = platform_draft(&node, audit::Action::EscalationStep, format!("escalations/{id}"));
    let run = put_operation(
        platform::ESCALATIONS,
        id.to_string(),
        WriteCondition::Always,
        &step.run,
        format!("escalations/{id}"),
    );
    let pages = pages.iter().map(|page| {
        // Another region may have stored the notification already. It is then left unchanged.
        put_operation(platform::NOTIFICATIONS, page.key.clone(), WriteCondition::Absent, page, page.key.clone())
    });
    let operations: ApiResult<Vec<_>> = std::iter::once(run).chain(pages).collect();
    let Ok(operations) = operations else { return Ok(true) };
    let notified = step.pages.iter().map(|due| IncidentInput::Command {
        incident: id,
        by: AUTHOR.into(),
        reason: None,
        expected_versions: None,
        command: IncidentCommand::Notified {
            notification: due.id,
            target: page::target_name(&due.target, due.person.as_deref()),
        },
    });
    let missed = step
        .missed_targets
        .iter()
        .map(|target| page::not_notified_command(id, AUTHOR, target.clone(), "no sink took it in time"));
    let inputs: Vec<IncidentInput> = notified.chain(missed).collect();
    let stops = matches!(step.run.status, RunStatus::Stopped(_));
    let is_as_planned = |engine: &IncidentEngine| {
        engine.get(id).is_some_and(|current| EscalationState::from_incident(current).stop_reason.is_some() == stops)
    };
    let writes = vec![platform_transaction(operations, draft.clone())];
    if !cache.checkpoint(lease, Vec::new(), writes, &inputs, &draft, is_as_planned).await? {
        return Ok(false);
    }
    record_step_metrics(&node, &step);
    Ok(true)
}

/// Updates metrics and writes logs after a step was stored.
fn record_step_metrics(node: &Node, step: &EscalationStep) {
    let pages = &node.metrics.pages;
    let id = step.run.incident;
    pages.with_label_values(&["queued"]).inc_by(step.pages.len() as u64);
    pages.with_label_values(&["untold"]).inc_by(step.missed_targets.len() as u64);
    for target in &step.missed_targets {
        tracing::error!(incident = %id, target_of_call = target, "no sink accepted a page in time");
    }
    let was_running = step.previous.is_some_and(|previous| !matches!(previous, RunStatus::Stopped(_)));
    if was_running && step.run.status == RunStatus::Stopped(StopReason::Acknowledged) {
        pages.with_label_values(&["acknowledged"]).inc();
    }
    // Nobody has acknowledged, whether or not there is a fallback.
    if step.run.status == RunStatus::Exhausted && step.previous != Some(RunStatus::Exhausted) {
        tracing::error!(incident = %id, "all escalation steps are over and nobody has acknowledged");
        pages.with_label_values(&["exhausted"]).inc();
    }
}

/// Stores notifications about tickets that two regions changed at the same time.
async fn notify_tickets(cache: &IncidentCache, lease: &mut LeaseHandle) -> Result<(), LeaseLost> {
    let node = Arc::clone(&lease.node);
    if node.known_topology.with(|topology| topology.cluster.regions.len() == 1 && topology.former_regions.is_empty()) {
        return Ok(());
    }
    let notifications = merged_ticket_notifications(cache).await.unwrap_or_default();
    for notification in notifications {
        let Ok(operation) = put_operation(
            platform::NOTIFICATIONS,
            notification.key.clone(),
            WriteCondition::Absent,
            &notification,
            notification.key.clone(),
        ) else {
            continue;
        };
        let draft = platform_draft(&node, audit::Action::TicketUpdate, notification.key.clone());
        lease.checkpoint(Vec::new(), vec![platform_transaction(vec![operation], draft)]).await?;
    }
    Ok(())
}

/// Stores the due reminders of an incident. Each has a fixed key and is therefore sent only once.
async fn store_reminders(lease: &mut LeaseHandle, reminders: Vec<Notification>) -> Result<(), LeaseLost> {
    let node = Arc::clone(&lease.node);
    // A transaction has a size limit, and the reminders of one incident must not block those of others.
    for chunk in reminders.chunks(REMINDER_BATCH_MAX) {
        let put = |notification: &Notification| {
            put_operation(
                platform::NOTIFICATIONS,
                notification.key.clone(),
                WriteCondition::Absent,
                notification,
                notification.key.clone(),
            )
        };
        let operations: Vec<_> = chunk.iter().filter_map(|notification| put(notification).ok()).collect();
        let count = operations.len() as u64;
        let draft = platform_draft(&node, audit::Action::EscalationStep, "escalations/reminders".to_owned());
        lease.checkpoint(Vec::new(), vec![platform_transaction(operations, draft)]).await?;
        node.metrics.pages.with_label_values(&["reminded"]).inc_by(count);
    }
    Ok(())
}

fn reminder_notification(incident: &Incident, due: &Reminder) -> Notification {
    let (to, receiver) = recipients(&due.channel);
    let elapsed = match due.mark {
        ReminderMark::Half => "half of the time to report is gone",
        ReminderMark::ThreeQuarters => "three quarters of the time to report are gone",
        ReminderMark::Over => "the time to report is OVER",
    };
    let body = serde_json::json!({
        "incident": due.incident,
        "title": incident.title,
        "severity": incident.severity.name(),
        "tenant": incident.tenant,
        "clock": due.deadline,
        "subject": due.subject,
        "mark": due.mark,
        "due_ms": due.due_ms,
        "target": due.target,
        "person": due.person,
        "receiver": receiver,
    });
    Notification {
        key: format!("reminder/{}", due.id),
        topic: Topic::Page,
        tenant: incident.tenant.to_string(),
        at_ms: due.at_ms,
        severity: incident.severity,
        subject: format!("[{}] {}: {elapsed} ({})", incident.severity.name(), incident.title, due.subject),
        to,
        body: body.to_string(),
    }
}

fn page_notification(candidate: &PageCandidate, due: &DuePage, burst_size: usize) -> Notification {
    let severity = candidate.state.severity;
    let within_ms = due.acknowledge_by_ms.saturating_sub(due.due_ms);
    let prompt = match within_ms {
        0 => "nobody has acknowledged".to_owned(),
        _ => format!("acknowledge within {}", span(within_ms)),
    };
    let (to, receiver) = recipients(&due.channel);
    let body = serde_json::json!({
        "incident": due.incident,
        "title": candidate.title,
        "severity": severity.name(),
        "tenant": candidate.state.tenant,
        "cause": candidate.state.cause,
        "alerts": candidate.alert_count,
        "entities": candidate.entities,
        "tenants": candidate.tenants,
        "policy": due.policy,
        "round": due.round + 1,
        "step": due.step + 1,
        "target": due.target,
        "person": due.person,
        "receiver": receiver,
        "together": burst_size,
        "due_ms": due.due_ms,
        "acknowledge_by_ms": due.acknowledge_by_ms,
    });
    Notification {
        key: format!("{PAGE_KEY_PREFIX}{}", due.id),
        topic: Topic::Page,
        tenant: candidate.state.tenant.to_string(),
        at_ms: due.due_ms,
        severity,
        subject: format!("[{}] {}: {prompt}", severity.name(), candidate.title),
        to,
        body: body.to_string(),
    }
}

/// Updates the metrics of incidents and reporting deadlines.
fn update_gauges<'a>(
    node: &Node,
    config: &EscalationConfig,
    incidents: impl Iterator<Item = &'a Incident>,
    now_ms: u64,
) {
    let incident_gauge = &node.metrics.incidents;
    let deadline_gauge = &node.metrics.reporting_deadlines;
    incident_gauge.reset();
    for state in ["running", "overdue", "nobody_reminded"] {
        deadline_gauge.with_label_values(&[state]).set(0);
    }
    for incident in incidents.filter(|incident| incident.merged_into.is_none()) {
        incident_gauge.with_label_values(&[&*variant_name(&incident.status), incident.severity.name()]).inc();
        let open = |deadline: &ReportingDeadline| match deadline.state(now_ms) {
            DeadlineState::Running { .. } => Some("running"),
            DeadlineState::Overdue { .. } => Some("overdue"),
            _ => None,
        };
        incident.deadlines.iter().filter_map(open).for_each(|state| deadline_gauge.with_label_values(&[state]).inc());
        if config.critical_policy(&incident.tenant).is_none() {
            let open = incident.deadlines.iter().filter(|deadline| deadline.is_open()).count();
            deadline_gauge.with_label_values(&["nobody_reminded"]).add(i64::try_from(open).unwrap_or(i64::MAX));
        }
    }
}
