//! The business impact analysis: the assets, their flows and threats, the cost of their loss, the time in which they
//! must be back, and the measures that follow.
//!
//! A [`Bia`] can only be created by [`Bia::parse`], so it is always consistent; [`lint()`] also demands that it is
//! complete. [`diff()`] compares it with a cluster, and [`firewall_rules`] turns its flows into rules. The terms are
//! those of ISO 22301 and ISO/TS 22317. [`recovery`] measures a drill against the targets.

mod analysis;
mod diff;
mod entries;
mod error;
mod firewall;
mod lint;
mod parse;
pub mod recovery;
mod references;
mod terms;
#[cfg(test)]
mod tests;

pub use analysis::{Asset, Bia};
pub use diff::{ClusterInventory, Difference, DifferenceSubject, Listener, diff};
pub use entries::{
    AssetCoverage, BiaScope, Cidr, DerivedMeasure, EntryStatus, Flow, FlowKind, Port, Protocol, SpannedName, Threat,
    ThreatSource, ThreatType, Zone,
};
pub use error::{ASSETS_MAX, BiaError, BiaViolation, TEXT_SIZE_BYTES_MAX};
pub use firewall::{CLOSED_PORT, firewall_rules, open_ports};
pub use lint::lint;
pub use terms::{ContinuityClass, Disruption, Impact, Impacts, MinimumService, RecoveryTarget, SecurityProperty};
