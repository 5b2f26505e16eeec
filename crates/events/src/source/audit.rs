//! The platform's own audit events, as JSON from the leaves of the audit log.

use crate::event::RejectReason;
use serde::Deserialize;
use std::borrow::Cow;
use std::ops::Deref;

/// An audit event as the platform writes it. Fields of later versions are ignored.
#[derive(Debug, Deserialize)]
#[serde(bound = "'de: 'a")]
pub struct AuditEvent<'a> {
    pub time_ms: u64,
    /// The region that wrote it.
    #[serde(default)]
    pub region: CowStr<'a>,
    /// The node that wrote it.
    #[serde(default)]
    pub node: CowStr<'a>,
    /// The Raft group whose audit log contains it.
    #[serde(default)]
    pub group: u64,
    /// The action: `login.failed`, `record.view`, …
    pub action: CowStr<'a>,
    /// `success`, `failure` or `denied`.
    pub outcome: CowStr<'a>,
    /// The reason for the failure or for the action.
    #[serde(default)]
    pub reason: Option<CowStr<'a>>,
    /// The tenant's name.
    #[serde(default)]
    pub tenant: Option<CowStr<'a>>,
    /// The actor's login name.
    #[serde(default)]
    pub user: Option<CowStr<'a>>,
    #[serde(default)]
    pub session: Option<CowStr<'a>>,
    /// The address from which the actor acted.
    #[serde(default)]
    pub address: Option<CowStr<'a>>,
    /// The object of the action.
    #[serde(default)]
    pub resource: Option<CowStr<'a>>,
    /// The names of the affected fields.
    #[serde(default)]
    pub fields: Vec<CowStr<'a>>,
    /// The id of the request that caused it.
    #[serde(default)]
    pub request_id: Option<CowStr<'a>>,
    /// A digest that commits to the old and new values.
    #[serde(default)]
    pub detail_digest: Option<CowStr<'a>>,
    /// The number of records that were seen, if one action shows several.
    #[serde(default)]
    pub count: Option<u64>,
    /// The country of the address, according to a list on the node that reads the entry. It is not part of the entry.
    #[serde(default)]
    pub country: Option<CowStr<'a>>,
    /// `Service` if a service account acted on a record or a recording. The node that reads the entry adds it too.
    #[serde(default)]
    pub user_type: Option<CowStr<'a>>,
}

/// A text that is borrowed from the JSON unless it has escapes. Serde would copy a plain `Cow` inside an `Option`.
#[derive(Debug, Default, Deserialize, serde::Serialize)]
#[serde(transparent)]
pub struct CowStr<'a>(#[serde(borrow)] Cow<'a, str>);

impl Deref for CowStr<'_> {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0
    }
}

pub fn parse(bytes: &[u8]) -> Result<AuditEvent<'_>, RejectReason> {
    if bytes.iter().all(u8::is_ascii_whitespace) {
        return Err(RejectReason::Empty);
    }
    // One check of the whole encoding is faster than one for each text.
    let event = simdutf8::basic::from_utf8(bytes).map_or_else(|_| serde_json::from_slice(bytes), serde_json::from_str);
    let event: AuditEvent<'_> = event.map_err(|error| {
        if error.is_data() {
            RejectReason::BadField { field: field_in_error(&error.to_string()) }
        } else {
            RejectReason::NotJson { column: error.column() as u64 }
        }
    })?;
    match has_failed(&event.outcome) {
        Some(_) => Ok(event),
        None => Err(RejectReason::BadField { field: "outcome".to_owned() }),
    }
}

/// Returns whether an outcome is a failure, or `None` if it is not a valid outcome.
pub fn has_failed(outcome: &str) -> Option<bool> {
    match outcome {
        "success" => Some(false),
        "failure" | "denied" => Some(true),
        _ => None,
    }
}

/// Returns the field that serde's error message names in backticks.
fn field_in_error(error: &str) -> String {
    error.split('`').nth(1).unwrap_or("value").chars().take(64).collect()
}
