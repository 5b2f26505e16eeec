//! Reads records of OSV, and the output of osv-scanner. Withdrawn records are no findings.

use super::report::{ScanFinding, ScanReport, first_text, json_items};
use super::severity::ScanSeverity;
use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;
use std::collections::BTreeMap;

/// The severity of a record that has no rating. Somebody has to look at it soon.
const UNRATED_SEVERITY: ScanSeverity = ScanSeverity::High;

/// One lock file or SBOM in the output of osv-scanner.
#[derive(Deserialize)]
struct OsvSource<'a> {
    #[serde(borrow)]
    packages: Vec<OsvPackage<'a>>,
}

#[derive(Deserialize)]
struct OsvPackage<'a> {
    package: Value,
    /// The records that describe the same vulnerability.
    #[serde(default)]
    groups: Value,
    #[serde(borrow)]
    vulnerabilities: Option<Vec<&'a RawValue>>,
}

pub fn read_record<'a>(report: &mut ScanReport<'a>, json: &'a RawValue) {
    if let Some(record) = parse_active_record(report, json) {
        report.add(json, to_finding(&record, None));
    }
}

pub fn read_source<'a>(report: &mut ScanReport<'a>, json: &'a RawValue) {
    let Some(source) = report.parse::<OsvSource<'a>>(json, "a result of osv-scanner") else { return };
    for package in source.packages {
        let mut groups: BTreeMap<&str, &Value> = BTreeMap::new();
        for group in json_items(&package.groups) {
            groups.extend(json_items(&group["ids"]).iter().filter_map(Value::as_str).map(|id| (id, group)));
        }
        for json in package.vulnerabilities.into_iter().flatten() {
            let Some(record) = parse_active_record(report, json) else { continue };
            let group = record["id"].as_str().and_then(|id| groups.get(id).copied());
            let with_package = |finding: ScanFinding| ScanFinding {
                advisory: group
                    .and_then(|group| first_text(json_items(&group["ids"])))
                    .map_or(finding.advisory, str::to_owned),
                component: package_name(&package.package),
                source: "osv-scanner".to_owned(),
                ..finding
            };
            report.add(json, to_finding(&record, group).map(with_package));
        }
    }
}

/// Returns a record, unless it is withdrawn or the report is full.
fn parse_active_record<'a>(report: &mut ScanReport<'a>, json: &'a RawValue) -> Option<Value> {
    let record = report.parse::<Value>(json, "a record of OSV");
    record.filter(|record| !report.is_full() && first_text([&record["withdrawn"]]).is_none())
}

fn to_finding(record: &Value, group: Option<&Value>) -> Result<ScanFinding, String> {
    let id = first_text([&record["id"]]).ok_or("this is neither SARIF nor a record of OSV, which has an id")?;
    let affected = json_items(&record["affected"]);
    let sections = || affected.iter().chain([record]);
    let scores = || sections().flat_map(|section| json_items(&section["severity"])).map(|item| &item["score"]);
    let labels = sections().map(|section| &section["database_specific"]["severity"]);
    let rated = scores()
        .chain(labels)
        .chain(group.map(|group| &group["max_severity"]))
        .filter_map(ScanSeverity::from_json)
        .max();
    let estimated = scores().filter_map(ScanSeverity::cvss4_upper_bound).max().filter(|_| rated.is_none());
    let title = first_text([&record["summary"], &record["details"]]).unwrap_or(id);
    // RustSec marks notices, such as that a package is unmaintained.
    let is_informational = sections().any(|section| section["database_specific"]["informational"].is_string());
    Ok(ScanFinding {
        advisory: id.to_owned(),
        component: affected.first().map(|item| package_name(&item["package"])).unwrap_or_default(),
        title: if estimated.is_some() { format!("(severity estimated from CVSS 4) {title}") } else { title.to_owned() },
        severity: rated.or(estimated).unwrap_or(if is_informational { ScanSeverity::Low } else { UNRATED_SEVERITY }),
        source: "OSV".to_owned(),
    })
}

fn package_name(package: &Value) -> String {
    [&package["ecosystem"], &package["name"]].into_iter().filter_map(Value::as_str).collect::<Vec<_>>().join("/")
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn osv_import_labels_severity_estimated_from_cvss_4() {
        let record = |impacts: &str| {
            let score = format!("CVSS:4.0/AV:N/AC:L/AT:N/PR:N/UI:N/{impacts}");
            json!({"id": "A-1", "severity": [{"type": "CVSS_V4", "score": score}]})
        };
        for (impacts, severity) in [
            ("VC:H/VI:H/VA:H/SC:H/SI:H/SA:H", ScanSeverity::Critical),
            ("VC:N/VI:N/VA:N/SC:N/SI:H/SA:N", ScanSeverity::Critical),
            ("VC:L", ScanSeverity::Critical),
            ("VC:L/VI:L/VA:N/SC:N/SI:N/SA:N", ScanSeverity::Medium),
        ] {
            let estimated = to_finding(&record(impacts), None).unwrap();
            assert_eq!(
                (estimated.severity, estimated.title.as_str()),
                (severity, "(severity estimated from CVSS 4) A-1")
            );
        }
        let scored = to_finding(&record("VC:H"), Some(&json!({"max_severity": "8.7"}))).unwrap();
        assert_eq!((scored.severity, scored.title.as_str()), (ScanSeverity::High, "A-1"));
    }
}
