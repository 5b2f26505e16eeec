//! Settings of sources in the topology file.
//!
//! This module validates settings and opens sources. Each type of source is documented in its own module.

use super::{Source, SourceContext, badge, file, http, otlp, syslog};
use crate::resource::{OpenError, Resource, SettingError};
use serde::{Deserialize, Serialize};
use std::path::Path;

/// A source: `type = "syslog"`, `"otlp"`, `"http"`, `"file"` or `"badge_csv"`, and the settings of that type.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum SourceConfig {
    /// Syslog over UDP, TCP or TLS.
    Syslog(syslog::SyslogSourceConfig),
    /// OpenTelemetry logs over gRPC and HTTP.
    Otlp(otlp::OtlpSourceConfig),
    /// JSON over HTTP.
    Http(http::HttpConfig),
    /// Log files, followed across rotations.
    File(file::FileConfig),
    /// Records of badge readers and visitors, as CSV files.
    BadgeCsv(badge::BadgeConfig),
}

impl SourceConfig {
    /// Makes relative paths absolute, based on the folder of the topology file.
    pub fn resolve_paths(&mut self, folder: &Path) {
        match self {
            Self::Syslog(config) => config.tls.iter_mut().for_each(|tls| tls.resolve_paths(folder)),
            Self::Otlp(config) => config.tls.iter_mut().for_each(|tls| tls.resolve_paths(folder)),
            Self::Http(config) => config.resolve_paths(folder),
            Self::File(config) => file::resolve_patterns(&mut config.paths, folder),
            Self::BadgeCsv(config) => file::resolve_patterns(&mut config.paths, folder),
        }
    }

    /// Returns all errors in the settings.
    pub fn validate(&self) -> Vec<SettingError> {
        match self {
            Self::Syslog(config) => config.validate(),
            Self::Otlp(config) => config.validate(),
            Self::Http(config) => config.validate(),
            Self::File(config) => config.validate(),
            Self::BadgeCsv(config) => config.validate(),
        }
    }

    /// Returns the resources that only this source may use.
    pub fn resources(&self) -> Vec<Resource> {
        match self {
            Self::Syslog(config) => config.resources(),
            Self::Otlp(config) => config.resources(),
            Self::Http(config) => vec![Resource::Tcp(config.address)],
            Self::File(_) | Self::BadgeCsv(_) => Vec::new(),
        }
    }

    /// Reads the secrets and certificates as on opening, to check them.
    ///
    /// # Errors
    /// The first file that is missing or invalid.
    pub fn check_secrets(&self) -> Result<(), OpenError> {
        let tls = match self {
            Self::Syslog(config) => &config.tls,
            Self::Otlp(config) => &config.tls,
            Self::Http(config) => return config.check_secrets(),
            Self::File(_) | Self::BadgeCsv(_) => &None,
        };
        tls.iter().try_for_each(|tls| tls.load(&[]).map(drop))
    }

    /// Reads the token that clients must send, and returns its hash.
    pub(crate) fn token_hash(&self) -> Result<Option<blake3::Hash>, OpenError> {
        if let Self::Http(config) = self { config.token_hash() } else { Ok(None) }
    }

    /// Opens sockets and checkpoints, but reads no events yet. `name` must stay the same across restarts.
    pub async fn open(&self, name: &str, ctx: &SourceContext) -> Result<Box<dyn Source>, OpenError> {
        if let Some(error) = self.validate().into_iter().next() {
            return Err(error.into());
        }
        match self {
            Self::Syslog(config) => config.open(name, ctx).await,
            Self::File(config) => config.open(name, ctx),
            Self::Otlp(config) => config.open(name, ctx).await,
            Self::Http(config) => config.open(name, ctx).await,
            Self::BadgeCsv(config) => config.open(name, ctx),
        }
    }
}
