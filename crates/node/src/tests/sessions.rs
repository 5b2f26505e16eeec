//! Tests of first logins, of the ends of sessions in the audit log, and of the recovery of an administrator.

use super::fixture::{Counted, PASSWORD, account, until};
use super::logins::kind;
use super::soc::Fixture;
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
const CHOSEN: &str = "Better-Zebra-9-Stapler";

fn draft() -> AuditDraft {
    AuditDraft::new(audit::Action::UserUpdate)
}

async fn create(fixture: &Fixture, account: Account) {
    let outcome = fixture.node.propose_control(&ControlCommand::CreateUser { account, draft: draft() }).await;
    assert!(matches!(outcome, Ok(ControlOutcome::User(_))), "{outcome:?}");
}

async fn create_acme(fixture: &Fixture) -> TenantId {
    let name = "acme".to_owned();
    let allowed_regions = vec![fixture.node.region.id];
    let command = ControlCommand::CreateTenant { name, allowed_regions, continuity_class: 0, draft: draft() };
    fixture.node.propose_control(&command).await.unwrap();
    fixture.node.control().tenant("acme").unwrap().id
}

/// Creates an administrator who has not logged in yet.
async fn create_administrator(fixture: &Fixture, login: &str, tenant: TenantId) -> TotpSecret {
    let totp = TotpSecret::generate(&Counted::default());
    let plain = account(login, tenant, &[Role::TenantAdmin]);
    create(fixture, Account { totp: Some(totp.clone()), must_change: true, ..plain }).await;
    totp
}

fn stored(fixture: &Fixture, login: &str) -> Account {
    Account::clone(fixture.node.control().user(login).unwrap())
}

async fn session(fixture: &Fixture, login: &str, totp: Option<&TotpSecret>) -> Requester {
    let code = totp.map(|totp| totp.code(fixture.node.world.clock.wall_ms()));
    let begun = fixture.log_in(OFFICE, login, PASSWORD, code).await.unwrap();
    fixture.node.authenticate(Caller::new(OFFICE, Some(begun.token))).await.unwrap()
}

async fn change(fixture: &Fixture, who: &Requester, (current, new): (&str, &str), totp: Option<&str>) -> &'static str {
    let request = ChangePassword { current: current.into(), new: new.into(), totp: totp.map(str::to_owned) };
    kind(&fixture.topics.accounts.change_password(who, request).await)
}

/// Returns the entries with an action, of the home group and of the control group.
fn events(fixture: &Fixture, action: &str) -> Vec<AuditEvent> {
    let mut events = Vec::new();
    for space in [fixture.node.home_group().machine.read_store(), fixture.node.control.machine.read_store()] {
        let rows = space.scan(keys::AUDIT_LEAF, Bound::Unbounded, Bound::Unbounded, false, usize::MAX).unwrap();
        events.extend(rows.iter().map(|(_, leaf)| AuditEvent::decode(leaf).unwrap()));
    }
    events.retain(|event| event.action.as_str() == action);
    events
}

fn count_open(fixture: &Fixture) -> usize {
    let all = RecordSelection::Range { from: String::new(), to: None, after: None, limit: 500 };
    fixture.node.platform_records(platform::SESSIONS, &all).unwrap().records.len()
}

#[tokio::test(start_paused = true)]
async fn one_code_takes_a_new_administrator_to_a_usable_session() {
    let fixture = Fixture::start(Vec::new()).await;
    let acme = create_acme(&fixture).await;
    for (login, sends_code) in [("ann", false), ("bob", true)] {
        let totp = create_administrator(&fixture, login, acme).await;
        let used = totp.code(fixture.node.world.clock.wall_ms());
        let first = session(&fixture, login, Some(&totp)).await;
        assert_eq!(change(&fixture, &first, (PASSWORD, CHOSEN), sends_code.then_some(used.as_str())).await, "in");
        let next = fixture.topics.accounts.session_after_password_change(&first).await.unwrap();
        assert_eq!(kind(&fixture.node.authenticate(first.caller.clone()).await), "session-revoked");
        let next = fixture.node.authenticate(Caller::new(OFFICE, Some(next.token))).await.unwrap();
        assert!(next.session.scope(acme).is_ok());
        assert_eq!(next.session.expires_ms(), first.session.expires_ms());
        assert_eq!(change(&fixture, &next, (CHOSEN, "Quiet-Harbour-Lamp-71"), None).await, "mfa-required");
    }
}

