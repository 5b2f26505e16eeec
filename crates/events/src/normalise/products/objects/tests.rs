//! Tests of the parsers of clouds, sensors and Windows, with events in their senders' layouts.

use crate::event::{Event, RawEvent, SourceKind};
use crate::normalise::normalise;
use proptest::prelude::*;
use serde_json::{Map, Value, json};

const ADDRESS: &str = "203.0.113.9";

fn normalise_object(object: &Value) -> Event {
    let bytes = object.to_string().into();
    normalise(&RawEvent { source: SourceKind::Ndjson, received_ms: 1_781_489_104_000, position: None, bytes }).unwrap()
}

/// Asserts the product with its services, and the fields. Null stands for a missing field.
#[track_caller]
fn assert_event(object: &Value, source: &str, fields: &Value) {
    let event = normalise_object(object);
    let names: Vec<&str> =
        event.logsource.product.iter().chain(&event.logsource.services).map(|name| &**name).collect();
    assert_eq!(names.join(" "), source, "{object}");
    for (field, value) in fields.as_object().unwrap() {
        assert_eq!(event.fields.get(field).unwrap_or(&Value::Null), value, "{field} of {object}");
    }
}

fn login_fields(user: &str, status_id: u32) -> Value {
    json!({"class_uid": 3002, "activity_id": 1, "user.name": user, "src_endpoint.ip": ADDRESS, "status_id": status_id})
}

#[test]
fn logins_denied_by_policy_do_not_count_as_password_attempts() {
    for (code, activity_id) in [(50_126, 1), (0, 1), (53_003, 99), (50_105, 99), (500_121, 99)] {
        let object = json!({"id": "7", "userPrincipalName": "ann", "status": {"errorCode": code}});
        assert_event(
            &object,
            "azure signinlogs",
            &json!({"activity_id": activity_id, "metadata.uid": format!("7/{code}")}),
        );
    }
    for (reason, activity_id) in [("INVALID_CREDENTIALS", 1), ("LOCKED_OUT", 99)] {
        let outcome = json!({"result": "FAILURE", "reason": reason});
        let object = json!({"uuid": "7", "eventType": "user.session.start", "published": "x", "outcome": outcome});
        assert_event(&object, "okta okta", &json!({"activity_id": activity_id, "status_id": 2, "metadata.uid": "7"}));
    }
    for (code, activity_id) in [(json!("0xC000006A"), 1), (json!(-1_073_741_718), 1), (json!("0xc0000071"), 99)] {
        let object = json!({"Channel": "Security", "EventID": 4625, "TargetUserName": "ann", "SubStatus": code});
        assert_event(&object, "windows security", &json!({"activity_id": activity_id, "status_id": 2}));
    }
}

#[test]
fn cloud_events_are_extracted_from_collector_wrappers() {
    let inner = json!({"Workload": "AzureActiveDirectory", "Operation": "UserLoginFailed", "UserId": "ann", "ClientIP": ADDRESS});
    assert_event(&json!({"integration": "office365", "office365": inner}), "m365 audit", &login_fields("ann", 2));
    let inner = json!({"eventSource": "s3.amazonaws.com", "eventName": "DeleteBucket"});
    assert_event(&json!({"detail": inner}), "aws cloudtrail", &json!({"eventName": "DeleteBucket"}));
    let log = json!({"auditID": "7", "verb": "delete", "user": {"username": "ann"}}).to_string();
    let operation = "Microsoft.ContainerService/managedClusters/diagnosticLogs/Read";
    let outer = |category| json!({"category": category, "operationName": operation, "properties": {"log": log}});
    assert_event(&outer("kube-audit"), "kubernetes audit", &json!({"user.name": "ann", "api.operation": "delete"}));
    assert_event(&outer("containers"), "azure activitylogs", &json!({"user.name": null}));
}

