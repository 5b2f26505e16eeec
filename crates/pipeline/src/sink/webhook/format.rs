//! The bodies of webhooks, and the meaning of each service's responses.
//!
//! Pure. Subjects and names may be chosen by an attacker, so they never become markup.

use super::super::{Notification, NotificationFilter, SinkError, Topic, message};
use detection::Severity;
use detection::rules::TENANT_FIELD;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// The maximum length of a Slack section before escaping, in bytes. Escaped it stays within Slack's 3,000 characters.
const SECTION_BYTES_MAX: usize = 590;
/// The maximum length of a list of tenants, in bytes. It leaves room for the other facts of its section.
const TENANTS_BYTES_MAX: usize = 255;
/// PagerDuty's limits for a summary and a deduplication key, in bytes.
const SUMMARY_BYTES_MAX: usize = 1_024;
const DEDUP_KEY_BYTES_MAX: usize = 255;
/// The maximum size of an event's details, half of PagerDuty's limit for a request. Larger ones are left out.
const DETAILS_BYTES_MAX: usize = 256 * 1024;

/// The body of a webhook's requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum WebhookFormat {
    /// The whole notification.
    #[default]
    Holdfast,
    /// A message for an incoming webhook of Slack.
    Slack,
    /// An event of PagerDuty's Events API v2.
    Pagerduty,
}

impl WebhookFormat {
    /// Returns whether a notification is sent in this format. People read Slack and PagerDuty, so those get only the
    /// notable changes of an incident.
    pub(super) fn should_send(self, notification: &Notification) -> bool {
        let is_routine = |details: Value| {
            !is_notable(&details) && (self != Self::Pagerduty || extra_keys_to_resolve(&details).next().is_none())
        };
        self == Self::Holdfast
            || notification.topic != Topic::Incident
            || !serde_json::from_str::<Value>(&notification.body).is_ok_and(is_routine)
    }

    /// Returns whether a notification resolves alerts that a sink with this filter may have opened in PagerDuty.
    pub(super) fn resolves_alerts(self, notification: &Notification, filter: &NotificationFilter) -> bool {
        if self != Self::Pagerduty || notification.topic != Topic::Incident {
            return false;
        }
        let details: Value = serde_json::from_str(&notification.body).unwrap_or_default();
        let Ok(severity) = Severity::deserialize(&details["unmapped"]["alarm_severity"]) else { return false };
        let matches_topic = |topic| filter.matches(&Notification { topic, severity, ..notification.clone() });
        matches_topic(Topic::Incident)
            || matches_topic(Topic::Page)
                && paged_step_keys(&details).chain(extra_keys_to_resolve(&details)).next().is_some()
    }

    /// Returns the bodies of a notification's requests.
    pub(super) fn request_bodies(
        self,
        notification: &Notification,
        routing_key: &str,
        filter: &NotificationFilter,
    ) -> Result<Vec<String>, SinkError> {
        Ok(match self {
            Self::Holdfast => vec![message::to_json(notification)?],
            Self::Slack => vec![slack_message(notification).to_string()],
            Self::Pagerduty => {
                let others = combined_pages(notification)
                    .into_iter()
                    .map(|page| pagerduty_event(&page, routing_key).to_string());
                let details: Value = serde_json::from_str(&notification.body).unwrap_or_default();
                let resolve = |key| json!({ "routing_key": routing_key, "event_action": "resolve", "dedup_key": key });
                let ended = extra_keys_to_resolve(&details).map(|key| resolve(key).to_string());
                let event = pagerduty_event(notification, routing_key);
                // A sink may get this notification only so that it resolves other keys. It must then not trigger the
                // incident itself.
                let is_notable_for_sink =
                    is_notable(&details) && (event["event_action"] != "trigger" || filter.matches(notification));
                let is_sent = is_notable_for_sink || extra_keys_to_resolve(&details).next().is_none();
                repeat_for_steps(notification, event)
                    .into_iter()
                    .filter(|_| is_sent)
                    .chain(others)
                    .chain(ended)
                    .collect()
            }
        })
    }

