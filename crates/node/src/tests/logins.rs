//! Tests of failed logins: lockouts, responses and audit log entries.

use super::fixture::{CountingEntropy, new_account};
use super::soc::SocFixture;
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
const RIGHT_PASSWORD: &str = "Unlikely-horse-8-battery";
const WRONG_PASSWORD: &str = "Unlikely-horse-8-batterie";
/// A pause after which all failures and lockouts have expired.
const LOCKOUT_EXPIRY: Duration = Duration::from_secs(16 * 60);

/// Returns the kind of a response, without variable details.
pub(super) fn response_kind<T>(response: &ApiResult<T>) -> &'static str {
    response.as_ref().err().map_or("in", Problem::kind)
}

impl SocFixture {
    /// Creates a user with a second factor.
    pub(super) async fn create_user(&self, login: &str) -> TotpSecret {
        let entropy = CountingEntropy::default();
        let totp = TotpSecret::generate(&entropy);
        let password = PasswordHash::new(RIGHT_PASSWORD, HashCost::Cheap, &entropy);
        let account =
            Account { password, totp: Some(totp.clone()), ..new_account(login, TenantId::PLATFORM, &[Role::Auditor]) };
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
    async fn open_session(&self, login: &str, totp: &TotpSecret) -> Requester {
        let logged_in = self.log_in(OFFICE, login, RIGHT_PASSWORD, Some(totp.code(self.node.now_ms()))).await.unwrap();
        self.node.authenticate(Caller::new(OFFICE, Some(logged_in.token))).await.unwrap()
    }

    /// Returns the user and the reason of each audit log entry for an action.
    pub(super) fn audit_entries(&self, action: &str) -> Vec<(Option<String>, Option<String>)> {
        let state_store = self.node.home_group().machine.read_store();
        let rows = state_store.scan(keys::AUDIT_LEAF, Bound::Unbounded, Bound::Unbounded, false, usize::MAX).unwrap();
        let events = rows.iter().map(|(_, leaf)| AuditEvent::decode(leaf).unwrap());
        events.filter(|event| event.action.as_str() == action).map(|event| (event.user, event.reason)).collect()
    }
}

#[tokio::test(start_paused = true)]
async fn ip_address_lockout_forgets_old_login_failures() {
    let fixture = SocFixture::start(Vec::new()).await;
    let totp = fixture.create_user("ann").await;
    for n in 0..100 {
        assert_eq!(
            response_kind(&fixture.log_in(OFFICE, &format!("typo{n}"), WRONG_PASSWORD, None).await),
            "credentials-refused"
        );
    }
    let right = || fixture.log_in(OFFICE, "ann", RIGHT_PASSWORD, Some(totp.code(fixture.node.now_ms())));
    assert_eq!(response_kind(&right().await), "too-many-requests", "a hundred within minutes");
    tokio::time::sleep(LOCKOUT_EXPIRY).await;
    assert_eq!(response_kind(&fixture.log_in(OFFICE, "typo", WRONG_PASSWORD, None).await), "credentials-refused");
    assert_eq!(response_kind(&right().await), "in");
}

// Invariant (sessions): Refusals do not reveal which logins exist.
#[tokio::test(start_paused = true)]
async fn login_failures_do_not_reveal_which_accounts_exist() {
    let fixture = SocFixture::start(Vec::new()).await;
    fixture.create_user("ann").await;
    let mut responses = Vec::new();
    for login in ["ann", "nobody", "No Login At All"] {
        let mut kinds = Vec::new();
        for host in 0..12 {
            let from = IpAddr::from([198, 51, 100, host]);
            kinds.push(response_kind(&fixture.log_in(from, login, WRONG_PASSWORD, None).await));
        }
        responses.push(kinds);
    }
    assert_eq!(responses[0][9..], ["credentials-refused", "too-many-requests", "too-many-requests"]);
    assert_eq!((&responses[0], &responses[0]), (&responses[1], &responses[2]));
}

#[tokio::test(start_paused = true)]
async fn successful_login_clears_only_failures_from_same_address() {
    let fixture = SocFixture::start(Vec::new()).await;
    let stranger = IpAddr::from([198, 51, 100, 7]);
    for (login, first_address, eleventh) in
        [("ann", OFFICE, "credentials-refused"), ("bob", stranger, "too-many-requests")]
    {
        let totp = fixture.create_user(login).await;
        for address in [first_address].into_iter().chain([OFFICE; 8]) {
            assert_eq!(
                response_kind(&fixture.log_in(address, login, WRONG_PASSWORD, None).await),
                "credentials-refused"
            );
        }
        fixture.open_session(login, &totp).await;
        assert_eq!(
            response_kind(&fixture.log_in(first_address, login, WRONG_PASSWORD, None).await),
            "credentials-refused"
        );
        assert_eq!(response_kind(&fixture.log_in(first_address, login, WRONG_PASSWORD, None).await), eleventh);
    }
}

#[tokio::test(start_paused = true)]
async fn addresses_with_colliding_hashes_are_locked_out_separately() {
    let fixture = SocFixture::start(Vec::new()).await;
    let secret = fixture.node.control().session_keys[0].secret.derive("holdfast lockout 1");
    let mut rows = std::collections::BTreeMap::new();
    let mut addresses = (0..u16::MAX).map(|network| IpAddr::from([0x2001, 0xdb8, network, 0, 0, 0, 0, 0]));
    let collision = addresses.find_map(|address| {
        let hash = blake3::keyed_hash(secret.as_bytes(), address.to_string().as_bytes());
        let row = u32::from_be_bytes(*hash.as_bytes().first_chunk().unwrap()) % (1 << 20);
        Some((rows.insert(row, address)?, address))
    });
    let (locked, other) = collision.unwrap();
    for n in 0..100 {
        assert_eq!(
            response_kind(&fixture.log_in(locked, &format!("typo{n}"), WRONG_PASSWORD, None).await),
            "credentials-refused"
        );
    }
    assert_eq!(response_kind(&fixture.log_in(locked, "typo", WRONG_PASSWORD, None).await), "too-many-requests");
    for _ in 0..2 {
        assert_eq!(response_kind(&fixture.log_in(other, "typo", WRONG_PASSWORD, None).await), "credentials-refused");
    }
}

#[tokio::test(start_paused = true)]
async fn password_change_attempts_are_rate_limited() {
    let fixture = SocFixture::start(Vec::new()).await;
    for (login, current, refused) in
        [("ann", WRONG_PASSWORD, "credentials-refused"), ("bob", RIGHT_PASSWORD, "mfa-required")]
    {
        let totp = fixture.create_user(login).await;
        let requester = fixture.open_session(login, &totp).await;
        let change = |current: &str, totp: Option<String>| {
            let request = ChangePassword { current: current.into(), new: "Better-Zebra-9-Stapler".into(), totp };
            fixture.topics.accounts.change_password(&requester, request)
        };
        for _ in 0..10 {
            assert_eq!(response_kind(&change(current, Some("000000".into())).await), refused);
        }
        tokio::time::sleep(Duration::from_secs(60)).await;
        let code = || Some(totp.code(fixture.node.now_ms()));
        assert_eq!(response_kind(&change(RIGHT_PASSWORD, code()).await), "too-many-requests", "{login}");
        tokio::time::sleep(LOCKOUT_EXPIRY).await;
        assert_eq!(response_kind(&change(RIGHT_PASSWORD, code()).await), "in", "{login}");
    }
}

#[tokio::test(start_paused = true)]
async fn totp_failures_have_specific_errors() {
    let fixture = SocFixture::start(Vec::new()).await;
    let totp = fixture.create_user("ann").await;
    let now_ms = fixture.node.now_ms();
    let mut responses = Vec::new();
    for code in [None, Some(now_ms - 90_000), Some(now_ms + 90_000), Some(now_ms), Some(now_ms)] {
        let response = fixture.log_in(OFFICE, "ann", RIGHT_PASSWORD, code.map(|time_ms| totp.code(time_ms))).await;
        responses.push(match response {
            Err(Problem::Unauthenticated(reason)) => Some(reason),
            Err(other) => panic!("{other}"),
            Ok(_) => None,
        });
    }
    let [missing, late, early, right, reused] = responses[..] else { panic!("expected five responses") };
    assert_eq!((missing, right, reused), (Some(AuthFailure::MfaRequired), None, Some(AuthFailure::CodeUsed)));
    assert!(matches!(late, Some(AuthFailure::CodeLate { seconds: 60..=90 })), "{late:?}");
    // A code for a later time will become valid, so the response must not confirm it. It has only the node's time.
    assert!(matches!(early, Some(AuthFailure::CodeWrong { .. })), "{early:?}");
}

// Invariant (audit): Repeated refusals cannot fill the log, and each one is counted.
#[tokio::test(start_paused = true)]
async fn repeated_authentication_failures_are_audited_once_then_counted() {
    let fixture = SocFixture::start(Vec::new()).await;
    let refuse = async |from: IpAddr| {
        let bearer = Some("nonsense".to_owned());
        let caller = Caller::new(from, bearer);
        assert_eq!(response_kind(&fixture.node.authenticate(caller).await), "session-invalid");
    };
    for _ in 0..1_000 {
        refuse(OFFICE).await;
    }
    let entry_with = |text: &str| (None, Some(text.to_owned()));
    assert_eq!(fixture.audit_entries("session.refused"), [entry_with("session-malformed")]);
    refuse(IpAddr::from([198, 51, 100, 1])).await;
    tokio::time::sleep(Duration::from_secs(70)).await;
    let summary = entry_with("session-malformed: 999 more within a minute");
    assert_eq!(
        fixture.audit_entries("session.refused"),
        [entry_with("session-malformed"), entry_with("session-malformed"), summary]
    );

    for _ in 0..50 {
        assert!(fixture.log_in(OFFICE, "carol", WRONG_PASSWORD, None).await.is_err());
    }
    tokio::time::sleep(Duration::from_secs(70)).await;
    let entries = fixture.audit_entries("login.failed");
    let count_with = |text: &str| entries.iter().filter(|(_, reason)| reason.as_deref() == Some(text)).count();
    assert_eq!((count_with("credentials"), count_with("account locked"), entries.len()), (10, 1, 12));
    assert_eq!(entries[11], (Some("carol".into()), Some("account locked: 39 more within a minute".into())));
}

#[tokio::test(start_paused = true)]
async fn forbidden_user_creation_hides_tenant_existence() {
    let fixture = SocFixture::start(Vec::new()).await;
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
            password: RIGHT_PASSWORD.into(),
            grants: Vec::new(),
            change: None,
        };
        fixture.topics.accounts.create_user(&fixture.requester, request).await.map(|_| ()).unwrap_err()
    };
    let error = create("bolt").await;
    assert_eq!((error.kind(), create("nope").await), ("forbidden", error));
}