#[test]
fn cloudtrail_parser_extracts_user_for_every_identity_type() {
    for (identity, user) in [
        (json!({"type": "IAMUser", "userName": "ann"}), "ann"),
        (json!({"type": "Root", "arn": "arn:aws:iam::1:root", "userName": "alias"}), "root"),
        (json!({"type": "AssumedRole", "arn": "arn:aws:sts::1:assumed-role/Admin/ann@example.org"}), "ann@example.org"),
        (json!({"type": "FederatedUser", "arn": "arn:aws:sts::1:federated-user/bob"}), "bob"),
    ] {
        let object = json!({"eventSource": "signin.amazonaws.com", "eventName": "ConsoleLogin",
            "userIdentity": identity, "sourceIPAddress": ADDRESS, "responseElements": {"ConsoleLogin": "Failure"}});
        assert_event(&object, "aws cloudtrail", &login_fields(user, 2));
    }
    let object = json!({"eventSource": "s3.amazonaws.com", "eventName": "PutBucketVersioning", "errorCode": "Denied",
        "sourceIPAddress": "config.amazonaws.com", "requestParameters": {"Versioning": {"Status": "Suspended"}}});
    let fields = json!({"class_uid": 6003, "status_id": 2, "status_detail": "Denied", "src_endpoint.name": null,
        "src_endpoint.svc_name": "config.amazonaws.com", "requestParameters": "Suspended"});
    assert_event(&object, "aws cloudtrail", &fields);
}

#[test]
fn entra_sign_ins_parse_from_all_three_export_formats() {
    let shapes = |code: u32| {
        [
            json!({"category": "SignInLogs", "resultType": code.to_string(), "callerIpAddress": ADDRESS,
                "properties": {"userPrincipalName": "ann", "deviceDetail": {"isCompliant": false}}}),
            json!({"userPrincipalName": "ann", "ipAddress": ADDRESS, "status": {"errorCode": code},
                "deviceDetail": {"isCompliant": false}}),
            json!({"Type": "SigninLogs", "ResultType": code.to_string(), "IPAddress": ADDRESS,
                "UserPrincipalName": "ann", "DeviceDetail": "{\"isCompliant\":false}"}),
        ]
    };
    for object in shapes(50_126) {
        assert_event(&object, "azure signinlogs", &login_fields("ann", 2));
        assert_event(&object, "azure signinlogs", &json!({"DeviceDetail.isCompliant": false}));
        assert_eq!(normalise_object(&object).fields["ResultType"].to_string().trim_matches('"'), "50126");
    }
    for object in shapes(0) {
        assert_event(&object, "azure signinlogs", &json!({"status_id": 1, "Status": "Success"}));
    }
    for object in shapes(50_074) {
        assert_event(&object, "azure signinlogs", &json!({"class_uid": 3002, "activity_id": 99, "status_id": null}));
    }
}

#[test]
fn azure_parser_adds_services_and_sigma_field_aliases() {
    let change = json!({"displayName": "ConsentContext.IsAdminConsent", "oldValue": null, "newValue": "\"False\""});
    let object = json!({"category": "AuditLogs", "operationName": "Consent to application", "properties": {
        "category": "ApplicationManagement", "activityDisplayName": "Consent to application", "result": "success",
        "initiatedBy": {"user": {"userPrincipalName": "ann", "ipAddress": ADDRESS}},
        "targetResources": [{"displayName": "Mail", "modifiedProperties": [change]}]}});
    let fields = json!({"actor.user.name": "ann", "src_endpoint.ip": ADDRESS, "status_id": 1, "Status": "success",
        "properties.message": "Consent to application", "Category": "ApplicationManagement", "resources.name": "Mail",
        "category": ["AuditLogs", "ApplicationManagement"], "ConsentContext.IsAdminConsent": "False"});
    assert_event(&object, "azure auditlogs", &fields);
    let object = json!({"OperationNameValue": "MICROSOFT.KEYVAULT/VAULTS/DELETE", "Caller": "ann",
        "CallerIpAddress": ADDRESS, "ActivityStatusValue": "Failure"});
    let fields = json!({"user.name": "ann", "src_endpoint.ip": ADDRESS, "status_id": 2, "activity_id": 4,
        "operationName": "MICROSOFT.KEYVAULT/VAULTS/DELETE", "ResourceProviderValue": "MICROSOFT.KEYVAULT"});
    assert_event(&object, "azure activitylogs", &fields);
    let object = json!({"operationName": "User Risk Detection",
        "properties": {"riskEventType": "passwordSpray", "userPrincipalName": "ann"}});
    assert_event(&object, "azure riskdetection pim", &json!({"riskEventType": "passwordSpray", "user.name": "ann"}));
}

