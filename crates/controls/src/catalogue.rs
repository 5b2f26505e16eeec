//! The catalogue of measures, from `cluster/controls/measures/`. It is compiled in, so no cluster can weaken it.

use crate::types::MeasureClass;
use serde::{Deserialize, Deserializer};
use std::collections::BTreeMap;
use std::sync::LazyLock;

macro_rules! files {
    ($($name:literal),*) => { [$(include_str!(concat!("../../../cluster/controls/measures/", $name, ".toml"))),*] };
}

const FILES: [&str; 14] = files![
    "00-preamble",
    "01-physical-access",
    "02-storage",
    "03-denial-of-use",
    "04-data-access",
    "05-transmission",
    "06-data-entry",
    "07-contracts",
    "08-availability",
    "09-recoverability",
    "10-reliability",
    "11-separation",
    "12-users",
    "13-instructions"
];

/// The sections, in the order of the specification.
pub static SECTIONS: LazyLock<Vec<CatalogueSection>> = LazyLock::new(|| {
    FILES.iter().map(|text| toml::from_str(text).unwrap_or_else(|error| panic!("invalid catalogue: {error}"))).collect()
});

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CatalogueSection {
    pub title: String,
    #[serde(rename = "measure")]
    pub measures: Vec<Measure>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Measure {
    /// The id, such as `tom-4.7.2`.
    pub id: String,
    pub title: String,
    /// The requirement of the specification.
    pub text: String,
    /// A description of how the platform implements it.
    pub carried_by: String,
    pub class: MeasureClass,
    /// The part that is not enforced although it was planned to be, and the reason.
    pub lowered: Option<String>,
    /// The feature that does not exist yet, and without which the measure cannot be satisfied.
    pub waits_for: Option<String>,
    /// The office that is responsible for it.
    pub owner: String,
    /// The maximum age of a probe's result, an observation or evidence, in milliseconds.
    #[serde(rename = "freshness", deserialize_with = "deserialize_duration")]
    pub freshness_ms: u64,
    /// Controls of ISO/IEC 27001:2022 Annex A, such as `A.5.18`.
    pub iso: Vec<String>,
    /// Articles of the GDPR, such as `32(1)(b)`.
    pub gdpr: Vec<String>,
    /// The checks, all of which must pass.
    pub checks: Vec<MeasureCheck>,
}

#[derive(Debug, Deserialize)]
#[serde(untagged, deny_unknown_fields)]
pub enum MeasureCheck {
    /// A probe of `cluster/controls/probes/` has tried the violation in every region, and was refused.
    Probe { probe: String },
    /// An observation (`replica::observation`) has passed for each subject.
    Observed {
        observed: String,
        per: ObservationScope,
        /// The claim that is true if the check passes.
        holds: String,
        /// The remedy if it does not pass.
        next: String,
    },
    /// A [`crate::condition::Condition`] holds now.
    Condition { condition: String },
    /// The open entries of a kind are valid, and there is at least one.
    Register {
        register: String,
        /// The values that an entry's fields must have for it to count. Of a list, one item must be equal.
        #[serde(default)]
        only: BTreeMap<String, String>,
        /// The topic on which each entry needs evidence that has passed and is recent enough.
        topic: Option<String>,
        /// Whether every enabled person of the tenant must have acknowledged each entry.
        #[serde(default)]
        acknowledged: bool,
        /// Whether it reads the register of each customer's tenant, and not that of the platform.
        #[serde(default)]
        of_tenants: bool,
    },
}

/// The unit for which an observation is required. The observation's subject is the unit's name, or `cluster`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ObservationScope {
    Node,
    Region,
    Cluster,
}

/// Returns all measures, each with its section.
pub fn all_measures() -> impl Iterator<Item = (&'static CatalogueSection, &'static Measure)> {
    SECTIONS.iter().flat_map(|section| section.measures.iter().map(move |measure| (section, measure)))
}

/// Returns the measure with an id. The prefix `tom-` is optional, and case is ignored.
pub fn find_measure(id: &str) -> Option<&'static Measure> {
    let id = id.trim().to_lowercase();
    let number = id.strip_prefix("tom-").unwrap_or(&id);
    all_measures().map(|(_, measure)| measure).find(|measure| measure.id.strip_prefix("tom-") == Some(number))
}

/// Reads a duration such as `7d` into milliseconds.
pub(crate) fn deserialize_duration<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
    model::duration::parse(&String::deserialize(deserializer)?).map_err(serde::de::Error::custom)
}

/// The observations whose findings would help an intruder. Tenants get only their results.
pub(crate) const CONFIDENTIAL_OBSERVATIONS: [&str; 2] = ["kernel", "machine-ports"];
