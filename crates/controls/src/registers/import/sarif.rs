//! Reads the runs of a SARIF 2.1.0 log. Results that have passed, are suppressed or are gone are no findings.

use super::report::{ScanFinding, ScanReport, first_text, json_items};
use super::severity::ScanSeverity;
use crate::registers::dates;
use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;
use std::collections::BTreeMap;

static NO_RULE: Value = Value::Null;

#[derive(Deserialize)]
struct SarifRun<'a> {
    tool: Value,
    #[serde(default)]
    invocations: Value,
    /// Absent if the tool did not get as far as scanning.
    #[serde(borrow)]
    results: Option<Vec<&'a RawValue>>,
}

/// The scanner of a run, with its rules.
struct SarifTool<'a> {
    name: &'a str,
    rules: &'a [Value],
    by_id: BTreeMap<&'a str, &'a Value>,
}

pub fn read_run<'a>(report: &mut ScanReport<'a>, json: &'a RawValue) {
    let Some(run) = report.parse::<SarifRun<'a>>(json, "a run of SARIF") else { return };
    let has_failed = json_items(&run.invocations).iter().any(|invocation| invocation["executionSuccessful"] == false);
    let Some(results) = run.results.filter(|_| !has_failed) else {
        return report.add(json, Err("the scan has failed, so its results are incomplete: repeat it".into()));
    };
    for invocation in json_items(&run.invocations) {
        let time = first_text([&invocation["endTimeUtc"], &invocation["startTimeUtc"]]);
        match time.map(|time| dates::parse(time, None)) {
            Some(Ok(ms)) => report.dated_ms = Some(report.dated_ms.map_or(ms, |earliest_ms| earliest_ms.min(ms))),
            Some(Err(reason)) => report.add(json, Err(reason)),
            None => {}
        }
    }
    report.is_scan = true;
    let driver = &run.tool["driver"];
    let rules = json_items(&run.tool["extensions"]).iter().chain([driver]).flat_map(|json| json_items(&json["rules"]));
    let by_id = rules.filter_map(|rule| Some((rule["id"].as_str()?, rule))).collect();
    let tool =
        SarifTool { name: driver["name"].as_str().unwrap_or("SARIF"), rules: json_items(&driver["rules"]), by_id };
    for json in results {
        let result = report.parse::<Value>(json, "a result of SARIF");
        if let Some(result) = result.filter(|result| !report.is_full() && is_finding(result)) {
            report.add(json, to_finding(&tool, &result));
        }
    }
}

fn is_finding(result: &Value) -> bool {
    let suppressions = json_items(&result["suppressions"]);
    let is_accepted = |suppression: &Value| suppression["status"].as_str().is_none_or(|status| status == "accepted");
    let is_suppressed = !suppressions.is_empty() && suppressions.iter().all(is_accepted);
    let is_harmless = matches!(result["kind"].as_str(), Some("pass" | "notApplicable" | "informational"));
    !is_suppressed && !is_harmless && result["baselineState"] != "absent"
}

fn to_finding(tool: &SarifTool<'_>, result: &Value) -> Result<ScanFinding, String> {
    let id = first_text([&result["ruleId"], &result["rule"]["id"]]);
    let indexed = result["ruleIndex"].as_u64().and_then(|index| tool.rules.get(usize::try_from(index).ok()?));
    let rule = id.and_then(|id| tool.by_id.get(id).copied()).or(indexed).unwrap_or(&NO_RULE);
    let advisory = id.or(rule["id"].as_str()).ok_or("the result names no rule: it needs a ruleId")?;
    let scores = [result, rule].map(|object| ScanSeverity::from_json(&object["properties"]["security-severity"]));
    let by_level = match first_text([&result["level"], &rule["defaultConfiguration"]["level"]]) {
        Some("error") => ScanSeverity::High,
        Some("warning") | None => ScanSeverity::Medium,
        Some("note" | "none") => ScanSeverity::Low,
        Some(_) => return Err("its level is not one of error, warning, note, none".into()),
    };
    let location = &result["locations"][0];
    let logical = &location["logicalLocations"][0];
    let file = &location["physicalLocation"]["artifactLocation"]["uri"];
    let title = first_text([&rule["shortDescription"]["text"], &result["message"]["text"]]);
    let path = first_text([file, &logical["fullyQualifiedName"], &logical["name"]]);
    // SARIF has no member for a package. Trivy's location is an image or lock file; its message names the package.
    let package = result["message"]["text"].as_str().and_then(|text| text.lines().next()?.strip_prefix("Package: "));
    Ok(ScanFinding {
        advisory: advisory.to_owned(),
        component: path.into_iter().chain(package).collect::<Vec<_>>().join(" "),
        title: title.unwrap_or(advisory).to_owned(),
        severity: scores.into_iter().flatten().next().unwrap_or(by_level),
        source: tool.name.to_owned(),
    })
}
