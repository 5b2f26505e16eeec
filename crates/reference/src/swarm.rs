//! The features of one run. Each seed has a few of them, so that rare pairs meet more often than in a run that has all
//! (Groce and others, Swarm Testing, 2012).

use crate::Random;
use std::ops::Range;
use std::time::Duration;

/// A part of the workload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Feature {
    Deletes,
    /// Counters are incremented and set.
    Counters,
    /// Records are large, and shrink again.
    LargeRecords,
    /// Transactions write several records.
    Transactions,
    /// Writes wait for other regions.
    Durability,
    /// Lists, filters and counts.
    Pages,
    /// Versions, conflicts and the audit log are read.
    History,
    /// Changes are followed.
    Feed,
    /// Amounts move between accounts, whose sum is read.
    Bank,
    /// Stock is added and taken.
    Stock,
    /// Seats are sold, each once.
    Seats,
    /// Tables become strong.
    StrongTables,
    /// Fields are added, renamed, retired and retyped.
    FieldChanges,
    /// Indexes are added and dropped.
    Indexes,
    TableCopies,
    /// Tables are dropped and restored.
    TableDrops,
    /// A tenant is deleted and restored.
    TenantDeletion,
    Expiry,
    /// Legal holds are placed and ended.
    LegalHolds,
    Erasures,
    /// Secrets that reach some fields are used and revoked.
    Secrets,
    /// Changes that a region lacks are kept so briefly that it needs snapshots.
    Snapshots,
    /// Regions are backed up, and the cluster is destroyed and restored.
    Backups,
    /// Recordings are uploaded, read, locked and removed.
    Recordings,
    /// Notes have folded, list and word indexes, and are searched, looked up, exported and checked against new rules.
    Queries,
    /// Writes have conditions on values, create or increment, and get generated keys.
    Conditions,
    /// Records expire at the time in one of their fields.
    ExpiryFields,
    /// Changes are followed with a filter and images.
    Images,
    /// Tables are queried in SQL. No seed draws it, because the simulator cannot run the program `holdfast-search`.
    Sql,
    /// Half of those queries go to the port for clients of PostgreSQL.
    PostgresPort,
    /// A further tenant has an agreement, restricted records and strict mode.
    Protections,
}

/// The seeds in which machines are rolled back to snapshots, cloned, or started with a wrong clock.
pub const ROLLBACK_SEEDS: Range<u64> = 800_001..FIRST_PROTECTIONS_SEED;

/// The first seed with [`Feature::Protections`]. The range ends at the first seed with recordings.
pub const FIRST_PROTECTIONS_SEED: u64 = 900_001;
/// The other features that seeds with protections may have. Their effects reach beyond a single tenant.
const FEATURES_WITH_PROTECTIONS: [Feature; 3] = [Feature::Erasures, Feature::Snapshots, Feature::Backups];

/// The first seed with recordings. The seeds before it have no bucket.
pub const FIRST_RECORDINGS_SEED: u64 = 1_000_001;
/// The other features that seeds with recordings may have. The remaining features concern only records, and would take
/// most of the run's time.
const FEATURES_WITH_RECORDINGS: [Feature; 6] = [
    Feature::Durability,
    Feature::TenantDeletion,
    Feature::LegalHolds,
    Feature::Erasures,
    Feature::Snapshots,
    Feature::Backups,
];

/// The first seed for which [`uses_object_store`] is true.
pub const FIRST_OBJECT_STORE_SEED: u64 = 1_500_001;

/// Returns whether a seed archives its events and moves files to an object store. That is the upper half of each range
/// of seeds with recordings.
pub const fn uses_object_store(seed: u64) -> bool {
    matches!(seed, FIRST_OBJECT_STORE_SEED..=2_000_000 | 3_500_001..=4_000_000)
}

/// The first seed with [`Feature::Queries`], at which those with recordings end.
pub const FIRST_QUERIES_SEED: u64 = 2_000_001;
/// The features that only seeds with queries may have.
const FEATURES_WITH_QUERIES: [Feature; 3] = [Feature::Conditions, Feature::ExpiryFields, Feature::Images];

/// The first seed that draws from all features. Each such seed has recordings, backups, and hazards during topology
/// changes.
pub const FIRST_MIXED_SEED: u64 = 3_000_001;
/// The percentage of seeds with backups, which take three times as long.
const BACKUPS_PERCENT: u64 = 20;
/// Every other feature, with the percentage of seeds that have it.
const FEATURES: [(Feature, u64); 22] = [
    (Feature::Deletes, 60),
    (Feature::Counters, 50),
    (Feature::LargeRecords, 30),
    (Feature::Transactions, 50),
    (Feature::Durability, 40),
    (Feature::Pages, 50),
    (Feature::History, 40),
    (Feature::Feed, 40),
    (Feature::Bank, 35),
    (Feature::Stock, 45),
    (Feature::Seats, 40),
    (Feature::StrongTables, 25),
    (Feature::FieldChanges, 35),
    (Feature::Indexes, 35),
    (Feature::TableCopies, 25),
    (Feature::TableDrops, 30),
    (Feature::TenantDeletion, 25),
    (Feature::Expiry, 30),
    (Feature::LegalHolds, 30),
    (Feature::Erasures, 30),
    (Feature::Secrets, 30),
    (Feature::Snapshots, 40),
];

