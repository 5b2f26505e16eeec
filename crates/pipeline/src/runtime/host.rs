//! The environment in which a pipeline runs, and the reasons why it may not start there.

use super::background::DeadLetterHooks;
use super::deliver::BuiltinSink;
use crate::gate::Gate;
use crate::plan::PlanError;
use crate::resource::OpenError;
use crate::sink::Sink;
use crate::source::Source;
use encryption::FileCipher;
use model::time::Clock;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The environment of a pipeline.
pub struct PipelineHost {
    /// The clock for times of receipt and of dead letters.
    pub clock: Arc<dyn Clock>,
    /// The folder for buffers, dead letters and the read positions of sources.
    pub folder: PathBuf,
    /// The encryption of the files in that folder.
    pub cipher: FileCipher,
    /// The name of this node. Names of streams begin with it, so that positions are unique across nodes.
    pub node: Arc<str>,
    /// The tenant of events whose source has none.
    pub default_tenant: Arc<str>,
    /// The maximum size of all dead letters, in bytes.
    pub dead_letters_bytes_max: u64,
    /// The built-in sinks of this node, by name: `detector`, the event log that detection reads.
    pub builtin_sinks: BTreeMap<Arc<str>, Arc<dyn BuiltinSink>>,
    /// The built-in sources that run on this node, by name: `audit`, the audit log.
    pub builtin_sources: BTreeMap<Arc<str>, Box<dyn Source>>,
    pub sinks: Sinks,
    /// The callbacks that audit operations on dead letters, and supply their retention.
    pub dead_letter_hooks: Option<Arc<dyn DeadLetterHooks>>,
    /// The gate in front of exposed sources.
    pub gate: Gate,
}

/// The opened sinks of a topology, by name.
pub type Sinks = BTreeMap<Arc<str>, Arc<dyn Sink>>;

/// Returns the folder for dead letters inside a host's folder.
pub fn dead_letters_folder(folder: &Path) -> PathBuf {
    folder.join("dead-letters")
}

/// The reason why a topology could not be started.
#[derive(Debug, thiserror::Error)]
pub enum PipelineStartError {
    /// The topology has errors.
    #[error(transparent)]
    Plan(#[from] PlanError),
    /// A source or sink cannot be opened.
    #[error("{name}: {error}")]
    Component { name: Arc<str>, error: OpenError },
    /// This node does not have a sink that the topology uses.
    #[error("{name}: this node has no such sink")]
    MissingSink { name: Arc<str> },
    #[error("{path}: {error}", path = path.display())]
    Disk { path: PathBuf, error: io::Error },
}
