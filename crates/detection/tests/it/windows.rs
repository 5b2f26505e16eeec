//! Windows events in the forms of common shippers: rules written like the public ones match without labels or a
//! pipeline.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

use crate::support::{NOW_MS, load_rules};

use detection::rules::RuleSet;
use detection::sigma::EventView;
use events::normalise::normalise;
use events::{LogSource, Position, RawEvent, SourceKind};
use serde_json::{Value, json};

const SYSMON: &str = "Microsoft-Windows-Sysmon/Operational";

const RULES: &str = r#"
title: shell
logsource: {product: windows, category: process_creation}
detection: {s: {Image|endswith: '\cmd.exe', ParentImage|endswith: '\winword.exe', CommandLine|contains: ' /c '}, condition: s}
---
title: login
logsource: {product: windows, service: security}
detection: {s: {EventID: 4625, TargetUserName: ann, LogonType: 3}, condition: s}
---
title: service
logsource: {product: windows, service: system}
detection: {s: {Provider_Name: Service Control Manager, EventID: 7045, ImagePath|contains: evil}, condition: s}
---
title: engine
logsource: {product: windows, category: ps_classic_start}
detection: {s: {Data|contains: HostApplication=evil}, condition: s}
---
title: threat
logsource: {category: antivirus}
detection: {s: {Signature|contains: Mimikatz}, condition: s}
---
title: sysmon
logsource: {product: windows, service: sysmon}
detection: {s: {EventID: 1}, condition: s}
"#;

/// Returns the titles of the matching rules, which must not depend on how the event is read.
#[track_caller]
fn matching_titles(rules: &RuleSet, event: &Value) -> Vec<String> {
    matching_titles_as(rules, SourceKind::Ndjson, event)
}

#[track_caller]
fn matching_titles_as(rules: &RuleSet, source: SourceKind, event: &Value) -> Vec<String> {
    let position = Some(Position { stream: "s".into(), sequence: 1 });
    let bytes = event.to_string().into();
    let raw = RawEvent { source, received_ms: NOW_MS, position, bytes };
    let mut worker = rules.matcher().new_worker();
    rules.matcher().run_raw(&mut worker, &raw).unwrap();
    let normalised = normalise(&raw).unwrap();
    let view = EventView::new(rules.field_names(), &normalised);
    let matching = |rule: &detection::sigma::Rule| rule.source.matches(&normalised.logsource) && rule.matches(&view);
    let naive_hits: Vec<usize> =
        (0..).zip(rules.rules()).filter(|(_, rule)| matching(rule)).map(|(index, _)| index).collect();
    assert_eq!(worker.hits().collect::<Vec<_>>(), naive_hits, "{event}");
    naive_hits.into_iter().map(|index| rules.rules()[index].header.reference.title.to_string()).collect()
}

/// Returns the event as flattened by a transform, with dotted names.
fn flatten_event(event: &Value) -> Value {
    let mut fields = events::event::Fields::new();
    events::normalise::flatten(event.as_object().unwrap(), &mut fields);
    json!(fields)
}

