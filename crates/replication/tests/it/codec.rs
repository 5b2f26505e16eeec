//! Every decoder returns a value or an error for any bytes, and chains detect every alteration.

use crate::world::{World, steps};
use proptest::prelude::*;
use replication::op::check;
use replication::wire::{Answer, Ask};
use replication::{Change, Digest, FieldWrite, Op, OpError, merge};

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn arbitrary_bytes_never_panic(mut bytes in proptest::collection::vec(any::<u8>(), 0..512)) {
        for version in [None, Some(1)] {
            if let (Some(version), Some(first)) = (version, bytes.first_mut()) {
                *first = version;
            }
            let _ = Change::decode(&bytes);
            let _ = Ask::decode(&bytes);
            let _ = Answer::decode(&bytes);
        }
    }

    #[test]
    fn a_change_survives_its_encoding_and_any_altered_byte_shows(
        steps in steps(3), place in any::<prop::sample::Index>(), bit in 0u8..8,
    ) {
        let mut world = World::new(3, merge);
        world.run(&steps);
        for changes in &world.changes {
            let mut previous = Digest::ZERO;
            for change in changes {
                let mut bytes = change.encode();
                prop_assert_eq!(&Change::decode(&bytes), &Ok(change.clone()));
                prop_assert!(change.follows(previous) && change.clone().withheld().follows(previous));
                let place = place.index(bytes.len());
                bytes[place] ^= 1 << bit;
                if let Ok(altered) = Change::decode(&bytes) {
                    prop_assert!(altered == *change || !altered.follows(previous));
                }
                previous = change.chain;
            }
        }
    }
}

#[test]
fn a_withheld_change_says_nothing_of_its_content() {
    let mut world = World::new(3, merge);
    let what = vec![crate::world::What::Set(0, 4_242_424_242)];
    world.run(&[crate::world::Step::Write { at: 0, wall: 1, key: 0, what }]);
    let change = world.changes[0][0].clone();
    let withheld = change.clone().withheld();
    assert!(withheld.body().is_none() && withheld.weight() < change.weight());
    assert_eq!(withheld.clone().withheld(), withheld);
}

#[test]
fn operations_that_other_regions_could_not_merge_are_refused() {
    use model::{FieldId, MergeRule, TableId, Value};
    let table = TableId::new(1);
    let field = FieldId::new(1);
    let set = |n| vec![(field, FieldWrite::Set { value: Value::Int(n), merge: MergeRule::Lww })];
    let upsert = |fields| Op::upsert(table, "k", fields);
    assert_eq!(check(&[upsert(set(1)), upsert(set(2))]), Err(OpError::Repeated { index: 1 }));
    assert_eq!(check(&[Op::delete(table, "")]), Err(OpError::Key { index: 0 }));
    let counter = vec![(field, FieldWrite::Set { value: Value::Int(1), merge: MergeRule::Counter })];
    assert_eq!(check(&[upsert(counter)]), Err(OpError::SetOfCounter { index: 0 }));
}

#[test]
fn variants_keep_their_numbers() {
    use model::codec::encode;
    use model::{MergeRule, Origin, PartitionId, RegionId, Value};
    use replication::{Body, Content, OpKind};
    assert_eq!(encode(&(OpKind::Upsert { fields: vec![] }, OpKind::Delete { observed: [].into() })), [1, 0, 0, 1, 0]);
    let set = FieldWrite::Set { value: Value::Null, merge: MergeRule::Max };
    assert_eq!(encode(&(set, FieldWrite::Increment { by: 1 })), [1, 0, 0, 2, 1, 2]);
    let reset = FieldWrite::Reset { to: 1, observed: [].into(), is_new: false };
    assert_eq!(encode(&(reset, FieldWrite::Hand { to: RegionId::new(7), amount: 1 })), [1, 2, 2, 0, 0, 3, 7, 2]);
    assert_eq!(encode(&OpKind::Purge { until: Default::default(), observed: [].into() })[1], 2);
    let body = Body { request_id: None, trace: None, ops: vec![] };
    assert_eq!(encode(&(Content::Body(body), Content::Withheld(Digest::ZERO)))[..6], [1, 0, 0, 0, 0, 1]);
    // `Pull` would show in the numbers of the others.
    assert_eq!(encode(&(Ask::Grant { credit: 7 }, Ask::Ack { durable: [].into() })), [1, 1, 7, 2, 0]);
    assert_eq!(encode(&Ask::Partitions([PartitionId::new(7)].into())), [1, 3, 1, 7]);
    let partition = PartitionId::new(7);
    let origin = Origin::new(RegionId::new(8), 9);
    let answers = (Answer::Changes(vec![]), Answer::Heads([].into()), Answer::Truncated { partition, origin });
    assert_eq!(encode(&answers), [1, 0, 0, 1, 0, 2, 7, 8, 9]);
}
