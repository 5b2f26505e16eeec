//! The texts of a recording that the search for a person examines.

use super::terms::{self, MatchDegree};
use machine::control::follow_up::Fingerprints;
use model::TableId;

/// The texts in a row of a bucket.
#[derive(Default)]
pub struct RecordingTexts {
    /// The id of the version or upload to which the row belongs.
    pub id: String,
    pub name: Option<String>,
    pub subjects: Vec<String>,
    /// The values of all other metadata.
    pub metadata: Vec<String>,
    /// The buckets and ids of the versions that it was copied from.
    pub sources: Vec<(TableId, String)>,
    pub created_ms: u64,
}

impl RecordingTexts {
    /// Returns the parts that have a value of the person.
    pub fn matching_parts(
        &self,
        person: &Fingerprints,
        bucket: TableId,
    ) -> impl Iterator<Item = (&'static str, MatchDegree)> {
        let match_degree = |hash: u128, text: &str| {
            if person.hashes.contains(&hash) { Some(MatchDegree::Exact) } else { terms::match_text(person, text) }
        };
        let name = self.name.as_ref().and_then(|name| match_degree(terms::name_hash(person, bucket, name), name));
        let subject = self
            .subjects
            .iter()
            .filter_map(|subject| match_degree(terms::subject_hash(person, subject), subject))
            .min();
        // A header such as `attachment; filename="…"` has values of its own.
        let metadata = self
            .metadata
            .iter()
            .flat_map(|text| text.split([';', '"']))
            .filter_map(|text| terms::match_text(person, text))
            .min();
        [("name", name), ("subject", subject), ("metadata", metadata)]
            .into_iter()
            .filter_map(|(part, degree)| Some((part, degree?)))
    }
}
