//! An analysis and its assets.

use super::entries::{AssetCoverage, BiaScope, DerivedMeasure, EntryStatus, Flow, Threat, Zone};
use super::terms::{ContinuityClass, Disruption, Impacts, MinimumService, RecoveryTarget};
use model::Tenant;
use serde::Serialize;
use std::collections::BTreeMap;

/// An asset that the business needs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Asset {
    /// The unique name, in lower case.
    pub name: String,
    pub description: String,
    /// The role that is responsible for the asset.
    pub owner: String,
    pub status: EntryStatus,
    pub covers: AssetCoverage,
    pub class: ContinuityClass,
    pub impacts: Impacts,
    /// Maximum tolerable period of disruption, in milliseconds.
    pub mtpd_ms: u64,
    /// The least service during a disruption.
    pub mbco: MinimumService,
    /// The assets that this one needs, each at least as urgent.
    pub depends_on: Vec<String>,
    /// The asset's own targets, which are stricter than those of its class.
    pub(super) targets: BTreeMap<Disruption, RecoveryTarget>,
    /// The byte offset of its name in the file.
    #[serde(skip)]
    pub(super) offset: usize,
}

impl Asset {
    fn covers_table_of(&self, tenant: &Tenant) -> bool {
        let is_match = |pattern: &str, name: &str| pattern == "*" || pattern == name;
        self.covers.tables.iter().filter_map(|pattern| pattern.get_ref().split_once('/')).any(|(owner, table)| {
            is_match(owner, &tenant.name) && tenant.tables.iter().any(|candidate| is_match(table, &candidate.name))
        })
    }
}

/// A consistent business impact analysis. An analysis in the format of an earlier release has only classes and assets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Bia {
    #[serde(skip)]
    pub(super) sha256: String,
    pub(super) class_names: [String; ContinuityClass::COUNT],
    #[serde(skip)]
    pub(super) targets: BTreeMap<(ContinuityClass, Disruption), RecoveryTarget>,
    pub(super) scope: BiaScope,
    pub(super) assets: Vec<Asset>,
    pub(super) zones: Vec<Zone>,
    pub(super) flows: Vec<Flow>,
    pub(super) threats: Vec<Threat>,
    pub(super) measures: Vec<DerivedMeasure>,
}

impl Bia {
    /// Returns the SHA-256 of the file, in hexadecimal.
    pub fn sha256(&self) -> &str {
        &self.sha256
    }

    pub fn target(&self, class: ContinuityClass, disruption: Disruption) -> RecoveryTarget {
        self.targets[&(class, disruption)]
    }

    /// Returns the target of an asset for a disruption: the asset's own target, or else the target of its class.
    pub fn asset_target(&self, asset: &Asset, disruption: Disruption) -> RecoveryTarget {
        asset.targets.get(&disruption).copied().unwrap_or_else(|| self.target(asset.class, disruption))
    }

    /// Returns the strictest recovery point of these tenants' classes, in milliseconds; `None` without tenants.
    pub fn class_rpo_ms(&self, tenants: &[&Tenant], disruption: Disruption) -> Option<u64> {
        let is_used = |class: &ContinuityClass| tenants.iter().any(|tenant| tenant.continuity_class == class.number());
        ContinuityClass::ALL.into_iter().filter(is_used).map(|class| self.target(class, disruption).rpo_ms).min()
    }

    /// Like [`Self::class_rpo_ms`], and also counts the existing assets that cover a table of these tenants.
    pub fn strictest_rpo_ms(&self, tenants: &[&Tenant], disruption: Disruption) -> Option<u64> {
        let mut strictest_ms = self.class_rpo_ms(tenants, disruption)?;
        for asset in self.assets.iter().filter(|asset| asset.status == EntryStatus::Existing) {
            let rpo_ms = self.asset_target(asset, disruption).rpo_ms;
            if rpo_ms < strictest_ms && tenants.iter().any(|tenant| asset.covers_table_of(tenant)) {
                strictest_ms = rpo_ms;
            }
        }
        Some(strictest_ms)
    }

    /// Returns two RPOs in milliseconds for each class: the RPO for logical corruption, which sets the backup schedule,
    /// and the RPO for a destroyed region, which sets the replication target.
    pub fn recovery_points(&self) -> [[u64; 2]; ContinuityClass::COUNT] {
        let disruptions = [Disruption::LogicalCorruption, Disruption::RegionDestroyed];
        ContinuityClass::ALL.map(|class| disruptions.map(|disruption| self.target(class, disruption).rpo_ms))
    }

    pub fn class_name(&self, class: ContinuityClass) -> &str {
        &self.class_names[usize::from(class.number())]
    }

    pub fn scope(&self) -> &BiaScope {
        &self.scope
    }

    /// Returns all assets, in the order of the file.
    pub fn assets(&self) -> &[Asset] {
        &self.assets
    }

    pub fn asset(&self, name: &str) -> Option<&Asset> {
        self.assets.iter().find(|asset| asset.name == name)
    }

    pub fn zones(&self) -> &[Zone] {
        &self.zones
    }

    pub fn flows(&self) -> &[Flow] {
        &self.flows
    }

    pub fn threats(&self) -> &[Threat] {
        &self.threats
    }

    pub fn measures(&self) -> &[DerivedMeasure] {
        &self.measures
    }
}
