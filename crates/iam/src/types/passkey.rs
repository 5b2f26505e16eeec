//! Passkeys. Options and credentials have the JSON forms of WebAuthn Level 3.

use identity::passkey::{Assertion, Credential, Registration};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The options for a browser, with a challenge that works for five minutes, in this region and from this address.
#[derive(Clone, Debug, Serialize, ToSchema)]
pub struct PasskeyOptions {
    /// The argument of `PublicKeyCredential.parseCreationOptionsFromJSON` or `parseRequestOptionsFromJSON`.
    #[serde(rename = "publicKey")]
    #[schema(value_type = Object)]
    pub public_key: serde_json::Value,
}

/// A login with a passkey.
#[derive(Clone, Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PasskeyLogin {
    /// The result of `navigator.credentials.get`, from its `toJSON`.
    #[schema(value_type = Object)]
    pub credential: Credential<Assertion>,
}

/// A passkey to enrol.
#[derive(Clone, Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewPasskey {
    /// A name that tells it from the user's other passkeys.
    #[schema(min_length = 1, max_length = 64, example = "laptop")]
    pub name: String,
    /// The result of `navigator.credentials.create`, from its `toJSON`.
    #[schema(value_type = Object)]
    pub credential: Credential<Registration>,
}

/// A passkey.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct PasskeyView {
    /// The id.
    pub id: String,
    /// The name.
    pub name: String,
    /// The time of the enrolment, in Unix milliseconds.
    pub created_ms: u64,
}

/// A newly enrolled passkey.
#[derive(Clone, Serialize, ToSchema)]
pub struct EnrolledPasskey {
    /// The passkey.
    pub passkey: PasskeyView,
    /// Recovery codes, if the account had none. They are shown only here.
    pub recovery_codes: Vec<String>,
}

/// A list of passkeys.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct PasskeyList {
    /// The passkeys, oldest first.
    pub passkeys: Vec<PasskeyView>,
}
