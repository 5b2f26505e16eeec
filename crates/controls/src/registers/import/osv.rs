//! Reads records of OSV, and the output of osv-scanner. Withdrawn records are no findings.

use super::report::{Finding, Report, first_text, list};
use super::severity::Severity;
use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;
use std::collections::BTreeMap;

/// The severity of a record that has no rating. Somebody has to look at it soon.
const UNRATED: Severity = Severity::High;

/// One lock file or SBOM in the output of osv-scanner.
#[derive(Deserialize)]
struct Source<'a> {
    #[serde(borrow)]
    packages: Vec<Package<'a>>,
}

#[derive(Deserialize)]
struct Package<'a> {
    package: Value,
    /// The records that describe the same vulnerability.
    #[serde(default)]
    groups: Value,
    #[serde(borrow)]
    vulnerabilities: Option<Vec<&'a RawValue>>,
}

pub fn read_record<'a>(report: &mut Report<'a>, part: &'a RawValue) {
    if let Some(record) = current(report, part) {
        report.add(part, finding(&record, None));
    }
}

pub fn read_source<'a>(report: &mut Report<'a>, part: &'a RawValue) {
    let Some(source) = report.parse::<Source<'a>>(part, "a result of osv-scanner") else { return };
    for package in source.packages {
        let mut groups: BTreeMap<&str, &Value> = BTreeMap::new();
        for group in list(&package.groups) {
            groups.extend(list(&group["ids"]).iter().filter_map(Value::as_str).map(|id| (id, group)));
        }
        for part in package.vulnerabilities.into_iter().flatten() {
            let Some(record) = current(report, part) else { continue };
            let group = record["id"].as_str().and_then(|id| groups.get(id).copied());
            let scanned = |finding: Finding| Finding {
                advisory: group
                    .and_then(|group| first_text(list(&group["ids"])))
                    .map_or(finding.advisory, str::to_owned),
                component: name(&package.package),
                source: "osv-scanner".to_owned(),
                ..finding
            };
            report.add(part, finding(&record, group).map(scanned));
        }
    }
}

/// Returns a record, unless it is withdrawn or the report is full.
fn current<'a>(report: &mut Report<'a>, part: &'a RawValue) -> Option<Value> {
    let record = report.parse::<Value>(part, "a record of OSV");
    record.filter(|record| !report.is_full() && first_text([&record["withdrawn"]]).is_none())
}

fn finding(record: &Value, group: Option<&Value>) -> Result<Finding, String> {
    let id = first_text([&record["id"]]).ok_or("this is neither SARIF nor a record of OSV, which has an id")?;
    let affected = list(&record["affected"]);
    let parts = || affected.iter().chain([record]);
    let scores = || parts().flat_map(|part| list(&part["severity"])).map(|one| &one["score"]);
    let words = parts().map(|part| &part["database_specific"]["severity"]);
    let rated = scores().chain(words).chain(group.map(|group| &group["max_severity"])).filter_map(Severity::of).max();
    let estimated = scores().filter_map(Severity::at_most).max().filter(|_| rated.is_none());
    let title = first_text([&record["summary"], &record["details"]]).unwrap_or(id);
    // RustSec marks notices, such as that a package is unmaintained.
    let is_notice = parts().any(|part| part["database_specific"]["informational"].is_string());
    Ok(Finding {
        advisory: id.to_owned(),
        component: affected.first().map(|one| name(&one["package"])).unwrap_or_default(),
        title: if estimated.is_some() { format!("(severity estimated from CVSS 4) {title}") } else { title.to_owned() },
        severity: rated.or(estimated).unwrap_or(if is_notice { Severity::Low } else { UNRATED }),
        source: "OSV".to_owned(),
    })
}

fn name(package: &Value) -> String {
    [&package["ecosystem"], &package["name"]].into_iter().filter_map(Value::as_str).collect::<Vec<_>>().join("/")
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_vector_of_cvss_4_alone_is_rated_by_its_impacts_and_says_so() {
        let record = |impacts: &str| {
            let score = format!("CVSS:4.0/AV:N/AC:L/AT:N/PR:N/UI:N/{impacts}");
            json!({"id": "A-1", "severity": [{"type": "CVSS_V4", "score": score}]})
        };
        for (impacts, severity) in [
            ("VC:H/VI:H/VA:H/SC:H/SI:H/SA:H", Severity::Critical),
            ("VC:N/VI:N/VA:N/SC:N/SI:H/SA:N", Severity::Critical),
            ("VC:L", Severity::Critical),
            ("VC:L/VI:L/VA:N/SC:N/SI:N/SA:N", Severity::Medium),
        ] {
            let found = finding(&record(impacts), None).unwrap();
            assert_eq!((found.severity, found.title.as_str()), (severity, "(severity estimated from CVSS 4) A-1"));
        }
        let scored = finding(&record("VC:H"), Some(&json!({"max_severity": "8.7"}))).unwrap();
        assert_eq!((scored.severity, scored.title.as_str()), (Severity::High, "A-1"));
    }
}
