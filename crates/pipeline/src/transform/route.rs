//! The transform `route`: distributes records to several outputs, each with a condition.
//!
//! Records that meet no condition go to the output `unmatched`, so that a missing condition loses nothing. The user can
//! choose to leave them out instead.

use super::condition::{ConditionConfig, RecordCondition, view_as_event};
use super::{Transform, TransformOpenError, TransformOutput};
use crate::record::Record;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The output for records that meet no condition.
pub const UNMATCHED: &str = "unmatched";
/// The maximum number of outputs with a condition.
const OUTPUTS_MAX: usize = 64;

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RouteConfig {
    /// The condition of each output, by name. A record goes to all outputs whose condition it meets.
    ways: BTreeMap<Arc<str>, ConditionConfig>,
    /// The treatment of records that meet no condition.
    #[serde(default)]
    unmatched: UnmatchedPolicy,
}

/// The treatment of records that meet no condition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum UnmatchedPolicy {
    /// They go to the output `unmatched`.
    #[default]
    Pass,
    /// They are left out and counted.
    LeaveOut,
}

impl RouteConfig {
    pub(super) fn outputs(&self) -> Vec<Arc<str>> {
        let unmatched = (self.unmatched == UnmatchedPolicy::Pass).then(|| UNMATCHED.into());
        self.ways.keys().cloned().chain(unmatched).collect()
    }

    pub(super) fn open(&self) -> Result<RouteTransform, TransformOpenError> {
        if self.ways.is_empty() || self.ways.len() > OUTPUTS_MAX {
            return Err(TransformOpenError::Setting {
                key: "ways",
                reason: "must be 1 to 64 outputs with their conditions",
            });
        }
        if self.ways.contains_key(UNMATCHED) {
            return Err(TransformOpenError::Setting {
                key: "ways",
                reason: "cannot have an output called 'unmatched'",
            });
        }
        let open = |(name, config): (&Arc<str>, &ConditionConfig)| {
            config.compile().map_err(|error| TransformOpenError::Condition { key: format!("ways.{name}"), error })
        };
        Ok(RouteTransform {
            conditions: self.ways.iter().map(open).collect::<Result<_, _>>()?,
            unmatched: self.unmatched,
        })
    }
}

pub struct RouteTransform {
    /// The condition of each output, in the order of `RouteConfig::outputs`. The output `unmatched` follows them.
    conditions: Vec<RecordCondition>,
    unmatched: UnmatchedPolicy,
}

impl Transform for RouteTransform {
    fn apply(&self, record: Record, out: &mut TransformOutput) {
        let event = view_as_event(&record);
        let matched: Vec<usize> =
            (0..self.conditions.len()).filter(|index| self.conditions[*index].matches_event(&event)).collect();
        match (matched.split_last(), self.unmatched) {
            (Some((last, others)), _) => {
                out.passed.extend(others.iter().map(|index| (*index, record.clone())));
                out.passed.push((*last, record));
            }
            (None, UnmatchedPolicy::Pass) => out.passed.push((self.conditions.len(), record)),
            (None, UnmatchedPolicy::LeaveOut) => out.filtered += 1,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use events::SourceKind;

    #[test]
    fn route_transform_sends_event_to_every_matching_output() {
        let text = "ways.low = { n = [1, 2] }\nways.even = { n = [2, 4] }";
        let config: RouteConfig = toml::from_str(text).unwrap();
        assert_eq!(config.outputs(), ["even".into(), "low".into(), UNMATCHED.into()]);
        let route = config.open().unwrap();
        let outputs_for = |n: i64| {
            let raw = Default::default();
            let mut record =
                Record { source: SourceKind::Ndjson, received_ms: 0, position: None, tenant: None, raw, fields: None };
            record.set("n", n);
            let mut out = TransformOutput::default();
            route.apply(record, &mut out);
            out.passed.into_iter().map(|(output, _)| output).collect::<Vec<_>>()
        };
        assert_eq!(
            (outputs_for(1), outputs_for(2), outputs_for(4), outputs_for(5)),
            (vec![1], vec![0, 1], vec![0], vec![2])
        );
    }
}
