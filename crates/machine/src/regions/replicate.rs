//! Applying the changes of other regions, and storing their acknowledgements of this region's changes.
//!
//! Invariant: a change is applied at most once, directly after the previous one of its origin, and after all changes
//! that it depends on.

use crate::command::Outcome;
use crate::compat::replay;
use crate::data::Executor;
use crate::keys;
use model::codec::encode;
use model::{PartitionId, Record, RegionId, VersionVector};
use replication::{Admission, Change, admit, stamp};
use std::collections::BTreeMap;
use std::io;

impl Executor<'_> {
    /// Applies changes in order, up to the first that is refused. The flag says whether its data may be stored here.
    pub(crate) fn apply_replicated(&mut self, changes: Vec<(Change, bool)>) -> io::Result<Outcome> {
        let mut count = 0;
        let mut refused = None;
        for (change, is_allowed) in changes {
            let (change, is_allowed) = self.filter_by_residence(change, is_allowed)?;
            let header = &change.header;
            if header.origin == self.machine.origin || change.validate().is_err() {
                refused = Some(format!("{} {}: not a sound change of another origin", header.origin, header.sequence));
                break;
            }
            if !self.owns_partition(header.partition)
                || header.tenant.partition(self.machine.partitions) != header.partition
            {
                refused = Some(format!("{} {}: not of this group", header.origin, header.sequence));
                break;
            }
            let head = self.position(header.partition, header.origin);
            match admit(&self.state.values.vector(header.partition), head, &change, is_allowed) {
                Admission::Apply => {
                    self.apply_remote_change(&change)?;
                    count += 1;
                    // Repeating this command is safe: applied changes are recognised by their sequence numbers.
                    self.flush_if_large()?;
                }
                Admission::Duplicate => {}
                other => {
                    refused = Some(format!("{} {} of {}: {other:?}", header.origin, header.sequence, header.partition));
                    break;
                }
            }
        }
        Ok(Outcome::Applied { count, refused })
    }

    fn apply_remote_change(&mut self, change: &Change) -> io::Result<()> {
        let header = &change.header;
        self.state.values.scalars.hlc = stamp::observe(self.state.values.scalars.hlc, header.hlc);
        let mut existed = Vec::new();
        if let Some(body) = change.body() {
            for op in &body.ops {
                let old = self.load_record(header.tenant, op.table, &op.key)?;
                existed.push(old.as_ref().is_some_and(Record::exists));
                self.merge_op(header.writer(), op, old.as_ref())?;
            }
        }
        self.append_change(change);
        self.put_replicated_idempotency(change, existed);
        self.machine.observer.on_replicated(self.machine.group, header.origin, header.hlc);
        Ok(())
    }

    pub(crate) fn store_acknowledgement(
        &mut self,
        region: RegionId,
        vectors: &BTreeMap<PartitionId, VersionVector>,
    ) -> io::Result<Outcome> {
        let is_accepted =
            |partition: PartitionId| self.feature_version < replay::SECOND || self.owns_partition(partition);
        let accepted: Vec<_> = vectors.iter().filter(|(partition, _)| is_accepted(**partition)).collect();
        let acknowledged = self.state.values.progress.entry(region).or_default();
        for (partition, vector) in accepted {
            acknowledged.entry(*partition).or_default().join(vector);
        }
        self.view.put(keys::META, keys::progress(region), encode(acknowledged));
        Ok(Outcome::Done)
    }
}
