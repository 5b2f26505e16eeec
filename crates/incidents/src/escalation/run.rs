//! Escalation runs: the stored state of an incident's escalation. A run belongs to one alarm, which starts when the
//! incident is opened, is reopened or becomes more severe.
//!
//! Pure. The leaseholder calls [`advance`], stores the run and its notifications in one transaction, and only then are
//! they sent. So after a failover a stored step is not repeated, and a step that was not stored has sent nothing.

use super::config::EscalationConfig;
use super::due::{Due, DuePage, Reached, RunStatus, due};
use super::state::{ActivePolicy, State};
use crate::Cause;
use detection::id::{IncidentId, NotificationId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The version of the stored form that this program writes.
pub const VERSION: u32 = 1;
/// The most notifications stored at once; the rest follows immediately in the next step.
pub const AT_ONCE_MAX: usize = 16;
/// The most notifications of one run; then the escalation is exhausted.
pub const SENT_MAX: usize = 1_024;
/// The most notifications of one run whose delivery is tracked; further ones are not.
pub const WAITING_MAX: usize = 128;
/// The time after which an unconfirmed notification counts as not delivered, or the step's duration if that is shorter.
pub const DELIVERY_TIMEOUT_MS: u64 = 5 * 60_000;

/// The stored state of an incident's escalation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Run {
    /// The version of the stored form.
    pub version: u32,
    pub incident: IncidentId,
    pub cause: Cause,
    /// The start of the alarm.
    pub begun_ms: u64,
    /// The name of the policy that applies; `None` until it has notified someone.
    pub policy: Option<Arc<str>>,
    /// The time from which the policy's steps count; `None` for the start of the alarm.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from_ms: Option<u64>,
    #[serde(rename = "standing")]
    pub status: RunStatus,
    /// The last step that became due.
    pub reached: Option<Reached>,
    /// The targets that the step `reached` has notified so far, at most [`AT_ONCE_MAX`].
    pub told: Vec<String>,
    /// The ids of all notifications handed over for sending.
    pub sent: BTreeSet<NotificationId>,
    /// The notifications without a recorded delivery, each with its delivery deadline.
    #[serde(default)]
    pub waiting: BTreeMap<NotificationId, u64>,
}

impl Run {
    /// Removes from `waiting` the notifications whose delivery `is_finished` or has timed out. Returns the updated run
    /// and the ids that timed out.
    pub fn heard(&self, now_ms: u64, is_finished: impl Fn(NotificationId) -> bool) -> (Self, Vec<NotificationId>) {
        let mut run = self.clone();
        run.waiting.retain(|id, _| !is_finished(*id));
        let late: Vec<NotificationId> =
            run.waiting.iter().filter(|(_, until_ms)| **until_ms <= now_ms).map(|(id, _)| *id).collect();
        run.waiting.retain(|_, until_ms| *until_ms > now_ms);
        (run, late)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Advance {
    /// The run to store; `None` if nothing changed.
    pub run: Option<Run>,
    /// The notifications to store and send with it.
    pub notifications: Vec<DuePage>,
    /// The time at which to call [`advance`] again, unless the incident or the policy changes earlier.
    pub next_ms: Option<u64>,
}

/// Returns the next step of an incident's escalation, given the stored run.
pub fn advance(stored: Option<&Run>, config: &EscalationConfig, state: &State, now_ms: u64) -> Advance {
    // A new alarm starts a new run, which only takes over the pending deliveries.
    let same_alarm = stored.filter(|run| run.cause == state.cause && run.begun_ms == state.begun_ms);
    let mut run = same_alarm.cloned().unwrap_or_else(|| Run {
        version: VERSION,
        incident: state.incident,
        cause: state.cause,
        begun_ms: state.begun_ms,
        policy: None,
        from_ms: None,
        status: RunStatus::NoPolicy,
        reached: None,
        told: Vec::new(),
        sent: BTreeSet::new(),
        waiting: stored.map(|stored| stored.waiting.clone()).unwrap_or_default(),
    });
    // Passes on which pages were sent, and which policy sent them: that policy keeps its start time.
    let active = run.policy.clone().filter(|_| !run.sent.is_empty());
    let active = active.map(|policy| ActivePolicy { policy, from_ms: run.from_ms.unwrap_or(run.begun_ms) });
    let state = State { sent: state.sent.union(&run.sent).copied().collect(), active, ..state.clone() };
    let Due { mut notifications, mut next_ms, mut status, reached, begun } = due(config, &state, now_ms);
    // Pages that do not fit follow in an immediate next call, unless the run has reached `SENT_MAX`.
    let room = AT_ONCE_MAX.min(SENT_MAX.saturating_sub(run.sent.len()));
    if notifications.len() > room {
        notifications.truncate(room);
        if room == 0 {
            status = RunStatus::Exhausted;
            next_ms = None;
        } else {
            next_ms = Some(now_ms);
        }
    }
    run.status = status;
    if reached.is_some() && reached != run.reached {
        run.reached = reached;
        run.told.clear();
    }
    // A policy and its start time are recorded only when it pages.
    if let Some(begun) = begun.filter(|_| !notifications.is_empty()) {
        run.from_ms = Some(begun.from_ms).filter(|from_ms| *from_ms != run.begun_ms);
        run.policy = Some(begun.policy);
    }
    run.told.extend(notifications.iter().map(|one| one.target.clone()));
    run.told.truncate(AT_ONCE_MAX);
    run.sent.extend(notifications.iter().map(|one| one.id));
    for one in &notifications {
        let step_ms = one.acknowledge_by_ms.saturating_sub(one.due_ms);
        // The final fallback has no duration.
        let within_ms = if step_ms == 0 { DELIVERY_TIMEOUT_MS } else { step_ms.min(DELIVERY_TIMEOUT_MS) };
        if run.waiting.len() < WAITING_MAX {
            run.waiting.insert(one.id, now_ms.saturating_add(within_ms));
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
    Advance { run: is_changed.then_some(run), notifications, next_ms }
}
