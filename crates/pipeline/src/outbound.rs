//! Delivery of alerts and incidents to the sinks of a topology.
//!
//! The outbox (`siem::incidents::outbox`) calls these sinks directly, without the queues of [`crate::runtime`]. The
//! transforms between `alerts` or `incidents` and a sink run both in `accepts` and in `deliver`.

use crate::plan::{EntryPoint, Plan, PlanError};
use crate::record::{Record, nest_fields};
use crate::resource::OpenError;
use crate::runtime::Sinks;
use crate::sink::{Notification, Sink, SinkError, Topic};
use crate::topology::types::{ALERTS, INCIDENTS, Topology};
use async_trait::async_trait;
use events::SourceKind;
use events::event::Fields;
use model::time::Clock;
use serde_json::Value;
use std::sync::Arc;

/// Opens all sinks of a topology, except for the built-in ones.
///
/// # Errors
/// The name and error of the first sink that cannot be opened.
pub fn open_sinks(topology: &Topology, clock: &Arc<dyn Clock>) -> Result<Sinks, (Arc<str>, OpenError)> {
    let configured = topology.sinks.iter().filter_map(|sink| Some((&sink.name, sink.config.as_ref()?)));
    let open = |(name, config): (&Arc<str>, &crate::sink::SinkConfig)| match config.open(name, clock) {
        Ok(sink) => Ok((Arc::clone(name), Arc::from(sink))),
        Err(error) => Err((Arc::clone(name), error)),
    };
    configured.map(open).collect()
}

/// Returns the sinks that alerts or incidents can reach, wrapped so that they apply the transforms in front of them.
///
/// # Errors
/// A transform cannot be opened.
pub fn notification_sinks(topology: &Topology, sinks: &Sinks) -> Result<Vec<Arc<dyn Sink>>, PlanError> {
    let plan = Arc::new(Plan::new(topology)?);
    let sinks_from = |source| plan.reachable_sinks(source);
    let alert_sinks = sinks_from(ALERTS);
    let incident_sinks = sinks_from(INCIDENTS);
    let reachable = sinks.iter().filter(|(name, _)| alert_sinks.contains(name) || incident_sinks.contains(name));
    Ok(reachable
        .map(|(name, sink)| {
            let wrapped = TransformedSink { name: Arc::clone(name), sink: Arc::clone(sink), plan: Arc::clone(&plan) };
            Arc::new(wrapped) as Arc<dyn Sink>
        })
        .collect())
}

/// A sink with the transforms in front of it.
struct TransformedSink {
    name: Arc<str>,
    sink: Arc<dyn Sink>,
    plan: Arc<Plan>,
}

impl TransformedSink {
    /// Applies the transforms. Returns `None` if they filter the notification out.
    fn transform(&self, notification: &Notification) -> Option<Notification> {
        let source = match notification.topic {
            Topic::Alert => ALERTS,
            // Pages and tickets result from incidents; notifications about access are work for people too.
            Topic::Incident | Topic::Page | Topic::Ticket | Topic::Access => INCIDENTS,
            Topic::Event => return None,
        };
        let before = to_record(notification);
        let output = self.plan.run(&EntryPoint::After(source.into()), vec![before.clone()])?;
        // Even if several paths lead to the sink, it receives the notification once.
        let after = output.by_sink.into_iter().find(|(name, _)| *name == self.name)?.1.into_iter().next()?;
        if after == before {
            return Some(notification.clone());
        }
        let mut body = nest_fields(after.fields());
        body.remove("topic");
        let subject = after.text("subject").map_or_else(String::new, str::to_owned);
        Some(Notification { body: Value::Object(body).to_string(), subject, ..notification.clone() })
    }
}

/// Converts a notification into a record, so that conditions see the fields of its body and its own properties.
fn to_record(notification: &Notification) -> Record {
    let mut fields = Fields::new();
    if let Ok(Value::Object(body)) = serde_json::from_str(&notification.body) {
        // Conditions cannot see parts that are nested too deeply or too large. The notification is delivered anyway.
        events::normalise::flatten(&body, &mut fields);
    }
    let topic = serde_json::to_value(notification.topic).unwrap_or_default();
    let severity = notification.severity.name();
    fields.extend([
        ("topic".to_owned(), topic),
        ("tenant".to_owned(), notification.tenant.as_str().into()),
        ("severity".to_owned(), severity.into()),
        ("severity_id".to_owned(), (notification.severity as u64 + 1).into()),
        ("subject".to_owned(), notification.subject.as_str().into()),
    ]);
    let source = SourceKind::Ndjson;
    let received_ms = notification.at_ms;
    Record {
        source,
        received_ms,
        position: None,
        tenant: None,
        raw: notification.body.clone().into(),
        fields: Some(fields),
    }
}

