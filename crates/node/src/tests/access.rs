//! Tests of the background tasks for access requests and grants.

use super::fixture::wait_for;
use super::soc::{ScriptedSink, SocFixture};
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

impl SocFixture {
    /// Creates the groups `soc` and `reader`. Olga owns both, and is Carol's superior.
    async fn create_groups(&self) {
        self.create_user("olga").await;
        let control = self.node.control();
        let draft = || AuditDraft::new(audit::Action::AccessPerson);
        let owner = control.user("olga").unwrap().id;
        for account in control.users.values() {
            let stored = control.profile(account.id);
            let email = Some(format!("{}@example.org", account.login));
            let profile =
                Profile { version: stored.version + 1, email, superior: Some(owner), ..Profile::clone(&stored) };
            let update = ControlCommand::UpsertUser { account: Account::clone(account), profile, draft: draft() };
            self.node.propose_control(&update).await.unwrap();
        }
        let groups = [Role::Soc, Role::Reader].map(|role| {
            let roles = vec![GroupRole { name: role.name().into(), grant: Grant::unrestricted(role), actions: None }];
            let group =
                Group { owner, roles, purposes: [].into(), days_max: 9, is_automatic: false, emergency_hours: 4 };
            (role.name().to_owned(), group)
        });
        let access_policy = AccessPolicy { version: 1, groups: groups.into(), ..AccessPolicy::default() };
        let command =
            ControlCommand::SetAccessPolicy { tenant: TenantId::PLATFORM, policy: access_policy, draft: draft() };
        self.node.propose_control(&command).await.unwrap();
    }

    async fn request_access(&self, group: &str, emergency: bool) -> AccessGrantView {
        let until_ms = self.node.now_ms() + 86_400_000;
        let request = json!({"group": group, "purpose": "p", "why": "w", "until_ms": until_ms, "emergency": emergency});
        self.topics.workflow.request_access(&self.requester, from_value(request).unwrap()).await.unwrap()
    }
}

#[tokio::test(start_paused = true)]
async fn access_request_notifies_its_approver_once() {
    let mail = ScriptedSink::file();
    let fixture = SocFixture::start(vec![mail.clone()]).await;
    let mut tasks = JoinSet::new();
    tasks.spawn(notifications::run(Arc::clone(&fixture.node), vec![mail.clone()]));
    fixture.create_groups().await;
    for (count, emergency) in [(1, false), (2, true)] {
        fixture.request_access("reader", emergency).await;
        wait_for("a notification", async || (mail.accepted(Topic::Access).len() >= count).then_some(())).await;
    }
    let sent: Vec<_> = mail
        .accepted(Topic::Access)
        .iter()
        .map(|message| format!("{}: {}", message.to.concat(), message.subject))
        .collect();
    let expected = ["sign access 1", "review access 2"]
        .map(|action| format!("olga@example.org: Please {action}: carol to reader"));
    assert_eq!(sent, expected);
}

#[tokio::test(start_paused = true)]
async fn deadline_reminder_is_sent_once() {
    let mail = ScriptedSink::file();
    let fixture = SocFixture::start(vec![mail.clone()]).await;
    let mut tasks = JoinSet::new();
    tasks.spawn(controls::deadlines::reminders::run_notifications(Arc::clone(&fixture.node), vec![mail.clone()]));
    fixture.create_groups().await;
    let sent = || {
        let to_carol = mail.accepted(Topic::Access).into_iter().filter(|message| message.to == ["carol@example.org"]);
        Vec::from_iter(
            to_carol.filter(|message| message.body.contains("holdfast access logs failed-logins --region eu --sign")),
        )
    };
    wait_for("a reminder", async || sent().pop()).await;
    tokio::time::sleep(Duration::from_secs(61)).await;
    assert_eq!(sent().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn expired_access_requests_and_logout_records_are_purged() {
    let fixture = SocFixture::start(Vec::new()).await;
    let node = &fixture.node;
    let mut tasks = JoinSet::new();
    tasks.spawn(store::retention::platform::run(Arc::clone(node)));
    fixture.create_groups().await;
    for _ in 0..3 {
        fixture.request_access("reader", false).await;
    }
    fixture.topics.accounts.logout(&fixture.requester).await.unwrap();
    let revocations = || {
        node.platform_records(platform::REVOCATIONS, &RecordSelection::Key(fixture.requester.session.id().to_string()))
    };
    let row_counts = || (node.control().access.grants.len(), revocations().unwrap().records.len());
    let metric = node.metrics.rows.with_label_values(&["revocations"]);
    wait_for("the logout is counted", async || (metric.get() == 1).then_some(())).await;
    assert_eq!(row_counts(), (3, 1));
    for (days, expected) in [(2, (3, 0)), (400, (1, 0))] {
        tokio::time::advance(Duration::from_secs(days * 86_400)).await;
        wait_for("they are purged", async || (row_counts() == expected).then_some(())).await;
    }
    assert_eq!(metric.get(), 0);
}

#[tokio::test(start_paused = true)]
async fn last_use_is_recorded_only_on_the_authorizing_grant() {
    let fixture = SocFixture::start(Vec::new()).await;
    let mut tasks = JoinSet::new();
    tasks.spawn(last_use::run(Arc::clone(&fixture.node)));
    fixture.create_groups().await;
    let reader = fixture.request_access("reader", true).await;
    let soc = fixture.request_access("soc", true).await;
    fixture.node.authorize(&fixture.requester, Action::IncidentRead, TenantId::PLATFORM, "incidents").await.unwrap();
    let used_ms = async |id| fixture.topics.workflow.get_grant(&fixture.requester, id).await.unwrap().used_ms;
    wait_for("the use is stored", async || used_ms(soc.id).await).await;
    assert_eq!(used_ms(reader.id).await, None);
}
