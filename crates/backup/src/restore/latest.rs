//! Finds the newest control plane that can be read. Its erasures and legal holds also apply to earlier points in time.
//!
//! Invariant: a control plane is returned only if the digest of its objects matches its manifest.

use super::Source;
use crate::Manifest;
use crate::schedule::part::CONTROL;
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

pub(super) struct Latest {
    pub(super) control: ControlState,
    /// The last backup that has this control plane.
    pub(super) manifest: Manifest,
    /// Whether later backups may have another one, and are damaged.
    pub(super) is_outdated: bool,
}

/// Consecutive backups with the same control plane objects. Only the segment of the first one contains them.
struct Run {
    segment: Option<Segment>,
    last: Manifest,
}

impl Source {
    /// Returns whether the cluster is in strict mode according to its last backup, whichever point in time is restored.
    pub fn is_strict(&self, cluster: &Cluster) -> anyhow::Result<bool> {
        Ok(self.latest(cluster)?.control.is_strict(TenantId::PLATFORM))
    }

    pub(super) fn latest(&self, cluster: &Cluster) -> anyhow::Result<Latest> {
        self.last_where(cluster, is_damage, |_| true)?.context("no backup has a control plane that can be read")
    }

    /// Returns the last backup in which the region has all these tables, among those that the key opens.
    pub(super) fn last_with(
        &self,
        cluster: &Cluster,
        wanted: impl Fn(&ControlState) -> Option<TableSet>,
    ) -> anyhow::Result<Option<Latest>> {
        let here = cluster.region_by_name(&self.catalog.region).context("the backup describes another cluster")?.id;
        let is_skipped = |error: &io::Error| is_damage(error) || error.kind() == io::ErrorKind::PermissionDenied;
        self.last_where(cluster, is_skipped, |control| {
            wanted(control).is_some_and(|all| all.is_subset(&control.tables_in(here)))
        })
    }

    /// Tries the runs of the newest chain, latest first, and then those of earlier chains.
    fn last_where(
        &self,
        cluster: &Cluster,
        is_skipped: fn(&io::Error) -> bool,
        fits: impl Fn(&ControlState) -> bool,
    ) -> anyhow::Result<Option<Latest>> {
        let Some(numbers) = self.catalog.numbers(0)? else { return Ok(None) };
        let mut end = *numbers.end();
        while let Some(last) = self.catalog.last_readable(*numbers.start()..=end)? {
            for run in self.runs(&last)?.into_iter().rev() {
                match run.segment.map(|segment| self.objects_in(&segment, &run.last, cluster)) {
                    Some(Ok(Some(control))) if fits(&control) => {
                        let is_outdated = run.last.number < *numbers.end();
                        return Ok(Some(Latest { control, is_outdated, manifest: run.last }));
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
    fn runs(&self, last: &Manifest) -> anyhow::Result<Vec<Run>> {
        let mut runs: Vec<Run> = Vec::new();
        for (_, manifest) in self.catalog.manifests(last.full..=last.number) {
            let manifest = match manifest {
                Err(error) if error.is_damage() => continue,
                manifest => manifest?,
            };
            let part = manifest.parts.get(CONTROL).context("a backup has no control plane")?;
            match runs.last_mut().filter(|run| run.last.parts[CONTROL].state.objects == part.state.objects) {
                Some(run) => run.last = manifest,
                None => runs
                    .push(Run { segment: part.full_state.clone().or_else(|| part.increment.clone()), last: manifest }),
            }
        }
        Ok(runs)
    }

    /// Loads the control plane from a segment. Returns `None` if its digest is not the one in the manifest.
    fn objects_in(
        &self,
        segment: &Segment,
        manifest: &Manifest,
        cluster: &Cluster,
    ) -> io::Result<Option<ControlState>> {
        let space = MemoryEngine::new().state_store(CONTROL, &KEYSPACES)?;
        let mut rows = Batch::default();
        self.read(self.open(segment), &|_| {}, |batch| {
            batch.writes().filter(|(keyspace, ..)| *keyspace == keys::DATA).for_each(|row| rows.push(row));
            Ok(())
        })?;
        space.write(rows)?;
        let is_intact =
            hex::encode(emit_control_objects(&*space, |_| Ok(()))?) == manifest.parts[CONTROL].state.objects;
        is_intact.then(|| ControlState::load(&*space, cluster)).transpose()
    }
}