    /// Returns a temporary error if a service reports wrong settings with a success or a permanent error, so that the
    /// notification is retried.
    pub(super) fn interpret_response(self, response: Result<Vec<u8>, SinkError>) -> Result<(), SinkError> {
        let has_failed = |body: &[u8]| serde_json::from_slice::<Value>(body).is_ok_and(|body| body["ok"] == false);
        match (self, response) {
            (Self::Slack, Ok(body)) if has_failed(&body) => Err(SinkError::Temporary(
                "Slack did not post the message: use the address of an incoming webhook".into(),
            )),
            (Self::Pagerduty, Err(SinkError::Permanent(reason)))
                if reason.replace('_', " ").contains("routing key") =>
            {
                Err(SinkError::Temporary(reason))
            }
            (_, response) => response.map(drop),
        }
    }
}

fn slack_message(notification: &Notification) -> Value {
    let details: Value = serde_json::from_str(&notification.body).unwrap_or_default();
    let observables = details["observables"].as_array().into_iter().flatten();
    let entities: Vec<&str> = observables.filter_map(|observable| observable["value"].as_str()).collect();
    let Notification { severity, topic, key, .. } = notification;
    let mut facts = vec![format!("{} {}", severity.name(), topic.name())];
    facts.extend(details["unmapped"]["news"].as_str().map(str::to_owned));
    facts.push(format!("tenant {}", affected_tenants(notification, &details)));
    facts.extend(details["status"].as_str().map(|status| format!("status {status}")));
    facts.extend(details["assignee"]["name"].as_str().map(|name| format!("assigned to {name}")));
    facts.extend(format_time(notification));
    facts.push(key.clone());
    let subject = escape_slack(summary(notification));
    let event = escape_slack(event_text(&details).unwrap_or_default());
    let texts = [subject.clone(), escape_slack(&facts.join(" · ")), escape_slack(&entities.join(", ")), event];
    // Slack finds no mentions, links or formatting in plain text. It refuses an empty section.
    let plain = |text: String| json!({ "type": "plain_text", "text": text, "emoji": false });
    let section = |text: String| json!({ "type": "section", "text": plain(text) });
    let blocks: Vec<Value> = texts.into_iter().filter(|text| !text.is_empty()).map(section).collect();
    json!({
        "text": subject,
        "blocks": blocks,
        "mrkdwn": false,
        "parse": "none",
        "unfurl_links": false,
        "unfurl_media": false,
    })
}

/// Escapes Slack's control characters, and defangs URLs, which its clients would turn into links.
fn escape_slack(text: &str) -> String {
    let text = truncate_line(text, SECTION_BYTES_MAX);
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace("://", "[:]//")
}

fn pagerduty_event(notification: &Notification, routing_key: &str) -> Value {
    let details: Value = serde_json::from_str(&notification.body).unwrap_or_default();
    // A notification has the incident's current status, so a late retry cannot undo a newer one. The ids are OCSF's.
    let action = match (notification.topic, details["status_id"].as_u64()) {
        (Topic::Incident, _) if details["unmapped"]["merged_into"].is_string() => "resolve",
        (Topic::Incident, Some(4 | 5)) => "resolve",
        (Topic::Incident, Some(2 | 3)) => "acknowledge",
        (Topic::Page, _) if details["test"] == true => "resolve",
        _ => "trigger",
    };
    let dedup_key = dedup_key(notification);
    let mut event = json!({ "routing_key": routing_key, "event_action": action, "dedup_key": dedup_key });
    if action != "trigger" {
        return event;
    }
    let severity = match notification.severity {
        Severity::Critical => "critical",
        Severity::High => "error",
        Severity::Medium => "warning",
        Severity::Low | Severity::Informational => "info",
    };
    let texts: Vec<&str> = std::iter::once(summary(notification)).chain(event_text(&details)).collect();
    event["payload"] = json!({
        "summary": truncate_line(&texts.join(": "), SUMMARY_BYTES_MAX),
        "source": "holdfast",
        "severity": severity,
        "group": affected_tenants(notification, &details),
        "class": notification.topic.name(),
    });
    if let Some(time) = format_time(notification) {
        event["payload"]["timestamp"] = time.into();
    }
    if details.is_object() && notification.body.len() <= DETAILS_BYTES_MAX {
        event["payload"]["custom_details"] = details;
    }
    event
}

