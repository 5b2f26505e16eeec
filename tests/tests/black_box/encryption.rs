//! Encryption at rest: a copied disk shows nothing, old data becomes encrypted, and wrong keys are explained.

use crate::bed::{Bed, holdfast, said, until};
use crate::people::{self, Tenant, person, record};
use reqwest::Method;
use serde_json::{Value, json};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

/// A text that occurs only in the data of these tests.
const MARK: &str = "zq7731";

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
pub fn places(folder: &Path, text: &str) -> Vec<String> {
    let has = |bytes: &[u8]| bytes.windows(text.len()).any(|part| part.eq_ignore_ascii_case(text.as_bytes()));
    let mut found = Vec::new();
    for entry in std::fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(places(&path, text));
        }
        if has(path.file_name().unwrap().as_encoded_bytes()) || path.is_file() && has(&std::fs::read(&path).unwrap()) {
            found.push(path.display().to_string());
        }
    }
    found
}

/// Starts a node, with a root key or without, and writes marked values everywhere they can go.
async fn filled(is_encrypted: bool) -> Bed {
    let bed = Bed::start_changed(&["--regions", "eu", "--nodes", "1"], |bed| {
        std::fs::write(bed.path("pipeline.toml"), TOPOLOGY).unwrap();
        std::fs::write(bed.path("zq7731.log"), "{\"message\":\"zq7731 in a buffer\"}\nzq7731 is no object\n").unwrap();
        let config = bed.config("eu-1");
        let mut text = std::fs::read_to_string(&config).unwrap();
        if !is_encrypted {
            text = text.replace("root = \"root.key\"\n", "");
        }
        let wired = format!("{text}\n[detection]\npipeline = \"{}\"\n", bed.path("pipeline.toml"));
        std::fs::write(&config, wired).unwrap();
    });
    let bed = bed.await;
    let anyone = bed.client("eu-1");
    let admin = people::first(&bed, &anyone).await;
    let tenant = Tenant::create(&admin, MARK).await;
    if !is_encrypted {
        let refused = tenant.admin.post(&format!("/v1/tenants/{MARK}/buckets"), json!({"name": "calls"})).await;
        assert!(refused.is(409).text.contains("node eu-1 has no root key"));
    }
    for value in ["zq7731 before", "zq7731 after"] {
        let path = record(MARK, "zq7731-key");
        tenant.agent.put(&path, json!({"fields": {"name": value}})).await;
    }
    let wrong = json!({"login": "zq7731-thief", "password": "Not-The-Password-1"});
    anyone.post("/v1/sessions", wrong).await.problem(401, "credentials-refused");
    // Enough events for a file of the archive.
    let soc = person(&admin, "zq7731-sam", MARK, json!([{"role": "soc"}])).await;
    let event = json!({"message": format!("zq7731 {}", "x".repeat(50_000))}).to_string();
    let events = [event.as_str(); 35].join("\n");
    for _ in 0..14 {
        soc.ask(Method::POST, "/v1/events").body("application/x-ndjson", events.clone()).send().await.is(202);
    }
    let data = bed.path("nodes/eu-1/data");
    until("events in the archive, and a dead letter", async || {
        let has_files = !crate::restores::archive_files(&bed, "eu-1").is_empty();
        let letters = holdfast(&["pipeline", "dead-letters", "list", "--data", &data, "--json"]);
        let letters: Value = serde_json::from_slice(&letters.stdout).ok()?;
        (has_files && letters[0]["letter"]["code"] == "not_json").then_some(())
    })
    .await;
    bed
}

// Invariant (encryption): No record, event, login or name is on the disk of a node with a root key.
#[tokio::test]
async fn a_copied_disk_shows_nothing() {
    let mut bed = filled(true).await;
    assert!(bed.plain("eu-1", "/metrics").await.unwrap().1.contains("holdfast_data_encrypted 1"));
    assert!(bed.stop("eu-1").await.success());
    assert_eq!(places(Path::new(&bed.path("nodes/eu-1/data")), MARK), [""; 0]);
    bed.restart("eu-1").await;
    bed.assert_no_panic();
}

#[tokio::test]
async fn without_a_root_key_the_same_search_finds_everything_and_the_node_says_so() {
    let mut bed = filled(false).await;
    assert!(bed.plain("eu-1", "/metrics").await.unwrap().1.contains("holdfast_data_encrypted 0"));
    assert!(std::fs::read_to_string(bed.log("eu-1")).unwrap().contains("the data is not encrypted"));
    assert!(bed.stop("eu-1").await.success());
    let found = places(Path::new(&bed.path("nodes/eu-1/data")), MARK);
    for place in ["data/log/", "spaces/control/", "spaces/data-", "dead-letters/", "buffers/", "sources/"] {
        assert!(found.iter().any(|path| path.contains(place)), "nothing in {place}: {found:#?}");
    }
}

