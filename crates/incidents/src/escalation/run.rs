//! Escalation runs: the stored state of an incident's escalation. A run belongs to one alarm, which starts when the
//! incident is opened, is reopened or becomes more severe.
//!
//! Pure. The leaseholder calls [`advance`], stores the run and its notifications in one transaction, and only then are
//! they sent. So after a failover a stored step is not repeated, and a step that was not stored has sent nothing.

use super::config::EscalationConfig;
use super::due::{DuePage, DuePages, ReachedStep, RunStatus, due_pages};
use super::state::{ActivePolicy, EscalationState};
use crate::AlarmCause;
use detection::id::{IncidentId, NotificationId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The version of the stored form that this program writes.
pub const VERSION: u32 = 1;
/// The most notifications stored at once; the rest follows immediately in the next step.
pub const PAGES_PER_CALL_MAX: usize = 16;
/// The most notifications of one run; then the escalation is exhausted.
pub const SENT_MAX: usize = 1_024;
/// The most notifications of one run whose delivery is tracked; further ones are not.
pub const WAITING_MAX: usize = 128;
/// The time after which an unconfirmed notification counts as not delivered, or the step's duration if that is shorter.
pub const DELIVERY_TIMEOUT_MS: u64 = 5 * 60_000;

/// The stored state of an incident's escalation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EscalationRun {
    /// The version of the stored form.
    pub version: u32,
    pub incident: IncidentId,
    pub cause: AlarmCause,
    /// The start of the alarm.
    #[serde(rename = "begun_ms")]
    pub started_ms: u64,
    /// The name of the policy that applies; `None` until it has notified someone.
    pub policy: Option<Arc<str>>,
    /// The time from which the policy's steps count; `None` for the start of the alarm.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from_ms: Option<u64>,
    #[serde(rename = "standing")]
    pub status: RunStatus,
    /// The last step that became due.
    pub reached: Option<ReachedStep>,
    /// The targets that the step `reached` has notified so far, at most [`PAGES_PER_CALL_MAX`].
    #[serde(rename = "told")]
    pub notified: Vec<String>,
    /// The ids of all notifications handed over for sending.
    pub sent: BTreeSet<NotificationId>,
    /// The notifications without a recorded delivery, each with its delivery deadline.
    #[serde(default)]
    pub waiting: BTreeMap<NotificationId, u64>,
}

impl EscalationRun {
    /// Removes from `waiting` the notifications whose delivery `is_finished` or has timed out. Returns the updated run
    /// and the ids that timed out.
    pub fn settle_deliveries(
        &self,
        now_ms: u64,
        is_finished: impl Fn(NotificationId) -> bool,
    ) -> (Self, Vec<NotificationId>) {
        let mut run = self.clone();
        run.waiting.retain(|id, _| !is_finished(*id));
        let timed_out: Vec<NotificationId> =
            run.waiting.iter().filter(|(_, until_ms)| **until_ms <= now_ms).map(|(id, _)| *id).collect();
        run.waiting.retain(|_, until_ms| *until_ms > now_ms);
        (run, timed_out)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RunUpdate {
    /// The run to store; `None` if nothing changed.
    pub run: Option<EscalationRun>,
    /// The notifications to store and send with it.
    pub notifications: Vec<DuePage>,
    /// The time at which to call [`advance`] again, unless the incident or the policy changes earlier.
    pub next_ms: Option<u64>,
}

/// Returns the next step of an incident's escalation, given the stored run.
pub fn advance(
    stored: Option<&EscalationRun>,
    config: &EscalationConfig,
    state: &EscalationState,
    now_ms: u64,
) -> RunUpdate {
    // A new alarm starts a new run, which only takes over the pending deliveries.
    let same_alarm = stored.filter(|run| run.cause == state.cause && run.started_ms == state.started_ms);
    let mut run = same_alarm.cloned().unwrap_or_else(|| EscalationRun {
        version: VERSION,
        incident: state.incident,
        cause: state.cause,
        started_ms: state.started_ms,
        policy: None,
        from_ms: None,
        status: RunStatus::NoPolicy,
        reached: None,
        notified: Vec::new(),
        sent: BTreeSet::new(),
        waiting: stored.map(|stored| stored.waiting.clone()).unwrap_or_default(),
    });
    // Passes on which pages were sent, and which policy sent them: that policy keeps its start time.
    let paging_policy = run.policy.clone().filter(|_| !run.sent.is_empty());
    let paging_policy =
        paging_policy.map(|policy| ActivePolicy { policy, from_ms: run.from_ms.unwrap_or(run.started_ms) });
    let state = EscalationState {
        sent: state.sent.union(&run.sent).copied().collect(),
        active_policy: paging_policy,
        ..state.clone()
    };
    let DuePages { mut notifications, mut next_ms, mut status, reached, active_policy } =
        due_pages(config, &state, now_ms);
    // Pages that do not fit follow in an immediate next call, unless the run has reached `SENT_MAX`.
    let capacity = PAGES_PER_CALL_MAX.min(SENT_MAX.saturating_sub(run.sent.len()));
    if notifications.len() > capacity {
        notifications.truncate(capacity);
        if capacity == 0 {
            status = RunStatus::Exhausted;
            next_ms = None;
        } else {
            next_ms = Some(now_ms);
        }
    }
    run.status = status;
    if reached.is_some() && reached != run.reached {
        run.reached = reached;
        run.notified.clear();
    }
    // A policy and its start time are recorded only when it pages.
    if let Some(active_policy) = active_policy.filter(|_| !notifications.is_empty()) {
        run.from_ms = Some(active_policy.from_ms).filter(|from_ms| *from_ms != run.started_ms);
        run.policy = Some(active_policy.policy);
    }
    run.notified.extend(notifications.iter().map(|page| page.target.clone()));
    run.notified.truncate(PAGES_PER_CALL_MAX);
    run.sent.extend(notifications.iter().map(|page| page.id));
    for page in &notifications {
        let step_ms = page.acknowledge_by_ms.saturating_sub(page.due_ms);
        // The final fallback has no duration.
        let within_ms = if step_ms == 0 { DELIVERY_TIMEOUT_MS } else { step_ms.min(DELIVERY_TIMEOUT_MS) };
        if run.waiting.len() < WAITING_MAX {
            run.waiting.insert(page.id, now_ms.saturating_add(within_ms));
        }
    }
    if matches!(status, RunStatus::Stopped(_)) {
        // The escalation stopped, so deliveries no longer matter.
        run.waiting.clear();
    }
    // The next call is due at the next step or delivery deadline, whichever comes first.
    next_ms = next_ms.into_iter().chain(run.waiting.values().copied()).min();
    // A run that never notified anyone is not stored.
    let is_changed = match stored {
        Some(stored) => *stored != run,
        None => !notifications.is_empty(),
    };
    RunUpdate { run: is_changed.then_some(run), notifications, next_ms }
}
