//! Tests of access keys: each is valid at the same times and from the same addresses as the token that it was made
//! from.

use super::{SESSION_ID, SeededEntropy, session_keys, test_account};
use identity::access_key::{AccessKeyId, SecretPurpose};
use identity::service_account::{self, LIFETIME_MS_MAX, OVERLAP_MS, ServiceAccount};
use identity::{Account, Grant, Profile, Role, Session, SessionError, SessionKeys};
use model::{SessionId, UserId};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

const NOW_MS: u64 = 1_800_000_000_000;
const HOUR_MS: u64 = 3_600_000;
const OFFICE: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 1, 0, 1));
const ELSEWHERE: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1));

/// Everything that a check depends on.
#[derive(Clone)]
struct KeyFixture {
    keys: SessionKeys,
    account: Account,
    service_account: Option<ServiceAccount>,
    peer: IpAddr,
    now_ms: u64,
    is_revoked: bool,
}

impl KeyFixture {
    fn new() -> Self {
        let account = test_account(5, vec![Grant::unrestricted(Role::Agent)]);
        Self {
            keys: session_keys(&[1]),
            account,
            service_account: None,
            peer: OFFICE,
            now_ms: NOW_MS,
            is_revoked: false,
        }
    }

    fn profile(&self) -> Arc<Profile> {
        Arc::new(Profile { service_account: self.service_account.clone(), ..Profile::default() })
    }

    fn account_and_profile(&self) -> (Arc<Account>, Arc<Profile>) {
        (Arc::new(self.account.clone()), self.profile())
    }

    fn verify(&self, token: &str) -> Result<Session, SessionError> {
        let is_revoked = |_: SessionId| self.is_revoked;
        match self.service_account {
            Some(_) => {
                service_account::verify(token, self.peer, self.now_ms, is_revoked, |_| Some(self.account_and_profile()))
            }
            None => self.keys.verify(token, self.peer, self.now_ms, is_revoked, |_| Some(self.account_and_profile().0)),
        }
    }

    /// Returns the refusal of a token, after checking that its access key gets the same result.
    fn error_code(&self, token: &str, id: &AccessKeyId) -> Option<&'static str> {
        let id = AccessKeyId::parse(&id.to_string()).unwrap();
        let signed = id.signed_session(
            &self.keys,
            self.peer,
            self.now_ms,
            |_| self.is_revoked,
            |_| Some(self.account_and_profile()),
        );
        assert_eq!(format!("{signed:?}"), format!("{:?}", self.verify(token)));
        signed.err().map(|error| error.code())
    }

    fn secret(&self, id: &AccessKeyId, purpose: SecretPurpose) -> Option<String> {
        id.derive_secret(purpose, &self.keys, |_| self.profile())
    }

    fn log_in(&self, second_factor: bool) -> (String, AccessKeyId) {
        let token = self.keys.issue(&self.account, OFFICE, second_factor, NOW_MS, HOUR_MS, SESSION_ID).token;
        let id = AccessKeyId::from_session(&self.verify(&token).unwrap(), &self.keys).unwrap();
        (token, id)
    }

    fn rotate(&mut self, seed: u8) -> (String, AccessKeyId) {
        let token = self.service_account.as_mut().unwrap().rotate(&self.account.login, NOW_MS, &SeededEntropy(seed));
        let id = AccessKeyId::from_session(&self.verify(&token).unwrap(), &self.keys).unwrap();
        (token, id)
    }
}