/// Returns the event as JSON. If it acknowledges or resolves an incident, a copy follows for the key of each escalation
/// step that was paged.
fn repeat_for_steps(notification: &Notification, mut event: Value) -> Vec<String> {
    let mut events = vec![event.to_string()];
    if event["event_action"] != "trigger" {
        let details: Value = serde_json::from_str(&notification.body).unwrap_or_default();
        let incident_key = event["dedup_key"].take();
        for key in paged_step_keys(&details).filter(|key| **key != incident_key) {
            event["dedup_key"] = key.clone();
            events.push(event.to_string());
        }
    }
    events
}

/// Returns the other pages that were combined into this one. Each needs its own event, because PagerDuty acknowledges
/// and resolves each incident separately.
fn combined_pages(notification: &Notification) -> Vec<Notification> {
    let details: Value = serde_json::from_str(&notification.body).unwrap_or_default();
    let others = details["also"].as_array().filter(|_| notification.topic == Topic::Page).into_iter().flatten();
    let page = |other: &Value| {
        Some(Notification {
            key: other["key"].as_str()?.to_owned(),
            tenant: other["tenant"].as_str().unwrap_or(&notification.tenant).to_owned(),
            severity: Severity::deserialize(&other["severity"]).unwrap_or(notification.severity),
            subject: other["title"].as_str().unwrap_or_default().to_owned(),
            body: other.to_string(),
            ..notification.clone()
        })
    };
    others.filter_map(page).collect()
}

fn paged_step_keys(details: &Value) -> impl Iterator<Item = &Value> {
    details["unmapped"]["paged_steps"].as_array().into_iter().flatten()
}

/// Returns the keys that a change of an incident resolves beside the incident's own.
fn extra_keys_to_resolve(details: &Value) -> impl Iterator<Item = &Value> {
    details["unmapped"]["ended_keys"].as_array().into_iter().flatten()
}

fn is_notable(details: &Value) -> bool {
    !details["unmapped"].get("news").is_some_and(Value::is_null)
}

/// Returns PagerDuty's key for the reminders of one mark of a deadline, or `None` for another page.
pub fn reminder_key(page: &Value) -> Option<String> {
    let [incident, deadline, mark, subject] = ["incident", "clock", "mark", "subject"].map(|name| page[name].as_str());
    Some(shorten_key(format!("incident/{}/{}/{}/{}", incident?, deadline?, mark?, subject?)))
}

fn shorten_key(key: String) -> String {
    if key.len() > DEDUP_KEY_BYTES_MAX { blake3::hash(key.as_bytes()).to_hex().to_string() } else { key }
}

/// Returns PagerDuty's key for the escalation step of a page. PagerDuty does not notify anybody again for a key that is
/// still open, so only the very first step uses the incident's key.
fn step_key(page: &Value) -> Option<String> {
    let incident = page["incident"].as_str()?;
    let cause = &page["cause"];
    let alarm = cause["severity"].as_str().or(cause["change"].as_str());
    Some(match (alarm, page["round"].as_u64()?, page["step"].as_u64()?) {
        (None, 1, 1) => format!("incident/{incident}"),
        (_, round, step) => format!("incident/{incident}/{}/{round}/{step}", alarm.unwrap_or("opened")),
    })
}

