//! The findings about this node's pipeline: events that it drops, cannot deliver, or has put aside as dead letters.

use super::finding::Findings;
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
const REFUSING_MAX: Duration = Duration::from_secs(60);
/// The time for which dropped events are reported.
const REPORTED: Duration = Duration::from_secs(3_600);

/// Tracks a pipeline's counters over time, because they have no timestamps themselves.
pub(super) struct Flow {
    monitor: PipelineMonitor,
    dead_letters: PathBuf,
    components: Mutex<BTreeMap<Arc<str>, Course>>,
    /// The size of the dead letters' files, and the number of letters in them.
    letters: Mutex<Option<(u64, u64)>>,
}

#[derive(Clone, Copy, Default)]
pub(super) struct Course {
    counts: ComponentCounts,
    /// The time of the first retry since the component last finished with an event.
    refuses_since: Option<Instant>,
    /// The time of the last drop, and the number of events that are reported with it.
    dropped: Option<(Instant, u64)>,
}

impl Course {
    fn advance(self, counts: ComponentCounts) -> Self {
        let done = |counts: ComponentCounts| counts.sent + counts.left_out + counts.dead_lettered;
        let refuses_since = match done(counts) == done(self.counts) && counts.buffered_events > 0 {
            true => self.refuses_since.or_else(|| (counts.retries > self.counts.retries).then(Instant::now)),
            false => None,
        };
        let earlier = self.dropped.filter(|(at, _)| at.elapsed() < REPORTED);
        let dropped = match counts.dropped.saturating_sub(self.counts.dropped) {
            0 => earlier,
            more => Some((Instant::now(), more + earlier.map_or(0, |(_, count)| count))),
        };
        Self { counts, refuses_since, dropped }
    }

    fn report(&self, name: &str, found: &mut Findings) {
        if self.counts.running == 0 {
            found.add(Critical, AREA, format!("{name} does not run"), "read the node's log");
        }
        if let Some(since) = self.refuses_since {
            let level = if since.elapsed() < REFUSING_MAX { Warning } else { Critical };
            let text = format!("the sink {name} accepts nothing, and {} events wait", self.counts.buffered_events);
            found.add(level, AREA, text, "mend its receiver; the node's log says why");
        }
        if let Some((_, count)) = self.dropped {
            let text = format!("the full buffer of {name} has dropped {count} events lately");
            found.add(Warning, AREA, text, "mend its receiver, or enlarge the buffer");
        }
    }
}

impl Flow {
    pub(super) fn new(monitor: PipelineMonitor, dead_letters: PathBuf) -> Self {
        Self { monitor, dead_letters, components: Mutex::default(), letters: Mutex::default() }
    }

    /// Reads the counters, and returns the history of each component.
    pub(super) fn sample(&self) -> BTreeMap<Arc<str>, Course> {
        let mut known = self.components.lock();
        let advance = |(name, counts)| {
            let course = known.get(&name).copied().unwrap_or_default().advance(counts);
            (name, course)
        };
        *known = self.monitor.status().components.into_iter().map(advance).collect();
        known.clone()
    }

    /// Counts the dead letters. Their files are read only if they have changed.
    fn letters(&self) -> io::Result<u64> {
        let files = std::fs::read_dir(&self.dead_letters)?.flatten();
        let size_bytes = files.filter_map(|file| Some(file.metadata().ok()?.len())).sum();
        let mut known = self.letters.lock();
        let count = match *known {
            Some((known_bytes, count)) if known_bytes == size_bytes => count,
            _ => pipeline::dead_letter::count(&self.dead_letters)?,
        };
        *known = Some((size_bytes, count));
        Ok(count)
    }
}

pub(super) async fn examine(flow: Option<Arc<Flow>>, background: &Handle, found: &mut Findings) {
    let Some(flow) = flow else {
        return found.add(Unknown, AREA, "has not started", "read the node's log");
    };
    // The counters share a lock with the dead letters, which is held while they are synced.
    let read = background.spawn_blocking(move || (flow.sample(), flow.letters())).await;
    let (components, letters) = read.unwrap_or_else(|error| (BTreeMap::new(), Err(error.into())));
    components.iter().for_each(|(name, course)| course.report(name, found));
    let next = "holdfast pipeline dead-letters list --data DATA, on its machine; then replay or delete them";
    match letters {
        Ok(0) => {}
        Ok(count) => found.add(Warning, AREA, format!("{count} events are dead letters"), next),
        Err(error) => found.add(Unknown, AREA, format!("the dead letters cannot be read: {error}"), next),
    }
    found.otherwise_well(AREA, "no event is held up or a dead letter, and this process has dropped none lately");
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::status::finding::merge;
    use crate::types::StatusLevel;

    fn levels(course: Course) -> Vec<StatusLevel> {
        let mut found = Findings::about(None);
        course.report("soc", &mut found);
        merge(found.all).into_iter().map(|one| one.level).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn a_refusal_is_critical_after_a_minute_and_ends_with_a_delivery_and_a_drop_is_told_for_an_hour() {
        let waiting = ComponentCounts { running: 1, buffered_events: 5, ..ComponentCounts::default() };
        let course = Course::default().advance(waiting);
        let refused = ComponentCounts { retries: 1, ..waiting };
        assert_eq!(levels(course), [], "buffering without retries is no refusal");
        let course = course.advance(refused);
        assert_eq!(levels(course), [Warning]);
        tokio::time::advance(REFUSING_MAX).await;
        assert_eq!(levels(course.advance(refused)), [Critical]);

        let delivered = ComponentCounts { sent: 1, dropped: 3, ..refused };
        let course = course.advance(delivered).advance(delivered);
        assert_eq!((levels(course), course.dropped.unwrap().1), (vec![Warning], 3));
        tokio::time::advance(REPORTED).await;
        assert_eq!(levels(course.advance(delivered)), []);
    }
}
