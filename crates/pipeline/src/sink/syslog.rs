//! Notifications as syslog: RFC 5424 lines, octet-counted, over TCP (RFC 6587) or TLS (RFC 5425).
//!
//! Syslog has no acknowledgements. A notification counts as accepted when its line is written to the connection, so
//! lines in transit are lost if the connection then breaks. Use a webhook if that matters. The sink checks before each
//! write whether the receiver has closed the connection.

use super::{Notification, NotificationFilter, Sink, SinkError};
use crate::resource::{OpenError, SettingError};
use crate::tls::ClientTls;
use async_trait::async_trait;
use detection::Severity;
use futures::FutureExt;
use rustls::pki_types::ServerName;
use serde::{Deserialize, Serialize};
use std::fmt::Write;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::Mutex;
use tokio_rustls::TlsConnector;

/// The maximum length of a line, in bytes. Every receiver should accept this length (RFC 5425, 4.3.1), and it is
/// rsyslog's default. A body that does not fit is left out, and the line has its size instead.
pub const LINE_SIZE_BYTES_MAX: usize = 8 * 1024;
/// The maximum length of each text in a line, in characters. The structured data then fits into a line even if all
/// characters are escaped or have four bytes.
pub const TEXT_CHARACTERS_MAX: usize = 900;
/// The name of the structured data element, with the enterprise number for documentation (RFC 5612).
const STRUCTURED_DATA_ID: &str = "holdfast@32473";

/// The settings of a syslog receiver.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SyslogSinkConfig {
    /// The host name or address.
    pub host: String,
    /// The port; usually 6514 with TLS, 601 without.
    pub port: u16,
    /// The TLS settings; without them lines are sent unencrypted.
    #[serde(default)]
    pub tls: Option<ClientTls>,
    /// The facility of lines, 0 to 23: 13 is the audit log, 16 the first local one.
    #[serde(default = "default_facility")]
    pub facility: u8,
    /// The host name in lines; `-` for none.
    #[serde(default = "default_hostname")]
    pub hostname: String,
    /// The time limit for one attempt, in seconds.
    #[serde(default = "super::http::default_timeout_seconds")]
    pub timeout_seconds: u64,
    /// The notifications that the sink accepts.
    #[serde(default)]
    pub wants: NotificationFilter,
}

fn default_facility() -> u8 {
    13
}

fn default_hostname() -> String {
    "-".to_owned()
}

impl SyslogSinkConfig {
    /// Returns all errors in the settings.
    pub fn validate(&self) -> Vec<SettingError> {
        let mut errors: Vec<_> = super::http::validate_timeout(self.timeout_seconds).into_iter().collect();
        errors.extend(self.tls.as_ref().and_then(ClientTls::validate));
        if ServerName::try_from(self.host.as_str()).is_err() {
            errors.push(SettingError::new("host", "write the receiver's name or address, without a port"));
        }
        if self.port == 0 {
            errors.push(SettingError::new("port", "name the receiver's port: by custom 6514 with TLS, 601 without"));
        }
        if self.facility > 23 {
            errors.push(SettingError::new("facility", "write a number from 0 to 23 (RFC 5424)"));
        }
        let fits = !self.hostname.is_empty() && self.hostname.len() <= 255;
        if !fits || !self.hostname.bytes().all(|byte| byte.is_ascii_graphic()) {
            errors.push(SettingError::new("hostname", "write printable ASCII without spaces, or \"-\""));
        }
        errors
    }
}

/// A connection with or without TLS.
trait Connection: AsyncRead + AsyncWrite + Unpin + Send {}
impl<T: AsyncRead + AsyncWrite + Unpin + Send> Connection for T {}

/// A sink that sends to one receiver.
pub struct SyslogSink {
    name: String,
    config: SyslogSinkConfig,
    tls: Option<TlsConnector>,
    /// The connection kept for the next delivery; `None` after a failed one.
    connection: Mutex<Option<Box<dyn Connection>>>,
}

impl SyslogSink {
    /// Reads the certificates.
    pub fn open(name: &str, config: &SyslogSinkConfig) -> Result<Self, OpenError> {
        let tls = config.tls.as_ref().map(ClientTls::load).transpose()?;
        let tls = tls.map(|tls| TlsConnector::from(Arc::new(tls)));
        Ok(Self { name: name.to_owned(), config: config.clone(), tls, connection: Mutex::new(None) })
    }

