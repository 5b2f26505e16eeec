//! Rebuilds the state of a data group from its segments. An interrupted attempt resumes from its last [`ResumePoint`].
//!
//! Invariant: after each link that is not cut, the state matches the summary in that link's manifest. A resumed attempt
//! continues only if it reads the same rows as the interrupted one.

use super::control::RestoredControl;
use super::cut::GroupCut;
use super::{ProgressFn, RestoreSource};
use crate::schedule::part::{part_name, to_manifest_summary};
use crate::{Chain, Manifest, defects, invalid_data};
use anyhow::Context as _;
use machine::backups::rebuild::GroupRebuilder;
use machine::state::log_writer::AuditLogWriter;
use model::codec::{decode, encode};
use model::{GroupId, Hlc, Origin, RegionId, TenantId};
use serde::{Deserialize, Serialize};
use std::io;
use std::sync::Arc;
use storage::{Batch, StateStore};

/// The size of a chunk: the rows that are applied between two resume points. Smaller in tests.
const CHUNK_BYTES: usize = if cfg!(test) { 1 } else { 16 << 20 };
/// No region has this origin, so all changes count as changes of other regions.
const NO_ORIGIN: Origin = Origin::new(RegionId::new(u16::MAX), u16::MAX);
const REPLACED_MESSAGE: &str =
    "the file was replaced since the restore began: empty the data folder, and restore again";

/// The stored progress. `link_index` is an index into the chain's links; earlier links are applied and verified.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
struct ResumePoint {
    link_index: usize,
    /// The number of its chunks that were applied.
    chunks: u64,
    /// The hash of these chunks and of the next, which may be partly applied. Anybody can encrypt a segment, and only
    /// its end shows whether it is the signed one, so the next attempt must find the same rows.
    hash: Option<[u8; 32]>,
}

/// Applies the rows of a segment in chunks, and skips those that an earlier attempt has applied.
struct SegmentLoader<'a> {
    rebuilder: &'a mut GroupRebuilder,
    /// Whether the segment has a full state instead of an increment.
    is_full_state: bool,
    /// The progress of an earlier attempt. Its hash is cleared once it has been compared.
    resume: ResumePoint,
    cut: Option<&'a GroupCut>,
    chunk_count: u64,
    hasher: blake3::Hasher,
    chunk: Batch,
}

impl<'a> SegmentLoader<'a> {
    fn new(
        rebuilder: &'a mut GroupRebuilder,
        is_full_state: bool,
        resume: ResumePoint,
        cut: Option<&'a GroupCut>,
    ) -> Self {
        Self {
            rebuilder,
            is_full_state,
            resume,
            cut,
            chunk_count: 0,
            hasher: blake3::Hasher::new(),
            chunk: Batch::default(),
        }
    }

    fn push(&mut self, batch: &Batch) -> io::Result<()> {
        let earlier = self.cut.map(|cut| cut.filter(batch)).transpose()?;
        self.chunk.append(earlier.as_ref().unwrap_or(batch).as_bytes())?;
        if self.chunk.as_bytes().len() >= CHUNK_BYTES { self.apply_chunk() } else { Ok(()) }
    }

    fn apply_chunk(&mut self) -> io::Result<()> {
        let chunk = std::mem::take(&mut self.chunk);
        let chunks = self.chunk_count;
        let hash = Some(self.hasher.update(chunk.as_bytes()).finalize().into());
        self.chunk_count += 1;
        // Applied by an earlier attempt, so only hashed. The first chunk after those must match that attempt's hash.
        if chunks < self.resume.chunks {
            return Ok(());
        }
        if self.resume.hash.take().is_some_and(|before| Some(before) != hash) {
            return Err(io::Error::other(REPLACED_MESSAGE));
        }
        // The resume point is stored before the chunk, so that a crash in the middle of the chunk resumes here.
        self.rebuilder.checkpoint(&encode(&ResumePoint { chunks, hash, ..self.resume }))?;
        chunk.writes().try_for_each(|row| {
            if self.is_full_state {
                self.rebuilder.put_full_backup_row(row)
            } else {
                self.rebuilder.put_increment_row(row)
            }
        })
    }

