//! The settings of the endpoint.

use std::time::Duration;

#[derive(Clone, Debug, Default)]
pub struct S3Options {
    /// If set, the time for which a link is valid after it was signed, however long it declares to be.
    pub link_minutes: Option<u32>,
    /// The time after which a transfer ends if its client sends or reads nothing.
    pub stall_timeout: Duration,
    /// The time that transfers get to finish when the node stops.
    pub drain_timeout: Duration,
    /// The names of the endpoint, in lower case. `BUCKET.NAME` is a bucket.
    pub domains: Vec<String>,
    /// Whether `domains` is complete, so that requests to other host names are refused.
    pub has_all_domains: bool,
    pub origins: api::AllowedOrigins,
    /// The name of this region as S3 credentials have it.
    pub region: String,
}
