//! The kinds of registers, from `cluster/controls/registers.toml`. They are compiled in, as the catalogue is.

use crate::catalogue::deserialize_duration;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::LazyLock;

pub const ENQUIRY: &str = "enquiry";
pub const SERVER: &str = "server";
pub const VULNERABILITY: &str = "vulnerability";
/// The topic that settles an enquiry.
pub const ANSWER: &str = "answer";
/// The topic of a server's scans.
pub const SCAN: &str = "vulnerability-scan";
/// The topic that the signed review of a site's visits becomes.
pub const ENTRY_REVIEW: &str = "entry-review";

static KINDS_FILE: LazyLock<KindsFile> = LazyLock::new(|| {
    let text = include_str!("../../../../cluster/controls/registers.toml");
    toml::from_str(text).unwrap_or_else(|error| panic!("invalid registers.toml: {error}"))
});

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct KindsFile {
    kind: Vec<RegisterKind>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct RegisterKind {
    pub name: String,
    pub about: String,
    /// The allowed ids; empty if any is.
    pub ids: Vec<String>,
    #[serde(rename = "platform_only")]
    pub is_platform_only: bool,
    pub written_by: RegisterWriters,
    /// Whether every account of the tenant may read it, even without a role.
    #[serde(rename = "read_by_all")]
    pub is_read_by_all: bool,
    /// The fields of the platform's entries that every tenant's readers see. Without any, they see no entry.
    pub published: Vec<String>,
    /// The values that an entry must have to be published.
    pub published_if: BTreeMap<String, String>,
    /// Whether an entry stands for a document, and counts for the measures only with the field `sha256`.
    #[serde(rename = "document")]
    pub is_document: bool,
    pub expiry: ExpiryRule,
    pub deadlines: Vec<SeverityDeadline>,
    /// Whether the names of the fields are not fixed.
    #[serde(rename = "free_fields")]
    pub has_free_fields: bool,
    pub fields: Vec<RegisterField>,
    pub topics: Vec<EvidenceTopic>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RegisterWriters {
    #[default]
    Administrators,
    /// Administrators, and the role `soc`.
    Soc,
    /// Only the routes for requests of data subjects. The entries name records, so no other route shows them.
    Subjects,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ExpiryRule {
    #[default]
    Optional,
    Required,
    None,
    /// The expiry is a deadline, which the server sets.
    Deadline,
}

/// The time from an entry's first sighting to its deadline.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SeverityDeadline {
    /// The value of the field `severity` for which it applies; empty for a kind without that field.
    #[serde(default)]
    pub severity: String,
    #[serde(rename = "within", deserialize_with = "deserialize_duration")]
    pub within_ms: u64,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct RegisterField {
    pub name: String,
    #[serde(rename = "type")]
    pub field_type: FieldType,
    #[serde(rename = "required")]
    pub is_required: bool,
    #[serde(rename = "list")]
    pub is_list: bool,
    /// The allowed values; empty if its type allows any.
    pub choices: Vec<String>,
    /// Other spellings of the choices.
    pub aliases: BTreeMap<String, String>,
}

/// The type of a field.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum FieldType {
    #[default]
    Text,
    /// A term in lower case, such as a category.
    Word,
    Flag,
    Number,
    /// A whole number from 1.
    Count,
    Duration,
    Date,
    Sha256,
    Url,
    /// A code of ISO 3166-1 with two letters.
    Country,
    /// The login of a person of the tenant, who may have left.
    Person,
    /// A group of the tenant's access policy.
    Group,
    Region,
    Node,
    /// The id of an entry of the kind `site`.
    Site,
}

/// A subject of evidence.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct EvidenceTopic {
    pub name: String,
    /// The time for which evidence counts, from its date.
    #[serde(rename = "freshness", deserialize_with = "deserialize_duration")]
    pub freshness_ms: u64,
}

impl RegisterKind {
    /// Returns a field by its name, in any case and with any punctuation.
    pub fn field(&self, name: &str) -> Option<&RegisterField> {
        self.fields.iter().find(|field| normalise_name(&field.name) == normalise_name(name))
    }

    /// Returns a topic by its name, in any case and with any punctuation.
    pub fn topic(&self, name: &str) -> Option<&EvidenceTopic> {
        self.topics.iter().find(|topic| normalise_name(&topic.name) == normalise_name(name))
    }
}

/// Returns all kinds, by name.
pub fn all_kinds() -> &'static [RegisterKind] {
    &KINDS_FILE.kind
}

pub fn find_kind(name: &str) -> Option<&'static RegisterKind> {
    all_kinds().iter().find(|kind| kind.name == name)
}

/// Returns the letters and digits of a name in lower case, so that `Transfer Tool` equals `transfer_tool`.
pub(super) fn normalise_name(name: &str) -> String {
    name.chars().filter(|character| character.is_alphanumeric()).flat_map(char::to_lowercase).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use machine::control::obligations::DEVICE_TOPICS;
    use model::register::kind;

    #[test]
    fn register_type_definitions_are_consistent() {
        assert!(all_kinds().is_sorted_by(|left, right| left.name < right.name));
        for kind in all_kinds() {
            assert!(!kind.about.is_empty(), "{}", kind.name);
            let mut published_fields = kind.published.iter().chain(kind.published_if.keys());
            assert!(published_fields.all(|name| kind.field(name).is_some()), "{}", kind.name);
            for field in &kind.fields {
                assert!(field.aliases.values().all(|choice| field.choices.contains(choice)), "{}", field.name);
            }
        }
        let vulnerability = find_kind(VULNERABILITY).unwrap();
        let severities: Vec<String> =
            vulnerability.deadlines.iter().map(|deadline| deadline.severity.clone()).collect();
        assert_eq!(severities, vulnerability.field("severity").unwrap().choices);
    }

    #[test]
    fn evidence_types_used_in_code_are_defined() {
        let device_topics = DEVICE_TOPICS.map(|topic| (kind::DEVICE, topic));
        for (kind, topic) in device_topics.into_iter().chain([(ENQUIRY, ANSWER), (SERVER, SCAN)]) {
            assert_eq!(find_kind(kind).unwrap().topic(topic).unwrap().name, topic);
        }
    }
}
