//! Debian's Kamailio with the routes of `deploy/kamailio/holdfast.cfg`, driven by SIPp, as the sender of a node.

use crate::harness::{START_ATTEMPTS_MAX, TestCluster, rule_pack_path, wait_until};
use crate::people;
use serde_json::{Value, json};
use std::fs::File;
use std::net::{SocketAddr, UdpSocket};
use std::path::Path;
use std::process::{Child, Command, Stdio};

const KAMAILIO: &str = "/usr/sbin/kamailio";
const FIXTURE_FOLDER: &str = "tests/black_box/telephony";
const OFFICE_IP: &str = "127.0.0.31";
const GUESSER_IP: &str = "127.0.0.32";
/// The address that the guesser writes into its headers.
const FORGED_IP: &str = "127.0.0.99";

const TOPOLOGY: &str = r#"
[sources.kamailio]
type = "file"
paths = ["kamailio.log"]
format = "syslog"
poll_milliseconds = 50

[transforms.fields]
type = "normalise"
inputs = ["kamailio"]

[sinks.detector]
inputs = ["kamailio"]

[sinks.copies]
type = "directory"
inputs = ["fields"]
folder = "copies"
"#;

/// A process that ends with the test.
struct ChildGuard(Child);

impl Drop for ChildGuard {
    fn drop(&mut self) {
        // SIGKILL would leave Kamailio's workers behind.
        if matches!(self.0.try_wait(), Ok(None)) {
            let _ = Command::new("sh").args(["-c", &format!("kill -TERM {}", self.0.id())]).status();
            let _ = self.0.wait();
        }
    }
}

fn free_address() -> SocketAddr {
    UdpSocket::bind("127.0.0.1:0").unwrap().local_addr().unwrap()
}

fn kamailio_log(cluster: &TestCluster) -> String {
    std::fs::read_to_string(cluster.path("kamailio.log")).unwrap()
}

/// Starts Kamailio, and takes another port if the first is in use.
async fn start_kamailio(cluster: &TestCluster, callee: SocketAddr) -> (ChildGuard, SocketAddr) {
    std::fs::copy(format!("{FIXTURE_FOLDER}/kamailio.cfg"), cluster.path("kamailio.cfg")).unwrap();
    std::fs::copy("../deploy/kamailio/holdfast.cfg", cluster.path("holdfast.cfg")).unwrap();
    for _ in 0..START_ATTEMPTS_MAX {
        let address = free_address();
        let mut command = Command::new(KAMAILIO);
        command.current_dir(cluster.path("")).args("-f kamailio.cfg -DD -E -m 16 -M 4 -Y . -w .".split(' '));
        command.arg("-l").arg(format!("udp:{address}")).arg("-A").arg(format!("CALLEE=\"sip:{callee}\""));
        let file = File::options().create(true).append(true).open(cluster.path("kamailio.log")).unwrap();
        let mut process = ChildGuard(command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(file).spawn().unwrap());
        let is_running = wait_until("Kamailio is ready or has ended", async || {
            let has_ended = process.0.try_wait().unwrap().is_some();
            (has_ended || kamailio_log(cluster).contains("<script>: ready")).then_some(!has_ended)
        })
        .await;
        if is_running {
            return (process, address);
        }
    }
    panic!("Kamailio did not start:\n{}", kamailio_log(cluster));
}

fn start_sipp(cluster: &TestCluster, scenario: &str, arguments: &str) -> ChildGuard {
    let mut command = Command::new("sipp");
    let path = std::fs::canonicalize(format!("{FIXTURE_FOLDER}/{scenario}.xml")).unwrap();
    command.current_dir(cluster.path("")).arg("-sf").arg(path);
    command.args("-nostdin -ci 127.0.0.1 -timeout 20 -timeout_error -r 100".split(' ')).args(arguments.split(' '));
    ChildGuard(command.stdin(Stdio::null()).stdout(Stdio::null()).spawn().unwrap())
}

