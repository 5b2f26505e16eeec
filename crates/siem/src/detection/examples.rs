//! Examples of the alerts that rules in shadow would have raised, stored in a row of the shard's leased task.

use detection::engine::ShadowAlerts;
use detection::{Alert, entity};
use machine::command::RowUpdate;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The key of the row with the examples.
pub(crate) const EXAMPLES_KEY: &[u8] = b"o";
/// The maximum number of rules with examples.
const RULES_MAX: usize = 32;
/// The maximum number of examples for one rule.
const ALERTS_MAX: usize = 5;
/// The maximum number of entities in an example.
const ENTITIES_MAX: usize = 6;
const NAME_CHARACTERS_MAX: usize = 100;

/// The first alerts that rules would have raised, by rule id.
pub type ShadowExamples = BTreeMap<Arc<str>, Vec<ShadowExample>>;

/// An alert that was not raised, because its rule is in shadow.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShadowExample {
    pub(crate) first_ms: u64,
    pub(crate) last_ms: u64,
    pub events: u64,
    /// The entities that most of the alert's events concern, with the number of events for each.
    #[serde(rename = "whom")]
    pub(crate) entities: Vec<(String, u64)>,
}

impl ShadowExample {
    fn from_alert(alert: &Alert) -> Self {
        let entities = alert.entity_counts();
        let mut counts: Vec<_> = entities.iter().collect();
        counts.sort_by_key(|(_, events)| std::cmp::Reverse(*events));
        let truncate = |text: String| text.chars().take(NAME_CHARACTERS_MAX).collect();
        Self {
            first_ms: alert.first_ms,
            last_ms: alert.last_ms,
            events: alert.events.len() as u64 + alert.events_left_out,
            entities: counts
                .into_iter()
                .take(ENTITIES_MAX)
                .map(|(counted, events)| (truncate(entity::qualified_name(counted)), events))
                .collect(),
        }
    }
}

/// Decodes a stored row. It is empty if an earlier version stored something else there.
pub(crate) fn decode_examples(row: &[u8]) -> ShadowExamples {
    serde_json::from_slice(row).unwrap_or_default()
}

/// Detects changes of the examples, and holds their row until the shard's next checkpoint takes it.
#[derive(Default)]
pub(crate) struct ExamplePublisher {
    published: Option<ShadowExamples>,
    row: Option<RowUpdate>,
}

impl ExamplePublisher {
    /// Prepares the row if there are new examples. Returns whether there is something to store.
    pub(crate) fn update<'a>(&mut self, shadows: impl Iterator<Item = (&'a Arc<str>, &'a ShadowAlerts)>) -> bool {
        let examples_for = |shadow: &ShadowAlerts| {
            shadow.samples.iter().take(ALERTS_MAX).map(|alert| ShadowExample::from_alert(alert)).collect()
        };
        let examples: ShadowExamples =
            shadows.take(RULES_MAX).map(|(rule, shadow)| (rule.clone(), examples_for(shadow))).collect();
        if self.published.as_ref() == Some(&examples) {
            return false;
        }
        self.row = serde_json::to_vec(&examples).ok().map(|row| (EXAMPLES_KEY.to_vec(), Some(row)));
        self.published = Some(examples);
        true
    }

    pub(crate) fn take_row(&mut self) -> Option<RowUpdate> {
        self.row.take()
    }
}
