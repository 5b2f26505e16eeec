//! Settings of sinks in the topology file.
//!
//! This module validates settings and opens sinks. Each type of sink is documented in its own module.

use super::{Sink, directory, mail, otlp, parquet, syslog, webhook};
use crate::resource::{OpenError, Resource, SettingError};
use model::time::Clock;
use serde::{Deserialize, Serialize};
use std::path::Path;
use std::sync::Arc;

/// A sink: `type = "webhook"`, `"syslog"`, `"smtp"`, `"otlp"`, `"directory"` or `"parquet"`, and its settings.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum SinkConfig {
    /// HTTP POST requests.
    Webhook(webhook::WebhookConfig),
    /// Syslog over TCP or TLS.
    Syslog(syslog::SyslogSinkConfig),
    /// E-mail.
    Smtp(mail::SmtpConfig),
    /// OpenTelemetry logs over HTTP.
    Otlp(otlp::OtlpConfig),
    /// Files of JSON lines.
    Directory(directory::DirectoryConfig),
    /// Parquet files in a folder or an object store.
    Parquet(parquet::ParquetConfig),
}

impl SinkConfig {
    /// Returns its `type`.
    pub const fn kind(&self) -> &'static str {
        match self {
            Self::Webhook(_) => "webhook",
            Self::Syslog(_) => "syslog",
            Self::Smtp(_) => "smtp",
            Self::Otlp(_) => "otlp",
            Self::Directory(_) => "directory",
            Self::Parquet(_) => "parquet",
        }
    }

    /// Makes relative paths absolute, based on the folder of the topology file.
    pub fn resolve_paths(&mut self, folder: &Path) {
        match self {
            Self::Webhook(config) => config.resolve_paths(folder),
            Self::Syslog(config) => config.tls.iter_mut().for_each(|tls| tls.resolve_paths(folder)),
            Self::Smtp(config) => config.resolve_paths(folder),
            Self::Otlp(config) => config.resolve_paths(folder),
            Self::Directory(config) => crate::resource::resolve_path(&mut config.folder, folder),
            Self::Parquet(config) => config.resolve_paths(folder),
        }
    }

    /// Returns all errors in the settings.
    pub fn validate(&self) -> Vec<SettingError> {
        match self {
            Self::Webhook(config) => config.validate(),
            Self::Syslog(config) => config.validate(),
            Self::Smtp(config) => config.validate(),
            Self::Otlp(config) => config.validate(),
            Self::Directory(config) => config.validate(),
            Self::Parquet(config) => config.validate(),
        }
    }

    /// Returns the resources that only this sink may use.
    pub fn resources(&self) -> Vec<Resource> {
        match self {
            Self::Directory(config) => vec![Resource::Folder(config.folder.clone())],
            Self::Parquet(config) => config.folder.iter().cloned().map(Resource::Folder).collect(),
            Self::Webhook(_) | Self::Syslog(_) | Self::Smtp(_) | Self::Otlp(_) => Vec::new(),
        }
    }

    /// Reads the secrets and certificates as on opening, to check them. Creates nothing.
    ///
    /// # Errors
    /// The first file that is missing or invalid.
    pub fn check_secrets(&self, clock: &Arc<dyn Clock>) -> Result<(), OpenError> {
        match self {
            Self::Directory(_) => Ok(()),
            Self::Parquet(config) => config.check_secrets(),
            Self::Webhook(_) | Self::Syslog(_) | Self::Smtp(_) | Self::Otlp(_) => self.open("look", clock).map(drop),
        }
    }

    /// Reads secrets and certificates and creates missing folders. Sends nothing yet.
    pub fn open(&self, name: &str, clock: &Arc<dyn Clock>) -> Result<Box<dyn Sink>, OpenError> {
        if let Some(error) = self.validate().into_iter().next() {
            return Err(error.into());
        }
        Ok(match self {
            Self::Webhook(config) => Box::new(webhook::WebhookSink::open(name, config, Arc::clone(clock))?),
            Self::Syslog(config) => Box::new(syslog::SyslogSink::open(name, config)?),
            Self::Smtp(config) => Box::new(mail::MailSink::open(name, config)?),
            Self::Otlp(config) => Box::new(otlp::OtlpSink::open(name, config)?),
            Self::Directory(config) => Box::new(directory::DirectorySink::open(name, config)?),
            Self::Parquet(config) => Box::new(parquet::ParquetSink::open(name, config)?),
        })
    }
}
