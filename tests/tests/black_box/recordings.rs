//! Recordings over S3: bad uploads, rights, damaged and missing copies, full disks, erasure and restore.

mod clients;
mod s3;

use crate::backups::{back_up, backed_up, done, files, now, run};
use crate::bed::{Bed, RESERVE, until};
use crate::client::Client;
use crate::encryption::places;
use crate::people::{self, Tenant, person, record};
use crate::restores::{destroy, restore};
use crate::site::is_archived;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use reqwest::Method;
use s3::{S3, create_bucket, refused};
use serde_json::json;
use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

const NODES: [&str; 3] = ["eu-1", "eu-2", "eu-3"];
/// A text that occurs only in the recordings of these tests: in their content, names and subjects.
const MARK: &str = "zq4471";
const CALL: &str = "/recordings/zq4471.wav";

/// Returns the content of a recording, of several chunks.
fn sound() -> String {
    (0..20_000).map(|number| format!("{MARK} {number}")).collect::<Vec<_>>().join("\n")
}

/// Creates a service account of acme for the bucket, which works from 127.0.0.1 only.
async fn account(admin: &Client, name: &str, role: &str) -> Client {
    let grants = json!([{"role": role, "tables": {"recordings": null}}]);
    let new = json!({"name": name, "tenant": "acme", "grants": grants, "networks": ["127.0.0.1/32"]});
    admin.with(admin.post("/v1/programs", new).await.is(201).json()["secret"].as_str().unwrap())
}

/// Returns the files of recordings on a node, also the unfinished ones.
fn copies(bed: &Bed, node: &str) -> Vec<PathBuf> {
    let folder = PathBuf::from(bed.path(&format!("nodes/{node}/data/recordings")));
    files(&folder).into_iter().filter(|file| file.parent() != Some(folder.as_path()) && !is_archived(file)).collect()
}

/// Waits until a node has the file of a version.
async fn copy(bed: &Bed, node: &str, id: &str) -> PathBuf {
    let is_it = |file: &PathBuf| file.file_name().unwrap().to_str().unwrap().starts_with(id);
    until(&format!("{node} has its copy"), async || copies(bed, node).into_iter().find(is_it)).await
}

/// Uploads a recording, also while a leader is elected. Returns its id.
async fn upload(s3: &S3, path: &str) -> String {
    // The node may respond before it has read the body, and close the connection.
    let put = async || s3.ask(Method::PUT, path).body("audio/wav", sound()).try_send().await.ok();
    let stored = until("the upload", async || put().await.filter(|answer| answer.status != 503)).await.is(200);
    assert_eq!(stored.header("x-amz-version-id").len(), 32);
    stored.header("x-amz-version-id").to_owned()
}

fn damage(file: &Path, offset: u64) {
    fs::File::options().write(true).open(file).unwrap().write_all_at(&[0; 16], offset).unwrap();
}

fn configure(bed: &Bed, node: &str, change: impl Fn(String) -> String) {
    fs::write(bed.config(node), change(fs::read_to_string(bed.config(node)).unwrap())).unwrap();
}

/// Kills the nodes, and checks that their folders, logs and backups do not contain [`MARK`].
fn assert_no_plaintext(mut bed: Bed, nodes: &[&str]) {
    nodes.iter().for_each(|node| bed.kill(node));
    assert_eq!(places(bed.log("eu-1").parent().unwrap(), MARK), Vec::<String>::new());
    bed.assert_no_panic();
}

#[tokio::test]
async fn three_nodes_keep_recordings_whole_private_and_on_record() {
    let impatient = |bed: &Bed| {
        configure(bed, "eu-1", |text| text.replace("[s3]\n", "[s3]\nstall_seconds = 3\n"));
    };
    let mut bed = Bed::start_changed(&["--regions", "eu", "--nodes", "3"], impatient).await;
    let admin = people::first(&bed, &bed.client("eu-1")).await;
    let acme = Tenant::create(&admin, "acme").await;
    create_bucket(&acme.admin, "acme").await;
    let s3 = S3::of(&bed, &account(&acme.admin, "acme-recorder", "agent").await).await;

    bad_uploads_leave_nothing(&bed, &s3).await;
    let id = upload(&s3, CALL).await;
    only_readers_listen_and_each_is_on_record(&bed, &admin, &acme.admin, &s3).await;
    a_damaged_copy_is_never_served(&bed, &s3, &id).await;
    a_node_gets_what_it_missed(&mut bed, &s3).await;
    a_read_waits_for_the_successor_of_the_leader_that_followers_name(&mut bed, &s3, &acme.agent).await;
    full_disks_stop_only_uploads(&mut bed, &s3, &acme.agent).await;
    assert_no_plaintext(bed, &NODES);
}

