//! Escalation: decides whom to page about an incident, when, and whom to page next if nobody acknowledges.
//!
//! Read [`parse`] first, which turns a policy document into an [`EscalationConfig`], then [`due_pages`], which computes
//! the due pages, and [`advance`], which records them in an [`EscalationRun`].
//!
//! Pure: due pages are a function of the policy document, the incident and the time. There are no timers to lose: the
//! leaseholder polls, and page ids depend neither on the caller nor on the time, so a failover sends none twice.

mod config;
mod document;
mod due;
mod error;
mod remind;
mod run;
mod schedule;
mod state;
pub mod ticket;

pub use config::{
    Channel, EscalationConfig, Person, Policy, PolicyConditions, PolicyStep, Recipient, Target, Team, Urgency, Webhook,
};
pub use document::parse;
pub use due::{ActivePolicy, DuePage, DuePages, EscalationState, ReachedStep, RunStatus, StopReason, due_pages};
pub use error::{PolicyError, PolicyErrorKind};
pub use remind::{Reminder, ReminderMark, due_reminders};
pub use run::{DELIVERY_TIMEOUT_MS, EscalationRun, PAGES_PER_CALL_MAX, RunUpdate, SENT_MAX, advance};
pub use schedule::{Layer, Override, Schedule};
pub use ticket::Ticket;

/// The most bytes of a policy document, which is stored in one field.
pub const DOCUMENT_SIZE_BYTES_MAX: usize = 48 * 1024;
/// The most people, teams, schedules, webhooks and policies, each.
pub const ITEMS_MAX: usize = 1_024;
/// The most bytes of a name, an address or a URL.
pub const NAME_SIZE_BYTES_MAX: usize = 512;
/// The most members of a team or of a layer of a schedule.
pub const MEMBERS_MAX: usize = 64;
/// The most layers of a schedule.
pub const LAYERS_MAX: usize = 16;
/// The most overrides of a schedule.
pub const OVERRIDES_MAX: usize = 512;
/// The most days of one on-call rotation.
pub const ROTATION_DAYS_MAX: u32 = 366;
/// The most steps of a policy.
pub const STEPS_MAX: usize = 16;
/// The most targets of a step.
pub const TARGETS_MAX: usize = 16;
/// The most times that a policy's steps are repeated.
pub const REPEATS_MAX: u32 = 10;
/// The shortest and longest time to acknowledge a step. Times of seconds are for drills.
pub const ACKNOWLEDGE_RANGE_MS: std::ops::RangeInclusive<u64> = 5_000..=24 * 3_600_000;
/// The most errors that are reported for one document.
pub const ERRORS_MAX: usize = 100;
