//! Clusters that have lost all disks come back from their backups.

use crate::backups::{
    CONTACTS, back_up, expect_failure, expect_success, list_files, run_as, start_with_backups, timestamp_now,
};
use crate::client::Client;
use crate::harness::{TestCluster, holdfast, output_text, wait_until};
use crate::people::{self, TestTenant, TotpCodes, create_user, record_path};
use reqwest::Method;
use serde_json::{Value, json};
use std::fs;
use std::path::Path;
use std::process::{Command, Output};

const NODES: [&str; 3] = ["eu-1", "us-1", "ap-1"];

pub fn restore_region(cluster: &TestCluster, node: &str, extra: &[&str]) -> Output {
    holdfast(
        &[
            &["restore", "region", "--config", &cluster.config_path(node), "--identity", &cluster.path("backup.key")],
            extra,
        ]
        .concat(),
    )
}

/// Kills a node, and replaces its data folder with an empty file system.
pub fn wipe_node(cluster: &mut TestCluster, node: &str) {
    cluster.kill(node);
    fs::remove_dir_all(cluster.path(&format!("nodes/{node}/data"))).unwrap();
    fs::create_dir_all(cluster.path(&format!("nodes/{node}/data/lost+found"))).unwrap();
}

/// Starts the first node as usual, and the others with `--rejoin`.
pub async fn start_restored(cluster: &mut TestCluster, nodes: &[&str]) {
    cluster.restart(nodes[0]).await;
    nodes[1..].iter().for_each(|node| cluster.spawn(node, &["--rejoin"]));
    for node in nodes {
        cluster.wait_ready(node).await;
    }
}

/// Creates a service account, whose secret outlives a restore. Returns a client of each node.
pub async fn create_service_account(
    cluster: &TestCluster,
    admin: &Client,
    name: &str,
    tenant: &str,
    grant: Value,
) -> Vec<Client> {
    let account = json!({"name": name, "tenant": tenant, "grants": [grant]});
    let created = admin.post("/v1/programs", account).await.assert_status(201).json();
    clients_for_all_nodes(cluster, created["secret"].as_str().unwrap()).await
}

/// Logs the platform's administrator in. Returns a client of each node.
async fn login_admin_everywhere(cluster: &TestCluster, codes: &mut TotpCodes) -> Vec<Client> {
    let session = people::login(
        &cluster.client("eu-1"),
        &cluster.first_admin.login,
        &cluster.first_admin.password,
        Some(codes.next().await),
    )
    .await;
    clients_for_all_nodes(cluster, &session.token.unwrap()).await
}

async fn clients_for_all_nodes(cluster: &TestCluster, token: &str) -> Vec<Client> {
    let clients: Vec<Client> =
        cluster.description.nodes().map(|(_, node)| cluster.client(&node.name).with_token(token)).collect();
    for client in &clients {
        wait_until("the account is known", async || (client.get("/v1/me").await.status == 200).then_some(())).await;
    }
    clients
}

/// Restores a region without the private key on its node.
fn restore_by_handover(cluster: &TestCluster, node: &str, restore_time: &str) -> Output {
    let key = cluster.path(&format!("{restore_time}.key"));
    let handover = cluster.path(&format!("{restore_time}.handover"));
    let config = cluster.config_path(node);
    expect_success(
        &Command::new("age-keygen").args(["-o", &key]).output().expect("age is installed, as by ./dev test"),
    );
    let public_key = expect_success(&Command::new("age-keygen").args(["-y", &key]).output().unwrap());
    let restore_on_node =
        |extra: &[&str]| holdfast(&[&["restore", "region", "--config", &config, "--identity", &key], extra].concat());
    expect_failure(&restore_on_node(&["--dry-run"]), "none of the given identities opens it");
    let zone_options = ["--config", &config, "--identity", &cluster.path("backup.key"), "--at", restore_time];
    expect_success(&holdfast(
        &[&["restore", "handover", "--for", public_key.trim(), "--out", &handover], &zone_options[..]].concat(),
    ));
    restore_on_node(&["--handover", &handover])
}

/// The accounts of a cluster of three regions, with a client for each region.
struct TestAccounts {
    admin: Vec<Client>,
    /// The administrator of acme, until the first restore.
    tenant_admin: Client,
    acme: Vec<Client>,
    /// A client of region `us` for a tenant whose data only that region may hold.
    us_only: Client,
}

const US_ONLY_RECORD: &str = "/v1/tenants/local/tables/notes/records/a";

