//! Recordings over S3: bad uploads, rights, damaged and missing copies, full disks, erasure and restore.

mod clients;
mod s3;

use crate::backups::{back_up, expect_success, list_files, run_as, start_with_backups, timestamp_now};
use crate::client::Client;
use crate::encryption::paths_containing;
use crate::fixture::is_archived;
use crate::harness::{RESERVE_SETTING, TestCluster, wait_until};
use crate::people::{self, TestTenant, create_user, record_path};
use crate::restores::{restore_region, wipe_node};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use reqwest::Method;
use s3::{S3Client, assert_s3_error, create_bucket};
use serde_json::json;
use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

const NODES: [&str; 3] = ["eu-1", "eu-2", "eu-3"];
/// A text that occurs only in the recordings of these tests: in their content, names and subjects.
const MARKER: &str = "zq4471";
const CALL_PATH: &str = "/recordings/zq4471.wav";

/// Returns the content of a recording, of several chunks.
fn audio_content() -> String {
    (0..20_000).map(|number| format!("{MARKER} {number}")).collect::<Vec<_>>().join("\n")
}

/// Creates a service account of acme for the bucket, which works from 127.0.0.1 only.
async fn create_bucket_account(admin: &Client, name: &str, role: &str) -> Client {
    let grants = json!([{"role": role, "tables": {"recordings": null}}]);
    let body = json!({"name": name, "tenant": "acme", "grants": grants, "networks": ["127.0.0.1/32"]});
    admin.with_token(admin.post("/v1/programs", body).await.assert_status(201).json()["secret"].as_str().unwrap())
}

/// Returns the files of recordings on a node, also the unfinished ones.
fn recording_files(cluster: &TestCluster, node: &str) -> Vec<PathBuf> {
    let folder = PathBuf::from(cluster.path(&format!("nodes/{node}/data/recordings")));
    list_files(&folder)
        .into_iter()
        .filter(|file| file.parent() != Some(folder.as_path()) && !is_archived(file))
        .collect()
}

/// Waits until a node has the file of a version.
async fn wait_for_copy(cluster: &TestCluster, node: &str, id: &str) -> PathBuf {
    let is_match = |file: &PathBuf| file.file_name().unwrap().to_str().unwrap().starts_with(id);
    wait_until(&format!("{node} has its copy"), async || recording_files(cluster, node).into_iter().find(is_match))
        .await
}

/// Uploads a recording, also while a leader is elected. Returns its id.
async fn upload(s3: &S3Client, path: &str) -> String {
    // The node may respond before it has read the body, and close the connection.
    let put = async || s3.request(Method::PUT, path).body("audio/wav", audio_content()).try_send().await.ok();
    let stored = wait_until("the upload", async || put().await.filter(|response| response.status != 503))
        .await
        .assert_status(200);
    assert_eq!(stored.header("x-amz-version-id").len(), 32);
    stored.header("x-amz-version-id").to_owned()
}

fn damage(file: &Path, offset: u64) {
    fs::File::options().write(true).open(file).unwrap().write_all_at(&[0; 16], offset).unwrap();
}

fn edit_config(cluster: &TestCluster, node: &str, transform: impl Fn(String) -> String) {
    fs::write(cluster.config_path(node), transform(fs::read_to_string(cluster.config_path(node)).unwrap())).unwrap();
}

/// Kills the nodes, and checks that their folders, logs and backups do not contain [`MARKER`].
fn assert_no_plaintext(mut cluster: TestCluster, nodes: &[&str]) {
    nodes.iter().for_each(|node| cluster.kill(node));
    assert_eq!(paths_containing(cluster.log_path("eu-1").parent().unwrap(), MARKER), Vec::<String>::new());
    cluster.assert_no_panic();
}

