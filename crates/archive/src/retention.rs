//! Removal from the archive by retention time and by disk limit.
//!
//! Invariant: only whole partitions (one tenant and hour) are removed, and never those under legal hold. The caller
//! gets a list of everything to be removed, so nothing vanishes silently.

use crate::archive::{Archive, FileEntry};
use crate::layout::{Partition, STRAY_DELAY_MS, Span, format_day};
use model::duration::DAY_MS;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

/// Files under legal hold leave this part of the disk free: a fifth.
const FREE_SPACE_DIVISOR: u64 = 5;

/// A legal hold: a span of a tenant's events that must not be removed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hold {
    pub tenant: Arc<str>,
    /// The span of event time.
    pub span: Span,
}

/// The retention rules.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RetentionPolicy {
    /// Days for tenants without a value of their own.
    pub default_days: u32,
    /// Days by tenant.
    pub days_by_tenant: BTreeMap<Arc<str>, u32>,
    /// Erased tenants: only their events under legal hold are retained.
    pub erased: BTreeSet<Arc<str>>,
    pub holds: Vec<Hold>,
    /// The limit of all files in bytes. Beyond it, the oldest days of the tenant with the most data are removed.
    pub size_bytes_max: u64,
    /// Partitions that start before this time belong in object storage, and do not count towards that limit.
    pub offloaded_before_ms: u64,
}

/// The reason for a removal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RemovalReason {
    /// The retention time is over.
    Expired,
    /// The disk limit was reached, before the retention time was over.
    DiskLimit,
}

/// One day of one tenant that is to be removed.
#[derive(Clone, Debug)]
pub struct Removal {
    pub tenant: Arc<str>,
    /// The day as `YYYY-MM-DD`.
    pub day: String,
    pub reason: RemovalReason,
    /// The number of events.
    pub rows: u64,
    pub size_bytes: u64,
    pub files: Vec<Arc<FileEntry>>,
}

impl RetentionPolicy {
    /// Returns whether all events of a tenant must be deleted: it is erased and has no legal hold.
    pub fn is_erased(&self, tenant: &str) -> bool {
        self.erased.contains(tenant) && self.holds.iter().all(|hold| *hold.tenant != *tenant)
    }
    const fn counts_towards_limit(&self, partition: &Partition) -> bool {
        partition.span().from_ms >= self.offloaded_before_ms
    }
    fn is_held(&self, partition: &Partition, files: &[Arc<FileEntry>]) -> bool {
        let hour = partition.span();
        // Strays lie in the hour of their receipt, but may have happened at any time more than `STRAY_DELAY_MS` before it.
        let has_strays = files.iter().any(|file| file.name.stray);
        let strays = Span { from_ms: 0, to_ms: if has_strays { hour.to_ms.saturating_sub(STRAY_DELAY_MS) } else { 0 } };
        let covers = |hold: &Hold| hold.span.overlaps(hour) || hold.span.overlaps(strays);
        self.holds.iter().any(|hold| hold.tenant == partition.tenant && covers(hold))
    }
    fn is_expired(&self, partition: &Partition, now_ms: u64) -> bool {
        let days = self.days_by_tenant.get(&partition.tenant).copied().unwrap_or(self.default_days);
        // A day is removed as a whole, when its end is old enough.
        let day_end_ms = (partition.hour / 24 + 1).saturating_mul(DAY_MS);
        day_end_ms.saturating_add(u64::from(days) * DAY_MS) <= now_ms || self.erased.contains(&partition.tenant)
    }
}

/// The partitions to remove, by day and tenant.
type RemovalPlan = BTreeMap<(u64, Arc<str>), (RemovalReason, Vec<Partition>)>;

/// The disk usage of one tenant, without expired partitions.
#[derive(Default)]
struct TenantUsage {
    size_bytes: u64,
    /// The removable partitions and their bytes, by day.
    days: BTreeMap<u64, (u64, Vec<Partition>)>,
}

/// Determines what to remove, without changing the archive.
fn build_plan(archive: &Archive, policy: &RetentionPolicy, now_ms: u64) -> RemovalPlan {
    let mut removals = RemovalPlan::new();
    let mut usages: BTreeMap<Arc<str>, TenantUsage> = BTreeMap::new();
    for (partition, files) in &archive.state.read().files {
        let partition_bytes: u64 = files.iter().map(|file| file.size_bytes).sum();
        let day = partition.hour / 24;
        let tenant = Arc::clone(&partition.tenant);
        let is_held = policy.is_held(partition, files);
        if policy.is_expired(partition, now_ms) && !is_held {
            removals.entry((day, tenant)).or_insert((RemovalReason::Expired, Vec::new())).1.push(partition.clone());
            continue;
        }
        if !policy.counts_towards_limit(partition) {
            continue;
        }
        let usage = usages.entry(tenant).or_default();
        usage.size_bytes += partition_bytes;
        if !is_held {
            let (bytes, partitions) = usage.days.entry(day).or_default();
            *bytes += partition_bytes;
            partitions.push(partition.clone());
        }
    }
    evict(usages, policy.size_bytes_max, &mut removals);
    removals
}

