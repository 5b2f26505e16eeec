//! Settings of transforms in the topology file.

use super::{Transform, TransformOpenError, enrich, exchange, filter, normalise, parse, redact, route, sample};
use serde::Deserialize;
use std::path::Path;
use std::sync::Arc;

/// The settings of a transform.
#[derive(Clone, Debug, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum TransformConfig {
    /// Parses lines, or texts in fields.
    Parse(parse::ParseConfig),
    /// Converts fields to OCSF.
    Normalise(normalise::NormaliseConfig),
    /// Adds values from lists.
    Enrich(enrich::EnrichConfig),
    /// Passes on records that meet a condition.
    Filter(filter::FilterConfig),
    /// Distributes records to several outputs.
    Route(route::RouteConfig),
    /// Removes confidential data.
    Redact(redact::RedactConfig),
    /// Passes on a share of the records.
    Sample(sample::SampleConfig),
    /// Reads the records of a telephone exchange as calls.
    Exchange(Box<exchange::ExchangeConfig>),
}

/// The names of all transforms, for messages.
pub const TYPE_NAMES: [&str; 8] = ["parse", "normalise", "enrich", "filter", "route", "redact", "sample", "exchange"];

impl TransformConfig {
    /// Compiles the transform. Paths of files are relative to `folder`.
    ///
    /// # Errors
    /// The settings are invalid, or a file cannot be used.
    pub fn open(&self, folder: &Path) -> Result<Box<dyn Transform>, TransformOpenError> {
        Ok(match self {
            Self::Parse(config) => Box::new(config.open()?),
            Self::Normalise(config) => Box::new(config.open()?),
            Self::Enrich(config) => Box::new(config.open(folder)?),
            Self::Filter(config) => Box::new(config.open()?),
            Self::Route(config) => Box::new(config.open()?),
            Self::Redact(config) => Box::new(config.open(folder)?),
            Self::Exchange(config) => Box::new(config.open()?),
            Self::Sample(config) => Box::new(config.open()?),
        })
    }

    pub fn type_name(&self) -> &'static str {
        match self {
            Self::Parse(_) => "parse",
            Self::Normalise(_) => "normalise",
            Self::Enrich(_) => "enrich",
            Self::Filter(_) => "filter",
            Self::Route(_) => "route",
            Self::Redact(_) => "redact",
            Self::Exchange(_) => "exchange",
            Self::Sample(_) => "sample",
        }
    }

    /// Returns the names of the outputs; empty if the only output has the transform's own name.
    pub fn outputs(&self) -> Vec<Arc<str>> {
        match self {
            Self::Route(config) => config.outputs(),
            _ => Vec::new(),
        }
    }
}