/// A combination of features and faults that random choice produces too rarely.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Focus {
    /// Tables change, are dropped and restored, while one region after another is cut off and loses power.
    Tables,
    /// Large records shrink while one snapshot follows another.
    Snapshots,
    /// A tenant is deleted and restored between backups.
    TenantDeletion,
}

impl Focus {
    /// The first seed with a focus. Three in ten have one from here up to [`ROLLBACK_SEEDS`].
    pub const FIRST_SEED: u64 = 1_001;

    pub fn from_seed(seed: u64) -> Option<Self> {
        let index = (Self::FIRST_SEED..ROLLBACK_SEEDS.start).contains(&seed).then(|| (seed - Self::FIRST_SEED) % 10)?;
        [Self::Tables, Self::Snapshots, Self::TenantDeletion].get(index as usize).copied()
    }

    fn features(self) -> Vec<Feature> {
        match self {
            Self::Tables => vec![Feature::TableDrops, Feature::FieldChanges, Feature::Indexes],
            Self::Snapshots => vec![Feature::Snapshots, Feature::LargeRecords, Feature::Deletes],
            Self::TenantDeletion => vec![Feature::Backups, Feature::TenantDeletion],
        }
    }
}

/// The features and the retention times of a seed.
#[derive(Clone, Debug)]
pub struct SwarmConfig {
    pub seed: u64,
    pub features: Vec<Feature>,
    /// The time for which dropped tables and deleted tenants can be restored.
    pub discard_retention: Duration,
    /// The time after which records expire.
    pub record_lifetime: Duration,
}

impl SwarmConfig {
    /// Chooses the features of a seed.
    pub fn new(seed: u64) -> Self {
        let mut random = Random::new(seed, 0x5a42);
        let mut features: Vec<Feature> =
            FEATURES.into_iter().filter(|(_, percent)| random.chance(*percent)).map(|(feature, _)| feature).collect();
        let discard_retention = random.between(3, 7);
        let record_lifetime = random.between(5, 9);
        features.extend(random.chance(BACKUPS_PERCENT).then_some(Feature::Backups));
        if seed >= FIRST_MIXED_SEED {
            features.retain(|feature| *feature != Feature::Backups);
            features.extend([Feature::Backups, Feature::Recordings]);
            if random.chance(40) {
                features
                    .extend(FEATURES_WITH_QUERIES.into_iter().filter(|_| random.chance(60)).chain([Feature::Queries]));
            }
        } else if seed >= FIRST_QUERIES_SEED {
            features.push(Feature::Queries);
            // The first seed has all of them, because a short run may have no other.
            features
                .extend(FEATURES_WITH_QUERIES.into_iter().filter(|_| random.chance(60) || seed == FIRST_QUERIES_SEED));
        } else if seed >= FIRST_RECORDINGS_SEED {
            features.retain(|feature| FEATURES_WITH_RECORDINGS.contains(feature));
            features.push(Feature::Recordings);
            let adds_erasures = random.chance(30) && !features.contains(&Feature::Erasures);
            features.extend(adds_erasures.then_some(Feature::Erasures));
        } else if seed >= FIRST_PROTECTIONS_SEED {
            features.retain(|feature| FEATURES_WITH_PROTECTIONS.contains(feature));
            features.push(Feature::Protections);
        } else if ROLLBACK_SEEDS.contains(&seed) {
            features.retain(|feature| *feature != Feature::Backups);
            features.extend(random.chance(50).then_some(Feature::Backups));
            features.extend(random.chance(25).then_some(Feature::Recordings));
        }
        let (features, discard_retention) =
            Focus::from_seed(seed).map_or((features, discard_retention), |focus| (focus.features(), 3));
        Self {
            seed,
            features,
            discard_retention: Duration::from_secs(discard_retention),
            record_lifetime: Duration::from_secs(record_lifetime),
        }
    }

    #[must_use]
    pub fn with(self, feature: Feature) -> Self {
        let mut swarm = self.without(feature);
        swarm.features.push(feature);
        swarm
    }

    #[must_use]
    pub fn without(mut self, feature: Feature) -> Self {
        self.features.retain(|other| *other != feature);
        self
    }

    /// Leaves out the features that the model cannot check while the topology changes.
    #[must_use]
    pub fn for_topology_changes(self) -> Self {
        // A deleted tenant cannot move, and secrets and protections are checked by the node that a request is sent to.
        let swarm = self.without(Feature::TenantDeletion).without(Feature::Secrets).without(Feature::Protections);
        // A bucket with remote copies takes no uploads once its tenant has one region.
        if swarm.has(Feature::Recordings) { swarm.without(Feature::Durability) } else { swarm }
    }

    /// Returns the factor for the pauses of clients. A mixed seed lasts several times as long as the others.
    pub const fn pause_factor(&self) -> u32 {
        if self.seed >= FIRST_MIXED_SEED { 5 } else { 1 }
    }

    pub fn has(&self, feature: Feature) -> bool {
        self.features.contains(&feature)
    }
}
