//! The statement of applicability: each control of ISO/IEC 27001:2022 Annex A, with the measures that serve it.
//!
//! It has ids only, because the standard's titles are under copyright. It must never claim a control without a measure.

use super::{labels, sheet};
use crate::types::{Assessment, MeasureState, MeasureView};
use std::collections::BTreeSet;

/// The clauses of Annex A, each with its theme and its number of controls.
const THEMES: [(u8, &str, u8); 4] =
    [(5, "organisational", 37), (6, "people", 8), (7, "physical", 14), (8, "technological", 34)];
const COLUMNS: [&str; 9] = [
    "control",
    "theme",
    "applicable",
    "state of its measures",
    "measures",
    "justification",
    "owners",
    "scope",
    "assessed (UTC)",
];
/// The states in the order in which one measure decides the state of a control.
const WORST_FIRST: [MeasureState; 6] = [
    MeasureState::Failed,
    MeasureState::NoEvidence,
    MeasureState::Waiting,
    MeasureState::RiskAccepted,
    MeasureState::Satisfied,
    MeasureState::NotApplicable,
];
const UNCOVERED: &str = "No measure of the platform covers this control. The company has to decide whether it \
                         applies, and show it by other means.";

pub(super) fn render_statement(assessment: &Assessment) -> String {
    let rows = annex_controls().map(|(id, theme)| control_row(assessment, id, theme));
    sheet::render_csv(&COLUMNS, rows.collect(), assessment.sample)
}

/// Returns the id and the theme of each control.
fn annex_controls() -> impl Iterator<Item = (String, &'static str)> {
    THEMES
        .into_iter()
        .flat_map(|(clause, theme, count)| (1..=count).map(move |number| (format!("A.{clause}.{number}"), theme)))
}

fn control_row(assessment: &Assessment, id: String, theme: &str) -> Vec<String> {
    let measures: Vec<&MeasureView> = assessment.measures.iter().filter(|measure| measure.iso.contains(&id)).collect();
    let worst = WORST_FIRST.into_iter().find(|state| measures.iter().any(|measure| measure.state == *state));
    let applicable = match worst {
        None => "not decided",
        Some(MeasureState::NotApplicable) => "no",
        Some(_) => "yes",
    };
    let is_in_part = worst == Some(MeasureState::Satisfied) && measures.iter().any(|measure| measure.in_part);
    let per_measure =
        |line: fn(&MeasureView) -> String| measures.iter().copied().map(line).collect::<Vec<_>>().join("\n");
    let owners: BTreeSet<&str> = measures.iter().map(|measure| measure.owner.as_str()).collect();
    vec![
        id,
        theme.to_owned(),
        applicable.to_owned(),
        if is_in_part { labels::IN_PART } else { worst.map_or("not covered", labels::state_label) }.to_owned(),
        per_measure(|measure| {
            format!("{} ({}): {}", measure.id, labels::class_label(measure), labels::verdict_label(measure))
        }),
        if measures.is_empty() { UNCOVERED.to_owned() } else { per_measure(justification) },
        Vec::from_iter(owners).join(", "),
        labels::scope_label(assessment),
        labels::format_minute(assessment.at_ms),
    ]
}

fn justification(measure: &MeasureView) -> String {
    let mut parts = vec![format!("{}: {}.", measure.id, measure.title.trim_end_matches('.'))];
    if !measure.gdpr.is_empty() {
        parts.push(format!("GDPR {}.", measure.gdpr.join(", ")));
    }
    parts.extend(measure.lowered.as_ref().map(|reason| format!("Not enforced: {reason}")));
    parts.extend(measure.waits_for.as_ref().map(|feature| format!("Waits for: {feature}")));
    parts.extend(measure.exception.as_ref().map(|exception| {
        let until = labels::format_day(exception.until_ms);
        format!("Exception until {until}, approved by {}: {}", exception.approver, exception.reason)
    }));
    parts.join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reports::report_data::sample_data;

    #[test]
    fn measure_catalogue_references_only_valid_iso_27001_controls() {
        let ids: BTreeSet<String> = annex_controls().map(|(id, _)| id).collect();
        assert_eq!(ids.len(), 93);
        for (_, measure) in crate::catalogue::all_measures() {
            assert!(measure.iso.iter().all(|id| ids.contains(id)), "{}: {:?}", measure.id, measure.iso);
        }
    }

    #[test]
    fn iso_control_takes_worst_state_of_its_measures() {
        let mut assessment = sample_data("Doors").assessment;
        assessment.measures.push(MeasureView { state: MeasureState::Satisfied, ..assessment.measures[0].clone() });
        let covered = control_row(&assessment, "A.7.2".into(), "physical");
        assert_eq!(covered[2..4], ["yes", "risk accepted"]);
        assert_eq!(covered[4], "tom-1.5 (attested): risk accepted\ntom-1.5 (attested): satisfied");
        assert!(covered[5].contains("Exception until 1970-01-02, approved by Doors"), "{}", covered[5]);
        assert_eq!(
            control_row(&assessment, "A.7.3".into(), "physical")[2..6],
            ["not decided", "not covered", "", UNCOVERED]
        );
        assessment.measures[0] = MeasureView { in_part: true, ..assessment.measures[1].clone() };
        assert_eq!(control_row(&assessment, "A.7.2".into(), "physical")[3], "satisfied in part");
    }
}
