//! Tests of logins with passkeys, by an authenticator in software.

use super::fixture::{Counted, PASSWORD};
use super::logins::kind;
use super::soc::Fixture;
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

const ID: [u8; 16] = [9; 16];

fn key() -> SigningKey {
    SigningKey::generate(&Counted::default())
}

fn client_data(ceremony: &str, options: &Value) -> String {
    json!({"type": ceremony, "challenge": options["challenge"], "origin": "https://localhost"}).to_string()
}

impl Fixture {
    pub(super) async fn enrol(&self, who: &Requester) -> ApiResult<EnrolledPasskey> {
        let _ = self.topics.accounts.login_methods.set(LoginMethods::open(&SessionsConfig::default(), 1).unwrap());
        let options = self.topics.accounts.passkey_enrolment_options(who).await?.public_key;
        let data = [&sha256(b"localhost")[..], &[0x45], &[0; 20], &[0, 16], &ID].concat();
        let response = json!({"clientDataJSON": BASE64.encode(client_data("webauthn.create", &options)),
            "authenticatorData": BASE64.encode(data), "publicKeyAlgorithm": -8,
            "publicKey": BASE64.encode(key().verifying_key().as_bytes())});
        let new = json!({"name": "laptop", "credential": {"id": BASE64.encode(ID), "response": response}});
        self.topics.accounts.add_passkey(who, from_value(new).unwrap()).await
    }

    /// Signs a new challenge, a millisecond after the last one.
    pub(super) async fn signed(&self, counter: u32) -> PasskeyLogin {
        tokio::time::advance(Duration::from_millis(1)).await;
        let options = self.topics.accounts.passkey_login_options(&self.who.caller).await.unwrap().public_key;
        let client = client_data("webauthn.get", &options);
        let data = [&sha256(b"localhost")[..], &[0x05], &counter.to_be_bytes()].concat();
        let signature = key().sign(&[&data[..], &sha256(client.as_bytes())].concat());
        let response = json!({"clientDataJSON": BASE64.encode(client), "authenticatorData": BASE64.encode(data),
            "signature": BASE64.encode(signature.as_bytes()),
            "userHandle": BASE64.encode(self.who.session.user().get().to_be_bytes())});
        from_value(json!({"credential": {"id": BASE64.encode(ID), "response": response}})).unwrap()
    }
}

// Invariant (sessions): A passkey's signature works once.
#[tokio::test(start_paused = true)]
async fn a_signed_challenge_works_once_from_its_address_for_five_minutes() {
    let fixture = Fixture::start(Vec::new()).await;
    fixture.enrol(&fixture.who).await.unwrap();
    let answer = async |signed| kind(&fixture.topics.accounts.passkey_login(&fixture.who.caller, signed).await);
    let signed = fixture.signed(0).await;
    let elsewhere = Caller { address: [192, 0, 2, 9].into(), ..fixture.who.caller.clone() };
    assert_eq!(kind(&fixture.topics.accounts.passkey_login(&elsewhere, signed.clone()).await), "credentials-refused");
    let mut both: [_; 2] = tokio::join!(answer(signed.clone()), answer(signed.clone())).into();
    both.sort_unstable();
    assert_eq!((both, answer(signed).await), (["credentials-refused", "in"], "credentials-refused"));
    assert_eq!(answer(fixture.signed(5).await).await, "in");
    assert_eq!(answer(fixture.signed(5).await).await, "credentials-refused");
    let late = fixture.signed(6).await;
    tokio::time::sleep(Duration::from_secs(5 * 60)).await;
    assert_eq!(answer(late).await, "credentials-refused");
    let recorded = format!("{:?}", fixture.entries("login.failed"));
    assert!(
        ["another address", "was used", "copied", "expired"].iter().all(|why| recorded.contains(why)),
        "{recorded}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_passkey_is_a_second_factor_that_no_lockout_stops() {
    let fixture = Fixture::start(Vec::new()).await;
    let enrolled = fixture.enrol(&fixture.who).await.unwrap();
    assert_eq!(kind(&fixture.enrol(&fixture.who).await), "forbidden", "the session has one factor");
    let by_password =
        async |password: &str, code| kind(&fixture.log_in(fixture.who.caller.address, "carol", password, code).await);
    assert_eq!(by_password(PASSWORD, None).await, "mfa-required");
    assert_eq!(by_password(PASSWORD, enrolled.recovery_codes.first().cloned()).await, "in");
    for _ in 0..10 {
        by_password("wrong", None).await;
    }
    assert_eq!(by_password(PASSWORD, None).await, "too-many-requests");
    let by_passkey = async || {
        let begun = fixture.topics.accounts.passkey_login(&fixture.who.caller, fixture.signed(0).await).await?;
        let caller = Caller { bearer: Some(begun.token), ..fixture.who.caller.clone() };
        fixture.node.authenticate(caller).await
    };
    let who = by_passkey().await.unwrap();
    assert!(who.session.has_second_factor());
    assert_eq!(kind(&fixture.enrol(&who).await), "conflict");

    tokio::time::sleep(Duration::from_secs(10 * 60)).await;
    let id = &enrolled.passkey.id;
    assert_eq!(kind(&fixture.topics.accounts.remove_passkey(&who, id).await), "forbidden", "the login is old");
    fixture.topics.accounts.remove_passkey(&by_passkey().await.unwrap(), id).await.unwrap();
    assert_eq!(kind(&fixture.node.authenticate(fixture.who.caller.clone()).await), "session-revoked");
    assert_eq!(kind(&by_passkey().await), "credentials-refused");
}

#[tokio::test(start_paused = true)]
async fn another_domain_gets_a_warning_once_there_is_a_passkey() {
    use crate::host::passkey_domain::{concern, note};
    let fixture = Fixture::start(Vec::new()).await;
    let data = tempfile::tempdir().unwrap();
    let run = async |domain: &str| {
        let noting = note(std::sync::Arc::clone(&fixture.node), data.path().into(), domain.into());
        let _ = tokio::time::timeout(Duration::from_secs(1), noting).await;
    };
    run("example.org").await;
    assert_eq!(concern(data.path(), "localhost"), None);
    fixture.enrol(&fixture.who).await.unwrap();
    run("localhost").await;
    run("example.org").await;
    assert_eq!(concern(data.path(), "localhost"), None);
    assert!(concern(data.path(), "example.org").unwrap().contains("made for 'localhost'"));
}
