//! Collects findings, and merges those of all places.

use crate::types::{StatusFinding, StatusLevel};
use serde::{Deserialize, Serialize};

/// A finding as nodes of all releases send it to each other. It can never get another field.
#[derive(Serialize, Deserialize, Clone)]
pub(super) struct Finding {
    level: StatusLevel,
    area: String,
    places: Vec<String>,
    text: String,
    next: Option<String>,
}

/// The findings about one region or node, or about the cluster.
pub(super) struct Findings {
    place: Option<String>,
    pub all: Vec<Finding>,
}

impl Findings {
    pub fn about(place: Option<&str>) -> Self {
        Self { place: place.map(str::to_owned), all: Vec::new() }
    }

    pub fn add(&mut self, level: StatusLevel, area: &str, text: impl ToString, next: &str) {
        let places = self.place.iter().cloned().collect();
        let next = (level != StatusLevel::Ok).then(|| next.to_owned());
        self.all.push(Finding { level, area: area.into(), places, text: text.to_string(), next });
    }

    /// Adds a finding for each of these areas that has none, so that no area looks OK only because it was not checked.
    pub fn otherwise(&mut self, level: StatusLevel, areas: &[&str], text: &str, next: &str) {
        for area in areas {
            if self.all.iter().all(|one| one.area != *area) {
                self.add(level, area, text, next);
            }
        }
    }

    /// Reports an area as OK, unless it has a finding.
    pub fn otherwise_well(&mut self, area: &str, text: impl ToString) {
        self.otherwise(StatusLevel::Ok, &[area], &text.to_string(), "");
    }
}

/// Merges equal findings of several places into one.
pub(super) fn merge(all: Vec<Finding>) -> Vec<StatusFinding> {
    let mut merged: Vec<StatusFinding> = Vec::new();
    for Finding { level, area, places, text, next } in all {
        let new = StatusFinding { level, area, places, text, next, due_ms: None, kind: None };
        match merged
            .iter_mut()
            .find(|known| (known.level, &known.area, &known.text) == (new.level, &new.area, &new.text))
        {
            Some(known) => known.places.extend(new.places),
            None => merged.push(new),
        }
    }
    merged.iter_mut().for_each(|one| one.places.dedup());
    merged
}
