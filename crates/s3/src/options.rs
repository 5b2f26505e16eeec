//! The settings of the endpoint.

use std::time::Duration;

#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// The time after its signing for which a link is honoured, however long it declares to be valid.
    pub link_minutes: u32,
    /// The time after which a transfer ends if its client sends or reads nothing.
    pub stall: Duration,
}
