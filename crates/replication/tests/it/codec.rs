//! Every decoder returns a value or an error for any bytes, and chains detect every alteration.

use crate::world::{World, any_steps};
use proptest::prelude::*;
use replication::op::validate_ops;
use replication::wire::{ReceiverMessage, SourceMessage};
use replication::{Change, Digest, FieldWrite, Op, OpError, merge};

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn change_and_message_decoders_never_panic(mut bytes in proptest::collection::vec(any::<u8>(), 0..512)) {
        for version in [None, Some(1)] {
            if let (Some(version), Some(first)) = (version, bytes.first_mut()) {
                *first = version;
            }
            let _ = Change::decode(&bytes);
            let _ = ReceiverMessage::decode(&bytes);
            let _ = SourceMessage::decode(&bytes);
        }
    }

    #[test]
    fn replication_hash_chain_detects_bit_flips(
        steps in any_steps(3), offset in any::<prop::sample::Index>(), bit in 0u8..8,
    ) {
        let mut world = World::new(3, merge);
        world.run(&steps);
        for changes in &world.changes {
            let mut previous = Digest::ZERO;
            for change in changes {
                let mut bytes = change.encode();
                prop_assert_eq!(&Change::decode(&bytes), &Ok(change.clone()));
                prop_assert!(change.follows(previous) && change.clone().without_content().follows(previous));
                let offset = offset.index(bytes.len());
                bytes[offset] ^= 1 << bit;
                if let Ok(altered) = Change::decode(&bytes) {
                    prop_assert!(altered == *change || !altered.follows(previous));
                }
                previous = change.chain;
            }
        }
    }
}

#[test]
fn removing_content_from_replicated_change_reduces_its_size() {
    let mut world = World::new(3, merge);
    let edits = vec![crate::world::RecordEdit::Set(0, 4_242_424_242)];
    world.run(&[crate::world::ScriptStep::Write { region: 0, wall_time: 1, key: 0, edits }]);
    let change = world.changes[0][0].clone();
    let withheld = change.clone().without_content();
    assert!(withheld.body().is_none() && withheld.weight() < change.weight());
    assert_eq!(withheld.clone().without_content(), withheld);
}

#[test]
fn invalid_record_operations_are_rejected() {
    use model::{FieldId, MergeRule, TableId, Value};
    let table = TableId::new(1);
    let field = FieldId::new(1);
    let set = |n| vec![(field, FieldWrite::Set { value: Value::Int(n), merge: MergeRule::Lww })];
    let upsert = |fields| Op::upsert(table, "k", fields);
    assert_eq!(validate_ops(&[upsert(set(1)), upsert(set(2))]), Err(OpError::DuplicateRecord { index: 1 }));
    assert_eq!(validate_ops(&[Op::delete(table, "")]), Err(OpError::InvalidKey { index: 0 }));
    let counter = vec![(field, FieldWrite::Set { value: Value::Int(1), merge: MergeRule::Counter })];
    assert_eq!(validate_ops(&[upsert(counter)]), Err(OpError::SetOnCounter { index: 0 }));
}

#[test]
fn encoding_of_operations_and_pull_messages_is_stable() {
    use model::codec::encode;
    use model::{MergeRule, Origin, PartitionId, RegionId, Value};
    use replication::{ChangeBody, ChangeContent, OpKind};
    assert_eq!(encode(&(OpKind::Upsert { fields: vec![] }, OpKind::Delete { observed: [].into() })), [1, 0, 0, 1, 0]);
    let set = FieldWrite::Set { value: Value::Null, merge: MergeRule::Max };
    assert_eq!(encode(&(set, FieldWrite::Increment { by: 1 })), [1, 0, 0, 2, 1, 2]);
    let reset = FieldWrite::Reset { to: 1, observed: [].into(), is_new: false };
    assert_eq!(encode(&(reset, FieldWrite::Handover { to: RegionId::new(7), amount: 1 })), [1, 2, 2, 0, 0, 3, 7, 2]);
    assert_eq!(encode(&OpKind::Purge { until: Default::default(), observed: [].into() })[1], 2);
    let body = ChangeBody { request_id: None, trace: None, ops: vec![] };
    assert_eq!(encode(&(ChangeContent::Body(body), ChangeContent::Withheld(Digest::ZERO)))[..6], [1, 0, 0, 0, 0, 1]);
    // `Pull` is not encoded here: moving it would change the variant numbers of the other messages.
    assert_eq!(
        encode(&(ReceiverMessage::GrantCredit { credit: 7 }, ReceiverMessage::Ack { durable: [].into() })),
        [1, 1, 7, 2, 0]
    );
    assert_eq!(encode(&ReceiverMessage::Partitions([PartitionId::new(7)].into())), [1, 3, 1, 7]);
    let partition = PartitionId::new(7);
    let origin = Origin::new(RegionId::new(8), 9);
    let messages = (
        SourceMessage::Changes(vec![]),
        SourceMessage::Heads([].into()),
        SourceMessage::Truncated { partition, origin },
    );
    assert_eq!(encode(&messages), [1, 0, 0, 1, 0, 2, 7, 8, 9]);
}
