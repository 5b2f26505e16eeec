//! The measures in OSCAL 1.2.1 (JSON): a catalog, a component definition, and assessment results.

use super::dossier::Dossier;
use super::words::{self, SAMPLE, instant};
use crate::types::{Assessment, CheckKind, MeasureState, MeasureView};
use serde_json::{Value, json};

const OSCAL_VERSION: &str = "1.2.1";
/// The namespace of the properties that OSCAL does not define.
const PROPERTIES: &str = "urn:holdfast:oscal";
/// The namespace of names that are URLs (RFC 9562, 6.6).
const URL_NAMESPACE: u128 = 0x6ba7_b811_9dad_11d1_80b4_00c0_4fd4_30c8;

pub(super) fn catalog(assessment: &Assessment) -> String {
    let control = |measure: &MeasureView| {
        let mut props = vec![property("class", words::class(measure)), property("owner", &measure.owner)];
        props.extend(measure.iso.iter().map(|id| property("iso-27001-2022", id)));
        props.extend(measure.gdpr.iter().map(|article| property("gdpr-article", article)));
        let statement = json!({"id": statement_id(measure), "name": "statement", "prose": measure.text});
        json!({"id": measure.id, "title": line(&measure.title), "props": props, "parts": [statement]})
    };
    let sections = assessment.measures.chunk_by(|one, next| one.section == next.section).enumerate();
    let groups = sections.map(|(number, measures)| {
        let controls: Vec<Value> = measures.iter().map(control).collect();
        json!({"id": format!("section-{number}"), "title": line(&measures[0].section), "controls": controls})
    });
    document("catalog", "Measures", assessment, json!({"groups": groups.collect::<Vec<_>>()}))
}

pub(super) fn component_definition(assessment: &Assessment) -> String {
    let requirement = |measure: &MeasureView| {
        let mut props = vec![property("class", words::class(measure))];
        props.extend(measure.lowered.iter().map(|why| property("not-enforced", why)));
        props.extend(measure.waits_for.iter().map(|feature| property("waits-for", feature)));
        json!({"uuid": uuid(&measure.id), "control-id": measure.id, "description": measure.carried_by, "props": props})
    };
    let requirements: Vec<Value> = assessment.measures.iter().map(requirement).collect();
    let implementation = json!({"uuid": uuid("implementation"), "source": "oscal-catalog.json",
        "description": "The way in which the platform carries each measure.",
        "implemented-requirements": requirements});
    let component = json!({"uuid": uuid("component"), "type": "software", "title": "Holdfast",
        "description": "A multi-region store for tenants' data, with a SIEM.",
        "control-implementations": [implementation]});
    document("component-definition", "Implementation of the measures", assessment, json!({"components": [component]}))
}

pub(super) fn assessment_results(dossier: &Dossier) -> String {
    let Dossier { assessment, period_ms, .. } = dossier;
    let run = format!("{}/{}", words::scope(assessment), assessment.at_ms);
    let mut observations = Vec::new();
    let mut findings = Vec::new();
    for measure in &assessment.measures {
        let own = observations_of(measure, &run, assessment.at_ms);
        findings.push(finding(measure, &run, &own));
        observations.extend(own);
    }
    let history = if dossier.is_recorded { "recorded since the probes were set up" } else { "not recorded" };
    let plan_link = format!("#{}", uuid("plan"));
    let result = json!({"uuid": uuid(&format!("{run}/result")), "title": "State of the measures",
        "description": format!("Findings are the state at {}. Risks are the exceptions, and the missed reviews and \
            gaps of the period. Gaps are {history}.", instant(assessment.at_ms)),
        "start": instant(period_ms.start), "end": instant(period_ms.end),
        "links": [{"href": plan_link, "rel": "reference"}],
        "reviewed-controls": {"control-selections": [{"include-all": {}}]},
        "observations": observations, "findings": findings, "risks": risks(dossier, &run)});
    let plan = json!({"uuid": uuid("plan"), "title": "Assessment plan",
        "description": "The platform runs all checks of its catalogue continuously."});
    let body = json!({"import-ap": {"href": plan_link}, "results": [result], "back-matter": {"resources": [plan]}});
    document("assessment-results", "Assessment of the measures", assessment, body)
}

fn observations_of(measure: &MeasureView, run: &str, now_ms: u64) -> Vec<Value> {
    let observations = measure.checks.iter().enumerate().map(|(number, check)| {
        let mut props =
            vec![property("basis", words::method(check.kind)), property("result", words::result(check.state))];
        props.extend(check.sample.then(|| property("sample", SAMPLE)));
        let method = if check.kind == CheckKind::Probe { "TEST" } else { "EXAMINE" };
        json!({"uuid": uuid(&format!("{run}/{}/{number}", measure.id)), "title": line(&check.name),
            "description": literal(&format!("{} Finding: {}", check.holds, check.detail)), "props": props,
            "methods": [method], "collected": instant(check.at_ms.unwrap_or(now_ms))})
    });
    observations.collect()
}

