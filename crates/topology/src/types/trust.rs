//! Certificates and keys of the cluster, and the request of a node that joins.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The request of a new node.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct JoinRequest {
    /// The whole text of the token.
    pub token: String,
    /// The signing request for the key of its links (ECDSA P-256), as PEM. Only this key may repeat the request.
    pub link_request: String,
    /// The signing request for the key of its API, as PEM.
    pub api_request: String,
    /// The address at which other nodes reach it.
    pub link: String,
    /// The address at which clients reach it.
    pub api: String,
    /// The address of its metrics.
    pub metrics: String,
    /// Further hosts for the certificate of its API, at most 16.
    #[serde(default)]
    pub names: Vec<String>,
    /// The newest feature version of its program, which must not be older than the server's. The default is 4.
    #[serde(default)]
    pub feature_version: Option<u8>,
}

impl JoinRequest {
    /// The feature version of this program.
    pub const FEATURE_VERSION: u8 = machine::compat::FeatureVersion::NEWEST.number();
}

/// All that a new node needs to start.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
pub struct JoinResponse {
    /// The node's id.
    pub id: u64,
    /// The node's name.
    pub name: String,
    /// The name of its region.
    pub region: String,
    /// The topology in the nodes' own encoding, in hexadecimal.
    pub topology: String,
    /// The text of `cluster.toml`, with the present incarnation of each region.
    pub cluster: String,
    /// The certificate of its links, as PEM.
    pub link_certificate: String,
    /// The certificate of its API, as PEM.
    pub api_certificate: String,
    /// The certificates of the cluster's authorities, as PEM.
    pub authorities: Vec<String>,
    /// The audit key of its region; none if the node founds the region, and generates one.
    pub audit_key: Option<String>,
    /// The section `[archive]` of the responding node, so that the new one keeps events as long.
    #[serde(default)]
    pub archive: String,
}

/// The authorities, certificates and signing keys of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TrustView {
    /// The trusted authorities; none before the cluster is adopted.
    pub authorities: Vec<AuthorityView>,
    /// The running rotation of the authority.
    pub rotation: Option<AuthorityRotationView>,
    /// All nodes.
    pub nodes: Vec<NodeCertificates>,
    /// The numbers of the keys whose sessions are valid. The last one signs.
    pub session_keys: Vec<u32>,
    /// The number of the session key that will sign shortly.
    pub next_session_key: Option<u32>,
    /// The regions whose audit key was rotated.
    pub audit_keys: Vec<RegionAuditKeys>,
}

/// A certificate authority.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AuthorityView {
    /// The beginning of the hash of its public key.
    pub id: String,
    /// Whether the nodes have its key.
    pub online: bool,
    /// The certificates that it issues now: `link`, `api`.
    pub issues: Vec<String>,
    /// Its expiry, in Unix milliseconds.
    pub expires_ms: Option<u64>,
}

/// A running rotation of the authority.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AuthorityRotationView {
    /// The time from which the API has certificates of the new authority, in Unix milliseconds.
    pub api_from_ms: u64,
    /// Whether the offline authority is dropped too.
    pub drop_offline: bool,
    /// The things that it waits for.
    pub waiting: Vec<String>,
}

/// The certificates of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NodeCertificates {
    /// The name of the node.
    pub node: String,
    /// Whether the cluster knows the key of its links.
    pub pinned: bool,
    /// Whether other nodes refuse it.
    pub revoked: bool,
    /// The certificate of its links; none if it does not respond.
    pub link: Option<CertificateView>,
    /// The certificate of its API; none if it does not respond.
    pub api: Option<CertificateView>,
}

/// A certificate in use.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CertificateView {
    /// The id of an online authority, or `offline`, `retired` or `foreign`.
    pub authority: String,
    /// Its expiry, in Unix milliseconds.
    pub expires_ms: u64,
}

/// The public audit keys of a region.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RegionAuditKeys {
    /// The name of the region.
    pub region: String,
    /// The keys, oldest first, as `holdfast controls export key` prints them. The last one signs.
    pub keys: Vec<String>,
}

/// The revocation of a node's key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewRevocation {
    /// The name of the node.
    pub node: String,
    /// Whether a data group may lose its majority.
    #[serde(default)]
    pub accept_outage: bool,
}

/// A rotation of the online authority.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewAuthority {
    /// The hours that clients get to trust the new authority, at most 8,760.
    pub api_after_hours: u32,
    /// Whether the offline authority is dropped too.
    #[serde(default)]
    pub drop_offline: bool,
}

/// The certificates whose keys the offline authority signs. All are PEM.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SigningRequests {
    /// The offline authorities that can sign.
    pub offline: Vec<String>,
    /// The online authorities, which it cross-signs if its certificate allows that.
    pub online: Vec<String>,
    /// The API servers, which it signs otherwise. Those with a certificate of another CA are left out.
    pub nodes: Vec<SigningRequest>,
    /// The names of the nodes that do not respond.
    pub silent: Vec<String>,
}

/// The API server of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SigningRequest {
    /// The name of the node.
    pub node: String,
    /// The host at which clients reach it.
    pub host: String,
    /// Its present certificate, as PEM.
    pub certificate: String,
}

/// Certificates of the offline authority.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewSignatures {
    /// Cross-certificates of online authorities, or certificates of API servers, as PEM.
    pub certificates: Vec<String>,
}

/// A rotation of the session key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewSessionKey {
    /// Whether all sessions end at once, also the caller's.
    #[serde(default)]
    pub end_sessions: bool,
}

/// A rotation of a region's audit key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewAuditKey {
    /// The name of the region.
    pub region: String,
}
