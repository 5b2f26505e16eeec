//! Changes of the topology delete nothing that has no other copy, unless the operator accepts its loss by name.

use crate::backups::{back_up, backed_up, date, done, fails, files, now, run};
use crate::bed::{Bed, RESERVE, holdfast, said, until};
use crate::client::Client;
use crate::growth::operator::free_addresses;
use crate::people::{self, person, record};
use crate::restores::{destroy, restore, start};
use model::cluster::Cluster;
use serde_json::json;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::sync::{Arc, Mutex};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};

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

    pub fn app(&self, node: &str) -> Client {
        self.bed.client(node).with(&self.secret)
    }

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
        all.retain(|path| !path.parent().unwrap().ends_with("incoming"));
        all
    }

    /// Waits until the running change waits for something.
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
        let (token, folder) = (invitation["token"].as_str().unwrap(), self.bed.path(&format!("nodes/{name}")));
        done(&holdfast(&["join", token, "--folder", &folder, "--like", &self.bed.config("eu-1")]));
        self.bed.cluster = Cluster::parse(&fs::read_to_string(format!("{folder}/cluster.toml")).unwrap()).unwrap();
        fs::write(self.bed.path("ca.pem"), done(&self.run("cluster authorities"))).unwrap();
    }

    /// Destroys the nodes, and leaves the backups as they were at the first call. A restored cluster takes backups by
    /// itself, and the region with the latest one would have to start first after the next restore.
    fn lose(&mut self, nodes: &[&str]) {
        nodes.iter().for_each(|node| destroy(&mut self.bed, node));
        let (backups, first) = (self.bed.path("backups"), self.bed.path("first-backups"));
        if Path::new(&first).exists() { fs::remove_dir_all(&backups) } else { fs::rename(&backups, &first) }.unwrap();
        done(&Command::new("cp").args(["-a", &first, &backups]).output().unwrap());
    }

    pub fn ask_at(&mut self, node: &str) {
        self.admin = self.bed.client(node).with(self.admin.token.as_ref().unwrap());
    }
}

pub fn edit(path: &str, from: &str, to: &str) {
    let text = fs::read_to_string(path).unwrap();
    assert!(text.contains(from), "{path} lacks {from}:\n{text}");
    fs::write(path, text.replacen(from, to, 1)).unwrap();
}

#[tokio::test]
async fn a_move_keeps_files_that_it_cannot_copy_until_their_loss_is_accepted() {
    let mut site = Site::on(Bed::start("eu,us", "1").await, &["eu"]).await;
    site.write("eu-1", "damaged").await;
    let file = site.recordings("eu-1").remove(0);
    site.write("eu-1", "whole").await;

    site.bed.kill("eu-1");
    let (folder, away) = (site.bed.path("nodes/eu-1/data/recordings"), site.bed.path("unmounted"));
    fs::rename(&folder, &away).and_then(|()| fs::create_dir(&folder)).unwrap();
    fails(&holdfast(&["check-config", "--config", &site.bed.config("eu-1")]), "Is its disk mounted?");
    site.bed.spawn("eu-1", &[]);
    assert!(!until("the start is refused", async || site.bed.ended("eu-1")).await.success());
    fs::rename(&away, &folder).unwrap();
    let mut bytes = fs::read(&file).unwrap();
    bytes[140_000] ^= 1;
    fs::write(&file, bytes).unwrap();
    site.bed.restart("eu-1").await;

    let command = "tenants move acme --regions us --yes --no-wait";
    until("the move begins", async || site.run(command).status.success().then_some(())).await;
    site.waits_for(file.file_name().unwrap().to_str().unwrap()).await;
    assert_eq!(site.recordings("eu-1").len(), 2);
    fails(&site.run(command), "is running");
    assert!(done(&site.run(&format!("{command} --accept-loss"))).contains("NO OTHER COPY of 1 file"));
    site.finish();
    assert!(done(&site.run("cluster nodes")).contains("accepting the loss of 1 file of recordings of tenant acme"));
    site.has("us-1", "whole").await;
    fails(&site.run("cluster compare --within 1"), "recordings of tenant acme");
    done(&site.run("tenants accept-loss acme --yes"));
    done(&site.run("cluster compare --files"));
}

