//! Sums of digests that are updated by differences equal sums over all records.

use crate::world::{TABLE, TENANT, World, any_steps, replay};
use model::Record;
use proptest::prelude::*;
use replication::convergence::{BUCKET_COUNT, DigestSum, bucket_index, differing_buckets, row_sum, sum_delta};
use replication::{Digest, merge};
use std::collections::BTreeMap;

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn incremental_digest_sum_equals_recomputed_sum(steps in any_steps(3)) {
        let mut world = World::new(3, merge);
        world.run(&steps);
        world.deliver_all();
        let mut records: BTreeMap<String, Record> = BTreeMap::new();
        let mut sum = DigestSum::ZERO;
        let region = replay(&world, &[0], merge);
        for change in world.changes.iter().flatten() {
            for op in &change.body().expect("content").ops {
                let old = records.get(&op.key).cloned();
                let new = merge(old.as_ref(), change.header.writer(), op).record;
                sum = sum.plus(sum_delta(TENANT, TABLE, &op.key, old.as_ref(), Some(&new)));
                records.insert(op.key.clone(), new);
            }
        }
        let full_sum = |records: &BTreeMap<String, Record>| {
            records.iter().fold(DigestSum::ZERO, |sum, (key, record)| sum.plus(row_sum(TENANT, TABLE, key, Some(record))))
        };
        prop_assert_eq!(sum, full_sum(&records));
        prop_assert_eq!(sum, full_sum(&region.records));
    }

    #[test]
    fn digest_sum_addition_is_commutative_and_invertible(left in any::<[u8; 32]>(), right in any::<[u8; 32]>()) {
        let left = DigestSum::from_digest(Digest::new(left));
        let right = DigestSum::from_digest(Digest::new(right));
        prop_assert_eq!(left.plus(right), right.plus(left));
        prop_assert_eq!(left.plus(right).minus(right), left);
        prop_assert_eq!(DigestSum::from_bytes(left.to_bytes()), left);
        prop_assert_eq!(DigestSum::ZERO.minus(left).plus(left), DigestSum::ZERO);
    }
}

#[test]
fn digest_comparison_returns_differing_buckets() {
    let sum = |n: u8| DigestSum::from_digest(Digest::hash(&[&[n]]));
    let left = BTreeMap::from([(1, sum(1)), (2, sum(2)), (3, sum(3))]);
    let right = BTreeMap::from([(2, sum(2)), (3, sum(9)), (7, sum(7)), (8, DigestSum::ZERO)]);
    assert_eq!(differing_buckets(&left, &right), vec![1, 3, 7]);
    assert!(usize::from(bucket_index(TENANT, TABLE, "k")) < BUCKET_COUNT);
}