#[test]
fn only_okta_session_start_is_normalised_as_login() {
    let object = |kind: &str| {
        json!({"eventType": kind, "outcome": {"result": "FAILURE"}, "client": {"ipAddress": ADDRESS},
            "actor": {"alternateId": "ann"}})
    };
    assert_event(&object("user.session.start"), "okta okta", &login_fields("ann", 2));
    assert_event(&object("user.authentication.verify"), "okta okta", &json!({"class_uid": 3002, "activity_id": 99}));
    let fields = json!({"class_uid": 6003, "actor.user.name": "ann", "eventtype": "system.api_token.create"});
    assert_event(&object("system.api_token.create"), "okta okta", &fields);
}

#[test]
fn kubernetes_audit_parser_extracts_fields_of_completed_requests() {
    let object = |stage: &str| {
        let container = json!({"securityContext": {"capabilities": {"add": ["SYS_ADMIN"], "drop": ["ALL"]}}});
        json!({"auditID": "1", "stage": stage, "verb": "create", "user": {"username": "ann"},
            "sourceIPs": ["10.9.9.9", ADDRESS], "objectRef": {"resource": "pods", "namespace": "shop", "name": "a"},
            "responseStatus": {"code": 201},
            "requestObject": {"spec": {"volumes": [{"hostPath": {"path": "/"}}], "containers": [container]}}})
    };
    let fields = json!({"user.name": "ann", "src_endpoint.ip": ADDRESS, "status_id": 1, "hostPath": ["/"],
        "capabilities": ["SYS_ADMIN"], "resources.name": "shop/pods/a"});
    assert_event(&object("ResponseComplete"), "kubernetes audit", &fields);
    assert_event(&object("RequestReceived"), "kubernetes audit_stage", &json!({"activity_id": 99, "status_id": null}));
}

#[test]
fn google_parser_adds_sigma_field_aliases() {
    let object = json!({"logName": "projects/p/logs/cloudaudit.googleapis.com%2Factivity", "protoPayload": {
        "methodName": "storage.buckets.delete", "authenticationInfo": {"principalEmail": "ann"},
        "requestMetadata": {"callerIp": ADDRESS}, "status": {"code": 7}}});
    let fields = json!({"user.name": "ann", "src_endpoint.ip": ADDRESS, "status_id": 2,
        "gcp.audit.method_name": "storage.buckets.delete",
        "data.protoPayload.logName": "cloudaudit.googleapis.com%2Factivity"});
    assert_event(&object, "gcp gcp.audit", &fields);
    let report = |application: &str, name: &str| {
        json!({"id": {"applicationName": application}, "actor": {"email": "ann"}, "ipAddress": ADDRESS,
            "events": [{"name": name, "parameters": [{"name": "NEW_VALUE", "value": "false"}]}]})
    };
    assert_event(&report("login", "login_failure"), "gcp google_workspace.login", &login_fields("ann", 2));
    let fields = json!({"eventService": "admin.googleapis.com", "eventName": "DELETE_ROLE", "new_value": "false"});
    assert_event(&report("admin", "DELETE_ROLE"), "gcp google_workspace.admin", &fields);
}

