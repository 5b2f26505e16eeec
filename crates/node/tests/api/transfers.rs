//! Tests of data that leaves: exports and sinks are checked, inspected and logged, and are in the record of processing.

use crate::fixture::{Client, RECORD, RECORDS, START_MS, TestResponse};
use crate::globex::{assert_refused, expect_ok};
use async_trait::async_trait;
use machine::control::{ControlCommand, ControlOutcome};
use machine::draft::AuditDraft;
use model::register::{EntryContent, Evidence, RegisterChange};
use pipeline::sink::{Notification, Sink, SinkError, Topic};
use serde_json::{Value, json};
use siem::ingest::egress::Egress;
use std::sync::{Arc, Mutex};

pub const CARD: &str = "4111111111111111";

/// Puts an entry with evidence of its security. `fields` has the form `name=value name=value`.
pub async fn put_attested_entry(client: &Client, tenant: &str, (kind, id): (&str, &str), fields: &str) {
    let pairs = fields.split(' ').filter_map(|pair| pair.split_once('='));
    let fields = pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    let content = EntryContent { kind: kind.into(), id: id.into(), fields, ..EntryContent::default() };
    let security = Evidence { topic: "security".into(), is_passed: true, expires_ms: u64::MAX, ..Evidence::default() };
    let changes = vec![RegisterChange::Put(content.clone()), RegisterChange::Attest(content.key(), security)];
    let tenant = client.node.control().tenant(tenant).unwrap().id;
    let draft = AuditDraft::new(audit::Action::RegisterPut);
    let outcome = client.node.propose_control(&ControlCommand::Register { tenant, changes, draft }).await.unwrap();
    assert!(matches!(outcome, ControlOutcome::Done), "{outcome:?}");
}

/// Returns alice, whose tenant lets `printer` get the field `b`, and `bank` both fields. `soc` may get events, but is
/// not in the agreement.
pub async fn start_with_recipients() -> Client {
    let alice = Client::start("alice").await;
    for key in ["k", "l"] {
        let fields = json!({"fields": {"a": 1, "b": format!("paid with {CARD}")}});
        expect_ok(&alice.send_json("PUT", &format!("{RECORDS}/{key}"), &[], fields).await);
    }
    put_attested_entry(&alice, "platform", ("nda", "n"), "categories=contact,payment,security-events").await;
    for (id, categories) in [("printer", "contact"), ("bank", "contact,payment"), ("soc", "security-events")] {
        let fields = format!("country=DE purpose=work nda=n categories={categories}");
        put_attested_entry(&alice, "platform", ("recipient", id), &fields).await;
    }
    put_attested_entry(&alice, "acme", ("categories", "calls"), "a=payment b=contact").await;
    put_attested_entry(&alice, "acme", ("application", "alice"), "purpose=work").await;
    let terms = "purposes=work,idle categories=contact,payment regions=eu recipients=printer,bank retention=30d";
    put_attested_entry(&alice, "acme", ("agreement", "dpa"), terms).await;
    alice
}

pub async fn export(client: &Client, path: &str, recipient: &str) -> TestResponse {
    client.send("GET", path, &[("holdfast-recipient", recipient)], "").await
}

/// Returns the deliveries that a client sees, each as `TENANT WAY RECIPIENT RECORDS MASKED REFUSED`.
pub async fn deliveries(client: &Client, query: &str) -> Vec<String> {
    let line = |delivery: &Value| {
        let cells =
            ["tenant", "way", "recipient", "records", "masked", "refused"].map(|name| delivery[name].to_string());
        cells.join(" ").replace('"', "")
    };
    let list = expect_ok(&client.get(&format!("/v1/deliveries?{query}")).await);
    list["deliveries"].as_array().unwrap().iter().map(line).collect()
}

