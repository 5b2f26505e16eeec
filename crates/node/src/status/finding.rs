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
pub(super) struct FindingSet {
    place: Option<String>,
    pub items: Vec<Finding>,
}

impl FindingSet {
    pub fn new(place: Option<&str>) -> Self {
        Self { place: place.map(str::to_owned), items: Vec::new() }
    }

    pub fn add(&mut self, level: StatusLevel, area: &str, text: impl ToString, next_step: &str) {
        let places = self.place.iter().cloned().collect();
        let next_step = (level != StatusLevel::Ok).then(|| next_step.to_owned());
        self.items.push(Finding { level, area: area.into(), places, text: text.to_string(), next: next_step });
    }

    /// Adds a finding for each of these areas that has none, so that no area looks OK only because it was not checked.
    pub fn add_fallback(&mut self, level: StatusLevel, areas: &[&str], text: &str, next_step: &str) {
        for area in areas {
            if self.items.iter().all(|finding| finding.area != *area) {
                self.add(level, area, text, next_step);
            }
        }
    }

    /// Reports an area as OK, unless it has a finding.
    pub fn ok_if_empty(&mut self, area: &str, text: impl ToString) {
        self.add_fallback(StatusLevel::Ok, &[area], &text.to_string(), "");
    }
}

/// Merges equal findings of several places into one.
pub(super) fn merge_findings(findings: Vec<Finding>) -> Vec<StatusFinding> {
    let mut merged: Vec<StatusFinding> = Vec::new();
    for Finding { level, area, places, text, next } in findings {
        let candidate = StatusFinding { level, area, places, text, next, due_ms: None, kind: None };
        match merged.iter_mut().find(|existing| {
            (existing.level, &existing.area, &existing.text) == (candidate.level, &candidate.area, &candidate.text)
        }) {
            Some(existing) => existing.places.extend(candidate.places),
            None => merged.push(candidate),
        }
    }
    merged.iter_mut().for_each(|finding| finding.places.dedup());
    merged
}
