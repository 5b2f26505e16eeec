//! Clusters that have lost all disks come back from their backups.

use crate::backups::{CONTACTS, back_up, backed_up, done, fails, files, now, run};
use crate::bed::{Bed, holdfast, said, until};
use crate::client::Client;
use crate::people::{self, Codes, Tenant, person, record};
use reqwest::Method;
use serde_json::{Value, json};
use std::fs;
use std::path::Path;
use std::process::{Command, Output};

const NODES: [&str; 3] = ["eu-1", "us-1", "ap-1"];

pub fn restore(bed: &Bed, node: &str, more: &[&str]) -> Output {
    holdfast(
        &[&["restore", "region", "--config", &bed.config(node), "--identity", &bed.path("backup.key")], more].concat(),
    )
}

/// Kills a node, and replaces its data folder with an empty file system.
pub fn destroy(bed: &mut Bed, node: &str) {
    bed.kill(node);
    fs::remove_dir_all(bed.path(&format!("nodes/{node}/data"))).unwrap();
    fs::create_dir_all(bed.path(&format!("nodes/{node}/data/lost+found"))).unwrap();
}

/// Starts the first node as usual, and the others with `--rejoin`.
pub async fn start(bed: &mut Bed, nodes: &[&str]) {
    bed.restart(nodes[0]).await;
    nodes[1..].iter().for_each(|node| bed.spawn(node, &["--rejoin"]));
    for node in nodes {
        bed.ready(node).await;
    }
}

/// Creates a service account, whose secret outlives a restore. Returns a client of each node.
pub async fn program(bed: &Bed, by: &Client, name: &str, tenant: &str, grant: Value) -> Vec<Client> {
    let new = json!({"name": name, "tenant": tenant, "grants": [grant]});
    let created = by.post("/v1/programs", new).await.is(201).json();
    everywhere(bed, created["secret"].as_str().unwrap()).await
}

/// Logs the platform's administrator in. Returns a client of each node.
async fn administrator(bed: &Bed, codes: &mut Codes) -> Vec<Client> {
    let session =
        people::login(&bed.client("eu-1"), &bed.first.login, &bed.first.password, Some(codes.next().await)).await;
    everywhere(bed, &session.token.unwrap()).await
}

async fn everywhere(bed: &Bed, token: &str) -> Vec<Client> {
    let clients: Vec<Client> = bed.cluster.nodes().map(|(_, node)| bed.client(&node.name).with(token)).collect();
    for client in &clients {
        until("the account is known", async || (client.get("/v1/me").await.status == 200).then_some(())).await;
    }
    clients
}

/// Restores a region without the private key on its node.
fn restore_by_handover(bed: &Bed, node: &str, at: &str) -> Output {
    let key = bed.path(&format!("{at}.key"));
    let handover = bed.path(&format!("{at}.handover"));
    let config = bed.config(node);
    done(&Command::new("age-keygen").args(["-o", &key]).output().expect("age is installed, as by ./dev test"));
    let public = done(&Command::new("age-keygen").args(["-y", &key]).output().unwrap());
    let on_node =
        |more: &[&str]| holdfast(&[&["restore", "region", "--config", &config, "--identity", &key], more].concat());
    fails(&on_node(&["--dry-run"]), "none of the given identities opens it");
    let in_zone = ["--config", &config, "--identity", &bed.path("backup.key"), "--at", at];
    done(&holdfast(&[&["restore", "handover", "--for", public.trim(), "--out", &handover], &in_zone[..]].concat()));
    on_node(&["--handover", &handover])
}

/// The accounts of a cluster of three regions, with a client for each region.
struct People {
    admin: Vec<Client>,
    /// The administrator of acme, until the first restore.
    eraser: Client,
    acme: Vec<Client>,
    /// The account of a tenant that only us may hold, at us.
    local: Client,
}

const LOCAL: &str = "/v1/tenants/local/tables/notes/records/a";

