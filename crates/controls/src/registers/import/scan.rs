//! Turns a report in SARIF or OSV into rows of vulnerabilities.

use super::report::{ScanFinding, ScanReport};
use super::row::{ImportRow, ParsedLine};
use super::{osv, sarif};
use crate::registers::content::TITLE_CHARACTERS_MAX;
use crate::registers::values::TEXT_CHARACTERS_MAX;
use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;
use std::collections::BTreeMap;

/// The number of characters of an advisory that begin the id of its entry.
const ID_CHARACTERS_MAX: usize = 64;

/// The members by which the formats differ.
#[derive(Deserialize)]
struct ScanDocument<'a> {
    #[serde(default)]
    version: Value,
    #[serde(borrow)]
    runs: Option<Vec<&'a RawValue>>,
    /// The output of osv-scanner.
    #[serde(borrow)]
    results: Option<Vec<&'a RawValue>>,
    /// A response of OSV's API.
    #[serde(borrow)]
    vulns: Option<Vec<&'a RawValue>>,
}

/// Reads one or more JSON documents. Returns the reason, with its line, if the text is not JSON.
pub fn read_report(text: &str) -> Result<ScanReport<'_>, String> {
    let mut report = ScanReport::new(text);
    for json in serde_json::Deserializer::from_str(text).into_iter::<&RawValue>() {
        read_document(&mut report, json.map_err(|error| format!("the file is not JSON: {error}"))?);
    }
    Ok(report)
}

fn read_document<'a>(report: &mut ScanReport<'a>, json: &'a RawValue) {
    if json.get().starts_with('[') {
        let records = report.parse::<Vec<&'a RawValue>>(json, "a list").unwrap_or_default();
        return records.into_iter().for_each(|record| osv::read_record(report, record));
    }
    match report.parse::<ScanDocument<'a>>(json, "SARIF or OSV") {
        Some(ScanDocument { runs: Some(runs), version, .. }) if version == "2.1.0" && !runs.is_empty() => {
            runs.into_iter().for_each(|run| sarif::read_run(report, run));
        }
        Some(ScanDocument { runs: Some(_), .. }) => report.add(json, Err("SARIF needs version 2.1.0 and a run".into())),
        Some(ScanDocument { results: Some(sources), .. }) => {
            report.is_scan = true;
            sources.into_iter().for_each(|source| osv::read_source(report, source));
        }
        Some(ScanDocument { vulns: Some(records), .. }) => {
            records.into_iter().for_each(|record| osv::read_record(report, record));
        }
        Some(_) => osv::read_record(report, json),
        None => {}
    }
}

/// Returns one row for each advisory and component, with the highest severity that is reported for them.
pub fn to_rows(findings: Vec<ParsedLine<ScanFinding>>, server: Option<&str>) -> Vec<ParsedLine<ImportRow>> {
    let mut rows = Vec::new();
    let mut distinct = BTreeMap::<String, (u64, ScanFinding)>::new();
    for (line, finding) in findings {
        let mut finding = match finding {
            Ok(finding) => finding,
            Err(reason) => {
                rows.push((line, Err(reason)));
                continue;
            }
        };
        if let Some(server) = server {
            finding.component = format!("{server} {}", finding.component);
        }
        let id = entry_id(&finding);
        if distinct.get(&id).is_none_or(|(_, previous)| previous.severity < finding.severity) {
            distinct.insert(id, (line, finding));
        }
    }
    rows.extend(distinct.into_iter().map(|(id, (line, finding))| (line, Ok(to_row(id, &finding)))));
    rows
}

