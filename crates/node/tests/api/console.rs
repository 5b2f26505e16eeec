//! Tests for the files of the web console. Its pages are tested in a browser, by `crates/console/tests`.

use crate::fixture::Client;

#[tokio::test(start_paused = true)]
async fn console_files_are_public_and_forbid_inline_scripts() {
    let client = Client::start("alice").await.anonymous();
    let page = String::from_utf8(client.get("/console").await.bytes).unwrap();
    let asset_paths: Vec<&str> = page.split('"').filter(|part| part.starts_with('/')).collect();
    assert_eq!(asset_paths.len(), 3, "{page}");
    for path in asset_paths.into_iter().chain(["/console"]) {
        let response = client.get(path).await;
        assert_eq!(response.status, 200, "{path}");
        let policy = response.header("content-security-policy");
        assert!(policy.starts_with("default-src 'none'; script-src 'self';") && !policy.contains("unsafe"), "{policy}");
    }
    for path in ["/", "/console/"] {
        assert_eq!(client.get(path).await.header("location"), "/console");
    }
    assert_eq!(client.get("/console/package.json").await.problem_type(), "not-found");
}
