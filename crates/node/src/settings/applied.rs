//! The settings that a node runs, as it reports them.

use super::install::{Area, Faults};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Applied {
    pub version: u64,
    pub faults: Faults,
    /// Its leased tasks, each with the area that it needs.
    pub tasks: BTreeMap<String, Option<Area>>,
    pub has_rules: bool,
}

impl Applied {
    /// Returns for each task whether the node has all that it needs.
    pub fn offers(&self) -> BTreeMap<String, bool> {
        let works = |area: Area| !self.faults.contains_key(&area) && (area != Area::Rules || self.has_rules);
        self.tasks.iter().map(|(task, area)| (task.clone(), area.is_none_or(works))).collect()
    }
}