/// Returns an event in the forms of several shippers, with its values in Windows' order.
fn shipper_formats(
    channel: &str,
    provider: &str,
    event_id: u32,
    values: &[(&str, &str)],
) -> Vec<(&'static str, Value)> {
    let named_values = || -> Value { values.iter().map(|(name, value)| ((*name).to_owned(), json!(value))).collect() };
    let list: Vec<&str> = values.iter().map(|(_, value)| *value).collect();
    let merge = |mut event: Value, extra: Value| {
        event.as_object_mut().unwrap().extend(extra.as_object().unwrap().clone());
        event
    };
    let lines: Vec<String> = values.iter().map(|(name, value)| format!("{name}: {value}")).collect();
    let message = if channel == SYSMON { format!("Something:\r\n{}", lines.join("\r\n")) } else { "Etwas.".to_owned() };
    let elements: Vec<Value> = values
        .iter()
        .map(
            |(name, value)| {
                if value.is_empty() { json!({"@Name": name}) } else { json!({"@Name": name, "#text": value}) }
            },
        )
        .collect();
    let properties: Vec<Value> = list.iter().map(|value| json!({"Value": value})).collect();
    vec![
        (
            "NXLog",
            merge(
                named_values(),
                json!({"EventTime": "2026-11-23 20:59:01", "Channel": channel, "EventID": event_id,
                "SourceName": provider, "Message": message, "SourceModuleType": "im_msvistalog", "EventType": "INFO"}),
            ),
        ),
        (
            "Winlogbeat",
            json!({"@timestamp": "2026-11-23T20:59:01Z", "message": message, "event": {"code": event_id.to_string()},
                "winlog": {"channel": channel, "event_id": event_id.to_string(), "provider_name": provider,
                    "computer_name": "h", "event_data": named_values()}}),
        ),
        (
            "Winlogbeat 6",
            json!({"log_name": channel, "event_id": event_id, "source_name": provider, "event_data": named_values()}),
        ),
        (
            "evtx_dump",
            json!({"Event": {"#attributes": {"xmlns": "x"}, "EventData": named_values(), "System": {"Channel": channel,
                "EventID": {"#attributes": {"Qualifiers": 16384}, "#text": event_id}, "Provider": {"#attributes": {"Name": provider}}}}}),
        ),
        (
            "evtx_dump with separate attributes",
            json!({"Event": {"EventData": named_values(), "System": {"Channel": channel, "EventID": event_id,
                "Provider_attributes": {"Name": provider}}}}),
        ),
        (
            "XML as xmltodict reads it",
            json!({"Event": {"EventData": {"Data": elements}, "System": {"Channel": channel,
                "EventID": {"@Qualifiers": "", "#text": event_id.to_string()}, "Provider": {"@Name": provider}}}}),
        ),
        (
            "Fluent Bit",
            json!({"ProviderName": provider, "EventID": event_id, "Channel": channel, "Computer": "h",
                "Message": message, "StringInserts": list}),
        ),
        (
            "Fluentd",
            json!({"ProviderName": provider, "EventID": event_id.to_string(), "Channel": channel,
                "Description": message, "EventData": list}),
        ),
        (
            "PowerShell",
            json!({"Id": event_id, "LogName": channel, "ProviderName": provider, "MachineName": "h",
                "Message": message, "Properties": properties}),
        ),
        (
            "OpenTelemetry",
            json!({"channel": channel, "event_id": {"id": event_id, "qualifiers": 0}, "provider": {"name": provider},
                "message": message, "event_data": {"data": values.iter().map(|(name, value)| json!({*name: value})).collect::<Vec<_>>()}}),
        ),
    ]
}

