//! The findings about this node's pipeline: events that it drops, cannot deliver, or has put aside as dead letters.

use super::finding::FindingSet;
use crate::types::StatusLevel::{Critical, Unknown, Warning};
use parking_lot::Mutex;
use pipeline::runtime::{ComponentCounts, PipelineMonitor};
use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::time::Instant;

const AREA: &str = "pipeline";
/// The time after which a sink that refuses events is critical.
const CRITICAL_AFTER: Duration = Duration::from_secs(60);
/// The time for which dropped events are reported.
const DROP_REPORT_TTL: Duration = Duration::from_secs(3_600);

/// Tracks a pipeline's counters over time, because they have no timestamps themselves.
pub(super) struct PipelineTracker {
    monitor: PipelineMonitor,
    dead_letters: PathBuf,
    components: Mutex<BTreeMap<Arc<str>, ComponentHistory>>,
    /// The size of the dead letters' files, and the number of letters in them.
    letter_cache: Mutex<Option<(u64, u64)>>,
}

#[derive(Clone, Copy, Default)]
pub(super) struct ComponentHistory {
    counts: ComponentCounts,
    /// The time of the first retry since the component last finished with an event.
    refusing_since: Option<Instant>,
    /// The time of the last drop, and the number of events that are reported with it.
    dropped: Option<(Instant, u64)>,
}

impl ComponentHistory {
    fn advance(self, counts: ComponentCounts) -> Self {
        let handled = |counts: ComponentCounts| counts.sent + counts.left_out + counts.dead_lettered;
        let refusing_since = match handled(counts) == handled(self.counts) && counts.buffered_events > 0 {
            true => self.refusing_since.or_else(|| (counts.retries > self.counts.retries).then(Instant::now)),
            false => None,
        };
        let earlier = self.dropped.filter(|(dropped_at, _)| dropped_at.elapsed() < DROP_REPORT_TTL);
        let dropped = match counts.dropped.saturating_sub(self.counts.dropped) {
            0 => earlier,
            newly_dropped => Some((Instant::now(), newly_dropped + earlier.map_or(0, |(_, count)| count))),
        };
        Self { counts, refusing_since, dropped }
    }

    fn report(&self, name: &str, findings: &mut FindingSet) {
        if self.counts.running == 0 {
            findings.add(Critical, AREA, format!("{name} does not run"), "read the node's log");
        }
        if let Some(since) = self.refusing_since {
            let level = if since.elapsed() < CRITICAL_AFTER { Warning } else { Critical };
            let text = format!("the sink {name} accepts nothing, and {} events wait", self.counts.buffered_events);
            findings.add(level, AREA, text, "mend its receiver; the node's log says why");
        }
        if let Some((_, count)) = self.dropped {
            let text = format!("the full buffer of {name} has dropped {count} events lately");
            findings.add(Warning, AREA, text, "mend its receiver, or enlarge the buffer");
        }
    }
}

impl PipelineTracker {
    pub(super) fn new(monitor: PipelineMonitor, dead_letters: PathBuf) -> Self {
        Self { monitor, dead_letters, components: Mutex::default(), letter_cache: Mutex::default() }
    }

    /// Reads the counters, and returns the history of each component.
    pub(super) fn sample(&self) -> BTreeMap<Arc<str>, ComponentHistory> {
        let mut components = self.components.lock();
        let advance = |(name, counts)| {
            let history = components.get(&name).copied().unwrap_or_default().advance(counts);
            (name, history)
        };
        *components = self.monitor.status().components.into_iter().map(advance).collect();
        components.clone()
    }

    /// Counts the dead letters. Their files are read only if they have changed.
    fn count_dead_letters(&self) -> io::Result<u64> {
        let files = std::fs::read_dir(&self.dead_letters)?.flatten();
        let size_bytes = files.filter_map(|file| Some(file.metadata().ok()?.len())).sum();
        let mut cache = self.letter_cache.lock();
        let count = match *cache {
            Some((cached_bytes, count)) if cached_bytes == size_bytes => count,
            _ => pipeline::dead_letter::count(&self.dead_letters)?,
        };
        *cache = Some((size_bytes, count));
        Ok(count)
    }
}

pub(super) async fn check(tracker: Option<Arc<PipelineTracker>>, background: &Handle, findings: &mut FindingSet) {
    let Some(tracker) = tracker else {
        return findings.add(Unknown, AREA, "has not started", "read the node's log");
    };
    // The counters share a lock with the dead letters, which is held while they are synced.
    let sampled = background.spawn_blocking(move || (tracker.sample(), tracker.count_dead_letters())).await;
    let (components, letter_count) = sampled.unwrap_or_else(|error| (BTreeMap::new(), Err(error.into())));
    components.iter().for_each(|(name, history)| history.report(name, findings));
    let next_step = "holdfast pipeline dead-letters list --data DATA, on its machine; then replay or delete them";
    match letter_count {
        Ok(0) => {}
        Ok(count) => findings.add(Warning, AREA, format!("{count} events are dead letters"), next_step),
        Err(error) => findings.add(Unknown, AREA, format!("the dead letters cannot be read: {error}"), next_step),
    }
    findings.ok_if_empty(AREA, "no event is held up or a dead letter, and this process has dropped none lately");
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::status::finding::merge_findings;
    use crate::types::StatusLevel;

    fn levels(history: ComponentHistory) -> Vec<StatusLevel> {
        let mut findings = FindingSet::new(None);
        history.report("soc", &mut findings);
        merge_findings(findings.items).into_iter().map(|finding| finding.level).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn pipeline_health_reflects_failed_deliveries_and_dropped_events() {
        let waiting = ComponentCounts { running: 1, buffered_events: 5, ..ComponentCounts::default() };
        let history = ComponentHistory::default().advance(waiting);
        let refused = ComponentCounts { retries: 1, ..waiting };
        assert_eq!(levels(history), [], "buffering without retries is no refusal");
        let history = history.advance(refused);
        assert_eq!(levels(history), [Warning]);
        tokio::time::advance(CRITICAL_AFTER).await;
        assert_eq!(levels(history.advance(refused)), [Critical]);

        let delivered = ComponentCounts { sent: 1, dropped: 3, ..refused };
        let history = history.advance(delivered).advance(delivered);
        assert_eq!((levels(history), history.dropped.unwrap().1), (vec![Warning], 3));
        tokio::time::advance(DROP_REPORT_TTL).await;
        assert_eq!(levels(history.advance(delivered)), []);
    }
}
