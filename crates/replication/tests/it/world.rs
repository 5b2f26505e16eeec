//! Simulated regions in memory that write and deliver in causal order, as a script says.

use model::{
    FieldId, Hlc, MergeRule, Origin, PartitionId, Record, RegionId, Stamp, TableId, TenantId, Value, VersionVector,
    codec,
};
use proptest::prelude::*;
use replication::join::{Copy, Place};
use replication::{Body, Change, Conflict, Digest, FieldWrite, Header, Merged, Op, OpKind, Writer, observe, stamp};
use std::collections::{BTreeMap, BTreeSet};

pub const PARTITION: PartitionId = PartitionId::new(0);
pub const TENANT: TenantId = TenantId::new(7);
pub const TABLE: TableId = TableId::new(1);
pub const LWW: [FieldId; 2] = [FieldId::new(1), FieldId::new(2)];
const MAX: FieldId = FieldId::new(3);
pub const MIN: FieldId = FieldId::new(4);
const COUNTER: FieldId = FieldId::new(5);

pub fn origin(region: usize) -> Origin {
    Origin::new(RegionId::new(region as u16), 0)
}

/// A step of a script.
#[derive(Clone, Debug)]
pub enum Step {
    /// A region writes while its wall clock shows `wall`.
    Write { at: usize, wall: u64, key: u8, what: Vec<What> },
    /// A region receives the next change of another, if its dependencies are applied.
    Deliver { from: usize, to: usize },
    /// A region receives changes that it already has.
    Again { from: usize, to: usize, pick: usize },
}

/// One part of an operation on a record.
#[derive(Clone, Debug)]
pub enum What {
    Set(usize, i64),
    Max(i64),
    Min(i64),
    Add(i64),
    Delete,
}

pub fn steps(regions: usize) -> impl Strategy<Value = Vec<Step>> {
    let what = prop_oneof![
        4 => (0..LWW.len(), 0i64..100).prop_map(|(field, value)| What::Set(field, value)),
        1 => (0i64..10).prop_map(What::Max),
        1 => (0i64..10).prop_map(What::Min),
        2 => (-5i64..6).prop_map(What::Add),
        2 => Just(What::Delete),
    ];
    let write = (0..regions, 0u64..4, 0u8..2, proptest::collection::vec(what, 1..4))
        .prop_map(|(at, wall, key, what)| Step::Write { at, wall, key, what });
    let pair = move || (0..regions, 0..regions);
    let step = prop_oneof![
        3 => write,
        4 => pair().prop_map(|(from, to)| Step::Deliver { from, to }),
        1 => (pair(), 0usize..64).prop_map(|((from, to), pick)| Step::Again { from, to, pick }),
    ];
    proptest::collection::vec(step, 1..60)
}

