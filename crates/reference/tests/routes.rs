//! Every operation of the OpenAPI document is in the workload, or is listed here with the reason why not.

use reference::Route;
use std::collections::BTreeSet;

/// Operations that give no access to a tenant's records, by reason. There are no wildcards, so a new route needs a
/// decision.
const EXCEPTIONS: &[(&str, &[&str])] = &[
    ("says whether a node runs", &["GET /healthz", "GET /readyz", "GET /v1/endpoints", "GET /v1/openapi.json"]),
    ("shows the state of nodes and links", &["GET /v1/cluster/metrics", "GET /v1/cluster/status", "GET /v1/status"]),
    ("is sent by `holdfast restore`, which mixed seeds run on real processes", &["PUT /v1/restores/{tenant}/{bucket}"]),
    (
        "brings files of events back, by their hashes",
        &["GET /v1/restores/events", "PUT /v1/restores/events/{file}/content"],
    ),
    ("shows sizes and times, without keys or values", &["GET /v1/cluster/usage"]),
    ("shows settings", &["GET /v1/tenants/{tenant}"]),
    ("acts only in the tenant of the probes", &["POST /v1/controls/setup", "POST /v1/controls/probes"]),
    ("lists what other routes show and sign", &["GET /v1/inbox"]),
    ("shows the state of the measures", &["GET /v1/controls", "GET /v1/controls/{id}"]),
    (
        "keeps registers, which hold no records",
        &[
            "GET /v1/registers",
            "GET /v1/registers/due",
            "GET /v1/registers/{kind}",
            "POST /v1/registers/{kind}",
            "GET /v1/registers/{kind}/{id}",
            "DELETE /v1/registers/{kind}/{id}",
            "POST /v1/registers/{kind}/{id}/acknowledgement",
            "POST /v1/registers/{kind}/{id}/evidence",
        ],
    ),
    (
        "is about the platform's sites",
        &["GET /v1/sites", "GET /v1/sites/{site}", "GET /v1/sites/{site}/visits", "POST /v1/sites/{site}/reviews"],
    ),
    ("exports documents about the measures", &["GET /v1/controls/exports/{format}"]),
    ("counts the data that has left", &["GET /v1/deliveries"]),
    ("signs releases off", &["GET /v1/releases", "POST /v1/releases"]),
    ("lists the requests of data subjects", &["GET /v1/subject-requests"]),
    ("sums up entries of the audit log", &["GET /v1/subject-requests/{id}/readers"]),
    (
        "is about the business impact analysis and its drills",
        &[
            "GET /v1/bia",
            "PUT /v1/bia",
            "GET /v1/bia/diff",
            "GET /v1/bia/drills",
            "POST /v1/bia/drills",
            "POST /v1/bia/drills/access",
            "GET /v1/bia/firewalls",
        ],
    ),
    ("exchanges certificates, which the simulator lacks; it redeems the tokens directly", &["POST /v1/join"]),
    (
        "is about the keys and authorities of nodes",
        &[
            "GET /v1/trust",
            "GET /v1/trust/signing-requests",
            "POST /v1/trust/audit-keys",
            "POST /v1/trust/authorities",
            "POST /v1/trust/revocations",
            "POST /v1/trust/session-keys",
            "POST /v1/trust/signatures",
        ],
    ),
    ("gives a session its form for the S3 protocol, which has tests of its own", &["POST /v1/s3-credentials"]),
    ("replaces the keys of a node's files", &["GET /v1/keys/rotations", "POST /v1/keys/rotations"]),
    (
        "shows hashes and entries of the audit log, without old and new values",
        &[
            "GET /v1/audit/logs",
            "GET /v1/audit/logs/{log}/checkpoint",
            "GET /v1/audit/logs/{log}/proofs/{index}",
            "GET /v1/audit/logs/{log}/tile/{path}",
            "GET /v1/audit/verification",
        ],
    ),
    (
        "is about accounts and their logins",
        &[
            "GET /v1/me",
            "GET /v1/me/passkeys",
            "POST /v1/me/passkeys",
            "POST /v1/me/passkeys/options",
            "DELETE /v1/me/passkeys/{id}",
            "PUT /v1/me/second-factor",
            "GET /v1/programs",
            "POST /v1/programs/{program}/secret",
            "DELETE /v1/sessions/current",
            "POST /v1/sessions/oidc",
            "POST /v1/sessions/oidc/options",
            "GET /v1/sessions/oidc/providers",
            "POST /v1/sessions/passkey",
            "POST /v1/sessions/passkey/options",
            "GET /v1/users",
            "PATCH /v1/users/{login}",
        ],
    ),
    (
        "is about requests for access and their reviews",
        &[
            "GET /v1/access/concept",
            "PUT /v1/access/concept",
            "GET /v1/access/logs/{kind}",
            "POST /v1/access/logs/{kind}",
            "GET /v1/access/people",
            "PATCH /v1/access/people/{login}",
            "GET /v1/access/requests",
            "POST /v1/access/requests",
            "GET /v1/access/requests/{number}",
            "PUT /v1/access/requests/{number}",
            "POST /v1/access/requests/{number}",
        ],
    ),
    (
        "shows strict mode and its proposals",
        &["GET /v1/access/proposals", "GET /v1/access/proposals/{number}", "GET /v1/tenants/{tenant}/strict"],
    ),
    (
        "is about events and their detection",
        &[
            "GET /v1/detection",
            "GET /v1/detection/exceptions",
            "GET /v1/detection/sources",
            "GET /v1/detection/rules",
            "GET /v1/detection/rules/{id}",
            "POST /v1/detection/rules/{id}/charge",
            "POST /v1/events",
            "GET /v1/events/archive",
            "POST /v1/events/hunt",
            "GET /v1/events/jobs",
            "GET /v1/events/jobs/{id}",
            "DELETE /v1/events/jobs/{id}",
            "POST /v1/events/search",
            "GET /v1/events/searches",
            "POST /v1/events/searches",
            "DELETE /v1/events/searches/{id}",
            "GET /v1/pipeline",
            "GET /v1/pipeline/dead-letters",
            "POST /v1/pipeline/dead-letters/drop",
            "POST /v1/pipeline/dead-letters/replay",
        ],
    ),
    (
        "is about alerts, incidents and the people who handle them",
        &[
            "GET /v1/alerts",
            "GET /v1/alerts/{id}",
            "GET /v1/alerts/{id}/events/{event}",
            "GET /v1/escalation/on-call",
            "GET /v1/escalation/policy",
            "PUT /v1/escalation/policy",
            "GET /v1/escalations",
            "GET /v1/incidents",
            "GET /v1/incidents/revision",
            "GET /v1/incidents/{id}",
            "POST /v1/incidents/{id}/acknowledge",
            "POST /v1/incidents/{id}/assign",
            "POST /v1/incidents/{id}/clocks",
            "POST /v1/incidents/{id}/clocks/met",
            "POST /v1/incidents/{id}/clocks/stopped",
            "POST /v1/incidents/{id}/close",
            "POST /v1/incidents/{id}/comments",
            "POST /v1/incidents/{id}/merge",
            "POST /v1/incidents/{id}/post-mortem",
            "POST /v1/incidents/{id}/priority",
            "POST /v1/incidents/{id}/severity",
            "POST /v1/incidents/{id}/split",
            "POST /v1/incidents/{id}/status",
            "POST /v1/incidents/{id}/suppress",
            "GET /v1/incidents/{id}/timeline",
            "POST /v1/incidents/{id}/unassign",
            "POST /v1/incidents/{id}/undo",
            "POST /v1/incidents/{id}/unsuppress",
            "GET /v1/blocklist",
            "GET /v1/blocks",
            "POST /v1/blocks",
            "DELETE /v1/blocks/{address}",
            "GET /v1/mutes",
            "POST /v1/mutes",
            "DELETE /v1/mutes/{id}",
            "GET /v1/notices/refused",
            "POST /v1/notices/refused/drop",
            "POST /v1/notices/refused/replay",
            "GET /v1/tickets",
            "POST /v1/tickets",
            "GET /v1/tickets/{id}",
            "PATCH /v1/tickets/{id}",
        ],
    ),
];

