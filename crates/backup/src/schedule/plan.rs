//! The interval of a region's backups, which follows from the strictest recovery point objective (RPO) of its tenants.
//!
//! Invariant: the interval is half of that RPO, within fixed bounds, and a timestamp in the future never delays the
//! next backup.

use super::objectives::RecoveryObjectives;
use bia::{ContinuityClass, Disruption};
use model::duration::DAY_MS;
use model::{Tenant, TenantId};
use replica::Node;
use std::time::Duration;

/// The shortest interval. It leaves a second for writing a backup within an RPO of five seconds.
const INTERVAL_MIN: Duration = Duration::from_secs(4);
const INTERVAL_MAX: Duration = Duration::from_secs(3_600);

/// The schedule of a region's backups.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupPlan {
    /// The interval between two backups while there is something new.
    pub interval: Duration,
    /// Each continuity class, with its RPO and the number of its tenants in this region.
    pub classes: Vec<(ContinuityClass, Duration, usize)>,
}

impl BackupPlan {
    /// Derives the schedule from the tenants that this region may hold.
    pub fn for_region(node: &Node, objectives: &RecoveryObjectives) -> Self {
        let control = node.control();
        let local_tenants = control
            .tenants
            .values()
            .filter(|tenant| tenant.id != TenantId::PLATFORM && tenant.allows_region(node.region.id));
        Self::for_tenants(objectives, &local_tenants.map(|tenant| &**tenant).collect::<Vec<_>>())
    }

    fn for_tenants(objectives: &RecoveryObjectives, tenants: &[&Tenant]) -> Self {
        let rpo = |class| Duration::from_millis(objectives.class_rpo_ms(class, Disruption::LogicalCorruption));
        let count =
            |class: ContinuityClass| tenants.iter().filter(|tenant| tenant.continuity_class == class.number()).count();
        let classes = ContinuityClass::ALL.map(|class| (class, rpo(class), count(class))).into();
        let strictest = objectives.rpo_ms(tenants, Disruption::LogicalCorruption).map(Duration::from_millis);
        // A change just after a backup waits for a whole interval, and the next backup takes some time too.
        let interval = strictest.map_or(INTERVAL_MAX, |rpo| rpo / 2).clamp(INTERVAL_MIN, INTERVAL_MAX);
        Self { interval, classes }
    }
}

/// Returns the time from which the interval to the next backup counts: the last backup's time, or else this node's
/// time at that backup. Times in the future come from a wrong clock and are ignored, so that they delay nothing.
pub(super) fn interval_start_ms(backup_ms: u64, local_ms: u64, now_ms: u64) -> u64 {
    [backup_ms, local_ms].into_iter().find(|time_ms| *time_ms <= now_ms).unwrap_or(0)
}

/// Returns the earliest point in time whose backups must be there. Expiry may keep earlier ones.
pub(super) fn retention_start_ms(last_ms: u64, now_ms: u64, days: impl Into<u64>) -> u64 {
    now_ms.min(last_ms + DAY_MS).saturating_sub(days.into() * DAY_MS)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cipher::Identities;
    use crate::schedule::destination::{BUILT_IN_BIA, Destination};
    use bia::Bia;
    use model::cluster::Environment;
    use std::sync::Arc;
    use store::records::recovery_point::AppliedAnalysis;

    #[test]
    fn clock_jump_does_not_disrupt_backup_schedule_or_retention() {
        let today = 100 * DAY_MS;
        let wrong = 900 * DAY_MS;
        assert_eq!(
            [today, wrong].map(|now_ms| retention_start_ms(today - 5, now_ms, 35_u8)),
            [65 * DAY_MS, 66 * DAY_MS - 5]
        );
        assert_eq!(interval_start_ms(today - 5, 0, today), today - 5);
        assert_eq!(interval_start_ms(wrong, wrong, today), 0, "one is due at once");
        assert_eq!(interval_start_ms(wrong, today, today + 5), today, "and the next one after the usual time");
    }

    /// Returns the interval in seconds for tenants of these classes.
    fn interval_seconds(objectives: &RecoveryObjectives, classes: &[u8]) -> u64 {
        let tenant = |class: &u8| Tenant {
            id: TenantId::new(1),
            name: "acme".into(),
            allowed_regions: Vec::new(),
            continuity_class: *class,
            tables: Vec::new(),
        };
        let tenants: Vec<Tenant> = classes.iter().map(tenant).collect();
        BackupPlan::for_tenants(objectives, &Vec::from_iter(&tenants)).interval.as_secs()
    }

    #[test]
    fn strictest_tenant_rpo_determines_backup_interval() {
        let built_in = RecoveryObjectives::new(None, None);
        assert_eq!(interval_seconds(&built_in, &[]), 3_600);
        assert_eq!(interval_seconds(&built_in, &[3, 3]), 1_800);
        assert_eq!(interval_seconds(&built_in, &[3, 2, 3]), 150);
        assert_eq!(interval_seconds(&built_in, &[0]), 4, "as often as makes sense");
    }

    #[test]
    fn backup_interval_follows_strictest_configured_rpo() {
        let applied = |rpo: &str, is_binding| {
            let bia = Bia::parse(&BUILT_IN_BIA.replace("rpo = \"1 h\"", &format!("rpo = \"{rpo}\""))).unwrap();
            Some(Arc::new(AppliedAnalysis { bia, is_binding }))
        };
        assert_eq!(interval_seconds(&RecoveryObjectives::new(applied("10 min", true), None), &[3]), 300);
        assert_eq!(interval_seconds(&RecoveryObjectives::new(applied("90 min", true), None), &[3]), 2_700);
        assert_eq!(
            interval_seconds(&RecoveryObjectives::new(applied("90 min", false), None), &[3]),
            1_800,
            "from before the upgrade"
        );

        let file = "../../cluster/bia.toml";
        let key = Identities::generate().1;
        let config = toml::from_str(&format!("to = 'none'\nrecipients = ['{key}']\ncontinuity = '{file}'")).unwrap();
        let destination = Arc::new(Destination::new(&config, "eu", Environment::Development, "data".as_ref()).unwrap());
        assert_eq!(
            interval_seconds(&RecoveryObjectives::new(applied("10 min", true), Some(Arc::clone(&destination))), &[3]),
            300
        );
        assert_eq!(interval_seconds(&RecoveryObjectives::new(applied("90 min", true), Some(destination)), &[3]), 1_800);
    }
}
