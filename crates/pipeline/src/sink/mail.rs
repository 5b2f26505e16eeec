//! E-mail over SMTP with TLS or STARTTLS, or unencrypted to this machine.
//!
//! If the server's reply is lost, the mail is sent again with the same `Message-ID`. If the server refuses some
//! recipients, the others still receive the mail. The content of a notification cannot add headers or SMTP commands.

mod login;
mod server;

pub use login::OauthConfig;

use super::{Notification, NotificationFilter, Sink, SinkError, Topic};
use crate::resource::{OpenError, SettingError, resolve_path};
use async_trait::async_trait;
use lettre::message::header::{ContentType, Header, HeaderName, HeaderValue};
use lettre::message::{Mailbox, Message};
use lettre::transport::smtp::authentication::{Credentials, Mechanism};
use lettre::transport::smtp::client::{Certificate, CertificateStore, Tls, TlsParameters};
use lettre::transport::smtp::extension::ClientId;
use login::SmtpLogin;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use server::SmtpServer;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

/// The maximum number of recipients of a mail; others are left out.
pub const RECIPIENTS_MAX: usize = 32;
/// The maximum number of partly delivered notifications whose recipients are remembered. Beyond it, a retry sends the
/// mail to all recipients again.
const PARTIAL_DELIVERIES_MAX: usize = 1_024;
/// The maximum length of a subject, in characters.
pub const SUBJECT_CHARACTERS_MAX: usize = 200;
/// The maximum length of a mail's text, in characters; the rest is cut off.
pub const TEXT_CHARACTERS_MAX: usize = 64 * 1024;
/// The latest date of a mail: the end of the year 9999.
const TIME_MS_MAX: u64 = 253_402_300_799_000;
/// The enhanced status codes for a recipient that does not exist, and for a mail that is too large.
const PERMANENT_STATUSES: [&str; 8] = ["5.1.1", "5.1.2", "5.1.3", "5.1.4", "5.1.6", "5.1.10", "5.2.3", "5.3.4"];

/// The encryption of the connection to the mail server.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SmtpSecurity {
    /// TLS from the start; usually port 465.
    #[default]
    Tls,
    /// Mandatory STARTTLS; usually port 587.
    Starttls,
    /// No encryption; only allowed to this machine.
    None,
}

/// The settings of a mail server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SmtpConfig {
    /// The host name, which the certificate must match.
    pub host: String,
    pub port: u16,
    #[serde(default)]
    pub security: SmtpSecurity,
    /// The authority that must have issued the server's certificate, in PEM; the system's CA certificates by default.
    #[serde(default)]
    pub ca: Option<PathBuf>,
    #[serde(default)]
    pub username: Option<String>,
    /// The file with the password.
    #[serde(default)]
    pub password: Option<PathBuf>,
    /// The file with an OAuth access token, which another program renews.
    #[serde(default)]
    pub token: Option<PathBuf>,
    /// The client credentials with which the sink fetches access tokens itself.
    #[serde(default)]
    pub oauth: Option<OauthConfig>,
    /// The name with which the sink greets the server; the domain of `from` by default.
    #[serde(default)]
    pub hello_name: Option<String>,
    pub from: String,
    /// The recipients of notifications that name none.
    #[serde(default)]
    pub to: Vec<String>,
    /// The time limit for one attempt, in seconds.
    #[serde(default = "super::http::default_timeout_seconds")]
    pub timeout_seconds: u64,
    /// The notifications that the sink accepts.
    #[serde(default)]
    pub wants: NotificationFilter,
}

impl SmtpConfig {
    /// Makes relative paths absolute, based on `folder`.
    pub(super) fn resolve_paths(&mut self, folder: &Path) {
        let files = [&mut self.ca, &mut self.password, &mut self.token];
        files.into_iter().flatten().for_each(|path| resolve_path(path, folder));
        self.oauth.iter_mut().for_each(|oauth| oauth.resolve_paths(folder));
    }