fn documented_routes() -> BTreeSet<String> {
    let text = std::fs::read_to_string("../api/openapi.json").expect("tests run in the folder of their crate");
    let document: serde_json::Value = serde_json::from_str(&text).expect("the document is JSON");
    let paths = document["paths"].as_object().expect("the document has paths");
    let methods = |item: &serde_json::Value| {
        item.as_object().into_iter().flatten().map(|(method, _)| method.to_uppercase()).collect::<Vec<_>>()
    };
    paths
        .iter()
        .flat_map(|(path, item)| methods(item).into_iter().map(move |method| format!("{method} {path}")))
        .collect()
}

#[test]
fn every_api_route_is_in_reference_workload_or_explicitly_exempt() {
    let used = Route::ALL.iter().map(|route| route.operation()).map(|(method, path)| format!("{method} {path}"));
    let excepted = EXCEPTIONS.iter().flat_map(|(_, routes)| routes.iter().map(|route| (*route).to_owned()));
    let mut listed: Vec<String> = used.chain(excepted).collect();
    listed.sort();
    let documented = documented_routes();
    let missing: Vec<_> = documented.iter().filter(|route| !listed.contains(route)).collect();
    assert!(
        missing.is_empty(),
        "add these to the workload, or to the exceptions if they touch no records: {missing:?}"
    );
    assert_eq!(listed, Vec::from_iter(documented), "a route is listed twice, or is not in the document");
}

#[test]
fn reference_model_workload_covers_all_tenant_data_routes() {
    let mut excepted = EXCEPTIONS.iter().flat_map(|(_, routes)| routes.iter());
    assert_eq!(excepted.find(|route| route.contains("/tenants/{tenant}/") && !route.ends_with("/strict")), None);
}
