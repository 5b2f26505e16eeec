//! Finds the newest control plane that can be read. Its erasures and legal holds also apply to earlier points in time.
//!
//! Invariant: a control plane is returned only if the digest of its objects matches its manifest.

use super::RestoreSource;
use crate::Manifest;
use crate::schedule::part::CONTROL_PART;
use crate::segment::{Segment, is_damage};
use anyhow::Context as _;
use machine::backups::rebuild::emit_control_objects;
use machine::control::ControlState;
use machine::control::gaps::TableSet;
use machine::keys::{self, KEYSPACES};
use model::TenantId;
use model::cluster::Cluster;
use std::io;
use storage::{Batch, Engine as _, MemoryEngine};

pub(super) struct LatestControl {
    pub(super) control: ControlState,
    /// The last backup that has this control plane.
    pub(super) manifest: Manifest,
    /// Whether there are later backups that are damaged and may have a newer control plane.
    pub(super) is_outdated: bool,
}

/// Consecutive backups with the same control plane objects. Only the segment of the first one contains them.
struct ControlRun {
    segment: Option<Segment>,
    last: Manifest,
}

impl RestoreSource {
    /// Returns whether the cluster is in strict mode according to its last backup, whichever point in time is restored.
    pub fn is_strict(&self, cluster: &Cluster) -> anyhow::Result<bool> {
        Ok(self.latest_control(cluster)?.control.is_strict(TenantId::PLATFORM))
    }

    pub(super) fn latest_control(&self, cluster: &Cluster) -> anyhow::Result<LatestControl> {
        self.latest_matching(cluster, is_damage, |_| true)?.context("no backup has a control plane that can be read")
    }

    /// Returns the last backup in which the region has all these tables, among those that the key opens.
    pub(super) fn latest_with_tables(
        &self,
        cluster: &Cluster,
        required_tables: impl Fn(&ControlState) -> Option<TableSet>,
    ) -> anyhow::Result<Option<LatestControl>> {
        let region_id =
            cluster.region_by_name(&self.catalog.region).context("the backup describes another cluster")?.id;
        let is_skipped = |error: &io::Error| is_damage(error) || error.kind() == io::ErrorKind::PermissionDenied;
        self.latest_matching(cluster, is_skipped, |control| {
            required_tables(control).is_some_and(|tables| tables.is_subset(&control.tables_in(region_id)))
        })
    }

    /// Tries the runs of the newest chain, latest first, and then those of earlier chains.
    fn latest_matching(
        &self,
        cluster: &Cluster,
        is_skipped: fn(&io::Error) -> bool,
        predicate: impl Fn(&ControlState) -> bool,
    ) -> anyhow::Result<Option<LatestControl>> {
        let Some(numbers) = self.catalog.numbers(0)? else { return Ok(None) };
        let mut end = *numbers.end();
        while let Some(last) = self.catalog.last_readable(*numbers.start()..=end)? {
            for run in self.control_runs(&last)?.into_iter().rev() {
                match run.segment.map(|segment| self.load_control(&segment, &run.last, cluster)) {
                    Some(Ok(Some(control))) if predicate(&control) => {
                        let is_outdated = run.last.number < *numbers.end();
                        return Ok(Some(LatestControl { control, is_outdated, manifest: run.last }));
                    }
                    Some(Err(error)) if !is_skipped(&error) => return Err(error.into()),
                    _ => {}
                }
            }
            end = last.full.saturating_sub(1);
        }
        Ok(None)
    }

    /// Returns the runs in the chain of a backup.
    fn control_runs(&self, last: &Manifest) -> anyhow::Result<Vec<ControlRun>> {
        let mut runs: Vec<ControlRun> = Vec::new();
        for (_, manifest) in self.catalog.manifests(last.full..=last.number) {
            let manifest = match manifest {
                Err(error) if error.is_damage() => continue,
                manifest => manifest?,
            };
            let part = manifest.parts.get(CONTROL_PART).context("a backup has no control plane")?;
            match runs.last_mut().filter(|run| run.last.parts[CONTROL_PART].summary.objects == part.summary.objects) {
                Some(run) => run.last = manifest,
                None => runs.push(ControlRun {
                    segment: part.full_state.clone().or_else(|| part.increment.clone()),
                    last: manifest,
                }),
            }
        }
        Ok(runs)
    }

    /// Loads the control plane from a segment. Returns `None` if its digest is not the one in the manifest.
    fn load_control(
        &self,
        segment: &Segment,
        manifest: &Manifest,
        cluster: &Cluster,
    ) -> io::Result<Option<ControlState>> {
        let state_store = MemoryEngine::new().state_store(CONTROL_PART, &KEYSPACES)?;
        let mut rows = Batch::default();
        self.read_segment(self.open_segment(segment), &|_| {}, |batch| {
            batch.writes().filter(|(keyspace, ..)| *keyspace == keys::DATA).for_each(|row| rows.push(row));
            Ok(())
        })?;
        state_store.write(rows)?;
        let is_intact = hex::encode(emit_control_objects(&*state_store, |_| Ok(()))?)
            == manifest.parts[CONTROL_PART].summary.objects;
        is_intact.then(|| ControlState::load(&*state_store, cluster)).transpose()
    }
}
