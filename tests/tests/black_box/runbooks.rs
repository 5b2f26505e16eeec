//! The runbooks, by the manual's own commands, on a cluster that has grown and has moved its tenant.

use crate::backups::{back_up, backed_up, done, fails, now};
use crate::bed::{program, until};
use crate::client::Client;
use crate::people::{self, record};
use crate::restores::destroy;
use crate::site::{BUCKET, Site, edit};
use serde_json::json;
use std::collections::{BTreeMap, VecDeque};
use std::fs;
use std::process::Command;

const EU: [&str; 3] = ["eu-1", "eu-2", "eu-3"];

/// The commands of a section of the manual. A test must take all of them, in their order.
struct Runbook(VecDeque<String>);

impl Runbook {
    fn of(page: &str, heading: &str) -> Self {
        let text = fs::read_to_string(format!("../docs/operate/{page}")).unwrap();
        let section =
            text.split_once(&format!("# {heading}\n")).unwrap().1.split("\n#").next().unwrap().replace("\\\n", "");
        let lines = section.split("```sh\n").skip(1).flat_map(|block| block.split("```").next().unwrap().lines());
        let by_hand = lines.filter(|line| !line.starts_with("sudo") && !line.starts_with("systemctl"));
        Self(by_hand.map(|line| line.split(" #").next().unwrap().to_owned()).collect())
    }

    fn next(&mut self) -> String {
        self.0.pop_front().unwrap()
    }
}

impl Drop for Runbook {
    fn drop(&mut self) {
        assert!(std::thread::panicking() || self.0.is_empty(), "not run: {:?}", self.0);
    }
}

/// A cluster whose region eu has grown to three nodes, with the signing keys of its backups and a time to restore.
struct Grown {
    site: Site,
    signers: BTreeMap<&'static str, String>,
    at: String,
}

impl Grown {
    /// Region eu grows to three nodes, and gets the tenant from us.
    async fn start() -> Self {
        let bed = backed_up("eu,us", "1").await;
        fs::copy(bed.path("ca.pem"), bed.path("offline.pem")).unwrap();
        for (node, file) in ["eu-1", "us-1"].into_iter().flat_map(|node| [(node, "ca.pem"), (node, "cluster.toml")]) {
            fs::copy(bed.path(file), bed.path(&format!("nodes/{node}/{file}"))).unwrap();
            edit(&bed.config(node), &format!("../../{file}"), file);
        }
        let mut site = Site::on(bed, &["us"]).await;
        site.write("us-1", "moved").await;
        for name in ["eu-2", "eu-3"] {
            site.join(name, "");
            site.bed.restart(name).await;
            site.finish();
        }
        done(&site.run("tenants move acme --regions eu --yes"));
        site.write("eu-2", "later").await;
        let mut grown = Self { site, signers: BTreeMap::new(), at: now().await };
        grown.back_up();
        grown
    }

    fn back_up(&mut self) {
        for (region, node) in [("eu", "eu-1"), ("us", "us-1")] {
            self.site.ask_at(node);
            back_up(&self.site.bed, &self.site.admin);
            let status: serde_json::Value =
                serde_json::from_slice(&self.site.run("backups status --json").stdout).unwrap();
            self.signers.insert(region, status["signer"].as_str().unwrap().to_owned());
        }
    }

    /// Runs a line in a node's folder or else in the cluster's, with the places and keys of a region.
    fn shell(&self, user: &Client, (node, region): (Option<&str>, &str), line: &str) -> std::process::Output {
        let bed = &self.site.bed;
        let line = line
            .replace("KEY", &self.signers[region])
            .replace("/mnt/backups", &bed.path("backups"))
            .replace("backup.key", &bed.path("backup.key"))
            .replace("main/eu", &format!("{}/{region}", bed.cluster.name))
            .replace("2026-03-02T09:00:00Z", &self.at);
        let path = format!("{}:{}", program().parent().unwrap().display(), std::env::var("PATH").unwrap());
        let session =
            [("API", user.base().to_owned()), ("CA", bed.path("ca.pem")), ("TOKEN", user.token.clone().unwrap())];
        let mut shell = Command::new("sh");
        shell.args(["-c", &line]).current_dir(bed.path(&node.map_or(String::new(), |node| format!("nodes/{node}"))));
        shell.env("PATH", path).envs(session.map(|(name, value)| (format!("HOLDFAST_{name}"), value))).output().unwrap()
    }

    #[track_caller]
    fn on(&self, nodes: &[&str], line: &str) -> String {
        nodes.iter().map(|node| done(&self.shell(&self.site.admin, (Some(node), &node[..2]), line))).collect()
    }

    async fn start_nodes(&mut self, nodes: &[&str], line: &str) {
        let flags: Vec<&str> =
            line.strip_prefix("holdfast start --config node.toml").unwrap().split_whitespace().collect();
        nodes.iter().for_each(|node| self.site.bed.spawn(node, &flags));
        for node in nodes {
            self.site.bed.ready(node).await;
        }
    }

