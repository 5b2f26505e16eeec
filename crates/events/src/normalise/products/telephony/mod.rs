//! The events that all telephone exchanges (PBXs) share: SIP requests and call records. An empty text means an absent
//! value.

mod call;
pub mod call_time;
mod dial_plan;
pub mod number;
pub mod parties;
mod request;
#[cfg(test)]
mod tests;
pub(super) mod text;

pub(super) use call::{CallOutcome, CallRecord};
pub use dial_plan::DialPlan;
pub(super) use request::{AuthVerdict, FAILED, FORBIDDEN, SipRequest, UNKNOWN_USER, WRONG_PASSWORD};

/// The category of a record that rules about calls do not count, because another stands for its call.
pub const LEG_CATEGORY: &str = "call_leg";