// Invariant (access): Data for a recipient is checked, inspected and logged.
#[tokio::test(start_paused = true)]
async fn exports_to_recipients_are_authorised_masked_and_logged() {
    let alice = start_with_recipients().await;
    for path in [RECORD.to_owned(), RECORDS.to_owned(), format!("{RECORD}/versions")] {
        assert_refused(&export(&alice, &path, "printer").await, 403, "not registered for the category 'payment'");
        assert_refused(&export(&alice, &path, "nobody").await, 403, "is not registered");
        assert_refused(&export(&alice, &path, "-").await, 403, "--recipient");
    }
    let acme = alice.node.control().tenant("acme").unwrap().id;
    let is_read = || alice.node.table_uses(acme).unwrap().keys().any(|usage| !usage.is_write);
    let was_read = is_read();
    let masked = expect_ok(&export(&alice, &format!("{RECORD}?fields=b"), "printer").await);
    assert!(!was_read && is_read(), "only what has left is in the record of processing");
    assert_eq!(masked["fields"], json!({"b": "paid with [masked card]"}));
    assert!(export(&alice, RECORDS, "bank").await.text().contains(CARD));
    assert_eq!(export(&alice, "/v1/me", "bank").await.status, 400);

    let logged = ["acme export bank 2 0 0", "acme export printer 1 1 3"];
    assert_eq!(deliveries(&alice, "").await, logged);
    alice.node.flush_ledger().await.unwrap();
    assert_eq!(deliveries(&alice, "").await, logged);
    let token = expect_ok(&alice.get("/v1/deliveries?limit=1").await)["next_page_token"].clone();
    assert_eq!(deliveries(&alice, &format!("limit=1&page_token={}", token.as_str().unwrap())).await, logged[1..]);
    expect_ok(&export(&alice, RECORD, "bank").await);
    alice.node.flush_ledger().await.unwrap();
    assert_eq!(deliveries(&alice.as_user("carol"), "recipient=bank").await, ["acme export bank 3 0 0"]);
    assert_eq!(alice.get("/v1/deliveries?tenant=platform").await.status, 404);
}

#[tokio::test(start_paused = true)]
async fn export_stays_listed_while_transfer_log_is_being_flushed() {
    let alice = start_with_recipients().await;
    expect_ok(&export(&alice, RECORD, "bank").await);
    let (flushed, listed) = futures::future::join(alice.node.flush_ledger(), deliveries(&alice, "")).await;
    flushed.unwrap();
    assert_eq!(listed, ["acme export bank 1 0 0"]);
}

#[tokio::test(start_paused = true)]
async fn paginating_whole_table_counts_as_export_and_requires_recipient() {
    let alice = start_with_recipients().await;
    let first = expect_ok(&alice.get(&format!("{RECORDS}?limit=1")).await);
    let next = format!("{RECORDS}?limit=1&page_token={}", first["next_page_token"].as_str().unwrap());
    assert_refused(&alice.get(&next).await, 403, "is an export");
    assert_eq!(expect_ok(&export(&alice, &next, "bank").await)["records"][0]["key"], "l");
}

#[tokio::test(start_paused = true)]
async fn gdpr_processing_record_flags_deviations_from_agreed_processing() {
    let alice = start_with_recipients().await;
    expect_ok(&export(&alice, RECORD, "bank").await);
    assert_eq!(export(&alice, RECORD, "printer").await.status, 403);
    alice.node.flush_ledger().await.unwrap();
    let lines = |period_ms| {
        let record = alice.topics.processing.processing_record(None, period_ms).unwrap();
        assert!(record.rows().iter().all(|row| row.len() == controls::types::ProcessingRecord::COLUMNS.len()));
        let line = |activity: &controls::types::ProcessingActivity| {
            let categories = activity.categories.join(",");
            let differences = activity.differences.join(";");
            format!(
                "{}|{}|{}{}|{categories}|{differences}",
                activity.operation, activity.purpose, activity.table, activity.recipient
            )
        };
        record.tenants[0]
            .activities
            .iter()
            .filter(|activity| !activity.operation.starts_with("keep:"))
            .map(line)
            .collect::<Vec<_>>()
    };
    let expected = [
        "store||calls|contact,payment|records are kept longer than agreed",
        "read|work|calls|contact,payment|",
        "export|work|bank|contact,payment|",
        "none|idle|||agreed, but not observed",
        "none||printer||agreed, but not observed",
    ];
    assert_eq!(lines(START_MS..u64::MAX), expected);
    assert!(lines(0..START_MS)[1..].iter().all(|line| line.starts_with("none|")));
}

