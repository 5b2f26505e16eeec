//! The types of a topology, as its file describes them.

use crate::buffer::BufferConfig;
use crate::sink::SinkConfig;
use crate::source::SourceConfig;
use crate::transform::enrich::ListRegistry;
use crate::transform::{Transform, TransformConfig, TransformOpenError};
use serde::Deserialize;
use serde_json::{Map, Value};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

/// The maximum number of components in a topology.
pub const COMPONENTS_MAX: usize = 256;
/// The maximum number of copies of one event that can reach the same component by different paths.
pub const COPIES_MAX: u64 = 64;
/// The maximum size of a topology file, in bytes.
pub const FILE_BYTES_MAX: usize = 1024 * 1024;

/// The platform's audit stream.
pub const AUDIT: &str = "audit";
/// The alerts of this region.
pub const ALERTS: &str = "alerts";
/// The changes of incidents in this region.
pub const INCIDENTS: &str = "incidents";
/// The built-in sources, which need no configuration.
pub const BUILTIN_SOURCES: [&str; 3] = [AUDIT, ALERTS, INCIDENTS];
/// The region's event log, which detection reads.
pub const DETECTOR: &str = "detector";
/// The built-in sinks, which need no configuration. The archive reads the region's event log, so it is not a sink here.
pub const BUILTIN_SINKS: [&str; 1] = [DETECTOR];

/// A topology as described in its file.
#[derive(Clone, Debug, Default)]
pub struct Topology {
    /// The folder of the file. Relative paths of components start here.
    pub folder: PathBuf,
    pub sources: Vec<SourceEntry>,
    pub transforms: Vec<TransformEntry>,
    /// The sinks, including the detector if it has inputs.
    pub sinks: Vec<SinkEntry>,
    /// Whether the detector joins the records of calls; `None` leaves that to the cluster.
    pub join_calls: Option<bool>,
    /// The user's tests in the same file.
    pub tests: Vec<TopologyTest>,
    /// The lists that its transforms have opened. Clones share them.
    pub lists: ListRegistry,
}

impl Topology {
    /// Compiles a transform of this topology.
    pub(crate) fn open_transform(&self, transform: &TransformEntry) -> Result<Box<dyn Transform>, TransformOpenError> {
        match &transform.config {
            TransformConfig::Enrich(config) => Ok(Box::new(config.open_with_lists(&self.folder, &self.lists)?)),
            config => config.open(&self.folder),
        }
    }
}

#[derive(Clone, Debug)]
pub struct SourceEntry {
    pub name: Arc<str>,
    /// The line of its table in the file.
    pub line: u32,
    pub config: SourceConfig,
    /// The disk buffer behind the source, for senders that cannot wait.
    pub buffer: Option<BufferConfig>,
    /// The tenant that owns the source's events; `None` for the platform's tenant. A tenant that an event names is
    /// ignored.
    pub tenant: Option<Arc<str>>,
    pub(crate) setting_lines: SettingLines,
}

#[derive(Clone, Debug)]
pub struct TransformEntry {
    pub name: Arc<str>,
    /// The line of its table in the file.
    pub line: u32,
    pub inputs: Vec<ComponentInput>,
    pub config: TransformConfig,
    pub(crate) setting_lines: SettingLines,
}

/// A configured or built-in sink.
#[derive(Clone, Debug)]
pub struct SinkEntry {
    pub name: Arc<str>,
    /// The line of its table in the file; 0 if it has none.
    pub line: u32,
    pub inputs: Vec<ComponentInput>,
    /// Its type and settings; `None` for built-in sinks.
    pub config: Option<SinkConfig>,
    /// The disk buffer in front of the sink.
    pub buffer: Option<BufferConfig>,
    /// The recipient of the sink's data, named as in the register of recipients.
    pub recipient: Option<String>,
    pub(crate) setting_lines: SettingLines,
}

/// A connection from another component.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ComponentInput {
    /// The component's name, or `component.output`.
    pub name: Arc<str>,
    /// The line of the input; 0 if it was added by default.
    pub line: u32,
}

impl ComponentInput {
    /// Returns the component's name without the output.
    pub fn component(&self) -> &str {
        self.name.split_once('.').map_or(&self.name, |(component, _)| component)
    }
}

/// The line of each setting of a component, by key.
pub(crate) type SettingLines = BTreeMap<String, u32>;

/// The kind of a component.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ComponentKind {
    /// A source configured in the file.
    Source,
    BuiltinSource,
    Transform,
    Sink,
}

/// The maximum number of tests in a file.
pub const TEST_CASES_MAX: usize = 1_000;
/// The default time of receipt: 2026-01-01.
const RECEIVED_MS_DEFAULT: u64 = 1_767_225_600_000;

/// A test of the topology, which [`crate::test_cases`] runs.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TopologyTest {
    pub name: String,
    /// The source that receives the lines.
    pub(crate) input: Arc<str>,
    pub(crate) lines: Vec<String>,
    /// The time of receipt, in milliseconds since 1970.
    #[serde(default = "default_received_ms")]
    pub(crate) received_ms: u64,
    /// For each sink, the exact sequence of events. Each event must have at least the listed fields.
    #[serde(default)]
    pub(crate) expect: BTreeMap<Arc<str>, Vec<Map<String, Value>>>,
    /// For each component, the reasons of its dead letters.
    #[serde(default)]
    pub(crate) dead_letters: BTreeMap<Arc<str>, Vec<String>>,
    /// The line of the test in its file.
    #[serde(skip)]
    pub(crate) line: u32,
}

pub(crate) fn default_received_ms() -> u64 {
    RECEIVED_MS_DEFAULT
}
