//! Encryption at rest: a copied disk shows nothing, old data becomes encrypted, and wrong keys are explained.

use crate::harness::{TestCluster, holdfast, output_text, wait_until};
use crate::people::{self, TestTenant, create_user, record_path};
use reqwest::Method;
use serde_json::{Value, json};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

/// A text that occurs only in the data of these tests.
const MARKER: &str = "zq7731";

const TOPOLOGY: &str = r#"
[sources.objects]
type = "file"
paths = ["zq7731.log"]
format = "ndjson"
poll_milliseconds = 50
buffer = { max_bytes = 1048576 }

[transforms.fields]
type = "parse"
inputs = ["objects"]
format = "json"

[sinks.detector]
inputs = ["fields"]
"#;

/// Returns the paths below a folder whose name or content has the text.
pub fn paths_containing(folder: &Path, text: &str) -> Vec<String> {
    let contains_text = |bytes: &[u8]| bytes.windows(text.len()).any(|part| part.eq_ignore_ascii_case(text.as_bytes()));
    let mut paths = Vec::new();
    for entry in std::fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            paths.extend(paths_containing(&path, text));
        }
        if contains_text(path.file_name().unwrap().as_encoded_bytes())
            || path.is_file() && contains_text(&std::fs::read(&path).unwrap())
        {
            paths.push(path.display().to_string());
        }
    }
    paths
}

/// Starts a node, with a root key or without, and writes marked values everywhere they can go.
async fn start_with_marked_data(is_encrypted: bool) -> TestCluster {
    let cluster = TestCluster::start_configured(&["--regions", "eu", "--nodes", "1"], |cluster| {
        std::fs::write(cluster.path("pipeline.toml"), TOPOLOGY).unwrap();
        std::fs::write(cluster.path("zq7731.log"), "{\"message\":\"zq7731 in a buffer\"}\nzq7731 is no object\n")
            .unwrap();
        let config = cluster.config_path("eu-1");
        let mut text = std::fs::read_to_string(&config).unwrap();
        if !is_encrypted {
            text = text.replace("root = \"root.key\"\n", "");
        }
        let with_pipeline = format!("{text}\n[detection]\npipeline = \"{}\"\n", cluster.path("pipeline.toml"));
        std::fs::write(&config, with_pipeline).unwrap();
    });
    let cluster = cluster.await;
    let anonymous = cluster.client("eu-1");
    let admin = people::login_first_admin(&cluster, &anonymous).await;
    let tenant = TestTenant::create(&admin, MARKER).await;
    if !is_encrypted {
        let refused = tenant.admin.post(&format!("/v1/tenants/{MARKER}/buckets"), json!({"name": "calls"})).await;
        assert!(refused.assert_status(409).text.contains("node eu-1 has no root key"));
    }
    for value in ["zq7731 before", "zq7731 after"] {
        let path = record_path(MARKER, "zq7731-key");
        tenant.agent.put(&path, json!({"fields": {"name": value}})).await;
    }
    let bad_login = json!({"login": "zq7731-thief", "password": "Not-The-Password-1"});
    anonymous.post("/v1/sessions", bad_login).await.assert_problem(401, "credentials-refused");
    // Enough events for a file of the archive.
    let soc = create_user(&admin, "zq7731-sam", MARKER, json!([{"role": "soc"}])).await;
    let event = json!({"message": format!("zq7731 {}", "x".repeat(50_000))}).to_string();
    let events = [event.as_str(); 35].join("\n");
    for _ in 0..14 {
        soc.request(Method::POST, "/v1/events")
            .body("application/x-ndjson", events.clone())
            .send()
            .await
            .assert_status(202);
    }
    let data = cluster.path("nodes/eu-1/data");
    wait_until("events in the archive, and a dead letter", async || {
        let has_files = !crate::restores::archive_files(&cluster, "eu-1").is_empty();
        let letters = holdfast(&["pipeline", "dead-letters", "list", "--data", &data, "--json"]);
        let letters: Value = serde_json::from_slice(&letters.stdout).ok()?;
        (has_files && letters[0]["letter"]["code"] == "not_json").then_some(())
    })
    .await;
    cluster
}

// Invariant (encryption): No record, event, login or name is on the disk of a node with a root key.
#[tokio::test]
async fn encrypted_disk_contains_no_plaintext() {
    let mut cluster = start_with_marked_data(true).await;
    assert!(cluster.http_get("eu-1", "/metrics").await.unwrap().1.contains("holdfast_data_encrypted 1"));
    assert!(cluster.stop("eu-1").await.success());
    assert_eq!(paths_containing(Path::new(&cluster.path("nodes/eu-1/data")), MARKER), [""; 0]);
    cluster.restart("eu-1").await;
    cluster.assert_no_panic();
}

#[tokio::test]
async fn node_without_root_key_stores_plaintext_and_warns() {
    let mut cluster = start_with_marked_data(false).await;
    assert!(cluster.http_get("eu-1", "/metrics").await.unwrap().1.contains("holdfast_data_encrypted 0"));
    assert!(std::fs::read_to_string(cluster.log_path("eu-1")).unwrap().contains("the data is not encrypted"));
    assert!(cluster.stop("eu-1").await.success());
    let paths = paths_containing(Path::new(&cluster.path("nodes/eu-1/data")), MARKER);
    for folder in ["data/log/", "spaces/control/", "spaces/data-", "dead-letters/", "buffers/", "sources/"] {
        assert!(paths.iter().any(|path| path.contains(folder)), "nothing in {folder}: {paths:#?}");
    }
}