#[derive(Default)]
struct MockPager(Mutex<Vec<Notification>>);

#[async_trait]
impl Sink for MockPager {
    fn name(&self) -> &str {
        "pager"
    }
    fn accepts(&self, _: &Notification) -> bool {
        true
    }
    fn can_page(&self) -> bool {
        true
    }
    async fn deliver(&self, notifications: &[Notification]) -> (usize, Result<(), SinkError>) {
        self.0.lock().unwrap().extend_from_slice(notifications);
        (notifications.len(), Ok(()))
    }
}

fn notification(topic: Topic, tenant: &str) -> Notification {
    let body = json!({"incident": "7", "title": format!("paid with {CARD}")}).to_string();
    let key = "k".into();
    let tenant = tenant.into();
    let subject = "about acme".into();
    let severity = detection::Severity::High;
    Notification { key, topic, tenant, at_ms: 0, severity, subject, to: Vec::new(), body }
}

#[tokio::test(start_paused = true)]
async fn external_sink_receives_only_data_permitted_for_its_recipient() {
    let alice = start_with_recipients().await;
    let pager = Arc::new(MockPager::default());
    let egress = Egress::default();
    let sink = egress.wrap(Arc::clone(&pager) as Arc<dyn Sink>, Some("soc".into()));
    let unnamed = egress.wrap(Arc::clone(&pager) as Arc<dyn Sink>, None);
    egress.open(&alice.node);

    let batch = [(Topic::Alert, "platform"), (Topic::Page, "acme"), (Topic::Alert, "acme"), (Topic::Alert, "platform")];
    let (delivered_count, outcome) = sink.deliver(&batch.map(|(topic, tenant)| notification(topic, tenant))).await;
    assert!(
        delivered_count == 2 && matches!(&outcome, Err(SinkError::Permanent(reason)) if reason.contains("not named")),
        "{outcome:?}"
    );
    let received = pager.0.lock().unwrap().clone();
    assert!(received[0].body.contains("paid with [masked card]"), "{received:?}");
    assert_eq!((received[1].tenant.as_str(), received[1].body.as_str()), ("platform", r#"{"incident":"7"}"#));
    assert!(!received[1].subject.contains("acme"));

    alice.node.flush_ledger().await.unwrap();
    let carol = alice.as_user("carol");
    assert_eq!(deliveries(&carol, "").await, ["platform sink:pager soc 2 1 0", "acme sink:pager soc 0 0 2"]);
    for action in ["transfer.refuse", "transfer.mask"] {
        let list = expect_ok(&carol.get(&format!("/v1/audit/entries?action={action}")).await);
        assert_eq!(list["entries"][0]["event"]["resource"], "sinks/pager", "{list}");
    }

    assert!(unnamed.check_tenant("platform").is_ok() && unnamed.check_tenant("acme").is_err());
    put_attested_entry(&alice, "platform", ("safeguard", "recipients"), "").await;
    assert!(unnamed.check_tenant("platform").is_err() && sink.check_tenant("platform").is_ok());
}

#[tokio::test(start_paused = true)]
async fn platform_event_sent_to_sink_appears_in_affected_tenants_transfer_log() {
    let carol = Client::start("carol").await;
    put_attested_entry(&carol, "platform", ("nda", "n"), "categories=security-events").await;
    put_attested_entry(
        &carol,
        "platform",
        ("recipient", "soc"),
        "country=DE purpose=work nda=n categories=security-events",
    )
    .await;
    let pager = Arc::new(MockPager::default());
    let egress = Egress::default();
    let sink = egress.wrap(Arc::clone(&pager) as Arc<dyn Sink>, Some("soc".into()));
    egress.open(&carol.node);
    assert_eq!(
        sink.deliver_with_owners(&["acme".into()], &[notification(Topic::Event, "platform")]).await,
        (1, Ok(()))
    );
    assert_eq!(pager.0.lock().unwrap()[0].tenant, "platform");
    carol.node.flush_ledger().await.unwrap();
    let logged = deliveries(&carol, "").await;
    assert!(logged.len() == 1 && logged[0].starts_with("acme sink:pager"), "{logged:?}");
}
