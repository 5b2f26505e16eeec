//! Tests of failed logins: lockouts, responses and audit log entries.

use super::fixture::{Counted, account};
use super::soc::Fixture;
use api::ApiResult;
use api::problem::{AuthFailure, Problem};
use api::types::{Caller, Requester};
use audit::AuditEvent;
use iam::types::{ChangePassword, ChangeSecondFactor, Login, LoginResponse, NewUser};
use identity::password::{HashCost, PasswordHash};
use identity::totp::TotpSecret;
use identity::{Account, Role};
use machine::control::{ControlCommand, ControlOutcome};
use machine::draft::AuditDraft;
use machine::keys;
use model::TenantId;
use std::net::{IpAddr, Ipv4Addr};
use std::ops::Bound;
use std::time::Duration;

const OFFICE: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1));
const RIGHT: &str = "Unlikely-horse-8-battery";
const WRONG: &str = "Unlikely-horse-8-batterie";
/// A pause after which all failures and lockouts have expired.
const QUIET: Duration = Duration::from_secs(16 * 60);

/// Returns the kind of a response, without variable details.
pub(super) fn kind<T>(response: &ApiResult<T>) -> &'static str {
    response.as_ref().err().map_or("in", Problem::kind)
}

impl Fixture {
    /// Creates a user with a second factor.
    pub(super) async fn person(&self, login: &str) -> TotpSecret {
        let entropy = Counted::default();
        let totp = TotpSecret::generate(&entropy);
        let password = PasswordHash::new(RIGHT, HashCost::Cheap, &entropy);
        let account =
            Account { password, totp: Some(totp.clone()), ..account(login, TenantId::PLATFORM, &[Role::Auditor]) };
        let create = ControlCommand::CreateUser { account, draft: AuditDraft::new(audit::Action::UserCreate) };
        assert!(matches!(self.node.propose_control(&create).await, Ok(ControlOutcome::User(_))));
        totp
    }

    pub(super) async fn log_in(
        &self,
        from: IpAddr,
        login: &str,
        password: &str,
        totp: Option<String>,
    ) -> ApiResult<LoginResponse> {
        let caller = Caller::new(from, None);
        self.topics.accounts.login(&caller, Login { login: login.into(), password: password.into(), totp }).await
    }

    /// Logs a user in to a new session. A code works only once.
    async fn session(&self, login: &str, totp: &TotpSecret) -> Requester {
        let begun = self.log_in(OFFICE, login, RIGHT, Some(totp.code(self.node.now_ms()))).await.unwrap();
        self.node.authenticate(Caller::new(OFFICE, Some(begun.token))).await.unwrap()
    }

    /// Returns the user and the reason of each audit log entry for an action.
    pub(super) fn entries(&self, action: &str) -> Vec<(Option<String>, Option<String>)> {
        let space = self.node.home_group().machine.read_store();
        let rows = space.scan(keys::AUDIT_LEAF, Bound::Unbounded, Bound::Unbounded, false, usize::MAX).unwrap();
        let events = rows.iter().map(|(_, leaf)| AuditEvent::decode(leaf).unwrap());
        events.filter(|event| event.action.as_str() == action).map(|event| (event.user, event.reason)).collect()
    }
}

#[tokio::test(start_paused = true)]
async fn an_office_is_not_locked_out_by_the_typing_errors_of_weeks() {
    let fixture = Fixture::start(Vec::new()).await;
    let totp = fixture.person("ann").await;
    for n in 0..100 {
        assert_eq!(kind(&fixture.log_in(OFFICE, &format!("typo{n}"), WRONG, None).await), "credentials-refused");
    }
    let right = || fixture.log_in(OFFICE, "ann", RIGHT, Some(totp.code(fixture.node.now_ms())));
    assert_eq!(kind(&right().await), "too-many-requests", "a hundred within minutes");
    tokio::time::sleep(QUIET).await;
    assert_eq!(kind(&fixture.log_in(OFFICE, "typo", WRONG, None).await), "credentials-refused");
    assert_eq!(kind(&right().await), "in");
}

// Invariant (sessions): Refusals do not reveal which logins exist.
#[tokio::test(start_paused = true)]
async fn nobody_learns_from_refusals_which_logins_exist() {
    let fixture = Fixture::start(Vec::new()).await;
    fixture.person("ann").await;
    let mut responses = Vec::new();
    for login in ["ann", "nobody", "No Login At All"] {
        let mut of_login = Vec::new();
        for host in 0..12 {
            let from = IpAddr::from([198, 51, 100, host]);
            of_login.push(kind(&fixture.log_in(from, login, WRONG, None).await));
        }
        responses.push(of_login);
    }
    assert_eq!(responses[0][9..], ["credentials-refused", "too-many-requests", "too-many-requests"]);
    assert_eq!((&responses[0], &responses[0]), (&responses[1], &responses[2]));
}

