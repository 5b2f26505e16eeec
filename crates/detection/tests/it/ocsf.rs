//! Public rules with the pipeline `ocsf`: mapped names exist in OCSF's schema, and rules match events in that schema.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

use crate::support::NOW_MS;

use detection::rules::load_texts_with;
use detection::sigma::Pipeline;
use events::{Position, RawEvent, SourceKind};
use serde_json::{Value, json};

/// Returns the OCSF classes of events in a Sigma category.
fn classes(category: &str) -> &'static [&'static str] {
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
fn has(schema: &Value, class: &str, name: &str) -> bool {
    let mut at = &schema["classes"][class];
    for part in name.split('.') {
        let attribute = &at["attributes"][part];
        let Some(kind) = attribute["type"].as_str() else { return false };
        at = kind.strip_prefix("object:").map_or(&Value::Null, |kind| &schema["objects"][kind]);
    }
    true
}

#[test]
fn the_first_of_its_names_is_in_the_schema() {
    let schema = include_str!("../../../../tests/third-party/ocsf/schema.json");
    let schema: Value = serde_json::from_str(schema).unwrap();
    let pipeline: Value = serde_yaml_ng::from_str(include_str!("../../src/sigma/ocsf.yml")).unwrap();
    let mut faults = Vec::new();
    let mut names = 0;
    for step in pipeline["transformations"].as_array().unwrap() {
        for source in step["rule_conditions"].as_array().into_iter().flatten() {
            let category = source["category"].as_str().unwrap_or_default();
            for (field, to) in step["mapping"].as_object().unwrap() {
                let first = to.as_str().or_else(|| to[0].as_str()).unwrap();
                names += 1;
                if !classes(category).iter().any(|class| has(&schema, class, first)) {
                    faults.push(format!("{category}: {field}: {first}"));
                }
            }
        }
    }
    assert!(faults.is_empty() && names > 150, "{names} names; {}", faults.join("\n"));
}

/// Checks whether a rule for a category of Windows events matches an event of that category through the pipeline.
#[track_caller]
fn check(category: &str, selection: &str, mut event: Value, expect: bool) {
    event["logsource"] = json!({"product": "windows", "category": category});
    check_as_it_is(category, selection, &event, expect);
}

#[track_caller]
fn check_as_it_is(category: &str, selection: &str, event: &Value, expect: bool) {
    let rule = format!(
        "title: t\nlogsource: {{product: windows, category: {category}}}\ndetection: {{s: {selection}, condition: s}}\n"
    );
    let (rules, errors) = load_texts_with(vec![("r.yml".to_owned(), rule)], &Pipeline::ocsf());
    assert!(errors.is_empty(), "{errors:?}");
    let position = Some(Position { stream: "s".into(), sequence: 1 });
    let bytes = event.to_string().into();
    let raw = RawEvent { source: SourceKind::Ndjson, received_ms: NOW_MS, position, bytes };
    let mut worker = rules.program().worker();
    rules.program().run_raw(&mut worker, &raw).unwrap();
    assert_eq!(worker.hits().len() == 1, expect, "{selection} on {event}");
}

#[test]
fn who_acts_is_the_actor_and_what_is_acted_on_has_names_of_its_own() {
    let script = || json!({"class_uid": 1001, "actor": {"process": {"file": {"path": "C:\\Windows\\wscript.exe"}}}, "file": {"path": "C:\\a.js"}});
    check("file_event", r"{Image|endswith: '\wscript.exe', TargetFilename|endswith: .js}", script(), true);
    check("file_event", r"{Image|endswith: '\cscript.exe'}", script(), false);
    let renamed = json!({"process": {"file": {"path": "C:\\x.exe", "name": "x.exe", "internal_name": "Cmd.Exe"}}});
    check("process_creation", "{OriginalFileName: cmd.exe}", renamed, true);
    // An event with the attribute names of an earlier mapping.
    let before = json!({"process": {"file": {"path": "C:\\Windows\\wscript.exe"}}, "file": {"path": "C:\\a.js"}});
    check("file_event", r"{Image|endswith: '\wscript.exe'}", before, true);
}

#[test]
fn values_are_what_ocsf_says_for_them() {
    let outbound = || json!({"connection_info": {"direction": "Outbound", "direction_id": 2}});
    check("network_connection", "{Initiated: 'true'}", outbound(), true);
    check("network_connection", "{Initiated: true}", outbound(), true);
    check("network_connection", "{Initiated: 'false'}", outbound(), false);
    check("network_connection", "{Initiated: 'true'}", json!({"Initiated": "true"}), true);
    let hashes = || json!({"process": {"file": {"hashes": [{"algorithm_id": 3, "value": "2FB6AA"}]}}});
    check("process_creation", "{Hashes|contains: ['MD5=00', 'SHA256=2fb6']}", hashes(), true);
    check("process_creation", "{Hashes|contains: 'SHA256=2fb7'}", hashes(), false);
    let set = || json!({"class_uid": 201_002, "activity_name": "Set", "reg_value": {"path": "HKLM\\Run"}});
    check("registry_set", "{EventType: SetValue, TargetObject|endswith: Run}", set(), true);
    check("registry_set", "{EventType: DeleteValue}", set(), false);
    let named = || json!({"class_uid": 201_002, "reg_value": {"path": "HKLM\\Run", "name": "Updater"}});
    check("registry_set", r"{TargetObject|endswith: '\Run\Updater'}", named(), true);
    check("registry_set", r"{TargetObject|endswith: '\Run\Other'}", named(), false);
    check("image_load", "{Signed: 'false'}", json!({"Signed": "false"}), true);
}

#[test]
fn an_event_of_a_class_needs_no_label() {
    let launched = |os: u32, activity: u32| json!({"class_uid": 1007, "activity_id": activity, "device": {"os": {"type_id": os}}, "process": {"cmd_line": "x"}});
    check_as_it_is("process_creation", "{CommandLine: x}", &launched(100, 1), true);
    check_as_it_is("process_creation", "{CommandLine: x}", &launched(200, 1), false);
    check_as_it_is("process_creation", "{CommandLine: x}", &launched(100, 2), false);
    let set =
        json!({"class_uid": 201_002, "activity_id": 2, "device": {"os": {"type_id": 100}}, "reg_value": {"data": "x"}});
    check_as_it_is("registry_event", "{Details: x}", &set, true);
}
