//! The transform `filter`: passes on records that meet a condition. Leaves out and counts the others.

use super::condition::{ConditionConfig, RecordCondition};
use super::{Transform, TransformOpenError, TransformOutput};
use crate::record::Record;
use serde::Deserialize;

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FilterConfig {
    /// The condition for records to pass.
    #[serde(rename = "where")]
    condition: ConditionConfig,
}

impl FilterConfig {
    pub(super) fn open(&self) -> Result<FilterTransform, TransformOpenError> {
        let condition_error = |error| TransformOpenError::Condition { key: "where".into(), error };
        Ok(FilterTransform { condition: self.condition.compile().map_err(condition_error)? })
    }
}

pub struct FilterTransform {
    condition: RecordCondition,
}

impl Transform for FilterTransform {
    fn apply(&self, record: Record, out: &mut TransformOutput) {
        if self.condition.matches(&record) {
            out.pass(record);
        } else {
            out.filtered += 1;
        }
    }
}
