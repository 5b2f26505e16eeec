//! Checks that every contact of the escalation policies can be paged. Without a sink for its channel, pages would be
//! lost unnoticed.

use incidents::escalation::{Channel, EscalationConfig, Policy};
use pipeline::sink::{Notification, Sink, Topic};
use replica::Node;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Returns the contacts that no sink can page, each with the name of its policy.
pub(crate) fn unreached(config: &EscalationConfig, sinks: &[Arc<dyn Sink>]) -> Vec<(String, String)> {
    let mut found = Vec::new();
    for policy in &config.policies {
        for (target, channel) in config.reachable_channels(policy) {
            let is_served = probes(policy, &channel)
                .iter()
                .all(|probe| sinks.iter().any(|sink| sink.can_page() && sink.accepts(probe)));
            if !is_served {
                found.push((policy.name.to_string(), format!("{target} by {}", channel_name(&channel))));
            }
        }
    }
    found
}

/// Returns the e-mail addresses of the contacts that a sink pages, or `None` if it pages no contact.
pub(crate) fn served(config: &EscalationConfig, sink: &dyn Sink) -> Option<Vec<String>> {
    let all = config.policies.iter().flat_map(|policy| {
        config.reachable_channels(policy).into_iter().flat_map(move |(_, channel)| probes(policy, &channel))
    });
    let wanted: Vec<Notification> = all.filter(|probe| sink.can_page() && sink.accepts(probe)).collect();
    let addresses: BTreeSet<&String> = wanted.iter().flat_map(|probe| &probe.to).collect();
    (!wanted.is_empty()).then(|| addresses.into_iter().cloned().collect())
}

fn channel_name(channel: &Channel) -> &'static str {
    match channel {
        Channel::Email { .. } => "mail",
        Channel::Webhook { .. } => "webhook",
    }
}

/// Returns sample notifications with the lowest severity of a policy, one for each tenant that it names.
fn probes(policy: &Policy, channel: &Channel) -> Vec<Notification> {
    let everyone = [Arc::from("")];
    let tenants = if policy.tenants.is_empty() { &everyone[..] } else { &policy.tenants };
    let (to, receiver) = recipients(channel);
    let probe = |tenant: &Arc<str>| Notification {
        key: "page/probe".to_owned(),
        topic: Topic::Page,
        tenant: tenant.to_string(),
        at_ms: 0,
        severity: policy.severity_min,
        subject: String::new(),
        to: to.clone(),
        body: serde_json::json!({ "receiver": receiver }).to_string(),
    };
    tenants.iter().map(probe).collect()
}

/// Logs and counts the contacts that no sink of this node can page.
pub(super) fn observe(node: &Node, unreached: &[(String, String)]) {
    node.metrics.unreachable_contacts.reset();
    for (policy, who) in unreached {
        tracing::error!(policy, who, "no sink of this node can page a contact of the escalation policy");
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

    struct Takes {
        calls: bool,
        wants: fn(&Notification) -> bool,
    }

    #[async_trait]
    impl Sink for Takes {
        fn name(&self) -> &'static str {
            "takes"
        }
        fn accepts(&self, notice: &Notification) -> bool {
            (self.wants)(notice)
        }
        fn can_page(&self) -> bool {
            self.calls
        }
        async fn deliver(&self, notices: &[Notification]) -> (usize, Result<(), SinkError>) {
            (notices.len(), Ok(()))
        }
    }

    fn found(calls: bool, wants: fn(&Notification) -> bool) -> Vec<String> {
        let text = "version = 1\n[[webhook]]\nname = \"pager\"\nurl = \"https://pager.example\"\n\
            [[person]]\nlogin = \"ann\"\nemail = \"ann@example.org\"\n\
            [[policy]]\nname = \"all\"\nseverity_min = \"medium\"\nfallback = [\"webhook:pager\"]\n\
            [[policy.step]]\nnotify = [\"person:ann\"]\nacknowledge_within = \"5m\"\n";
        let config = incidents::escalation::parse("t", text.as_bytes()).unwrap();
        let sinks = [Arc::new(Takes { calls, wants }) as Arc<dyn Sink>];
        unreached(&config, &sinks).into_iter().map(|(_, who)| who).collect()
    }

    #[test]
    fn channels_that_no_sink_serves_are_known_before_anybody_is_called() {
        let both = ["person:ann by mail", "webhook:pager by webhook"];
        assert!(found(true, |_| true).is_empty());
        assert_eq!(found(false, |_| true), both, "a sink that cannot page reaches nobody");
        assert_eq!(found(true, |notice| notice.severity >= detection::Severity::High), both);
        assert_eq!(found(true, |notice| notice.tenant == "acme"), both, "the policy is for all tenants");
        assert_eq!(found(true, |notice| !notice.to.is_empty()), both[1..]);
    }
}
