//! The texts of a recording that the search for a person examines.

use super::terms::{self, Degree};
use machine::control::follow_up::Fingerprints;
use model::TableId;

/// The texts in a row of a bucket.
#[derive(Default)]
pub struct Described {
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

impl Described {
    /// Returns the parts that have a value of the person.
    pub fn matches(&self, person: &Fingerprints, bucket: TableId) -> impl Iterator<Item = (&'static str, Degree)> {
        let degree = |hash: u128, text: &str| {
            if person.hashes.contains(&hash) { Some(Degree::Whole) } else { terms::in_text(person, text) }
        };
        let name = self.name.as_ref().and_then(|name| degree(terms::name(person, bucket, name), name));
        let subject = self.subjects.iter().filter_map(|subject| degree(terms::subject(person, subject), subject)).min();
        // A header such as `attachment; filename="…"` has values of its own.
        let other = self
            .metadata
            .iter()
            .flat_map(|text| text.split([';', '"']))
            .filter_map(|text| terms::in_text(person, text))
            .min();
        [("name", name), ("subject", subject), ("metadata", other)]
            .into_iter()
            .filter_map(|(part, of)| Some((part, of?)))
    }
}
