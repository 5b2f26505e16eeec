//! Tests of logins with passkeys, by an authenticator in software.

use super::fixture::{CountingEntropy, PASSWORD};
use super::logins::response_kind;
use super::soc::SocFixture;
use api::ApiResult;
use api::types::{Caller, Requester};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use iam::accounts::login_methods::{LoginMethods, SessionsConfig};
use iam::types::{EnrolledPasskey, PasskeyLogin};
use keyring::SigningKey;
use keyring::mac::sha256;
use serde_json::{Value, from_value, json};
use std::time::Duration;

const CREDENTIAL_ID: [u8; 16] = [9; 16];

fn authenticator_key() -> SigningKey {
    SigningKey::generate(&CountingEntropy::default())
}

fn client_data(ceremony: &str, options: &Value) -> String {
    json!({"type": ceremony, "challenge": options["challenge"], "origin": "https://localhost"}).to_string()
}

impl SocFixture {
    pub(super) async fn enrol_passkey(&self, requester: &Requester) -> ApiResult<EnrolledPasskey> {
        let _ = self.topics.accounts.login_methods.set(LoginMethods::open(&SessionsConfig::default(), 1).unwrap());
        let options = self.topics.accounts.passkey_enrolment_options(requester).await?.public_key;
        let authenticator_data = [&sha256(b"localhost")[..], &[0x45], &[0; 20], &[0, 16], &CREDENTIAL_ID].concat();
        let response = json!({"clientDataJSON": BASE64.encode(client_data("webauthn.create", &options)),
            "authenticatorData": BASE64.encode(authenticator_data), "publicKeyAlgorithm": -8,
            "publicKey": BASE64.encode(authenticator_key().verifying_key().as_bytes())});
        let request =
            json!({"name": "laptop", "credential": {"id": BASE64.encode(CREDENTIAL_ID), "response": response}});
        self.topics.accounts.add_passkey(requester, from_value(request).unwrap()).await
    }

    /// Signs a new challenge, a millisecond after the last one.
    pub(super) async fn sign_challenge(&self, counter: u32) -> PasskeyLogin {
        tokio::time::advance(Duration::from_millis(1)).await;
        let options = self.topics.accounts.passkey_login_options(&self.requester.caller).await.unwrap().public_key;
        let client = client_data("webauthn.get", &options);
        let authenticator_data = [&sha256(b"localhost")[..], &[0x05], &counter.to_be_bytes()].concat();
        let signature = authenticator_key().sign(&[&authenticator_data[..], &sha256(client.as_bytes())].concat());
        let response = json!({"clientDataJSON": BASE64.encode(client), "authenticatorData": BASE64.encode(authenticator_data),
            "signature": BASE64.encode(signature.as_bytes()),
            "userHandle": BASE64.encode(self.requester.session.user().get().to_be_bytes())});
        from_value(json!({"credential": {"id": BASE64.encode(CREDENTIAL_ID), "response": response}})).unwrap()
    }
}

// Invariant (sessions): A passkey's signature works once.
#[tokio::test(start_paused = true)]
async fn passkey_login_response_cannot_be_replayed() {
    let fixture = SocFixture::start(Vec::new()).await;
    fixture.enrol_passkey(&fixture.requester).await.unwrap();
    let log_in_with =
        async |signed| response_kind(&fixture.topics.accounts.passkey_login(&fixture.requester.caller, signed).await);
    let signed = fixture.sign_challenge(0).await;
    let elsewhere = Caller { address: [192, 0, 2, 9].into(), ..fixture.requester.caller.clone() };
    assert_eq!(
        response_kind(&fixture.topics.accounts.passkey_login(&elsewhere, signed.clone()).await),
        "credentials-refused"
    );
    let mut results: [_; 2] = tokio::join!(log_in_with(signed.clone()), log_in_with(signed.clone())).into();
    results.sort_unstable();
    assert_eq!((results, log_in_with(signed).await), (["credentials-refused", "in"], "credentials-refused"));
    assert_eq!(log_in_with(fixture.sign_challenge(5).await).await, "in");
    assert_eq!(log_in_with(fixture.sign_challenge(5).await).await, "credentials-refused");
    let late = fixture.sign_challenge(6).await;
    tokio::time::sleep(Duration::from_secs(5 * 60)).await;
    assert_eq!(log_in_with(late).await, "credentials-refused");
    let recorded = format!("{:?}", fixture.audit_entries("login.failed"));
    assert!(
        ["another address", "was used", "copied", "expired"].iter().all(|reason| recorded.contains(reason)),
        "{recorded}"
    );
}

#[tokio::test(start_paused = true)]
async fn passkey_counts_as_second_factor_and_works_during_password_lockout() {
    let fixture = SocFixture::start(Vec::new()).await;
    let enrolled = fixture.enrol_passkey(&fixture.requester).await.unwrap();
    assert_eq!(
        response_kind(&fixture.enrol_passkey(&fixture.requester).await),
        "forbidden",
        "the session has one factor"
    );
    let by_password = async |password: &str, code| {
        response_kind(&fixture.log_in(fixture.requester.caller.address, "carol", password, code).await)
    };
    assert_eq!(by_password(PASSWORD, None).await, "mfa-required");
    assert_eq!(by_password(PASSWORD, enrolled.recovery_codes.first().cloned()).await, "in");
    for _ in 0..10 {
        by_password("wrong", None).await;
    }
    assert_eq!(by_password(PASSWORD, None).await, "too-many-requests");
    let by_passkey = async || {
        let logged_in =
            fixture.topics.accounts.passkey_login(&fixture.requester.caller, fixture.sign_challenge(0).await).await?;
        let caller = Caller { bearer: Some(logged_in.token), ..fixture.requester.caller.clone() };
        fixture.node.authenticate(caller).await
    };
    let requester = by_passkey().await.unwrap();
    assert!(requester.session.has_second_factor());
    assert_eq!(response_kind(&fixture.enrol_passkey(&requester).await), "conflict");

    tokio::time::sleep(Duration::from_secs(10 * 60)).await;
    let id = &enrolled.passkey.id;
    assert_eq!(
        response_kind(&fixture.topics.accounts.remove_passkey(&requester, id).await),
        "forbidden",
        "the login is old"
    );
    fixture.topics.accounts.remove_passkey(&by_passkey().await.unwrap(), id).await.unwrap();
    assert_eq!(response_kind(&fixture.node.authenticate(fixture.requester.caller.clone()).await), "session-revoked");
    assert_eq!(response_kind(&by_passkey().await), "credentials-refused");
}

#[tokio::test(start_paused = true)]
async fn passkey_domain_change_causes_warning_once_passkeys_exist() {
    use crate::host::passkey_domain::{changed_domain_warning, store_domain};
    let fixture = SocFixture::start(Vec::new()).await;
    let data_dir = tempfile::tempdir().unwrap();
    let run = async |domain: &str| {
        let storing = store_domain(std::sync::Arc::clone(&fixture.node), data_dir.path().into(), domain.into());
        let _ = tokio::time::timeout(Duration::from_secs(1), storing).await;
    };
    run("example.org").await;
    assert_eq!(changed_domain_warning(data_dir.path(), "localhost"), None);
    fixture.enrol_passkey(&fixture.requester).await.unwrap();
    run("localhost").await;
    run("example.org").await;
    assert_eq!(changed_domain_warning(data_dir.path(), "localhost"), None);
    assert!(changed_domain_warning(data_dir.path(), "example.org").unwrap().contains("made for 'localhost'"));
}
