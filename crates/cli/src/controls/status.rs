//! `holdfast controls status`, `next` and `explain`: the state of the measures, the steps, and the checks behind one.

use crate::connection::{Remote, Response, with_query};
use crate::terminal::show::{self, comma_list, format_time, span, text_if, to_text};
use anyhow::{Result, ensure};
use clap::Args;
use controls::types::{Assessment, CheckKind, CheckView, MeasureClass, MeasureDetail, MeasureState, MeasureView};
use holdfast_client::encode;
use serde_json::{Value, json};

const FINDINGS_MAX: usize = 3;
const STATES: [MeasureState; 6] = [
    MeasureState::Satisfied,
    MeasureState::NoEvidence,
    MeasureState::Failed,
    MeasureState::Waiting,
    MeasureState::NotApplicable,
    MeasureState::RiskAccepted,
];
const SAMPLE_WARNING: &str = "SAMPLE: the registers have made-up entries, so this proves nothing about a real company.";

#[derive(Args)]
pub struct MeasureStatusArgs {
    /// The tenant. Default: your own, which for the platform's accounts is the whole cluster.
    #[arg(long)]
    tenant: Option<String>,
    /// List only the measures in this state: satisfied, no-evidence, failed, waiting, not-applicable or risk-accepted.
    #[arg(long, value_parser = show::parse_enum::<MeasureState>)]
    state: Option<MeasureState>,
    /// Exit with status 1 if any measure has failed or lacks evidence.
    #[arg(long)]
    check: bool,
    /// With --check, also if any holds only in part.
    #[arg(long, requires = "check")]
    whole: bool,
}

#[derive(Args)]
pub struct NextArgs {
    /// The tenant. Default: your own, which for the platform's accounts is the whole cluster.
    #[arg(long)]
    tenant: Option<String>,
}

#[derive(Args)]
pub struct ExplainArgs {
    /// The id of the measure, such as tom-4.7.2.
    id: String,
    /// The tenant. Default: your own, which for the platform's accounts is the whole cluster.
    #[arg(long)]
    tenant: Option<String>,
}

pub async fn status(
    remote: &Remote,
    MeasureStatusArgs { tenant, state, check, whole }: MeasureStatusArgs,
) -> Result<()> {
    let mut response = remote.connect().await?.get(&with_query("/v1/controls", [("tenant", tenant)])).await?;
    let assessment: Assessment = response.parse()?;
    if let Some((state, measures)) = state.zip(response.0["measures"].as_array_mut()) {
        measures.retain(|measure| measure["state"] == to_text(&state));
    }
    remote.print(&response, |filtered: Assessment| {
        format!("{}\n\n{}", format_measures(&filtered), format_counts(&assessment))
    })?;
    let open = count(&assessment, MeasureState::Failed) + count(&assessment, MeasureState::NoEvidence);
    ensure!(!check || open == 0, "{open} measures have failed or lack evidence");
    let in_part = assessment.measures.iter().filter(|measure| measure.in_part).count();
    ensure!(!whole || in_part == 0, "{in_part} measures hold only in part");
    Ok(())
}

pub async fn next(remote: &Remote, NextArgs { tenant }: NextArgs) -> Result<()> {
    let assessment: Assessment =
        remote.connect().await?.read(&with_query("/v1/controls", [("tenant", tenant)])).await?;
    let steps = controls::steps::next_steps(&assessment);
    let mut lines = Vec::new();
    for (number, step) in (1..).zip(&steps) {
        lines.push(format!("{number:>2}. {} Measures that wait for it: {}", step.does, step.measures.len()));
        lines.extend(step.by.iter().map(|people| format!("    by    {people}")));
        lines.extend(step.commands.iter().map(|command| format!("    run   {command}")));
        let findings = step.findings.iter().take(FINDINGS_MAX);
        lines.extend(findings.map(|(name, detail)| format!("    why   {name}: {detail}")));
        let more = step.findings.len().saturating_sub(FINDINGS_MAX);
        lines.extend((more > 0).then(|| format!("          and {more} more checks")));
        lines.push(String::new());
    }
    let has_files = steps.iter().any(|step| step.by.is_some());
    lines.extend(has_files.then(|| "`holdfast controls template FOLDER` writes the files of these steps.".to_owned()));
    lines.extend(steps.is_empty().then(|| "Nothing is left to do.".to_owned()));
    lines.push(format_counts(&assessment));
    remote.print(&Response(json!({"steps": steps})), |_: Value| show::join_lines(lines))
}