/// The join under test: [`replication::join`], or one with an artificial bug.
pub type JoinFn = fn(Place<'_>, Copy<'_>, Copy<'_>, &BTreeSet<(TableId, FieldId)>) -> (Option<Record>, Vec<Conflict>);

/// The merge under test: [`replication::merge`], or one with an artificial bug.
pub type MergeFn = fn(Option<&Record>, Writer<'_>, &Op) -> Merged;

#[derive(Default)]
pub struct Region {
    pub records: BTreeMap<String, Record>,
    pub have: VersionVector,
    pub conflicts: Vec<Conflict>,
    hlc: Hlc,
}

pub struct World {
    pub merge: MergeFn,
    pub regions: Vec<Region>,
    /// All changes of each region, in order.
    pub changes: Vec<Vec<Change>>,
    /// Milliseconds between different clock readings. A large value simulates wrong clocks.
    pub apart_ms: u64,
}

impl Region {
    pub fn is_ready_for(&self, change: &Change) -> bool {
        self.have.get(change.header.origin) + 1 == change.header.sequence && self.have.covers(&change.header.deps)
    }
    pub fn apply(&mut self, merge: MergeFn, change: &Change) {
        for op in &change.body().expect("content is never withheld here").ops {
            let merged = merge(self.records.get(&op.key), change.header.writer(), op);
            self.records.insert(op.key.clone(), merged.record);
            self.conflicts.extend(merged.conflicts);
        }
        self.hlc = stamp::observe(self.hlc, change.header.hlc);
        self.have.raise(change.header.origin, change.header.sequence);
    }
    /// Joins the records of another region, which had at least `seen` when they were read.
    pub fn join(&mut self, other: &Self, seen: &VersionVector, join: JoinFn) {
        let keys: BTreeSet<String> = self.records.keys().chain(other.records.keys()).cloned().collect();
        for key in keys {
            let ours = Copy { record: self.records.get(&key), seen: &self.have };
            let theirs = Copy { record: other.records.get(&key), seen };
            let place = Place { tenant: TENANT, table: TABLE, key: &key };
            let (joined, conflicts) = join(place, ours, theirs, &BTreeSet::from([(TABLE, MIN)]));
            self.conflicts.extend(conflicts);
            match joined {
                Some(record) => drop(self.records.insert(key, record)),
                None => drop(self.records.remove(&key)),
            }
        }
        self.hlc = stamp::observe(self.hlc, other.hlc);
    }
    /// Encodes all records including their metadata.
    pub fn bytes(&self) -> Vec<u8> {
        codec::encode(&self.records)
    }
}

impl World {
    pub fn new(regions: usize, merge: MergeFn) -> Self {
        let all = (0..regions).map(|_| Region::default()).collect();
        Self { merge, regions: all, changes: vec![Vec::new(); regions], apart_ms: 1 }
    }

    pub fn run(&mut self, steps: &[Step]) {
        for step in steps {
            match step {
                Step::Write { at, wall, key, what } => self.write(*at, *wall, *key, what),
                Step::Deliver { from, to } => drop(self.deliver(*from, *to)),
                Step::Again { from, to, pick } => {
                    let known = self.regions[*to].have.get(origin(*from)) as usize;
                    // Redelivery keeps the origin's order: the last few changes arrive again, one after another.
                    for index in known.saturating_sub(pick % 4)..known {
                        self.regions[*to].apply(self.merge, &self.changes[*from][index]);
                    }
                }
            }
        }
    }

    /// Delivers changes until every region has all of them.
    pub fn heal(&mut self) {
        let regions = self.regions.len();
        // Counts instead of stopping at the first delivery, so that every pair gets its turn.
        while (0..regions * regions).filter(|pair| self.deliver(pair / regions, pair % regions)).count() > 0 {}
    }

    fn deliver(&mut self, from: usize, to: usize) -> bool {
        let next = self.regions[to].have.get(origin(from)) as usize;
        let Some(change) = self.changes[from].get(next) else { return false };
        let ready = self.regions[to].is_ready_for(change);
        if ready {
            self.regions[to].apply(self.merge, change);
        }
        ready
    }

    fn write(&mut self, at: usize, wall: u64, key: u8, what: &[What]) {
        let region = &mut self.regions[at];
        let key = format!("k{key}");
        let mut fields = BTreeMap::new();
        for what in what {
            let set = |value: i64, merge| FieldWrite::Set { value: Value::Int(value), merge };
            match what {
                What::Set(field, value) => drop(fields.insert(LWW[*field], set(*value, MergeRule::Lww))),
                What::Max(value) => drop(fields.insert(MAX, set(*value, MergeRule::Max))),
                What::Min(value) => drop(fields.insert(MIN, set(*value, MergeRule::Min))),
                What::Add(by) => drop(fields.insert(COUNTER, FieldWrite::Increment { by: *by })),
                What::Delete => {}
            }
        }
        let op = match what.iter().any(|what| matches!(what, What::Delete)) {
            true => Op::delete(TABLE, key.clone()),
            false => Op::upsert(TABLE, key.clone(), fields.into_iter().collect()),
        };
        let deps = region.have.iter().filter(|(known, _)| *known != origin(at)).collect();
        let seen = region.records.get(&key).map(|record| record.version().hlc).unwrap_or_default();
        let header = Header {
            origin: origin(at),
            sequence: region.have.get(origin(at)) + 1,
            hlc: stamp::after(region.hlc, seen, wall * self.apart_ms),
            deps,
            tenant: TENANT,
            partition: PARTITION,
            schema_version: 1,
        };
        let op = observe(region.records.get(&key), op);
        let previous = self.changes[at].last().map_or(Digest::ZERO, |last| last.chain);
        let change = Change::new(header, Body { request_id: None, trace: None, ops: vec![op] }, previous);
        region.apply(self.merge, &change);
        region.hlc = change.header.hlc;
        self.changes[at].push(change);
    }
}

/// Returns every `lww` write with its change, record key and field.
pub fn lww_writes(changes: &[Vec<Change>]) -> Vec<(&Header, &str, FieldId)> {
    let mut writes = Vec::new();
    for change in changes.iter().flatten() {
        for op in &change.body().expect("content is never withheld here").ops {
            let OpKind::Upsert { fields } = &op.kind else { continue };
            for (field, _) in fields.iter().filter(|(field, _)| LWW.contains(field)) {
                writes.push((&change.header, op.key.as_str(), *field));
            }
        }
    }
    writes
}

/// Returns whether the writer of `later` had seen `earlier`.
pub fn had_seen(later: &Header, earlier: Stamp) -> bool {
    later.writer().had_seen(earlier) && later.stamp() != earlier
}

/// Applies the changes in another causal order, chosen by `draws`, with some repeated.
pub fn replay(world: &World, draws: &[usize], merge: MergeFn) -> Region {
    let regions = world.changes.len();
    let mut region = Region::default();
    let mut draws = draws.iter().copied().cycle();
    loop {
        let next: Vec<usize> = (0..regions)
            .filter(|from| {
                let next = region.have.get(origin(*from)) as usize;
                world.changes[*from].get(next).is_some_and(|change| region.is_ready_for(change))
            })
            .collect();
        if next.is_empty() {
            return region;
        }
        let draw = draws.next().unwrap_or(0);
        let from = next[draw % next.len()];
        let index = region.have.get(origin(from)) as usize;
        region.apply(merge, &world.changes[from][index]);
        if draw % 3 == 0 {
            region.apply(merge, &world.changes[from][index]);
        }
    }
}
