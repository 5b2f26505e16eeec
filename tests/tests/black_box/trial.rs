//! `holdfast dev`: a cluster with sample data, for trying out and for tests of other programs.

use crate::backups::{done, fails};
use crate::bed::{holdfast, program, until};
use crate::client::Client;
use crate::released::faketime;
use reqwest::Method;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};

pub fn start(arguments: &[&str]) -> (Child, Value) {
    start_by(Command::new(program()), arguments)
}

/// Like [`start`], with a command that ends by running the program.
fn start_by(mut command: Command, arguments: &[&str]) -> (Child, Value) {
    command.args(["dev", "--port", "0", "--json"]).args(arguments).stdin(Stdio::null()).stdout(Stdio::piped());
    let mut child = command.spawn().unwrap();
    let mut line = String::new();
    BufReader::new(child.stdout.take().unwrap()).read_line(&mut line).unwrap();
    let told = serde_json::from_str(&line).unwrap_or_else(|error| panic!("{error}: {line}"));
    (child, told)
}

async fn stop(mut child: Child) {
    let sent = Command::new("sh").args(["-c", &format!("kill -TERM {}", child.id())]).status();
    assert!(sent.unwrap().success());
    let ended = until("holdfast dev exits", async || child.try_wait().unwrap()).await;
    assert!(ended.success(), "{ended}");
}

fn client(told: &Value) -> Client {
    let text = |name: &str| told[name].as_str().unwrap();
    let api = text("api").strip_prefix("https://").unwrap().parse().unwrap();
    Client::new(api, Path::new(text("ca")), None).with(text("token"))
}

fn record(told: &Value) -> String {
    format!("/v1/tenants/{}/tables/{}/records/c-1", told["tenant"].as_str().unwrap(), told["table"].as_str().unwrap())
}

#[tokio::test]
async fn a_trial_is_filled_and_leaves_nothing() {
    let (child, told) = start(&["--samples"]);
    let client = client(&told);
    assert_eq!(client.get(&record(&told)).await.is(200).json()["fields"]["name"], "Grace");
    let change = json!({"set": {"city": "Basel"}, "increment": {"visits": 1}});
    client.ask(Method::PATCH, &record(&told)).header("if-match", "*").json(&change).send().await.is(200);
    let entries = client.get("/v1/audit/entries?tenant=acme&key=c-1").await.is(200).json();
    assert!(entries["entries"].as_array().unwrap().len() >= 3, "{entries:#}");
    let requests = client.get("/v1/access/requests?of=waiting").await.is(200).json().to_string();
    assert!(requests.contains("acme-noah"), "{requests}");
    let call = client.get("/v1/tenants/acme/tables/call_log/records?limit=9").await.is(200).json();
    let name = call["records"].as_array().unwrap().iter().find_map(|call| call["fields"]["recording"].as_str());
    let listed = client.get(&format!("/v1/tenants/acme/buckets/recordings/recordings?prefix={}", name.unwrap())).await;
    assert!(listed.is(200).text.contains("caller-"), "a call has a recording with a subject");
    let mut sessions = Vec::new();
    for role in ["agent", "auditor"] {
        let session = client.ask(Method::POST, "/v1/sessions").json(&told[role]).send().await.is(201).json();
        sessions.push(client.with(session["token"].as_str().unwrap()));
    }
    let agent = &sessions[0];
    let auditor = &sessions[1];
    let analyst = client.with(told["soc"]["token"].as_str().unwrap());
    let paths = [&record(&told), "/v1/tenants/birch/tables/call_log/count", "/v1/audit/entries", "/v1/incidents"];
    for (who, may) in [(agent, [0].as_slice()), (&client, &[0, 2]), (auditor, &[2]), (&analyst, &[3])] {
        for (at, path) in paths.iter().enumerate() {
            let answer = who.get(path).await;
            assert_eq!(answer.status.is_success(), may.contains(&at), "{path} with access to {may:?}: {}", answer.text);
        }
    }
    assert_eq!(analyst.get("/v1/settings").await.is(200).json()["version"], 1, "exceptions can be saved");

    for (what, count) in [("the registers have evidence", 5), ("the probes have passed", 20)] {
        let has_enough = async || {
            let measures = auditor.get("/v1/controls").await.is(200).json()["measures"].take();
            (measures.as_array()?.iter().filter(|one| one["state"] == "satisfied").count() >= count).then_some(())
        };
        until(what, has_enough).await;
    }
    assert!(auditor.get("/v1/backups").await.is(200).json()["last"].is_object());
    let has_both = async || {
        let incidents = analyst.get("/v1/incidents").await.is(200).json()["incidents"].take();
        let grave = incidents.as_array()?.iter().filter(|one| one["severity"] != "low");
        let titles: BTreeSet<String> = grave.map(|one| one["title"].as_str().unwrap().to_owned()).collect();
        (titles.len() >= 2).then_some(titles)
    };
    let titles = Vec::from_iter(until("the attacks are incidents", has_both).await);
    assert_eq!(titles, ["SSH brute force succeeded", "Toll fraud by calls to costly destinations"]);
    let folder = Path::new(told["ca"].as_str().unwrap()).parent().unwrap().to_owned();
    assert!(folder.exists());
    stop(child).await;
    assert!(!folder.exists());
}

