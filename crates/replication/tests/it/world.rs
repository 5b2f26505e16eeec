//! Simulated regions in memory that write and deliver in causal order, as a script says.

use model::{
    FieldId, Hlc, MergeRule, Origin, PartitionId, Record, RegionId, Stamp, TableId, TenantId, Value, VersionVector,
    codec,
};
use proptest::prelude::*;
use replication::join::{RecordCopy, RecordRef};
use replication::{
    Change, ChangeBody, ChangeHeader, Conflict, Digest, FieldWrite, MergeOutcome, Op, OpKind, WriteContext, stamp,
    with_observed_state,
};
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
pub enum ScriptStep {
    /// A region writes while its wall clock shows `wall_time`.
    Write { region: usize, wall_time: u64, key: u8, edits: Vec<RecordEdit> },
    /// A region receives the next change of another, if its dependencies are applied.
    Deliver { from: usize, to: usize },
    /// A region receives changes that it already has.
    Redeliver { from: usize, to: usize, count: usize },
}

/// One part of an operation on a record.
#[derive(Clone, Debug)]
pub enum RecordEdit {
    Set(usize, i64),
    Max(i64),
    Min(i64),
    Add(i64),
    Delete,
}

pub fn any_steps(regions: usize) -> impl Strategy<Value = Vec<ScriptStep>> {
    let edits = prop_oneof![
        4 => (0..LWW.len(), 0i64..100).prop_map(|(field, value)| RecordEdit::Set(field, value)),
        1 => (0i64..10).prop_map(RecordEdit::Max),
        1 => (0i64..10).prop_map(RecordEdit::Min),
        2 => (-5i64..6).prop_map(RecordEdit::Add),
        2 => Just(RecordEdit::Delete),
    ];
    let write = (0..regions, 0u64..4, 0u8..2, proptest::collection::vec(edits, 1..4))
        .prop_map(|(region, wall_time, key, edits)| ScriptStep::Write { region, wall_time, key, edits });
    let pair = move || (0..regions, 0..regions);
    let step = prop_oneof![
        3 => write,
        4 => pair().prop_map(|(from, to)| ScriptStep::Deliver { from, to }),
        1 => (pair(), 0usize..64).prop_map(|((from, to), count)| ScriptStep::Redeliver { from, to, count }),
    ];
    proptest::collection::vec(step, 1..60)
}