impl People {
    async fn create(bed: &Bed, codes: &mut Codes) -> Self {
        let admin = administrator(bed, codes).await;
        let first = admin[0].clone();
        admin.iter().for_each(|admin| drop(back_up(bed, admin)));
        let eraser = Tenant::create(&first, "acme").await.admin;
        let stock = json!({"name": "stock", "kind": "int", "merge": "counter", "minimum": 0});
        eraser
            .ask(Method::PATCH, CONTACTS)
            .json(&json!({"add_fields": [stock], "history_days": 9}))
            .send()
            .await
            .is(200);
        let acme = program(bed, &eraser, "app", "acme", json!({"role": "agent", "tables": {"contacts": null}})).await;
        first.post("/v1/tenants", json!({"name": "local", "allowed_regions": ["us"]})).await.is(201);
        let owner = person(&first, "lou", "local", json!([{"role": "tenant-admin"}])).await;
        owner
            .post("/v1/tenants/local/tables", json!({"name": "notes", "fields": [{"name": "v", "kind": "int"}]}))
            .await
            .is(201);
        let local = program(bed, &owner, "local-app", "local", json!({"role": "agent", "tables": {"notes": null}}))
            .await
            .remove(1);
        Self { admin, eraser, acme, local }
    }

    async fn erase(&self, key: &str) {
        self.eraser.post("/v1/tenants/acme/erasures", json!({"records": {"contacts": [key]}})).await.is(202);
    }

    /// Returns what each region shows of the records and their past, once all regions are equal.
    async fn state(&self, bed: &Bed) -> Value {
        until("all regions are equal", async || {
            run(bed, &self.admin[0], &["cluster", "compare"]).status.success().then_some(())
        })
        .await;
        let mut state = vec![self.local.get(LOCAL).await.is(200).json()];
        for (region, path) in
            self.acme.iter().flat_map(|region| ["records", "records/grace/versions"].map(|path| (region, path)))
        {
            let mut found = region.get(&format!("{CONTACTS}/{path}")).await.is(200).json();
            found["records"].as_array_mut().into_iter().for_each(|all| all.retain(|one| one["key"] != "erased-later"));
            let versions =
                found["versions"].as_array().map(|all| all.iter().map(|one| one["record"].clone()).collect());
            state.push(versions.unwrap_or(found));
        }
        state.into()
    }
}

