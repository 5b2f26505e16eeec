//! Properties of sources that only the topology needs.

use crate::source::SourceConfig;
use crate::source::file::LogFormat;
use events::SourceKind;

/// Returns the source's type as written in topology files.
pub(crate) fn source_type(config: &SourceConfig) -> &'static str {
    match config {
        SourceConfig::Syslog(_) => "syslog",
        SourceConfig::Otlp(_) => "otlp",
        SourceConfig::Http(_) => "http",
        SourceConfig::File(_) => "file",
        SourceConfig::BadgeCsv(_) => "badge_csv",
    }
}

/// Returns whether the source reads unacknowledged events again after a crash, under the same positions.
pub(crate) fn is_replayable(config: &SourceConfig) -> bool {
    match config {
        SourceConfig::File(_) | SourceConfig::BadgeCsv(_) => true,
        SourceConfig::Syslog(_) | SourceConfig::Otlp(_) | SourceConfig::Http(_) => false,
    }
}

/// Returns the format of the source's events, for events that no transform parses.
pub(crate) fn source_kind(config: &SourceConfig) -> SourceKind {
    match config {
        SourceConfig::Syslog(_) => SourceKind::Syslog,
        SourceConfig::File(file) => match file.format {
            LogFormat::Syslog => SourceKind::Syslog,
            LogFormat::Ndjson => SourceKind::Ndjson,
        },
        SourceConfig::Otlp(_) => SourceKind::Otlp,
        SourceConfig::Http(_) => SourceKind::Ndjson,
        SourceConfig::BadgeCsv(_) => SourceKind::Badge,
    }
}