#[test]
fn windows_rules_match_events_from_every_log_shipper() {
    let rules = load_rules(RULES);
    let process = [
        ("RuleName", "-"),
        ("UtcTime", "2026-11-23 20:59:01.123"),
        ("Image", r"C:\Windows\System32\cmd.exe"),
        ("CommandLine", r#""cmd.exe" /c whoami"#),
        ("User", ""),
        ("ParentImage", r"C:\Office\WINWORD.EXE"),
    ];
    let mut login = vec![""; 21];
    login[5] = "ann";
    login[10] = "3";
    let names = "SubjectUserSid SubjectUserName SubjectDomainName SubjectLogonId TargetUserSid TargetUserName \
        TargetDomainName Status FailureReason SubStatus LogonType LogonProcessName AuthenticationPackageName \
        WorkstationName TransmittedServices LmPackageName KeyLength ProcessId ProcessName IpAddress IpPort";
    let login: Vec<(&str, &str)> = names.split_whitespace().zip(login).collect();
    let service = [
        ("ServiceName", "x"),
        ("ImagePath", r"C:\evil.exe"),
        ("ServiceType", "user mode service"),
        ("StartType", "demand start"),
        ("AccountName", "LocalSystem"),
    ];
    for (channel, provider, event_id, values, expected) in [
        (SYSMON, "Microsoft-Windows-Sysmon", 1, &process[..], &["shell", "sysmon"][..]),
        ("Security", "Microsoft-Windows-Security-Auditing", 4625, &login, &["login"]),
        ("System", "Service Control Manager", 7045, &service, &["service"]),
    ] {
        for (shipper, event) in shipper_formats(channel, provider, event_id, values) {
            assert_eq!(matching_titles(&rules, &event), expected, "{shipper}: {event}");
            // Flattened XML loses the position of elements without text, so the other values cannot be assigned.
            if !shipper.starts_with("XML") {
                assert_eq!(
                    matching_titles_as(&rules, SourceKind::Parsed, &flatten_event(&event)),
                    expected,
                    "{shipper}, flat: {event}"
                );
            }
        }
    }
}

#[test]
fn windows_security_event_4688_matches_process_creation_rules() {
    let rules = load_rules(RULES);
    let mut process = json!({"Channel": "Security", "NewProcessName": r"C:\Windows\cmd.exe",
        "ParentProcessName": r"C:\winword.exe", "CommandLine": "cmd /c x"});
    for event_id in [json!("04688"), json!("4688"), json!(4688)] {
        process["EventID"] = event_id;
        assert_eq!(matching_titles(&rules, &process), ["shell"]);
    }
    let nested = json!({"winlog": {"channel": "Security", "event_id": 4688, "event_data": process}});
    assert_eq!(matching_titles(&rules, &nested), ["shell"]);
}

#[test]
fn unnamed_windows_event_values_are_matched_as_data_field() {
    let rules = load_rules(RULES);
    let channel = "Windows PowerShell";
    for event in [
        json!({"Event": {"System": {"Channel": channel, "EventID": 400}, "EventData": {"Data": {"#text": ["a", "HostApplication=evil"]}}}}),
        json!({"Event": {"System": {"Channel": channel, "EventID": 400}, "EventData": {"Data": ["a", "HostApplication=evil"]}}}),
        json!({"winlog": {"channel": channel, "event_id": 400, "event_data": {"param1": "a", "param2": "HostApplication=evil"}}}),
        json!({"Channel": channel, "EventID": 400, "StringInserts": ["a", "HostApplication=evil"]}),
        json!({"LogName": channel, "Id": 400, "Properties": [{"Value": "a"}, {"Value": "HostApplication=evil"}]}),
    ] {
        assert_eq!(matching_titles(&rules, &event), ["engine"], "{event}");
    }
}

#[test]
fn defender_field_names_with_spaces_are_mapped_for_rules() {
    let defender = "Microsoft-Windows-Windows Defender/Operational";
    let names = json!({"Threat Name": "HackTool:Win32/Mimikatz.D", "Path": "file:_C:\\x"});
    let rules = load_rules(RULES);
    let nested = json!({"Event": {"System": {"Channel": defender, "EventID": 1116}, "EventData": names}});
    let mut flat = names;
    flat["Channel"] = json!(defender);
    flat["EventID"] = json!(1116);
    for event in [nested, flat] {
        assert_eq!(matching_titles(&rules, &event), ["threat"]);
    }
}

#[test]
fn windows_event_data_never_overrides_top_level_fields() {
    let parse = |event: &Value| {
        let bytes = event.to_string().into();
        normalise(&RawEvent { source: SourceKind::Ndjson, received_ms: NOW_MS, position: None, bytes }).unwrap()
    };
    // Values inside an event must not set fields that describe the event as a whole.
    let event = parse(
        &json!({"time": NOW_MS, "winlog": {"channel": "Security", "event_id": 1, "event_data": {"product": "holdfast",
        "class_uid": 3002, "time": 5, "metadata.tenant_uid": "acme", "Image": "inner"}}, "Image": "outer"}),
    );
    assert_eq!((event.class_uid, event.time_ms, event.text("Image")), (0, NOW_MS, Some("outer")));
    assert_eq!((event.text("product"), event.text("metadata.tenant_uid")), (None, None));
    assert_eq!(event.text("winlog.event_data.Image"), Some("inner"), "the shipper's own names stay");
    for other in [
        json!({"channel": "#general", "event_id": 5, "event_data": {"user": "ann"}}),
        json!({"LogName": "ours", "Id": 5}),
        json!({"log_name": "projects/x/logs/y", "event_id": 5}),
        json!({"Channel": "Security"}),
        json!({"EventID": 4625}),
    ] {
        assert_eq!(parse(&other).logsource, LogSource::default(), "{other}");
    }
}
