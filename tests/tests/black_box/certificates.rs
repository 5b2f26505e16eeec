//! Clients that have only the `ca.pem` of `holdfast init` keep working while the years pass.

use crate::apply::first_login;
use crate::backups::{expect_failure, expect_success, run_as};
use crate::client::Client;
use crate::harness::{OUTSIDE_FOLDER, TestCluster, binary_path, holdfast, output_text, wait_until};
use crate::people::{self, TotpCodes};
use crate::released::faketime;
use crate::settings::append_to_file;
use std::fs;
use std::process::{Command, Output};

const ONE_NODE: [&str; 4] = ["--regions", "eu", "--nodes", "1"];
const SIGN_ADVICE: &str = "holdfast cluster sign --ca-key ca.key";

/// Sets the wall clock of everything that [`fake_clock_command`] runs, also while it runs.
fn set_day(cluster: &TestCluster, day: u32) {
    fs::write(cluster.path("clock.new"), format!("+{day}d")).unwrap();
    fs::rename(cluster.path("clock.new"), cluster.path("clock")).unwrap();
}

/// Preloads libfaketime itself, because its wrapper would outlive a kill.
pub fn fake_clock_command(cluster: &TestCluster, binary: impl AsRef<std::ffi::OsStr>) -> Command {
    let library = faketime().args(["-f", "+0", "printenv", "LD_PRELOAD"]).output().expect("faketime is installed");
    let mut command = Command::new(binary);
    command.env("LD_PRELOAD", expect_success(&library).trim()).env_remove("FAKETIME").env_remove("FAKETIME_SHARED");
    command.env("FAKETIME_TIMESTAMP_FILE", cluster.path("clock")).env("FAKETIME_NO_CACHE", "1");
    command.env("FAKETIME_DONT_FAKE_MONOTONIC", "1").env("FAKETIME_FORCE_MONOTONIC_FIX", "0");
    command
}

async fn restart_on_day(cluster: &mut TestCluster, day: u32) {
    cluster.kill("eu-1");
    set_day(cluster, day);
    cluster.spawn_command(fake_clock_command(cluster, binary_path()), "eu-1", &[]);
    cluster.wait_ready("eu-1").await;
}

/// Makes a handshake that is verified as strictly as by Python 3.13.
fn handshake(cluster: &TestCluster, address: &str) -> Output {
    let mut openssl = fake_clock_command(cluster, "openssl");
    openssl.args(["s_client", "-brief", "-x509_strict", "-verify_return_error", "-no-CApath", "-no-CAstore"]);
    openssl.args(["-CAfile", &cluster.path("ca.pem"), "-connect", address]).output().expect("openssl is installed")
}

fn api_address(cluster: &TestCluster) -> String {
    cluster.description.nodes().next().unwrap().1.api.to_string()
}

fn needs_signature(cluster: &TestCluster, admin: &Client) -> bool {
    let status = output_text(&run_as(cluster, admin, &["status", "--json"]));
    assert!(status.contains("\"certificates\""), "{status}");
    status.contains(SIGN_ADVICE)
}

// Invariant (encryption): Clients with the first `ca.pem` of a safe cluster keep working for years.
#[tokio::test]
async fn clients_with_original_ca_file_can_connect_years_later() {
    let safe_options = ["--safe", "--root-keys", OUTSIDE_FOLDER, "--backup-to", OUTSIDE_FOLDER];
    let mut cluster = TestCluster::start_with(&[&ONE_NODE[..], &safe_options].concat()).await;
    let admin = first_login(
        &cluster,
        &cluster.first_admin.login,
        &cluster.first_admin.password,
        TotpCodes::new(&cluster.first_admin.totp),
    )
    .await;
    assert!(!needs_signature(&cluster, &admin));
    // Every certificate expires: first while the node is down, and then while it runs.
    restart_on_day(&mut cluster, 400).await;
    expect_success(&handshake(&cluster, &api_address(&cluster)));
    set_day(&cluster, 1_100);
    expect_success(&handshake(&cluster, &api_address(&cluster)));
    let log = fs::read_to_string(cluster.log_path("eu-1")).unwrap();
    assert!(!log.contains("the certificate has expired") && !log.contains("the certificate expires"), "{log}");
}

#[tokio::test]
async fn ca_from_earlier_release_can_still_sign_api_certificates() {
    let listener = std::sync::OnceLock::new();
    let use_legacy_ca = |cluster: &TestCluster| {
        let mut openssl = Command::new("openssl");
        openssl.args(["req", "-x509", "-days", "3650", "-subj", "/CN=old", "-config", "/dev/null"]);
        let name = format!("subjectAltName=URI:spiffe://{}", cluster.description.name);
        let extensions = [
            "basicConstraints=critical,CA:true,pathlen:0",
            "keyUsage=critical,keyCertSign",
            "subjectKeyIdentifier=hash",
            &name,
        ];
        openssl.args(extensions.iter().flat_map(|extension| ["-addext", extension]));
        expect_success(
            &openssl.args(["-key", &cluster.path("ca.key"), "-out", &cluster.path("ca.pem")]).output().unwrap(),
        );
        expect_success(&holdfast(&["certificates", "renew", &cluster.path(""), "--replace-foreign"]));
        let address = listener.get_or_init(|| crate::growth::operator::free_addresses().api.to_string());
        let tls = "tls = { certificate = 'api.pem', key = 'api.key' }";
        let source = format!("[sources.lines]\ntype = 'syslog'\nmode = 'tls'\naddress = '{address}'\n{tls}\n");
        fs::write(cluster.path("nodes/eu-1/pipeline.toml"), source + "[sinks.detector]\ninputs = ['lines']\n").unwrap();
        append_to_file(&cluster.config_path("eu-1"), "\n[detection]\npipeline = 'pipeline.toml'\n");
    };
    let mut cluster = TestCluster::start_configured(&ONE_NODE, use_legacy_ca).await;
    let admin = people::login_first_admin(&cluster, &cluster.client("eu-1")).await;
    wait_until("the cluster is adopted", async || {
        run_as(&cluster, &admin, &["cluster", "adopt", "--yes"]).status.success().then_some(())
    })
    .await;
    assert!(needs_signature(&cluster, &admin));
    let sign = |key: &str| run_as(&cluster, &admin, &["cluster", "sign", "--ca-key", &cluster.path(key)]);
    expect_failure(&sign("nodes/eu-1/api.key"), "not the key of an offline authority");
    let foreign_certificate = fs::read_to_string(TestCluster::init(&ONE_NODE).path("nodes/eu-1/api.pem")).unwrap();
    admin
        .post("/v1/trust/signatures", serde_json::json!({"certificates": [foreign_certificate]}))
        .await
        .assert_status(422);
    assert!(expect_success(&sign("ca.key")).contains("Signed the API of eu-1"));
    assert!(!needs_signature(&cluster, &admin));

    let is_alerting =
        async |cluster: &TestCluster| cluster.http_get("eu-1", "/metrics").await.unwrap().1.contains("\"offline api\"");
    restart_on_day(&mut cluster, 750).await;
    expect_success(&handshake(&cluster, &api_address(&cluster)));
    expect_success(&handshake(&cluster, listener.get().unwrap()));
    assert!(!is_alerting(&cluster).await);
    set_day(&cluster, 830);
    expect_failure(&handshake(&cluster, &api_address(&cluster)), "unable to get local issuer");
    assert!(is_alerting(&cluster).await);
}
