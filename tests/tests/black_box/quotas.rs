//! Quotas of tenants: requests over a quota are refused quickly, and other tenants are not affected.

use crate::bed::{Bed, holdfast, said, until};
use crate::people::{self, Tenant, record};
use reqwest::Method;
use serde_json::json;

#[tokio::test]
async fn requests_beyond_a_quota_are_refused_until_it_is_raised() {
    let bed = Bed::start("eu", "1").await;
    let admin = people::first(&bed, &bed.client("eu-1")).await;
    let busy = Tenant::create(&admin, "acme").await;
    let quiet = Tenant::create(&admin, "globex").await;
    let auditor = people::person(&admin, "olga", "platform", json!([{"role": "auditor"}])).await;
    let change = async |quota| {
        let ask = admin.ask(Method::PATCH, "/v1/tenants/acme").json(&json!({ "quota": quota }));
        ask.send().await
    };
    for (wrong, location) in [
        (json!({"requests_per_second": 0}), "quota.requests_per_second"),
        (json!({"bytes_per_second": 999}), "quota.bytes_per_second"),
        (json!({"requests": 7}), "quota"),
    ] {
        let refused = change(wrong).await.problem(422, "invalid").json();
        assert!(refused["violations"][0]["at"].as_str().unwrap().starts_with(location), "{refused}");
    }
    let own = busy.admin.ask(Method::PATCH, "/v1/tenants/acme").json(&json!({"quota": {}})).send().await;
    own.problem(403, "forbidden");

    let token = admin.token.as_deref().unwrap();
    let api = admin.base().to_owned();
    let ca = bed.path("ca.pem");
    let remote = ["--api", &api, "--ca", &ca, "--token", token];
    let set = holdfast(&[&["tenants", "quota", "acme", "--requests", "2"][..], &remote].concat());
    assert!(set.status.success() && said(&set).contains(" 2 "), "{}", said(&set));
    let at = record("acme", "k");
    let theirs = record("globex", "k");
    let refused = until("a request is refused", async || {
        let answers = tokio::join!(busy.agent.get(&at), busy.agent.get(&at), busy.agent.get(&at));
        quiet.agent.get(&theirs).await.problem(404, "not-found");
        <[_; 3]>::from(answers).into_iter().find(|answer| answer.status == 429)
    });
    let refused = refused.await.problem(429, "too-many-requests");
    assert_eq!(refused.header("retry-after"), "1");
    assert!(refused.json()["retry_after_ms"].as_u64().is_some_and(|ms| ms <= 1_000), "{}", refused.text);
    assert!(refused.text.contains("its users may send 2 requests a second to each node"), "{}", refused.text);

    change(json!({"bytes_per_second": 1000})).await.is(200);
    let large = json!({"fields": {"name": "x".repeat(3_000)}});
    busy.agent.put(&at, large).await.is(201);
    let refused = busy.agent.get(&at).await.problem(429, "too-many-requests");
    assert!(refused.text.contains("1000 bytes a second"), "{}", refused.text);

    assert_eq!(change(json!({})).await.is(200).json()["quota"], json!({}));
    busy.agent.get(&at).await.is(200);
    let entries = auditor.get("/v1/audit/entries?tenant=acme&action=quota.exceeded").await.is(200).json();
    let why = |index: usize| entries["entries"][index]["event"]["reason"].clone();
    assert_eq!([why(0), why(1)], ["more than 1000 bytes a second", "more than 2 requests a second"], "{entries:#}");
    bed.assert_no_panic();
}