impl TestAccounts {
    async fn create(cluster: &TestCluster, codes: &mut TotpCodes) -> Self {
        let admin = login_admin_everywhere(cluster, codes).await;
        let platform_admin = admin[0].clone();
        admin.iter().for_each(|admin| drop(back_up(cluster, admin)));
        let tenant_admin = TestTenant::create(&platform_admin, "acme").await.admin;
        let stock = json!({"name": "stock", "kind": "int", "merge": "counter", "minimum": 0});
        tenant_admin
            .request(Method::PATCH, CONTACTS)
            .json(&json!({"add_fields": [stock], "history_days": 9}))
            .send()
            .await
            .assert_status(200);
        let acme = create_service_account(
            cluster,
            &tenant_admin,
            "app",
            "acme",
            json!({"role": "agent", "tables": {"contacts": null}}),
        )
        .await;
        platform_admin
            .post("/v1/tenants", json!({"name": "local", "allowed_regions": ["us"]}))
            .await
            .assert_status(201);
        let owner = create_user(&platform_admin, "lou", "local", json!([{"role": "tenant-admin"}])).await;
        owner
            .post("/v1/tenants/local/tables", json!({"name": "notes", "fields": [{"name": "v", "kind": "int"}]}))
            .await
            .assert_status(201);
        let us_only = create_service_account(
            cluster,
            &owner,
            "local-app",
            "local",
            json!({"role": "agent", "tables": {"notes": null}}),
        )
        .await
        .remove(1);
        Self { admin, tenant_admin, acme, us_only }
    }

    async fn erase(&self, key: &str) {
        self.tenant_admin
            .post("/v1/tenants/acme/erasures", json!({"records": {"contacts": [key]}}))
            .await
            .assert_status(202);
    }

    /// Returns what each region shows of the records and their past, once all regions are equal.
    async fn converged_state(&self, cluster: &TestCluster) -> Value {
        wait_until("all regions are equal", async || {
            run_as(cluster, &self.admin[0], &["cluster", "compare"]).status.success().then_some(())
        })
        .await;
        let mut state = vec![self.us_only.get(US_ONLY_RECORD).await.assert_status(200).json()];
        for (region, path) in
            self.acme.iter().flat_map(|region| ["records", "records/grace/versions"].map(|path| (region, path)))
        {
            let mut page = region.get(&format!("{CONTACTS}/{path}")).await.assert_status(200).json();
            page["records"]
                .as_array_mut()
                .into_iter()
                .for_each(|items| items.retain(|item| item["key"] != "erased-later"));
            let versions =
                page["versions"].as_array().map(|items| items.iter().map(|item| item["record"].clone()).collect());
            state.push(versions.unwrap_or(page));
        }
        state.into()
    }
}

