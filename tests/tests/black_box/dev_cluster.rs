//! `holdfast dev`: a cluster with sample data, for trying out and for tests of other programs.

use crate::backups::{expect_failure, expect_success};
use crate::client::Client;
use crate::harness::{binary_path, holdfast, wait_until};
use crate::released::faketime;
use reqwest::Method;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};

pub fn start_dev(arguments: &[&str]) -> (Child, Value) {
    start_dev_with(Command::new(binary_path()), arguments)
}

/// Like [`start_dev`], with a command that ends by running the program.
fn start_dev_with(mut command: Command, arguments: &[&str]) -> (Child, Value) {
    command.args(["dev", "--port", "0", "--json"]).args(arguments).stdin(Stdio::null()).stdout(Stdio::piped());
    let mut child = command.spawn().unwrap();
    let mut line = String::new();
    BufReader::new(child.stdout.take().unwrap()).read_line(&mut line).unwrap();
    let info = serde_json::from_str(&line).unwrap_or_else(|error| panic!("{error}: {line}"));
    (child, info)
}

async fn stop_dev(mut child: Child) {
    let sent = Command::new("sh").args(["-c", &format!("kill -TERM {}", child.id())]).status();
    assert!(sent.unwrap().success());
    let status = wait_until("holdfast dev exits", async || child.try_wait().unwrap()).await;
    assert!(status.success(), "{status}");
}

fn dev_client(info: &Value) -> Client {
    let text = |name: &str| info[name].as_str().unwrap();
    let api = text("api").strip_prefix("https://").unwrap().parse().unwrap();
    Client::new(api, Path::new(text("ca")), None).with_token(text("token"))
}

fn sample_record_path(info: &Value) -> String {
    format!("/v1/tenants/{}/tables/{}/records/c-1", info["tenant"].as_str().unwrap(), info["table"].as_str().unwrap())
}

#[tokio::test]
async fn dev_cluster_starts_with_sample_data() {
    let (child, info) = start_dev(&["--samples"]);
    let client = dev_client(&info);
    assert_eq!(client.get(&sample_record_path(&info)).await.assert_status(200).json()["fields"]["name"], "Grace");
    let change = json!({"set": {"city": "Basel"}, "increment": {"visits": 1}});
    client
        .request(Method::PATCH, &sample_record_path(&info))
        .header("if-match", "*")
        .json(&change)
        .send()
        .await
        .assert_status(200);
    let entries = client.get("/v1/audit/entries?tenant=acme&key=c-1").await.assert_status(200).json();
    assert!(entries["entries"].as_array().unwrap().len() >= 3, "{entries:#}");
    let requests = client.get("/v1/access/requests?of=waiting").await.assert_status(200).json().to_string();
    assert!(requests.contains("acme-noah"), "{requests}");
    let call = client.get("/v1/tenants/acme/tables/call_log/records?limit=9").await.assert_status(200).json();
    let name = call["records"].as_array().unwrap().iter().find_map(|call| call["fields"]["recording"].as_str());
    let listed = client.get(&format!("/v1/tenants/acme/buckets/recordings/recordings?prefix={}", name.unwrap())).await;
    assert!(listed.assert_status(200).text.contains("caller-"), "a call has a recording with a subject");
    let mut sessions = Vec::new();
    for role in ["agent", "auditor"] {
        let session =
            client.request(Method::POST, "/v1/sessions").json(&info[role]).send().await.assert_status(201).json();
        sessions.push(client.with_token(session["token"].as_str().unwrap()));
    }
    let agent = &sessions[0];
    let auditor = &sessions[1];
    let analyst = client.with_token(info["soc"]["token"].as_str().unwrap());
    let paths =
        [&sample_record_path(&info), "/v1/tenants/birch/tables/call_log/count", "/v1/audit/entries", "/v1/incidents"];
    for (user, allowed) in [(agent, [0].as_slice()), (&client, &[0, 2]), (auditor, &[2]), (&analyst, &[3])] {
        for (index, path) in paths.iter().enumerate() {
            let response = user.get(path).await;
            assert_eq!(
                response.status.is_success(),
                allowed.contains(&index),
                "{path} with access to {allowed:?}: {}",
                response.text
            );
        }
    }
    assert_eq!(analyst.get("/v1/settings").await.assert_status(200).json()["version"], 1, "exceptions can be saved");

    for (condition, count) in [("the registers have evidence", 5), ("the probes have passed", 20)] {
        let has_enough = async || {
            let measures = auditor.get("/v1/controls").await.assert_status(200).json()["measures"].take();
            (measures.as_array()?.iter().filter(|item| item["state"] == "satisfied").count() >= count).then_some(())
        };
        wait_until(condition, has_enough).await;
    }
    assert!(auditor.get("/v1/backups").await.assert_status(200).json()["last"].is_object());
    let has_both = async || {
        let incidents = analyst.get("/v1/incidents").await.assert_status(200).json()["incidents"].take();
        let serious = incidents.as_array()?.iter().filter(|item| item["severity"] != "low");
        let titles: BTreeSet<String> = serious.map(|item| item["title"].as_str().unwrap().to_owned()).collect();
        (titles.len() >= 2).then_some(titles)
    };
    let titles = Vec::from_iter(wait_until("the attacks are incidents", has_both).await);
    assert_eq!(titles, ["SSH brute force succeeded", "Toll fraud by calls to costly destinations"]);
    let folder = Path::new(info["ca"].as_str().unwrap()).parent().unwrap().to_owned();
    assert!(folder.exists());
    stop_dev(child).await;
    assert!(!folder.exists());
}