/// Returns an id that is the same in every import, such as `CVE-2026-1234-9f86d081884c`.
fn entry_id(finding: &ScanFinding) -> String {
    let words =
        finding.advisory.split(|character: char| !character.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
    let mut name: String = words.flat_map(|word| word.chars().chain(['-'])).take(ID_CHARACTERS_MAX).collect();
    let digest = keyring::mac::sha256(format!("{}\n{}", finding.advisory, finding.component).as_bytes());
    name.push_str(&hex::encode(&digest[..6]));
    name
}

fn to_row(id: String, finding: &ScanFinding) -> ImportRow {
    // Users cannot correct a scanner's text, so it is truncated instead of refused.
    let truncate = |text: &str, characters_max: usize| -> String {
        text.chars()
            .map(|character| if character.is_control() { ' ' } else { character })
            .take(characters_max)
            .collect()
    };
    let fields = [
        ("severity", finding.severity.name()),
        ("advisory", finding.advisory.as_str()),
        ("component", finding.component.as_str()),
        ("source", finding.source.as_str()),
    ];
    let fields = fields.into_iter().map(|(name, value)| (name.to_owned(), truncate(value, TEXT_CHARACTERS_MAX / 2)));
    let title = truncate(&finding.title, TITLE_CHARACTERS_MAX);
    ImportRow { id, is_entry: true, title, fields: fields.collect(), ..ImportRow::default() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// Returns the sorted rows of a file, as `severity advisory component` or as `line: reason`.
    fn describe_rows(text: &str) -> Vec<String> {
        let describe = |(line, row): ParsedLine<ImportRow>| match row {
            Ok(row) => ["severity", "advisory", "component"].map(|name| row.fields[name].clone()).join(" "),
            Err(reason) => format!("{line}: {reason}"),
        };
        let mut lines: Vec<String> =
            to_rows(read_report(text).unwrap().findings, None).into_iter().map(describe).collect();
        lines.sort();
        lines
    }

    #[test]
    fn sarif_import_skips_passed_and_suppressed_results() {
        let locations = json!([{"physicalLocation": {"artifactLocation": {"uri": "usr/lib/a"}}}]);
        let rules = json!([{"id": "CVE-1", "properties": {"security-severity": "9.8"}},
            {"id": "R2", "defaultConfiguration": {"level": "note"}}]);
        let results = json!([{"ruleId": "CVE-1", "level": "note", "locations": locations}, {"ruleId": "CVE-1", "locations": locations},
            {"ruleIndex": 1, "locations": locations}, {"ruleId": "R3", "kind": "pass"},
            {"ruleId": "R4", "suppressions": [{"kind": "external"}]}, {"ruleId": "R5", "baselineState": "absent"},
            {"ruleId": "R6", "locations": locations, "suppressions": [{"kind": "external", "status": "rejected"}]}]);
        let invocations = json!([{"executionSuccessful": true, "endTimeUtc": "2026-12-18T00:00:00Z"}]);
        let run = json!({"tool": {"driver": {"name": "s", "rules": rules}}, "invocations": invocations,
            "results": results});
        let text = json!({"version": "2.1.0", "runs": [run]}).to_string();
        assert_eq!(describe_rows(&text), ["critical CVE-1 usr/lib/a", "low R2 usr/lib/a", "medium R6 usr/lib/a"]);
        assert_eq!(read_report(&text).unwrap().dated_ms, Some(1_797_552_000_000));
    }

    #[test]
    fn osv_import_accepts_records_lists_and_scanner_output() {
        let package = json!({"ecosystem": "npm", "name": "a"});
        let vector = json!([{"type": "CVSS_V3", "score": "CVSS:3.1/AV:N/AC:L/PR:N/UI:R/S:C/C:L/I:L/A:N"}]);
        let first = json!({"id": "A-1", "severity": vector, "affected": [{"package": package}]});
        let second = json!({"id": "B-2", "database_specific": {"severity": "LOW"}, "affected": [{"package": package}]});
        let unrated = json!({"id": "C-3"});
        let withdrawn = json!({"id": "D-4", "withdrawn": "2026-01-01T00:00:00Z"});
        assert_eq!(describe_rows(&format!("{first}\n{withdrawn}")), ["medium A-1 npm/a"]);
        assert_eq!(describe_rows(&json!([second, unrated]).to_string()), ["high C-3 ", "low B-2 npm/a"]);
        let groups = json!([{"ids": ["A-1", "B-2"], "max_severity": "7.5"}]);
        let packages = json!([{"package": package, "vulnerabilities": [first, second], "groups": groups}]);
        assert_eq!(describe_rows(&json!({"results": [{"packages": packages}]}).to_string()), ["high A-1 npm/a"]);
    }

    #[test]
    fn scan_import_errors_include_line_numbers() {
        let text = "{\"version\": \"2.1.0\", \"runs\": [\n{\"tool\": {}},\n{\"tool\": {}, \"results\": [\n{}]}]}";
        let failed = "2: the scan has failed, so its results are incomplete: repeat it";
        assert_eq!(describe_rows(text), [failed, "4: the result names no rule: it needs a ruleId"]);
        assert!(describe_rows("{\"results\": [{\"check_id\": 1}]}")[0].contains("missing field `packages`"));
        assert!(read_report("[\n{\"id\": ").is_err_and(|reason| reason.contains("line 2")));
    }

    #[test]
    fn sarif_import_creates_one_finding_per_container_image_package() {
        let locations = json!([{"physicalLocation": {"artifactLocation": {"uri": "library/edge"}}}]);
        let results = ["Package: a\nInstalled Version: 1", "Package: b\nInstalled Version: 2"]
            .map(|text| json!({"ruleId": "CVE-1", "message": {"text": text}, "locations": locations}));
        let text = json!({"version": "2.1.0", "runs": [{"tool": {}, "results": results}]}).to_string();
        assert_eq!(describe_rows(&text), ["medium CVE-1 library/edge a", "medium CVE-1 library/edge b"]);
    }
}
