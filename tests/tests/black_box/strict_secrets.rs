//! A cluster that is strict from the start: its files, its metrics, and the private key of its backups.

use crate::backups::{back_up, expect_failure, expect_success};
use crate::client::Client;
use crate::harness::{TestCluster, holdfast};
use crate::people::{self, CHOSEN_PASSWORD, TotpCodes};
use serde_json::json;
use std::fs;
use std::path::Path;
use std::process::Command;

const STRICT: [&str; 5] = ["--strict", "--regions", "eu", "--nodes", "1"];
const TOKEN: &str = "sixteen-bytes-or-more";

fn append_config(cluster: &TestCluster, section: &str) {
    let path = cluster.config_path("eu-1");
    fs::write(&path, fs::read_to_string(&path).unwrap() + section).unwrap();
}

/// Generates a key pair in a file, and returns its public key.
fn generate_age_key(path: &str) -> String {
    expect_success(
        &Command::new("age-keygen").args(["-o", path]).output().expect("age is installed, as by ./dev test"),
    );
    expect_success(&Command::new("age-keygen").args(["-y", path]).output().unwrap()).trim().to_owned()
}

#[test]
fn init_in_strict_mode_configures_prometheus_with_metrics_token() {
    let machines = tempfile::NamedTempFile::new().unwrap();
    fs::write(&machines, "[[regions]]\nname = 'eu'\nnodes = [{ address = '192.0.2.1', port = 7400 }]").unwrap();
    let cluster = TestCluster::init(&["--strict", "--machines", machines.path().to_str().unwrap()]);
    let read = |name: &str| fs::read_to_string(cluster.path(name)).unwrap();
    assert_eq!(read("metrics.token"), read("nodes/eu-1/metrics.token"));
    assert!(read("nodes/eu-1/node.toml").contains("\ntoken = \"metrics.token\"\n"));
    assert!(read("nodes/eu-1/bootstrap.toml").contains("strict = true"));
    let scrape = "    scheme: https\n    tls_config: {ca_file: ca.pem}\n    \
                  authorization: {credentials_file: metrics.token}\n    static_configs:\n";
    assert!(read("prometheus.yml").contains(scrape), "{}", read("prometheus.yml"));
}

#[tokio::test]
async fn metrics_need_token_but_health_checks_do_not() {
    let require_token = |cluster: &TestCluster| {
        fs::write(cluster.path("nodes/eu-1/metrics.token"), format!("{TOKEN}\n")).unwrap();
        append_config(cluster, "\n[metrics]\ntoken = 'metrics.token'\n");
    };
    let cluster = TestCluster::start_configured(&STRICT, require_token).await;
    assert_eq!(cluster.http_get("eu-1", "/healthz").await.unwrap().0, 200);
    assert_eq!(cluster.http_get("eu-1", "/metrics").await.unwrap().0, 403);
    let address = cluster.description.node_by_name("eu-1").unwrap().1.metrics.socket_address().unwrap();
    let scraper = Client::new(address, Path::new(&cluster.path("ca.pem")), None);
    scraper.get("/readyz").await.assert_status(200);
    assert_eq!(scraper.get("/metrics").await.assert_status(401).header("www-authenticate"), "Bearer");
    assert!(scraper.with_token(TOKEN).get("/metrics").await.assert_status(200).text.contains("holdfast_raft_led"));
}

#[tokio::test]
async fn restore_in_strict_mode_refuses_backup_private_key_on_node() {
    let configure_backups = |cluster: &TestCluster| {
        fs::create_dir_all(cluster.path("backups")).unwrap();
        let recipient = generate_age_key(&cluster.path("backup.key"));
        append_config(
            cluster,
            &format!("\n[backup]\nto = {:?}\nrecipients = [{recipient:?}]\n", cluster.path("backups")),
        );
    };
    let mut cluster = TestCluster::start_configured(&STRICT, configure_backups).await;
    let anonymous = cluster.client("eu-1");
    let first = &cluster.first_admin;
    let mut codes = TotpCodes::new(&cluster.first_admin.totp);
    let first_session = people::login(&anonymous, &first.login, &first.password, Some(codes.next().await)).await;
    first_session.get("/v1/backups").await.assert_status(403);
    let change = json!({"current": first.password, "new": CHOSEN_PASSWORD, "totp": codes.next().await});
    first_session.put("/v1/me/password", change).await.assert_status(204);
    let admin = people::login(&anonymous, &first.login, CHOSEN_PASSWORD, Some(codes.next().await)).await;
    back_up(&cluster, &admin);
    let signer = admin.get("/v1/backups").await.assert_status(200).json()["signer"].as_str().unwrap().to_owned();
    cluster.stop("eu-1").await;
    fs::remove_dir_all(cluster.path("nodes/eu-1/data")).unwrap();

    let [private_key, one_time_key, handover, backups] =
        ["backup.key", "once.key", "eu.handover", "backups"].map(|name| cluster.path(name));
    let config = cluster.config_path("eu-1");
    let recipient = generate_age_key(&one_time_key);
    let restore_on_node = |extra: &[&str]| holdfast(&[&["restore", "region", "--config", &config], extra].concat());
    expect_failure(&restore_on_node(&["--identity", &private_key]), "holdfast restore handover");
    let zone_options = ["--identity", &private_key, "--location", &backups, "--region", "demo/eu", "--signer", &signer];
    expect_success(&holdfast(
        &[&["restore", "handover", "--recipient", &recipient, "--out", &handover], &zone_options[..]].concat(),
    ));
    expect_success(&restore_on_node(&["--identity", &one_time_key, "--handover", &handover]));
    cluster.restart("eu-1").await;
}
