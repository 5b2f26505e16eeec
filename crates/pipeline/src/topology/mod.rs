//! The topology: sources, transforms and sinks, and their connections, described in one TOML file.
//!
//! Start at [`Topology::read`]: `read` parses the text into the structs of `types`, and `check` validates the graph.
//! Checking reads the files that transforms name; the caller opens sources and sinks.

mod check;
mod finding;
pub mod graph;
pub(crate) mod properties;
mod read;
pub(crate) mod types;

pub use check::{TopologyFileError, TopologyFinding};
pub(crate) use read::read_tests;
pub use types::{
    ALERTS, AUDIT, BUILTIN_SINKS, BUILTIN_SOURCES, COMPONENTS_MAX, COPIES_MAX, ComponentInput, ComponentKind, DETECTOR,
    FILE_BYTES_MAX, INCIDENTS, SinkEntry, SourceEntry, Topology, TransformEntry,
};

use crate::resource::OpenError;
use crate::source::SourceConfig;
use crate::transform::TransformConfig;
use crate::transform::enrich::ListRegistry;
use model::time::Clock;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use types::SettingLines;

impl Topology {
    /// Reads and checks a topology. Returns all components that could be read, and the findings sorted by line. The
    /// topology may run only if there are no findings.
    pub fn read(file: &str, text: &str, folder: PathBuf) -> (Self, Vec<TopologyFinding>) {
        Self::read_with_lists(file, text, folder, ListRegistry::default())
    }

    /// Like [`Self::read`], and opens the lists of transforms in `lists`.
    pub fn read_with_lists(
        file: &str,
        text: &str,
        folder: PathBuf,
        lists: ListRegistry,
    ) -> (Self, Vec<TopologyFinding>) {
        let (mut topology, mut findings) = read::read_topology(file, text, folder);
        topology.lists = lists;
        let folder = topology.folder.clone();
        topology.sources.iter_mut().for_each(|source| source.config.resolve_paths(&folder));
        topology.sinks.iter_mut().flat_map(|sink| &mut sink.config).for_each(|config| config.resolve_paths(&folder));
        topology.connect_to_detector();
        check::check(&topology, file, &mut findings);
        findings.sort();
        findings.dedup();
        (topology, findings)
    }

    /// Reads the secrets and certificates that sources and sinks name, and reports those that cannot be used.
    pub fn check_secrets(&self, file: &str, clock: &Arc<dyn Clock>) -> Vec<TopologyFinding> {
        let sources = self.sources.iter().map(|source| (&source.name, source.line, source.config.check_secrets()));
        let configured = self.sinks.iter().filter_map(|sink| Some((sink, sink.config.as_ref()?)));
        let sinks = configured.map(|(sink, config)| (&sink.name, sink.line, config.check_secrets(clock)));
        let broken = sources.chain(sinks).filter_map(|(name, line, result)| Some((name, line, result.err()?)));
        let finding = |(name, line, error): (&Arc<str>, u32, OpenError)| {
            let problem = TopologyFileError::OpenFailed { reason: error.to_string() };
            TopologyFinding { file: file.into(), line: line.max(1), component: Some(Arc::clone(name)), problem }
        };
        broken.map(finding).collect()
    }

    /// Adds every configured source without a consumer to the inputs of the detector.
    fn connect_to_detector(&mut self) {
        let is_used = |name: &Arc<str>, topology: &Self| {
            topology.consumers().any(|(_, inputs)| inputs.iter().any(|input| input.name == *name))
        };
        let unused = self.sources.iter().map(|source| Arc::clone(&source.name)).filter(|name| !is_used(name, self));
        let unused: Vec<ComponentInput> = unused.map(|name| ComponentInput { name, line: 0 }).collect();
        match self.sinks.iter_mut().find(|sink| &*sink.name == DETECTOR) {
            Some(detector) => detector.inputs.extend(unused),
            None if unused.is_empty() => {}
            None => {
                let name = DETECTOR.into();
                let setting_lines = SettingLines::new();
                let inputs = unused;
                self.sinks.push(SinkEntry {
                    name,
                    line: 0,
                    inputs,
                    config: None,
                    buffer: None,
                    recipient: None,
                    setting_lines,
                });
            }
        }
    }

