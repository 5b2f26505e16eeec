//! Sites: who may enter them, who did, and what their readers and sensors report.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A list of sites.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct SiteList {
    /// The open sites, by id.
    pub sites: Vec<SiteView>,
}

/// A site and its present state.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct SiteView {
    /// The id in the register `site`.
    pub id: String,
    /// The name.
    pub title: String,
    /// The type: `server` or `terminal`.
    pub kind: String,
    /// The regions whose nodes stand there.
    pub regions: Vec<String>,
    /// The access group whose members may enter.
    pub group: String,
    /// Whether it is made up, for a sample company.
    pub sample: bool,
    /// The people who may enter now.
    pub people: Vec<SiteGrant>,
    /// The latest evidence on each topic.
    pub attestations: Vec<SiteAttestation>,
    /// The badge readers.
    pub readers: Vec<SiteDevice>,
    /// The sensors.
    pub sensors: Vec<SiteDevice>,
    /// The badges that had to be disabled, or have to be.
    pub revocations: Vec<BadgeRevocation>,
    /// The time of the last event of a reader, in Unix milliseconds.
    pub last_event_ms: Option<u64>,
    /// The time by which the visits have to be reviewed, in Unix milliseconds.
    pub review_due_ms: u64,
}

/// A person's permission to enter a site.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct SiteGrant {
    /// The number of the access request.
    pub id: u64,
    /// The person's login.
    pub user: String,
    /// The purpose.
    pub purpose: String,
    /// The reason in the request.
    pub why: String,
    /// The end, in Unix milliseconds.
    pub until_ms: u64,
}

/// The latest evidence of a site on a topic.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct SiteAttestation {
    /// The topic, such as `fire`.
    pub topic: String,
    /// The statement.
    pub text: String,
    /// Whether it found the site in order.
    pub passed: bool,
    /// The login that submitted it.
    pub by: String,
    /// The time that it speaks for, in Unix milliseconds.
    pub dated_ms: u64,
    /// The time from which it is too old, in Unix milliseconds.
    pub expires_ms: u64,
}

/// A badge reader or a sensor.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct SiteDevice {
    /// The reader's door, or the sensor's id.
    pub name: String,
    /// The quantity that a sensor measures.
    pub quantity: Option<String>,
    /// A sensor's last reading.
    pub value: Option<f64>,
    /// The time of its last event, in Unix milliseconds.
    pub heard_ms: Option<u64>,
    /// The time from which it counts as silent, in Unix milliseconds.
    pub due_ms: u64,
    /// The state.
    pub state: SiteDeviceState,
}

/// The state of a reader or sensor: `waiting` until its first event is due, or for news from its region.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum SiteDeviceState {
    /// It reports, within its range.
    Ok,
    /// Its first event is not due yet, or the region that watches it has not said whether it is silent.
    Waiting,
    /// It has not reported for too long.
    Silent,
    /// Its last reading is outside its range.
    OutOfRange,
}

/// A badge whose holder has left, or has lost the last grant for its sites.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct BadgeRevocation {
    /// The badge's id.
    pub badge: String,
    /// The holder's login.
    pub user: String,
    /// Whether the holder's account was disabled or closed.
    pub leaver: bool,
    /// The time at which the authorisation ended, in Unix milliseconds.
    pub since_ms: u64,
    /// The deadline for closing the badge, in Unix milliseconds.
    pub due_ms: u64,
    /// The time at which the badge was closed, in Unix milliseconds.
    pub closed_ms: Option<u64>,
    /// The time for which the badge stayed open, or has so far, in milliseconds.
    pub delay_ms: u64,
}

/// A use of a badge, compared with the grants at its time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SiteVisit {
    /// The time that the reader states, in Unix milliseconds.
    pub at_ms: u64,
    /// The time at which it was reconciled, in Unix milliseconds.
    pub recorded_ms: u64,
    /// The badge's number.
    pub badge: Option<String>,
    /// The holder's login, or else the name that the reader states.
    pub person: Option<String>,
    /// The door.
    pub door: Option<String>,
    /// The direction: `in` or `out`.
    pub direction: Option<String>,
    /// Whether the door opened, or may have.
    pub opened: bool,
    /// True if the reader's outcome is an unknown word, so that nobody knows whether the door opened.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub outcome_unknown: bool,
    /// The result of the comparison.
    pub verdict: VisitVerdict,
    /// The number of the access request that permits it.
    pub grant: Option<u64>,
}

/// The result of comparing a visit with the grants. All but `granted` and `refused` are mismatches.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum VisitVerdict {
    /// A grant permits it.
    Granted,
    /// The door stayed shut.
    Refused,
    /// The person had no grant.
    NoGrant,
    /// The grant's purpose is not permitted at this site.
    WrongPurpose,
    /// The badge was closed.
    ClosedBadge,
    /// The reader names somebody else than the holder.
    OtherHolder,
    /// The badge is not registered.
    UnknownBadge,
    /// The site is not registered.
    UnknownSite,
    /// The holder had left.
    Leaver,
    /// The visit is older than the versions of its site or badge that are kept.
    Unknown,
}

impl VisitVerdict {
    /// Returns whether a review has to look at it.
    pub const fn is_mismatch(self) -> bool {
        !matches!(self, Self::Granted | Self::Refused)
    }
}

/// The visits of a site that took place in a period, or were reported in it.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct SiteReconciliation {
    /// The site's id.
    pub site: String,
    /// The beginning, in Unix milliseconds.
    pub from_ms: u64,
    /// The end, exclusive, in Unix milliseconds.
    pub until_ms: u64,
    /// The number of visits, with the mismatches.
    pub visit_count: u64,
    /// The number of mismatches.
    pub mismatch_count: u64,
    /// The people whom a grant let in, by login.
    pub visitors: Vec<SiteVisitor>,
    /// The first 1,000 visits that are no mismatches.
    pub visits: Vec<SiteVisit>,
    /// The first 1,000 mismatches.
    pub mismatches: Vec<SiteVisit>,
    /// The SHA-256 of the site, the period and all its visits, which a review signs.
    pub hash: String,
}

/// The granted visits of one person.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct SiteVisitor {
    /// The login.
    pub user: String,
    /// The number of visits.
    pub count: u64,
    /// The first time, in Unix milliseconds.
    pub first_ms: u64,
    /// The last time, in Unix milliseconds.
    pub last_ms: u64,
}

/// The review of a site's visits.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SignSiteReview {
    /// The `from_ms` of what was reviewed; by default the end of the last review.
    #[serde(default, deserialize_with = "api::number::optional_timestamp")]
    pub from_ms: Option<u64>,
    /// The `until_ms` of what was reviewed.
    #[serde(deserialize_with = "api::number::timestamp")]
    pub until_ms: u64,
    /// The `hash` of what was reviewed.
    #[schema(pattern = "^[0-9a-f]{64}$")]
    pub hash: String,
    /// The reviewer's findings. Mismatches and objections need them.
    #[serde(default)]
    #[schema(max_length = 2048)]
    pub why: Option<String>,
    /// Whether the reviewer objects. The evidence then fails, and an alert is raised.
    #[serde(default)]
    pub objects: bool,
}
