//! Collects findings, and merges those of all places.

use crate::types::{StatusFinding, StatusLevel};

/// The findings about one region or node, or about the cluster.
pub(super) struct Findings {
    place: Option<String>,
    pub all: Vec<StatusFinding>,
}

impl Findings {
    pub fn about(place: Option<&str>) -> Self {
        Self { place: place.map(str::to_owned), all: Vec::new() }
    }

    pub fn add(&mut self, level: StatusLevel, area: &str, text: impl ToString, next: &str) {
        let (places, next) =
            (self.place.iter().cloned().collect(), (level != StatusLevel::Ok).then(|| next.to_owned()));
        self.all.push(StatusFinding { level, area: area.into(), places, text: text.to_string(), next });
    }

    /// Says that an area is well, unless it has a finding.
    pub fn otherwise_well(&mut self, area: &str, text: impl ToString) {
        if self.all.iter().all(|one| one.area != area) {
            self.add(StatusLevel::Ok, area, text, "");
        }
    }
}

/// Joins equal findings of several places, and puts the worst first.
pub(super) fn merge(all: Vec<StatusFinding>) -> Vec<StatusFinding> {
    let mut merged: Vec<StatusFinding> = Vec::new();
    for new in all {
        match merged
            .iter_mut()
            .find(|known| (known.level, &known.area, &known.text) == (new.level, &new.area, &new.text))
        {
            Some(known) => known.places.extend(new.places),
            None => merged.push(new),
        }
    }
    merged.iter_mut().for_each(|one| one.places.dedup());
    merged.sort_by_key(|one| one.level);
    merged
}