pub async fn explain(remote: &Remote, ExplainArgs { id, tenant }: ExplainArgs) -> Result<()> {
    let path = with_query(&format!("/v1/controls/{}", encode(&id)), [("tenant", tenant)]);
    remote.print(&remote.connect().await?.get(&path).await?, |detail: MeasureDetail| format_detail(&detail))
}

/// Returns the line with the number of measures in each state.
pub fn format_counts(assessment: &Assessment) -> String {
    let in_part = assessment.measures.iter().filter(|measure| measure.in_part).count();
    let counts = STATES.map(|state| match state {
        MeasureState::Satisfied => format!("{} satisfied, {in_part} in part", count(assessment, state) - in_part),
        _ => format!("{} {}", count(assessment, state), to_text(&state)),
    });
    format!("{} measures: {}{}", assessment.measures.len(), counts.join(", "), text_if(assessment.sample, " (SAMPLE)"))
}

fn count(assessment: &Assessment, state: MeasureState) -> usize {
    assessment.measures.iter().filter(|measure| measure.state == state).count()
}

fn format_measures(assessment: &Assessment) -> String {
    let scope = assessment.tenant.as_ref().map(|tenant| format!("the tenant {tenant} in ")).unwrap_or_default();
    let mut lines = vec![format!(
        "The measures of {scope}the cluster {}, at {}",
        assessment.cluster,
        format_time(assessment.at_ms)
    )];
    lines.extend(assessment.sample.then(|| SAMPLE_WARNING.to_owned()));
    let is_open = count(assessment, MeasureState::Failed) + count(assessment, MeasureState::NoEvidence) > 0;
    lines.extend(is_open.then(|| "`holdfast controls next` lists the steps in an order that works.".to_owned()));
    for section in assessment.measures.chunk_by(|a, b| a.section == b.section) {
        lines.extend([String::new(), section[0].section.clone()]);
        for measure in section {
            let id = &measure.id;
            let class = format_class(measure);
            let state = if measure.in_part { "in part".to_owned() } else { to_text(&measure.state) };
            let sample = text_if(measure.checks.iter().any(|check| check.sample), " [SAMPLE]");
            lines.push(format!("  {id:<10} {state:<14} {class:<25} {}{sample}", measure.title));
            lines.extend(reason(measure).map(|reason| format!("{:13}why:  {reason}", "")));
            lines.extend(measure.next.as_ref().map(|next| format!("{:13}next: {next}", "")));
        }
    }
    show::join_lines(lines)
}

/// Returns the class, and whether the measure rests on statements alone, or is enforced only in part.
fn format_class(measure: &MeasureView) -> String {
    let is_attested = |check: &CheckView| check.kind == CheckKind::Attestation;
    let note = if !measure.checks.is_empty() && measure.checks.iter().all(is_attested) {
        " (attested)"
    } else {
        text_if(measure.class == MeasureClass::Enforced && measure.lowered.is_some(), " (in part)")
    };
    format!("{}{note}", to_text(&measure.class))
}

/// Returns the reason of the exception, or the finding of the first of the worst checks.
fn reason(measure: &MeasureView) -> Option<String> {
    if let Some(exception) = &measure.exception {
        let reason = &exception.reason;
        let author = &exception.author;
        let approver = &exception.approver;
        return Some(format!("{reason} (asked by {author}, approved by {approver})"));
    }
    let worst = measure.checks.iter().rev().max_by_key(|check| check.state)?;
    let is_open = matches!(measure.state, MeasureState::Failed | MeasureState::NoEvidence);
    is_open.then(|| format!("{}: {}", worst.name, worst.detail))
}

