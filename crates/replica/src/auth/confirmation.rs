//! Confirmation that this node's copy of the accounts is recent.
//!
//! A node that is cut off from the control group cannot learn that an account was disabled. So it stops accepting the
//! sessions that its configuration excludes. `session::run_confirmation` renews the confirmation; requests never wait
//! for it.

use serde::Deserialize;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The sessions that a node accepts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum CutOffPolicy {
    All,
    /// Sessions that began in the node's region, new logins, and service accounts.
    #[default]
    Local,
    /// No session, login or service account.
    None,
}

/// The time of the last confirmation, and the sessions to accept once it is too old.
pub struct AccountConfirmation {
    pub(super) when_cut_off: CutOffPolicy,
    /// The monotonic time up to which every change is known. The start of the node counts as a confirmation.
    pub(super) confirmed_at_ms: AtomicU64,
    /// The time from the last confirmation before the node's start to that start.
    pub(super) age_at_start: Duration,
}

impl AccountConfirmation {
    pub const fn new(when_cut_off: CutOffPolicy) -> Self {
        Self { when_cut_off, confirmed_at_ms: AtomicU64::new(0), age_at_start: Duration::ZERO }
    }

    /// Sets the time for which the node had been without a confirmation when it started.
    #[must_use]
    pub const fn with_age_at_start(mut self, age_at_start: Duration) -> Self {
        self.age_at_start = age_at_start;
        self
    }

    /// Returns the time since the last confirmation, also if that was before the start.
    pub fn age(&self, monotonic: Duration) -> Duration {
        match self.confirmed_at_ms.load(Ordering::Relaxed) {
            0 => monotonic.saturating_add(self.age_at_start),
            confirmed_at_ms => monotonic.saturating_sub(Duration::from_millis(confirmed_at_ms)),
        }
    }
}
