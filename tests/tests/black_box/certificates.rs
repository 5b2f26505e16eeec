//! Clients that have only the `ca.pem` of `holdfast init` keep working while the years pass.

use crate::apply::first_login;
use crate::backups::{done, fails, run};
use crate::bed::{Bed, OUTSIDE, holdfast, program, said, until};
use crate::client::Client;
use crate::people::{self, Codes};
use crate::released::faketime;
use crate::settings::append;
use std::fs;
use std::process::{Command, Output};

const ONE_NODE: [&str; 4] = ["--regions", "eu", "--nodes", "1"];
const SIGN: &str = "holdfast cluster sign --ca-key ca.key";

/// Sets the wall clock of everything that [`shifted`] runs, also while it runs.
fn set_day(bed: &Bed, day: u32) {
    fs::write(bed.path("clock.new"), format!("+{day}d")).unwrap();
    fs::rename(bed.path("clock.new"), bed.path("clock")).unwrap();
}

/// Preloads libfaketime itself, because its wrapper would outlive a kill.
pub fn shifted(bed: &Bed, program: impl AsRef<std::ffi::OsStr>) -> Command {
    let library = faketime().args(["-f", "+0", "printenv", "LD_PRELOAD"]).output().expect("faketime is installed");
    let mut command = Command::new(program);
    command.env("LD_PRELOAD", done(&library).trim()).env_remove("FAKETIME").env_remove("FAKETIME_SHARED");
    command.env("FAKETIME_TIMESTAMP_FILE", bed.path("clock")).env("FAKETIME_NO_CACHE", "1");
    command.env("FAKETIME_DONT_FAKE_MONOTONIC", "1").env("FAKETIME_FORCE_MONOTONIC_FIX", "0");
    command
}

async fn restart_on(bed: &mut Bed, day: u32) {
    bed.kill("eu-1");
    set_day(bed, day);
    bed.spawn_as(shifted(bed, program()), "eu-1", &[]);
    bed.ready("eu-1").await;
}

/// Makes a handshake that is verified as strictly as by Python 3.13.
fn handshake(bed: &Bed, address: &str) -> Output {
    let mut openssl = shifted(bed, "openssl");
    openssl.args(["s_client", "-brief", "-x509_strict", "-verify_return_error", "-no-CApath", "-no-CAstore"]);
    openssl.args(["-CAfile", &bed.path("ca.pem"), "-connect", address]).output().expect("openssl is installed")
}

fn api(bed: &Bed) -> String {
    bed.cluster.nodes().next().unwrap().1.api.to_string()
}

fn asks_for_signature(bed: &Bed, admin: &Client) -> bool {
    let status = said(&run(bed, admin, &["status", "--json"]));
    assert!(status.contains("\"certificates\""), "{status}");
    status.contains(SIGN)
}

// Invariant (encryption): Clients with the first `ca.pem` of a safe cluster keep working for years.
#[tokio::test]
async fn a_safe_cluster_needs_nobody_to_keep_its_first_clients() {
    let safe = ["--safe", "--root-keys", OUTSIDE, "--backup-to", OUTSIDE];
    let mut bed = Bed::start_with(&[&ONE_NODE[..], &safe].concat()).await;
    let admin = first_login(&bed, &bed.first.login, &bed.first.password, Codes::new(&bed.first.totp)).await;
    assert!(!asks_for_signature(&bed, &admin));
    // Every certificate expires: first while the node is down, and then while it runs.
    restart_on(&mut bed, 400).await;
    done(&handshake(&bed, &api(&bed)));
    set_day(&bed, 1_100);
    done(&handshake(&bed, &api(&bed)));
    let log = fs::read_to_string(bed.log("eu-1")).unwrap();
    assert!(!log.contains("the certificate has expired") && !log.contains("the certificate expires"), "{log}");
}

#[tokio::test]
async fn an_authority_of_an_earlier_release_signs_each_node_and_the_alert_stays_when_that_has_expired() {
    let listener = std::sync::OnceLock::new();
    let as_released = |bed: &Bed| {
        let mut openssl = Command::new("openssl");
        openssl.args(["req", "-x509", "-days", "3650", "-subj", "/CN=old", "-config", "/dev/null"]);
        let name = format!("subjectAltName=URI:spiffe://{}", bed.cluster.name);
        let extensions = [
            "basicConstraints=critical,CA:true,pathlen:0",
            "keyUsage=critical,keyCertSign",
            "subjectKeyIdentifier=hash",
            &name,
        ];
        openssl.args(extensions.iter().flat_map(|one| ["-addext", one]));
        done(&openssl.args(["-key", &bed.path("ca.key"), "-out", &bed.path("ca.pem")]).output().unwrap());
        done(&holdfast(&["certificates", "renew", &bed.path(""), "--replace-foreign"]));
        let address = listener.get_or_init(|| crate::growth::operator::free_addresses().api.to_string());
        let tls = "tls = { certificate = 'api.pem', key = 'api.key' }";
        let source = format!("[sources.lines]\ntype = 'syslog'\nmode = 'tls'\naddress = '{address}'\n{tls}\n");
        fs::write(bed.path("nodes/eu-1/pipeline.toml"), source + "[sinks.detector]\ninputs = ['lines']\n").unwrap();
        append(&bed.config("eu-1"), "\n[detection]\npipeline = 'pipeline.toml'\n");
    };
    let mut bed = Bed::start_changed(&ONE_NODE, as_released).await;
    let admin = people::first(&bed, &bed.client("eu-1")).await;
    until("the cluster is adopted", async || {
        run(&bed, &admin, &["cluster", "adopt", "--yes"]).status.success().then_some(())
    })
    .await;
    assert!(asks_for_signature(&bed, &admin));
    let sign = |key: &str| run(&bed, &admin, &["cluster", "sign", "--ca-key", &bed.path(key)]);
    fails(&sign("nodes/eu-1/api.key"), "not the key of an offline authority");
    let stranger = fs::read_to_string(Bed::init(&ONE_NODE).path("nodes/eu-1/api.pem")).unwrap();
    admin.post("/v1/trust/signatures", serde_json::json!({"certificates": [stranger]})).await.is(422);
    assert!(done(&sign("ca.key")).contains("Signed the API of eu-1"));
    assert!(!asks_for_signature(&bed, &admin));

    let is_alerting = async |bed: &Bed| bed.plain("eu-1", "/metrics").await.unwrap().1.contains("\"offline api\"");
    restart_on(&mut bed, 750).await;
    done(&handshake(&bed, &api(&bed)));
    done(&handshake(&bed, listener.get().unwrap()));
    assert!(!is_alerting(&bed).await);
    set_day(&bed, 830);
    fails(&handshake(&bed, &api(&bed)), "unable to get local issuer");
    assert!(is_alerting(&bed).await);
}
