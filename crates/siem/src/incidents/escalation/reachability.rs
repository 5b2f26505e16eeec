//! Checks that every contact of the escalation policies can be paged. Without a sink for its channel, pages would be
//! lost unnoticed.

use incidents::escalation::{Channel, EscalationConfig, Policy};
use pipeline::sink::{Notification, Sink, Topic};
use replica::Node;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Returns the contacts that no sink can page, each with the name of its policy.
pub(crate) fn unreachable_contacts(config: &EscalationConfig, sinks: &[Arc<dyn Sink>]) -> Vec<(String, String)> {
    let mut contacts = Vec::new();
    for policy in &config.policies {
        for (target, channel) in config.reachable_channels(policy) {
            let is_served = sample_pages(policy, &channel)
                .iter()
                .all(|sample| sinks.iter().any(|sink| sink.can_page() && sink.accepts(sample)));
            if !is_served {
                contacts.push((policy.name.to_string(), format!("{target} by {}", channel_name(&channel))));
            }
        }
    }
    contacts
}

/// Returns the e-mail addresses of the contacts that a sink pages, or `None` if it pages no contact.
pub(crate) fn paged_addresses(config: &EscalationConfig, sink: &dyn Sink) -> Option<Vec<String>> {
    let samples = config.policies.iter().flat_map(|policy| {
        config.reachable_channels(policy).into_iter().flat_map(move |(_, channel)| sample_pages(policy, &channel))
    });
    let accepted: Vec<Notification> = samples.filter(|sample| sink.can_page() && sink.accepts(sample)).collect();
    let addresses: BTreeSet<&String> = accepted.iter().flat_map(|sample| &sample.to).collect();
    (!accepted.is_empty()).then(|| addresses.into_iter().cloned().collect())
}

fn channel_name(channel: &Channel) -> &'static str {
    match channel {
        Channel::Email { .. } => "mail",
        Channel::Webhook { .. } => "webhook",
    }
}

/// Returns sample notifications with the lowest severity of a policy, one for each tenant that it names.
fn sample_pages(policy: &Policy, channel: &Channel) -> Vec<Notification> {
    let any_tenant = [Arc::from("")];
    let tenants = if policy.tenants.is_empty() { &any_tenant[..] } else { &policy.tenants };
    let (to, receiver) = recipients(channel);
    let sample = |tenant: &Arc<str>| Notification {
        key: "page/probe".to_owned(),
        topic: Topic::Page,
        tenant: tenant.to_string(),
        at_ms: 0,
        severity: policy.severity_min,
        subject: String::new(),
        to: to.clone(),
        body: serde_json::json!({ "receiver": receiver }).to_string(),
    };
    tenants.iter().map(sample).collect()
}

/// Logs and counts the contacts that no sink of this node can page.
pub(super) fn report_unreachable(node: &Node, contacts: &[(String, String)]) {
    node.metrics.unreachable_contacts.reset();
    for (policy, contact) in contacts {
        tracing::error!(policy, contact, "no sink of this node can page a contact of the escalation policy");
        node.metrics.unreachable_contacts.with_label_values(&[policy]).inc();
    }
}

/// Returns a notification's `to` for a mail channel, and the `receiver` member of its body for a webhook.
pub(super) fn recipients(channel: &Channel) -> (Vec<String>, serde_json::Value) {
    match channel {
        Channel::Email { address } => (vec![address.to_string()], serde_json::Value::Null),
        Channel::Webhook { name, url } => (Vec::new(), serde_json::json!({"name": name, "url": url})),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use async_trait::async_trait;
    use pipeline::sink::SinkError;

    struct FakeSink {
        can_page: bool,
        filter: fn(&Notification) -> bool,
    }

    #[async_trait]
    impl Sink for FakeSink {
        fn name(&self) -> &'static str {
            "takes"
        }
        fn accepts(&self, notification: &Notification) -> bool {
            (self.filter)(notification)
        }
        fn can_page(&self) -> bool {
            self.can_page
        }
        async fn deliver(&self, notifications: &[Notification]) -> (usize, Result<(), SinkError>) {
            (notifications.len(), Ok(()))
        }
    }

    fn unreachable_with(can_page: bool, filter: fn(&Notification) -> bool) -> Vec<String> {
        let text = "version = 1\n[[webhook]]\nname = \"pager\"\nurl = \"https://pager.example\"\n\
            [[person]]\nlogin = \"ann\"\nemail = \"ann@example.org\"\n\
            [[policy]]\nname = \"all\"\nseverity_min = \"medium\"\nfallback = [\"webhook:pager\"]\n\
            [[policy.step]]\nnotify = [\"person:ann\"]\nacknowledge_within = \"5m\"\n";
        let config = incidents::escalation::parse("t", text.as_bytes()).unwrap();
        let sinks = [Arc::new(FakeSink { can_page, filter }) as Arc<dyn Sink>];
        unreachable_contacts(&config, &sinks).into_iter().map(|(_, contact)| contact).collect()
    }

    #[test]
    fn contacts_without_paging_sink_are_reported() {
        let both = ["person:ann by mail", "webhook:pager by webhook"];
        assert!(unreachable_with(true, |_| true).is_empty());
        assert_eq!(unreachable_with(false, |_| true), both, "a sink that cannot page reaches nobody");
        assert_eq!(unreachable_with(true, |notification| notification.severity >= detection::Severity::High), both);
        assert_eq!(
            unreachable_with(true, |notification| notification.tenant == "acme"),
            both,
            "the policy is for all tenants"
        );
        assert_eq!(unreachable_with(true, |notification| !notification.to.is_empty()), both[1..]);
    }
}