#[tokio::test]
async fn s3_recordings_survive_damaged_copies_outages_and_full_disks() {
    let short_stall_timeout = |cluster: &TestCluster| {
        edit_config(cluster, "eu-1", |text| text.replace("[s3]\n", "[s3]\nstall_seconds = 3\n"));
    };
    let mut cluster = TestCluster::start_configured(&["--regions", "eu", "--nodes", "3"], short_stall_timeout).await;
    let admin = people::login_first_admin(&cluster, &cluster.client("eu-1")).await;
    let acme = TestTenant::create(&admin, "acme").await;
    create_bucket(&acme.admin, "acme").await;
    let s3 = S3Client::new(&cluster, &create_bucket_account(&acme.admin, "acme-recorder", "agent").await).await;

    check_bad_uploads(&cluster, &s3).await;
    let id = upload(&s3, CALL_PATH).await;
    check_rights_and_audit(&cluster, &admin, &acme.admin, &s3).await;
    check_damaged_copies(&cluster, &s3, &id).await;
    check_repair_after_outage(&mut cluster, &s3).await;
    check_read_during_election(&mut cluster, &s3, &acme.agent).await;
    check_full_disks(&mut cluster, &s3, &acme.agent).await;
    assert_no_plaintext(cluster, &NODES);
}

async fn check_bad_uploads(cluster: &TestCluster, s3: &S3Client) {
    let mut script = clients::script_command(Path::new(&cluster.path("")), "", "bad_uploads.py");
    expect_success(&script.envs(s3.env_vars()).env("AWS_CA_BUNDLE", cluster.path("ca.pem")).output().unwrap());
    assert_s3_error(s3.get("/recordings/bad").await, 404, "NoSuchKey");
    let good = s3.request(Method::HEAD, "/recordings/good").send().await.assert_status(200);
    for node in NODES {
        let expected = [wait_for_copy(cluster, node, good.header("x-amz-version-id")).await];
        wait_until("no other file is left", async || (recording_files(cluster, node) == expected).then_some(())).await;
    }
}

async fn check_rights_and_audit(cluster: &TestCluster, platform: &Client, admin: &Client, s3: &S3Client) {
    let reader = create_bucket_account(admin, "acme-player", "reader").await;
    let player = S3Client::new(cluster, &reader).await;
    assert_s3_error(player.put(CALL_PATH, "other").await, 403, "AccessDenied");
    assert_s3_error(player.request(Method::DELETE, CALL_PATH).send().await, 403, "AccessDenied");
    assert_s3_error(s3.with_other_source_ip(cluster).get(CALL_PATH).await, 403, "AccessDenied");

    platform.post("/v1/tenants", json!({"name": "bolt"})).await.assert_status(201);
    let bolt_user =
        create_user(platform, "bolt-bea", "bolt", json!([{"role": "tenant-admin"}, {"role": "agent"}])).await;
    let other = S3Client::new(cluster, &bolt_user).await;
    assert_s3_error(other.get(CALL_PATH).await, 404, "NoSuchBucket");
    create_bucket(&bolt_user, "bolt").await;
    assert_s3_error(other.get(CALL_PATH).await, 404, "NoSuchKey");
    assert_s3_error(other.with_other_source_ip(cluster).get("/recordings").await, 403, "AccessDenied");

    let part = player
        .for_node(cluster, "eu-2")
        .await
        .request(Method::GET, CALL_PATH)
        .header("range", "bytes=70000-70099")
        .send()
        .await;
    assert_eq!(part.assert_status(206).text, audio_content()[70_000..70_100]);
    let path = format!("/v1/tenants/acme/buckets/recordings/recording/listens?name={MARKER}.wav");
    let listens = wait_until("this node has the entry", async || {
        reader.get(&path).await.assert_status(200).json()["listens"]
            .as_array()
            .filter(|items| !items.is_empty())
            .cloned()
    });
    let actual: Vec<_> =
        listens.await.iter().map(|listen| json!([listen["account"], listen["via"], listen["bytes"]])).collect();
    assert_eq!(actual, [json!(["acme-player", "s3", 100])]);
}