async fn bad_uploads_leave_nothing(bed: &Bed, s3: &S3) {
    let mut script = clients::script(Path::new(&bed.path("")), "", "bad_uploads.py");
    done(&script.envs(s3.variables()).env("AWS_CA_BUNDLE", bed.path("ca.pem")).output().unwrap());
    refused(s3.get("/recordings/bad").await, 404, "NoSuchKey");
    let good = s3.ask(Method::HEAD, "/recordings/good").send().await.is(200);
    for node in NODES {
        let only = [copy(bed, node, good.header("x-amz-version-id")).await];
        until("no other file is left", async || (copies(bed, node) == only).then_some(())).await;
    }
}

async fn only_readers_listen_and_each_is_on_record(bed: &Bed, platform: &Client, admin: &Client, s3: &S3) {
    let reader = account(admin, "acme-player", "reader").await;
    let player = S3::of(bed, &reader).await;
    refused(player.put(CALL, "other").await, 403, "AccessDenied");
    refused(player.ask(Method::DELETE, CALL).send().await, 403, "AccessDenied");
    refused(s3.elsewhere(bed).get(CALL).await, 403, "AccessDenied");

    platform.post("/v1/tenants", json!({"name": "bolt"})).await.is(201);
    let rival = person(platform, "bolt-bea", "bolt", json!([{"role": "tenant-admin"}, {"role": "agent"}])).await;
    let other = S3::of(bed, &rival).await;
    refused(other.get(CALL).await, 404, "NoSuchBucket");
    create_bucket(&rival, "bolt").await;
    refused(other.get(CALL).await, 404, "NoSuchKey");
    refused(other.elsewhere(bed).get("/recordings").await, 403, "AccessDenied");

    let part = player.at(bed, "eu-2").await.ask(Method::GET, CALL).header("range", "bytes=70000-70099").send().await;
    assert_eq!(part.is(206).text, sound()[70_000..70_100]);
    let path = format!("/v1/tenants/acme/buckets/recordings/recording/listens?name={MARK}.wav");
    let listens = until("this node has the entry", async || {
        reader.get(&path).await.is(200).json()["listens"].as_array().filter(|all| !all.is_empty()).cloned()
    });
    let seen: Vec<_> = listens.await.iter().map(|one| json!([one["account"], one["via"], one["bytes"]])).collect();
    assert_eq!(seen, [json!(["acme-player", "s3", 100])]);
}

async fn a_damaged_copy_is_never_served(bed: &Bed, s3: &S3, id: &str) {
    let file = copy(bed, "eu-1", id).await;
    let intact = fs::read(&file).unwrap();
    damage(&file, 100_000);
    assert!(s3.get(CALL).await.is(200).text == sound());
    until("the copy is repaired", async || fs::read(&file).ok().filter(|now| *now == intact)).await;

    let lost = upload(s3, "/recordings/lost").await;
    let mut all = Vec::new();
    for node in NODES {
        all.push(copy(bed, node, &lost).await);
    }
    all.iter().for_each(|file| damage(file, 0));
    let failed = s3.get("/recordings/lost").await;
    assert!(failed.status.is_server_error(), "{}", failed.status);
}

async fn a_node_gets_what_it_missed(bed: &mut Bed, s3: &S3) {
    bed.kill("eu-3");
    let id = upload(s3, "/recordings/missed").await;
    bed.restart("eu-3").await;
    // Nobody reads it, so only repair can bring it.
    let first = copy(bed, "eu-1", &id).await;
    let repaired = copy(bed, "eu-3", &id).await;
    assert!(fs::read(first).unwrap() == fs::read(repaired).unwrap());
}

async fn a_read_waits_for_the_successor_of_the_leader_that_followers_name(bed: &mut Bed, s3: &S3, agent: &Client) {
    let waiting = until("both followers name the third node", async || {
        let mut named = Vec::new();
        for node in NODES {
            let mut client = bed.client(node);
            client.token.clone_from(&agent.token);
            named.push(client.get(&people::record("acme", "none")).await.header("holdfast-leader").to_owned());
        }
        let leader = named.iter().position(String::is_empty)?;
        named.remove(leader);
        named.iter().all(|url| url == bed.client(NODES[leader]).base()).then_some(leader)
    });
    let leader = waiting.await;
    let follower = s3.at(bed, NODES[(leader + 1) % 3]).await;
    bed.kill(NODES[leader]);
    follower.get("/recordings/missed").await.is(200);
    bed.restart(NODES[leader]).await;
}