#[tokio::test(start_paused = true)]
async fn login_accepts_enrolled_totp_and_single_use_recovery_codes() {
    let fixture = SocFixture::start(Vec::new()).await;
    let secret = TotpSecret::generate(&CountingEntropy::default());
    let password = "Unlikely-horse-7-battery";
    let enrol =
        |code: String| ChangeSecondFactor { current: password.into(), secret: secret.to_base32(), code, totp: None };
    let refused = fixture.topics.accounts.change_second_factor(&fixture.requester, enrol("000000".into())).await;
    assert_eq!(response_kind(&refused), "invalid", "an authenticator that does not work would lock her out");
    let enrolled = fixture
        .topics
        .accounts
        .change_second_factor(&fixture.requester, enrol(secret.code(fixture.node.now_ms())))
        .await;
    let codes = enrolled.unwrap().recovery_codes;
    assert_eq!(response_kind(&fixture.node.authenticate(fixture.requester.caller.clone()).await), "session-revoked");
    let log_in = |code: Option<&str>| fixture.log_in(OFFICE, "carol", password, code.map(str::to_owned));
    assert_eq!(response_kind(&log_in(None).await), "mfa-required");
    assert_eq!(response_kind(&log_in(Some("aaaa-bbbb-cccc")).await), "mfa-required");
    assert_eq!(response_kind(&log_in(Some(&codes[0])).await), "in");
    assert_eq!(response_kind(&log_in(Some(&codes[0])).await), "mfa-required", "each works once");
    assert_eq!(response_kind(&log_in(Some(&codes[1])).await), "in");
    assert_eq!(response_kind(&log_in(Some(&secret.code(fixture.node.now_ms()))).await), "in");
}