/// Reads `holdfast keys status`.
fn key_status(cluster: &TestCluster) -> Value {
    let output = holdfast(&["keys", "status", "--config", &cluster.config_path("eu-1"), "--json"]);
    assert!(output.status.success(), "{}", output_text(&output));
    serde_json::from_slice(&output.stdout).unwrap()
}

/// Writes a root key that only its owner can read.
pub fn write_key(path: &str, letter: char) {
    std::fs::write(path, format!("{}=\n", letter.to_string().repeat(43))).unwrap();
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o600)).unwrap();
}

// Invariant (encryption): Wrong and lost keys destroy nothing.
#[tokio::test]
async fn wrong_or_lost_key_prevents_start_without_data_loss() {
    let mut cluster = TestCluster::start("eu", "1").await;
    assert!(cluster.stop("eu-1").await.success());
    let root_key = cluster.path("nodes/eu-1/root.key");
    let store_key = cluster.path("nodes/eu-1/data/store-key.json");
    let config = cluster.config_path("eu-1");
    let expose = |path: &str| std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o644)).unwrap();
    let truncate = |path: &str| std::fs::write(path, &std::fs::read(path).unwrap()[..150]).unwrap();
    let remove = |path: &str| std::fs::remove_file(path).unwrap();
    let remove_root_setting = |path: &str| {
        let text = std::fs::read_to_string(path).unwrap();
        std::fs::write(path, text.replace("root = \"root.key\"\n", "")).unwrap();
    };
    let faults: [(&str, &dyn Fn(&str), &str); 7] = [
        (&root_key, &|path| write_key(path, 'A'), "put the right one back"),
        (&root_key, &|path| std::fs::write(path, "nonsense").unwrap(), "openssl rand -base64 32"),
        (&root_key, &remove, "put it back from its copy"),
        (&root_key, &expose, "chmod o="),
        (&store_key, &truncate, "put the file back from a copy"),
        (&store_key, &remove, "put the file back from a copy"),
        (&config, &remove_root_setting, "put `root` back into the section [keys]"),
    ];
    for (path, inject, advice) in faults {
        let before = std::fs::read(path).unwrap();
        let mode = std::fs::metadata(path).unwrap().permissions();
        inject(path);
        let checked = holdfast(&["check-config", &config]);
        assert!(
            !checked.status.success() && output_text(&checked).contains(advice),
            "{advice}: {}",
            output_text(&checked)
        );
        let started = holdfast(&["start", "--config", &config]);
        assert!(
            !started.status.success() && output_text(&started).contains(advice),
            "{advice}: {}",
            output_text(&started)
        );
        std::fs::write(path, before).unwrap();
        std::fs::set_permissions(path, mode).unwrap();
    }
    cluster.restart("eu-1").await;
    people::login_first_admin(&cluster, &cluster.client("eu-1")).await;
}

#[tokio::test]
async fn root_key_can_be_rotated_while_node_runs() {
    let mut cluster = TestCluster::start("eu", "1").await;
    let root_key = cluster.path("nodes/eu-1/root.key");
    let old = std::fs::read(&root_key).unwrap();
    let before = key_status(&cluster);
    let rotate =
        |extra: &[&str]| holdfast(&[&["keys", "rotate", "--config", &cluster.config_path("eu-1")], extra].concat());
    let rotated = rotate(&[]);
    assert!(rotated.status.success() && output_text(&rotated).contains("safe place"), "{}", output_text(&rotated));
    let after = key_status(&cluster);
    assert!(after["root_key"] != before["root_key"] && after["opens_with"] == json!([after["root_key"]]), "{after}");
    // Simulate a crash after the new key was generated: the next run uses that key.
    write_key(&format!("{root_key}.new"), 'E');
    assert!(rotate(&[]).status.success());
    assert_eq!(std::fs::read_to_string(&root_key).unwrap().trim(), format!("{}=", "E".repeat(43)).trim());
    // A program prints the key: the new one is added, and the old one removed once the program prints the new one.
    let config = cluster.config_path("eu-1");
    let vault = cluster.path("vault");
    let new_key = cluster.path("fresh");
    std::fs::copy(&root_key, &vault).unwrap();
    write_key(&new_key, 'I');
    let text = std::fs::read_to_string(&config).unwrap();
    std::fs::write(&config, text.replace("root = \"root.key\"", &format!("root = [\"cat\", \"{vault}\"]"))).unwrap();
    assert!(rotate(&["--new-key", &new_key]).status.success());
    assert_eq!(key_status(&cluster)["opens_with"].as_array().unwrap().len(), 2);
    std::fs::copy(&new_key, &vault).unwrap();
    assert!(rotate(&["--new-key", &new_key]).status.success());
    assert_eq!(key_status(&cluster)["opens_with"].as_array().unwrap().len(), 1);
    cluster.kill("eu-1");
    cluster.restart("eu-1").await;
    people::login_first_admin(&cluster, &cluster.client("eu-1")).await;
    std::fs::write(&vault, old).unwrap();
    assert!(!holdfast(&["check-config", &config]).status.success(), "the first key opens nothing any more");
}
