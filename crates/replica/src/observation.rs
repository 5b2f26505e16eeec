//! Observations: what a node or a probe has last found about one check. The state of the measures is made from them.
//!
//! They are records of the platform, which replicate to all regions. None is stored before the probes are set up, so
//! that a cluster which does not use them writes nothing.

use crate::audit_log::record::platform_draft;
use crate::node::Node;
use api::ApiResult;
use machine::command::WriteCondition;
use machine::control::platform::OBSERVATIONS;
use machine::draft::AuditDraft;
use model::TenantId;
use model::duration::HOUR_MS;
use model::register::kind;
use serde::{Deserialize, Serialize};

/// The age from which an unchanged observation is stored again.
pub const REFRESH_INTERVAL_MS: u64 = HOUR_MS;
/// The observations that only compare a configuration with the platform's recipients.
const RECIPIENT_CHECKS: [&str; 2] = ["sinks", "backup-recipient"];
const DETAIL_CHARACTERS_MAX: usize = 1_000;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Observation {
    /// The name of the check, without a slash, such as `listeners` or `probe.other-tenant`.
    pub name: String,
    /// The node, region or site that it is about.
    pub subject: String,
    pub is_passed: bool,
    /// The finding, in words. It has no tenant's values.
    pub detail: String,
    /// The time, in Unix milliseconds.
    pub at_ms: u64,
}

impl Node {
    /// Returns whether the probes are set up, and so observations are stored.
    pub fn has_probes(&self) -> bool {
        self.control().probe_tenant.is_some()
    }

    /// Stores a finding: `Ok` with what holds, or `Err` with what does not. Call it as often as you like: one that
    /// repeats the stored finding is written only after [`REFRESH_INTERVAL_MS`].
    pub async fn store_observation(&self, name: &str, subject: &str, finding: Result<String, String>) -> ApiResult<()> {
        let key = format!("{name}/{subject}");
        let at_ms = self.world.clock.wall_ms();
        let is_passed = finding.is_ok();
        let (Ok(detail) | Err(detail)) = finding;
        let detail: String = detail.chars().take(DETAIL_CHARACTERS_MAX).collect();
        let is_unchanged = self.json_record::<Observation>(OBSERVATIONS, &key)?.is_some_and(|(_, stored)| {
            (stored.is_passed, &stored.detail) == (is_passed, &detail)
                && at_ms < stored.at_ms.saturating_add(REFRESH_INTERVAL_MS)
                && !self.is_superseded(&stored)
        });
        if is_unchanged || !self.has_probes() {
            return Ok(());
        }
        let draft = AuditDraft {
            user: None,
            ..platform_draft(self, audit::Action::ControlObserve, format!("observations/{key}"))
        };
        let observation = Observation { name: name.into(), subject: subject.into(), is_passed, detail, at_ms };
        self.store_json(OBSERVATIONS, key, WriteCondition::Always, &observation, draft).await
    }

    /// Returns whether a failure is older than a change of the registers that may have fixed it.
    pub fn is_superseded(&self, observation: &Observation) -> bool {
        if observation.is_passed || !RECIPIENT_CHECKS.contains(&observation.name.as_str()) {
            return false;
        }
        let control = self.control();
        let register = control.register(TenantId::PLATFORM);
        register.open_entries(kind::RECIPIENT).chain(register.open_entries("nda")).any(|entry| {
            let mut times = entry.evidence.iter().map(|evidence| evidence.arrived_ms).chain([entry.changed_ms]);
            times.any(|at_ms| at_ms > observation.at_ms)
        })
    }

    /// Returns the latest observation of a check, unless it cannot be read.
    pub fn observation(&self, name: &str, subject: &str) -> Option<Observation> {
        Some(self.json_record(OBSERVATIONS, &format!("{name}/{subject}")).ok()??.1)
    }

    /// Returns the latest observation of each check and subject.
    pub fn observations(&self) -> ApiResult<Vec<Observation>> {
        Ok(self.json_records(OBSERVATIONS, "")?.into_iter().map(|(_, _, observation)| observation).collect())
    }
}
