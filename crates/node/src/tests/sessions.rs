//! Tests of first logins, of the ends of sessions in the audit log, and of the recovery of an administrator.

use super::fixture::{CountingEntropy, PASSWORD, new_account, wait_for};
use super::logins::response_kind;
use super::soc::SocFixture;
use api::types::{Caller, Requester};
use audit::AuditEvent;
use iam::accounts::{Accounts, open_sessions};
use iam::types::{ChangePassword, Login};
use identity::access::{AccessPolicy, Group, GroupRole};
use identity::password::HashCost;
use identity::strict::StrictChange;
use identity::totp::TotpSecret;
use identity::{Account, Grant, Profile, RecoveryCode, Role};
use machine::command::RecordSelection;
use machine::control::erasure::ErasureChange;
use machine::control::{ControlCommand, ControlOutcome, platform};
use machine::draft::AuditDraft;
use machine::keys;
use model::TenantId;
use serde_json::{from_value, json};
use std::net::{IpAddr, Ipv4Addr};
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;

const OFFICE: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1));
const NEW_PASSWORD: &str = "Better-Zebra-9-Stapler";

fn draft() -> AuditDraft {
    AuditDraft::new(audit::Action::UserUpdate)
}

async fn create_account(fixture: &SocFixture, account: Account) {
    let outcome = fixture.node.propose_control(&ControlCommand::CreateUser { account, draft: draft() }).await;
    assert!(matches!(outcome, Ok(ControlOutcome::User(_))), "{outcome:?}");
}

async fn create_acme(fixture: &SocFixture) -> TenantId {
    let name = "acme".to_owned();
    let allowed_regions = vec![fixture.node.region.id];
    let command = ControlCommand::CreateTenant { name, allowed_regions, continuity_class: 0, draft: draft() };
    fixture.node.propose_control(&command).await.unwrap();
    fixture.node.control().tenant("acme").unwrap().id
}

/// Creates an administrator who has not logged in yet.
async fn create_administrator(fixture: &SocFixture, login: &str, tenant: TenantId) -> TotpSecret {
    let totp = TotpSecret::generate(&CountingEntropy::default());
    let base = new_account(login, tenant, &[Role::TenantAdmin]);
    create_account(fixture, Account { totp: Some(totp.clone()), must_change: true, ..base }).await;
    totp
}

fn stored_account(fixture: &SocFixture, login: &str) -> Account {
    Account::clone(fixture.node.control().user(login).unwrap())
}

async fn open_session(fixture: &SocFixture, login: &str, totp: Option<&TotpSecret>) -> Requester {
    let code = totp.map(|totp| totp.code(fixture.node.world.clock.wall_ms()));
    let logged_in = fixture.log_in(OFFICE, login, PASSWORD, code).await.unwrap();
    fixture.node.authenticate(Caller::new(OFFICE, Some(logged_in.token))).await.unwrap()
}

async fn change_password(
    fixture: &SocFixture,
    requester: &Requester,
    (current, new): (&str, &str),
    totp: Option<&str>,
) -> &'static str {
    let request = ChangePassword { current: current.into(), new: new.into(), totp: totp.map(str::to_owned) };
    response_kind(&fixture.topics.accounts.change_password(requester, request).await)
}

/// Returns the entries with an action, of the home group and of the control group.
fn audit_events(fixture: &SocFixture, action: &str) -> Vec<AuditEvent> {
    let mut events = Vec::new();
    for state_store in [fixture.node.home_group().machine.read_store(), fixture.node.control.machine.read_store()] {
        let rows = state_store.scan(keys::AUDIT_LEAF, Bound::Unbounded, Bound::Unbounded, false, usize::MAX).unwrap();
        events.extend(rows.iter().map(|(_, leaf)| AuditEvent::decode(leaf).unwrap()));
    }
    events.retain(|event| event.action.as_str() == action);
    events
}

fn open_session_count(fixture: &SocFixture) -> usize {
    let select = RecordSelection::Range { from: String::new(), to: None, after: None, limit: 500 };
    fixture.node.platform_records(platform::SESSIONS, &select).unwrap().records.len()
}