#[tokio::test]
async fn a_staying_region_replaces_its_damaged_file_before_the_last_good_one_is_erased() {
    let site = Site::on(Bed::start("eu,us", "1").await, &["eu", "us"]).await;
    site.write("eu-1", "call").await;
    let file = until("us has the file", async || site.recordings("us-1").pop()).await;
    let mut bytes = fs::read(&file).unwrap();
    bytes[140_000] ^= 1;
    fs::write(&file, bytes).unwrap();
    done(&site.run("tenants move acme --regions us --yes"));
    site.has("us-1", "call").await;
}

#[tokio::test]
async fn a_moment_between_moves_to_added_groups_is_restored() {
    let mut site = Site::on(backed_up("eu", "1").await, &["eu"]).await;
    site.write("eu-1", "before").await;
    back_up(&site.bed, &site.admin);
    done(&site.run("cluster add-groups --total 4 --yes"));
    done(&site.run("cluster move-partition acme --group 2 --yes"));
    site.write("eu-1", "between").await;
    let at = now().await;
    done(&site.run("cluster move-partition acme --group 3 --yes"));
    site.write("eu-1", "after").await;
    back_up(&site.bed, &site.admin);

    destroy(&mut site.bed, "eu-1");
    let said = done(&restore(&site.bed, "eu-1", &["--at", &at]));
    assert!(!said.contains("gap"), "{said}");
    site.bed.restart("eu-1").await;
    site.has("eu-1", "before").await;
    site.has("eu-1", "between").await;
    site.app("eu-1").get(&record("acme", "after")).await.is(404);
    site.write("eu-1", "anew").await;
}

/// Returns the time up to which a restore can have changes: later than `at` only if a full backup was being taken.
fn latest_change(backups: &str, at: &str) -> String {
    let manifests = files(Path::new(backups)).into_iter().filter(|path| path.extension() == Some("manifest".as_ref()));
    let taken = manifests.filter_map(|path| {
        let text = fs::read_to_string(path).unwrap();
        let manifest: serde_json::Value = serde_json::from_str(text.lines().next().unwrap()).unwrap();
        let time =
            |member: &str| manifest[member].as_u64().map(|ms| date(&format!("@{}.{:03}", ms / 1_000, ms % 1_000)));
        // The first backups can precede the cluster's feature version.
        if manifest["keep_days"].is_u64() {
            assert_eq!(time("taken_ms").is_some(), manifest["full"] == manifest["number"], "{manifest}");
        }
        time("taken_ms").filter(|_| time("moment_ms").as_deref() <= Some(at))
    });
    taken.fold(at.to_owned(), Ord::max)
}

#[tokio::test]
async fn a_moment_of_a_move_is_restored_with_the_writes_of_a_region_that_stays() {
    const NODES: [&str; 3] = ["eu-1", "us-1", "ap-1"];
    let mut site = Site::on(backed_up("eu,us,ap", "1").await, &["eu", "us"]).await;
    site.write("eu-1", "old").await;
    site.has("us-1", "old").await;
    let back_up_all = |site: &Site| {
        for node in NODES {
            back_up(&site.bed, &site.bed.client(node).with(site.admin.token.as_ref().unwrap()));
        }
    };
    back_up_all(&site);
    done(&site.run("tenants move acme --regions eu,ap --yes --no-wait"));
    let mut written = Vec::new();
    until("the move has ended", async || {
        let path = record("acme", &written.len().to_string());
        if site.app("eu-1").put(&path, json!({"fields": {"name": "late"}})).await.status == 201 {
            written.push((path, now().await));
        }
        (site.app("us-1").get(&record("acme", "old")).await.status == 403).then_some(())
    })
    .await;
    site.finish();
    back_up_all(&site);
    for last in [written.len() - 1, written.len() / 2] {
        site.lose(&NODES);
        for node in NODES {
            done(&restore(&site.bed, node, &["--at", &written[last].1]));
        }
        start(&mut site.bed, &NODES).await;
        site.has("eu-1", "old").await;
        let latest = latest_change(&site.bed.path("first-backups"), &written[last].1);
        for (index, (path, _)) in written.iter().enumerate() {
            if index <= last || written[index - 1].1 >= latest {
                site.app("eu-1").get(path).await.is(if index <= last { 200 } else { 404 });
            }
        }
    }
}

