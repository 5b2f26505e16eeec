//! Access as a request: who asks for which group and why, who approves it, and when it ends.
//!
//! People hold no roles themselves: an [`Access`] puts a person into a [`Group`] of the tenant's [`Concept`] until a
//! given time. [`Access::act`] and [`Access::end`] alone change one, and know no clock and no storage.

mod concept;
mod decide;
mod logs;
mod request;

pub use concept::{Apart, Attestation, Concept, Deputy, Group, GroupRole, Office, Term};
pub use logs::LogKind;
pub use request::{Access, Act, Circle, Refused, Stage, Step, Wish};

/// The time between two reviews of an access: a quarter.
pub const REVIEW_MS: u64 = 91 * model::duration::DAY_MS;
/// The time without a use after which reviews propose to end an access.
pub const UNUSED_MS: u64 = 30 * model::duration::DAY_MS;
