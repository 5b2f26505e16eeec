//! Tests of access keys: each is valid exactly as long as, and wherever, its token.

use super::{SESSION, Seed, account, keys};
use identity::access_key::{AccessKeyId, Purpose};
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
struct World {
    keys: SessionKeys,
    account: Account,
    program: Option<ServiceAccount>,
    peer: IpAddr,
    now_ms: u64,
    is_revoked: bool,
}

impl World {
    fn new() -> Self {
        let account = account(5, vec![Grant::whole(Role::Agent)]);
        Self { keys: keys(&[1]), account, program: None, peer: OFFICE, now_ms: NOW_MS, is_revoked: false }
    }

    fn profile(&self) -> Arc<Profile> {
        Arc::new(Profile { program: self.program.clone(), ..Profile::default() })
    }

    fn found(&self) -> (Arc<Account>, Arc<Profile>) {
        (Arc::new(self.account.clone()), self.profile())
    }

    fn verify(&self, token: &str) -> Result<Session, SessionError> {
        let revoked = |_: SessionId| self.is_revoked;
        match self.program {
            Some(_) => service_account::verify(token, self.peer, self.now_ms, revoked, |_| Some(self.found())),
            None => self.keys.verify(token, self.peer, self.now_ms, revoked, |_| Some(self.found().0)),
        }
    }

    /// Returns the refusal of a token, after checking that its access key gets the same result.
    fn refusal(&self, token: &str, id: &AccessKeyId) -> Option<&'static str> {
        let id = AccessKeyId::parse(&id.to_string()).unwrap();
        let signed = id.signed_session(&self.keys, self.peer, self.now_ms, |_| self.is_revoked, |_| Some(self.found()));
        assert_eq!(format!("{signed:?}"), format!("{:?}", self.verify(token)));
        signed.err().map(|error| error.code())
    }

    fn secret(&self, id: &AccessKeyId, purpose: Purpose) -> Option<String> {
        id.secret(purpose, &self.keys, |_| self.profile())
    }

    fn log_in(&self, second_factor: bool) -> (String, AccessKeyId) {
        let token = self.keys.issue(&self.account, OFFICE, second_factor, NOW_MS, HOUR_MS, SESSION).token;
        let id = AccessKeyId::of(&self.verify(&token).unwrap(), &self.keys).unwrap();
        (token, id)
    }

    fn rotate(&mut self, seed: u8) -> (String, AccessKeyId) {
        let token = self.program.as_mut().unwrap().rotate(&self.account.login, NOW_MS, &Seed(seed));
        let id = AccessKeyId::of(&self.verify(&token).unwrap(), &self.keys).unwrap();
        (token, id)
    }
}

#[test]
fn a_person_s_key_ends_with_the_session_and_with_the_key_that_signed_it() {
    let (token, id) = World::new().log_in(true);
    let changed = Account { epoch: 4, ..World::new().account };
    for (world, refusal) in [
        (World::new(), None),
        (World { keys: keys(&[1, 2]), ..World::new() }, None),
        (World { keys: keys(&[2]), ..World::new() }, Some("session-unknown-key")),
        (World { peer: ELSEWHERE, ..World::new() }, Some("session-ip-mismatch")),
        (World { now_ms: NOW_MS + HOUR_MS, ..World::new() }, Some("session-expired")),
        (World { is_revoked: true, ..World::new() }, Some("session-revoked")),
        (World { account: changed, ..World::new() }, Some("session-revoked")),
    ] {
        assert_eq!(world.refusal(&token, &id), refusal);
    }
    let rotated = World { keys: keys(&[1, 2]), ..World::new() };
    assert_eq!(
        AccessKeyId::of(&rotated.verify(&token).unwrap(), &rotated.keys).unwrap(),
        id,
        "no session moves to a newer key"
    );
    assert_eq!(World { keys: keys(&[2]), ..World::new() }.secret(&id, Purpose::S3), None);
}

#[test]
fn a_key_of_the_fourth_release_still_works_and_only_it_shows_the_address() {
    let world = World::new();
    let (token, id) = world.log_in(true);
    let plain = AccessKeyId::plain(&world.verify(&token).unwrap());
    assert_eq!(
        (plain.to_string().as_str(), world.secret(&plain, Purpose::S3).as_deref()),
        (
            "HFUAEEQUCYMBUHA6EARCIJRIFIWC4MAOBIDAAFACAABQCQPDQVRGSAP3TGEWE2AC",
            Some("YCWQCFF5FSM23VVSK5Q3LTMG4AK753EDJH466NIY")
        )
    );
    assert_eq!(world.refusal(&token, &plain), None);
    assert_ne!(id.to_string()[3..], plain.to_string()[3..]);
}

#[test]
fn claims_and_purpose_decide_the_secret_and_s3_needs_a_second_factor() {
    let world = World::new();
    let [with, without] = [true, false].map(|second_factor| world.log_in(second_factor).1);
    assert_eq!(world.secret(&without, Purpose::S3), None);
    let all = [(&with, Purpose::S3), (&with, Purpose::Ticket), (&without, Purpose::Ticket)];
    let [one, two, three] = all.map(|(id, purpose)| world.secret(id, purpose).unwrap());
    assert!(one != two && two != three && one != three);
    assert!(one.len() == 40 && one.bytes().all(|byte| byte.is_ascii_alphanumeric()), "{one}");
}

#[test]
fn a_service_account_s_key_follows_its_secret_and_no_session_key() {
    let expires_ms = NOW_MS + LIFETIME_MS_MAX;
    let networks = vec!["10.1.0.0/16".parse().unwrap()];
    let program = ServiceAccount { owner: UserId::new(3), expires_ms, networks, secrets: Vec::new() };
    let mut world = World { program: Some(program), ..World::new() };
    let (token, id) = world.rotate(1);
    let secret = world.secret(&id, Purpose::S3).unwrap();
    world.keys = keys(&[2]);
    let (_, next) = world.rotate(2);
    assert_ne!(world.secret(&next, Purpose::S3).unwrap(), secret);
    assert_eq!((world.refusal(&token, &id), world.secret(&id, Purpose::S3)), (None, Some(secret)));
    let disabled = Account { disabled: true, ..world.account.clone() };
    for (changed, refusal) in [
        (World { peer: ELSEWHERE, ..world.clone() }, "session-ip-mismatch"),
        (World { now_ms: NOW_MS + OVERLAP_MS, ..world.clone() }, "session-expired"),
        (World { is_revoked: true, ..world.clone() }, "session-revoked"),
        (World { account: disabled, ..world.clone() }, "account-disabled"),
    ] {
        assert_eq!(changed.refusal(&token, &id), Some(refusal));
    }
    world.rotate(3);
    assert_eq!((world.refusal(&token, &id), world.secret(&id, Purpose::S3)), (Some("session-malformed"), None));
}