/// The join under test: [`replication::join`], or one with an artificial bug.
pub type JoinFn =
    fn(RecordRef<'_>, RecordCopy<'_>, RecordCopy<'_>, &BTreeSet<(TableId, FieldId)>) -> (Option<Record>, Vec<Conflict>);

/// The merge under test: [`replication::merge`], or one with an artificial bug.
pub type MergeFn = fn(Option<&Record>, WriteContext<'_>, &Op) -> MergeOutcome;

#[derive(Default)]
pub struct TestRegion {
    pub records: BTreeMap<String, Record>,
    pub version: VersionVector,
    pub conflicts: Vec<Conflict>,
    hlc: Hlc,
}

pub struct World {
    pub merge: MergeFn,
    pub regions: Vec<TestRegion>,
    /// All changes of each region, in order.
    pub changes: Vec<Vec<Change>>,
    /// Milliseconds between different clock readings. A large value simulates wrong clocks.
    pub clock_step_ms: u64,
}

impl TestRegion {
    pub fn is_ready_for(&self, change: &Change) -> bool {
        self.version.get(change.header.origin) + 1 == change.header.sequence && self.version.covers(&change.header.deps)
    }
    pub fn apply(&mut self, merge: MergeFn, change: &Change) {
        for op in &change.body().expect("content is never withheld here").ops {
            let merged = merge(self.records.get(&op.key), change.header.writer(), op);
            self.records.insert(op.key.clone(), merged.record);
            self.conflicts.extend(merged.conflicts);
        }
        self.hlc = stamp::observe(self.hlc, change.header.hlc);
        self.version.raise(change.header.origin, change.header.sequence);
    }
    /// Joins the records of another region, which had at least `seen` when they were read.
    pub fn join(&mut self, other: &Self, seen: &VersionVector, join: JoinFn) {
        let keys: BTreeSet<String> = self.records.keys().chain(other.records.keys()).cloned().collect();
        for key in keys {
            let ours = RecordCopy { record: self.records.get(&key), seen: &self.version };
            let theirs = RecordCopy { record: other.records.get(&key), seen };
            let record_ref = RecordRef { tenant: TENANT, table: TABLE, key: &key };
            let (joined, conflicts) = join(record_ref, ours, theirs, &BTreeSet::from([(TABLE, MIN)]));
            self.conflicts.extend(conflicts);
            match joined {
                Some(record) => drop(self.records.insert(key, record)),
                None => drop(self.records.remove(&key)),
            }
        }
        self.hlc = stamp::observe(self.hlc, other.hlc);
    }
    /// Encodes all records including their metadata.
    pub fn encode_records(&self) -> Vec<u8> {
        codec::encode(&self.records)
    }
}

impl World {
    pub fn new(regions: usize, merge: MergeFn) -> Self {
        let empty_regions = (0..regions).map(|_| TestRegion::default()).collect();
        Self { merge, regions: empty_regions, changes: vec![Vec::new(); regions], clock_step_ms: 1 }
    }

    pub fn run(&mut self, steps: &[ScriptStep]) {
        for step in steps {
            match step {
                ScriptStep::Write { region, wall_time, key, edits } => self.write(*region, *wall_time, *key, edits),
                ScriptStep::Deliver { from, to } => drop(self.deliver(*from, *to)),
                ScriptStep::Redeliver { from, to, count } => {
                    let applied_count = self.regions[*to].version.get(origin(*from)) as usize;
                    // Redelivery keeps the origin's order: the last few changes arrive again, one after another.
                    for index in applied_count.saturating_sub(count % 4)..applied_count {
                        self.regions[*to].apply(self.merge, &self.changes[*from][index]);
                    }
                }
            }
        }
    }

    /// Delivers changes until every region has all of them.
    pub fn deliver_all(&mut self) {
        let regions = self.regions.len();
        // Counts instead of stopping at the first delivery, so that every pair gets its turn.
        while (0..regions * regions).filter(|pair| self.deliver(pair / regions, pair % regions)).count() > 0 {}
    }

    fn deliver(&mut self, from: usize, to: usize) -> bool {
        let next = self.regions[to].version.get(origin(from)) as usize;
        let Some(change) = self.changes[from].get(next) else { return false };
        let is_ready = self.regions[to].is_ready_for(change);
        if is_ready {
            self.regions[to].apply(self.merge, change);
        }
        is_ready
    }

    fn write(&mut self, region_index: usize, wall_time: u64, key: u8, edit: &[RecordEdit]) {
        let region = &mut self.regions[region_index];
        let key = format!("k{key}");
        let mut fields = BTreeMap::new();
        for edit in edit {
            let set = |value: i64, merge| FieldWrite::Set { value: Value::Int(value), merge };
            match edit {
                RecordEdit::Set(field, value) => drop(fields.insert(LWW[*field], set(*value, MergeRule::Lww))),
                RecordEdit::Max(value) => drop(fields.insert(MAX, set(*value, MergeRule::Max))),
                RecordEdit::Min(value) => drop(fields.insert(MIN, set(*value, MergeRule::Min))),
                RecordEdit::Add(by) => drop(fields.insert(COUNTER, FieldWrite::Increment { by: *by })),
                RecordEdit::Delete => {}
            }
        }
        let op = match edit.iter().any(|edit| matches!(edit, RecordEdit::Delete)) {
            true => Op::delete(TABLE, key.clone()),
            false => Op::upsert(TABLE, key.clone(), fields.into_iter().collect()),
        };
        let deps = region.version.iter().filter(|(dependency, _)| *dependency != origin(region_index)).collect();
        let seen = region.records.get(&key).map(|record| record.version().hlc).unwrap_or_default();
        let header = ChangeHeader {
            origin: origin(region_index),
            sequence: region.version.get(origin(region_index)) + 1,
            hlc: stamp::next_after(region.hlc, seen, wall_time * self.clock_step_ms),
            deps,
            tenant: TENANT,
            partition: PARTITION,
            schema_version: 1,
        };
        let op = with_observed_state(region.records.get(&key), op);
        let previous = self.changes[region_index].last().map_or(Digest::ZERO, |last| last.chain);
        let change = Change::new(header, ChangeBody { request_id: None, trace: None, ops: vec![op] }, previous);
        region.apply(self.merge, &change);
        region.hlc = change.header.hlc;
        self.changes[region_index].push(change);
    }
}

/// Returns every `lww` write with its change, record key and field.
pub fn lww_writes(changes: &[Vec<Change>]) -> Vec<(&ChangeHeader, &str, FieldId)> {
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
pub fn had_seen(later: &ChangeHeader, earlier: Stamp) -> bool {
    later.writer().had_seen(earlier) && later.stamp() != earlier
}

/// Applies the changes in another causal order, chosen by `choices`, with some repeated.
pub fn replay(world: &World, choices: &[usize], merge: MergeFn) -> TestRegion {
    let regions = world.changes.len();
    let mut region = TestRegion::default();
    let mut choices = choices.iter().copied().cycle();
    loop {
        let next: Vec<usize> = (0..regions)
            .filter(|from| {
                let next = region.version.get(origin(*from)) as usize;
                world.changes[*from].get(next).is_some_and(|change| region.is_ready_for(change))
            })
            .collect();
        if next.is_empty() {
            return region;
        }
        let choice = choices.next().unwrap_or(0);
        let from = next[choice % next.len()];
        let index = region.version.get(origin(from)) as usize;
        region.apply(merge, &world.changes[from][index]);
        if choice % 3 == 0 {
            region.apply(merge, &world.changes[from][index]);
        }
    }
}
