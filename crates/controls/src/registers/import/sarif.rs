//! Reads the runs of a SARIF 2.1.0 log. Results that have passed, are suppressed or are gone are no findings.

use super::report::{Finding, Report, first_text, list};
use super::severity::Severity;
use crate::registers::dates;
use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;
use std::collections::BTreeMap;

static NO_RULE: Value = Value::Null;

#[derive(Deserialize)]
struct Run<'a> {
    tool: Value,
    #[serde(default)]
    invocations: Value,
    /// Absent if the tool did not get as far as scanning.
    #[serde(borrow)]
    results: Option<Vec<&'a RawValue>>,
}

/// The scanner of a run, with its rules.
struct Tool<'a> {
    name: &'a str,
    rules: &'a [Value],
    by_id: BTreeMap<&'a str, &'a Value>,
}

pub fn read_run<'a>(report: &mut Report<'a>, part: &'a RawValue) {
    let Some(run) = report.parse::<Run<'a>>(part, "a run of SARIF") else { return };
    let has_failed = list(&run.invocations).iter().any(|one| one["executionSuccessful"] == false);
    let Some(results) = run.results.filter(|_| !has_failed) else {
        return report.add(part, Err("the scan has failed, so its results are incomplete: repeat it".into()));
    };
    for invocation in list(&run.invocations) {
        let time = first_text([&invocation["endTimeUtc"], &invocation["startTimeUtc"]]);
        match time.map(|time| dates::parse(time, None)) {
            Some(Ok(ms)) => report.dated_ms = Some(report.dated_ms.map_or(ms, |known| known.min(ms))),
            Some(Err(reason)) => report.add(part, Err(reason)),
            None => {}
        }
    }
    report.is_scan = true;
    let driver = &run.tool["driver"];
    let rules = list(&run.tool["extensions"]).iter().chain([driver]).flat_map(|part| list(&part["rules"]));
    let by_id = rules.filter_map(|rule| Some((rule["id"].as_str()?, rule))).collect();
    let tool = Tool { name: driver["name"].as_str().unwrap_or("SARIF"), rules: list(&driver["rules"]), by_id };
    for part in results {
        let result = report.parse::<Value>(part, "a result of SARIF");
        if let Some(result) = result.filter(|result| !report.is_full() && is_finding(result)) {
            report.add(part, finding(&tool, &result));
        }
    }
}

fn is_finding(result: &Value) -> bool {
    let suppressions = list(&result["suppressions"]);
    let is_accepted = |one: &Value| one["status"].as_str().is_none_or(|status| status == "accepted");
    let is_suppressed = !suppressions.is_empty() && suppressions.iter().all(is_accepted);
    let is_harmless = matches!(result["kind"].as_str(), Some("pass" | "notApplicable" | "informational"));
    !is_suppressed && !is_harmless && result["baselineState"] != "absent"
}

fn finding(tool: &Tool<'_>, result: &Value) -> Result<Finding, String> {
    let id = first_text([&result["ruleId"], &result["rule"]["id"]]);
    let indexed = result["ruleIndex"].as_u64().and_then(|index| tool.rules.get(usize::try_from(index).ok()?));
    let rule = id.and_then(|id| tool.by_id.get(id).copied()).or(indexed).unwrap_or(&NO_RULE);
    let advisory = id.or(rule["id"].as_str()).ok_or("the result names no rule: it needs a ruleId")?;
    let scores = [result, rule].map(|one| Severity::of(&one["properties"]["security-severity"]));
    let by_level = match first_text([&result["level"], &rule["defaultConfiguration"]["level"]]) {
        Some("error") => Severity::High,
        Some("warning") | None => Severity::Medium,
        Some("note" | "none") => Severity::Low,
        Some(_) => return Err("its level is not one of error, warning, note, none".into()),
    };
    let location = &result["locations"][0];
    let logical = &location["logicalLocations"][0];
    let file = &location["physicalLocation"]["artifactLocation"]["uri"];
    let title = first_text([&rule["shortDescription"]["text"], &result["message"]["text"]]);
    let place = first_text([file, &logical["fullyQualifiedName"], &logical["name"]]);
    // SARIF has no member for a package. Trivy's location is an image or lock file; its message names the package.
    let package = result["message"]["text"].as_str().and_then(|text| text.lines().next()?.strip_prefix("Package: "));
    Ok(Finding {
        advisory: advisory.to_owned(),
        component: place.into_iter().chain(package).collect::<Vec<_>>().join(" "),
        title: title.unwrap_or(advisory).to_owned(),
        severity: scores.into_iter().flatten().next().unwrap_or(by_level),
        source: tool.name.to_owned(),
    })
}