// Invariant (backups): A lost cluster comes back as it was, without what was erased since.
#[tokio::test]
async fn three_regions_come_back_with_nothing_missing_twice_in_a_row() {
    let mut bed = backed_up("eu,us,ap", "1").await;
    let mut codes = Codes::new(&bed.first.totp);
    let mut people = People::create(&bed, &mut codes).await;
    let mut admin = people.admin.clone();
    let acme = &people.acme.clone();
    people.local.put(LOCAL, json!({"fields": {"v": 1}})).await.is(201);
    for key in ["grace", "anew", "erased-later"] {
        acme[1].put(&record("acme", key), json!({"fields": {"name": key, "stock": 5}})).await.is(201);
    }
    acme[1].patch(&record("acme", "grace"), json!({"set": {"city": "Bern"}})).await.is(200);
    people.erase("anew").await;
    acme[0].put(&record("acme", "anew"), json!({"fields": {"name": "another one"}})).await.is(201);
    admin[0].ask(Method::DELETE, "/v1/tenants/local").send().await.is(202);
    back_up(&bed, &admin[0]);
    admin[1].post("/v1/tenants/local/restore", json!({})).await.is(200);
    let expected = people.state(&bed).await;
    let at = now().await;
    acme[2].patch(&record("acme", "grace"), json!({"set": {"name": "a mistake"}})).await.is(200);
    people.erase("erased-later").await;
    let trial = admin[0].post("/v1/tenants", json!({"name": "trial"})).await.is(201).json()["id"].clone();
    admin[0].ask(Method::DELETE, "/v1/tenants/trial").send().await.is(202);
    admin[0]
        .ask(Method::PATCH, "/v1/retention")
        .json(&json!({"holds": [{"tenant": "local", "reason": "file 7"}]}))
        .send()
        .await
        .is(200);
    fails(&restore(&bed, "eu-1", &["--dry-run"]), "there is data");

    for (round, order) in [NODES, ["ap-1", "us-1", "eu-1"]].into_iter().enumerate() {
        admin.iter().for_each(|admin| drop(back_up(&bed, admin)));
        NODES.iter().for_each(|node| destroy(&mut bed, node));
        let told = done(&restore(&bed, "eu-1", &["--at", &at]));
        assert!(told.contains("local are only in the backups of us") && told.contains("stays: file 7"), "{told}");
        done(&restore(&bed, "ap-1", &["--at", &at]));
        done(&if round == 0 { restore_by_handover(&bed, "us-1", &at) } else { restore(&bed, "us-1", &["--at", &at]) });
        start(&mut bed, &order).await;
        admin = administrator(&bed, &mut codes).await;
        people.admin.clone_from(&admin);
        for region in acme {
            // A region refuses a tenant's requests until it has caught up with the tenant's other regions.
            let served =
                async || Some(region.get(&record("acme", "erased-later")).await).filter(|one| one.status != 503);
            until("the region serves acme", served).await.is(404);
        }
        assert_eq!(people.state(&bed).await, expected, "round {round}");
        assert_eq!(admin[0].get("/v1/retention").await.is(200).json()["holds"][0]["tenant"], "local");
        assert_ne!(admin[0].post("/v1/tenants", json!({"name": "newco"})).await.is(201).json()["id"], trial);
        acme[2].patch(&record("acme", "grace"), json!({"increment": {"stock": -5}})).await.is(200);
        for admin in &admin {
            done(&run(&bed, admin, &["audit", "verify"]));
            let entries = admin.get("/v1/audit/entries?action=backup.create").await.is(200).json();
            assert!(entries.to_string().contains(r#""number":1"#), "each region has its own log back: {entries}");
        }
    }
    for (node, admin) in NODES.iter().zip(&admin) {
        back_up(&bed, admin);
        done(&holdfast(&["backup", "verify", "--config", &bed.config(node), "--identity", &bed.path("backup.key")]));
    }
    bed.assert_no_panic();
}

#[tokio::test]
async fn a_restore_that_is_cut_off_goes_on_and_regions_of_different_moments_do_not_mix() {
    let mut bed = backed_up("eu,us", "1").await;
    let mut codes = Codes::new(&bed.first.totp);
    let admins = administrator(&bed, &mut codes).await;
    let admin = admins[0].clone();
    let acme = Tenant::create(&admin, "acme").await;
    admins.iter().for_each(|admin| done(&run(&bed, admin, &["backup", "now", "--full"])).clear());
    acme.agent.put(&record("acme", "grace"), json!({"fields": {"name": "Grace"}})).await.is(201);
    let last = back_up(&bed, &admin)["number"].as_u64().unwrap();
    let at = now().await;
    admins.iter().for_each(|admin| drop(back_up(&bed, admin)));
    NODES[..2].iter().for_each(|node| destroy(&mut bed, node));
    let is_needed = |path: &std::path::PathBuf| path.display().to_string().contains(&format!("/eu/{last:010}-data"));
    let needed = files(Path::new(&bed.path("backups"))).into_iter().find(is_needed).unwrap();
    fs::rename(&needed, bed.path("aside")).unwrap();
    for more in [&["--at", &at, "--dry-run"][..], &["--at", &at]] {
        fails(&restore(&bed, "eu-1", more), "the last point in time before this damage");
    }
    fails(&holdfast(&["start", "--config", &bed.config("eu-1"), "--first"]), "a restore into this folder");
    fs::rename(bed.path("aside"), needed).unwrap();
    done(&restore(&bed, "eu-1", &["--at", &at]));
    done(&restore(&bed, "us-1", &[]));
    bed.restart("eu-1").await;
    let start_us = |more: &[&str]| holdfast(&[&["start", "--config", &bed.config("us-1")], more].concat());
    fails(&start_us(&[]), "start this one with --rejoin");
    fails(&start_us(&["--rejoin"]), "the cluster was restored with --at");
    // Without its backups, a region gets everything from the others.
    fs::remove_dir_all(bed.path("nodes/us-1/data")).unwrap();
    bed.spawn("us-1", &["--rejoin"]);
    bed.ready("us-1").await;
    // It can be restored later all the same, also after it has made backups.
    back_up(&bed, &administrator(&bed, &mut codes).await[1]);
    destroy(&mut bed, "us-1");
    done(&restore(&bed, "us-1", &["--at", &at]));
    bed.spawn("us-1", &["--rejoin"]);
    bed.ready("us-1").await;
    acme.agent.get(&record("acme", "grace")).await.problem(401, "session-invalid");
    people::login(&bed.client("us-1"), "acme-ann", people::CHOSEN, None)
        .await
        .get(&record("acme", "grace"))
        .await
        .is(200);
    bed.assert_no_panic();
}

fn manifest(bed: &Bed, number: u64) -> Value {
    let path = bed.path(&format!("backups/{}/eu/{number:010}.manifest", bed.cluster.name));
    serde_json::from_str(fs::read_to_string(path).unwrap().lines().next().unwrap()).unwrap()
}

/// Returns the number of rows of the groups in the last full backup.
fn rows_in_full_backup(bed: &Bed, admin: &Client) -> u64 {
    let made: Value = serde_json::from_str(&done(&run(bed, admin, &["backup", "now", "--full", "--json"]))).unwrap();
    manifest(bed, made["number"].as_u64().unwrap())["parts"]
        .as_object()
        .unwrap()
        .values()
        .map(|part| part["whole"]["rows"].as_u64().unwrap_or(u64::MAX / 8))
        .sum()
}

/// Returns a node's copies of the files of the archive.
pub fn archive_files(bed: &Bed, node: &str) -> Vec<std::path::PathBuf> {
    let mut all = files(Path::new(&bed.path(&format!("nodes/{node}/data/recordings"))));
    all.retain(|path| crate::site::is_archived(path));
    all
}

/// Flips a bit in each of a node's archive files.
pub fn damage_archive(bed: &Bed, node: &str) {
    let all = archive_files(bed, node);
    assert!(!all.is_empty());
    for path in all {
        let mut bytes = fs::read(&path).unwrap();
        let middle = bytes.len() / 2;
        bytes[middle] ^= 1;
        fs::write(&path, bytes).unwrap();
    }
}

#[tokio::test]
async fn archived_events_come_back_to_a_replaced_node_and_with_a_restore() {
    /// An archive writes files at once when it has this many events.
    const EVENTS: u64 = 50_000;
    let nodes = ["eu-1", "eu-2", "eu-3"];
    let mut bed = backed_up("eu", "3").await;
    let admin = people::first(&bed, &bed.client("eu-1")).await;
    let soc = program(&bed, &admin, "collector", "platform", json!({"role": "soc"})).await;
    admin.ask(Method::PATCH, "/v1/retention").json(&json!({"logs": {"events": 1}})).send().await.is(200);
    for _ in 0..EVENTS / 1_000 {
        let events = "{\"message\":\"marked\"}\n".repeat(1_000);
        soc[0].ask(Method::POST, "/v1/events").body("application/x-ndjson", events).send().await.is(202);
    }
    until("most events are only in the archives", async || {
        (rows_in_full_backup(&bed, &admin) < EVENTS / 2).then_some(())
    })
    .await;
    let has_all = async |soc: &Client| {
        let search = json!({"sql": "SELECT count(*) AS n FROM events WHERE message = 'marked'"});
        until("the node has all events, and reports no gap", async || {
            let job = soc.post("/v1/events/search", search.clone()).await.json();
            (job["rows"][0]["n"] == EVENTS && !job["notes"].to_string().contains("missing")).then_some(())
        })
        .await;
    };
    destroy(&mut bed, "eu-3");
    bed.spawn("eu-3", &["--rejoin"]);
    bed.ready("eu-3").await;
    has_all(&soc[2]).await;

    let made: Value = serde_json::from_str(&done(&run(&bed, &admin, &["backup", "now", "--json"]))).unwrap();
    let writer = manifest(&bed, made["number"].as_u64().unwrap())["node"].as_str().unwrap().to_owned();
    damage_archive(&bed, &writer);
    assert!(rows_in_full_backup(&bed, &admin) < EVENTS / 2);

    nodes.iter().for_each(|node| destroy(&mut bed, node));
    let told = restore(&bed, "eu-2", &[]);
    assert!(!done(&told).contains("no archive"), "{}", said(&told));
    start(&mut bed, &["eu-2", "eu-1", "eu-3"]).await;
    for soc in &soc {
        has_all(soc).await;
    }
    bed.assert_no_panic();
}
