//! The runbooks, by the manual's own commands, on a cluster that has grown and has moved its tenant.

use crate::backups::{back_up, expect_failure, expect_success, start_with_backups, timestamp_now};
use crate::client::Client;
use crate::fixture::{BUCKET, Fixture, replace_in_file};
use crate::harness::{binary_path, wait_until};
use crate::people::{self, record_path};
use crate::restores::wipe_node;
use serde_json::json;
use std::collections::{BTreeMap, VecDeque};
use std::fs;
use std::process::Command;

const EU: [&str; 3] = ["eu-1", "eu-2", "eu-3"];

/// The commands of a section of the manual. A test must take all of them, in their order.
struct Runbook(VecDeque<String>);

impl Runbook {
    fn from_manual(page: &str, heading: &str) -> Self {
        let text = fs::read_to_string(format!("../docs/operate/{page}")).unwrap();
        let section =
            text.split_once(&format!("# {heading}\n")).unwrap().1.split("\n#").next().unwrap().replace("\\\n", "");
        let lines = section.split("```sh\n").skip(1).flat_map(|block| block.split("```").next().unwrap().lines());
        let commands = lines.filter(|line| !line.starts_with("sudo") && !line.starts_with("systemctl"));
        Self(commands.map(|line| line.split(" #").next().unwrap().to_owned()).collect())
    }

    fn next_command(&mut self) -> String {
        self.0.pop_front().unwrap()
    }
}

impl Drop for Runbook {
    fn drop(&mut self) {
        assert!(std::thread::panicking() || self.0.is_empty(), "not run: {:?}", self.0);
    }
}

/// A cluster whose region eu has grown to three nodes, with the signing keys of its backups and a time to restore.
struct GrownCluster {
    fixture: Fixture,
    signers: BTreeMap<&'static str, String>,
    restore_time: String,
}

impl GrownCluster {
    /// Region eu grows to three nodes, and gets the tenant from us.
    async fn start() -> Self {
        let cluster = start_with_backups("eu,us", "1").await;
        fs::copy(cluster.path("ca.pem"), cluster.path("offline.pem")).unwrap();
        for (node, file) in ["eu-1", "us-1"].into_iter().flat_map(|node| [(node, "ca.pem"), (node, "cluster.toml")]) {
            fs::copy(cluster.path(file), cluster.path(&format!("nodes/{node}/{file}"))).unwrap();
            replace_in_file(&cluster.config_path(node), &format!("../../{file}"), file);
        }
        let mut fixture = Fixture::new(cluster, &["us"]).await;
        fixture.write_sample("us-1", "moved").await;
        for name in ["eu-2", "eu-3"] {
            fixture.join_node(name, "");
            fixture.cluster.restart(name).await;
            fixture.wait_for_topology_change();
        }
        expect_success(&fixture.run("tenants move acme --regions eu --yes"));
        fixture.write_sample("eu-2", "later").await;
        let mut grown = Self { fixture, signers: BTreeMap::new(), restore_time: timestamp_now().await };
        grown.back_up();
        grown
    }

    fn back_up(&mut self) {
        for (region, node) in [("eu", "eu-1"), ("us", "us-1")] {
            self.fixture.use_admin_node(node);
            back_up(&self.fixture.cluster, &self.fixture.admin);
            let status: serde_json::Value =
                serde_json::from_slice(&self.fixture.run("backups status --json").stdout).unwrap();
            self.signers.insert(region, status["signer"].as_str().unwrap().to_owned());
        }
    }

    /// Runs a line in a node's folder or else in the cluster's, with the places and keys of a region.
    fn shell(&self, user: &Client, (node, region): (Option<&str>, &str), line: &str) -> std::process::Output {
        let cluster = &self.fixture.cluster;
        let line = line
            .replace("KEY", &self.signers[region])
            .replace("/mnt/backups", &cluster.path("backups"))
            .replace("backup.key", &cluster.path("backup.key"))
            .replace("main/eu", &format!("{}/{region}", cluster.description.name))
            .replace("2026-03-02T09:00:00Z", &self.restore_time);
        let path = format!("{}:{}", binary_path().parent().unwrap().display(), std::env::var("PATH").unwrap());
        let session = [
            ("API", user.base_url().to_owned()),
            ("CA", cluster.path("ca.pem")),
            ("TOKEN", user.token.clone().unwrap()),
        ];
        let mut shell = Command::new("sh");
        shell
            .args(["-c", &line])
            .current_dir(cluster.path(&node.map_or(String::new(), |node| format!("nodes/{node}"))));
        shell.env("PATH", path).envs(session.map(|(name, value)| (format!("HOLDFAST_{name}"), value))).output().unwrap()
    }

    #[track_caller]
    fn run_on(&self, nodes: &[&str], line: &str) -> String {
        nodes
            .iter()
            .map(|node| expect_success(&self.shell(&self.fixture.admin, (Some(node), &node[..2]), line)))
            .collect()
    }

    async fn start_nodes(&mut self, nodes: &[&str], line: &str) {
        let flags: Vec<&str> =
            line.strip_prefix("holdfast start --config node.toml").unwrap().split_whitespace().collect();
        nodes.iter().for_each(|node| self.fixture.cluster.spawn(node, &flags));
        for node in nodes {
            self.fixture.cluster.wait_ready(node).await;
        }
    }

