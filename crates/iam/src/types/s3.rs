//! Credentials for the S3 endpoint.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The settings of a client of S3. They have the rights of the session or the secret that asked for them.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
pub struct S3Credentials {
    /// The value of `AWS_ACCESS_KEY_ID`.
    #[schema(example = "HFPA4EQUCYMBUHA6EARCIJRIFIWC4MA")]
    pub access_key_id: String,
    /// The value of `AWS_SECRET_ACCESS_KEY`.
    pub secret_access_key: String,
    /// The time at which they end at the latest, in Unix milliseconds.
    pub expires_ms: u64,
    /// The value of `AWS_DEFAULT_REGION`.
    #[schema(example = "eu")]
    pub region: String,
    /// The value of `AWS_ENDPOINT_URL`; none if the node that responds does not serve S3.
    #[schema(example = "https://eu-1.example.com:7403")]
    pub endpoint: Option<String>,
    /// The endpoints of the nodes that respond, by region of the tenant. The credentials work at all of them.
    #[serde(default)]
    pub endpoints: std::collections::BTreeMap<String, Vec<String>>,
}
