//! Releases of the program, and their sign-off.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A release to sign off.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewRelease {
    /// The version, such as `1.4.0`.
    pub version: String,
    /// The SHA-256 of the program `holdfast`, in hexadecimal.
    pub sha256: String,
    /// The SHA-256 of the program `holdfast-search`. Without it, nodes that have that program fail their measures.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub search_sha256: Option<String>,
    /// The report of the tests in QA: JUnit XML, or the output of `cargo test`.
    pub qa: String,
    /// The report of the tests in staging, in the same formats.
    pub staging: String,
    /// The reports of chaos drills, at least one.
    pub drills: Vec<String>,
    /// Whether it belongs to a sample company.
    #[serde(default)]
    pub sample: bool,
}

/// A release.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct ReleaseView {
    /// The version.
    pub version: String,
    /// The SHA-256 of the program.
    pub sha256: String,
    /// The result and the SHA-256 of each report.
    pub reports: Vec<String>,
    /// The login of the person who proposed it.
    pub author: String,
    /// The login of the person who signed it off.
    pub signer: String,
    /// The time of the sign-off, in Unix milliseconds.
    pub signed_ms: u64,
    /// Whether the sign-off still counts. It is void once the signer's right is revoked or the release is closed.
    pub valid: bool,
}

/// The releases.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct ReleaseList {
    /// The releases, newest first.
    pub releases: Vec<ReleaseView>,
}