/// Returns PagerDuty's deduplication key. All changes of an incident share a key, as do all pages of an escalation
/// step, and all reminders of a deadline's mark. Any other notification uses its own key.
pub fn dedup_key(notification: &Notification) -> String {
    let shared = match notification.topic {
        Topic::Incident => notification.key.split('/').nth(1).map(|id| format!("incident/{id}")),
        Topic::Page => {
            serde_json::from_str(&notification.body).ok().and_then(|page| step_key(&page).or(reminder_key(&page)))
        }
        _ => None,
    };
    shorten_key(shared.unwrap_or_else(|| notification.key.clone()))
}

/// Lists the tenants whose events caused a notification: the platform's rules match events of all tenants. Falls back
/// to the notification's own tenant.
fn affected_tenants(notification: &Notification, details: &Value) -> String {
    let observables = details["observables"].as_array().into_iter().flatten();
    let from_finding =
        observables.filter(|observable| observable["name"] == TENANT_FIELD).map(|observable| &observable["value"]);
    let from_page = details["tenants"].as_array().into_iter().flatten();
    let names: Vec<&str> = from_finding.chain(from_page).filter_map(Value::as_str).collect();
    if names.is_empty() { notification.tenant.clone() } else { truncate_line(&names.join(", "), TENANTS_BYTES_MAX) }
}

/// Returns the text of the last event that an alert or incident lists. It adds the specifics that a rule's title lacks.
fn event_text(details: &Value) -> Option<&str> {
    let events = details["evidences"].as_array().or_else(|| details["unmapped"]["events"].as_array())?;
    events.last()?["data"]["text"].as_str().filter(|text| !text.trim().is_empty())
}

/// Returns the subject, or the key in place of a blank one, which both services refuse.
fn summary(notification: &Notification) -> &str {
    let is_blank = notification.subject.chars().all(|character| character.is_whitespace() || character.is_control());
    if is_blank { &notification.key } else { &notification.subject }
}

/// Returns the beginning of a text on one line.
fn truncate_line(text: &str, bytes_max: usize) -> String {
    let fitting = text.char_indices().take_while(|(offset, character)| offset + character.len_utf8() <= bytes_max);
    fitting.map(|(_, character)| if character.is_control() { ' ' } else { character }).collect()
}