async fn check_damaged_copies(cluster: &TestCluster, s3: &S3Client, id: &str) {
    let file = wait_for_copy(cluster, "eu-1", id).await;
    let intact = fs::read(&file).unwrap();
    damage(&file, 100_000);
    assert!(s3.get(CALL_PATH).await.assert_status(200).text == audio_content());
    wait_until("the copy is repaired", async || fs::read(&file).ok().filter(|current| *current == intact)).await;

    let lost = upload(s3, "/recordings/lost").await;
    let mut copies = Vec::new();
    for node in NODES {
        copies.push(wait_for_copy(cluster, node, &lost).await);
    }
    copies.iter().for_each(|file| damage(file, 0));
    let failed = s3.get("/recordings/lost").await;
    assert!(failed.status.is_server_error(), "{}", failed.status);
}

async fn check_repair_after_outage(cluster: &mut TestCluster, s3: &S3Client) {
    cluster.kill("eu-3");
    let id = upload(s3, "/recordings/missed").await;
    cluster.restart("eu-3").await;
    // Nobody reads it, so only repair can bring it.
    let first = wait_for_copy(cluster, "eu-1", &id).await;
    let repaired = wait_for_copy(cluster, "eu-3", &id).await;
    assert!(fs::read(first).unwrap() == fs::read(repaired).unwrap());
}

async fn check_read_during_election(cluster: &mut TestCluster, s3: &S3Client, agent: &Client) {
    let waiting = wait_until("both followers name the third node", async || {
        let mut leader_urls = Vec::new();
        for node in NODES {
            let mut client = cluster.client(node);
            client.token.clone_from(&agent.token);
            leader_urls
                .push(client.get(&people::record_path("acme", "none")).await.header("holdfast-leader").to_owned());
        }
        let leader = leader_urls.iter().position(String::is_empty)?;
        leader_urls.remove(leader);
        leader_urls.iter().all(|url| url == cluster.client(NODES[leader]).base_url()).then_some(leader)
    });
    let leader = waiting.await;
    let follower = s3.for_node(cluster, NODES[(leader + 1) % 3]).await;
    cluster.kill(NODES[leader]);
    follower.get("/recordings/missed").await.assert_status(200);
    cluster.restart(NODES[leader]).await;
}

async fn check_full_disks(cluster: &mut TestCluster, s3: &S3Client, agent: &Client) {
    for node in ["eu-2", "eu-3"] {
        cluster.kill(node);
        edit_config(cluster, node, |text| text.replace(RESERVE_SETTING, &format!("reserve_mib = {}", u32::MAX)));
        cluster.restart(node).await;
    }
    let names = || -> BTreeSet<OsString> {
        NODES
            .iter()
            .flat_map(|node| recording_files(cluster, node))
            .map(|file| file.file_name().unwrap().to_owned())
            .collect()
    };
    let before = names();
    let put = async || Some(s3.put("/recordings/full", MARKER).await).filter(|response| response.status != 503);
    assert_s3_error(wait_until("all nodes respond", put).await, 507, "InsufficientStorage");
    wait_until("no file is left on the node with room", async || names().is_subset(&before).then_some(())).await;
    let get = async || Some(s3.get("/recordings/full").await).filter(|response| response.status != 503);
    assert_s3_error(wait_until("the group has a leader", get).await, 404, "NoSuchKey");
    assert!(s3.get(CALL_PATH).await.assert_status(200).text == audio_content());
    agent.put(&record_path("acme", "k"), json!({"fields": {"name": "Grace"}})).await.assert_status(201);
}

