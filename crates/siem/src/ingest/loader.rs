//! Turns the text of a node's topology into its lists and open sinks, and keeps the last good copies. Blocks.
//!
//! Every sink is wrapped in the egress checks and, if it is exposed, in the gate of strict mode.

use super::egress::Egress;
use super::topology;
use crate::config::DetectionConfig;
use anyhow::{anyhow, bail};
use encryption::FileCipher;
use model::time::Clock;
use pipeline::exposure;
use pipeline::gate::Gate;
use pipeline::last_good::LastGoodStore;
use pipeline::outbound::notification_sinks;
use pipeline::plan::Plan;
use pipeline::runtime::Sinks;
use pipeline::sink::{Sink, SinkConfig};
use pipeline::topology::{AUDIT, SinkEntry, Topology};
use pipeline::transform::enrich::CountryLookup;
use pipeline::transform::enrich::{ListFile, ListRegistry};
use replica::ledger::SinkSummary;
use std::path::Path;
use std::sync::Arc;

/// The name of the topology's last good copy. The copy of a list is named by the list's path and settings.
const TOPOLOGY_COPY_NAME: &str = "topology";

/// One version of the topology, ready to run. The default has no components.
#[derive(Default)]
pub(super) struct LoadedTopology {
    pub(super) text: String,
    pub(super) topology: Topology,
    pub(super) sinks: Sinks,
    /// The sinks for notifications about alerts and incidents.
    pub(super) notification_sinks: Vec<Arc<dyn Sink>>,
    /// Whether the source `audit` reaches a sink.
    pub(super) reads_audit: bool,
}

impl LoadedTopology {
    /// Returns the type and the recipient of every sink.
    pub(super) fn sink_summaries(&self) -> Vec<SinkSummary> {
        let summary = |entry: &SinkEntry| {
            Some(SinkSummary { kind: entry.config.as_ref()?.kind(), recipient: entry.recipient.clone() })
        };
        self.topology.sinks.iter().filter_map(summary).collect()
    }
}

#[derive(Clone)]
pub(super) struct TopologyLoader {
    /// The list that locates addresses.
    pub(super) addresses: Arc<CountryLookup>,
    pub(super) config: DetectionConfig,
    pub(super) gate: Gate,
    pub(super) egress: Egress,
    /// The list of `detection.addresses`, if there is one.
    pub(super) address_lists: ListRegistry,
    clock: Arc<dyn Clock>,
    last_good: LastGoodStore,
}

impl TopologyLoader {
    pub(super) fn new(
        config: &DetectionConfig,
        (data, cipher): (&Path, &FileCipher),
        addresses: Arc<CountryLookup>,
        clock: &Arc<dyn Clock>,
        gate: &Gate,
    ) -> anyhow::Result<Self> {
        let egress = Egress::default();
        let last_good = LastGoodStore::new(topology::folder(data).join("last-good"), cipher.clone());
        let address_lists = ListRegistry::default();
        let gate = gate.clone();
        let clock = Arc::clone(clock);
        Self { addresses, config: DetectionConfig::default(), gate, egress, address_lists, clock, last_good }
            .with_config(config)
    }

    /// Returns the loader for other settings, and switches to their list of addresses.
    pub(super) fn with_config(&self, config: &DetectionConfig) -> anyhow::Result<Self> {
        let address_lists = ListRegistry::with_last_good(self.last_good.clone());
        let addresses =
            config.addresses.as_deref().map(|path| CountryLookup::open_with_lists(path, &address_lists)).transpose()?;
        self.addresses.replace(addresses.unwrap_or_default());
        Ok(Self { config: config.clone(), address_lists, ..self.clone() })
    }

    /// Returns the topology without components, and without a text that another could be compared with.
    pub(super) fn empty_topology(&self) -> LoadedTopology {
        let topology = Topology { lists: ListRegistry::with_last_good(self.last_good.clone()), ..Topology::default() };
        LoadedTopology { topology, ..LoadedTopology::default() }
    }

    pub(super) fn read_text(&self) -> Result<String, String> {
        topology::read_text(&self.config).map_err(|error| format!("{error:#}"))
    }