#[tokio::test(start_paused = true)]
async fn a_success_clears_failures_only_if_all_came_from_its_address() {
    let fixture = Fixture::start(Vec::new()).await;
    let stranger = IpAddr::from([198, 51, 100, 7]);
    for (login, first, eleventh) in [("ann", OFFICE, "credentials-refused"), ("bob", stranger, "too-many-requests")] {
        let totp = fixture.person(login).await;
        for address in [first].into_iter().chain([OFFICE; 8]) {
            assert_eq!(kind(&fixture.log_in(address, login, WRONG, None).await), "credentials-refused");
        }
        fixture.session(login, &totp).await;
        assert_eq!(kind(&fixture.log_in(first, login, WRONG, None).await), "credentials-refused");
        assert_eq!(kind(&fixture.log_in(first, login, WRONG, None).await), eleventh);
    }
}

#[tokio::test(start_paused = true)]
async fn an_address_is_not_locked_out_with_another_that_shares_its_row() {
    let fixture = Fixture::start(Vec::new()).await;
    let secret = fixture.node.control().session_keys[0].secret.derive("holdfast lockout 1");
    let mut rows = std::collections::BTreeMap::new();
    let mut addresses = (0..u16::MAX).map(|network| IpAddr::from([0x2001, 0xdb8, network, 0, 0, 0, 0, 0]));
    let shared = addresses.find_map(|address| {
        let hash = blake3::keyed_hash(secret.as_bytes(), address.to_string().as_bytes());
        let row = u32::from_be_bytes(*hash.as_bytes().first_chunk().unwrap()) % (1 << 20);
        Some((rows.insert(row, address)?, address))
    });
    let (one, other) = shared.unwrap();
    for n in 0..100 {
        assert_eq!(kind(&fixture.log_in(one, &format!("typo{n}"), WRONG, None).await), "credentials-refused");
    }
    assert_eq!(kind(&fixture.log_in(one, "typo", WRONG, None).await), "too-many-requests");
    for _ in 0..2 {
        assert_eq!(kind(&fixture.log_in(other, "typo", WRONG, None).await), "credentials-refused");
    }
}

#[tokio::test(start_paused = true)]
async fn whoever_has_only_the_token_cannot_guess_password_or_codes() {
    let fixture = Fixture::start(Vec::new()).await;
    for (login, current, refused) in [("ann", WRONG, "credentials-refused"), ("bob", RIGHT, "mfa-required")] {
        let totp = fixture.person(login).await;
        let who = fixture.session(login, &totp).await;
        let change = |current: &str, totp: Option<String>| {
            let request = ChangePassword { current: current.into(), new: "Better-Zebra-9-Stapler".into(), totp };
            fixture.topics.accounts.change_password(&who, request)
        };
        for _ in 0..10 {
            assert_eq!(kind(&change(current, Some("000000".into())).await), refused);
        }
        tokio::time::sleep(Duration::from_secs(60)).await;
        let code = || Some(totp.code(fixture.node.now_ms()));
        assert_eq!(kind(&change(RIGHT, code()).await), "too-many-requests", "{login}");
        tokio::time::sleep(QUIET).await;
        assert_eq!(kind(&change(RIGHT, code()).await), "in", "{login}");
    }
}

#[tokio::test(start_paused = true)]
async fn what_is_wrong_with_a_code_is_said() {
    let fixture = Fixture::start(Vec::new()).await;
    let totp = fixture.person("ann").await;
    let now_ms = fixture.node.now_ms();
    let mut responses = Vec::new();
    for code in [None, Some(now_ms - 90_000), Some(now_ms + 90_000), Some(now_ms), Some(now_ms)] {
        let response = fixture.log_in(OFFICE, "ann", RIGHT, code.map(|at| totp.code(at))).await;
        responses.push(match response {
            Err(Problem::Unauthenticated(why)) => Some(why),
            Err(other) => panic!("{other}"),
            Ok(_) => None,
        });
    }
    let [missing, late, early, right, again] = responses[..] else { panic!("expected five responses") };
    assert_eq!((missing, right, again), (Some(AuthFailure::MfaRequired), None, Some(AuthFailure::CodeUsed)));
    assert!(matches!(late, Some(AuthFailure::CodeLate { seconds: 60..=90 })), "{late:?}");
    // A code for a later time will become valid, so the response must not confirm it. It has only the node's time.
    assert!(matches!(early, Some(AuthFailure::CodeWrong { .. })), "{early:?}");
}

