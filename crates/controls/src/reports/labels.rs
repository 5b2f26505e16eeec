//! The labels of states and kinds of checks, and the formats of times, which all documents share.

pub(super) use crate::registers::dates::format_day;
use crate::types::{Assessment, CheckKind, CheckState, MeasureClass, MeasureState, MeasureView};

/// The mark of documents that rest on a sample company.
pub(super) const SAMPLE_MARK: &str = "SAMPLE COMPANY: made-up entries, no evidence about a real one";

pub(super) const fn state_label(state: MeasureState) -> &'static str {
    match state {
        MeasureState::Satisfied => "satisfied",
        MeasureState::NoEvidence => "no evidence",
        MeasureState::Failed => "failed",
        MeasureState::Waiting => "waiting",
        MeasureState::NotApplicable => "not applicable",
        MeasureState::RiskAccepted => "risk accepted",
    }
}

pub(super) const IN_PART: &str = "satisfied in part";

pub(super) const fn verdict_label(measure: &MeasureView) -> &'static str {
    if measure.in_part { IN_PART } else { state_label(measure.state) }
}

pub(super) const fn result_label(state: CheckState) -> &'static str {
    match state {
        CheckState::Passed => "passed",
        CheckState::Missing => "no result",
        CheckState::Failed => "failed",
    }
}

pub(super) const fn method_label(kind: CheckKind) -> &'static str {
    match kind {
        CheckKind::Probe => "violation tried",
        CheckKind::Observation => "observed",
        CheckKind::Attestation => "attested, not enforced",
    }
}

/// Returns the way in which a measure is carried. One that has only attestations is never called enforced.
pub(super) fn class_label(measure: &MeasureView) -> &'static str {
    match measure.class {
        MeasureClass::Organisational => "organisational",
        MeasureClass::Evidenced => "evidenced",
        MeasureClass::Enforced if measure.checks.iter().all(|check| check.kind == CheckKind::Attestation) => "attested",
        MeasureClass::Enforced if measure.lowered.is_some() => "enforced in part",
        MeasureClass::Enforced => "enforced",
    }
}

/// Returns the tenant or the cluster that an assessment is about.
pub(super) fn scope_label(assessment: &Assessment) -> String {
    match &assessment.tenant {
        Some(tenant) => format!("tenant {tenant} of cluster {}", assessment.cluster),
        None => format!("cluster {}", assessment.cluster),
    }
}

/// Formats Unix milliseconds as RFC 3339, to the second. A time out of range becomes the end of the year 9999.
pub(super) fn format_rfc3339(ms: u64) -> String {
    let time = jiff::Timestamp::from_second((ms / 1_000).cast_signed());
    time.map_or_else(|_| "9999-12-31T23:59:59Z".to_owned(), |time| time.to_string())
}

/// Formats Unix milliseconds as `2026-03-02 09:00`, in UTC.
pub(super) fn format_minute(ms: u64) -> String {
    format_rfc3339(ms).replace('T', " ").chars().take("2026-03-02 09:00".len()).collect()
}

/// Formats a duration in its largest unit.
pub(super) fn format_duration(ms: u64) -> String {
    match ms / 1_000 {
        _ if ms == 0 => "none".to_owned(),
        seconds @ ..60 => format!("{} s", seconds.max(1)),
        seconds @ ..7_200 => format!("{} min", seconds / 60),
        seconds @ ..172_800 => format!("{} h", seconds / 3_600),
        seconds => format!("{} days", seconds / 86_400),
    }
}

/// Returns a text for readers who are not operators: without backticks, and with each sentence cut before its first
/// command.
pub(super) fn strip_commands(text: &str) -> String {
    let retained = text.split_inclusive(". ").filter_map(|sentence| {
        let Some(command) = ["`holdfast ", "`GET /"].iter().filter_map(|start| sentence.find(start)).min() else {
            return Some(sentence.to_owned());
        };
        let end = [": ", "; ", ", "].iter().filter_map(|stop| sentence[..command].rfind(stop)).max()?;
        let retained = &sentence[..end];
        Some(format!("{retained}{}. ", if retained.rfind('(') > retained.rfind(')') { ")" } else { "" }))
    });
    retained.collect::<String>().trim_end().replace('`', "")
}
