//! Settings of sources in the topology file.
//!
//! This module validates settings and opens sources. Each type of source is documented in its own module.

use super::{Context, Source, badge, file, http, otlp, syslog};
use crate::resource::{Invalid, OpenError, Resource};
use serde::{Deserialize, Serialize};
use std::path::Path;

/// A source: `type = "syslog"`, `"otlp"`, `"http"`, `"file"` or `"badge_csv"`, and the settings of that type.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum SourceConfig {
    /// Syslog over UDP, TCP or TLS.
    Syslog(syslog::SyslogConfig),
    /// OpenTelemetry logs over gRPC and HTTP.
    Otlp(otlp::OtlpConfig),
    /// JSON over HTTP.
    Http(http::HttpConfig),
    /// Log files, followed across rotations.
    File(file::FileConfig),
    /// Records of badge readers and visitors, as CSV files.
    BadgeCsv(badge::BadgeConfig),
}

impl SourceConfig {
    /// Makes relative paths absolute, based on the folder of the topology file.
    pub fn resolve(&mut self, folder: &Path) {
        match self {
            Self::Syslog(config) => config.tls.iter_mut().for_each(|tls| tls.resolve(folder)),
            Self::Otlp(config) => config.tls.iter_mut().for_each(|tls| tls.resolve(folder)),
            Self::Http(config) => config.resolve(folder),
            Self::File(config) => file::resolve(&mut config.paths, folder),
            Self::BadgeCsv(config) => file::resolve(&mut config.paths, folder),
        }
    }

    /// Returns all errors in the settings.
    pub fn problems(&self) -> Vec<Invalid> {
        match self {
            Self::Syslog(config) => config.problems(),
            Self::Otlp(config) => config.problems(),
            Self::Http(config) => config.problems(),
            Self::File(config) => config.problems(),
            Self::BadgeCsv(config) => config.problems(),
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
    pub(crate) fn token(&self) -> Result<Option<blake3::Hash>, OpenError> {
        if let Self::Http(config) = self { config.token() } else { Ok(None) }
    }

    /// Opens sockets and checkpoints, but reads no events yet. `name` must stay the same across restarts.
    pub async fn open(&self, name: &str, ctx: &Context) -> Result<Box<dyn Source>, OpenError> {
        if let Some(problem) = self.problems().into_iter().next() {
            return Err(problem.into());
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
