//! Tests of measures that cross-check facts from different sources, and of the inbox of pending signatures.

use crate::globex::{Globex, accepted, assert_refused};
use model::duration::DAY_MS;
use serde_json::Value::Null;
use serde_json::{Value, json};

/// Returns the state and the finding of a check, as `who` sees them.
async fn check(globex: &Globex, who: &str, measure: &str, name: &str) -> String {
    let found = globex.ok(who, &format!("GET /v1/controls/{measure}"), Null).await;
    let check = found["measure"]["checks"].as_array().unwrap().iter().find(|one| one["name"] == name).unwrap();
    format!("{}: {}", check["state"].as_str().unwrap(), check["detail"].as_str().unwrap())
}

async fn put(globex: &Globex, who: &str, entry: &str, fields: Value) {
    globex.ok(who, &format!("PUT /v1/registers/{entry}"), json!({"fields": fields})).await;
}

#[tokio::test(start_paused = true)]
async fn only_a_document_of_its_own_ties_an_account_to_a_person() {
    let globex = Globex::start().await;
    let finding = async |measure, name| check(&globex, "ada", measure, name).await;
    assert!(finding("4.7.5", "identity-needed").await.contains("has no document: 5"));
    let document = async |login: &str, number: usize| {
        let documents =
            json!({"identity": {"sha256": format!("{number:064}"), "dated_ms": globex.client.node.now_ms()}});
        let changes = json!({"attested": {"identity": {"how": "passport"}}, "documents": documents});
        let by = if login == "ada" { "hal" } else { "ada" };
        let person = globex.ok(by, &format!("PATCH /v1/access/people/{login}"), changes).await;
        assert_eq!((&person["attested"]["identity"]["how"], &person["documents"]), (&json!("passport"), &documents));
    };
    for (number, login) in ["ada", "hal", "mia", "otto", "ivy"].into_iter().enumerate() {
        document(login, number).await;
    }
    assert!(!finding("4.7.5", "identity-needed").await.contains("has no document"));
    assert!(!finding("4.3", "personal-accounts").await.starts_with("failed"));
    document("pat", 2).await;
    assert!(finding("4.3", "personal-accounts").await.starts_with("failed: shared or second accounts: 1"));
}

#[tokio::test(start_paused = true)]
async fn a_site_outside_the_eea_needs_a_safeguard_and_the_report_names_it() {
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
        put(&globex, "carol", "site/pune", fields).await;
        assert!(check(&globex, "carol", "0.c", "site-transfers").await.starts_with(state), "{country} {tool}");
    }
    let report = globex.send("ada", "GET /v1/controls/exports/report", Null).await.text().to_string();
    let first_pages = report.split("id=contents").next().unwrap();
    for text in [">pune<", ">IN<", "standard contractual clauses", "3 can read records", "until they are deleted"] {
        assert!(first_pages.contains(text), "{text}: {first_pages}");
    }
    globex.ok("carol", "DELETE /v1/registers/site/pune", Null).await;
    assert!(check(&globex, "carol", "1.0", "site-regions").await.starts_with("failed"));
}

#[tokio::test(start_paused = true)]
async fn nobody_clears_or_hides_the_fault_of_their_own_device() {
    let globex = Globex::strict().await;
    put(&globex, "ada", "device/laptop", json!({"user": "hal"})).await;
    let attest = async |by, passed: bool| {
        let evidence = json!({"topic": "encryption", "passed": passed});
        globex.send(by, "POST /v1/registers/device/laptop/evidence", evidence).await
    };
    accepted(&attest("ada", false).await);
    assert_refused(&attest("hal", true).await, 403, "their own device");
    assert_refused(&globex.send("hal", "DELETE /v1/registers/device/laptop", Null).await, 403, "their own device");
    let other = json!({"fields": {"user": "pat"}});
    assert_refused(&globex.send("hal", "PUT /v1/registers/device/laptop", other).await, 403, "their own device");
    globex.ok("ada", "DELETE /v1/registers/device/laptop", Null).await;
    assert!(check(&globex, "ada", "12.6", "devices-registered").await.starts_with("failed: somebody works on"));
}

#[tokio::test(start_paused = true)]
async fn an_import_without_a_date_does_not_count() {
    let globex = Globex::start().await;
    put(&globex, "carol", "device/laptop", json!({})).await;
    let carol = globex.client.of("carol");
    let now_ms = globex.client.node.now_ms();
    for (query, expected) in [
        (format!("?dated_ms={}", now_ms - 40 * DAY_MS), "too old"),
        (format!("?dated_ms={now_ms}"), "passed"),
        (String::new(), "imported without a date"),
    ] {
        let path = format!("/v1/registers/device{query}");
        let done =
            accepted(&carol.send("POST", &path, &[("content-type", "text/csv")], "id,patches\nlaptop,yes\n").await);
        assert_eq!(done["undated"] == true, query.is_empty());
        assert!(check(&globex, "carol", "12.5", "device/patches").await.contains(expected), "{expected}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_inbox_has_what_waits_for_its_person_and_a_refusal_names_all_that_is_missing() {
    let globex = Globex::start().await;
    let acts = async |who| {
        let items = globex.ok(who, "GET /v1/inbox", Null).await["items"].take();
        let signatures = items.as_array().unwrap().iter().map(|item| &item["signature"]).filter(|one| !one.is_null());
        Vec::from_iter(
            signatures.map(|one| format!("{} {}", one["act"].as_str().unwrap(), one["id"].as_str().unwrap())),
        )
    };
    let access = accepted(&globex.request("sam", "calls").await);
    assert_eq!((acts("sue").await, acts("carl").await), (vec!["approve-request 5".to_owned()], vec![]));
    accepted(&globex.decide("sue", &access, "approve").await);
    assert_eq!((acts("sue").await, acts("carl").await), (vec![], vec!["approve-request 5".to_owned()]));
    assert_eq!(acts("ivy").await, ["review-log failed-logins", "review-log access-log"]);

    for (id, required) in [("desk", "no"), ("secrets", "yes"), ("watch", "yes")] {
        put(&globex, "ada", &format!("policy/{id}"), json!({"subject": "other", "required": required})).await;
    }
    assert_eq!(acts("mia").await, ["desk", "secrets", "watch"].map(|id| format!("acknowledge-policy {id}")));
    put(&globex, "ada", "safeguard/devices", json!({})).await;
    let withheld = globex.ok("mia", "GET /v1/me", Null).await["roles"][0]["withheld"].to_string();
    assert!(["'secrets'", "'watch'", "no device"].iter().all(|text| withheld.contains(text)), "{withheld}");
}
