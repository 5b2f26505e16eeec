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

use crate::world::SimWorld;
use evidence::{RunEvidence, Violations};

/// Runs the checks that need no history. `may_be_erased` selects the audit entries whose values may be gone.
pub fn stored_state_violations(world: &SimWorld, may_be_erased: &dyn Fn(&::audit::AuditEvent) -> bool) -> Violations {
    let mut violations = Violations::new();
    state::replicas_are_equal(world, &mut violations);
    state::tenants_are_isolated(world, &mut violations);
    state::all_row_kinds_are_known(world, &mut violations);
    indexes::indexes_match_records(world, &mut violations);
    audit::audit_logs_are_valid(world, may_be_erased, &mut violations);
    violations
}

impl RunEvidence {
    /// Runs all checks on a cluster at rest.
    pub fn check(&self, world: &SimWorld) -> Violations {
        let mut violations = stored_state_violations(world, &|_| false);
        state::regions_are_equal(self, &mut violations);
        state::change_logs_are_valid(self, &mut violations);
        records::writes_survive(self, &mut violations);
        records::winners_are_right(self, &mut violations);
        audit::everything_is_recorded_once(self, &mut violations);
        events::each_event_counts_once(self, &mut violations);
        violations
            .extend(self.regions.first().and_then(|region| events::find_delivery_violation(&region.node, &world.sink)));
        events::each_alert_is_in_one_incident(self, &mut violations);
        violations
    }
}