/// Reads `holdfast keys status`.
fn status(bed: &Bed) -> Value {
    let output = holdfast(&["keys", "status", "--config", &bed.config("eu-1"), "--json"]);
    assert!(output.status.success(), "{}", said(&output));
    serde_json::from_slice(&output.stdout).unwrap()
}

/// Writes a root key that only its owner can read.
pub fn write_key(path: &str, letter: char) {
    std::fs::write(path, format!("{}=\n", letter.to_string().repeat(43))).unwrap();
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o600)).unwrap();
}

// Invariant (encryption): Wrong and lost keys destroy nothing.
#[tokio::test]
async fn wrong_and_lost_keys_are_explained_and_destroy_nothing() {
    let mut bed = Bed::start("eu", "1").await;
    assert!(bed.stop("eu-1").await.success());
    let root = bed.path("nodes/eu-1/root.key");
    let store = bed.path("nodes/eu-1/data/store-key.json");
    let config = bed.config("eu-1");
    let expose = |path: &str| std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o644)).unwrap();
    let cut = |path: &str| std::fs::write(path, &std::fs::read(path).unwrap()[..150]).unwrap();
    let remove = |path: &str| std::fs::remove_file(path).unwrap();
    let unsay = |path: &str| {
        let text = std::fs::read_to_string(path).unwrap();
        std::fs::write(path, text.replace("root = \"root.key\"\n", "")).unwrap();
    };
    let harms: [(&str, &dyn Fn(&str), &str); 7] = [
        (&root, &|path| write_key(path, 'A'), "put the right one back"),
        (&root, &|path| std::fs::write(path, "nonsense").unwrap(), "openssl rand -base64 32"),
        (&root, &remove, "put it back from its copy"),
        (&root, &expose, "chmod o="),
        (&store, &cut, "put the file back from a copy"),
        (&store, &remove, "put the file back from a copy"),
        (&config, &unsay, "put `root` back into the section [keys]"),
    ];
    for (path, harm, advice) in harms {
        let before = std::fs::read(path).unwrap();
        let mode = std::fs::metadata(path).unwrap().permissions();
        harm(path);
        let checked = holdfast(&["check-config", &config]);
        assert!(!checked.status.success() && said(&checked).contains(advice), "{advice}: {}", said(&checked));
        let started = holdfast(&["start", "--config", &config]);
        assert!(!started.status.success() && said(&started).contains(advice), "{advice}: {}", said(&started));
        std::fs::write(path, before).unwrap();
        std::fs::set_permissions(path, mode).unwrap();
    }
    bed.restart("eu-1").await;
    people::first(&bed, &bed.client("eu-1")).await;
}

#[tokio::test]
async fn a_root_key_is_replaced_while_the_node_runs() {
    let mut bed = Bed::start("eu", "1").await;
    let root = bed.path("nodes/eu-1/root.key");
    let old = std::fs::read(&root).unwrap();
    let before = status(&bed);
    let rotate = |more: &[&str]| holdfast(&[&["keys", "rotate", "--config", &bed.config("eu-1")], more].concat());
    let rotated = rotate(&[]);
    assert!(rotated.status.success() && said(&rotated).contains("safe place"), "{}", said(&rotated));
    let after = status(&bed);
    assert!(after["root_key"] != before["root_key"] && after["opens_with"] == json!([after["root_key"]]), "{after}");
    // Simulate a crash after the new key was generated: the next run uses that key.
    write_key(&format!("{root}.new"), 'E');
    assert!(rotate(&[]).status.success());
    assert_eq!(std::fs::read_to_string(&root).unwrap().trim(), format!("{}=", "E".repeat(43)).trim());
    // A program prints the key: the new one is added, and the old one removed once the program prints the new one.
    let config = bed.config("eu-1");
    let vault = bed.path("vault");
    let fresh = bed.path("fresh");
    std::fs::copy(&root, &vault).unwrap();
    write_key(&fresh, 'I');
    let text = std::fs::read_to_string(&config).unwrap();
    std::fs::write(&config, text.replace("root = \"root.key\"", &format!("root = [\"cat\", \"{vault}\"]"))).unwrap();
    assert!(rotate(&["--new-key", &fresh]).status.success());
    assert_eq!(status(&bed)["opens_with"].as_array().unwrap().len(), 2);
    std::fs::copy(&fresh, &vault).unwrap();
    assert!(rotate(&["--new-key", &fresh]).status.success());
    assert_eq!(status(&bed)["opens_with"].as_array().unwrap().len(), 1);
    bed.kill("eu-1");
    bed.restart("eu-1").await;
    people::first(&bed, &bed.client("eu-1")).await;
    std::fs::write(&vault, old).unwrap();
    assert!(!holdfast(&["check-config", &config]).status.success(), "the first key opens nothing any more");
}