    /// Applies the rest, after the file was found to be the signed one.
    fn finish(mut self) -> io::Result<()> {
        self.apply_chunk()?;
        if self.resume.hash.is_some() {
            return Err(io::Error::other(REPLACED_MESSAGE));
        }
        self.rebuilder.checkpoint(&encode(&ResumePoint { chunks: self.chunk_count, ..self.resume }))
    }
}

impl RestoreSource {
    /// Rebuilds a data group's state in a store that is empty, or has an interrupted attempt with the same backups.
    /// With `only_tenant`, other tenants may lack changes that a wrong clock has stamped.
    pub(super) fn restore_group(
        &self,
        (chain, restored_control): (&Chain, &RestoredControl),
        (group, only_tenant): (GroupId, Option<TenantId>),
        state_store: Arc<dyn StateStore>,
        progress: ProgressFn<'_>,
    ) -> anyhow::Result<GroupRebuilder> {
        let cluster = &restored_control.cluster;
        let name = part_name(group);
        let region = cluster.regions.iter().find(|region| region.name == self.catalog.region);
        let local_origin =
            Origin::new(region.context("the backup describes another cluster")?.id, chain.last.incarnation);
        let cut = self.compute_cut(chain, &name, local_origin, only_tenant)?;
        let log_writer = AuditLogWriter::new(Arc::clone(cluster), self.catalog.region.as_str(), group);
        let mut rebuilder = GroupRebuilder::new(group, NO_ORIGIN, cluster.partitions, state_store, log_writer)?;
        rebuilder.departed_tenants.clone_from(&restored_control.departed_tenants);
        let mut resume_point: ResumePoint =
            rebuilder.last_checkpoint()?.as_deref().map(decode).transpose()?.unwrap_or_default();
        // The backups before a group was added have no part for it.
        resume_point.link_index = resume_point.link_index.max(
            chain
                .links
                .iter()
                .take_while(|link| group.get() >= cluster.groups && !link.steps.contains_key(&name))
                .count(),
        );
        let applied =
            chain.links.iter().take(resume_point.link_index).filter_map(|link| link.steps.get(&name)?.segment.as_ref());
        progress(applied.map(|segment| segment.size_bytes).sum());
        self.for_each_step(chain, (&name, resume_point.link_index), |index, step, file| {
            assert_eq!(index, resume_point.link_index, "the resume point belongs to the link being applied");
            // Apply this link's changes of how long tables keep earlier versions, for the tenants of this group.
            let history = restored_control
                .history_changes
                .get(&index)
                .filter(|_| !self.defect.has(defects::VERSIONS_NOT_RESTORED));
            for ((tenant, table), days) in history.into_iter().flatten() {
                let is_here = restored_control
                    .control
                    .tenants
                    .get(tenant)
                    .is_some_and(|owner| owner.allows_region(local_origin.region));
                if is_here && chain.group_of(cluster.partition(*tenant), cluster.groups) == group {
                    rebuilder.set_history_days(*tenant, *table, *days)?;
                }
            }
            // A backup can have changes from shortly after its time, but none from after that of the next one. So
            // only the last two links can have changes that must be cut off.
            let cut = cut.as_ref().filter(|_| index > 0 && index + 2 >= chain.links.len());
            let bridged = chain.bridged_backups.iter().find(|manifest| manifest.number == chain.links[index].number);
            if file.is_some() || bridged.is_some() {
                // The cut has chosen the changes, whatever their stamps.
                rebuilder.start_increment(local_origin, cut.map(|_| Hlc::from_bits(u64::MAX)));
                let mut loader = SegmentLoader::new(&mut rebuilder, index == 0, resume_point, cut);
                if let Some(link) = bridged {
                    self.load_bridged_link(chain, link, (group, cluster.groups), progress, &mut loader)?;
                } else if let Some(file) = file {
                    self.read_segment(file, progress, |batch| loader.push(batch))?;
                }
                loader.finish()?;
            }
            // A link that is cut off cannot match its manifest, whose hashes include the later changes.
            if cut.is_none() && to_manifest_summary(rebuilder.summary()?).digest() != step.summary_digest {
                return Err(invalid_data(format!(
                    "group {}: the restored state differs from the one that was backed up",
                    group.name()
                )));
            }
            if let Some(at_ms) = self.at_ms.filter(|_| index == 0) {
                chain.ensure_no_later_stamp(at_ms, rebuilder.machine().hlc().wall_ms()).map_err(io::Error::other)?;
            }
            resume_point = ResumePoint { link_index: index + 1, ..ResumePoint::default() };
            // A link without rows needs no stored resume point: repeating it changes nothing.
            if step.segment.is_some() || bridged.is_some() {
                rebuilder.checkpoint(&encode(&resume_point))
            } else {
                Ok(())
            }
        })?;
        Ok(rebuilder)
    }

