//! A use of a badge at a door, as sources deliver it: one JSON object, whatever format the badge readers use.
//!
//! The module holds pure data. The source maps the readers' columns to these fields.

use crate::event::RejectReason;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The result of a badge use.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BadgeOutcome {
    Granted,
    Denied,
}

/// The direction in which the person went.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BadgeDirection {
    /// Into the site.
    In,
    /// Out of the site.
    Out,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct BadgeUse {
    pub time_ms: u64,
    /// The badge's number.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub badge: Option<String>,
    /// The holder of the badge, by login name if there is one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub person: Option<String>,
    /// The kind of holder: employee, contractor or visitor.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub person_kind: Option<String>,
    /// The person whom a visitor visits.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
    /// The door or its reader.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub door: Option<String>,
    /// The building or place.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub site: Option<String>,
    /// The platform's region in which the site lies.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub direction: Option<BadgeDirection>,
    /// Whether the door opened.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub outcome: Option<BadgeOutcome>,
    /// The reason if it did not.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// Columns without an assigned meaning, by their headers.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub other: BTreeMap<String, String>,
}

pub fn parse(bytes: &[u8]) -> Result<BadgeUse, RejectReason> {
    let badge_use: BadgeUse = serde_json::from_slice(bytes).map_err(|error| match error.is_data() {
        true => RejectReason::BadField { field: error.to_string().split('`').nth(1).unwrap_or("value").to_owned() },
        false => RejectReason::NotJson { column: error.column() as u64 },
    })?;
    if badge_use.badge.is_none() && badge_use.person.is_none() {
        return Err(RejectReason::BadField { field: "badge".to_owned() });
    }
    Ok(badge_use)
}