#[tokio::test]
async fn restore_recovers_recordings_except_erased_ones() {
    let mut cluster = start_with_backups("eu", "1").await;
    let admin = people::login_first_admin(&cluster, &cluster.client("eu-1")).await;
    admin.post("/v1/tenants", json!({"name": "acme"})).await.assert_status(201);
    let owner = create_user(&admin, "acme-tina", "acme", json!([{"role": "tenant-admin"}])).await;
    create_bucket(&owner, "acme").await;
    let recorder = create_bucket_account(&owner, "acme-recorder", "agent").await;
    let s3 = S3Client::new(&cluster, &recorder).await;
    upload(&s3, CALL_PATH).await;
    let body = json!({"name": "erased", "content": BASE64_STANDARD.encode(MARKER), "metadata": {"subject": MARKER}});
    let erased = recorder.post("/v1/tenants/acme/buckets/recordings/recordings", body).await.assert_status(201).json();
    let file = wait_for_copy(&cluster, "eu-1", erased["id"].as_str().unwrap()).await;
    back_up(&cluster, &admin);
    let before = timestamp_now().await;

    let erasure =
        owner.post("/v1/tenants/acme/erasures", json!({"subjects": [MARKER]})).await.assert_status(202).json();
    assert_eq!(erasure["recordings"]["erased"], 1, "{erasure:#}");
    assert_s3_error(s3.get("/recordings/erased").await, 404, "NoSuchKey");
    wait_until("its file is removed", async || (!file.exists()).then_some(())).await;
    back_up(&cluster, &admin);

    wipe_node(&mut cluster, "eu-1");
    expect_success(&restore_region(&cluster, "eu-1", &["--at", &before]));
    cluster.restart("eu-1").await;
    let recorder = cluster.client("eu-1").with_token(recorder.token.as_deref().unwrap());
    let s3 = S3Client::new(&cluster, &recorder).await;
    assert!(s3.get(CALL_PATH).await.assert_status(200).text == audio_content());
    assert_s3_error(s3.get("/recordings/erased").await, 404, "NoSuchKey");
    assert_no_plaintext(cluster, &["eu-1"]);
}

#[tokio::test]
async fn restored_bucket_keeps_lifecycle_rules() {
    let cluster = start_with_backups("eu", "1").await;
    let admin = people::login_first_admin(&cluster, &cluster.client("eu-1")).await;
    admin.post("/v1/tenants", json!({"name": "acme"})).await.assert_status(201);
    let owner = create_user(&admin, "acme-tina", "acme", json!([{"role": "tenant-admin"}, {"role": "agent"}])).await;
    create_bucket(&owner, "acme").await;
    let path = |name: &str| format!("/v1/tenants/acme/buckets/{name}");
    let rules = json!({"lifecycle": [{"id": "old", "prefix": "calls/", "noncurrent_days": 90}]});
    let mut rule = owner.patch(&path("recordings"), rules).await.assert_status(200).json()["lifecycle"][0].clone();
    back_up(&cluster, &admin);
    owner.request(Method::DELETE, &path("recordings")).send().await.assert_status(204);

    let config = cluster.config_path("eu-1");
    let key = cluster.path("backup.key");
    let command = ["restore", "recordings", "acme/recordings", "--config", &config, "--identity", &key];
    for (name, extra) in [("recordings", &[][..]), ("rescued", &["--into", "rescued"])] {
        expect_success(&run_as(&cluster, &owner, &[&command, extra].concat()));
        rule["disabled"] = json!(name == "rescued");
        assert_eq!(owner.get(&path(name)).await.assert_status(200).json()["lifecycle"], json!([rule]));
    }
}

#[tokio::test]
async fn bucket_creation_rejects_disallowed_region() {
    let cluster = TestCluster::start("eu,us", "1").await;
    let admin = people::login_first_admin(&cluster, &cluster.client("eu-1")).await;
    admin.post("/v1/tenants", json!({"name": "acme", "allowed_regions": ["eu"]})).await.assert_status(201);
    let s3 =
        S3Client::new(&cluster, &create_user(&admin, "acme-tina", "acme", json!([{"role": "tenant-admin"}])).await)
            .await;
    let create = async |region: &str| {
        let location = format!("<LocationConstraint>{region}</LocationConstraint>");
        s3.put("/calls", &format!("<CreateBucketConfiguration>{location}</CreateBucketConfiguration>")).await
    };
    assert_s3_error(create("us").await, 400, "InvalidLocationConstraint");
    create("eu-central-1").await.assert_status(200);
}
