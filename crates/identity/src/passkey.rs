//! Passkeys: the relying party of WebAuthn Level 3, in the JSON forms that browsers read and write.
//!
//! Every passkey must verify its user, so it is two factors. No attestation is requested: the public key is taken as
//! the browser reports it, and no CBOR is parsed. The caller checks the challenge, and that it is used once.

use crate::challenge::LIFETIME_MS;
use crate::{Account, base64url};
use keyring::mac::sha256;
use keyring::public::{Algorithm, PublicKey};
use model::UserId;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

pub const PASSKEYS_MAX: usize = 10;
/// The size limit of a credential's id, from the standard.
const ID_BYTES_MAX: usize = 1023;
/// The size limit of a public key; RSA with 8192 bits needs 1062 bytes.
const KEY_BYTES_MAX: usize = 1100;
/// The algorithms by their numbers in COSE, the preferred one first.
const ALGORITHMS: [(i64, Algorithm); 3] =
    [(-8, Algorithm::Ed25519), (-7, Algorithm::Es256Der), (-257, Algorithm::Rs256)];
/// The flags of authenticator data.
const USER_PRESENT: u8 = 0x01;
const USER_VERIFIED: u8 = 0x04;
const HAS_CREDENTIAL: u8 = 0x40;
/// The size of the id of an authenticator's model.
const AAGUID_BYTES: usize = 16;

/// A stored passkey.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Passkey {
    /// The name that its user gave it.
    pub name: String,
    /// The time of the enrolment, in Unix milliseconds.
    pub created_ms: u64,
    credential: Vec<u8>,
    algorithm: Algorithm,
    key: Vec<u8>,
}

/// The site for which passkeys are made.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RelyingParty {
    pub id: String,
    /// The origins of the pages that may use passkeys.
    pub origins: Vec<String>,
}

/// The response of a browser: `PublicKeyCredential.toJSON()`.
#[derive(Clone, Debug, Deserialize)]
pub struct Credential<Response> {
    #[serde(with = "base64url")]
    id: Vec<u8>,
    response: Response,
}

/// The response of an authenticator that has created a passkey.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Registration {
    #[serde(rename = "clientDataJSON", with = "base64url")]
    client_data: Vec<u8>,
    #[serde(with = "base64url")]
    authenticator_data: Vec<u8>,
    #[serde(with = "base64url")]
    public_key: Vec<u8>,
    public_key_algorithm: i64,
}

/// The response of an authenticator that has signed a challenge.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Assertion {
    #[serde(rename = "clientDataJSON", with = "base64url")]
    client_data: Vec<u8>,
    #[serde(with = "base64url")]
    authenticator_data: Vec<u8>,
    #[serde(with = "base64url")]
    signature: Vec<u8>,
    #[serde(with = "base64url")]
    user_handle: Vec<u8>,
}

/// A credential that has passed all checks except that of its challenge, which is left to the caller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VerifiedPasskey {
    pub passkey: Passkey,
    /// The challenge, in base64url.
    pub challenge: String,
    /// The number of signatures that the authenticator has made; 0 if it does not count.
    pub counter: u32,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ClientData {
    r#type: String,
    challenge: String,
    origin: String,
    #[serde(default)]
    cross_origin: bool,
}

impl Passkey {
    /// Returns a short name for the credential, whose own id can have a kilobyte.
    pub fn id(&self) -> String {
        let [a, b, c, d, e, f, g, h, ..] = sha256(&self.credential);
        format!("{:016x}", u64::from_be_bytes([a, b, c, d, e, f, g, h]))
    }
}

impl Credential<Assertion> {
    /// Returns the account that the credential claims to belong to.
    pub fn user(&self) -> Option<UserId> {
        self.response.user_handle.first_chunk().map(|id| UserId::new(u64::from_be_bytes(*id)))
    }
}

impl RelyingParty {
    /// Returns the options for `navigator.credentials.create`.
    pub fn creation_options(&self, challenge: &str, cluster: &str, account: &Account, enrolled: &[Passkey]) -> Value {
        // An authenticator keeps one passkey for each domain and handle, and clusters may share a domain.
        let handle = [&account.id.get().to_be_bytes()[..], &sha256(cluster.as_bytes())[..8]].concat();
        let to_descriptor = |enrolled_passkey: &Passkey| json!({"type": "public-key", "id": base64url::encode(&enrolled_passkey.credential)});
        json!({
            "rp": {"id": self.id, "name": format!("Holdfast {cluster}")},
            "user": {"id": base64url::encode(handle), "name": account.login, "displayName": account.person},
            "challenge": challenge,
            "pubKeyCredParams": ALGORITHMS.map(|(number, _)| json!({"type": "public-key", "alg": number})),
            "timeout": LIFETIME_MS,
            "excludeCredentials": enrolled.iter().map(to_descriptor).collect::<Vec<_>>(),
            "authenticatorSelection":
                {"residentKey": "required", "requireResidentKey": true, "userVerification": "required"},
            "attestation": "none",
        })
    }