/// Plays a scenario to its end.
async fn run_scenario(cluster: &TestCluster, scenario: &str, arguments: &str) {
    let mut process = start_sipp(cluster, scenario, arguments);
    let status = wait_until(scenario, async || process.0.try_wait().unwrap()).await;
    assert!(status.success(), "{scenario} {arguments}: {status}\n{}", kamailio_log(cluster));
}

/// Returns the first record of a call among the copies.
fn first_call_record(cluster: &TestCluster) -> Option<Value> {
    let files = std::fs::read_dir(cluster.path("copies/event")).ok()?.flatten();
    let text: String = files.filter_map(|file| std::fs::read_to_string(file.path()).ok()).collect();
    let lines = text.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    lines.map(|line| line["body"].clone()).find(|event| event["call"].is_object())
}

#[tokio::test]
async fn kamailio_logs_yield_alerts_and_call_records() {
    assert!(Path::new(KAMAILIO).exists(), "{KAMAILIO} is not installed; ./dev test installs it");
    Command::new("sipp").arg("-v").output().expect("sipp of the package sip-tester is installed, as by ./dev test");
    let rules = rule_pack_path();
    let arguments = ["--regions", "eu", "--nodes", "1", "--rules", &rules];
    let cluster = TestCluster::start_configured(&arguments, |cluster| {
        std::fs::write(cluster.path("pipeline.toml"), TOPOLOGY).unwrap();
        std::fs::write(cluster.path("kamailio.log"), "").unwrap();
        let config = cluster.config_path("eu-1");
        let text = std::fs::read_to_string(&config).unwrap();
        let with_pipeline = format!("[detection]\npipeline = \"{}\"", cluster.path("pipeline.toml"));
        std::fs::write(&config, text.replace("[detection]", &with_pipeline)).unwrap();
    });
    let cluster = cluster.await;
    let admin = people::login_first_admin(&cluster, &cluster.client("eu-1")).await;
    let callee = free_address();
    let _callee = start_sipp(&cluster, "answer", &format!("-i 127.0.0.1 -p {} -m 1", callee.port()));
    let (_kamailio, exchange) = start_kamailio(&cluster, callee).await;
    let alerts = async || admin.get("/v1/alerts").await.assert_status(200).json()["alerts"].as_array().unwrap().clone();

    run_scenario(&cluster, "register", &format!("-i {OFFICE_IP} -s 2002 -au 2002 -ap right -m 25 {exchange}")).await;
    for (scenario, password, times, rule) in
        [("guess", "wrong", 25, "sip_guessing"), ("register", "right", 1, "sip_guessing_succeeded")]
    {
        run_scenario(
            &cluster,
            scenario,
            &format!("-i {GUESSER_IP} -s 2001 -au 2001 -ap {password} -m {times} {exchange}"),
        )
        .await;
        let alert = wait_until(rule, async || alerts().await.into_iter().find(|alert| alert["rule"] == rule)).await;
        let details =
            admin.get(&format!("/v1/alerts/{}", alert["id"].as_str().unwrap())).await.assert_status(200).json();
        let has_entity = |entity: &str| details["entities"].as_array().unwrap().contains(&json!(entity));
        assert!(has_entity("user:2001") && has_entity(&format!("address:{GUESSER_IP}")), "{details:#}");
        assert!(!has_entity("user:2999") && !has_entity(&format!("address:{FORGED_IP}")), "{details:#}");
    }
    // Detection has passed the routine registrations, which came first.
    let alerts_text = Value::from(alerts().await).to_string();
    assert!(!alerts_text.contains(OFFICE_IP), "{alerts_text}");

    run_scenario(&cluster, "call", &format!("-i {GUESSER_IP} -s 005352345678 -au 2001 -ap right -m 1 {exchange}"))
        .await;
    let record = wait_until("the record of the call", async || first_call_record(&cluster)).await;
    for (field, value) in [
        ("/user/name", "2001"),
        ("/src_endpoint/ip", GUESSER_IP),
        ("/call/direction", "outbound"),
        ("/call/destination", "+5352345678"),
        ("/call/country", "53"),
        ("/call/outcome", "answered"),
    ] {
        assert_eq!(record.pointer(field), Some(&json!(value)), "{record:#}");
    }
    cluster.assert_no_panic();
}
