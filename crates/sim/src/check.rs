//! The checks that no client can make, because they read every replica directly. Each has caught a planted bug.
//!
//! The text of a violation starts with the name of its check and a colon.

pub mod archive;
pub mod audit;
pub mod events;
pub mod evidence;
pub mod groups;
pub mod indexes;
pub mod layout;
pub mod recordings;
pub mod records;
pub mod residency;
pub mod state;
pub mod status;

use crate::world::World;
use evidence::{Evidence, Findings};

/// Runs the checks that need no history. `may_be_erased` selects the audit entries whose values may be gone.
pub fn stored(world: &World, may_be_erased: &dyn Fn(&::audit::AuditEvent) -> bool) -> Findings {
    let mut findings = Findings::new();
    state::replicas_are_equal(world, &mut findings);
    state::tenants_are_apart(world, &mut findings);
    state::all_kinds_are_decided(world, &mut findings);
    indexes::they_hold_what_records_hold(world, &mut findings);
    audit::logs_verify(world, may_be_erased, &mut findings);
    findings
}

impl Evidence {
    /// Runs all checks on a cluster at rest.
    pub fn check(&self, world: &World) -> Findings {
        let mut findings = stored(world, &|_| false);
        state::regions_are_equal(self, &mut findings);
        state::logs_are_sound(self, &mut findings);
        records::writes_survive(self, &mut findings);
        records::winners_are_right(self, &mut findings);
        audit::everything_is_recorded_once(self, &mut findings);
        events::each_event_counts_once(self, &mut findings);
        findings.extend(self.regions.first().and_then(|region| events::undelivered(&region.node, &world.outside)));
        events::each_alert_is_filed_once(self, &mut findings);
        findings
    }
}