#[tokio::test]
async fn a_trial_that_is_kept_goes_on() {
    let folder = tempfile::tempdir().unwrap();
    let keep = folder.path().join("kept");
    let arguments = ["--keep", keep.to_str().unwrap()];
    let (child, told) = start(&arguments);
    client(&told).with(told["soc"]["token"].as_str().unwrap()).get("/v1/audit/entries").await.is(200);
    let change = json!({"set": {"city": "Basel"}});
    client(&told).ask(Method::PATCH, &record(&told)).header("if-match", "*").json(&change).send().await.is(200);
    stop(child).await;
    let s3 = told["s3"].clone();
    let (child, told) = start(&arguments);
    assert!(s3["endpoint"].is_string() && told["s3"] == s3, "the credentials for S3 stay");
    assert_eq!(client(&told).get(&record(&told)).await.is(200).json()["fields"]["city"], "Basel");
    stop(child).await;
}

#[tokio::test]
async fn a_kept_trial_replaces_its_expired_passwords() {
    let folder = tempfile::tempdir().unwrap();
    let keep = folder.path().join("kept");
    let arguments = ["--keep", keep.to_str().unwrap()];
    let (child, first) = start(&arguments);
    stop(child).await;
    // The wrapper of libfaketime would outlive a signal.
    let library = faketime().args(["-f", "+0", "printenv", "LD_PRELOAD"]).output().expect("faketime is installed");
    let mut later = Command::new(program());
    later.env("LD_PRELOAD", done(&library).trim()).env("FAKETIME", "+200d");
    later.env("FAKETIME_DONT_FAKE_MONOTONIC", "1").env("FAKETIME_FORCE_MONOTONIC_FIX", "0");
    let (child, told) = start_by(later, &arguments);
    stop(child).await;
    assert!(told["s3"]["endpoint"].is_string(), "{told:#}");
    for password in ["/password", "/soc/password", "/admin/password"] {
        assert_ne!(told.pointer(password), first.pointer(password), "{password}");
    }
    std::fs::remove_file(keep.join("access.json")).unwrap();
    fails(&holdfast(&["dev", "--keep", arguments[1]]), "delete that folder");
}

/// Mounts a disk of 8 GiB in the folder `$0`, fills it but for 600 MiB, and runs the arguments. The disk is a sparse
/// file whose blocks are allocated and not written, so it takes little room. A tmpfs would take all of it from memory.
const ON_A_FULL_DISK: &str = r#"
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
async fn a_trial_starts_with_its_recordings_on_a_disk_of_which_less_than_a_tenth_is_free() {
    let folder = tempfile::tempdir().unwrap();
    let on_a_full_disk = |name: &str| {
        let mut command = Command::new("unshare");
        let place = folder.path().join(name);
        std::fs::create_dir(&place).unwrap();
        // The mount ends with the last process of its namespace.
        command.args(["--mount", "sh", "-ec", ON_A_FULL_DISK]).arg(place);
        command
    };
    let check = on_a_full_disk("check").arg("true").output();
    let is_possible = check.as_ref().is_ok_and(|output| output.status.success());
    assert!(is_possible, "root, a loop device, mount and e2fsprogs are needed: {check:?}");

    let mut command = on_a_full_disk("trial");
    let keep = folder.path().join("trial/disk/kept");
    command.arg(program());
    // It announces itself only after it has uploaded the recordings of the samples.
    let (child, told) = start_by(command, &["--samples", "--keep", keep.to_str().unwrap()]);
    stop(child).await;
    assert!(told["s3"]["endpoint"].is_string(), "{told:#}");
}