#[tokio::test(start_paused = true)]
async fn the_code_of_a_login_counts_for_ten_minutes() {
    let fixture = Fixture::start(Vec::new()).await;
    let totp = create_administrator(&fixture, "ann", create_acme(&fixture).await).await;
    let first = session(&fixture, "ann", Some(&totp)).await;
    tokio::time::sleep(Duration::from_secs(601)).await;
    assert_eq!(change(&fixture, &first, (PASSWORD, CHOSEN), None).await, "mfa-required");
}

#[tokio::test(start_paused = true)]
async fn strict_mode_refuses_a_password_like_the_generated_one() {
    let fixture = Fixture::start(Vec::new()).await;
    let enable = ControlCommand::Strict { tenant: TenantId::PLATFORM, change: StrictChange::Enable, draft: draft() };
    fixture.node.propose_control(&enable).await.unwrap();
    let first = session(&fixture, "carol", None).await;
    assert!(first.session.account().must_change);
    assert_eq!(change(&fixture, &first, (PASSWORD, "Unlikely-horse-8-battery"), None).await, "invalid");
    assert_eq!(change(&fixture, &first, (PASSWORD, CHOSEN), None).await, "in");
}

#[tokio::test(start_paused = true)]
async fn each_end_of_a_session_is_logged_once_with_its_reason() {
    let fixture = Fixture::start(Vec::new()).await;
    let node = &fixture.node;
    let acme = create_acme(&fixture).await;
    // Carol's session stays open.
    let open_before = count_open(&fixture);
    for login in ["ann", "bob", "cem", "dora"] {
        create(&fixture, account(login, TenantId::PLATFORM, &[Role::Auditor])).await;
    }
    create(&fixture, account("eve", acme, &[Role::Auditor])).await;

    let brief = Accounts::new(Arc::clone(node), Arc::clone(&fixture.topics.workflow), 20_000, HashCost::Cheap);
    let request = Login { login: "ann".into(), password: PASSWORD.into(), totp: None };
    brief.login(&Caller::new(OFFICE, None), request).await.unwrap();
    let bob = session(&fixture, "bob", None).await;
    assert_eq!(change(&fixture, &bob, (PASSWORD, CHOSEN), None).await, "in");
    session(&fixture, "cem", None).await;
    let account = Account { disabled: true, epoch: 2, ..stored(&fixture, "cem") };
    node.propose_control(&ControlCommand::UpdateUser { account, draft: draft() }).await.unwrap();
    fixture.topics.accounts.logout(&session(&fixture, "dora", None).await).await.unwrap();
    session(&fixture, "eve", None).await;
    node.propose_control(&ControlCommand::Erase { change: ErasureChange::Tenant(acme), draft: draft() }).await.unwrap();
    assert_eq!(count_open(&fixture), open_before + 5);

    // The second task stands for a deposed leader.
    let mut tasks = JoinSet::new();
    for _ in 0..2 {
        tasks.spawn(open_sessions::run(Arc::clone(node)));
    }
    until("the sessions are closed", async || (count_open(&fixture) == open_before).then_some(())).await;
    let ends = events(&fixture, "session.end");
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
    assert_eq!(events(&fixture, "logout").len(), 1);
    let logins = events(&fixture, "login");
    assert!(
        ends.iter().all(|end| logins.iter().any(|login| (&login.session, &login.user) == (&end.session, &end.user)))
    );
    assert!(logins.iter().all(|login| login.fields == ["password"] && login.detail_digest.is_none()), "{logins:?}");
}