    /// Returns the settings that work, but may lose events or keep them from detection. Each begins with its line.
    pub fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        for source in &self.sources {
            let mut warn = |text: &str| warnings.push(format!("{}: warning: {} {text}", source.line, source.name));
            if self.is_missing_exchange(source) {
                warn(
                    "seems to have records of calls, but no transform `exchange`: directions are guessed, and a cluster from an earlier release counts each record as a call; run `holdfast pipeline describe`, or set join_calls = true in [sinks.detector]",
                );
            }
            if self.bypasses_detector(&source.name) {
                warn(
                    "does not reach detection or the archive, because only other sinks read it: add it to the inputs of [sinks.detector] if it should",
                );
            }
            let SourceConfig::Http(config) = &source.config else { continue };
            if config.retries.is_none() {
                warn(
                    "takes equal requests for retries, so six equal failed logins of one second count as one: set retries = \"by_key\", or \"by_content\" to keep that",
                );
            }
            if config.token.is_none()
                && config.tls.as_ref().is_none_or(|tls| tls.client_ca.is_none())
                && !config.address.ip().is_loopback()
            {
                warn("accepts events from anybody who can reach it: set token or client_ca");
            }
        }
        warnings
    }

    /// Returns the names of a source and of the transforms and sinks behind it.
    fn downstream<'a>(&'a self, source: &'a str) -> BTreeSet<&'a str> {
        let mut reached = BTreeSet::from([source]);
        for (consumer, inputs) in self.topological_order() {
            if inputs.iter().any(|input| reached.contains(input.component())) {
                reached.insert(consumer);
            }
        }
        reached
    }

    fn bypasses_detector(&self, source: &str) -> bool {
        !self.downstream(source).contains(DETECTOR)
    }

    /// Returns whether a source follows files that are named like records of calls, and nothing says how to join them.
    fn is_missing_exchange(&self, source: &SourceEntry) -> bool {
        let SourceConfig::File(file) = &source.config else { return false };
        let has_calls =
            file.paths.iter().any(|path| path.ends_with("Master.csv") || path.to_string_lossy().contains("cdr"));
        let downstream = self.downstream(&source.name);
        let is_exchange = |transform: &TransformEntry| matches!(transform.config, TransformConfig::Exchange(_));
        let has_exchange =
            self.transforms.iter().any(|transform| is_exchange(transform) && downstream.contains(&*transform.name));
        has_calls && !has_exchange && self.join_calls.is_none()
    }

    /// Returns all transforms and sinks with their inputs.
    pub fn consumers(&self) -> impl Iterator<Item = (&Arc<str>, &[ComponentInput])> {
        let transforms = self.transforms.iter().map(|transform| (&transform.name, transform.inputs.as_slice()));
        transforms.chain(self.sinks.iter().map(|sink| (&sink.name, sink.inputs.as_slice())))
    }

    /// Returns transforms and sinks in topological order. Leaves out components in a cycle or behind one.
    pub fn topological_order(&self) -> Vec<(&Arc<str>, &[ComponentInput])> {
        let mut waiting: Vec<_> = self.consumers().collect();
        // Each pass places the consumers whose inputs are all sources or placed. A pass that places none is the last.
        let mut order: Vec<(&Arc<str>, &[ComponentInput])> = Vec::with_capacity(waiting.len());
        loop {
            let count_before = waiting.len();
            waiting.retain(|(name, inputs)| {
                let is_placed = |component: &str| {
                    let is_transform = self.transforms.iter().any(|transform| *transform.name == *component);
                    !is_transform || order.iter().any(|(placed, _)| ***placed == *component)
                };
                let ready = inputs.iter().all(|input| is_placed(input.component()));
                if ready {
                    order.push((name, inputs));
                }
                !ready
            });
            if waiting.len() == count_before {
                return order;
            }
        }
    }

    /// Returns whether events of a stream are read again after a crash, in order, so that duplicates can be detected by
    /// position. The source's name is taken from the stream's, `NODE.SOURCE@…`.
    pub fn is_replayable(&self, stream: &str) -> bool {
        let name = stream.split(['@', '#']).next().unwrap_or(stream);
        let name = name.split_once('.').map_or(name, |(_, name)| name);
        self.sources.iter().any(|source| *source.name == *name && properties::is_replayable(&source.config))
    }

    /// Returns whether a component or an output has this name.
    pub fn has_name(&self, name: &str) -> bool {
        self.outputs().any(|(output, _)| *output == *name) || self.consumers().any(|(consumer, _)| **consumer == *name)
    }

    /// Returns every name that can be an input, with its component's kind: `component`, or `component.output` if named.
    pub fn outputs(&self) -> impl Iterator<Item = (Arc<str>, ComponentKind)> {
        let builtin = BUILTIN_SOURCES.into_iter().map(|name| (Arc::from(name), ComponentKind::BuiltinSource));
        let sources = self.sources.iter().map(|source| (Arc::clone(&source.name), ComponentKind::Source));
        let transforms = self.transforms.iter().flat_map(|transform| {
            let outputs = transform.config.outputs();
            let names: Vec<Arc<str>> = match outputs.is_empty() {
                true => vec![Arc::clone(&transform.name)],
                false => outputs.iter().map(|output| format!("{}.{output}", transform.name).into()).collect(),
            };
            names.into_iter().map(|name| (name, ComponentKind::Transform))
        });
        builtin.chain(sources).chain(transforms)
    }
}
