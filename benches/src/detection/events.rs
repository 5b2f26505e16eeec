//! The generated load: audit events, syslog lines, and rules over the audit events.

use bytes::Bytes;
use detection::{Position, RawEvent, SourceKind};

/// The time of the first event. Any value will do.
pub(super) const START_MS: u64 = 1_795_467_600_000;
/// The number of events in a millisecond.
pub(super) const EVENTS_PER_MS: u64 = 2;
/// The number of rules in [`audit_rules`].
pub(super) const AUDIT_RULE_COUNT: usize = 300;

/// Generates audit events.
pub(super) fn generate_audit(count: u64) -> Vec<RawEvent> {
    (0..count).map(|number| raw_event(number, SourceKind::Audit, audit_event(number))).collect()
}

/// Generates lines of sshd.
pub(super) fn generate_syslog(count: u64) -> Vec<RawEvent> {
    (0..count).map(|number| raw_event(number, SourceKind::Syslog, syslog_line(number))).collect()
}

/// Generates audit events and lines of sshd in turn.
pub(super) fn generate_mixed(count: u64) -> Vec<RawEvent> {
    let event = |number: u64| match number % 2 {
        0 => raw_event(number, SourceKind::Audit, audit_event(number)),
        _ => raw_event(number, SourceKind::Syslog, syslog_line(number)),
    };
    (0..count).map(event).collect()
}

/// Generates rules as a customer writes them over audit events: on operations, users, addresses, resources and reasons.
pub(super) fn audit_rules() -> String {
    let rule = |number: usize| {
        let selection = match number % 6 {
            0 => format!("api.operation: [record.export{number}, record.purge{number}]\n    status_id: 1"),
            1 => format!("api.operation: record.view\n    actor.user.name|endswith: '@contractor{number}.example'"),
            2 => format!("api.operation|startswith: record.\n    resources.name|contains: /tables/secret{number}/"),
            3 => format!("src_endpoint.ip|cidr: 172.{}.{}.0/24\n    class_uid: 6005", 16 + number % 16, number % 250),
            4 => format!("status_detail|re: '^(quota|limit)_{number}[a-z]+$'\n    status: Failure"),
            _ => format!(
                "api.operation: login.failed\n    actor.user.name: [root{number}, admin{number}, oracle{number}]"
            ),
        };
        format!(
            "title: rule {number}\nlogsource: {{product: holdfast, service: audit}}\ndetection:\n  selection:\n    \
             {selection}\n  filter:\n    metadata.tenant_uid: test{number}\n  condition: selection and not filter\n"
        )
    };
    (0..AUDIT_RULE_COUNT).map(rule).collect::<Vec<_>>().join("---\n")
}

/// Generates an audit event. One in twenty is a failed login, from few addresses; the others are daily work of two
/// hundred users.
fn audit_event(number: u64) -> String {
    let time_ms = START_MS + number / EVENTS_PER_MS;
    let user = number.wrapping_mul(2_654_435_761) % 200;
    let (action, outcome, reason) = match number % 20 {
        0 => ("login.failed", "failure", "\"credentials\""),
        1 => ("login", "success", "null"),
        2..=8 => ("record.put", "success", "null"),
        _ => ("record.view", "success", "null"),
    };
    let address = if number.is_multiple_of(20) { number / 20 % 10 } else { 10 + user };
    format!(
        "{{\"time_ms\":{time_ms},\"region\":\"eu\",\"node\":\"eu-1\",\"group\":1,\"action\":\"{action}\",\"outcome\":\"{outcome}\",\
         \"reason\":{reason},\"tenant\":\"customer{}\",\"user\":\"user{user}\",\"session\":\"{number:032x}\",\"address\":\"10.0.{}.{}\",\
         \"resource\":\"tenants/customer/tables/items/records/{number}\",\"fields\":[\"value\"],\"request_id\":\"{number:032x}\",\
         \"detail_digest\":\"{number:064x}\"}}",
        user % 20,
        address / 250,
        address % 250 + 1
    )
}

/// Generates a line of sshd. Half are failed logins, from a hundred addresses; the others are successful ones.
fn syslog_line(number: u64) -> String {
    let timestamp =
        jiff::Timestamp::from_millisecond((START_MS + number / EVENTS_PER_MS).cast_signed()).unwrap_or_default();
    let user = number.wrapping_mul(2_654_435_761) % 50;
    let address = number % 100 + 1;
    let message = if number % 4 < 2 {
        format!(
            "Failed password for invalid user user{user} from 203.0.113.{address} port {} ssh2",
            1_024 + number % 60_000
        )
    } else {
        format!("Accepted password for user{user} from 198.51.100.{address} port {} ssh2", 1_024 + number % 60_000)
    };
    format!("<38>1 {timestamp} host{} sshd {} - - {message}", number % 30, 1_000 + number % 30_000)
}

pub(super) fn raw_event(sequence: u64, source: SourceKind, text: String) -> RawEvent {
    let position = Some(Position { stream: "bench".into(), sequence });
    RawEvent { source, received_ms: START_MS + sequence / EVENTS_PER_MS, position, bytes: Bytes::from(text) }
}