#[test]
fn personal_access_key_is_valid_only_while_its_session_is() {
    let (token, id) = KeyFixture::new().log_in(true);
    let changed = Account { epoch: 4, ..KeyFixture::new().account };
    for (fixture, expected_code) in [
        (KeyFixture::new(), None),
        (KeyFixture { keys: session_keys(&[1, 2]), ..KeyFixture::new() }, None),
        (KeyFixture { keys: session_keys(&[2]), ..KeyFixture::new() }, Some("session-unknown-key")),
        (KeyFixture { peer: ELSEWHERE, ..KeyFixture::new() }, Some("session-ip-mismatch")),
        (KeyFixture { now_ms: NOW_MS + HOUR_MS, ..KeyFixture::new() }, Some("session-expired")),
        (KeyFixture { is_revoked: true, ..KeyFixture::new() }, Some("session-revoked")),
        (KeyFixture { account: changed, ..KeyFixture::new() }, Some("session-revoked")),
    ] {
        assert_eq!(fixture.error_code(&token, &id), expected_code);
    }
    let rotated = KeyFixture { keys: session_keys(&[1, 2]), ..KeyFixture::new() };
    assert_eq!(
        AccessKeyId::from_session(&rotated.verify(&token).unwrap(), &rotated.keys).unwrap(),
        id,
        "no session moves to a newer key"
    );
    assert_eq!(KeyFixture { keys: session_keys(&[2]), ..KeyFixture::new() }.secret(&id, SecretPurpose::S3), None);
}

#[test]
fn legacy_unencrypted_access_key_id_is_accepted() {
    let fixture = KeyFixture::new();
    let (token, id) = fixture.log_in(true);
    let plain = AccessKeyId::from_session_unencrypted(&fixture.verify(&token).unwrap());
    assert_eq!(
        (plain.to_string().as_str(), fixture.secret(&plain, SecretPurpose::S3).as_deref()),
        (
            "HFUAEEQUCYMBUHA6EARCIJRIFIWC4MAOBIDAAFACAABQCQPDQVRGSAP3TGEWE2AC",
            Some("YCWQCFF5FSM23VVSK5Q3LTMG4AK753EDJH466NIY")
        )
    );
    assert_eq!(fixture.error_code(&token, &plain), None);
    assert_ne!(id.to_string()[3..], plain.to_string()[3..]);
}

#[test]
fn access_key_secret_differs_by_session_and_purpose() {
    let fixture = KeyFixture::new();
    let [with_factor, without_factor] = [true, false].map(|second_factor| fixture.log_in(second_factor).1);
    assert_eq!(fixture.secret(&without_factor, SecretPurpose::S3), None);
    let cases = [
        (&with_factor, SecretPurpose::S3),
        (&with_factor, SecretPurpose::Ticket),
        (&without_factor, SecretPurpose::Ticket),
    ];
    let [first, second, third] = cases.map(|(id, purpose)| fixture.secret(id, purpose).unwrap());
    assert!(first != second && second != third && first != third);
    assert!(first.len() == 40 && first.bytes().all(|byte| byte.is_ascii_alphanumeric()), "{first}");
}

#[test]
fn service_account_access_key_is_valid_only_while_its_secret_is() {
    let expires_ms = NOW_MS + LIFETIME_MS_MAX;
    let networks = vec!["10.1.0.0/16".parse().unwrap()];
    let service_account = ServiceAccount { owner: UserId::new(3), expires_ms, networks, secrets: Vec::new() };
    let mut fixture = KeyFixture { service_account: Some(service_account), ..KeyFixture::new() };
    let (token, id) = fixture.rotate(1);
    let secret = fixture.secret(&id, SecretPurpose::S3).unwrap();
    fixture.keys = session_keys(&[2]);
    let (_, next) = fixture.rotate(2);
    assert_ne!(fixture.secret(&next, SecretPurpose::S3).unwrap(), secret);
    assert_eq!((fixture.error_code(&token, &id), fixture.secret(&id, SecretPurpose::S3)), (None, Some(secret)));
    let disabled = Account { disabled: true, ..fixture.account.clone() };
    for (changed, expected_code) in [
        (KeyFixture { peer: ELSEWHERE, ..fixture.clone() }, "session-ip-mismatch"),
        (KeyFixture { now_ms: NOW_MS + OVERLAP_MS, ..fixture.clone() }, "session-expired"),
        (KeyFixture { is_revoked: true, ..fixture.clone() }, "session-revoked"),
        (KeyFixture { account: disabled, ..fixture.clone() }, "account-disabled"),
    ] {
        assert_eq!(changed.error_code(&token, &id), Some(expected_code));
    }
    fixture.rotate(3);
    assert_eq!(
        (fixture.error_code(&token, &id), fixture.secret(&id, SecretPurpose::S3)),
        (Some("session-malformed"), None)
    );
}