    /// Reads a group's share of a link in which its partitions may be in other parts.
    fn load_bridged_link(
        &self,
        chain: &Chain,
        link: &Manifest,
        (group, groups): (GroupId, u16),
        progress: ProgressFn<'_>,
        loader: &mut SegmentLoader<'_>,
    ) -> io::Result<()> {
        let group_of = |partition| chain.group_of(partition, groups);
        for (name, part) in &link.parts {
            let is_own_part = *name == part_name(group);
            let is_needed = is_own_part
                || part
                    .summary
                    .partitions
                    .keys()
                    .any(|partition_id| group_of(model::PartitionId::new(*partition_id)) == group);
            if let Some(segment) = part.increment.as_ref().filter(|_| is_needed) {
                let share = |batch: &Batch| {
                    loader.push(&machine::backups::across_moves::rows_for_group(batch, group, is_own_part, group_of)?)
                };
                self.read_segment(self.open_segment(segment), if is_own_part { progress } else { &|_| {} }, share)?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use machine::keys::{CONFLICT, KEYSPACES};
    use model::cluster::Cluster;
    use storage::{Engine as _, MemoryEngine};

    /// Loads a segment with one row for each key, from the last resume point on. Stops early unless it `finishes`.
    fn load_segment(state_store: &Arc<dyn StateStore>, keys: &[u8], finishes: bool) -> io::Result<()> {
        let group = GroupId::new(0);
        let origin = Origin::new(RegionId::new(1), 1);
        let log_writer = AuditLogWriter::new(Arc::new(Cluster::parse(CLUSTER).unwrap()), "eu", group);
        let mut rebuilder = GroupRebuilder::new(group, origin, 4, Arc::clone(state_store), log_writer)?;
        let resume_point =
            rebuilder.last_checkpoint()?.map(|resume_point| decode(&resume_point).unwrap()).unwrap_or_default();
        let mut loader = SegmentLoader::new(&mut rebuilder, true, resume_point, None);
        for key in keys {
            let mut batch = Batch::default();
            batch.put(CONFLICT, [*key], b"");
            loader.push(&batch)?;
        }
        if finishes { loader.finish() } else { Ok(()) }
    }

    const CLUSTER: &str = "name = 'test'\nenvironment = 'development'\npartitions = 4\ngroups = 1\ndetection_shards = 1\n\
        [[regions]]\nid = 1\nname = 'eu'\n[[regions.nodes]]\nid = 1\nname = 'eu-1'\n\
        link = '127.0.0.1:1'\napi = '127.0.0.1:2'\nmetrics = '127.0.0.1:3'";

    #[test]
    fn interrupted_restore_resumes_only_if_backup_data_is_unchanged() {
        for (first, resumes) in
            [("ab", true), ("abc", true), ("x", false), ("ax", false), ("xb", false), ("abcde", false)]
        {
            let state_store = MemoryEngine::new().state_store("data", &KEYSPACES).unwrap();
            load_segment(&state_store, first.as_bytes(), false).unwrap();
            assert_eq!(load_segment(&state_store, b"abc", true).is_ok(), resumes, "after {first}");
            if resumes {
                load_segment(&state_store, b"abc", true).unwrap();
                assert!(b"abc".iter().all(|key| state_store.get(CONFLICT, &[*key]).unwrap().is_some()));
            }
        }
    }
}
