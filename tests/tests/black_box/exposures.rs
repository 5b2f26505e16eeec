//! A cluster that is strict from the start: its files, its metrics, and the private key of its backups.

use crate::backups::{back_up, done, fails};
use crate::bed::{Bed, holdfast};
use crate::client::Client;
use crate::people::{self, CHOSEN, Codes};
use serde_json::json;
use std::fs;
use std::path::Path;
use std::process::Command;

const STRICT: [&str; 5] = ["--strict", "--regions", "eu", "--nodes", "1"];
const TOKEN: &str = "sixteen-bytes-or-more";

fn configure(bed: &Bed, section: &str) {
    let path = bed.config("eu-1");
    fs::write(&path, fs::read_to_string(&path).unwrap() + section).unwrap();
}

/// Generates a key pair in a file, and returns its public key.
fn generate(path: &str) -> String {
    done(&Command::new("age-keygen").args(["-o", path]).output().expect("age is installed, as by ./dev test"));
    done(&Command::new("age-keygen").args(["-y", path]).output().unwrap()).trim().to_owned()
}

#[test]
fn prometheus_and_the_nodes_of_a_strict_cluster_get_the_same_token() {
    let machines = tempfile::NamedTempFile::new().unwrap();
    fs::write(&machines, "[[regions]]\nname = 'eu'\nnodes = [{ address = '192.0.2.1', port = 7400 }]").unwrap();
    let bed = Bed::init(&["--strict", "--machines", machines.path().to_str().unwrap()]);
    let read = |name: &str| fs::read_to_string(bed.path(name)).unwrap();
    assert_eq!(read("metrics.token"), read("nodes/eu-1/metrics.token"));
    assert!(read("nodes/eu-1/node.toml").contains("\ntoken = \"metrics.token\"\n"));
    assert!(read("nodes/eu-1/bootstrap.toml").contains("strict = true"));
    let scrape = "    scheme: https\n    tls_config: {ca_file: ca.pem}\n    \
                  authorization: {credentials_file: metrics.token}\n    static_configs:\n";
    assert!(read("prometheus.yml").contains(scrape), "{}", read("prometheus.yml"));
}

#[tokio::test]
async fn with_a_token_metrics_need_https_and_probes_do_not() {
    let protect = |bed: &Bed| {
        fs::write(bed.path("nodes/eu-1/metrics.token"), format!("{TOKEN}\n")).unwrap();
        configure(bed, "\n[metrics]\ntoken = 'metrics.token'\n");
    };
    let bed = Bed::start_changed(&STRICT, protect).await;
    assert_eq!(bed.plain("eu-1", "/healthz").await.unwrap().0, 200);
    assert_eq!(bed.plain("eu-1", "/metrics").await.unwrap().0, 403);
    let address = bed.cluster.node_by_name("eu-1").unwrap().1.metrics.socket_address().unwrap();
    let scraper = Client::new(address, Path::new(&bed.path("ca.pem")), None);
    scraper.get("/readyz").await.is(200);
    assert_eq!(scraper.get("/metrics").await.is(401).header("www-authenticate"), "Bearer");
    assert!(scraper.with(TOKEN).get("/metrics").await.is(200).text.contains("holdfast_raft_led"));
}

#[tokio::test]
async fn a_node_of_a_strict_cluster_takes_a_handover_and_not_the_private_key() {
    let back = |bed: &Bed| {
        fs::create_dir_all(bed.path("backups")).unwrap();
        let recipient = generate(&bed.path("backup.key"));
        configure(bed, &format!("\n[backup]\nto = {:?}\nrecipients = [{recipient:?}]\n", bed.path("backups")));
    };
    let mut bed = Bed::start_changed(&STRICT, back).await;
    let anyone = bed.client("eu-1");
    let first = &bed.first;
    let mut codes = Codes::new(&bed.first.totp);
    let given = people::login(&anyone, &first.login, &first.password, Some(codes.next().await)).await;
    given.get("/v1/backups").await.is(403);
    let change = json!({"current": first.password, "new": CHOSEN, "totp": codes.next().await});
    given.put("/v1/me/password", change).await.is(204);
    let admin = people::login(&anyone, &first.login, CHOSEN, Some(codes.next().await)).await;
    back_up(&bed, &admin);
    let signer = admin.get("/v1/backups").await.is(200).json()["signer"].as_str().unwrap().to_owned();
    bed.stop("eu-1").await;
    fs::remove_dir_all(bed.path("nodes/eu-1/data")).unwrap();

    let [private, once, handover, backups] =
        ["backup.key", "once.key", "eu.handover", "backups"].map(|name| bed.path(name));
    let config = bed.config("eu-1");
    let recipient = generate(&once);
    let on_node = |more: &[&str]| holdfast(&[&["restore", "region", "--config", &config], more].concat());
    fails(&on_node(&["--identity", &private]), "holdfast restore handover");
    let in_zone = ["--identity", &private, "--location", &backups, "--region", "demo/eu", "--signer", &signer];
    done(&holdfast(&[&["restore", "handover", "--recipient", &recipient, "--out", &handover], &in_zone[..]].concat()));
    done(&on_node(&["--identity", &once, "--handover", &handover]));
    bed.restart("eu-1").await;
}