fn format_detail(MeasureDetail { tenant, sample, measure, probes }: &MeasureDetail) -> String {
    let mut lines = vec![format!("{} {}", measure.id, measure.title), measure.text.clone(), String::new()];
    lines.extend(sample.then(|| SAMPLE_WARNING.to_owned()));
    let facts = [
        ("tenant", tenant.clone()),
        ("state", Some(to_text(&measure.state))),
        ("why", reason(measure)),
        ("next", measure.next.clone()),
        ("class", Some(format_class(measure))),
        ("carried by", Some(measure.carried_by.clone())),
        ("not enforced", measure.lowered.clone()),
        ("waits for", measure.waits_for.clone()),
        ("owner", Some(measure.owner.clone())),
        ("freshness", Some(span(measure.freshness_ms))),
        ("ISO 27001", Some(comma_list(&measure.iso))),
        ("GDPR", Some(comma_list(&measure.gdpr)).filter(|articles| !articles.is_empty())),
    ];
    lines.extend(facts.into_iter().filter_map(|(name, value)| Some(format!("{name:<13}{}", value?))));
    for check in &measure.checks {
        let (kind, verb) = match check.kind {
            CheckKind::Probe => ("probe", "tries"),
            CheckKind::Observation => ("observation", "holds"),
            CheckKind::Attestation => ("attestation, not enforcement:", "holds"),
        };
        let heading = format!("{}: {kind} {}{}", to_text(&check.state), check.name, text_if(check.sample, " [SAMPLE]"));
        lines.extend([String::new(), heading, format!("  {verb}  {}", check.holds)]);
        let steps = probes.iter().filter(|probe| check.kind == CheckKind::Probe && probe.name == check.name);
        lines.extend(steps.flat_map(|probe| &probe.steps).map(|step| format!("         - {step}")));
        lines.push(format!("  found  {}", check.detail));
        lines.extend(check.at_ms.map(|at_ms| format!("  as of  {}", format_time(at_ms))));
        lines.extend(check.next.as_ref().map(|next| format!("  next   {next}")));
    }
    show::join_lines(lines)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn assessment() -> Assessment {
        let check = json!({"name": "site/fire", "kind": "attestation", "holds": "It is inspected.", "state": "missing",
            "detail": "bern:\u{1b} too old", "next": "Inspect it.", "sample": true});
        let measure = json!({"id": "tom-8.3.1", "section": "Availability", "title": "Fire detection", "text": "",
            "carried_by": "", "class": "evidenced", "owner": "facilities", "freshness_ms": 1, "iso": [], "gdpr": [],
            "state": "no-evidence", "next": "Inspect it.", "checks": [check]});
        serde_json::from_value(json!({"cluster": "main", "at_ms": 0, "sample": true, "measures": [measure]})).unwrap()
    }

    #[test]
    fn compliance_status_shows_reason_and_next_step_for_unmet_control() {
        let listed = format_measures(&assessment());
        assert_eq!(
            listed.lines().skip(1).collect::<Vec<_>>(),
            [
                SAMPLE_WARNING,
                "`holdfast controls next` lists the steps in an order that works.",
                "",
                "Availability",
                "  tom-8.3.1  no-evidence    evidenced (attested)      Fire detection [SAMPLE]",
                "             why:  site/fire: bern:  too old",
                "             next: Inspect it.",
            ]
        );
        assert_eq!(
            format_counts(&assessment()),
            "1 measures: 0 satisfied, 0 in part, 1 no-evidence, 0 failed, 0 waiting, 0 not-applicable, 0 risk-accepted (SAMPLE)"
        );
    }

    #[test]
    fn compliance_control_details_distinguish_attestation_from_enforcement() {
        let measure = assessment().measures.remove(0);
        let explained = format_detail(&MeasureDetail { tenant: None, sample: false, measure, probes: Vec::new() });
        assert!(explained.contains("missing: attestation, not enforcement: site/fire [SAMPLE]"), "{explained}");
    }
}