/// Returns the records that eu has taken, each with the time before its write. All those times precede the barrier.
async fn write_until_handed_over(site: &Site) -> Vec<(String, String)> {
    let mut written = Vec::new();
    until("us has the tenant", async || {
        let (path, at) = (record("acme", &written.len().to_string()), now().await);
        let status = site.app("eu-1").put(&path, json!({"fields": {"name": "late"}})).await.status;
        written.extend((status == 201).then_some((path, at)));
        (status == 403).then_some(())
    })
    .await;
    written
}

#[tokio::test]
async fn a_region_that_takes_a_tenant_over_does_not_send_its_clients_back() {
    let site = Site::on(backed_up("eu,us", "1").await, &["eu"]).await;
    site.write("eu-1", "old").await;
    let begun = site.run("tenants move acme --regions us --yes --no-wait --json");
    done(&begun);
    let begun: serde_json::Value = serde_json::from_slice(&begun.stdout).unwrap();
    // A change's id is its first epoch. The next one begins the copy.
    let barrier = begun["running"]["id"].as_u64().unwrap() + 2;
    let (app, mut epoch) = (site.app("us-1"), 0);
    let served = async {
        loop {
            let response = app.get(&record("acme", "old")).await;
            if response.status == 200 {
                break;
            }
            assert!(epoch < barrier || response.status == 503, "{} at epoch {epoch}", response.status);
            epoch = response.header("holdfast-topology").parse().unwrap();
        }
    };
    tokio::time::timeout(std::time::Duration::from_mins(1), served).await.expect("us serves the tenant");
}

#[tokio::test]
async fn the_moments_on_both_sides_of_a_hand_over_are_restored() {
    let mut site = Site::on(backed_up("eu,us", "1").await, &["eu"]).await;
    site.write("eu-1", "old").await;
    back_up(&site.bed, &site.admin);
    done(&site.run("tenants move acme --regions us --yes --no-wait"));
    let written = write_until_handed_over(&site).await;
    let after = now().await;
    site.finish();
    let ((_, before), earlier) = written.split_last().unwrap();
    for (at, owner, expected) in [(&after, "us-1", &written[..]), (before, "eu-1", earlier)] {
        site.lose(&["eu-1", "us-1"]);
        for node in ["eu-1", "us-1"] {
            let said = done(&restore(&site.bed, node, &["--at", at]));
            assert!(!said.contains("gap") && !said.contains("lacks"), "{node}: {said}");
        }
        start(&mut site.bed, &["eu-1", "us-1"]).await;
        site.has(owner, "old").await;
        for (path, _) in expected {
            site.app(owner).get(path).await.is(200);
        }
    }
}