#[tokio::test(start_paused = true)]
async fn a_session_that_ends_with_an_access_is_logged_without_a_further_request() {
    let fixture = Fixture::start(Vec::new()).await;
    create(&fixture, account("olga", TenantId::PLATFORM, &[Role::Auditor])).await;
    let roles = vec![GroupRole { name: "reader".into(), grant: Grant::unrestricted(Role::Reader), actions: None }];
    let owner = stored(&fixture, "olga").id;
    let group = Group { owner, roles, purposes: [].into(), days_max: 9, is_automatic: false, emergency_hours: 1 };
    let concept = AccessPolicy { version: 1, groups: [("desk".to_owned(), group)].into(), ..AccessPolicy::default() };
    let set = ControlCommand::SetAccessPolicy { tenant: TenantId::PLATFORM, policy: concept, draft: draft() };
    fixture.node.propose_control(&set).await.unwrap();
    let until_ms = fixture.node.world.clock.wall_ms() + 30_000;
    let request = json!({"group": "desk", "purpose": "p", "why": "w", "until_ms": until_ms, "emergency": true});
    fixture.topics.workflow.request_access(&fixture.who, from_value(request).unwrap()).await.unwrap();
    let mut tasks = JoinSet::new();
    tasks.spawn(open_sessions::run(Arc::clone(&fixture.node)));
    let end = until("the session ends", async || events(&fixture, "session.end").pop()).await;
    assert_eq!(end.fields, ["access-ended"]);
    assert_eq!(end.session, Some(fixture.who.session.id().to_string()));
    assert!(end.time_ms >= until_ms, "{end:?}");
}

#[tokio::test(start_paused = true)]
async fn only_the_only_administrator_is_recovered() {
    let fixture = Fixture::start(Vec::new()).await;
    let accounts = &fixture.topics.accounts;
    let acme = create_acme(&fixture).await;
    create(&fixture, account("rita", acme, &[Role::Reader])).await;
    let lost = create_administrator(&fixture, "ann", acme).await;
    let ann = stored(&fixture, "ann");
    let known = fixture.node.control().profile(ann.id);
    let recovery = RecoveryCode::generate_set(&Counted::default()).1;
    let profile = Profile { version: known.version + 1, recovery_codes: recovery, ..Profile::clone(&known) };
    let keep = ControlCommand::UpsertUser { account: ann.clone(), profile, draft: draft() };
    fixture.node.propose_control(&keep).await.unwrap();
    let before = session(&fixture, "ann", Some(&lost)).await;
    for _ in 0..10 {
        assert_eq!(kind(&fixture.log_in(OFFICE, "ann", CHOSEN, None).await), "credentials-refused");
    }
    // The next code is of another time step.
    tokio::time::sleep(Duration::from_secs(30)).await;

    let uri = accounts.recover_administrator("ann", CHOSEN.into()).await.unwrap();
    let secret = uri.split(['?', '&']).find_map(|part| part.strip_prefix("secret=")).unwrap();
    let secret = TotpSecret::from_base32(secret).unwrap();
    assert!(secret != lost && fixture.node.control().profile(ann.id).recovery_codes.is_empty());
    assert_eq!(kind(&fixture.node.authenticate(before.caller.clone()).await), "session-revoked");
    let code = secret.code(fixture.node.world.clock.wall_ms());
    assert!(fixture.log_in(OFFICE, "ann", CHOSEN, Some(code)).await.unwrap().must_change_password);

    create_administrator(&fixture, "bob", acme).await;
    for login in ["ann", "rita", "nobody"] {
        assert_eq!(kind(&accounts.recover_administrator(login, CHOSEN.into()).await), "forbidden", "{login}");
    }
    assert_eq!((stored(&fixture, "ann").epoch, stored(&fixture, "rita").epoch), (2, 1));
    let entries = events(&fixture, "user.recover");
    assert_eq!(entries.iter().map(|entry| entry.reason.is_some()).collect::<Vec<_>>(), [false, true, true, true]);
    let done = &entries[0];
    assert_eq!((done.tenant.as_deref(), done.resource.as_deref()), (Some("acme"), Some("users/ann")));
    assert_eq!(done.node, "eu-1");
}