#[tokio::test(start_paused = true)]
async fn password_change_rejects_current_and_earlier_passwords() {
    let fixture = SocFixture::start(Vec::new()).await;
    let totp = fixture.create_user("ann").await;
    let change = async |current: &str, new: &str| {
        tokio::time::sleep(Duration::from_secs(60)).await;
        let code = || Some(totp.code(fixture.node.now_ms()));
        let logged_in = fixture.log_in(OFFICE, "ann", current, code()).await.unwrap();
        let requester = fixture.node.authenticate(Caller::new(OFFICE, Some(logged_in.token))).await.unwrap();
        tokio::time::sleep(Duration::from_secs(60)).await;
        let request = ChangePassword { current: current.into(), new: new.into(), totp: code() };
        response_kind(&fixture.topics.accounts.change_password(&requester, request).await)
    };
    let second = "Better-Zebra-9-Stapler";
    let third = "Quiet-Harbour-Lamp-71";
    assert_eq!(change(RIGHT_PASSWORD, RIGHT_PASSWORD).await, "invalid", "the current password is refused");
    assert_eq!(change(RIGHT_PASSWORD, second).await, "in");
    assert_eq!(change(second, third).await, "in");
    assert_eq!(change(third, RIGHT_PASSWORD).await, "invalid", "an earlier password is refused");
}
