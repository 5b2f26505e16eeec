//! The measures in OSCAL 1.2.1 (JSON): a catalog, a component definition, and assessment results.

use super::labels::{self, SAMPLE_MARK, format_rfc3339};
use super::report_data::ReportData;
use crate::types::{Assessment, CheckKind, MeasureState, MeasureView};
use serde_json::{Value, json};

const OSCAL_VERSION: &str = "1.2.1";
/// The namespace of the properties that OSCAL does not define.
const PROPERTY_NAMESPACE: &str = "urn:holdfast:oscal";
/// The namespace of names that are URLs (RFC 9562, 6.6).
const URL_NAMESPACE: u128 = 0x6ba7_b811_9dad_11d1_80b4_00c0_4fd4_30c8;

pub(super) fn catalog(assessment: &Assessment) -> String {
    let control = |measure: &MeasureView| {
        let mut props = vec![property("class", labels::class_label(measure)), property("owner", &measure.owner)];
        props.extend(measure.iso.iter().map(|id| property("iso-27001-2022", id)));
        props.extend(measure.gdpr.iter().map(|article| property("gdpr-article", article)));
        let statement = json!({"id": statement_id(measure), "name": "statement", "prose": measure.text});
        json!({"id": measure.id, "title": single_line(&measure.title), "props": props, "parts": [statement]})
    };
    let sections = assessment.measures.chunk_by(|left, right| left.section == right.section).enumerate();
    let groups = sections.map(|(index, measures)| {
        let controls: Vec<Value> = measures.iter().map(control).collect();
        json!({"id": format!("section-{index}"), "title": single_line(&measures[0].section), "controls": controls})
    });
    render_document("catalog", "Measures", assessment, json!({"groups": groups.collect::<Vec<_>>()}))
}

pub(super) fn component_definition(assessment: &Assessment) -> String {
    let requirement = |measure: &MeasureView| {
        let mut props = vec![property("class", labels::class_label(measure))];
        props.extend(measure.lowered.iter().map(|reason| property("not-enforced", reason)));
        props.extend(measure.waits_for.iter().map(|feature| property("waits-for", feature)));
        json!({"uuid": name_uuid(&measure.id), "control-id": measure.id, "description": measure.carried_by, "props": props})
    };
    let requirements: Vec<Value> = assessment.measures.iter().map(requirement).collect();
    let implementation = json!({"uuid": name_uuid("implementation"), "source": "oscal-catalog.json",
        "description": "The way in which the platform carries each measure.",
        "implemented-requirements": requirements});
    let component = json!({"uuid": name_uuid("component"), "type": "software", "title": "Holdfast",
        "description": "A multi-region store for tenants' data, with a SIEM.",
        "control-implementations": [implementation]});
    render_document(
        "component-definition",
        "Implementation of the measures",
        assessment,
        json!({"components": [component]}),
    )
}

pub(super) fn assessment_results(data: &ReportData) -> String {
    let ReportData { assessment, period_ms, .. } = data;
    let run_id = format!("{}/{}", labels::scope_label(assessment), assessment.at_ms);
    let mut observations = Vec::new();
    let mut findings = Vec::new();
    for measure in &assessment.measures {
        let measure_observations = oscal_observations(measure, &run_id, assessment.at_ms);
        findings.push(oscal_finding(measure, &run_id, &measure_observations));
        observations.extend(measure_observations);
    }
    let history = if data.gaps_are_recorded { "recorded since the probes were set up" } else { "not recorded" };
    let plan_link = format!("#{}", name_uuid("plan"));
    let result = json!({"uuid": name_uuid(&format!("{run_id}/result")), "title": "State of the measures",
        "description": format!("Findings are the state at {}. Risks are the exceptions, and the missed reviews and \
            gaps of the period. Gaps are {history}.", format_rfc3339(assessment.at_ms)),
        "start": format_rfc3339(period_ms.start), "end": format_rfc3339(period_ms.end),
        "links": [{"href": plan_link, "rel": "reference"}],
        "reviewed-controls": {"control-selections": [{"include-all": {}}]},
        "observations": observations, "findings": findings, "risks": oscal_risks(data, &run_id)});
    let plan = json!({"uuid": name_uuid("plan"), "title": "Assessment plan",
        "description": "The platform runs all checks of its catalogue continuously."});
    let body = json!({"import-ap": {"href": plan_link}, "results": [result], "back-matter": {"resources": [plan]}});
    render_document("assessment-results", "Assessment of the measures", assessment, body)
}

fn oscal_observations(measure: &MeasureView, run_id: &str, now_ms: u64) -> Vec<Value> {
    let observations = measure.checks.iter().enumerate().map(|(index, check)| {
        let mut props = vec![
            property("basis", labels::method_label(check.kind)),
            property("result", labels::result_label(check.state)),
        ];
        props.extend(check.sample.then(|| property("sample", SAMPLE_MARK)));
        let method = if check.kind == CheckKind::Probe { "TEST" } else { "EXAMINE" };
        json!({"uuid": name_uuid(&format!("{run_id}/{}/{index}", measure.id)), "title": single_line(&check.name),
            "description": escape_markdown(&format!("{} Finding: {}", check.holds, check.detail)), "props": props,
            "methods": [method], "collected": format_rfc3339(check.at_ms.unwrap_or(now_ms))})
    });
    observations.collect()
}