    /// Returns all errors in the settings.
    pub fn validate(&self) -> Vec<SettingError> {
        let mut errors: Vec<_> = super::http::validate_timeout(self.timeout_seconds).into_iter().collect();
        if self.host.is_empty() {
            errors.push(SettingError::new("host", "name the mail server"));
        }
        if self.port == 0 {
            errors.push(SettingError::new("port", "name the server's port: by custom 465 with TLS, 587 with STARTTLS"));
        }
        let address = self.host.parse::<std::net::IpAddr>();
        let is_local = self.host == "localhost" || address.is_ok_and(|address| address.is_loopback());
        if self.security == SmtpSecurity::None && !is_local {
            errors.push(SettingError::new("security", "mail to other machines needs \"tls\" or \"starttls\""));
        }
        let login_methods = [self.password.is_some(), self.token.is_some(), self.oauth.is_some()];
        if login_methods.into_iter().filter(|is_set| *is_set).count() != usize::from(self.username.is_some()) {
            let advice = "name `username` and one of `password` (a file), `token` (a file) and `oauth`, or none";
            errors.push(SettingError::new("password", advice));
        }
        errors.extend(self.oauth.iter().flat_map(OauthConfig::validate));
        let is_name = |name: &str| !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_graphic());
        if !self.hello_name.as_deref().is_none_or(is_name) {
            errors.push(SettingError::new("hello_name", "write a host name in ASCII, such as soc.example.org"));
        }
        for (field, text) in [("from", &self.from)].into_iter().chain(self.to.iter().map(|to| ("to", to))) {
            if let Err(error) = text.parse::<Mailbox>() {
                errors.push(SettingError::new(field, format!("{text:?}: {error}; write name@example.org")));
            }
        }
        errors
    }
}

/// A sink that sends mail through one server.
pub struct MailSink {
    name: String,
    from: Mailbox,
    to: Vec<Mailbox>,
    server: SmtpServer,
    login: Option<(String, SmtpLogin)>,
    filter: NotificationFilter,
    /// For each partly delivered notification, by key, the addresses that have received it.
    delivered: Mutex<BTreeMap<String, BTreeSet<String>>>,
}

/// A failed attempt. `is_rejection` is set if the server refused the mail or a recipient, not the login or connection.
struct SendFailure {
    error: SinkError,
    is_rejection: bool,
}

impl MailSink {
    /// Reads the password and the certificates.
    pub fn open(name: &str, config: &SmtpConfig) -> Result<Self, OpenError> {
        let parse_mailbox =
            |field, text: &str| text.parse::<Mailbox>().map_err(|error| SettingError::new(field, error.to_string()));
        let tls = match config.security {
            SmtpSecurity::None => Tls::None,
            SmtpSecurity::Tls => Tls::Wrapper(tls_parameters(config)?),
            SmtpSecurity::Starttls => Tls::Required(tls_parameters(config)?),
        };
        let timeout = Duration::from_secs(config.timeout_seconds);
        let from = parse_mailbox("from", &config.from)?;
        // The library greets as `[127.0.0.1]`, which Google's relay refuses.
        let hello_name = config.hello_name.clone().unwrap_or_else(|| ascii_domain(from.email.domain()));
        let hello_name = ClientId::Domain(hello_name);
        let server = SmtpServer { host: config.host.clone(), port: config.port, tls, hello_name, timeout };
        let login = match (&config.password, &config.token, &config.oauth) {
            (Some(path), ..) => Some(SmtpLogin::from_password_file(path)?),
            (_, Some(path), _) => Some(SmtpLogin::TokenFile(path.clone())),
            (.., Some(oauth)) => Some(SmtpLogin::from_oauth(oauth, config.timeout_seconds)?),
            (None, None, None) => None,
        };
        Ok(Self {
            name: name.to_owned(),
            from,
            to: config.to.iter().map(|to| parse_mailbox("to", to)).collect::<Result<_, _>>()?,
            server,
            login: config.username.clone().zip(login),
            filter: config.wants.clone(),
            delivered: Mutex::default(),
        })
    }

    /// Sends a notification to the recipients that have not received it in an earlier attempt.
    async fn deliver_one(&self, notification: &Notification) -> Result<(), SinkError> {
        let delivered = self.delivered.lock().get(&notification.key).cloned().unwrap_or_default();
        let mut to = self.recipients(notification)?;
        to.retain(|to| !delivered.contains(&to.email.to_string()));
        let outcome = match self.send(notification, &to).await {
            Err(SendFailure { is_rejection: true, .. }) if to.len() > 1 => {
                self.send_separately(notification, &to).await
            }
            outcome => outcome.map_err(|failure| failure.error),
        };
        match outcome {
            // The error is temporary, so `self.delivered` keeps its entry for the retry.
            Err(error) if error.retry_hint().is_some() => Err(error),
            outcome => {
                self.delivered.lock().remove(&notification.key);
                // A permanent error for the remaining recipients does not undo the delivery to the others.
                if delivered.is_empty() { outcome } else { Ok(()) }
            }
        }
    }

