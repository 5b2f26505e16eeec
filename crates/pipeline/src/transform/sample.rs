//! The transform `sample`: passes on a share of the records, and all that meet the condition `keep`.
//!
//! The choice depends only on the value of a key field. All records of a user, host or session are therefore treated
//! alike, on every node and in every replay.

use super::condition::{ConditionConfig, RecordCondition};
use super::{Transform, TransformOpenError, TransformOutput};
use crate::record::Record;
use serde::Deserialize;

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SampleConfig {
    /// The sampling rate: one in this many keys passes.
    one_in: u64,
    /// The key field; by default the whole record is the key.
    key: Option<String>,
    /// The condition for records that always pass.
    keep: ConditionConfig,
}

impl SampleConfig {
    pub(super) fn open(&self) -> Result<SampleTransform, TransformOpenError> {
        if self.one_in < 2 {
            return Err(TransformOpenError::Setting { key: "one_in", reason: "must be 2 or more" });
        }
        let condition_error = |error| TransformOpenError::Condition { key: "keep".into(), error };
        let keep = self.keep.compile().map_err(condition_error)?;
        Ok(SampleTransform { one_in: self.one_in, key: self.key.clone(), keep })
    }
}

pub struct SampleTransform {
    one_in: u64,
    key: Option<String>,
    keep: RecordCondition,
}

impl SampleTransform {
    fn is_sampled(&self, record: &Record) -> bool {
        let hash = match &self.key {
            Some(key) => match record.view().get(key) {
                Some(value) => *blake3::hash(value.to_string().as_bytes()).as_bytes(),
                // A record without the key field always passes.
                None => return true,
            },
            None => *blake3::hash(record.id().as_bytes()).as_bytes(),
        };
        let number = u64::from_le_bytes(hash[..8].try_into().expect("a hash has 32 bytes"));
        number.is_multiple_of(self.one_in)
    }
}

impl Transform for SampleTransform {
    fn apply(&self, record: Record, out: &mut TransformOutput) {
        if self.keep.matches(&record) || self.is_sampled(&record) {
            out.pass(record);
        } else {
            out.filtered += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use events::SourceKind;
    use proptest::prelude::*;

    fn passes(sample: &SampleTransform, user: &str, severity: u64) -> bool {
        let raw = Default::default();
        let mut record =
            Record { source: SourceKind::Ndjson, received_ms: 0, position: None, tenant: None, raw, fields: None };
        record.set("user", user);
        record.set("severity_id", severity);
        let mut out = TransformOutput::default();
        sample.apply(record, &mut out);
        assert_eq!(out.passed.len() as u64 + out.filtered, 1);
        out.filtered == 0
    }

    fn one_in_ten() -> SampleTransform {
        let text = "one_in = 10\nkey = 'user'\nkeep = { 'severity_id|gte' = 3 }";
        toml::from_str::<SampleConfig>(text).unwrap().open().unwrap()
    }

    #[test]
    fn sampling_passes_configured_share_of_keys() {
        let sample = one_in_ten();
        let count = (0..10_000).filter(|user| passes(&sample, &format!("user-{user}"), 1)).count();
        assert!((850..1_150).contains(&count), "{count} of 10000");
    }

    proptest! {
        #[test]
        fn sampling_is_deterministic_and_honours_keep_condition(user in "\\PC{0,8}", severity in 0..7_u64) {
            let sample = one_in_ten();
            let passed = passes(&sample, &user, severity);
            prop_assert_eq!(passed, passes(&one_in_ten(), &user, severity));
            prop_assert!(passed || severity < 3);
            prop_assert_eq!(passes(&sample, &user, 1), passes(&sample, &user, 2));
        }
    }
}
