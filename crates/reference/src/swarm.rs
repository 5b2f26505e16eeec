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
    Large,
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
    Strong,
    /// Fields are added, renamed, retired and retyped.
    Fields,
    /// Indexes are added and dropped.
    Indexes,
    Copies,
    /// Tables are dropped and restored.
    Drops,
    /// A tenant is deleted and restored.
    Leavers,
    Expiry,
    /// Legal holds are placed and ended.
    Holds,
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
    DueTimes,
    /// Changes are followed with a filter and images.
    Images,
    /// Tables are queried in SQL. No seed draws it, because the simulator cannot run the program `holdfast-search`.
    Sql,
    /// Half of those queries go to the port for clients of PostgreSQL.
    Port,
    /// A further tenant has an agreement, restricted records and strict mode.
    Protections,
}

/// The seeds in which machines are rolled back to snapshots, cloned, or started with a wrong clock.
pub const PASTS: Range<u64> = 800_001..PROTECTIONS_FROM;

/// The first seed with [`Feature::Protections`]. The range ends at the first seed with recordings.
pub const PROTECTIONS_FROM: u64 = 900_001;
/// The features that those seeds may have too: the ones that reach beyond a tenant.
const BESIDE_PROTECTIONS: [Feature; 3] = [Feature::Erasures, Feature::Snapshots, Feature::Backups];

/// The first seed with recordings. The seeds before it have no bucket.
pub const RECORDINGS_FROM: u64 = 1_000_001;
/// The features that those seeds may have too. The others concern records only, and would take most of their time.
const BESIDE_RECORDINGS: [Feature; 6] =
    [Feature::Durability, Feature::Leavers, Feature::Holds, Feature::Erasures, Feature::Snapshots, Feature::Backups];

/// The first seed for which [`moves_out`] is true.
pub const MOVES_OUT_FROM: u64 = 1_500_001;

/// Returns whether a seed archives its events and moves files to an object store. That is the upper half of each range
/// of seeds with recordings.
pub const fn moves_out(seed: u64) -> bool {
    matches!(seed, MOVES_OUT_FROM..=2_000_000 | 3_500_001..=4_000_000)
}

/// The first seed with [`Feature::Queries`], at which those with recordings end.
pub const QUERIES_FROM: u64 = 2_000_001;
/// The features that only those seeds may have.
const BESIDE_QUERIES: [Feature; 3] = [Feature::Conditions, Feature::DueTimes, Feature::Images];

/// The first seed that draws from all features. Each such seed has recordings, backups, and hazards during topology
/// changes.
pub const MIXED_FROM: u64 = 3_000_001;
/// The percentage of seeds with backups, which take three times as long.
const BACKUPS_PERCENT: u64 = 20;
/// Every other feature, with the percentage of seeds that have it.
const FEATURES: [(Feature, u64); 22] = [
    (Feature::Deletes, 60),
    (Feature::Counters, 50),
    (Feature::Large, 30),
    (Feature::Transactions, 50),
    (Feature::Durability, 40),
    (Feature::Pages, 50),
    (Feature::History, 40),
    (Feature::Feed, 40),
    (Feature::Bank, 35),
    (Feature::Stock, 45),
    (Feature::Seats, 40),
    (Feature::Strong, 25),
    (Feature::Fields, 35),
    (Feature::Indexes, 35),
    (Feature::Copies, 25),
    (Feature::Drops, 30),
    (Feature::Leavers, 25),
    (Feature::Expiry, 30),
    (Feature::Holds, 30),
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
    Leavers,
}

impl Focus {
    /// The first seed with a focus. Three in ten have one from here up to [`PASTS`].
    pub const FROM: u64 = 1_001;

    pub fn of(seed: u64) -> Option<Self> {
        let turn = (Self::FROM..PASTS.start).contains(&seed).then(|| (seed - Self::FROM) % 10)?;
        [Self::Tables, Self::Snapshots, Self::Leavers].get(turn as usize).copied()
    }

    fn features(self) -> Vec<Feature> {
        match self {
            Self::Tables => vec![Feature::Drops, Feature::Fields, Feature::Indexes],
            Self::Snapshots => vec![Feature::Snapshots, Feature::Large, Feature::Deletes],
            Self::Leavers => vec![Feature::Backups, Feature::Leavers],
        }
    }
}

/// The features and the retention times of a seed.
#[derive(Clone, Debug)]
pub struct Swarm {
    pub seed: u64,
    pub features: Vec<Feature>,
    /// The time for which dropped tables and deleted tenants can be restored.
    pub discarded: Duration,
    /// The time after which records expire.
    pub lifetime: Duration,
}

impl Swarm {
    /// Chooses the features of a seed.
    pub fn new(seed: u64) -> Self {
        let mut random = Random::new(seed, 0x5a42);
        let mut features: Vec<Feature> =
            FEATURES.into_iter().filter(|(_, percent)| random.percent(*percent)).map(|(one, _)| one).collect();
        let discarded = random.between(3, 7);
        let lifetime = random.between(5, 9);
        features.extend(random.percent(BACKUPS_PERCENT).then_some(Feature::Backups));
        if seed >= MIXED_FROM {
            features.retain(|feature| *feature != Feature::Backups);
            features.extend([Feature::Backups, Feature::Recordings]);
            if random.percent(40) {
                features.extend(BESIDE_QUERIES.into_iter().filter(|_| random.percent(60)).chain([Feature::Queries]));
            }
        } else if seed >= QUERIES_FROM {
            features.push(Feature::Queries);
            // The first seed has all of them, because a short run may have no other.
            features.extend(BESIDE_QUERIES.into_iter().filter(|_| random.percent(60) || seed == QUERIES_FROM));
        } else if seed >= RECORDINGS_FROM {
            features.retain(|feature| BESIDE_RECORDINGS.contains(feature));
            features.push(Feature::Recordings);
            let erases = random.percent(30) && !features.contains(&Feature::Erasures);
            features.extend(erases.then_some(Feature::Erasures));
        } else if seed >= PROTECTIONS_FROM {
            features.retain(|feature| BESIDE_PROTECTIONS.contains(feature));
            features.push(Feature::Protections);
        } else if PASTS.contains(&seed) {
            features.retain(|feature| *feature != Feature::Backups);
            features.extend(random.percent(50).then_some(Feature::Backups));
            features.extend(random.percent(25).then_some(Feature::Recordings));
        }
        let (features, discarded) = Focus::of(seed).map_or((features, discarded), |focus| (focus.features(), 3));
        Self { seed, features, discarded: Duration::from_secs(discarded), lifetime: Duration::from_secs(lifetime) }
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
    pub fn for_changes(self) -> Self {
        // A deleted tenant cannot move, and secrets and protections are checked by the node that a request is sent to.
        let swarm = self.without(Feature::Leavers).without(Feature::Secrets).without(Feature::Protections);
        // A bucket with remote copies takes no uploads once its tenant has one region.
        if swarm.has(Feature::Recordings) { swarm.without(Feature::Durability) } else { swarm }
    }

    /// Returns the factor for the pauses of clients. A mixed seed lasts several times as long as the others.
    pub const fn slowness(&self) -> u32 {
        if self.seed >= MIXED_FROM { 5 } else { 1 }
    }

    pub fn has(&self, feature: Feature) -> bool {
        self.features.contains(&feature)
    }
}
