//! Tests that sinks receive every revision of a ticket, even after concurrent changes.

use super::fixture::wait_for;
use super::soc::{ScriptedSink, SocFixture};
use api::ApiResult;
use api::problem::Problem;
use api::types::{Etag, Precondition};
use detection::Severity;
use pipeline::sink::{Sink, SinkError, Topic};
use siem::incidents::outbox::rejected::load_rejected;
use siem::types::{ChangeTicket, NewTicket, NotificationSelection, TicketSync, TicketView};
use std::sync::Arc;
use std::time::Duration;

impl SocFixture {
    async fn open_ticket(&self) -> TicketView {
        let incident = self.raise_alert(1, "mallory", Severity::High).await.to_string();
        let queue = "jira".to_owned();
        let description = String::new();
        let request = NewTicket { incident, queue, title: None, description };
        self.topics.incidents.open_ticket(&self.requester, request).await.unwrap()
    }

    async fn comment(&self, id: &str, text: &str, precondition: Precondition) -> ApiResult<TicketView> {
        let request = ChangeTicket { comment: Some(text.into()), ..ChangeTicket::default() };
        self.topics.incidents.change_ticket(&self.requester, id, request, precondition).await
    }
}

#[tokio::test(start_paused = true)]
async fn concurrent_ticket_changes_deliver_each_revision_once() {
    let jira = ScriptedSink::new("jira", |_| Ok(()));
    let fixture = SocFixture::start(vec![Arc::clone(&jira) as Arc<dyn Sink>]).await;
    let ticket = fixture.open_ticket().await;
    let if_revision_1 = || Precondition::Matches(vec![Etag::new("1".to_owned()).unwrap()]);
    let (first, second) = tokio::join!(
        fixture.comment(&ticket.id, "one", if_revision_1()),
        fixture.comment(&ticket.id, "other", if_revision_1())
    );
    assert_eq!([first.is_ok(), second.is_ok()].into_iter().filter(|is_ok| *is_ok).count(), 1);
    assert!(
        [first, second]
            .into_iter()
            .filter_map(Result::err)
            .all(|error| matches!(error, Problem::PreconditionFailed { .. }))
    );
    let comments = (0..8).map(|number| {
        let fixture = &fixture;
        let id = &ticket.id;
        async move { fixture.comment(id, &number.to_string(), Precondition::Unstated).await.unwrap() }
    });
    futures::future::join_all(comments).await;
    let delivered = wait_for("the last revision is delivered", async || {
        let delivered = jira.accepted(Topic::Ticket);
        delivered.iter().any(|notification| notification.key.contains("/10-")).then_some(delivered)
    });
    let delivered = delivered.await;
    assert_eq!(delivered.len(), 10, "each revision once");
    let last: serde_json::Value = serde_json::from_str(&delivered.last().unwrap().body).unwrap();
    assert_eq!((last["revision"].as_u64(), last["comments"].as_array().map(Vec::len)), (Some(10), Some(9)));
}

#[tokio::test(start_paused = true)]
async fn ticket_stays_pending_until_all_sinks_accept() {
    let jira = ScriptedSink::new("jira", |_| Ok(()));
    let silent = ScriptedSink::new("silent", |_| Err(pipeline::sink::SinkError::Temporary("nothing is heard".into())));
    let fixture = SocFixture::start([&jira, &silent].map(|sink| Arc::clone(sink) as Arc<dyn Sink>).into()).await;
    let id = fixture.open_ticket().await.id;
    let current = async || fixture.topics.incidents.get_ticket(&fixture.requester, &id).await.unwrap();
    wait_for("jira has accepted it", async || {
        current().await.sinks.iter().any(|state| state.sink == "jira").then_some(())
    })
    .await;
    assert_eq!(current().await.sync, TicketSync::Pending);
    let retry = ChangeTicket { retry: true, ..ChangeTicket::default() };
    let retried = fixture.topics.incidents.change_ticket(&fixture.requester, &id, retry, Precondition::Unstated).await;
    assert_eq!(retried.unwrap().revision, 2, "a pending ticket can be sent again");
    silent.respond_with(|_| Ok(()));
    wait_for("both sinks have accepted it", async || (current().await.sync == TicketSync::Sent).then_some(())).await;
}

#[tokio::test(start_paused = true)]
async fn delivering_old_ticket_revision_does_not_clear_rejection_of_newer_one() {
    let jira = ScriptedSink::new("jira", |_| Ok(()));
    let fixture = SocFixture::start(vec![Arc::clone(&jira) as Arc<dyn Sink>]).await;
    jira.respond_with(|notification| match notification.topic {
        Topic::Ticket if notification.key.contains("/1-") => Err(SinkError::Temporary("busy".into())),
        Topic::Ticket => Err(SinkError::Permanent("no such field".into())),
        _ => Ok(()),
    });
    let id = fixture.open_ticket().await.id;
    fixture.comment(&id, "more", Precondition::Unstated).await.unwrap();
    let rejected_notifications = || load_rejected(&fixture.node, Some("jira")).unwrap();
    wait_for("the second is refused", async || (rejected_notifications().len() == 1).then_some(())).await;
    jira.respond_with(|_| Ok(()));
    wait_for("the first is accepted", async || (jira.accepted(Topic::Ticket).len() == 1).then_some(())).await;
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert!(
        rejected_notifications().iter().all(|rejected| rejected.key.contains("/2-"))
            && rejected_notifications().len() == 1
    );
    let selection = NotificationSelection { sink: "jira".into(), keys: None };
    assert_eq!(fixture.topics.incidents.replay_notifications(&fixture.requester, selection).await.unwrap().count, 1);
    let sync = async || fixture.topics.incidents.get_ticket(&fixture.requester, &id).await.unwrap().sync;
    wait_for("the ticket is in sync", async || (sync().await == TicketSync::Sent).then_some(())).await;
    wait_for("the letter is gone", async || rejected_notifications().is_empty().then_some(())).await;
}
