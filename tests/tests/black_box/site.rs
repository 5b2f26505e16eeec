//! A fixture for tests that change or restore a cluster with data.

use crate::backups::{done, files, run};
use crate::bed::{Bed, holdfast, said, until};
use crate::client::Client;
use crate::people::{self, person, record};
use crate::restores::destroy;
use model::cluster::Cluster;
use serde_json::json;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

pub const BUCKET: &str = "/v1/tenants/acme/buckets/calls";

/// A cluster with the tenant acme, which has the table `contacts` and the bucket `calls`.
pub struct Site {
    pub bed: Bed,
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

impl Site {
    pub async fn on(bed: Bed, regions: &[&str]) -> Self {
        let admin = people::first(&bed, &bed.client("eu-1")).await;
        admin
            .post("/v1/tenants", json!({"name": "acme", "allowed_regions": regions, "continuity_class": 3}))
            .await
            .is(201);
        let owner = person(&admin, "tina", "acme", json!([{"role": "tenant-admin"}, {"role": "agent"}])).await;
        let table = json!({"name": "contacts", "fields": [{"name": "name", "kind": "text"}]});
        owner.post("/v1/tenants/acme/tables", table).await.is(201);
        owner.post("/v1/tenants/acme/buckets", json!({"name": "calls"})).await.is(201);
        let grant = json!({"role": "agent", "tables": {"contacts": null, "calls": null}});
        let created = owner.post("/v1/programs", json!({"name": "app", "tenant": "acme", "grants": [grant]})).await;
        Self { bed, admin, owner, secret: created.is(201).json()["secret"].as_str().unwrap().to_owned() }
    }

    /// Returns a client of a node with the service account's secret.
    pub fn app(&self, node: &str) -> Client {
        self.bed.client(node).with(&self.secret)
    }

    /// Runs a command as the platform's administrator.
    pub fn run(&self, line: &str) -> Output {
        run(&self.bed, &self.admin, &line.split(' ').collect::<Vec<_>>())
    }

    /// Writes a record and a recording of this name.
    pub async fn write(&self, node: &str, name: &str) {
        let app = self.app(node);
        until("the account is known", async || (app.get("/v1/me").await.status == 200).then_some(())).await;
        app.put(&record("acme", name), json!({"fields": {"name": name}})).await.is(201);
        app.post(&format!("{BUCKET}/recordings"), json!({"name": name, "content": "UklG".repeat(50_000)}))
            .await
            .is(201);
    }

    /// Waits until a node serves the record and the recording of this name.
    pub async fn has(&self, node: &str, name: &str) {
        for path in [record("acme", name), format!("{BUCKET}/recording/content?name={name}")] {
            until(&format!("{node} has {path}"), async || {
                (self.app(node).get(&path).await.status == 200).then_some(())
            })
            .await;
        }
    }

    pub fn recordings(&self, node: &str) -> Vec<PathBuf> {
        let mut all = files(Path::new(&self.bed.path(&format!("nodes/{node}/data/recordings"))));
        all.retain(|path| !path.parent().unwrap().ends_with("incoming") && !is_archived(path));
        all
    }

    /// Waits until the running change of the topology is blocked, for a reason that contains `text`.
    pub async fn waits_for(&self, text: &str) {
        let mut last = String::new();
        until(text, async || {
            let waiting = self.admin.get("/v1/topology").await.json()["waiting"].to_string();
            if std::mem::replace(&mut last, waiting.clone()) != waiting {
                eprintln!("waiting: {waiting}");
            }
            waiting.contains(text).then_some(())
        })
        .await;
    }

    pub fn finish(&self) {
        let ended = self.run("cluster wait --timeout 60");
        assert!(ended.status.success(), "{}", said(&ended));
        self.bed.assert_no_panic();
    }

    pub fn join(&mut self, name: &str, options: &str) {
        let invited = self.run(&format!("cluster add-node {name} --region eu --json{options}"));
        done(&invited);
        let invitation: serde_json::Value = serde_json::from_slice(&invited.stdout).unwrap();
        let token = invitation["token"].as_str().unwrap();
        let folder = self.bed.path(&format!("nodes/{name}"));
        done(&holdfast(&["join", token, "--folder", &folder, "--like", &self.bed.config("eu-1")]));
        self.bed.cluster = Cluster::parse(&fs::read_to_string(format!("{folder}/cluster.toml")).unwrap()).unwrap();
        fs::write(self.bed.path("ca.pem"), done(&self.run("cluster authorities"))).unwrap();
    }

    /// Destroys the nodes, and leaves the backups as they were at the first call. A restored cluster takes backups by
    /// itself, and the region with the latest one would have to start first after the next restore.
    pub fn lose(&mut self, nodes: &[&str]) {
        nodes.iter().for_each(|node| destroy(&mut self.bed, node));
        let backups = self.bed.path("backups");
        let first = self.bed.path("first-backups");
        if Path::new(&first).exists() { fs::remove_dir_all(&backups) } else { fs::rename(&backups, &first) }.unwrap();
        done(&Command::new("cp").args(["-a", &first, &backups]).output().unwrap());
    }

    /// Sends the administrator's later requests to this node.
    pub fn ask_at(&mut self, node: &str) {
        self.admin = self.bed.client(node).with(self.admin.token.as_ref().unwrap());
    }
}

pub fn edit(path: &str, from: &str, to: &str) {
    let text = fs::read_to_string(path).unwrap();
    assert!(text.contains(from), "{path} lacks {from}:\n{text}");
    fs::write(path, text.replacen(from, to, 1)).unwrap();
}