    async fn lose_disks(&mut self, nodes: &[&str]) {
        nodes.iter().for_each(|node| destroy(&mut self.site.bed, node));
        let mut runbook = Runbook::of("README.md", "A disk was lost");
        self.on(nodes, &runbook.next());
        self.on(nodes, &runbook.next());
        self.start_nodes(nodes, &runbook.next()).await;
    }

    async fn is_whole(&self) {
        for (node, name) in EU.into_iter().flat_map(|node| [(node, "moved"), (node, "later")]) {
            self.site.has(node, name).await;
        }
        assert!(done(&self.site.run("cluster compare --files --within 60")).contains("Equal"));
        until("nothing is stuck", async || self.site.run("cluster status").status.success().then_some(())).await;
        self.site.bed.assert_no_panic();
    }
}

#[tokio::test]
async fn a_lost_disk_and_a_lost_region_come_back() {
    let mut grown = Grown::start().await;
    grown.lose_disks(&["eu-2"]).await;
    grown.is_whole().await;

    EU.iter().for_each(|node| destroy(&mut grown.site.bed, node));
    let mut runbook = Runbook::of("backups.md", "One region");
    grown.on(&EU, &runbook.next());
    grown.on(&EU, &runbook.next());
    grown.on(&["eu-1"], &runbook.next());
    grown.start_nodes(&EU, &runbook.next()).await;
    grown.on(&["eu-1"], &runbook.next());
    grown.is_whole().await;
}

#[tokio::test]
async fn a_tenant_whose_region_came_back_empty_is_refused_until_it_is_restored() {
    let mut grown = Grown::start().await;
    grown.site.owner.post("/v1/tenants/acme/buckets", json!({"name": "unsaved"})).await.is(201);
    grown.lose_disks(&EU).await;
    grown.back_up();
    let site = &grown.site;
    let app = grown.site.app("eu-3");
    for path in [record("acme", "moved"), format!("{BUCKET}/recordings")] {
        assert!(app.get(&path).await.is(503).json()["type"].as_str().unwrap().ends_with("data-missing"));
    }
    app.put(&record("acme", "new"), json!({"fields": {"name": "x"}})).await.is(503);
    for command in ["cluster status", "cluster compare --within 1"] {
        fails(&site.run(command), "holdfast restore tenant acme");
    }
    fails(&site.run("tenants move acme --regions us --yes"), "lacks the data");

    let line = Runbook::of("backups.md", "Restore a tenant").next();
    for _ in 0..2 {
        fails(&grown.shell(&site.owner, (None, "eu"), &line), "that backup does not have all of unsaved");
    }
    grown.on(&["eu-1"], &Runbook::of("backups.md", "Missing data").next());
    grown.is_whole().await;
    assert_eq!(site.owner.get("/v1/tenants/acme/tables").await.json()["tables"].as_array().unwrap().len(), 1);
    assert!(done(&site.run("audit list --action tenant.recover")).contains("tenants/acme/missing"));
}

#[tokio::test]
async fn the_whole_cluster_is_restored() {
    let mut grown = Grown::start().await;
    grown.site.write("eu-3", "undone").await;
    grown.back_up();
    let all = ["eu-1", "eu-2", "eu-3", "us-1"];
    let mut runbook = Runbook::of("backups.md", "Restore a cluster");
    all.iter().for_each(|node| destroy(&mut grown.site.bed, node));
    let bed = &grown.site.bed;
    fs::copy(bed.path("offline.pem"), bed.path("ca.pem")).unwrap();
    for _ in 0..2 {
        done(&grown.shell(&grown.site.admin, (None, "eu"), &runbook.next()));
    }
    for (node, file) in all.into_iter().flat_map(|node| [(node, "ca.pem"), (node, "cluster.toml")]) {
        fs::copy(bed.path(file), bed.path(&format!("nodes/{node}/{file}"))).unwrap();
    }
    let [generate, hand_over, restore] = [(); 3].map(|()| runbook.next());
    for node in ["eu-1", "us-1"] {
        grown.on(&[node], &generate);
        grown.on(&[node], &hand_over.replace("age1…", "$(age-keygen -y once.key)"));
        grown.on(&[node], &restore);
    }
    // Its backup was the last one.
    grown.start_nodes(&["us-1"], &runbook.next()).await;
    grown.start_nodes(&EU, &runbook.next()).await;
    let first = &grown.site.bed.first;
    let mut codes = people::Codes::new(&grown.site.bed.first.totp);
    codes.next().await;
    grown.site.admin =
        people::login(&grown.site.bed.client("eu-1"), &first.login, &first.password, Some(codes.next().await)).await;
    assert!(grown.on(&["eu-1"], &runbook.next()).contains("Equal"));
    assert!(grown.on(&["eu-1"], &runbook.next()).contains("sound"));
    grown.is_whole().await;
    grown.site.app("eu-1").get(&record("acme", "undone")).await.is(404);
}
