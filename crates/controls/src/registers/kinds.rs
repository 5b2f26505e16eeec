//! The kinds of registers, from `cluster/controls/registers.toml`. They are compiled in, as the catalogue is.

use crate::catalogue::duration;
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

static FILE: LazyLock<File> = LazyLock::new(|| {
    let text = include_str!("../../../../cluster/controls/registers.toml");
    toml::from_str(text).unwrap_or_else(|error| panic!("invalid registers.toml: {error}"))
});

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    kind: Vec<Kind>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Kind {
    pub name: String,
    pub about: String,
    /// The allowed ids; empty if any is.
    pub ids: Vec<String>,
    #[serde(rename = "platform_only")]
    pub is_platform_only: bool,
    pub written_by: Writers,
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
    pub expiry: Expiry,
    pub deadlines: Vec<Deadline>,
    /// Whether the names of the fields are not fixed.
    #[serde(rename = "free_fields")]
    pub has_free_fields: bool,
    pub fields: Vec<Field>,
    pub topics: Vec<Topic>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Writers {
    #[default]
    Administrators,
    /// Administrators, and the role `soc`.
    Soc,
    /// Only the routes for requests of data subjects. The entries name records, so no other route shows them.
    Subjects,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Expiry {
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
pub struct Deadline {
    /// The value of the field `severity` for which it applies; empty for a kind without that field.
    #[serde(default)]
    pub severity: String,
    #[serde(rename = "within", deserialize_with = "duration")]
    pub within_ms: u64,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Field {
    pub name: String,
    #[serde(rename = "type")]
    pub form: Form,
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
pub enum Form {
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
pub struct Topic {
    pub name: String,
    /// The time for which evidence counts, from its date.
    #[serde(rename = "freshness", deserialize_with = "duration")]
    pub freshness_ms: u64,
}

impl Kind {
    /// Returns a field by its name, in any case and with any punctuation.
    pub fn field(&self, name: &str) -> Option<&Field> {
        self.fields.iter().find(|field| fold(&field.name) == fold(name))
    }

    /// Returns a topic by its name, in any case and with any punctuation.
    pub fn topic(&self, name: &str) -> Option<&Topic> {
        self.topics.iter().find(|topic| fold(&topic.name) == fold(name))
    }
}

/// Returns all kinds, by name.
pub fn all() -> &'static [Kind] {
    &FILE.kind
}

pub fn find(name: &str) -> Option<&'static Kind> {
    all().iter().find(|kind| kind.name == name)
}

/// Returns the letters and digits of a name in lower case, so that `Transfer Tool` equals `transfer_tool`.
pub(super) fn fold(name: &str) -> String {
    name.chars().filter(|letter| letter.is_alphanumeric()).flat_map(char::to_lowercase).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use machine::control::obligations::DEVICE_TOPICS;
    use model::register::kind;

    #[test]
    fn the_kinds_are_consistent() {
        assert!(all().is_sorted_by(|left, right| left.name < right.name));
        for kind in all() {
            assert!(!kind.about.is_empty(), "{}", kind.name);
            let mut named = kind.published.iter().chain(kind.published_if.keys());
            assert!(named.all(|name| kind.field(name).is_some()), "{}", kind.name);
            for field in &kind.fields {
                assert!(field.aliases.values().all(|choice| field.choices.contains(choice)), "{}", field.name);
            }
        }
        let vulnerability = find(VULNERABILITY).unwrap();
        let severities: Vec<String> = vulnerability.deadlines.iter().map(|one| one.severity.clone()).collect();
        assert_eq!(severities, vulnerability.field("severity").unwrap().choices);
    }

    #[test]
    fn the_topics_that_code_names_exist() {
        let of_devices = DEVICE_TOPICS.map(|topic| (kind::DEVICE, topic));
        for (kind, topic) in of_devices.into_iter().chain([(ENQUIRY, ANSWER), (SERVER, SCAN)]) {
            assert_eq!(find(kind).unwrap().topic(topic).unwrap().name, topic);
        }
    }
}