fn oscal_finding(measure: &MeasureView, run_id: &str, observations: &[Value]) -> Value {
    let (state, reason) = match measure.state {
        MeasureState::Satisfied => ("satisfied", "pass"),
        MeasureState::Failed => ("not-satisfied", "fail"),
        _ => ("not-satisfied", "other"),
    };
    let related: Vec<Value> =
        observations.iter().map(|observation| json!({"observation-uuid": observation["uuid"]})).collect();
    json!({"uuid": name_uuid(&format!("{run_id}/{}", measure.id)), "title": single_line(&measure.title), "description": measure.text,
        "props": [property("state", labels::state_label(measure.state)), property("class", labels::class_label(measure))],
        "target": {"type": "statement-id", "target-id": statement_id(measure),
            "status": {"state": state, "reason": reason}},
        "related-observations": related, "remarks": measure.next.as_deref().map(escape_markdown)})
}

fn oscal_risks(data: &ReportData, run_id: &str) -> Vec<Value> {
    let status = |is_open: bool| if is_open { "open" } else { "closed" };
    let gaps = data.gaps.iter().map(|gap| {
        let until = gap.until_ms.map_or_else(|| "now".to_owned(), format_rfc3339);
        let when =
            format!("State '{}' from {} until {until}.", labels::state_label(gap.state), format_rfc3339(gap.from_ms));
        (format!("Gap of {}", gap.id), when, &gap.detail, status(gap.until_ms.is_none()))
    });
    let reviews = data.missed_reviews.iter().map(|review| {
        let when =
            format!("Overdue from {} until {}.", format_rfc3339(review.from_ms), format_rfc3339(review.until_ms));
        let title = format!("Missed review of {} ({})", review.subject, review.tenant);
        (title, when, &review.detail, status(review.is_open))
    });
    let exceptions = data.assessment.measures.iter().filter_map(|measure| {
        let exception = measure.exception.as_ref()?;
        let when = format!("Approved by {} until {}.", exception.approver, format_rfc3339(exception.until_ms));
        Some((format!("Exception from {}", measure.id), when, &exception.reason, "deviation-approved"))
    });
    let risks = gaps.chain(reviews).chain(exceptions).enumerate().map(|(index, (title, when, reason, status))| {
        json!({"uuid": name_uuid(&format!("{run_id}/risk/{index}")), "title": single_line(&escape_markdown(&title)),
            "description": escape_markdown(&when), "statement": escape_markdown(reason), "status": status})
    });
    risks.collect()
}

/// Adds the id and the metadata to a model, and returns the file.
fn render_document(model: &str, title: &str, assessment: &Assessment, mut body: Value) -> String {
    let mark = if assessment.sample { "SAMPLE: " } else { "" };
    let scope = labels::scope_label(assessment);
    body["uuid"] = name_uuid(&format!("{scope}/{}/{model}", assessment.at_ms)).into();
    body["metadata"] = json!({"title": format!("{mark}{title}: {scope}"), "last-modified": format_rfc3339(assessment.at_ms),
        "version": env!("CARGO_PKG_VERSION"), "oscal-version": OSCAL_VERSION,
        "remarks": assessment.sample.then_some(SAMPLE_MARK)});
    prune(&mut body);
    format!("{:#}\n", json!({ model: body }))
}

/// Removes the members that are null or empty lists, which OSCAL forbids.
fn prune(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(prune),
        Value::Object(members) => {
            members.retain(|_, member| !member.is_null() && member.as_array().is_none_or(|items| !items.is_empty()));
            members.values_mut().for_each(prune);
        }
        _ => {}
    }
}

fn property(name: &str, value: &str) -> Value {
    json!({"name": name, "ns": PROPERTY_NAMESPACE, "value": single_line(value)})
}

fn statement_id(measure: &MeasureView) -> String {
    format!("{}_smt", measure.id)
}

/// Puts a text on one line, as titles and properties must be.
fn single_line(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Escapes the characters with which a user's text could put HTML, links or images into OSCAL's Markdown.
fn escape_markdown(text: &str) -> String {
    ['\\', '<', '[', '{'].into_iter().fold(text.to_owned(), |text, mark| text.replace(mark, &format!("\\{mark}")))
}

/// Returns the UUID of a name (RFC 9562, version 5), so that the same thing has the same id in every export.
fn name_uuid(name: &str) -> String {
    let input = [URL_NAMESPACE.to_be_bytes().as_slice(), format!("{PROPERTY_NAMESPACE}:{name}").as_bytes()].concat();
    let mut hash = keyring::mac::sha1(&input);
    hash[6] = (hash[6] & 0x0f) | 0x50;
    hash[8] = (hash[8] & 0x3f) | 0x80;
    [0..4, 4..6, 6..8, 8..10, 10..16].map(|part| hex::encode(&hash[part])).join("-")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reports::report_data::sample_data;

    #[test]
    fn oscal_uuids_match_python_uuid5() {
        // Python: uuid.uuid5(uuid.NAMESPACE_URL, "urn:holdfast:oscal:plan")
        assert_eq!(name_uuid("plan"), "c9e9c957-879c-547d-b7a9-2afebc3d60fc");
    }

    #[test]
    fn oscal_results_do_not_overstate_accepted_risks_or_attestations() {
        let document: Value = serde_json::from_str(&assessment_results(&sample_data("<b>"))).unwrap();
        let result = &document["assessment-results"]["results"][0];
        assert_eq!(result["findings"][0]["target"]["status"]["state"], "not-satisfied");
        assert_eq!(result["observations"][0]["methods"], json!(["EXAMINE"]));
        let statuses: Vec<_> = result["risks"].as_array().unwrap().iter().map(|risk| risk["status"].clone()).collect();
        assert_eq!(statuses, ["open", "open", "deviation-approved"]);
        assert_eq!(result["risks"][2]["statement"], "\\<b>");
        assert_eq!(document["assessment-results"]["metadata"]["remarks"], SAMPLE_MARK);
    }
}