    async fn connect(&self) -> io::Result<Box<dyn Connection>> {
        let tcp = TcpStream::connect((self.config.host.as_str(), self.config.port)).await?;
        let Some(tls) = &self.tls else { return Ok(Box::new(tcp)) };
        let name = ServerName::try_from(self.config.host.clone()).map_err(io::Error::other)?;
        Ok(Box::new(tls.connect(name, tcp).await?))
    }

    async fn send(&self, frames: &[u8]) -> io::Result<()> {
        let mut cached = self.connection.lock().await;
        // Lets the runtime update the state of its sockets, so that the check below detects a closed connection.
        tokio::task::yield_now().await;
        // Removed during the write, so that a connection is not reused after an error or a timeout within a line.
        let open = cached.take().and_then(|mut connection| is_open(&mut connection).then_some(connection));
        let mut connection = match open {
            Some(connection) => connection,
            None => self.connect().await?,
        };
        connection.write_all(frames).await?;
        connection.flush().await?;
        if !is_open(&mut connection) {
            return Err(io::ErrorKind::ConnectionReset.into());
        }
        *cached = Some(connection);
        Ok(())
    }
}

/// Returns whether the receiver has kept the connection open. Discards data from it, which syslog does not expect.
fn is_open(connection: &mut Box<dyn Connection>) -> bool {
    let mut discarded = [0; 64];
    loop {
        match connection.read(&mut discarded).now_or_never() {
            None => return true,
            Some(Ok(1..)) => {}
            Some(Ok(0) | Err(_)) => return false,
        }
    }
}

/// Formats a notification as an RFC 5424 line of at most [`LINE_SIZE_BYTES_MAX`].
pub fn format_line(notification: &Notification, facility: u8, hostname: &str) -> String {
    // Syslog's severities, from 2 (critical) to 6 (informational).
    let severity = match notification.severity {
        Severity::Critical => 2,
        Severity::High => 3,
        Severity::Medium => 4,
        Severity::Low => 5,
        Severity::Informational => 6,
    };
    let time = i64::try_from(notification.at_ms).ok().and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok());
    let time = time.map_or_else(|| "-".to_owned(), |time| format!("{time:.3}"));
    let mut line = format!(
        "<{}>1 {time} {hostname} holdfast - {} [{STRUCTURED_DATA_ID}",
        facility * 8 + severity,
        notification.topic.name()
    );
    let parameters = [("key", &notification.key), ("tenant", &notification.tenant)];
    for (name, value) in parameters {
        append_parameter(&mut line, name, &sanitise(value));
    }
    append_parameter(&mut line, "severity", notification.severity.name());
    let message = format!("] {}", sanitise(&notification.subject));
    let length_without_body = line.len();
    if notification.body.len() <= LINE_SIZE_BYTES_MAX {
        append_parameter(&mut line, "body", &without_controls(&notification.body).collect::<String>());
    }
    // The body was too large to be added, or leaves no room for the subject.
    if line.len() == length_without_body || line.len() + message.len() > LINE_SIZE_BYTES_MAX {
        line.truncate(length_without_body);
        append_parameter(&mut line, "body_size_bytes", &notification.body.len().to_string());
    }
    line.push_str(&message);
    line.truncate(line.floor_char_boundary(LINE_SIZE_BYTES_MAX));
    line
}

/// Appends a parameter of the structured data, escaped as in RFC 5424, 6.3.3.
fn append_parameter(line: &mut String, name: &str, value: &str) {
    line.push_str(&format!(" {name}=\""));
    for character in value.chars() {
        if matches!(character, '"' | '\\' | ']') {
            line.push('\\');
        }
        line.push(character);
    }
    line.push('"');
}

/// Replaces control characters, which could end the line or confuse a terminal, and limits the length.
fn sanitise(value: &str) -> String {
    without_controls(value).take(TEXT_CHARACTERS_MAX).collect()
}

fn without_controls(value: &str) -> impl Iterator<Item = char> {
    value.chars().map(|character| if character.is_control() { ' ' } else { character })
}