#[tokio::test(start_paused = true)]
async fn first_login_needs_only_one_totp_code() {
    let fixture = SocFixture::start(Vec::new()).await;
    let acme = create_acme(&fixture).await;
    for (login, sends_code) in [("ann", false), ("bob", true)] {
        let totp = create_administrator(&fixture, login, acme).await;
        let used_code = totp.code(fixture.node.world.clock.wall_ms());
        let first_session = open_session(&fixture, login, Some(&totp)).await;
        assert_eq!(
            change_password(
                &fixture,
                &first_session,
                (PASSWORD, NEW_PASSWORD),
                sends_code.then_some(used_code.as_str())
            )
            .await,
            "in"
        );
        let next = fixture.topics.accounts.session_after_password_change(&first_session).await.unwrap();
        assert_eq!(response_kind(&fixture.node.authenticate(first_session.caller.clone()).await), "session-revoked");
        let next = fixture.node.authenticate(Caller::new(OFFICE, Some(next.token))).await.unwrap();
        assert!(next.session.scope(acme).is_ok());
        assert_eq!(next.session.expires_ms(), first_session.session.expires_ms());
        assert_eq!(
            change_password(&fixture, &next, (NEW_PASSWORD, "Quiet-Harbour-Lamp-71"), None).await,
            "mfa-required"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn password_change_needs_fresh_totp_if_login_is_not_recent() {
    let fixture = SocFixture::start(Vec::new()).await;
    let totp = create_administrator(&fixture, "ann", create_acme(&fixture).await).await;
    let first_session = open_session(&fixture, "ann", Some(&totp)).await;
    tokio::time::sleep(Duration::from_secs(601)).await;
    assert_eq!(change_password(&fixture, &first_session, (PASSWORD, NEW_PASSWORD), None).await, "mfa-required");
}

#[tokio::test(start_paused = true)]
async fn strict_mode_rejects_new_password_similar_to_initial_password() {
    let fixture = SocFixture::start(Vec::new()).await;
    let enable = ControlCommand::Strict { tenant: TenantId::PLATFORM, change: StrictChange::Enable, draft: draft() };
    fixture.node.propose_control(&enable).await.unwrap();
    let first_session = open_session(&fixture, "carol", None).await;
    assert!(first_session.session.account().must_change);
    assert_eq!(
        change_password(&fixture, &first_session, (PASSWORD, "Unlikely-horse-8-battery"), None).await,
        "invalid"
    );
    assert_eq!(change_password(&fixture, &first_session, (PASSWORD, NEW_PASSWORD), None).await, "in");
}

#[tokio::test(start_paused = true)]
async fn session_end_is_audited_once_with_reason() {
    let fixture = SocFixture::start(Vec::new()).await;
    let node = &fixture.node;
    let acme = create_acme(&fixture).await;
    // Carol's session stays open.
    let open_before = open_session_count(&fixture);
    for login in ["ann", "bob", "cem", "dora"] {
        create_account(&fixture, new_account(login, TenantId::PLATFORM, &[Role::Auditor])).await;
    }
    create_account(&fixture, new_account("eve", acme, &[Role::Auditor])).await;

    let short_lived = Accounts::new(Arc::clone(node), Arc::clone(&fixture.topics.workflow), 20_000, HashCost::Cheap);
    let request = Login { login: "ann".into(), password: PASSWORD.into(), totp: None };
    short_lived.login(&Caller::new(OFFICE, None), request).await.unwrap();
    let bob = open_session(&fixture, "bob", None).await;
    assert_eq!(change_password(&fixture, &bob, (PASSWORD, NEW_PASSWORD), None).await, "in");
    open_session(&fixture, "cem", None).await;
    let account = Account { disabled: true, epoch: 2, ..stored_account(&fixture, "cem") };
    node.propose_control(&ControlCommand::UpdateUser { account, draft: draft() }).await.unwrap();
    fixture.topics.accounts.logout(&open_session(&fixture, "dora", None).await).await.unwrap();
    open_session(&fixture, "eve", None).await;
    node.propose_control(&ControlCommand::Erase { change: ErasureChange::Tenant(acme), draft: draft() }).await.unwrap();
    assert_eq!(open_session_count(&fixture), open_before + 5);

    // The second task stands for a deposed leader.
    let mut tasks = JoinSet::new();
    for _ in 0..2 {
        tasks.spawn(open_sessions::run(Arc::clone(node)));
    }
    wait_for("the sessions are closed", async || (open_session_count(&fixture) == open_before).then_some(())).await;
    let ends = audit_events(&fixture, "session.end");
    let line = |end: &AuditEvent| {
        format!("{} of {}: {}", end.user.as_ref().unwrap(), end.tenant.as_ref().unwrap(), end.fields.concat())
    };
    let mut lines: Vec<String> = ends.iter().map(line).collect();
    lines.sort();
    let expected = [
        "ann of platform: expired",
        "bob of platform: account-changed",
        "cem of platform: account-disabled",
        "eve of acme: tenant-deleted",
    ];
    assert_eq!(lines, expected);
    assert_eq!(audit_events(&fixture, "logout").len(), 1);
    let logins = audit_events(&fixture, "login");
    assert!(
        ends.iter().all(|end| logins.iter().any(|login| (&login.session, &login.user) == (&end.session, &end.user)))
    );
    assert!(logins.iter().all(|login| login.fields == ["password"] && login.detail_digest.is_none()), "{logins:?}");
}

#[tokio::test(start_paused = true)]
async fn grant_expiry_ends_idle_session_with_audit_entry() {
    let fixture = SocFixture::start(Vec::new()).await;
    create_account(&fixture, new_account("olga", TenantId::PLATFORM, &[Role::Auditor])).await;
    let roles = vec![GroupRole { name: "reader".into(), grant: Grant::unrestricted(Role::Reader), actions: None }];
    let owner = stored_account(&fixture, "olga").id;
    let group = Group { owner, roles, purposes: [].into(), days_max: 9, is_automatic: false, emergency_hours: 1 };
    let access_policy =
        AccessPolicy { version: 1, groups: [("desk".to_owned(), group)].into(), ..AccessPolicy::default() };
    let command = ControlCommand::SetAccessPolicy { tenant: TenantId::PLATFORM, policy: access_policy, draft: draft() };
    fixture.node.propose_control(&command).await.unwrap();
    let until_ms = fixture.node.world.clock.wall_ms() + 30_000;
    let request = json!({"group": "desk", "purpose": "p", "why": "w", "until_ms": until_ms, "emergency": true});
    fixture.topics.workflow.request_access(&fixture.requester, from_value(request).unwrap()).await.unwrap();
    let mut tasks = JoinSet::new();
    tasks.spawn(open_sessions::run(Arc::clone(&fixture.node)));
    let end = wait_for("the session ends", async || audit_events(&fixture, "session.end").pop()).await;
    assert_eq!(end.fields, ["access-ended"]);
    assert_eq!(end.session, Some(fixture.requester.session.id().to_string()));
    assert!(end.time_ms >= until_ms, "{end:?}");
}

#[tokio::test(start_paused = true)]
async fn account_recovery_works_only_for_sole_administrator() {
    let fixture = SocFixture::start(Vec::new()).await;
    let accounts = &fixture.topics.accounts;
    let acme = create_acme(&fixture).await;
    create_account(&fixture, new_account("rita", acme, &[Role::Reader])).await;
    let lost_totp = create_administrator(&fixture, "ann", acme).await;
    let ann = stored_account(&fixture, "ann");
    let stored_profile = fixture.node.control().profile(ann.id);
    let recovery = RecoveryCode::generate_set(&CountingEntropy::default()).1;
    let profile =
        Profile { version: stored_profile.version + 1, recovery_codes: recovery, ..Profile::clone(&stored_profile) };
    let update = ControlCommand::UpsertUser { account: ann.clone(), profile, draft: draft() };
    fixture.node.propose_control(&update).await.unwrap();
    let old_session = open_session(&fixture, "ann", Some(&lost_totp)).await;
    for _ in 0..10 {
        assert_eq!(response_kind(&fixture.log_in(OFFICE, "ann", NEW_PASSWORD, None).await), "credentials-refused");
    }
    // The next code is of another time step.
    tokio::time::sleep(Duration::from_secs(30)).await;

    let uri = accounts.recover_administrator("ann", NEW_PASSWORD.into()).await.unwrap();
    let secret = uri.split(['?', '&']).find_map(|part| part.strip_prefix("secret=")).unwrap();
    let secret = TotpSecret::from_base32(secret).unwrap();
    assert!(secret != lost_totp && fixture.node.control().profile(ann.id).recovery_codes.is_empty());
    assert_eq!(response_kind(&fixture.node.authenticate(old_session.caller.clone()).await), "session-revoked");
    let code = secret.code(fixture.node.world.clock.wall_ms());
    assert!(fixture.log_in(OFFICE, "ann", NEW_PASSWORD, Some(code)).await.unwrap().must_change_password);

    create_administrator(&fixture, "bob", acme).await;
    for login in ["ann", "rita", "nobody"] {
        assert_eq!(
            response_kind(&accounts.recover_administrator(login, NEW_PASSWORD.into()).await),
            "forbidden",
            "{login}"
        );
    }
    assert_eq!((stored_account(&fixture, "ann").epoch, stored_account(&fixture, "rita").epoch), (2, 1));
    let entries = audit_events(&fixture, "user.recover");
    assert_eq!(entries.iter().map(|entry| entry.reason.is_some()).collect::<Vec<_>>(), [false, true, true, true]);
    let succeeded = &entries[0];
    assert_eq!((succeeded.tenant.as_deref(), succeeded.resource.as_deref()), (Some("acme"), Some("users/ann")));
    assert_eq!(succeeded.node, "eu-1");
}