async fn full_disks_stop_only_uploads(bed: &mut Bed, s3: &S3, agent: &Client) {
    for node in ["eu-2", "eu-3"] {
        bed.kill(node);
        configure(bed, node, |text| text.replace(RESERVE, &format!("reserve_mib = {}", u32::MAX)));
        bed.restart(node).await;
    }
    let names = || -> BTreeSet<OsString> {
        NODES.iter().flat_map(|node| copies(bed, node)).map(|file| file.file_name().unwrap().to_owned()).collect()
    };
    let before = names();
    let put = async || Some(s3.put("/recordings/full", MARK).await).filter(|answer| answer.status != 503);
    refused(until("all nodes respond", put).await, 507, "InsufficientStorage");
    until("no file is left on the node with room", async || names().is_subset(&before).then_some(())).await;
    let get = async || Some(s3.get("/recordings/full").await).filter(|answer| answer.status != 503);
    refused(until("the group has a leader", get).await, 404, "NoSuchKey");
    assert!(s3.get(CALL).await.is(200).text == sound());
    agent.put(&record("acme", "k"), json!({"fields": {"name": "Grace"}})).await.is(201);
}

#[tokio::test]
async fn a_restore_brings_recordings_back_except_those_of_an_erased_person() {
    let mut bed = backed_up("eu", "1").await;
    let admin = people::first(&bed, &bed.client("eu-1")).await;
    admin.post("/v1/tenants", json!({"name": "acme"})).await.is(201);
    let owner = person(&admin, "acme-tina", "acme", json!([{"role": "tenant-admin"}])).await;
    create_bucket(&owner, "acme").await;
    let recorder = account(&owner, "acme-recorder", "agent").await;
    let s3 = S3::of(&bed, &recorder).await;
    upload(&s3, CALL).await;
    let new = json!({"name": "erased", "content": BASE64_STANDARD.encode(MARK), "metadata": {"subject": MARK}});
    let erased = recorder.post("/v1/tenants/acme/buckets/recordings/recordings", new).await.is(201).json();
    let file = copy(&bed, "eu-1", erased["id"].as_str().unwrap()).await;
    back_up(&bed, &admin);
    let before = now().await;

    let begun = owner.post("/v1/tenants/acme/erasures", json!({"subjects": [MARK]})).await.is(202).json();
    assert_eq!(begun["recordings"]["erased"], 1, "{begun:#}");
    refused(s3.get("/recordings/erased").await, 404, "NoSuchKey");
    until("its file is removed", async || (!file.exists()).then_some(())).await;
    back_up(&bed, &admin);

    destroy(&mut bed, "eu-1");
    done(&restore(&bed, "eu-1", &["--at", &before]));
    bed.restart("eu-1").await;
    let recorder = bed.client("eu-1").with(recorder.token.as_deref().unwrap());
    let s3 = S3::of(&bed, &recorder).await;
    assert!(s3.get(CALL).await.is(200).text == sound());
    refused(s3.get("/recordings/erased").await, 404, "NoSuchKey");
    assert_no_plaintext(bed, &["eu-1"]);
}

#[tokio::test]
async fn a_bucket_that_a_restore_creates_has_its_lifecycle_rules() {
    let bed = backed_up("eu", "1").await;
    let admin = people::first(&bed, &bed.client("eu-1")).await;
    admin.post("/v1/tenants", json!({"name": "acme"})).await.is(201);
    let owner = person(&admin, "acme-tina", "acme", json!([{"role": "tenant-admin"}, {"role": "agent"}])).await;
    create_bucket(&owner, "acme").await;
    let path = |name: &str| format!("/v1/tenants/acme/buckets/{name}");
    let rules = json!({"lifecycle": [{"id": "old", "prefix": "calls/", "noncurrent_days": 90}]});
    let mut rule = owner.patch(&path("recordings"), rules).await.is(200).json()["lifecycle"][0].clone();
    back_up(&bed, &admin);
    owner.ask(Method::DELETE, &path("recordings")).send().await.is(204);

    let config = bed.config("eu-1");
    let key = bed.path("backup.key");
    let command = ["restore", "recordings", "acme/recordings", "--config", &config, "--identity", &key];
    for (name, more) in [("recordings", &[][..]), ("rescued", &["--into", "rescued"])] {
        done(&run(&bed, &owner, &[&command, more].concat()));
        rule["disabled"] = json!(name == "rescued");
        assert_eq!(owner.get(&path(name)).await.is(200).json()["lifecycle"], json!([rule]));
    }
}

#[tokio::test]
async fn a_bucket_is_not_created_for_a_region_that_its_tenant_may_not_use() {
    let bed = Bed::start("eu,us", "1").await;
    let admin = people::first(&bed, &bed.client("eu-1")).await;
    admin.post("/v1/tenants", json!({"name": "acme", "allowed_regions": ["eu"]})).await.is(201);
    let s3 = S3::of(&bed, &person(&admin, "acme-tina", "acme", json!([{"role": "tenant-admin"}])).await).await;
    let create = async |region: &str| {
        let location = format!("<LocationConstraint>{region}</LocationConstraint>");
        s3.put("/calls", &format!("<CreateBucketConfiguration>{location}</CreateBucketConfiguration>")).await
    };
    refused(create("us").await, 400, "InvalidLocationConstraint");
    create("eu-central-1").await.is(200);
}
