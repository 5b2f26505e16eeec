//! The documents about the measures that are made for auditors and customers.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A document about the measures.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ControlsExport {
    /// The printable report for a period, in HTML.
    Report,
    /// The statement of applicability for ISO/IEC 27001:2022, in CSV.
    Soa,
    /// The record of processing activities of GDPR article 30, in CSV.
    #[serde(rename = "article-30")]
    Article30,
    /// The measures as an OSCAL catalog, in JSON.
    OscalCatalog,
    /// The way in which each is carried as an OSCAL component definition, in JSON.
    OscalComponentDefinition,
    /// The checks and gaps as OSCAL assessment results, in JSON.
    OscalAssessmentResults,
    /// The signed and countersigned bundle of evidence, in JSON.
    Evidence,
    /// The public audit key of the region that responds, as a line of text.
    Key,
}