    /// Returns the options for `navigator.credentials.get`. They name no account, so they reveal none.
    pub fn request_options(&self, challenge: &str) -> Value {
        json!({"challenge": challenge, "rpId": self.id, "timeout": LIFETIME_MS, "userVerification": "required"})
    }

    /// Verifies a new credential.
    ///
    /// # Errors
    /// The reason why it is refused.
    pub fn register(
        &self,
        credential: Credential<Registration>,
        name: String,
        now_ms: u64,
    ) -> Result<VerifiedPasskey, &'static str> {
        let Credential { id, response } = credential;
        let challenge = self.verify_client_data(&response.client_data, "webauthn.create")?;
        let (counter, created_id) = self.verify_authenticator_data(&response.authenticator_data)?;
        if created_id != Some(&id[..]) || !(1..=ID_BYTES_MAX).contains(&id.len()) {
            return Err("the authenticator data do not match the credential id");
        }
        let supported = ALGORITHMS.into_iter().find(|(number, _)| *number == response.public_key_algorithm);
        let (_, algorithm) = supported.ok_or("unsupported algorithm: use EdDSA, ES256 or RS256")?;
        let key = response.public_key;
        if key.len() > KEY_BYTES_MAX || PublicKey::parse(algorithm, &key).is_none() {
            return Err("the public key is invalid for its algorithm");
        }
        let passkey = Passkey { name, created_ms: now_ms, credential: id, algorithm, key };
        Ok(VerifiedPasskey { passkey, challenge, counter })
    }

    /// Verifies that one of an account's passkeys has signed.
    ///
    /// # Errors
    /// The reason why it is refused. It does not tell which accounts or passkeys exist.
    pub fn verify(
        &self,
        credential: &Credential<Assertion>,
        enrolled: &[Passkey],
    ) -> Result<VerifiedPasskey, &'static str> {
        let Credential { id, response } = credential;
        let challenge = self.verify_client_data(&response.client_data, "webauthn.get")?;
        let (counter, _) = self.verify_authenticator_data(&response.authenticator_data)?;
        let signed = [&response.authenticator_data[..], &sha256(&response.client_data)[..]].concat();
        let has_signed = |enrolled_passkey: &&Passkey| {
            PublicKey::parse(enrolled_passkey.algorithm, &enrolled_passkey.key)
                .is_some_and(|key| key.is_valid_signature(&signed, &response.signature))
        };
        let passkey = enrolled.iter().find(|enrolled_passkey| enrolled_passkey.credential == *id).filter(has_signed);
        let passkey = passkey.ok_or("the passkey is not enrolled, or its signature is wrong")?.clone();
        Ok(VerifiedPasskey { passkey, challenge, counter })
    }

    /// Checks what the browser says about the page, and returns the challenge.
    fn verify_client_data(&self, bytes: &[u8], ceremony: &str) -> Result<String, &'static str> {
        let data: ClientData = serde_json::from_slice(bytes).map_err(|_| "clientDataJSON cannot be read")?;
        if data.r#type != ceremony {
            return Err("clientDataJSON has the wrong type");
        }
        if data.cross_origin || !self.origins.contains(&data.origin) {
            return Err("the page is not one of sessions.passkey_origins, or is in a frame of another site");
        }
        Ok(data.challenge)
    }

    /// Checks domain and flags. Returns the counter, and the id of the credential if one was created.
    fn verify_authenticator_data<'a>(&self, bytes: &'a [u8]) -> Result<(u32, Option<&'a [u8]>), &'static str> {
        // Layout: SHA-256 of the domain, flags, counter (4 bytes); after a creation also AAGUID, id size (2 bytes), id.
        let Some((domain, [flags, a, b, c, d, rest @ ..])) = bytes.split_first_chunk::<32>() else {
            return Err("the authenticator data are too short");
        };
        if *domain != sha256(self.id.as_bytes()) {
            return Err("the passkey belongs to another domain than sessions.passkey_domain");
        }
        if flags & USER_PRESENT == 0 || flags & USER_VERIFIED == 0 {
            return Err("the authenticator has not verified its user, by a PIN or a fingerprint for example");
        }
        let created_id = rest.get(AAGUID_BYTES..).filter(|_| flags & HAS_CREDENTIAL != 0).and_then(|rest| {
            let (size, rest) = rest.split_first_chunk()?;
            rest.get(..usize::from(u16::from_be_bytes(*size)))
        });
        Ok((u32::from_be_bytes([*a, *b, *c, *d]), created_id))
    }
}