    async fn lose_disks(&mut self, nodes: &[&str]) {
        nodes.iter().for_each(|node| wipe_node(&mut self.fixture.cluster, node));
        let mut runbook = Runbook::from_manual("README.md", "A disk was lost");
        self.run_on(nodes, &runbook.next_command());
        self.run_on(nodes, &runbook.next_command());
        self.start_nodes(nodes, &runbook.next_command()).await;
    }

    async fn assert_intact(&self) {
        for (node, name) in EU.into_iter().flat_map(|node| [(node, "moved"), (node, "later")]) {
            self.fixture.wait_for_sample(node, name).await;
        }
        assert!(expect_success(&self.fixture.run("cluster compare --files --within 60")).contains("Equal"));
        wait_until("nothing is stuck", async || self.fixture.run("cluster status").status.success().then_some(()))
            .await;
        self.fixture.cluster.assert_no_panic();
    }
}

#[tokio::test]
async fn runbooks_recover_lost_disk_and_lost_region() {
    let mut grown = GrownCluster::start().await;
    grown.lose_disks(&["eu-2"]).await;
    grown.assert_intact().await;

    EU.iter().for_each(|node| wipe_node(&mut grown.fixture.cluster, node));
    let mut runbook = Runbook::from_manual("backups.md", "One region");
    grown.run_on(&EU, &runbook.next_command());
    grown.run_on(&EU, &runbook.next_command());
    grown.run_on(&["eu-1"], &runbook.next_command());
    grown.start_nodes(&EU, &runbook.next_command()).await;
    grown.run_on(&["eu-1"], &runbook.next_command());
    grown.assert_intact().await;
}

#[tokio::test]
async fn requests_to_tenant_with_lost_data_fail_until_it_is_restored() {
    let mut grown = GrownCluster::start().await;
    grown.fixture.owner.post("/v1/tenants/acme/buckets", json!({"name": "unsaved"})).await.assert_status(201);
    grown.lose_disks(&EU).await;
    grown.back_up();
    let fixture = &grown.fixture;
    let app = grown.fixture.app_client("eu-3");
    for path in [record_path("acme", "moved"), format!("{BUCKET}/recordings")] {
        assert!(app.get(&path).await.assert_status(503).json()["type"].as_str().unwrap().ends_with("data-missing"));
    }
    app.put(&record_path("acme", "new"), json!({"fields": {"name": "x"}})).await.assert_status(503);
    for command in ["cluster status", "cluster compare --within 1"] {
        expect_failure(&fixture.run(command), "holdfast restore tenant acme");
    }
    expect_failure(&fixture.run("tenants move acme --regions us --yes"), "lacks the data");

    let line = Runbook::from_manual("backups.md", "Restore a tenant").next_command();
    for _ in 0..2 {
        expect_failure(&grown.shell(&fixture.owner, (None, "eu"), &line), "that backup does not have all of unsaved");
    }
    grown.run_on(&["eu-1"], &Runbook::from_manual("backups.md", "Missing data").next_command());
    grown.assert_intact().await;
    assert_eq!(fixture.owner.get("/v1/tenants/acme/tables").await.json()["tables"].as_array().unwrap().len(), 1);
    assert!(expect_success(&fixture.run("audit list --action tenant.recover")).contains("tenants/acme/missing"));
}

#[tokio::test]
async fn runbook_restores_whole_cluster() {
    let mut grown = GrownCluster::start().await;
    grown.fixture.write_sample("eu-3", "undone").await;
    grown.back_up();
    let nodes = ["eu-1", "eu-2", "eu-3", "us-1"];
    let mut runbook = Runbook::from_manual("backups.md", "Restore a cluster");
    nodes.iter().for_each(|node| wipe_node(&mut grown.fixture.cluster, node));
    let cluster = &grown.fixture.cluster;
    fs::copy(cluster.path("offline.pem"), cluster.path("ca.pem")).unwrap();
    for _ in 0..2 {
        expect_success(&grown.shell(&grown.fixture.admin, (None, "eu"), &runbook.next_command()));
    }
    for (node, file) in nodes.into_iter().flat_map(|node| [(node, "ca.pem"), (node, "cluster.toml")]) {
        fs::copy(cluster.path(file), cluster.path(&format!("nodes/{node}/{file}"))).unwrap();
    }
    let [generate, hand_over, restore] = [(); 3].map(|()| runbook.next_command());
    for node in ["eu-1", "us-1"] {
        grown.run_on(&[node], &generate);
        grown.run_on(&[node], &hand_over.replace("age1…", "$(age-keygen -y once.key)"));
        grown.run_on(&[node], &restore);
    }
    // Region us starts first, because its backup is the newest.
    grown.start_nodes(&["us-1"], &runbook.next_command()).await;
    grown.start_nodes(&EU, &runbook.next_command()).await;
    let credentials = &grown.fixture.cluster.first_admin;
    let mut codes = people::TotpCodes::new(&grown.fixture.cluster.first_admin.totp);
    codes.next().await;
    grown.fixture.admin = people::login(
        &grown.fixture.cluster.client("eu-1"),
        &credentials.login,
        &credentials.password,
        Some(codes.next().await),
    )
    .await;
    assert!(grown.run_on(&["eu-1"], &runbook.next_command()).contains("Equal"));
    assert!(grown.run_on(&["eu-1"], &runbook.next_command()).contains("sound"));
    grown.assert_intact().await;
    grown.fixture.app_client("eu-1").get(&record_path("acme", "undone")).await.assert_status(404);
}
