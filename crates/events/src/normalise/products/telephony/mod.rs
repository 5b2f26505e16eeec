//! The events that all telephone exchanges give: SIP requests and calls. An empty text stands for an absent value.

mod call;
mod number;
mod plan;
mod request;
#[cfg(test)]
mod tests;
pub mod text;

pub use call::{Call, Outcome};
pub use plan::DialPlan;
pub use request::{FAILED, FORBIDDEN, Request, UNKNOWN_USER, Verdict, WRONG_PASSWORD};
