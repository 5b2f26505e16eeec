//! A fixture for tests that change or restore a cluster with data.

use crate::backups::{expect_success, list_files, run_as};
use crate::client::Client;
use crate::harness::{TestCluster, holdfast, output_text, wait_until};
use crate::people::{self, create_user, record_path};
use crate::restores::wipe_node;
use model::cluster::Cluster;
use serde_json::json;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

pub const BUCKET: &str = "/v1/tenants/acme/buckets/calls";

/// A cluster with the tenant acme, which has the table `contacts` and the bucket `calls`.
pub struct Fixture {
    pub cluster: TestCluster,
    pub admin: Client,
    /// The administrator of acme, who may restore it.
    pub owner: Client,
    /// The secret of a service account of acme.
    pub secret: String,
}

/// Returns whether a blob file or a stored object belongs to the archive of events.
pub fn is_archived(path: impl AsRef<Path>) -> bool {
    path.as_ref().to_string_lossy().contains(&format!("-{}", model::bucket::ARCHIVE.get()))
}

impl Fixture {
    pub async fn new(cluster: TestCluster, regions: &[&str]) -> Self {
        let admin = people::login_first_admin(&cluster, &cluster.client("eu-1")).await;
        admin
            .post("/v1/tenants", json!({"name": "acme", "allowed_regions": regions, "continuity_class": 3}))
            .await
            .assert_status(201);
        let owner = create_user(&admin, "tina", "acme", json!([{"role": "tenant-admin"}, {"role": "agent"}])).await;
        let table = json!({"name": "contacts", "fields": [{"name": "name", "kind": "text"}]});
        owner.post("/v1/tenants/acme/tables", table).await.assert_status(201);
        owner.post("/v1/tenants/acme/buckets", json!({"name": "calls"})).await.assert_status(201);
        let grant = json!({"role": "agent", "tables": {"contacts": null, "calls": null}});
        let created = owner.post("/v1/programs", json!({"name": "app", "tenant": "acme", "grants": [grant]})).await;
        Self { cluster, admin, owner, secret: created.assert_status(201).json()["secret"].as_str().unwrap().to_owned() }
    }

    /// Returns a client of a node with the service account's secret.
    pub fn app_client(&self, node: &str) -> Client {
        self.cluster.client(node).with_token(&self.secret)
    }

    /// Runs a command as the platform's administrator.
    pub fn run(&self, line: &str) -> Output {
        run_as(&self.cluster, &self.admin, &line.split(' ').collect::<Vec<_>>())
    }

    /// Writes a record and a recording of this name.
    pub async fn write_sample(&self, node: &str, name: &str) {
        let app = self.app_client(node);
        wait_until("the account is known", async || (app.get("/v1/me").await.status == 200).then_some(())).await;
        app.put(&record_path("acme", name), json!({"fields": {"name": name}})).await.assert_status(201);
        app.post(&format!("{BUCKET}/recordings"), json!({"name": name, "content": "UklG".repeat(50_000)}))
            .await
            .assert_status(201);
    }

    /// Waits until a node serves the record and the recording of this name.
    pub async fn wait_for_sample(&self, node: &str, name: &str) {
        for path in [record_path("acme", name), format!("{BUCKET}/recording/content?name={name}")] {
            wait_until(&format!("{node} has {path}"), async || {
                (self.app_client(node).get(&path).await.status == 200).then_some(())
            })
            .await;
        }
    }

    pub fn recording_files(&self, node: &str) -> Vec<PathBuf> {
        let mut paths = list_files(Path::new(&self.cluster.path(&format!("nodes/{node}/data/recordings"))));
        paths.retain(|path| !path.parent().unwrap().ends_with("incoming") && !is_archived(path));
        paths
    }

    /// Waits until the running change of the topology is blocked, for a reason that contains `text`.
    pub async fn wait_until_blocked_on(&self, text: &str) {
        let mut last = String::new();
        wait_until(text, async || {
            let waiting = self.admin.get("/v1/topology").await.json()["waiting"].to_string();
            if std::mem::replace(&mut last, waiting.clone()) != waiting {
                eprintln!("waiting: {waiting}");
            }
            waiting.contains(text).then_some(())
        })
        .await;
    }

    pub fn wait_for_topology_change(&self) {
        let output = self.run("cluster wait --timeout 60");
        assert!(output.status.success(), "{}", output_text(&output));
        self.cluster.assert_no_panic();
    }

    pub fn join_node(&mut self, name: &str, options: &str) {
        let invited = self.run(&format!("cluster add-node {name} --region eu --json{options}"));
        expect_success(&invited);
        let invitation: serde_json::Value = serde_json::from_slice(&invited.stdout).unwrap();
        let token = invitation["token"].as_str().unwrap();
        let folder = self.cluster.path(&format!("nodes/{name}"));
        expect_success(&holdfast(&["join", token, "--folder", &folder, "--like", &self.cluster.config_path("eu-1")]));
        self.cluster.description =
            Cluster::parse(&fs::read_to_string(format!("{folder}/cluster.toml")).unwrap()).unwrap();
        fs::write(self.cluster.path("ca.pem"), expect_success(&self.run("cluster authorities"))).unwrap();
    }

    /// Destroys the nodes, and leaves the backups as they were at the first call. A restored cluster takes backups by
    /// itself, and the region with the latest one would have to start first after the next restore.
    pub fn wipe_nodes(&mut self, nodes: &[&str]) {
        nodes.iter().for_each(|node| wipe_node(&mut self.cluster, node));
        let backups = self.cluster.path("backups");
        let saved = self.cluster.path("first-backups");
        if Path::new(&saved).exists() { fs::remove_dir_all(&backups) } else { fs::rename(&backups, &saved) }.unwrap();
        expect_success(&Command::new("cp").args(["-a", &saved, &backups]).output().unwrap());
    }

    /// Sends the administrator's later requests to this node.
    pub fn use_admin_node(&mut self, node: &str) {
        self.admin = self.cluster.client(node).with_token(self.admin.token.as_ref().unwrap());
    }
}

pub fn replace_in_file(path: &str, from: &str, to: &str) {
    let text = fs::read_to_string(path).unwrap();
    assert!(text.contains(from), "{path} lacks {from}:\n{text}");
    fs::write(path, text.replacen(from, to, 1)).unwrap();
}