#[test]
fn microsoft_365_failed_login_ignores_result_status() {
    let object = json!({"Workload": "AzureActiveDirectory", "Operation": "UserLoginFailed", "ResultStatus": "Success",
        "UserId": "ann", "ClientIP": ADDRESS, "ErrorNumber": "50126"});
    assert_event(&object, "m365 audit", &login_fields("ann", 2));
    let object = json!({"Workload": "Exchange", "Operation": "New-InboxRule", "ResultStatus": "True",
        "ClientIP": "[2001:db8::9]:4022", "Parameters": [{"Name": "ForwardTo", "Value": "x@example.org"}]});
    let fields = json!({"src_endpoint.ip": "2001:db8::9", "status": "Success", "Parameters": "ForwardTo",
        "eventSource": "Exchange", "eventName": "New-InboxRule"});
    assert_event(&object, "m365 audit exchange", &fields);
}

#[test]
fn only_human_windows_logons_count_as_login_attempts() {
    let object = |event_id: u32, user: &str, kind: u32| {
        json!({"Channel": "Security", "EventID": event_id, "TargetUserName": user, "LogonType": kind,
            "IpAddress": "::ffff:203.0.113.9", "Status": "0x0"})
    };
    for (event_id, status_id) in [(4624, 1), (4625, 2), (4768, 1), (4771, 2)] {
        assert_event(&object(event_id, "ann", 3), "windows security", &login_fields("ann", status_id));
    }
    for other in [object(4624, "DC1$", 3), object(4624, "backup", 5), object(4776, "ann", 3)] {
        assert_event(&other, "windows security", &json!({"class_uid": 3002, "activity_id": 99}));
    }
    assert_event(&object(4634, "ann", 3), "windows security", &json!({"class_uid": 0, "user.name": null}));
}

#[test]
fn zeek_suricata_and_osquery_parsers_extract_endpoints_and_log_name() {
    let object = json!({"ts": 1_781_489_099, "id.orig_h": ADDRESS, "id.resp_h": "10.0.0.5", "id.resp_p": 88,
        "request_type": "AS", "client": "ann/EXAMPLE.ORG", "service": "krbtgt/EXAMPLE.ORG", "success": false});
    assert_event(&object, "zeek kerberos", &login_fields("ann", 2));
    let object = json!({"event_type": "alert", "src_ip": ADDRESS, "dest_ip": "10.0.0.5", "dest_port": 22,
        "alert": {"action": "blocked"}});
    assert_event(
        &object,
        "suricata alert",
        &json!({"src_endpoint.ip": ADDRESS, "dst_endpoint.port": 22, "status_id": 2}),
    );
    let object = json!({"hostIdentifier": "web1", "unixTime": 1_781_489_099,
        "columns": {"user": "ann", "host": ADDRESS}});
    assert_event(
        &object,
        "osquery",
        &json!({"user.name": "ann", "src_endpoint.ip": ADDRESS, "device.hostname": "web1"}),
    );
}

#[test]
fn application_event_with_cloud_field_names_stays_unclassified() {
    for object in [json!({"operationName": "GetCart"}), json!({"eventSource": "shop", "eventName": "paid"})] {
        assert_event(&object, "", &json!({"class_uid": 0, "unmapped.parser": null}));
    }
}

proptest! {
    #[test]
    fn json_product_parsers_never_panic_on_arbitrary_values(members in prop::collection::vec((any::<prop::sample::Index>(), "\\PC{0,9}"), 0..24)) {
        let others = ["eventName", "awsRegion", "eventType", "verb", "events.name", "Operation", "ts", "TargetResources"];
        let names: Vec<&str> = super::markers().chain(others).collect();
        let object: Map<String, Value> =
            members.into_iter().map(|(index, text)| (names[index.index(names.len())].to_owned(), text.into())).collect();
        normalise_object(&Value::Object(object));
    }
}