    /// Sends a separate mail to each recipient, because a server rejects a whole mail at the first recipient that it
    /// refuses. Only recipients that were refused temporarily are tried again.
    async fn send_separately(&self, notification: &Notification, to: &[Mailbox]) -> Result<(), SinkError> {
        let mut accepted = BTreeSet::new();
        let mut outcome = Ok(());
        for to in to {
            match self.send(notification, std::slice::from_ref(to)).await {
                Ok(()) => drop(accepted.insert(to.email.to_string())),
                Err(SendFailure { error: sink_error, .. }) => {
                    tracing::warn!(sink = self.name, to = %to.email, %sink_error, "mail server rejected a recipient");
                    let is_temporary = |outcome: &Result<(), SinkError>| {
                        outcome.as_ref().is_err_and(|error| error.retry_hint().is_some())
                    };
                    // A temporary error takes precedence over a permanent one, so that the notification is retried.
                    if !is_temporary(&outcome) {
                        outcome = Err(sink_error);
                    }
                }
            }
        }
        match outcome {
            Err(sink_error) if sink_error.retry_hint().is_some() => {
                let mut delivered = self.delivered.lock();
                if delivered.len() < PARTIAL_DELIVERIES_MAX || delivered.contains_key(&notification.key) {
                    delivered.entry(notification.key.clone()).or_default().extend(accepted);
                }
                Err(sink_error)
            }
            // A permanent error counts only if no recipient has the mail.
            Err(sink_error) if accepted.is_empty() => Err(sink_error),
            _ => Ok(()),
        }
    }

    /// Returns the recipients of a notification, or the configured ones if it names none.
    fn recipients(&self, notification: &Notification) -> Result<Vec<Mailbox>, SinkError> {
        if notification.to.is_empty() {
            return match self.to.is_empty() {
                true => Err(SinkError::Permanent("the notification has no recipient".to_owned())),
                false => Ok(self.to.clone()),
            };
        }
        let mut to = Vec::new();
        for text in notification.to.iter().take(RECIPIENTS_MAX) {
            match text.parse::<Mailbox>() {
                Ok(mailbox) => to.push(mailbox),
                Err(error) => tracing::warn!(sink = self.name, %error, "an e-mail address is invalid"),
            }
        }
        if to.is_empty() {
            Err(SinkError::Permanent("none of its recipient addresses is valid".to_owned()))
        } else {
            Ok(to)
        }
    }

    async fn send(&self, notification: &Notification, to: &[Mailbox]) -> Result<(), SendFailure> {
        let other_failure = |error| SendFailure { error, is_rejection: false };
        let message = build_message(notification, &self.from, to).map_err(other_failure)?;
        let login = self.credentials().await.map_err(other_failure)?;
        self.with_timeout(self.server.send(login, &message)).await
    }

    async fn credentials(&self) -> Result<Option<(Credentials, Vec<Mechanism>)>, SinkError> {
        let Some((username, login)) = &self.login else { return Ok(None) };
        login.credentials(username).await.map(Some)
    }

    async fn with_timeout(
        &self,
        exchange: impl Future<Output = Result<(), lettre::transport::smtp::Error>>,
    ) -> Result<(), SendFailure> {
        match tokio::time::timeout(self.server.timeout, exchange).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(error)) => {
                let failure = classify_error(&error);
                if !failure.is_rejection {
                    self.login.iter().for_each(|(_, login)| login.invalidate_token());
                }
                Err(failure)
            }
            Err(_) => {
                let sink_error =
                    SinkError::Temporary(format!("timed out after {} seconds", self.server.timeout.as_secs()));
                Err(SendFailure { error: sink_error, is_rejection: false })
            }
        }
    }
}

/// Returns an international domain in Punycode, and any other as it is.
fn ascii_domain(domain: &str) -> String {
    let url = reqwest::Url::parse(&format!("https://{domain}")).ok();
    url.as_ref().and_then(reqwest::Url::domain).unwrap_or(domain).to_owned()
}

fn tls_parameters(config: &SmtpConfig) -> Result<TlsParameters, OpenError> {
    let mut builder = TlsParameters::builder(config.host.clone());
    let mut ca_path = PathBuf::from("the system's CA certificates");
    if let Some(path) = &config.ca {
        let file_error = |error| OpenError::File { path: path.clone(), error };
        let pem = std::fs::read(path).map_err(file_error)?;
        let certificate = Certificate::from_pem(&pem).map_err(|error| file_error(std::io::Error::other(error)))?;
        builder = builder.certificate_store(CertificateStore::None).add_root_certificate(certificate);
        ca_path.clone_from(path);
    }
    builder.build_rustls().map_err(|error| OpenError::File { path: ca_path, error: std::io::Error::other(error) })
}

/// Classifies an SMTP error as permanent, temporary for this mail, or temporary for all. Servers also report account
/// errors as permanent, so a mail is given up only if it is clearly at fault itself.
fn classify_error(error: &lettre::transport::smtp::Error) -> SendFailure {
    let code = error.status().map(|code| code.to_string());
    let is_login_failure = code.as_deref().is_some_and(|code| login::is_account_error(code, &error.to_string()));
    // 421 refers to the whole connection.
    let is_rejection = code.is_some_and(|code| !is_login_failure && code != "421");
    let sink_error =
        match (error.is_permanent() && !is_login_failure && is_mail_at_fault(&error.to_string()), is_rejection) {
            (true, _) => SinkError::Permanent(error.to_string()),
            (false, true) => SinkError::TemporaryForItem(error.to_string()),
            (false, false) => SinkError::Temporary(error.to_string()),
        };
    SendFailure { error: sink_error, is_rejection }
}