#[tokio::test]
async fn dev_cluster_resumes_from_existing_data() {
    let folder = tempfile::tempdir().unwrap();
    let keep = folder.path().join("kept");
    let arguments = ["--keep", keep.to_str().unwrap()];
    let (child, info) = start_dev(&arguments);
    dev_client(&info)
        .with_token(info["soc"]["token"].as_str().unwrap())
        .get("/v1/audit/entries")
        .await
        .assert_status(200);
    let change = json!({"set": {"city": "Basel"}});
    dev_client(&info)
        .request(Method::PATCH, &sample_record_path(&info))
        .header("if-match", "*")
        .json(&change)
        .send()
        .await
        .assert_status(200);
    stop_dev(child).await;
    let s3 = info["s3"].clone();
    let (child, info) = start_dev(&arguments);
    assert!(s3["endpoint"].is_string() && info["s3"] == s3, "the credentials for S3 stay");
    assert_eq!(
        dev_client(&info).get(&sample_record_path(&info)).await.assert_status(200).json()["fields"]["city"],
        "Basel"
    );
    stop_dev(child).await;
}

#[tokio::test]
async fn resumed_dev_cluster_replaces_expired_passwords() {
    let folder = tempfile::tempdir().unwrap();
    let keep = folder.path().join("kept");
    let arguments = ["--keep", keep.to_str().unwrap()];
    let (child, first) = start_dev(&arguments);
    stop_dev(child).await;
    // The wrapper of libfaketime would outlive a signal.
    let library = faketime().args(["-f", "+0", "printenv", "LD_PRELOAD"]).output().expect("faketime is installed");
    let mut later = Command::new(binary_path());
    later.env("LD_PRELOAD", expect_success(&library).trim()).env("FAKETIME", "+200d");
    later.env("FAKETIME_DONT_FAKE_MONOTONIC", "1").env("FAKETIME_FORCE_MONOTONIC_FIX", "0");
    let (child, info) = start_dev_with(later, &arguments);
    stop_dev(child).await;
    assert!(info["s3"]["endpoint"].is_string(), "{info:#}");
    for password in ["/password", "/soc/password", "/admin/password"] {
        assert_ne!(info.pointer(password), first.pointer(password), "{password}");
    }
    std::fs::remove_file(keep.join("access.json")).unwrap();
    expect_failure(&holdfast(&["dev", "--keep", arguments[1]]), "delete that folder");
}

/// Mounts a disk of 8 GiB in the folder `$0`, fills it but for 600 MiB, and runs the arguments. The disk is a sparse
/// file whose blocks are allocated and not written, so it takes little room. A tmpfs would take all of it from memory.
const FULL_DISK_SCRIPT: &str = r#"
    PATH=$PATH:/usr/sbin:/sbin
    truncate --size 8G "$0/image"
    mkfs.ext4 -q -m 0 -N 4096 -O ^has_journal "$0/image" >&2
    mkdir "$0/disk"
    mount -o loop "$0/image" "$0/disk"
    fallocate --length $(($(stat -f -c '%a * %S' "$0/disk") - 600 * 1024 * 1024)) "$0/disk/ballast"
    [ $(($(stat -f -c '%b / %a' "$0/disk"))) -gt 10 ]
    exec "$@"
"#;

#[tokio::test]
async fn dev_cluster_starts_on_nearly_full_disk() {
    let folder = tempfile::tempdir().unwrap();
    let on_a_full_disk = |name: &str| {
        let mut command = Command::new("unshare");
        let mount_folder = folder.path().join(name);
        std::fs::create_dir(&mount_folder).unwrap();
        // The mount ends with the last process of its namespace.
        command.args(["--mount", "sh", "-ec", FULL_DISK_SCRIPT]).arg(mount_folder);
        command
    };
    let check = on_a_full_disk("check").arg("true").output();
    let is_possible = check.as_ref().is_ok_and(|output| output.status.success());
    assert!(is_possible, "root, a loop device, mount and e2fsprogs are needed: {check:?}");

    let mut command = on_a_full_disk("trial");
    let keep = folder.path().join("trial/disk/kept");
    command.arg(binary_path());
    // It announces itself only after it has uploaded the recordings of the samples.
    let (child, info) = start_dev_with(command, &["--samples", "--keep", keep.to_str().unwrap()]);
    stop_dev(child).await;
    assert!(info["s3"]["endpoint"].is_string(), "{info:#}");
}
