//! Confirmation that this node's copy of the accounts is recent.
//!
//! A node that is cut off from the control group cannot learn that somebody has left. So it stops honouring sessions,
//! as far as its configuration says. Requests never wait for a confirmation.

use serde::Deserialize;
use std::sync::atomic::AtomicU64;

/// The sessions that a node honours.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Honoured {
    /// All sessions.
    All,
    /// Sessions that began in the node's region, new logins, and service accounts.
    #[default]
    Local,
    /// No session, login or service account.
    None,
}

/// The age of this node's accounts.
pub struct Confirmation {
    pub(super) when_cut_off: Honoured,
    /// The monotonic time up to which every change is known. The start of the node counts as a confirmation.
    pub(super) at_ms: AtomicU64,
}

impl Confirmation {
    /// Creates the confirmation of a node that has just started.
    pub const fn new(when_cut_off: Honoured) -> Self {
        Self { when_cut_off, at_ms: AtomicU64::new(0) }
    }
}