/// Returns whether the enhanced status code of a reply (RFC 3463) blames the recipient, the size or the content.
fn is_mail_at_fault(reply: &str) -> bool {
    let is_permanent = |word: &str| PERMANENT_STATUSES.contains(&word) || word.starts_with("5.6.");
    !reply.to_lowercase().contains("sender") && reply.split_whitespace().any(is_permanent)
}

/// The header that marks a mail as sent by a machine and so prevents automatic replies (RFC 3834).
#[derive(Clone)]
struct AutoSubmitted;

impl Header for AutoSubmitted {
    fn name() -> HeaderName {
        HeaderName::new_from_ascii_str("Auto-Submitted")
    }
    fn parse(_: &str) -> Result<Self, Box<dyn std::error::Error + Send + Sync>> {
        Ok(Self)
    }
    fn display(&self) -> HeaderValue {
        HeaderValue::new(Self::name(), "auto-generated".to_owned())
    }
}

/// Converts a notification into a mail. The `Message-ID` depends only on the key, so that mail programs recognise
/// duplicates.
pub fn build_message(notification: &Notification, from: &Mailbox, to: &[Mailbox]) -> Result<Message, SinkError> {
    let id = hex::encode(&blake3::hash(notification.key.as_bytes()).as_bytes()[..16]);
    let prefix = format!("[{}] ", notification.severity.name());
    let subject = single_line(&format!("{prefix}{}", notification.subject.trim_start_matches(&prefix)));
    let mut builder = Message::builder()
        .from(from.clone())
        .subject(subject.chars().take(SUBJECT_CHARACTERS_MAX).collect::<String>())
        .date(SystemTime::UNIX_EPOCH + Duration::from_millis(notification.at_ms.min(TIME_MS_MAX)))
        .message_id(Some(format!("<{id}@{}>", from.email.domain())))
        .header(AutoSubmitted)
        .header(ContentType::TEXT_PLAIN);
    for to in to {
        builder = builder.to(to.clone());
    }
    builder.body(body_text(notification)).map_err(|error| SinkError::Permanent(error.to_string()))
}

/// Replaces control characters, so that the text stays on one line.
fn single_line(text: &str) -> String {
    text.chars().map(|character| if character.is_control() { ' ' } else { character }).collect()
}

/// Returns the text of a mail: the subject, the main facts and the full JSON object.
fn body_text(notification: &Notification) -> String {
    let time = i64::try_from(notification.at_ms).ok().and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok());
    let time = time.map(|time| format!("{time:.0}")).unwrap_or_default();
    let object = serde_json::from_str::<serde_json::Value>(&notification.body);
    let object = object.and_then(|object| serde_json::to_string_pretty(&object)).unwrap_or_default();
    let subject = single_line(&notification.subject);
    let tenant = single_line(&notification.tenant);
    let key = single_line(&notification.key);
    let severity = notification.severity.name();
    let text =
        format!("{subject}\n\nseverity: {severity}\ntenant: {tenant}\ntime: {time}\nreference: {key}\n\n{object}\n");
    text.chars().filter(|c| *c == '\n' || !c.is_control()).take(TEXT_CHARACTERS_MAX).collect()
}

#[async_trait]
impl Sink for MailSink {
    fn name(&self) -> &str {
        &self.name
    }
    fn accepts(&self, notification: &Notification) -> bool {
        // A page without addresses is meant for a webhook, not for the default recipients.
        let is_for_mail = !matches!(notification.topic, Topic::Page | Topic::Access) || !notification.to.is_empty();
        is_for_mail && self.filter.matches(notification)
    }
    fn can_page(&self) -> bool {
        true
    }
    /// Checks that the server would accept the page's recipients, and sends nothing.
    async fn send_test_page(&self, page: &Notification) -> Result<(), SinkError> {
        let message = build_message(page, &self.from, &self.recipients(page)?)?;
        let offer = self.server.verify_recipients(self.credentials().await?, message.envelope());
        self.with_timeout(offer).await.map_err(|failure| failure.error)
    }

    async fn deliver(&self, notifications: &[Notification]) -> (usize, Result<(), SinkError>) {
        for (accepted, notification) in notifications.iter().enumerate() {
            if let Err(error) = self.deliver_one(notification).await {
                return (accepted, Err(error));
            }
        }
        (notifications.len(), Ok(()))
    }
}

#[cfg(test)]
mod tests;
