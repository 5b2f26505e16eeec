//! Tests of measures that cross-check facts from different sources, and of the inbox of pending signatures.

use crate::globex::{Globex, assert_refused, expect_ok};
use model::duration::DAY_MS;
use serde_json::Value::Null;
use serde_json::{Value, json};

/// Returns the state and the finding of a check, as `login` sees them.
async fn check_finding(globex: &Globex, login: &str, measure: &str, name: &str) -> String {
    let view = globex.send_ok(login, &format!("GET /v1/controls/{measure}"), Null).await;
    let check = view["measure"]["checks"].as_array().unwrap().iter().find(|check| check["name"] == name).unwrap();
    format!("{}: {}", check["state"].as_str().unwrap(), check["detail"].as_str().unwrap())
}

async fn put_entry(globex: &Globex, login: &str, entry: &str, fields: Value) {
    globex.send_ok(login, &format!("PUT /v1/registers/{entry}"), json!({"fields": fields})).await;
}

#[tokio::test(start_paused = true)]
async fn compliance_check_requires_distinct_identity_document_per_account() {
    let globex = Globex::start().await;
    let finding = async |measure, name| check_finding(&globex, "ada", measure, name).await;
    assert!(finding("4.7.5", "identity-needed").await.contains("has no document: 5"));
    let add_document = async |login: &str, number: usize| {
        let documents =
            json!({"identity": {"sha256": format!("{number:064}"), "dated_ms": globex.client.node.now_ms()}});
        let changes = json!({"attested": {"identity": {"how": "passport"}}, "documents": documents});
        let actor = if login == "ada" { "hal" } else { "ada" };
        let person = globex.send_ok(actor, &format!("PATCH /v1/access/people/{login}"), changes).await;
        assert_eq!((&person["attested"]["identity"]["how"], &person["documents"]), (&json!("passport"), &documents));
    };
    for (number, login) in ["ada", "hal", "mia", "otto", "ivy"].into_iter().enumerate() {
        add_document(login, number).await;
    }
    assert!(!finding("4.7.5", "identity-needed").await.contains("has no document"));
    assert!(!finding("4.3", "personal-accounts").await.starts_with("failed"));
    add_document("pat", 2).await;
    assert!(finding("4.3", "personal-accounts").await.starts_with("failed: shared or second accounts: 1"));
}

#[tokio::test(start_paused = true)]
async fn site_outside_eea_needs_transfer_safeguard() {
    let globex = Globex::start().await;
    for (country, tool, assessment, state) in [
        ("DE", "", "", "passed"),
        ("IN", "", "", "failed"),
        ("IN", "adequacy", "", "failed"),
        ("CH", "adequacy", "", "passed"),
        ("IN", "scc", "", "failed"),
        ("IN", "scc", &*"a".repeat(64), "passed"),
    ] {
        let fields = json!({"type": "server", "regions": "eu", "country": country, "transfer_tool": tool, "assessment_sha256": assessment});
        put_entry(&globex, "carol", "site/pune", fields).await;
        assert!(check_finding(&globex, "carol", "0.c", "site-transfers").await.starts_with(state), "{country} {tool}");
    }
    let report = globex.send("ada", "GET /v1/controls/exports/report", Null).await.text().to_string();
    let first_pages = report.split("id=contents").next().unwrap();
    for text in [">pune<", ">IN<", "standard contractual clauses", "3 can read records", "until they are deleted"] {
        assert!(first_pages.contains(text), "{text}: {first_pages}");
    }
    globex.send_ok("carol", "DELETE /v1/registers/site/pune", Null).await;
    assert!(check_finding(&globex, "carol", "1.0", "site-regions").await.starts_with("failed"));
}

#[tokio::test(start_paused = true)]
async fn user_cannot_override_failed_compliance_check_of_own_device() {
    let globex = Globex::start_strict().await;
    put_entry(&globex, "ada", "device/laptop", json!({"user": "hal"})).await;
    let attest = async |actor, passed: bool| {
        let evidence = json!({"topic": "encryption", "passed": passed});
        globex.send(actor, "POST /v1/registers/device/laptop/evidence", evidence).await
    };
    expect_ok(&attest("ada", false).await);
    assert_refused(&attest("hal", true).await, 403, "their own device");
    assert_refused(&globex.send("hal", "DELETE /v1/registers/device/laptop", Null).await, 403, "their own device");
    let other = json!({"fields": {"user": "pat"}});
    assert_refused(&globex.send("hal", "PUT /v1/registers/device/laptop", other).await, 403, "their own device");
    globex.send_ok("ada", "DELETE /v1/registers/device/laptop", Null).await;
    assert!(check_finding(&globex, "ada", "12.6", "devices-registered").await.starts_with("failed: somebody works on"));
}

#[tokio::test(start_paused = true)]
async fn device_import_without_date_does_not_count_as_evidence() {
    let globex = Globex::start().await;
    put_entry(&globex, "carol", "device/laptop", json!({})).await;
    let carol = globex.client.as_user("carol");
    let now_ms = globex.client.node.now_ms();
    for (query, expected) in [
        (format!("?dated_ms={}", now_ms - 40 * DAY_MS), "too old"),
        (format!("?dated_ms={now_ms}"), "passed"),
        (String::new(), "imported without a date"),
    ] {
        let path = format!("/v1/registers/device{query}");
        let result =
            expect_ok(&carol.send("POST", &path, &[("content-type", "text/csv")], "id,patches\nlaptop,yes\n").await);
        assert_eq!(result["undated"] == true, query.is_empty());
        assert!(check_finding(&globex, "carol", "12.5", "device/patches").await.contains(expected), "{expected}");
    }
}

#[tokio::test(start_paused = true)]
async fn inbox_lists_pending_approvals_and_reviews() {
    let globex = Globex::start().await;
    let inbox_actions = async |login| {
        let items = globex.send_ok(login, "GET /v1/inbox", Null).await["items"].take();
        let signatures =
            items.as_array().unwrap().iter().map(|item| &item["signature"]).filter(|signature| !signature.is_null());
        Vec::from_iter(
            signatures.map(|signature| {
                format!("{} {}", signature["act"].as_str().unwrap(), signature["id"].as_str().unwrap())
            }),
        )
    };
    let grant = expect_ok(&globex.request_access("sam", "calls").await);
    assert_eq!(
        (inbox_actions("sue").await, inbox_actions("carl").await),
        (vec!["approve-request 5".to_owned()], vec![])
    );
    expect_ok(&globex.decide("sue", &grant, "approve").await);
    assert_eq!(
        (inbox_actions("sue").await, inbox_actions("carl").await),
        (vec![], vec!["approve-request 5".to_owned()])
    );
    assert_eq!(inbox_actions("ivy").await, ["review-log failed-logins", "review-log access-log"]);

    for (id, required) in [("desk", "no"), ("secrets", "yes"), ("watch", "yes")] {
        put_entry(&globex, "ada", &format!("policy/{id}"), json!({"subject": "other", "required": required})).await;
    }
    assert_eq!(inbox_actions("mia").await, ["desk", "secrets", "watch"].map(|id| format!("acknowledge-policy {id}")));
    put_entry(&globex, "ada", "safeguard/devices", json!({})).await;
    let withheld = globex.send_ok("mia", "GET /v1/me", Null).await["roles"][0]["withheld"].to_string();
    assert!(["'secrets'", "'watch'", "no device"].iter().all(|text| withheld.contains(text)), "{withheld}");
}
