//! Restores backups without a running cluster: a whole region into the data folder of a node ([`region`]; start there),
//! or a tenant into a temporary folder, to read its records ([`scratch`]). The bytes of recordings follow their rows
//! ([`buckets`]).
//!
//! A restore needs the private key of a recipient, which no node has, or a handover with the keys of single files.
//!
//! Invariant: reading a segment succeeds only if the whole file matches the size and hash in its signed manifest.

pub mod buckets;
mod control;
mod cut;
mod group;
mod latest;
pub mod locks;
pub mod offload;
pub mod region;
pub mod scratch;
pub mod zone;

use crate::chain::PartStep;
use crate::segment::{self, Segment};
use crate::store::Download;
use crate::{Catalog, Chain, Decrypt, ManifestError, SegmentReader};
use anyhow::Context as _;
use std::io;
use std::ops::RangeInclusive;
use std::sync::Arc;
use storage::Batch;

/// The backups of a region, and the keys that they need.
#[derive(Clone)]
pub struct RestoreSource {
    pub catalog: Catalog,
    pub cipher: Arc<dyn Decrypt>,
    /// The point in time to restore, in milliseconds since 1970; none for the last one.
    pub at_ms: Option<u64>,
    /// A bug that tests plant.
    pub defect: model::PlantedDefect,
}

/// Receives the number of bytes of the backups that were read since the last call.
pub type ProgressFn<'a> = &'a dyn Fn(u64);

impl RestoreSource {
    /// Returns the backups that lead to the point in time.
    pub fn chain(&self) -> anyhow::Result<Chain> {
        Ok(self.catalog.chain(self.at_ms)?)
    }

    /// Like [`Self::chain`], but takes the last backup before a point in time that none covers: regions do not fail at
    /// the same time, and a snapshot leaves a gap.
    pub fn region_chain(&self) -> anyhow::Result<Chain> {
        let Some((numbers, at_ms)) = self.target_era()? else { return self.chain() };
        let ends_coverage = |last: &crate::Manifest| {
            last.number == *numbers.end()
                || self.catalog.manifest(last.number + 1).is_ok_and(|next| !next.continues && next.timestamp_ms > at_ms)
        };
        match self.catalog.last_before(&numbers, at_ms)?.filter(ends_coverage) {
            Some(last) => Ok(self.catalog.chain_to(last.number, u64::MAX)?.ensure_no_later_changes(at_ms)?),
            None => self.chain(),
        }
    }

    /// Fails if the region was serving at the point in time, but its backups have only the states before and after it.
    pub fn ensure_no_gap(&self) -> anyhow::Result<()> {
        let Some((numbers, at_ms)) = self.target_era()? else { return Ok(()) };
        if let Some(last) = self.catalog.last_before(&numbers, at_ms.saturating_add(1))?
            && last.timestamp_ms < at_ms
            && let Ok(next) = self.catalog.manifest(last.number + 1)
            && !next.continues
            && (next.incarnation, next.timeline) == (last.incarnation, last.timeline)
        {
            anyhow::bail!("{}; --accept-gap takes the earlier one", self.catalog.uncovered_error(&next));
        }
        Ok(())
    }

    /// Returns the backups among which the point in time is to be found, with that time.
    fn target_era(&self) -> Result<Option<(RangeInclusive<u64>, u64)>, ManifestError> {
        let Some(at_ms) = self.at_ms else { return Ok(None) };
        Ok(self.catalog.era_numbers_at(at_ms)?.map(|numbers| (numbers, at_ms)))
    }

    /// Returns the time after which changes in the chain's increments must be left out, if there is one.
    fn cutoff_ms(&self, chain: &Chain) -> Option<u64> {
        self.at_ms.filter(|_| chain.links.len() > 1 || Some(chain.last.timestamp_ms) < self.at_ms)
    }

    /// Passes the rows of a segment to `on_batch`. They must not be trusted unless this succeeds.
    fn read_segment(
        &self,
        (segment, file): (&Segment, io::Result<Download>),
        progress: ProgressFn<'_>,
        mut on_batch: impl FnMut(&Batch) -> io::Result<()>,
    ) -> io::Result<()> {
        let mut reader = SegmentReader::open(file?, segment, &*self.cipher)?;
        let mut reported_bytes = 0;
        while let Some(batch) = reader.next_batch()? {
            on_batch(&batch).map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", segment.file)))?;
            let before = std::mem::replace(&mut reported_bytes, reader.bytes_read());
            progress(reported_bytes - before);
        }
        progress(segment.size_bytes - reported_bytes);
        Ok(())
    }

    /// Opens a segment that is read on its own.
    fn open_segment<'a>(&self, segment: &'a Segment) -> (&'a Segment, io::Result<Download>) {
        (segment, segment::fetch(&*self.catalog.store, &[segment]).next().expect("each segment has a result"))
    }

    /// Calls `visit` with the index, step and prefetched file of the part `name` in every link from the index `from` on.
    /// An error about damage is extended by the last point in time that can still be restored.
    fn for_each_step(
        &self,
        chain: &Chain,
        (name, from): (&str, usize),
        mut visit: impl FnMut(usize, &PartStep, Option<(&Segment, io::Result<Download>)>) -> io::Result<()>,
    ) -> anyhow::Result<()> {
        let links = chain.links.iter().skip(from);
        let steps =
            links.map(|link| link.steps.get(name).with_context(|| format!("backup {} has no {name}", link.number)));
        let steps: Vec<&PartStep> = steps.collect::<Result<_, _>>()?;
        let segments: Vec<&Segment> = steps.iter().filter_map(|step| step.segment.as_ref()).collect();
        let mut files = segments.iter().copied().zip(segment::fetch(&*self.catalog.store, &segments));
        for (index, step) in (from..).zip(steps) {
            let file = step.segment.as_ref().and_then(|_| files.next());
            visit(index, step, file)
                .map_err(|error| self.catalog.chain_error(chain.links[index].number, error.into()))?;
        }
        Ok(())
    }
}

/// Compares all files of a chain with their manifests, without decrypting them.
pub fn verify_chain(catalog: &Catalog, chain: &Chain, progress: ProgressFn<'_>) -> anyhow::Result<()> {
    let (indexes, segments): (Vec<usize>, Vec<&Segment>) = chain.segments().unzip();
    for (position, result) in segment::verify(&*catalog.store, &segments).enumerate() {
        result.map_err(|error| catalog.chain_error(chain.links[indexes[position]].number, error.into()))?;
        progress(segments[position].size_bytes);
    }
    Ok(())
}