// Invariant (backups): A lost cluster comes back as it was, without what was erased since.
#[tokio::test]
async fn three_region_cluster_is_restored_twice_without_data_loss() {
    let mut cluster = start_with_backups("eu,us,ap", "1").await;
    let mut codes = TotpCodes::new(&cluster.first_admin.totp);
    let mut accounts = TestAccounts::create(&cluster, &mut codes).await;
    let mut admin = accounts.admin.clone();
    let acme = &accounts.acme.clone();
    accounts.us_only.put(US_ONLY_RECORD, json!({"fields": {"v": 1}})).await.assert_status(201);
    for key in ["grace", "anew", "erased-later"] {
        acme[1].put(&record_path("acme", key), json!({"fields": {"name": key, "stock": 5}})).await.assert_status(201);
    }
    acme[1].patch(&record_path("acme", "grace"), json!({"set": {"city": "Bern"}})).await.assert_status(200);
    accounts.erase("anew").await;
    acme[0].put(&record_path("acme", "anew"), json!({"fields": {"name": "another one"}})).await.assert_status(201);
    admin[0].request(Method::DELETE, "/v1/tenants/local").send().await.assert_status(202);
    back_up(&cluster, &admin[0]);
    admin[1].post("/v1/tenants/local/restore", json!({})).await.assert_status(200);
    let expected = accounts.converged_state(&cluster).await;
    let restore_time = timestamp_now().await;
    acme[2].patch(&record_path("acme", "grace"), json!({"set": {"name": "a mistake"}})).await.assert_status(200);
    accounts.erase("erased-later").await;
    let deleted_tenant_id =
        admin[0].post("/v1/tenants", json!({"name": "trial"})).await.assert_status(201).json()["id"].clone();
    admin[0].request(Method::DELETE, "/v1/tenants/trial").send().await.assert_status(202);
    admin[0]
        .request(Method::PATCH, "/v1/retention")
        .json(&json!({"holds": [{"tenant": "local", "reason": "file 7"}]}))
        .send()
        .await
        .assert_status(200);
    expect_failure(&restore_region(&cluster, "eu-1", &["--dry-run"]), "there is data");

    for (round, order) in [NODES, ["ap-1", "us-1", "eu-1"]].into_iter().enumerate() {
        admin.iter().for_each(|admin| drop(back_up(&cluster, admin)));
        NODES.iter().for_each(|node| wipe_node(&mut cluster, node));
        let output = expect_success(&restore_region(&cluster, "eu-1", &["--at", &restore_time]));
        assert!(output.contains("local are only in the backups of us") && output.contains("stays: file 7"), "{output}");
        expect_success(&restore_region(&cluster, "ap-1", &["--at", &restore_time]));
        expect_success(&if round == 0 {
            restore_by_handover(&cluster, "us-1", &restore_time)
        } else {
            restore_region(&cluster, "us-1", &["--at", &restore_time])
        });
        start_restored(&mut cluster, &order).await;
        admin = login_admin_everywhere(&cluster, &mut codes).await;
        accounts.admin.clone_from(&admin);
        for region in acme {
            // A region refuses a tenant's requests until it has caught up with the tenant's other regions.
            let served =
                async || Some(region.get(&record_path("acme", "erased-later")).await).filter(|item| item.status != 503);
            wait_until("the region serves acme", served).await.assert_status(404);
        }
        assert_eq!(accounts.converged_state(&cluster).await, expected, "round {round}");
        assert_eq!(admin[0].get("/v1/retention").await.assert_status(200).json()["holds"][0]["tenant"], "local");
        assert_ne!(
            admin[0].post("/v1/tenants", json!({"name": "newco"})).await.assert_status(201).json()["id"],
            deleted_tenant_id
        );
        acme[2].patch(&record_path("acme", "grace"), json!({"increment": {"stock": -5}})).await.assert_status(200);
        for admin in &admin {
            expect_success(&run_as(&cluster, admin, &["audit", "verify"]));
            let entries = admin.get("/v1/audit/entries?action=backup.create").await.assert_status(200).json();
            assert!(entries.to_string().contains(r#""number":1"#), "each region has its own log back: {entries}");
        }
    }
    for (node, admin) in NODES.iter().zip(&admin) {
        back_up(&cluster, admin);
        expect_success(&holdfast(&[
            "backup",
            "verify",
            "--config",
            &cluster.config_path(node),
            "--identity",
            &cluster.path("backup.key"),
        ]));
    }
    cluster.assert_no_panic();
}

#[tokio::test]
async fn interrupted_restore_can_be_resumed() {
    let mut cluster = start_with_backups("eu,us", "1").await;
    let mut codes = TotpCodes::new(&cluster.first_admin.totp);
    let admins = login_admin_everywhere(&cluster, &mut codes).await;
    let admin = admins[0].clone();
    let acme = TestTenant::create(&admin, "acme").await;
    admins.iter().for_each(|admin| expect_success(&run_as(&cluster, admin, &["backup", "now", "--full"])).clear());
    acme.agent.put(&record_path("acme", "grace"), json!({"fields": {"name": "Grace"}})).await.assert_status(201);
    let last = back_up(&cluster, &admin)["number"].as_u64().unwrap();
    let restore_time = timestamp_now().await;
    admins.iter().for_each(|admin| drop(back_up(&cluster, admin)));
    NODES[..2].iter().for_each(|node| wipe_node(&mut cluster, node));
    let is_needed = |path: &std::path::PathBuf| path.display().to_string().contains(&format!("/eu/{last:010}-data"));
    let needed = list_files(Path::new(&cluster.path("backups"))).into_iter().find(is_needed).unwrap();
    fs::rename(&needed, cluster.path("aside")).unwrap();
    for extra in [&["--at", &restore_time, "--dry-run"][..], &["--at", &restore_time]] {
        expect_failure(&restore_region(&cluster, "eu-1", extra), "the last point in time before this damage");
    }
    expect_failure(
        &holdfast(&["start", "--config", &cluster.config_path("eu-1"), "--first"]),
        "a restore into this folder",
    );
    fs::rename(cluster.path("aside"), needed).unwrap();
    expect_success(&restore_region(&cluster, "eu-1", &["--at", &restore_time]));
    expect_success(&restore_region(&cluster, "us-1", &[]));
    cluster.restart("eu-1").await;
    let start_us = |extra: &[&str]| holdfast(&[&["start", "--config", &cluster.config_path("us-1")], extra].concat());
    expect_failure(&start_us(&[]), "start this one with --rejoin");
    expect_failure(&start_us(&["--rejoin"]), "the cluster was restored with --at");
    // Without its backups, a region gets everything from the others.
    fs::remove_dir_all(cluster.path("nodes/us-1/data")).unwrap();
    cluster.spawn("us-1", &["--rejoin"]);
    cluster.wait_ready("us-1").await;
    // It can be restored later all the same, also after it has made backups.
    back_up(&cluster, &login_admin_everywhere(&cluster, &mut codes).await[1]);
    wipe_node(&mut cluster, "us-1");
    expect_success(&restore_region(&cluster, "us-1", &["--at", &restore_time]));
    cluster.spawn("us-1", &["--rejoin"]);
    cluster.wait_ready("us-1").await;
    acme.agent.get(&record_path("acme", "grace")).await.assert_problem(401, "session-invalid");
    people::login(&cluster.client("us-1"), "acme-ann", people::CHOSEN_PASSWORD, None)
        .await
        .get(&record_path("acme", "grace"))
        .await
        .assert_status(200);
    cluster.assert_no_panic();
}

fn read_manifest(cluster: &TestCluster, number: u64) -> Value {
    let path = cluster.path(&format!("backups/{}/eu/{number:010}.manifest", cluster.description.name));
    serde_json::from_str(fs::read_to_string(path).unwrap().lines().next().unwrap()).unwrap()
}

/// Returns the number of rows of the groups in the last full backup.
fn rows_in_full_backup(cluster: &TestCluster, admin: &Client) -> u64 {
    let backup: Value =
        serde_json::from_str(&expect_success(&run_as(cluster, admin, &["backup", "now", "--full", "--json"]))).unwrap();
    read_manifest(cluster, backup["number"].as_u64().unwrap())["parts"]
        .as_object()
        .unwrap()
        .values()
        .map(|part| part["whole"]["rows"].as_u64().unwrap_or(u64::MAX / 8))
        .sum()
}

/// Returns a node's copies of the files of the archive.
pub fn archive_files(cluster: &TestCluster, node: &str) -> Vec<std::path::PathBuf> {
    let mut paths = list_files(Path::new(&cluster.path(&format!("nodes/{node}/data/recordings"))));
    paths.retain(|path| crate::fixture::is_archived(path));
    paths
}

/// Flips a bit in each of a node's archive files.
pub fn damage_archive(cluster: &TestCluster, node: &str) {
    let paths = archive_files(cluster, node);
    assert!(!paths.is_empty());
    for path in paths {
        let mut bytes = fs::read(&path).unwrap();
        let middle = bytes.len() / 2;
        bytes[middle] ^= 1;
        fs::write(&path, bytes).unwrap();
    }
}

#[tokio::test]
async fn event_archive_survives_node_replacement_and_restore() {
    /// An archive writes files at once when it has this many events.
    const EVENTS: u64 = 50_000;
    let nodes = ["eu-1", "eu-2", "eu-3"];
    let mut cluster = start_with_backups("eu", "3").await;
    let admin = people::login_first_admin(&cluster, &cluster.client("eu-1")).await;
    let soc = create_service_account(&cluster, &admin, "collector", "platform", json!({"role": "soc"})).await;
    admin.request(Method::PATCH, "/v1/retention").json(&json!({"logs": {"events": 1}})).send().await.assert_status(200);
    for _ in 0..EVENTS / 1_000 {
        let events = "{\"message\":\"marked\"}\n".repeat(1_000);
        soc[0].request(Method::POST, "/v1/events").body("application/x-ndjson", events).send().await.assert_status(202);
    }
    wait_until("most events are only in the archives", async || {
        (rows_in_full_backup(&cluster, &admin) < EVENTS / 2).then_some(())
    })
    .await;
    let wait_for_all_events = async |soc: &Client| {
        let search = json!({"sql": "SELECT count(*) AS n FROM events WHERE message = 'marked'"});
        wait_until("the node has all events, and reports no gap", async || {
            let job = soc.post("/v1/events/search", search.clone()).await.json();
            (job["rows"][0]["n"] == EVENTS && !job["notes"].to_string().contains("missing")).then_some(())
        })
        .await;
    };
    wipe_node(&mut cluster, "eu-3");
    cluster.spawn("eu-3", &["--rejoin"]);
    cluster.wait_ready("eu-3").await;
    wait_for_all_events(&soc[2]).await;

    let backup: Value =
        serde_json::from_str(&expect_success(&run_as(&cluster, &admin, &["backup", "now", "--json"]))).unwrap();
    let writer = read_manifest(&cluster, backup["number"].as_u64().unwrap())["node"].as_str().unwrap().to_owned();
    damage_archive(&cluster, &writer);
    assert!(rows_in_full_backup(&cluster, &admin) < EVENTS / 2);

    nodes.iter().for_each(|node| wipe_node(&mut cluster, node));
    let output = restore_region(&cluster, "eu-2", &[]);
    assert!(!expect_success(&output).contains("no archive"), "{}", output_text(&output));
    start_restored(&mut cluster, &["eu-2", "eu-1", "eu-3"]).await;
    for soc in &soc {
        wait_for_all_events(soc).await;
    }
    cluster.assert_no_panic();
}