    /// Returns the text of the topology that last ran completely.
    pub(super) fn last_good_text(&self) -> Option<String> {
        self.config.pipeline.as_ref()?;
        String::from_utf8(self.last_good.read(TOPOLOGY_COPY_NAME)?).ok()
    }

    /// Saves a copy of a topology that runs completely, and deletes the copies of lists that it does not use.
    pub(super) fn save_last_good(&self, loaded: &LoadedTopology) {
        let mut names: Vec<String> = self.lists(loaded).iter().map(|list| list.last_good_name()).collect();
        if self.config.pipeline.is_some() {
            self.last_good.save(TOPOLOGY_COPY_NAME, loaded.text.clone().into_bytes());
            names.push(TOPOLOGY_COPY_NAME.to_owned());
        }
        self.last_good.retain(&names);
    }

    /// Returns all lists of the node.
    pub(super) fn lists(&self, loaded: &LoadedTopology) -> Vec<Arc<ListFile>> {
        [self.address_lists.files(), loaded.topology.lists.files()].concat()
    }

    /// Checks a text and opens its sinks. Reuses the lists and sinks of `before` that have the same settings; with
    /// `reopen_sinks`, only the sinks that own a folder, so that the others read their secrets again.
    pub(super) fn load(
        &self,
        text: &str,
        before: &LoadedTopology,
        reopen_sinks: bool,
    ) -> anyhow::Result<LoadedTopology> {
        let topology = topology::parse(&self.config, text, before.topology.lists.for_next_version())?;
        let mut sinks = Sinks::new();
        for entry in &topology.sinks {
            let Some(config) = &entry.config else { continue };
            let is_same = |old: &SinkEntry| {
                (&old.name, &old.config, &old.recipient) == (&entry.name, &entry.config, &entry.recipient)
            };
            let can_reuse =
                before.topology.sinks.iter().any(is_same) && !(reopen_sinks && config.resources().is_empty());
            let sink = match before.sinks.get(&entry.name).filter(|_| can_reuse) {
                Some(sink) => Arc::clone(sink),
                None => self.open_sink(entry, config)?,
            };
            sinks.insert(Arc::clone(&entry.name), sink);
        }
        let outbound = notification_sinks(&topology, &sinks)?;
        let reads_audit = !Plan::new(&topology)?.reachable_sinks(AUDIT).is_empty();
        Ok(LoadedTopology { text: text.to_owned(), topology, sinks, notification_sinks: outbound, reads_audit })
    }

    fn open_sink(&self, entry: &SinkEntry, config: &SinkConfig) -> anyhow::Result<Arc<dyn Sink>> {
        let sink = config.open(&entry.name, &self.clock).map_err(|error| anyhow!("sink {}: {error}", entry.name))?;
        let sink = self.egress.wrap(Arc::from(sink), entry.recipient.clone());
        Ok(if exposure::check_sink(config).is_some() { self.gate.wrap_sink(sink) } else { sink })
    }
}

/// Refuses a text that looks like an interrupted write of `before`: it is empty, or a prefix that has lost a `redact`.
pub(super) fn check_not_truncated(text: &str, before: &str) -> anyhow::Result<()> {
    let is_emptied = text.trim().is_empty() && !before.trim().is_empty();
    if is_emptied || before.strip_prefix(text).is_some_and(|lost| lost.contains("redact")) {
        bail!("the topology is empty or lacks a `redact` at its end, as if cut off: if that is meant, add a comment");
    }
    Ok(())
}

/// Refuses a topology that brings a list without a good version.
pub(super) fn check_new_lists(loaded: &LoadedTopology, before: &LoadedTopology) -> anyhow::Result<()> {
    let new_lists = loaded.topology.lists.files();
    let old_lists = before.topology.lists.files();
    let bad = new_lists.iter().find(|list| {
        !list.has_valid_version() && !old_lists.iter().any(|old| old.path() == list.path() && !old.has_valid_version())
    });
    match bad.and_then(|list| list.load_status().error) {
        Some(error) => bail!("{error}"),
        None => Ok(()),
    }
}
