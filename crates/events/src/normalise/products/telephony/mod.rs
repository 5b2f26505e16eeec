//! The events that all telephone exchanges (PBXs) share: SIP requests and call records. An empty text means an absent
//! value.

mod call;
pub mod clock;
pub mod number;
pub mod parties;
mod plan;
mod request;
#[cfg(test)]
mod tests;
pub(super) mod text;

pub(super) use call::{Call, Outcome};
pub use plan::DialPlan;
pub(super) use request::{FAILED, FORBIDDEN, Request, UNKNOWN_USER, Verdict, WRONG_PASSWORD};

/// The category of a record that rules about calls do not count, because another stands for its call.
pub const LEG: &str = "call_leg";
