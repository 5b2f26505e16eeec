//! Sweeps the records of a group in a cycle: finds the expired ones, and removes what is left of
//! deleted ones once no region can need it.

use super::expiry::Expiry;
use super::round::{RetentionError, cutoff_at, purge};
use super::scan::{Rows, WORK, is_end, record, rows};
use super::versions;
use machine::control::erasure::Subject;
use machine::control::retention::Kept;
use machine::forget::{ForgetCommand, is_forgettable};
use machine::{Defect, keys};
use model::{PartitionId, TableId, TenantId, VersionVector};
use replica::{DataGroup, Node};
use std::collections::BTreeMap;
use std::io;
use tokio::time::Instant;

type Vectors = BTreeMap<PartitionId, VersionVector>;

/// The progress of the leader of a group.
#[derive(Default)]
pub(super) struct Sweep {
    /// The last looked-at result of a request.
    pub(super) request: Vec<u8>,
    record: Vec<u8>,
    pub(super) versions: versions::Pass,
    pub(super) ages: crate::retention::changes::Ages,
    /// The changes that all regions have. Everything that a region wrote before it had them has arrived here.
    stable: Vectors,
    /// The changes that all other regions have, and those that any of them had then.
    coming: Option<(Vectors, Vectors)>,
}

pub(super) async fn sweep(node: &Node, data: &DataGroup, sweep: &mut Sweep, now_ms: u64) -> Result<(), RetentionError> {
    sweep.look_at_regions(node, data);
    let (until, mut expiry) = (Instant::now() + WORK, Expiry::new(node, data, now_ms));
    loop {
        let rows = rows(data, keys::DATA, (&sweep.record, None))?;
        sweep.record = rows.last().filter(|_| !is_end(&rows)).map(|(key, _)| key.clone()).unwrap_or_default();
        let (deletions, expired) = sweep.find(node, &expiry, &rows, now_ms)?;
        for command in deletions {
            purge(node, data, command).await?;
        }
        for ((tenant, table), keys) in expired {
            expiry.delete(tenant, table, &keys).await?;
        }
        if is_end(&rows) || Instant::now() >= until {
            return Ok(());
        }
        tokio::task::yield_now().await;
    }
}

type Keys = BTreeMap<(TenantId, TableId), Vec<String>>;

impl Sweep {
    /// Finds out which deletions no region needs any more: each has them, and all writes that were made without knowing
    /// of them are here. The latter is known one round later.
    fn look_at_regions(&mut self, node: &Node, data: &DataGroup) {
        let (here, progress) = (Vectors::clone(&data.machine.vectors()), data.machine.progress());
        if data.machine.has(Defect::DeletionForgotten) {
            self.stable = here;
            return;
        }
        if let Some((everywhere, anywhere)) = &self.coming {
            let is_here = |(partition, seen): (&PartitionId, &VersionVector)| {
                here.get(partition).is_some_and(|here| here.covers(seen))
            };
            if !anywhere.iter().all(is_here) {
                return;
            }
            self.stable.clone_from(everywhere);
        }
        let (mut everywhere, mut anywhere) = (here, Vectors::new());
        for region in node.cluster.regions.iter().filter(|region| region.id != node.region.id) {
            let known = progress.get(&region.id).cloned().unwrap_or_default();
            for (partition, all) in &mut everywhere {
                *all = all.meet(known.get(partition).unwrap_or(&VersionVector::new()));
            }
            for (partition, seen) in known {
                anywhere.entry(partition).or_default().join(&seen);
            }
        }
        self.coming = Some((everywhere, anywhere));
    }

    /// Returns the commands that remove what is left of deleted records, and the records that may be over.
    fn find(
        &self,
        node: &Node,
        expiry: &Expiry<'_>,
        rows: &Rows,
        now_ms: u64,
    ) -> io::Result<(Vec<ForgetCommand>, Keys)> {
        let (control, before, nothing) =
            (node.control(), cutoff_at(node, Kept::Deletions, now_ms), VersionVector::new());
        let open: Vec<_> = control.erasures.values().filter(|erasure| erasure.ended_ms.is_none()).collect();
        // The deletion of an erased record has the stamp of its last change. Earlier ones may still be on their way.
        let is_erased = |tenant, table, key: &str| {
            open.iter().filter(|erasure| erasure.tenant == tenant).any(|erasure| match &erasure.subject {
                Subject::Records(records) => records.get(&table).is_some_and(|keys| keys.contains(key)),
                Subject::Tenant => false,
            })
        };
        let (mut deletions, mut expired) = (BTreeMap::<PartitionId, Vec<Vec<u8>>>::new(), Keys::new());
        for (row, value) in rows {
            let ((tenant, table, key), record) = (keys::parse_record(row), record(value)?);
            let partition = node.cluster.partition(tenant);
            let stable = self.stable.get(&partition).unwrap_or(&nothing);
            if is_forgettable(&record, stable, before) && !is_erased(tenant, table, key) {
                deletions.entry(partition).or_default().push(row.clone());
            } else if record.exists()
                && expiry.before(tenant, table).is_some_and(|cutoff| record.version().hlc < cutoff)
            {
                expired.entry((tenant, table)).or_default().push(key.to_owned());
            }
        }
        let deletions = deletions.into_iter().map(|(partition, records)| {
            let stable = self.stable.get(&partition).cloned().unwrap_or_default();
            ForgetCommand::Deletions { partition, stable, before, records }
        });
        Ok((deletions.collect(), expired))
    }
}
