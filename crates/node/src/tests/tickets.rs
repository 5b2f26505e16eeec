//! Tests that sinks receive every revision of a ticket, even after concurrent changes.

use super::fixture::until;
use super::soc::{Fixture, Scripted};
use api::ApiResult;
use api::problem::Problem;
use api::types::{Etag, Precondition};
use detection::Severity;
use pipeline::sink::{Sink, SinkError, Topic};
use siem::incidents::outbox::rejected::load_rejected;
use siem::types::{ChangeTicket, NewTicket, NotificationSelection, TicketSync, TicketView};
use std::sync::Arc;
use std::time::Duration;

impl Fixture {
    async fn ticket(&self) -> TicketView {
        let incident = self.happens(1, "mallory", Severity::High).await.to_string();
        let queue = "jira".to_owned();
        let description = String::new();
        let request = NewTicket { incident, queue, title: None, description };
        self.topics.incidents.open_ticket(&self.who, request).await.unwrap()
    }

    async fn remark(&self, id: &str, text: &str, precondition: Precondition) -> ApiResult<TicketView> {
        let request = ChangeTicket { comment: Some(text.into()), ..ChangeTicket::default() };
        self.topics.incidents.change_ticket(&self.who, id, request, precondition).await
    }
}

#[tokio::test(start_paused = true)]
async fn two_changes_at_once_are_told_together_and_only_one_was_made_to_what_both_saw() {
    let jira = Scripted::new("jira", |_| Ok(()));
    let fixture = Fixture::start(vec![Arc::clone(&jira) as Arc<dyn Sink>]).await;
    let ticket = fixture.ticket().await;
    let as_seen = || Precondition::Matches(vec![Etag::new("1".to_owned()).unwrap()]);
    let (one, other) =
        tokio::join!(fixture.remark(&ticket.id, "one", as_seen()), fixture.remark(&ticket.id, "other", as_seen()));
    assert_eq!([one.is_ok(), other.is_ok()].into_iter().filter(|done| *done).count(), 1);
    assert!(
        [one, other].into_iter().filter_map(Result::err).all(|why| matches!(why, Problem::PreconditionFailed { .. }))
    );
    let all = (0..8).map(|number| {
        let fixture = &fixture;
        let id = &ticket.id;
        async move { fixture.remark(id, &number.to_string(), Precondition::Unstated).await.unwrap() }
    });
    futures::future::join_all(all).await;
    let told = until("the last revision is delivered", async || {
        let told = jira.taken(Topic::Ticket);
        told.iter().any(|notice| notice.key.contains("/10-")).then_some(told)
    });
    let told = told.await;
    assert_eq!(told.len(), 10, "each revision once");
    let last: serde_json::Value = serde_json::from_str(&told.last().unwrap().body).unwrap();
    assert_eq!((last["revision"].as_u64(), last["comments"].as_array().map(Vec::len)), (Some(10), Some(9)));
}

#[tokio::test(start_paused = true)]
async fn a_sink_that_never_answers_does_not_hide_behind_one_that_did() {
    let jira = Scripted::new("jira", |_| Ok(()));
    let silent = Scripted::new("silent", |_| Err(pipeline::sink::SinkError::Temporary("nothing is heard".into())));
    let fixture = Fixture::start([&jira, &silent].map(|sink| Arc::clone(sink) as Arc<dyn Sink>).into()).await;
    let id = fixture.ticket().await.id;
    let seen = async || fixture.topics.incidents.get_ticket(&fixture.who, &id).await.unwrap();
    until("jira has accepted it", async || seen().await.sinks.iter().any(|one| one.sink == "jira").then_some(())).await;
    assert_eq!(seen().await.sync, TicketSync::Pending);
    let retry = ChangeTicket { retry: true, ..ChangeTicket::default() };
    let again = fixture.topics.incidents.change_ticket(&fixture.who, &id, retry, Precondition::Unstated).await;
    assert_eq!(again.unwrap().revision, 2, "a pending ticket can be sent again");
    silent.answers(|_| Ok(()));
    until("both sinks have accepted it", async || (seen().await.sync == TicketSync::Sent).then_some(())).await;
}

#[tokio::test(start_paused = true)]
async fn a_revision_that_is_taken_late_does_not_take_the_letter_of_a_newer_one_with_it() {
    let jira = Scripted::new("jira", |_| Ok(()));
    let fixture = Fixture::start(vec![Arc::clone(&jira) as Arc<dyn Sink>]).await;
    jira.answers(|notice| match notice.topic {
        Topic::Ticket if notice.key.contains("/1-") => Err(SinkError::Temporary("busy".into())),
        Topic::Ticket => Err(SinkError::Permanent("no such field".into())),
        _ => Ok(()),
    });
    let id = fixture.ticket().await.id;
    fixture.remark(&id, "more", Precondition::Unstated).await.unwrap();
    let letters = || load_rejected(&fixture.node, Some("jira")).unwrap();
    until("the second is refused", async || (letters().len() == 1).then_some(())).await;
    jira.answers(|_| Ok(()));
    until("the first is accepted", async || (jira.taken(Topic::Ticket).len() == 1).then_some(())).await;
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert!(letters().iter().all(|letter| letter.key.contains("/2-")) && letters().len() == 1);
    let chosen = NotificationSelection { sink: "jira".into(), keys: None };
    assert_eq!(fixture.topics.incidents.replay_notifications(&fixture.who, chosen).await.unwrap().count, 1);
    let sync = async || fixture.topics.incidents.get_ticket(&fixture.who, &id).await.unwrap().sync;
    until("the ticket is in sync", async || (sync().await == TicketSync::Sent).then_some(())).await;
    until("the letter is gone", async || letters().is_empty().then_some(())).await;
}