fn finding(measure: &MeasureView, run: &str, observations: &[Value]) -> Value {
    let (state, reason) = match measure.state {
        MeasureState::Satisfied => ("satisfied", "pass"),
        MeasureState::Failed => ("not-satisfied", "fail"),
        _ => ("not-satisfied", "other"),
    };
    let related: Vec<Value> = observations.iter().map(|one| json!({"observation-uuid": one["uuid"]})).collect();
    json!({"uuid": uuid(&format!("{run}/{}", measure.id)), "title": line(&measure.title), "description": measure.text,
        "props": [property("state", words::state(measure.state)), property("class", words::class(measure))],
        "target": {"type": "statement-id", "target-id": statement_id(measure),
            "status": {"state": state, "reason": reason}},
        "related-observations": related, "remarks": measure.next.as_deref().map(literal)})
}

fn risks(dossier: &Dossier, run: &str) -> Vec<Value> {
    let status = |is_open: bool| if is_open { "open" } else { "closed" };
    let gaps = dossier.gaps.iter().map(|gap| {
        let until = gap.until_ms.map_or_else(|| "now".to_owned(), instant);
        let when = format!("State '{}' from {} until {until}.", words::state(gap.state), instant(gap.from_ms));
        (format!("Gap of {}", gap.id), when, &gap.detail, status(gap.until_ms.is_none()))
    });
    let reviews = dossier.missed_reviews.iter().map(|review| {
        let when = format!("Overdue from {} until {}.", instant(review.from_ms), instant(review.until_ms));
        let title = format!("Missed review of {} ({})", review.subject, review.tenant);
        (title, when, &review.detail, status(review.is_open))
    });
    let exceptions = dossier.assessment.measures.iter().filter_map(|measure| {
        let exception = measure.exception.as_ref()?;
        let when = format!("Approved by {} until {}.", exception.approver, instant(exception.until_ms));
        Some((format!("Exception from {}", measure.id), when, &exception.reason, "deviation-approved"))
    });
    let risks = gaps.chain(reviews).chain(exceptions).enumerate().map(|(number, (title, when, why, status))| {
        json!({"uuid": uuid(&format!("{run}/risk/{number}")), "title": line(&literal(&title)),
            "description": literal(&when), "statement": literal(why), "status": status})
    });
    risks.collect()
}

/// Adds the id and the metadata to a model, and returns the file.
fn document(model: &str, title: &str, assessment: &Assessment, mut body: Value) -> String {
    let mark = if assessment.sample { "SAMPLE: " } else { "" };
    let scope = words::scope(assessment);
    body["uuid"] = uuid(&format!("{scope}/{}/{model}", assessment.at_ms)).into();
    body["metadata"] = json!({"title": format!("{mark}{title}: {scope}"), "last-modified": instant(assessment.at_ms),
        "version": env!("CARGO_PKG_VERSION"), "oscal-version": OSCAL_VERSION,
        "remarks": assessment.sample.then_some(SAMPLE)});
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
    json!({"name": name, "ns": PROPERTIES, "value": line(value)})
}

fn statement_id(measure: &MeasureView) -> String {
    format!("{}_smt", measure.id)
}

/// Puts a text on one line, as titles and properties must be.
fn line(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Escapes the characters with which a user's text could put HTML, links or images into OSCAL's Markdown.
fn literal(text: &str) -> String {
    ['\\', '<', '[', '{'].into_iter().fold(text.to_owned(), |text, mark| text.replace(mark, &format!("\\{mark}")))
}

/// Returns the UUID of a name (RFC 9562, version 5), so that the same thing has the same id in every export.
fn uuid(name: &str) -> String {
    let named = [URL_NAMESPACE.to_be_bytes().as_slice(), format!("{PROPERTIES}:{name}").as_bytes()].concat();
    let mut hash = keyring::mac::sha1(&named);
    hash[6] = (hash[6] & 0x0f) | 0x50;
    hash[8] = (hash[8] & 0x3f) | 0x80;
    [0..4, 4..6, 6..8, 8..10, 10..16].map(|part| hex::encode(&hash[part])).join("-")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reports::dossier::sample;

    #[test]
    fn ids_are_those_of_another_program() {
        // Python: uuid.uuid5(uuid.NAMESPACE_URL, "urn:holdfast:oscal:plan")
        assert_eq!(uuid("plan"), "c9e9c957-879c-547d-b7a9-2afebc3d60fc");
    }

    #[test]
    fn an_accepted_risk_is_not_satisfied_and_an_attestation_is_no_test() {
        let document: Value = serde_json::from_str(&assessment_results(&sample("<b>"))).unwrap();
        let result = &document["assessment-results"]["results"][0];
        assert_eq!(result["findings"][0]["target"]["status"]["state"], "not-satisfied");
        assert_eq!(result["observations"][0]["methods"], json!(["EXAMINE"]));
        let statuses: Vec<_> = result["risks"].as_array().unwrap().iter().map(|risk| risk["status"].clone()).collect();
        assert_eq!(statuses, ["open", "open", "deviation-approved"]);
        assert_eq!(result["risks"][2]["statement"], "\\<b>");
        assert_eq!(document["assessment-results"]["metadata"]["remarks"], SAMPLE);
    }
}