fn format_time(notification: &Notification) -> Option<String> {
    let time = jiff::Timestamp::from_millisecond(i64::try_from(notification.at_ms).ok()?).ok()?;
    Some(format!("{time:.0}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample_notification(topic: Topic, key: &str, subject: &str, body: &Value) -> Notification {
        Notification {
            key: key.to_owned(),
            topic,
            tenant: "acme".to_owned(),
            at_ms: 1_781_489_099_000,
            severity: Severity::High,
            subject: subject.to_owned(),
            to: Vec::new(),
            body: body.to_string(),
        }
    }

    #[test]
    fn slack_message_escapes_mentions_and_links() {
        let name = "<!channel> <https://evil.example|reset>";
        let message = slack_message(&sample_notification(
            Topic::Alert,
            "alert/1",
            name,
            &json!({"observables": [{"value": name}]}),
        ));
        let escaped = "&lt;!channel&gt; &lt;https[:]//evil.example|reset&gt;";
        assert_eq!(message["text"], escaped);
        assert_eq!(message["blocks"][2]["text"], json!({"type": "plain_text", "text": escaped, "emoji": false}));
        assert_eq!(message["blocks"][1]["text"]["text"], "high alert · tenant acme · 2026-06-15T02:04:59Z · alert/1");
        assert!(escape_slack(&"&".repeat(5_000)).len() <= 3_000);
    }

    #[test]
    fn slack_and_pagerduty_messages_include_tenants_and_event_text() {
        let tenant = |name: &str| json!({"name": TENANT_FIELD, "value": name});
        let events = json!([{"data": {"text": "drop.txt:1: is no list"}}]);
        let body = json!({"observables": [tenant("bolt"), tenant("core")], "unmapped": {"events": events}});
        let incident = sample_notification(Topic::Incident, "incident/7/a", "Refused", &body);
        let blocks = slack_message(&incident)["blocks"].clone();
        let payload = pagerduty_event(&incident, "R")["payload"].clone();
        assert!(blocks[1]["text"]["text"].as_str().unwrap().starts_with("high incident · tenant bolt, core · "));
        assert_eq!(blocks[3]["text"]["text"], "drop.txt:1: is no list");
        assert_eq!([&payload["group"], &payload["summary"]], ["bolt, core", "Refused: drop.txt:1: is no list"]);
        let page = sample_notification(Topic::Page, "page/b", "Refused", &json!({"tenants": ["bolt"]}));
        assert_eq!(pagerduty_event(&page, "R")["payload"]["group"], "bolt");
    }

    #[test]
    fn slack_and_pagerduty_sinks_skip_minor_incident_updates() {
        for (notable, expected) in [(json!("opened"), [true; 3]), (Value::Null, [true, false, false])] {
            let change = sample_notification(
                Topic::Incident,
                "incident/7/a",
                "Brute force",
                &json!({"unmapped": {"news": notable}}),
            );
            assert_eq!(
                [WebhookFormat::Holdfast, WebhookFormat::Slack, WebhookFormat::Pagerduty]
                    .map(|format| format.should_send(&change)),
                expected
            );
        }
    }

    #[test]
    fn pagerduty_events_of_one_incident_share_dedup_key() {
        for (topic, key, body, action) in [
            (Topic::Incident, "incident/7/a", json!({"status_id": 1}), "trigger"),
            (Topic::Page, "page/b", json!({"incident": "7", "round": 1, "step": 1}), "trigger"),
            (Topic::Incident, "incident/7/c", json!({"status_id": 2}), "acknowledge"),
            (Topic::Incident, "incident/7/d", json!({"status_id": 5}), "resolve"),
            (Topic::Incident, "incident/7/e", json!({"status_id": 1, "unmapped": {"merged_into": "8"}}), "resolve"),
        ] {
            let event = pagerduty_event(&sample_notification(topic, key, "Brute force", &body), "R");
            assert_eq!((&event["event_action"], &event["dedup_key"]), (&json!(action), &json!("incident/7")), "{key}");
        }
    }

    #[test]
    fn pagerduty_sink_sends_one_event_per_incident() {
        let other =
            json!({"key": "page/c", "incident": "8", "title": "Fraud", "severity": "low", "round": 1, "step": 1});
        let body = json!({"incident": "7", "round": 1, "step": 1, "also": [other]});
        let bodies = WebhookFormat::Pagerduty
            .request_bodies(
                &sample_notification(Topic::Page, "page/b", "Brute force", &body),
                "R",
                &NotificationFilter::default(),
            )
            .unwrap();
        let events: Vec<Value> = bodies.iter().map(|body| serde_json::from_str(body).unwrap()).collect();
        assert_eq!(events.iter().map(|event| &event["dedup_key"]).collect::<Vec<_>>(), ["incident/7", "incident/8"]);
        assert_eq!([&events[1]["payload"]["summary"], &events[1]["payload"]["severity"]], ["Fraud", "info"]);
    }

    #[test]
    fn test_notification_opens_no_pagerduty_alert() {
        assert_eq!(
            pagerduty_event(&sample_notification(Topic::Page, "test/eu/1", "Test", &json!({"test": true})), "R")["event_action"],
            "resolve"
        );
    }

    #[test]
    fn pagerduty_event_stays_within_size_limits() {
        let long = "é".repeat(300_000);
        let event = pagerduty_event(&sample_notification(Topic::Alert, &long, &long, &json!({"text": long})), "R");
        assert_eq!(event["payload"]["summary"], "é".repeat(512));
        assert_eq!(event["payload"]["severity"], "error");
        assert!(event["dedup_key"].as_str().unwrap().len() <= 255 && event.to_string().len() < 2_000);
    }
}
