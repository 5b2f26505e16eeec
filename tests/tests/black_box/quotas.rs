//! Quotas of tenants: requests over a quota are refused quickly, and other tenants are not affected.

use crate::harness::{TestCluster, holdfast, output_text, wait_until};
use crate::people::{self, TestTenant, record_path};
use reqwest::Method;
use serde_json::json;

#[tokio::test]
async fn requests_over_tenant_quota_get_429_until_quota_is_raised() {
    let cluster = TestCluster::start("eu", "1").await;
    let admin = people::login_first_admin(&cluster, &cluster.client("eu-1")).await;
    let busy = TestTenant::create(&admin, "acme").await;
    let quiet = TestTenant::create(&admin, "globex").await;
    let auditor = people::create_user(&admin, "olga", "platform", json!([{"role": "auditor"}])).await;
    let set_quota = async |quota| {
        let request = admin.request(Method::PATCH, "/v1/tenants/acme").json(&json!({ "quota": quota }));
        request.send().await
    };
    for (invalid, location) in [
        (json!({"requests_per_second": 0}), "quota.requests_per_second"),
        (json!({"bytes_per_second": 999}), "quota.bytes_per_second"),
        (json!({"requests": 7}), "quota"),
    ] {
        let refused = set_quota(invalid).await.assert_problem(422, "invalid").json();
        assert!(refused["violations"][0]["at"].as_str().unwrap().starts_with(location), "{refused}");
    }
    let self_change = busy.admin.request(Method::PATCH, "/v1/tenants/acme").json(&json!({"quota": {}})).send().await;
    self_change.assert_problem(403, "forbidden");

    let token = admin.token.as_deref().unwrap();
    let api = admin.base_url().to_owned();
    let ca = cluster.path("ca.pem");
    let connection = ["--api", &api, "--ca", &ca, "--token", token];
    let output = holdfast(&[&["tenants", "quota", "acme", "--requests", "2"][..], &connection].concat());
    assert!(output.status.success() && output_text(&output).contains(" 2 "), "{}", output_text(&output));
    let path = record_path("acme", "k");
    let quiet_path = record_path("globex", "k");
    let refused = wait_until("a request is refused", async || {
        let responses = tokio::join!(busy.agent.get(&path), busy.agent.get(&path), busy.agent.get(&path));
        quiet.agent.get(&quiet_path).await.assert_problem(404, "not-found");
        <[_; 3]>::from(responses).into_iter().find(|response| response.status == 429)
    });
    let refused = refused.await.assert_problem(429, "too-many-requests");
    assert_eq!(refused.header("retry-after"), "1");
    assert!(refused.json()["retry_after_ms"].as_u64().is_some_and(|ms| ms <= 1_000), "{}", refused.text);
    assert!(refused.text.contains("its users may send 2 requests a second to each node"), "{}", refused.text);

    set_quota(json!({"bytes_per_second": 1000})).await.assert_status(200);
    let large = json!({"fields": {"name": "x".repeat(3_000)}});
    busy.agent.put(&path, large).await.assert_status(201);
    let refused = busy.agent.get(&path).await.assert_problem(429, "too-many-requests");
    assert!(refused.text.contains("1000 bytes a second"), "{}", refused.text);

    assert_eq!(set_quota(json!({})).await.assert_status(200).json()["quota"], json!({}));
    busy.agent.get(&path).await.assert_status(200);
    let entries = auditor.get("/v1/audit/entries?tenant=acme&action=quota.exceeded").await.assert_status(200).json();
    let reason = |index: usize| entries["entries"][index]["event"]["reason"].clone();
    assert_eq!(
        [reason(0), reason(1)],
        ["more than 1000 bytes a second", "more than 2 requests a second"],
        "{entries:#}"
    );
    cluster.assert_no_panic();
}
