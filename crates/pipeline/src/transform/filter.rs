//! The transform `filter`: passes on records that meet a condition. Leaves out and counts the others.

use super::condition::{Condition, ConditionConfig};
use super::{BadTransform, Outputs, Transform};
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
    pub(super) fn open(&self) -> Result<Filter, BadTransform> {
        let wrong = |why| BadTransform::Condition { key: "where".into(), why };
        Ok(Filter { condition: self.condition.open().map_err(wrong)? })
    }
}

pub struct Filter {
    condition: Condition,
}

impl Transform for Filter {
    fn apply(&self, record: Record, out: &mut Outputs) {
        if self.condition.holds(&record) {
            out.pass(record);
        } else {
            out.left_out += 1;
        }
    }
}
