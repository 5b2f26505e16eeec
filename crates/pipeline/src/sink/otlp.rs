//! Notifications as OpenTelemetry log records: protobuf over HTTP (OTLP 1.x).
//!
//! Repeated records have the same attribute `holdfast.key`. If a receiver accepts only some records of a request, the
//! request is not repeated. The protocol demands this, because the receiver does not say which records it accepted.

use super::{Notification, NotificationFilter, Sink, SinkError, http};
use crate::resource::{OpenError, SettingError, read_secret, resolve_path};
use crate::tls::ClientTls;
use async_trait::async_trait;
use detection::Severity;
use opentelemetry_proto::tonic::collector::logs::v1::{ExportLogsServiceRequest, ExportLogsServiceResponse};
use opentelemetry_proto::tonic::common::v1::{AnyValue, InstrumentationScope, KeyValue, any_value};
use opentelemetry_proto::tonic::logs::v1::{LogRecord, ResourceLogs, ScopeLogs};
use opentelemetry_proto::tonic::resource::v1::Resource;
use prost::Message;
use reqwest::header::{AUTHORIZATION, CONTENT_TYPE, HeaderValue};
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};

/// The settings of an OTLP receiver.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct OtlpConfig {
    /// The address: `https`, or `http` to this machine; usually `…:4318/v1/logs`.
    pub url: String,
    /// The file with the value of the header `Authorization`, such as `Bearer …`.
    #[serde(default)]
    pub authorization: Option<PathBuf>,
    #[serde(default)]
    pub tls: ClientTls,
    /// The time limit for one attempt, in seconds.
    #[serde(default = "http::default_timeout_seconds")]
    pub timeout_seconds: u64,
    /// The notifications that the sink accepts.
    #[serde(default)]
    pub wants: NotificationFilter,
}

impl OtlpConfig {
    /// Makes relative paths absolute, based on `folder`.
    pub(super) fn resolve_paths(&mut self, folder: &Path) {
        self.authorization.iter_mut().for_each(|path| resolve_path(path, folder));
        self.tls.resolve_paths(folder);
    }

    /// Returns all errors in the settings.
    pub fn validate(&self) -> Vec<SettingError> {
        http::validate_endpoint(&self.url, self.timeout_seconds).into_iter().chain(self.tls.validate()).collect()
    }
}

/// A sink that sends to one receiver.
pub struct OtlpSink {
    name: String,
    url: String,
    authorization: Option<HeaderValue>,
    client: reqwest::Client,
    filter: NotificationFilter,
}

impl OtlpSink {
    /// Reads the secret and the certificates.
    pub fn open(name: &str, config: &OtlpConfig) -> Result<Self, OpenError> {
        let authorization = config.authorization.as_deref().map(read_secret).transpose()?;
        let authorization = authorization
            .map(|text| HeaderValue::from_str(&text))
            .transpose()
            .map_err(|_| SettingError::new("authorization", "the file holds characters that no header may have"))?
            .map(|mut value| {
                value.set_sensitive(true);
                value
            });
        let client = http::build_client(&config.tls, config.timeout_seconds)?;
        let name = name.to_owned();
        let url = config.url.clone();
        let filter = config.wants.clone();
        Ok(Self { name, url, authorization, client, filter })
    }

    /// Sends notifications in one request. Returns the receiver's message if it accepted only some of them.
    async fn send(&self, notifications: &[Notification]) -> Result<Option<String>, SinkError> {
        let body = to_export_request(notifications).encode_to_vec();
        let mut request = self.client.post(&self.url).header(CONTENT_TYPE, "application/x-protobuf").body(body);
        if let Some(authorization) = &self.authorization {
            request = request.header(AUTHORIZATION, authorization.clone());
        }
        let response = request.send().await.map_err(|error| http::transport_error(&error))?;
        let body = http::check_response(response).await?;
        // A success status counts even if the body is not a valid response.
        let partial = ExportLogsServiceResponse::decode(body.as_slice()).unwrap_or_default().partial_success;
        let partial = partial.filter(|partial| partial.rejected_log_records > 0);
        Ok(partial.map(|partial| {
            partial_rejection_reason(partial.rejected_log_records, notifications.len(), &partial.error_message)
        }))
    }
}

/// Returns the reason that is kept for a partial rejection.
fn partial_rejection_reason(rejected: i64, sent: usize, reason: &str) -> String {
    let reason = if reason.is_empty() { "no reason given" } else { reason };
    if sent == 1 {
        reason.to_owned()
    } else {
        format!("{rejected} of {sent} records that were sent together: {reason}")
    }
}

/// Converts notifications into one request.
pub fn to_export_request(notifications: &[Notification]) -> ExportLogsServiceRequest {
    let resource = Resource { attributes: vec![attribute("service.name", "holdfast")], ..Resource::default() };
    let scope = InstrumentationScope { name: "holdfast.notices".to_owned(), ..InstrumentationScope::default() };
    let log_records = notifications.iter().map(to_log_record).collect();
    let scope_logs = vec![ScopeLogs { scope: Some(scope), log_records, schema_url: String::new() }];
    let resource_logs = vec![ResourceLogs { resource: Some(resource), scope_logs, schema_url: String::new() }];
    ExportLogsServiceRequest { resource_logs }
}

fn to_log_record(notification: &Notification) -> LogRecord {
    // The specification's numbers for INFO, INFO2, WARN, ERROR and FATAL.
    let severity_number = match notification.severity {
        Severity::Informational => 9,
        Severity::Low => 10,
        Severity::Medium => 13,
        Severity::High => 17,
        Severity::Critical => 21,
    };
    let time_unix_nano = notification.at_ms.saturating_mul(1_000_000);
    LogRecord {
        time_unix_nano,
        observed_time_unix_nano: time_unix_nano,
        severity_number,
        severity_text: notification.severity.name().to_owned(),
        body: Some(string_value(&notification.subject)),
        attributes: vec![
            attribute("holdfast.key", &notification.key),
            attribute("holdfast.tenant", &notification.tenant),
            attribute("holdfast.body", &notification.body),
        ],
        event_name: format!("holdfast.{}", notification.topic.name()),
        ..LogRecord::default()
    }
}

fn attribute(key: &str, value: &str) -> KeyValue {
    KeyValue { key: key.to_owned(), value: Some(string_value(value)), ..KeyValue::default() }
}

fn string_value(value: &str) -> AnyValue {
    AnyValue { value: Some(any_value::Value::StringValue(value.to_owned())) }
}

#[async_trait]
impl Sink for OtlpSink {
    fn name(&self) -> &str {
        &self.name
    }
    fn accepts(&self, notification: &Notification) -> bool {
        self.filter.matches(notification)
    }
    async fn deliver(&self, notifications: &[Notification]) -> (usize, Result<(), SinkError>) {
        match self.send(notifications).await {
            Ok(None) => return (notifications.len(), Ok(())),
            // Rejects the last notification, so that the receiver's message is kept.
            Ok(Some(reason)) => return (notifications.len().saturating_sub(1), Err(SinkError::Permanent(reason))),
            // The receiver rejected the whole request. Separate requests show which notification is wrong.
            Err(SinkError::Permanent(_)) if notifications.len() > 1 => {}
            Err(error) => return (0, Err(error)),
        }
        for (accepted, notification) in notifications.iter().enumerate() {
            match self.send(std::slice::from_ref(notification)).await {
                Ok(None) => {}
                Ok(Some(reason)) => return (accepted, Err(SinkError::Permanent(reason))),
                Err(error) => return (accepted, Err(error)),
            }
        }
        (notifications.len(), Ok(()))
    }
}
