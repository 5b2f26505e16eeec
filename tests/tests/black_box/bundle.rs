//! The support bundle: it has the state of a node, and no secret and nothing of a tenant.

use crate::harness::{TestCluster, holdfast, output_text};
use crate::people::{self, TestTenant, record_path};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io::Write as _;

/// Settings with marked secrets and names.
const SETTINGS: &str = "
[metrics]
token = 'marked.token'
[detection]
webhook = { url = 'http://127.0.0.1:PORT/marked-url', secret = 'marked.token' }
[[archive.holds]]
tenant = 'marked'
reason = 'marked reason'
";

fn append(path: &str, text: &str) {
    std::fs::File::options().append(true).open(path).unwrap().write_all(text.as_bytes()).unwrap();
}

/// Makes a bundle, and returns its files by name.
fn create_bundle(cluster: &TestCluster, name: &str, api: &str, token: &str) -> BTreeMap<String, String> {
    let folder = cluster.path(name);
    let config = cluster.config_path("eu-1");
    let log = cluster.log_path("eu-1");
    let ca = cluster.path("ca.pem");
    let command = ["support-bundle", &folder, "--config", &config, "--log", log.to_str().unwrap()];
    let output = holdfast(&[&command[..], &["--api", api, "--ca", &ca, "--token", token]].concat());
    assert!(output.status.success(), "{}", output_text(&output));
    eprint!("{}", output_text(&output));
    assert_eq!(output_text(&output).contains("INCOMPLETE"), output_text(&output).contains(" is missing: "));
    let read = |entry: std::fs::DirEntry| {
        (entry.file_name().into_string().unwrap(), std::fs::read_to_string(entry.path()).unwrap())
    };
    std::fs::read_dir(&folder).unwrap().map(Result::unwrap).map(read).collect()
}

#[tokio::test]
async fn support_bundle_contains_node_state_but_no_secrets() {
    let receiver = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let configure = |cluster: &TestCluster| {
        std::fs::write(cluster.path("nodes/eu-1/marked.token"), "marked-token-of-more-than-32-bytes").unwrap();
        append(
            &cluster.config_path("eu-1"),
            &SETTINGS.replace("PORT", &receiver.local_addr().unwrap().port().to_string()),
        );
    };
    let mut cluster = TestCluster::start_configured(&["--regions", "eu", "--nodes", "1"], configure).await;
    let admin = people::login_first_admin(&cluster, &cluster.client("eu-1")).await;
    let agent = TestTenant::create(&admin, "marked").await.agent;
    agent
        .put(&record_path("marked", "marked-key"), json!({"fields": {"name": "marked value"}}))
        .await
        .assert_status(201);
    let line = json!({"level": "WARN", "target": "iam::logins", "message": "marked", "error": "marked"});
    append(cluster.log_path("eu-1").to_str().unwrap(), &format!("{line}\nmarked text\n"));
    let token = admin.token.as_deref().unwrap();

    let running = create_bundle(&cluster, "running", admin.base_url(), token);
    let document = |files: &BTreeMap<String, String>, name: &str| serde_json::from_str::<Value>(&files[name]).unwrap();
    assert_eq!(document(&running, "bundle.json")["missing"], json!([]));
    assert_eq!(document(&running, "node.json")["detection"]["webhook"], "(set)");
    assert_eq!(document(&running, "status.json")["groups"][0]["leader"], "eu-1");
    assert_eq!(document(&running, "topology.json")["regions"][0]["nodes"][0]["name"], "eu-1");
    assert!(document(&running, "detection.json")["rules"]["rules"].is_u64());
    assert!(running["metrics.txt"].contains(r#"route="/v1/tenants/{tenant}/tables/{table}/records/{key}""#));
    assert!(running["log.ndjson"].contains("line_number") && running["log.ndjson"].contains("iam::logins"));

    cluster.kill("eu-1");
    let down = create_bundle(&cluster, "down", admin.base_url(), token);
    let names: Vec<&str> = down.keys().map(String::as_str).collect();
    assert_eq!(names, ["bundle.json", "cluster.json", "log.ndjson", "node.json", "sizes.json"]);
    assert!(document(&down, "sizes.json")["log"]["bytes"].as_u64().unwrap() > 0);

    let read_key = |name: &str| std::fs::read_to_string(cluster.path(&format!("nodes/eu-1/{name}"))).unwrap();
    let root = read_key("root.key");
    let audit = read_key("audit.key");
    let secrets = [
        "marked",
        "PRIVATE KEY",
        token,
        &cluster.first_admin.password,
        &cluster.first_admin.totp,
        root.trim(),
        audit.trim(),
    ];
    for (name, text) in running.iter().chain(&down) {
        for secret in secrets {
            assert!(!text.contains(secret), "{name} has {secret}: {text}");
        }
    }
}
