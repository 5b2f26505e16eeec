//! Public rules with the pipeline `ocsf`: mapped names exist in OCSF's schema, and rules match events in that schema.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

use crate::support::NOW_MS;

use detection::rules::load_texts_with;
use detection::sigma::Pipeline;
use events::{Position, RawEvent, SourceKind};
use serde_json::{Value, json};

/// Returns the OCSF classes of events in a Sigma category.
fn ocsf_classes(category: &str) -> &'static [&'static str] {
    match category {
        "process_creation" | "process_access" | "create_remote_thread" => &["1007"],
        "image_load" => &["1005"],
        "driver_load" => &["1005", "1002"],
        "network_connection" | "firewall" => &["4001"],
        "dns" | "dns_query" => &["4003"],
        "proxy" | "webserver" => &["4002"],
        "" => &["3002"],
        name if name.starts_with("file_") => &["1001"],
        name if name.starts_with("registry_") => &["201001", "201002"],
        other => panic!("no OCSF classes are listed for category {other}"),
    }
}

/// Returns whether a class has an attribute with a dotted name.
fn has_attribute(schema: &Value, class: &str, name: &str) -> bool {
    let mut node = &schema["classes"][class];
    for part in name.split('.') {
        let attribute = &node["attributes"][part];
        let Some(kind) = attribute["type"].as_str() else { return false };
        node = kind.strip_prefix("object:").map_or(&Value::Null, |kind| &schema["objects"][kind]);
    }
    true
}

#[test]
fn ocsf_pipeline_maps_fields_to_attributes_in_ocsf_schema() {
    let schema = include_str!("../../../../tests/third-party/ocsf/schema.json");
    let schema: Value = serde_json::from_str(schema).unwrap();
    let pipeline: Value = serde_yaml_ng::from_str(include_str!("../../src/sigma/ocsf.yml")).unwrap();
    let mut mismatches = Vec::new();
    let mut name_count = 0;
    for step in pipeline["transformations"].as_array().unwrap() {
        for source in step["rule_conditions"].as_array().into_iter().flatten() {
            let category = source["category"].as_str().unwrap_or_default();
            for (field, targets) in step["mapping"].as_object().unwrap() {
                let first = targets.as_str().or_else(|| targets[0].as_str()).unwrap();
                name_count += 1;
                if !ocsf_classes(category).iter().any(|class| has_attribute(&schema, class, first)) {
                    mismatches.push(format!("{category}: {field}: {first}"));
                }
            }
        }
    }
    assert!(mismatches.is_empty() && name_count > 150, "{name_count} names; {}", mismatches.join("\n"));
}

/// Checks whether a rule for a category of Windows events matches an event of that category through the pipeline.
#[track_caller]
fn assert_labelled_match(category: &str, selection: &str, mut event: Value, expected: bool) {
    event["logsource"] = json!({"product": "windows", "category": category});
    assert_match(category, selection, &event, expected);
}

#[track_caller]
fn assert_match(category: &str, selection: &str, event: &Value, expected: bool) {
    let rule = format!(
        "title: t\nlogsource: {{product: windows, category: {category}}}\ndetection: {{s: {selection}, condition: s}}\n"
    );
    let (rules, errors) = load_texts_with(vec![("r.yml".to_owned(), rule)], &Pipeline::ocsf());
    assert!(errors.is_empty(), "{errors:?}");
    let position = Some(Position { stream: "s".into(), sequence: 1 });
    let bytes = event.to_string().into();
    let raw = RawEvent { source: SourceKind::Ndjson, received_ms: NOW_MS, position, bytes };
    let mut worker = rules.matcher().new_worker();
    rules.matcher().run_raw(&mut worker, &raw).unwrap();
    assert_eq!(worker.hits().len() == 1, expected, "{selection} on {event}");
}

#[test]
fn ocsf_pipeline_maps_actor_and_target_fields_separately() {
    let script = || json!({"class_uid": 1001, "actor": {"process": {"file": {"path": "C:\\Windows\\wscript.exe"}}}, "file": {"path": "C:\\a.js"}});
    assert_labelled_match(
        "file_event",
        r"{Image|endswith: '\wscript.exe', TargetFilename|endswith: .js}",
        script(),
        true,
    );
    assert_labelled_match("file_event", r"{Image|endswith: '\cscript.exe'}", script(), false);
    let renamed = json!({"process": {"file": {"path": "C:\\x.exe", "name": "x.exe", "internal_name": "Cmd.Exe"}}});
    assert_labelled_match("process_creation", "{OriginalFileName: cmd.exe}", renamed, true);
    // An event with the attribute names of an earlier mapping.
    let legacy = json!({"process": {"file": {"path": "C:\\Windows\\wscript.exe"}}, "file": {"path": "C:\\a.js"}});
    assert_labelled_match("file_event", r"{Image|endswith: '\wscript.exe'}", legacy, true);
}

#[test]
fn ocsf_pipeline_translates_sigma_values_to_ocsf_values() {
    let outbound = || json!({"connection_info": {"direction": "Outbound", "direction_id": 2}});
    assert_labelled_match("network_connection", "{Initiated: 'true'}", outbound(), true);
    assert_labelled_match("network_connection", "{Initiated: true}", outbound(), true);
    assert_labelled_match("network_connection", "{Initiated: 'false'}", outbound(), false);
    assert_labelled_match("network_connection", "{Initiated: 'true'}", json!({"Initiated": "true"}), true);
    let hashes = || json!({"process": {"file": {"hashes": [{"algorithm_id": 3, "value": "2FB6AA"}]}}});
    assert_labelled_match("process_creation", "{Hashes|contains: ['MD5=00', 'SHA256=2fb6']}", hashes(), true);
    assert_labelled_match("process_creation", "{Hashes|contains: 'SHA256=2fb7'}", hashes(), false);
    let set_value = || json!({"class_uid": 201_002, "activity_name": "Set", "reg_value": {"path": "HKLM\\Run"}});
    assert_labelled_match("registry_set", "{EventType: SetValue, TargetObject|endswith: Run}", set_value(), true);
    assert_labelled_match("registry_set", "{EventType: DeleteValue}", set_value(), false);
    let named_value = || json!({"class_uid": 201_002, "reg_value": {"path": "HKLM\\Run", "name": "Updater"}});
    assert_labelled_match("registry_set", r"{TargetObject|endswith: '\Run\Updater'}", named_value(), true);
    assert_labelled_match("registry_set", r"{TargetObject|endswith: '\Run\Other'}", named_value(), false);
    assert_labelled_match("image_load", "{Signed: 'false'}", json!({"Signed": "false"}), true);
}

#[test]
fn sigma_log_source_is_derived_from_ocsf_class() {
    let process_launch = |os: u32, activity: u32| json!({"class_uid": 1007, "activity_id": activity, "device": {"os": {"type_id": os}}, "process": {"cmd_line": "x"}});
    assert_match("process_creation", "{CommandLine: x}", &process_launch(100, 1), true);
    assert_match("process_creation", "{CommandLine: x}", &process_launch(200, 1), false);
    assert_match("process_creation", "{CommandLine: x}", &process_launch(100, 2), false);
    let set_value =
        json!({"class_uid": 201_002, "activity_id": 2, "device": {"os": {"type_id": 100}}, "reg_value": {"data": "x"}});
    assert_match("registry_event", "{Details: x}", &set_value, true);
}
