//! Examples of the alerts that rules in shadow would have raised, stored in a row of the shard's leased task.

use detection::engine::ShadowAlerts;
use detection::{Alert, entity};
use machine::command::RowUpdate;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The key of the row with the examples.
pub(crate) const WOULD_RAISE: &[u8] = b"o";
/// The maximum number of rules with examples.
const RULES_MAX: usize = 32;
/// The maximum number of examples for one rule.
const ALERTS_MAX: usize = 5;
/// The maximum number of entities in an example.
const ENTITIES_MAX: usize = 6;
const NAME_CHARACTERS_MAX: usize = 100;

/// The first alerts that rules would have raised, by rule id.
pub type Examples = BTreeMap<Arc<str>, Vec<Example>>;

/// An alert that was not raised, because its rule is in shadow.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Example {
    pub(crate) first_ms: u64,
    pub(crate) last_ms: u64,
    pub events: u64,
    /// The entities that most of the alert's events concern, with the number of events for each.
    pub(crate) whom: Vec<(String, u64)>,
}

impl Example {
    fn of(alert: &Alert) -> Self {
        let entities = alert.entity_counts();
        let mut counts: Vec<_> = entities.iter().collect();
        counts.sort_by_key(|(_, events)| std::cmp::Reverse(*events));
        let cut = |text: String| text.chars().take(NAME_CHARACTERS_MAX).collect();
        Self {
            first_ms: alert.first_ms,
            last_ms: alert.last_ms,
            events: alert.events.len() as u64 + alert.events_left_out,
            whom: counts
                .into_iter()
                .take(ENTITIES_MAX)
                .map(|(one, events)| (cut(entity::qualified_name(one)), events))
                .collect(),
        }
    }
}

/// Decodes a stored row. It is empty if an earlier version stored something else there.
pub(crate) fn read(row: &[u8]) -> Examples {
    serde_json::from_slice(row).unwrap_or_default()
}

/// Detects changes of the examples, and holds their row until the shard's next checkpoint takes it.
#[derive(Default)]
pub(crate) struct ExamplePublisher {
    published: Option<Examples>,
    row: Option<RowUpdate>,
}

impl ExamplePublisher {
    /// Prepares the row if there are new examples. Returns whether there is something to store.
    pub(crate) fn update<'a>(&mut self, shadows: impl Iterator<Item = (&'a Arc<str>, &'a ShadowAlerts)>) -> bool {
        let first =
            |shadow: &ShadowAlerts| shadow.samples.iter().take(ALERTS_MAX).map(|alert| Example::of(alert)).collect();
        let examples: Examples = shadows.take(RULES_MAX).map(|(rule, shadow)| (rule.clone(), first(shadow))).collect();
        if self.published.as_ref() == Some(&examples) {
            return false;
        }
        self.row = serde_json::to_vec(&examples).ok().map(|row| (WOULD_RAISE.to_vec(), Some(row)));
        self.published = Some(examples);
        true
    }

    pub(crate) fn take_row(&mut self) -> Option<RowUpdate> {
        self.row.take()
    }
}
