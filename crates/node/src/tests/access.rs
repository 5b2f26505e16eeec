//! Tests of the background tasks for access requests and grants.

use super::fixture::until;
use super::soc::{Fixture, Scripted};
use iam::access::{last_use, notifications};
use iam::types::AccessGrantView;
use identity::access::{AccessPolicy, Group, GroupRole};
use identity::{Account, Action, Grant, Profile, Role};
use machine::command::RecordSelection;
use machine::control::{ControlCommand, platform};
use machine::draft::AuditDraft;
use model::TenantId;
use pipeline::sink::Topic;
use serde_json::{from_value, json};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;

impl Fixture {
    /// Creates the groups `soc` and `reader`. Olga owns both, and is Carol's superior.
    async fn organise(&self) {
        self.person("olga").await;
        let control = self.node.control();
        let draft = || AuditDraft::new(audit::Action::AccessPerson);
        let owner = control.user("olga").unwrap().id;
        for account in control.users.values() {
            let known = control.profile(account.id);
            let email = Some(format!("{}@example.org", account.login));
            let profile =
                Profile { version: known.version + 1, email, superior: Some(owner), ..Profile::clone(&known) };
            let keep = ControlCommand::UpsertUser { account: Account::clone(account), profile, draft: draft() };
            self.node.propose_control(&keep).await.unwrap();
        }
        let groups = [Role::Soc, Role::Reader].map(|role| {
            let roles = vec![GroupRole { name: role.name().into(), grant: Grant::unrestricted(role), actions: None }];
            let group =
                Group { owner, roles, purposes: [].into(), days_max: 9, is_automatic: false, emergency_hours: 4 };
            (role.name().to_owned(), group)
        });
        let concept = AccessPolicy { version: 1, groups: groups.into(), ..AccessPolicy::default() };
        let set = ControlCommand::SetAccessPolicy { tenant: TenantId::PLATFORM, policy: concept, draft: draft() };
        self.node.propose_control(&set).await.unwrap();
    }

    async fn ask_for(&self, group: &str, emergency: bool) -> AccessGrantView {
        let until_ms = self.node.now_ms() + 86_400_000;
        let request = json!({"group": group, "purpose": "p", "why": "w", "until_ms": until_ms, "emergency": emergency});
        self.topics.workflow.request_access(&self.who, from_value(request).unwrap()).await.unwrap()
    }
}

#[tokio::test(start_paused = true)]
async fn people_who_must_act_are_notified_once() {
    let mail = Scripted::file();
    let fixture = Fixture::start(vec![mail.clone()]).await;
    let mut tasks = JoinSet::new();
    tasks.spawn(notifications::run(Arc::clone(&fixture.node), vec![mail.clone()]));
    fixture.organise().await;
    for (count, emergency) in [(1, false), (2, true)] {
        fixture.ask_for("reader", emergency).await;
        until("a notification", async || (mail.taken(Topic::Access).len() >= count).then_some(())).await;
    }
    let sent: Vec<_> =
        mail.taken(Topic::Access).iter().map(|one| format!("{}: {}", one.to.concat(), one.subject)).collect();
    let expected =
        ["sign access 1", "review access 2"].map(|act| format!("olga@example.org: Please {act}: carol to reader"));
    assert_eq!(sent, expected);
}

#[tokio::test(start_paused = true)]
async fn a_deadline_reaches_its_person_once() {
    let mail = Scripted::file();
    let fixture = Fixture::start(vec![mail.clone()]).await;
    let mut tasks = JoinSet::new();
    tasks.spawn(controls::deadlines::reminders::run_notifications(Arc::clone(&fixture.node), vec![mail.clone()]));
    fixture.organise().await;
    let sent = || {
        let all = mail.taken(Topic::Access).into_iter().filter(|one| one.to == ["carol@example.org"]);
        Vec::from_iter(all.filter(|one| one.body.contains("holdfast access logs failed-logins --region eu --sign")))
    };
    until("a reminder", async || sent().pop()).await;
    tokio::time::sleep(Duration::from_secs(61)).await;
    assert_eq!(sent().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn ended_requests_and_logouts_take_no_rows_after_their_time() {
    let fixture = Fixture::start(Vec::new()).await;
    let node = &fixture.node;
    let mut tasks = JoinSet::new();
    tasks.spawn(store::retention::platform::run(Arc::clone(node)));
    fixture.organise().await;
    for _ in 0..3 {
        fixture.ask_for("reader", false).await;
    }
    fixture.topics.accounts.logout(&fixture.who).await.unwrap();
    let revocations =
        || node.platform_records(platform::REVOCATIONS, &RecordSelection::Key(fixture.who.session.id().to_string()));
    let left = || (node.control().access.grants.len(), revocations().unwrap().records.len());
    let metric = node.metrics.rows.with_label_values(&["revocations"]);
    until("the logout is counted", async || (metric.get() == 1).then_some(())).await;
    assert_eq!(left(), (3, 1));
    for (days, expected) in [(2, (3, 0)), (400, (1, 0))] {
        tokio::time::advance(Duration::from_secs(days * 86_400)).await;
        until("they are purged", async || (left() == expected).then_some(())).await;
    }
    assert_eq!(metric.get(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_use_counts_for_the_access_that_permits_it() {
    let fixture = Fixture::start(Vec::new()).await;
    let mut tasks = JoinSet::new();
    tasks.spawn(last_use::run(Arc::clone(&fixture.node)));
    fixture.organise().await;
    let reader = fixture.ask_for("reader", true).await;
    let soc = fixture.ask_for("soc", true).await;
    fixture.node.authorize(&fixture.who, Action::IncidentRead, TenantId::PLATFORM, "incidents").await.unwrap();
    let used_ms = async |id| fixture.topics.workflow.get_grant(&fixture.who, id).await.unwrap().used_ms;
    until("the use is stored", async || used_ms(soc.id).await).await;
    assert_eq!(used_ms(reader.id).await, None);
}