#[async_trait]
impl Sink for SyslogSink {
    fn name(&self) -> &str {
        &self.name
    }
    fn accepts(&self, notification: &Notification) -> bool {
        self.config.wants.matches(notification)
    }
    async fn deliver(&self, notifications: &[Notification]) -> (usize, Result<(), SinkError>) {
        let mut frames = String::new();
        for notification in notifications {
            let line = format_line(notification, self.config.facility, &self.config.hostname);
            write!(frames, "{} {line}", line.len()).expect("writing to a String cannot fail");
        }
        let timeout = Duration::from_secs(self.config.timeout_seconds);
        match tokio::time::timeout(timeout, self.send(frames.as_bytes())).await {
            Ok(Ok(())) => (notifications.len(), Ok(())),
            Ok(Err(error)) => (0, Err(SinkError::Temporary(error.to_string()))),
            Err(_) => (0, Err(SinkError::Temporary(format!("timed out after {} seconds", timeout.as_secs())))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sink::Topic;
    use proptest::prelude::*;

    fn sample_notification(subject: &str, key: &str, body: &str) -> Notification {
        Notification {
            key: key.to_owned(),
            topic: Topic::Incident,
            tenant: "acme".to_owned(),
            at_ms: 1_795_467_600_007,
            severity: Severity::High,
            subject: subject.to_owned(),
            to: Vec::new(),
            body: body.to_owned(),
        }
    }

    #[test]
    fn syslog_sink_formats_lines_as_rfc_5424() {
        let line = format_line(&sample_notification("Brute force\non h", "k/1", r#"{"a":"]"}"#), 13, "eu-1");
        let expected = r#"<107>1 2026-11-23T21:00:00.007Z eu-1 holdfast - incident [holdfast@32473 key="k/1" tenant="acme" severity="high" body="{\"a\":\"\]\"}"] Brute force on h"#;
        assert_eq!(line, expected);
    }

    #[test]
    fn syslog_line_stays_within_size_limit_despite_escaping() {
        let check = |notification: &Notification, has_body: bool| {
            let line = format_line(notification, 13, &"h".repeat(255));
            assert!(line.len() <= LINE_SIZE_BYTES_MAX, "{}", line.len());
            let parsed = events::source::syslog::parse(line.as_bytes(), 0).unwrap();
            let last = &parsed.parameters.last().unwrap().1;
            assert_eq!(last == "body", has_body, "{last}");
            parsed.message
        };
        assert_eq!(check(&sample_notification("Brute force", "k", &"x".repeat(7_500)), true), "Brute force");
        let quotes = format!("{}{}", "\"".repeat(900), "x".repeat(7_000));
        assert_eq!(check(&sample_notification("Brute force", "k", &quotes), false), "Brute force");
        check(&sample_notification(&"\u{1f512}".repeat(2_000), &"]".repeat(2_000), &"x".repeat(9_000)), false);
        check(&sample_notification("s", &"\u{1f512}".repeat(2_000), ""), true);
    }

    proptest! {
        #[test]
        fn syslog_sink_output_round_trips_through_syslog_parser(subject in "[^ ]\\PC{0,40}", key in ".{0,40}", body in ".{0,80}") {
            let line = format_line(&sample_notification(&subject, &key, &body), 13, "-");
            prop_assert!(!line.contains(['\n', '\r', '\0']));
            let parsed = events::source::syslog::parse(line.as_bytes(), 0).unwrap();
            prop_assert_eq!(parsed.message_id.as_deref(), Some("incident"));
            // The parser normalises a whole line (NFC) if there is an accent anywhere in it.
            let normalise = |text: &str| events::source::text::decode_line(format!("{text} \u{301}").as_bytes()).into_owned();
            let is_changed = events::source::text::decode_line(line.as_bytes()) != line;
            for (index, value) in [(0, &key), (3, &body)] {
                let expected: String = without_controls(value).collect();
                let expected = if is_changed { normalise(&expected) } else { format!("{expected} \u{301}") };
                prop_assert_eq!(format!("{} \u{301}", parsed.parameters[index].2), expected);
            }
        }
    }
}