#[tokio::test]
async fn a_hand_over_is_backed_up_although_the_node_that_makes_backups_dies() {
    let mut site = Site::on(backed_up("eu,us", "3").await, &["eu"]).await;
    site.write("eu-1", "old").await;
    back_up(&site.bed, &site.admin);
    let maker = |bed: &Bed| {
        let started = |node| {
            let log = fs::read_to_string(bed.log(node)).unwrap();
            // A line begins with its time.
            log.lines().rfind(|line| line.contains(r#"starts a leased task","task":"backup"#)).map(str::to_owned)
        };
        ["eu-1", "eu-2", "eu-3"].into_iter().max_by_key(|node| started(*node)).unwrap()
    };
    done(&site.run("tenants move acme --regions us --yes --no-wait"));
    let written = write_until_handed_over(&site).await;
    let first = maker(&site.bed);
    site.bed.kill(first);
    until("another node takes over", async || (maker(&site.bed) != first).then_some(())).await;
    site.bed.restart(first).await;
    site.finish();
    let ((_, before), earlier) = written.split_last().unwrap();
    let nodes = ["eu-1", "eu-2", "eu-3", "us-1", "us-2", "us-3"];
    site.lose(&nodes);
    for node in ["eu-1", "us-1"] {
        let said = done(&restore(&site.bed, node, &["--at", before]));
        assert!(!said.contains("gap") && !said.contains("lacks"), "{node}: {said}");
    }
    start(&mut site.bed, &nodes).await;
    site.has("eu-1", "old").await;
    for (path, _) in earlier {
        site.app("eu-1").get(path).await.is(200);
    }
}

#[tokio::test]
async fn a_tenant_survives_the_loss_of_its_new_region_just_after_the_move() {
    let mut site = Site::on(backed_up("eu,us", "1").await, &["eu"]).await;
    site.write("eu-1", "old").await;
    back_up(&site.bed, &site.admin);
    done(&site.run("tenants move acme --regions us --yes --no-wait"));
    let (app, mut written) = (site.app("eu-1"), Vec::new());
    until("eu refuses the tenant", async || {
        let path = record("acme", &written.len().to_string());
        let status = app.put(&path, json!({"fields": {"name": "late"}})).await.status;
        written.extend((status == 201).then_some(path));
        (status == 403).then_some(())
    })
    .await;
    until("eu erases", async || site.recordings("eu-1").is_empty().then_some(())).await;
    assert!(!written.is_empty());

    destroy(&mut site.bed, "us-1");
    done(&restore(&site.bed, "us-1", &[]));
    site.bed.spawn("us-1", &["--rejoin"]);
    site.bed.ready("us-1").await;
    site.has("us-1", "old").await;
    for path in written {
        site.app("us-1").get(&path).await.is(200);
    }
    site.finish();
    let at = now().await;
    back_up(&site.bed, &site.admin);
    destroy(&mut site.bed, "eu-1");
    done(&restore(&site.bed, "eu-1", &["--at", &at]));
}

#[tokio::test]
async fn a_region_without_backups_neither_replaces_one_with_them_nor_goes_unasked() {
    let mut bed = backed_up("eu,us", "1").await;
    bed.kill("us-1");
    let config = fs::read_to_string(bed.config("us-1")).unwrap();
    fs::write(bed.config("us-1"), config.rsplit_once("[backup]").unwrap().0).unwrap();
    bed.restart("us-1").await;
    let site = Site::on(bed, &["eu"]).await;
    fails(&site.run("tenants move acme --regions us --yes"), "no other copy of the backups of tenant acme");
    fs::create_dir_all(site.bed.path("nodes/us-1/data/exports/2026")).unwrap();
    let refused = site.run("cluster remove-region us --yes");
    fails(&refused, "the audit logs and events of region us");
    fails(&refused, "the folder \"exports\" of us-1");
    done(&site.run("cluster remove-region us --yes --no-wait --accept-loss"));
    site.finish();
}

#[tokio::test]
async fn a_dead_node_with_the_last_copies_is_not_struck_off() {
    let mut site = Site::on(Bed::start("eu", "1").await, &["eu"]).await;
    site.write("eu-1", "call").await;
    for name in ["eu-2", "eu-3"] {
        site.join(name, "");
        edit(&site.bed.config(name), RESERVE, "reserve_mib = 4000000000");
        site.bed.restart(name).await;
        site.finish();
    }
    site.bed.kill("eu-1");
    site.ask_at("eu-2");
    let command = "cluster remove-node eu-1 --dead --fewer-copies --yes --no-wait";
    until("the removal begins", async || site.run(command).status.success().then_some(())).await;
    site.waits_for("no other copy of 1 file of recordings of tenant acme").await;
    done(&site.run("cluster cancel --yes"));
    site.bed.restart("eu-1").await;
    site.has("eu-1", "call").await;
}

#[tokio::test]
async fn a_node_keeps_the_only_archive_until_its_successor_has_one() {
    let mut site = Site::on(Bed::start("eu", "1").await, &["eu"]).await;
    site.join("eu-2", " --replaces eu-1");
    edit(&site.bed.config("eu-2"), "[tls]", "[archive]\nenabled = false\n\n[tls]");
    site.bed.restart("eu-2").await;
    site.ask_at("eu-2");
    site.waits_for("no other copy of the archive of events of eu-1").await;
    site.bed.stop("eu-2").await;
    edit(&site.bed.config("eu-2"), "enabled = false", "enabled = true");
    site.bed.restart("eu-2").await;
    site.finish();
}

#[tokio::test]
async fn a_region_is_not_forgotten_with_files_that_only_it_has() {
    let without_room = |bed: &Bed| edit(&bed.config("eu-1"), RESERVE, "reserve_mib = 4000000000");
    let bed = Bed::start_changed(&["--regions", "eu,us,ap", "--nodes", "1"], without_room).await;
    let mut site = Site::on(bed, &["eu", "us"]).await;
    done(&site.run("cluster adopt --yes"));
    site.write("us-1", "call").await;
    site.has("eu-1", "call").await;
    site.bed.kill("us-1");
    until("us is fenced", async || site.run("cluster fence-region us --yes").status.success().then_some(())).await;
    let plan = || said(&site.run("cluster forget-region us --plan"));
    until("the plan names the file", async || plan().contains("NO OTHER COPY of 1 file").then_some(())).await;
    fails(&site.run("cluster forget-region us --yes"), "--accept-loss");
    assert!(done(&site.run("cluster forget-region us --yes --accept-loss")).contains("accepting the loss of 1 file"));
}

#[tokio::test]
async fn an_erasure_deletes_the_writes_of_a_region_that_is_forgotten_meanwhile() {
    let mut site = Site::on(Bed::start("eu,us,ap", "1").await, &["eu", "us"]).await;
    done(&site.run("cluster adopt --yes"));
    for name in ["ann", "bob"] {
        site.write("us-1", name).await;
        site.has("eu-1", name).await;
    }
    // A read alone is served from the other region.
    until("eu has copied both recordings", async || (site.recordings("eu-1").len() == 2).then_some(())).await;
    site.admin
        .ask(reqwest::Method::PATCH, "/v1/retention")
        .json(&json!({"logs": {"changes": 1, "deletions": 1}}))
        .send()
        .await
        .is(200);
    site.bed.kill("us-1");
    until("us is fenced", async || site.run("cluster fence-region us --yes").status.success().then_some(())).await;
    site.owner.post("/v1/tenants/acme/erasures", json!({"records": {"contacts": ["ann"]}})).await.is(202);
    done(&site.run("cluster forget-region us --yes --accept-loss"));
    until("the erasure ends", async || site.owner.get("/v1/erasures").await.json()["erasures"][0]["ended_ms"].as_u64())
        .await;
    site.app("eu-1").get(&record("acme", "ann")).await.is(404);
    site.has("eu-1", "bob").await;
}

/// Answers all requests with 200, and keeps their bodies.
async fn collect(listener: TcpListener, bodies: Arc<Mutex<String>>) {
    while let Ok((stream, _)) = listener.accept().await {
        let (mut stream, mut line, mut length) = (BufReader::new(stream), String::new(), 0);
        while stream.read_line(&mut line).await.unwrap() > 2 {
            let given =
                line.to_lowercase().strip_prefix("content-length:").map(|number| number.trim().parse().unwrap());
            (length, line) = (given.unwrap_or(length), String::new());
        }
        let mut body = vec![0; length];
        stream.read_exact(&mut body).await.unwrap();
        bodies.lock().unwrap().push_str(&String::from_utf8_lossy(&body));
        stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\nConnection: close\r\n\r\n").await.unwrap();
    }
}

/// Starts a cluster whose node eu-1 has acknowledged 500 events for a collector that is down. Returns the addresses of
/// its source and of the collector.
async fn with_buffered_events(nodes: &str) -> (Site, String, String) {
    let free = free_addresses();
    let (source, collector) = (free.api.to_string(), free.metrics.to_string());
    let configure = |bed: &Bed| {
        let topology = format!(
            "[sources.posted]\ntype = 'http'\naddress = '{source}'\n\n[sinks.soc]\ntype = 'otlp'\ninputs = ['posted']\n\
             url = 'http://{collector}/v1/logs'\nbuffer = {{ max_bytes = 16777216 }}\n"
        );
        fs::write(bed.path("nodes/eu-1/pipeline.toml"), topology).unwrap();
        edit(&bed.config("eu-1"), "[tls]", "[detection]\npipeline = \"pipeline.toml\"\n\n[tls]");
    };
    let site = Site::on(Bed::start_changed(&["--regions", "eu", "--nodes", nodes], configure).await, &["eu"]).await;
    let body: String = (0..500).map(|number| format!("{{\"message\":\"event {number}.\"}}\n")).collect();
    let mut stream = TcpStream::connect(&source).await.unwrap();
    let head = format!(
        "POST /v1/events HTTP/1.1\r\nHost: x\r\nConnection: close\r\nContent-Type: application/x-ndjson\r\n\
         Content-Length: {}\r\n\r\n",
        body.len()
    );
    stream.write_all((head + &body).as_bytes()).await.unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    assert!(response.contains("\"taken\":500"), "{response}");
    (site, source, collector)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_is_replaced_delivers_its_buffers_first() {
    let (mut site, source, collector) = with_buffered_events("1").await;
    site.join("eu-2", " --replaces eu-1");
    edit(&site.bed.path("nodes/eu-2/pipeline.toml"), &source, &free_addresses().api.to_string());
    site.bed.restart("eu-2").await;
    site.ask_at("eu-2");
    site.waits_for("the events for soc on eu-1 (500 are not delivered)").await;
    until("the source closes", async || TcpStream::connect(&source).await.err()).await;
    done(&site.run("cluster cancel --yes"));
    until("the source opens again", async || TcpStream::connect(&source).await.ok()).await;
    done(&site.run("cluster remove-node eu-1 --yes --no-wait"));
    let bodies = Arc::default();
    tokio::spawn(collect(TcpListener::bind(&collector).await.unwrap(), Arc::clone(&bodies)));
    site.finish();
    assert!((0..500).all(|number| bodies.lock().unwrap().contains(&format!("event {number}."))));
}

#[tokio::test]
async fn a_removal_counts_abandoned_buffers_and_goes_on_without_a_node_that_dies() {
    let (mut site, ..) = with_buffered_events("3").await;
    site.bed.stop("eu-1").await;
    edit(&site.bed.path("nodes/eu-1/pipeline.toml"), "buffer =", "# buffer =");
    site.bed.restart("eu-1").await;
    site.ask_at("eu-2");
    done(&site.run("cluster remove-node eu-1 --fewer-copies --yes --no-wait"));
    site.waits_for("the events for soc on eu-1 (500 are not delivered)").await;
    site.bed.kill("eu-1");
    site.waits_for("--dead").await;
    done(&site.run("cluster remove-node eu-1 --dead --yes --no-wait"));
    site.finish();
}