// Invariant (audit): Repeated refusals cannot fill the log, and each one is counted.
#[tokio::test(start_paused = true)]
async fn refusals_that_are_repeated_are_written_once_and_then_counted() {
    let fixture = Fixture::start(Vec::new()).await;
    let refuse = async |from: IpAddr| {
        let bearer = Some("nonsense".to_owned());
        let caller = Caller::new(from, bearer);
        assert_eq!(kind(&fixture.node.authenticate(caller).await), "session-invalid");
    };
    for _ in 0..1_000 {
        refuse(OFFICE).await;
    }
    let said = |why: &str| (None, Some(why.to_owned()));
    assert_eq!(fixture.entries("session.refused"), [said("session-malformed")]);
    refuse(IpAddr::from([198, 51, 100, 1])).await;
    tokio::time::sleep(Duration::from_secs(70)).await;
    let more = said("session-malformed: 999 more within a minute");
    assert_eq!(fixture.entries("session.refused"), [said("session-malformed"), said("session-malformed"), more]);

    for _ in 0..50 {
        assert!(fixture.log_in(OFFICE, "carol", WRONG, None).await.is_err());
    }
    tokio::time::sleep(Duration::from_secs(70)).await;
    let entries = fixture.entries("login.failed");
    let of = |why: &str| entries.iter().filter(|(_, reason)| reason.as_deref() == Some(why)).count();
    assert_eq!((of("credentials"), of("account locked"), entries.len()), (10, 1, 12));
    assert_eq!(entries[11], (Some("carol".into()), Some("account locked: 39 more within a minute".into())));
}

#[tokio::test(start_paused = true)]
async fn whoever_may_not_manage_users_learns_of_no_tenant() {
    let fixture = Fixture::start(Vec::new()).await;
    let name = "bolt".to_owned();
    let allowed_regions = vec![fixture.node.region.id];
    let tenant = ControlCommand::CreateTenant {
        name,
        allowed_regions,
        continuity_class: 0,
        draft: AuditDraft::new(audit::Action::TenantCreate),
    };
    assert!(matches!(fixture.node.propose_control(&tenant).await, Ok(ControlOutcome::Tenant(_))));
    let create = async |tenant: &str| {
        let request = NewUser {
            login: "zed".into(),
            person: "Zed".into(),
            tenant: Some(tenant.into()),
            password: RIGHT.into(),
            grants: Vec::new(),
            change: None,
        };
        fixture.topics.accounts.create_user(&fixture.who, request).await.map(|_| ()).unwrap_err()
    };
    let refused = create("bolt").await;
    assert_eq!((refused.kind(), create("nope").await), ("forbidden", refused));
}

#[tokio::test(start_paused = true)]
async fn everybody_can_have_a_second_factor_and_recover_from_its_loss() {
    let fixture = Fixture::start(Vec::new()).await;
    let own = TotpSecret::generate(&Counted::default());
    let carol = "Unlikely-horse-7-battery";
    let enrol = |code: String| ChangeSecondFactor { current: carol.into(), secret: own.to_base32(), code, totp: None };
    let refused = fixture.topics.accounts.change_second_factor(&fixture.who, enrol("000000".into())).await;
    assert_eq!(kind(&refused), "invalid", "an authenticator that does not work would lock her out");
    let enrolled =
        fixture.topics.accounts.change_second_factor(&fixture.who, enrol(own.code(fixture.node.now_ms()))).await;
    let codes = enrolled.unwrap().recovery_codes;
    assert_eq!(kind(&fixture.node.authenticate(fixture.who.caller.clone()).await), "session-revoked");
    let log_in = |code: Option<&str>| fixture.log_in(OFFICE, "carol", carol, code.map(str::to_owned));
    assert_eq!(kind(&log_in(None).await), "mfa-required");
    assert_eq!(kind(&log_in(Some("aaaa-bbbb-cccc")).await), "mfa-required");
    assert_eq!(kind(&log_in(Some(&codes[0])).await), "in");
    assert_eq!(kind(&log_in(Some(&codes[0])).await), "mfa-required", "each works once");
    assert_eq!(kind(&log_in(Some(&codes[1])).await), "in");
    assert_eq!(kind(&log_in(Some(&own.code(fixture.node.now_ms()))).await), "in");
}

#[tokio::test(start_paused = true)]
async fn a_new_password_is_neither_the_old_one_nor_an_earlier_one() {
    let fixture = Fixture::start(Vec::new()).await;
    let totp = fixture.person("ann").await;
    let change = async |current: &str, new: &str| {
        tokio::time::sleep(Duration::from_secs(60)).await;
        let code = || Some(totp.code(fixture.node.now_ms()));
        let begun = fixture.log_in(OFFICE, "ann", current, code()).await.unwrap();
        let who = fixture.node.authenticate(Caller::new(OFFICE, Some(begun.token))).await.unwrap();
        tokio::time::sleep(Duration::from_secs(60)).await;
        let request = ChangePassword { current: current.into(), new: new.into(), totp: code() };
        kind(&fixture.topics.accounts.change_password(&who, request).await)
    };
    let second = "Better-Zebra-9-Stapler";
    let third = "Quiet-Harbour-Lamp-71";
    assert_eq!(change(RIGHT, RIGHT).await, "invalid", "the current password is refused");
    assert_eq!(change(RIGHT, second).await, "in");
    assert_eq!(change(second, third).await, "in");
    assert_eq!(change(third, RIGHT).await, "invalid", "an earlier password is refused");
}