/// Plans the removal of the oldest day of the largest tenant until the limit holds, so a flood hits its sender first.
fn evict(mut usages: BTreeMap<Arc<str>, TenantUsage>, size_bytes_max: u64, removals: &mut RemovalPlan) {
    let mut size_bytes: u64 = usages.values().map(|usage| usage.size_bytes).sum();
    while size_bytes > size_bytes_max {
        let with_days = usages.iter_mut().filter(|(_, usage)| !usage.days.is_empty());
        let Some((tenant, usage)) = with_days.max_by_key(|(_, usage)| usage.size_bytes) else { return };
        let Some((day, (bytes, partitions))) = usage.days.pop_first() else { return };
        usage.size_bytes -= bytes;
        size_bytes -= bytes;
        removals.insert((day, Arc::clone(tenant)), (RemovalReason::DiskLimit, partitions));
    }
}

impl Archive {
    /// Returns what the policy would remove now. The caller records that before it removes the files.
    pub fn plan_removals(&self, policy: &RetentionPolicy, now_ms: u64) -> Vec<Removal> {
        let plan = build_plan(self, policy, now_ms);
        let state = self.state.read();
        let to_removal = |((day, tenant), (reason, partitions)): ((u64, Arc<str>), (RemovalReason, Vec<Partition>))| {
            let files =
                Vec::from_iter(partitions.iter().filter_map(|partition| state.files.get(partition)).flatten().cloned());
            let rows = files.iter().map(|file| file.name.rows).sum();
            let size_bytes = total_bytes(&files);
            Removal { tenant, day: format_day(day), reason, rows, size_bytes, files }
        };
        plan.into_iter().map(to_removal).collect()
    }

    /// Returns the size of all files, in bytes.
    pub fn size_bytes(&self) -> u64 {
        self.state.read().files.values().map(|files| total_bytes(files)).sum()
    }

    /// Returns the size of the files that count towards a policy's limit.
    pub fn counted_bytes(&self, policy: &RetentionPolicy) -> u64 {
        let state = self.state.read();
        state
            .files
            .iter()
            .filter(|(partition, _)| policy.counts_towards_limit(partition))
            .map(|(_, files)| total_bytes(files))
            .sum()
    }

    /// Returns a policy's limit, raised by the files under legal hold as far as the disk of a folder has room.
    pub fn limit_with_holds(&self, policy: &RetentionPolicy, folder: &Path) -> u64 {
        let Some(disk) = rustix::fs::statvfs(folder).ok().filter(|_| !policy.holds.is_empty()) else {
            return policy.size_bytes_max;
        };
        self.limit_on_disk(policy, disk.f_bavail * disk.f_frsize, disk.f_blocks * disk.f_frsize)
    }

    fn limit_on_disk(&self, policy: &RetentionPolicy, free_bytes: u64, disk_bytes: u64) -> u64 {
        let fitting_bytes = (self.counted_bytes(policy) + free_bytes).saturating_sub(disk_bytes / FREE_SPACE_DIVISOR);
        let state = self.state.read();
        let held = state
            .files
            .iter()
            .filter(|(partition, files)| policy.counts_towards_limit(partition) && policy.is_held(partition, files));
        let held_bytes: u64 = held.map(|(_, files)| total_bytes(files)).sum();
        fitting_bytes.clamp(policy.size_bytes_max, policy.size_bytes_max.saturating_add(held_bytes))
    }

    /// Whether the files exceed the limit and legal holds prevent any further removal.
    pub fn is_blocked_by_holds(&self, policy: &RetentionPolicy, now_ms: u64) -> bool {
        let removable = self.plan_removals(policy, now_ms).into_iter().flat_map(|removal| removal.files);
        let removable: u64 =
            removable.filter(|file| policy.counts_towards_limit(&file.partition)).map(|file| file.size_bytes).sum();
        self.counted_bytes(policy).saturating_sub(removable) > policy.size_bytes_max
    }
}

fn total_bytes(files: &[Arc<FileEntry>]) -> u64 {
    files.iter().map(|file| file.size_bytes).sum()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::row::tests::entry;

    #[test]
    fn legal_holds_raise_archive_size_limit_if_disk_allows() {
        let folder = tempfile::tempdir().unwrap();
        let archive = crate::LocalArchive::open(folder.path()).unwrap();
        for (sequence, tenant) in (0..).zip(["acme", "globex"]) {
            archive.append("events/eu", sequence, Some(entry(tenant, sequence, 1_000, "{}")), 0);
        }
        archive.flush_to_disk().unwrap();
        let all_bytes = archive.size_bytes();
        let unheld_bytes = archive.files()[1].size_bytes;
        let holds = vec![Hold { tenant: "acme".into(), span: Span::ALL }];
        let policy =
            RetentionPolicy { default_days: 1, holds, size_bytes_max: unheld_bytes, ..RetentionPolicy::default() };
        let limits = [500_000, 200_000, 199_999, 0].map(|free| archive.limit_on_disk(&policy, free, 1_000_000));
        assert_eq!(limits, [all_bytes, all_bytes, all_bytes - 1, unheld_bytes]);
        let full = RetentionPolicy { size_bytes_max: 0, ..policy };
        assert!(archive.is_blocked_by_holds(&full, 0) && archive.plan_removals(&full, 0).len() == 1);
        let offloaded = RetentionPolicy { offloaded_before_ms: 1, ..full };
        assert!(!archive.is_blocked_by_holds(&offloaded, 0) && archive.plan_removals(&offloaded, 0).is_empty());
    }
}