#[async_trait]
impl Sink for TransformedSink {
    fn name(&self) -> &str {
        &self.name
    }
    fn accepts(&self, notification: &Notification) -> bool {
        self.sink.accepts(notification) && self.transform(notification).is_some()
    }
    fn can_page(&self) -> bool {
        self.sink.can_page()
    }
    async fn send_test_page(&self, page: &Notification) -> Result<(), SinkError> {
        self.sink.send_test_page(page).await
    }

    async fn deliver(&self, notifications: &[Notification]) -> (usize, Result<(), SinkError>) {
        // After a reload, the transforms may filter out a notification that the outbox has already queued. The original
        // must not be sent instead, because it is not redacted.
        let transformed: Vec<Notification> = notifications.iter().map_while(|item| self.transform(item)).collect();
        let (accepted, outcome) =
            if transformed.is_empty() { (0, Ok(())) } else { self.sink.deliver(&transformed).await };
        if outcome.is_ok() && accepted == transformed.len() && accepted < notifications.len() {
            return (accepted, Err(SinkError::Permanent("filtered out after the topology or a list changed".into())));
        }
        (accepted, outcome)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use detection::Severity;
    use parking_lot::Mutex;

    struct RecordingSink(Mutex<Vec<Notification>>);
    #[async_trait]
    impl Sink for RecordingSink {
        fn name(&self) -> &str {
            "pager"
        }
        fn accepts(&self, notification: &Notification) -> bool {
            notification.tenant != "nobody"
        }
        async fn deliver(&self, notifications: &[Notification]) -> (usize, Result<(), SinkError>) {
            self.0.lock().extend(notifications.iter().cloned());
            (notifications.len(), Ok(()))
        }
    }

    fn sample_notification(topic: Topic, severity: Severity) -> Notification {
        Notification {
            key: "k".into(),
            topic,
            tenant: "acme".into(),
            at_ms: 5,
            severity,
            subject: "login by ann@example.org".into(),
            to: Vec::new(),
            body: r#"{"rule":{"title":"t"},"user":"ann@example.org"}"#.into(),
        }
    }

    #[tokio::test]
    async fn transforms_apply_to_alerts_before_delivery() {
        let text = "
            [transforms.grave]
            type = 'filter'
            inputs = ['alerts']
            where = { severity = ['high', 'critical'] }
            [transforms.clean]
            type = 'redact'
            inputs = ['grave']
            patterns = ['e_mail']
            [sinks.pager]
            type = 'directory'
            folder = 'x'
            inputs = ['clean', 'incidents']";
        let (topology, findings) = Topology::read("t", text, ".".into());
        assert!(findings.is_empty(), "{findings:?}");
        let received = Arc::new(RecordingSink(Mutex::default()));
        let sinks = Sinks::from([("pager".into(), Arc::clone(&received) as Arc<dyn Sink>)]);
        let wrapped = notification_sinks(&topology, &sinks).unwrap();
        let pager = &wrapped[0];
        assert!(!pager.accepts(&sample_notification(Topic::Alert, Severity::Low)));
        assert!(
            !pager
                .accepts(&Notification { tenant: "nobody".into(), ..sample_notification(Topic::Page, Severity::Low) })
        );
        let page = sample_notification(Topic::Page, Severity::Low);
        let alert = sample_notification(Topic::Alert, Severity::High);
        assert!(pager.accepts(&page) && pager.accepts(&alert));
        assert_eq!(pager.deliver(&[page.clone(), alert]).await, (2, Ok(())));
        let received = received.0.lock();
        assert_eq!(received[0], page);
        assert_eq!(received[1].subject, "login by [redacted]");
        assert!(!received[1].body.contains("ann@") && received[1].body.contains(r#""title":"t""#));
    }
}
