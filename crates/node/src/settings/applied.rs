//! The settings that a node runs, as it reports them.

use super::install::{AreaErrors, SettingsArea};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct AppliedSettings {
    pub version: u64,
    pub errors: AreaErrors,
    /// Its leased tasks, each with the area that it needs.
    pub tasks: BTreeMap<String, Option<SettingsArea>>,
    pub has_rules: bool,
}

impl AppliedSettings {
    /// Returns for each task whether the node has all that it needs.
    pub fn offers(&self) -> BTreeMap<String, bool> {
        let is_usable =
            |area: SettingsArea| !self.errors.contains_key(&area) && (area != SettingsArea::Rules || self.has_rules);
        self.tasks.iter().map(|(task, area)| (task.clone(), area.is_none_or(is_usable))).collect()
    }
}
