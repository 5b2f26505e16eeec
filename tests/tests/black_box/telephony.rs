//! Debian's Kamailio with the routes of `deploy/kamailio/holdfast.cfg`, driven by SIPp, as the sender of a node.

use crate::bed::{ATTEMPTS, Bed, rules, until};
use crate::people;
use serde_json::{Value, json};
use std::fs::File;
use std::net::{SocketAddr, UdpSocket};
use std::path::Path;
use std::process::{Child, Command, Stdio};

const KAMAILIO: &str = "/usr/sbin/kamailio";
const FILES: &str = "tests/black_box/telephony";
const OFFICE: &str = "127.0.0.31";
const GUESSER: &str = "127.0.0.32";
/// The address that the guesser writes into its headers.
const FORGED: &str = "127.0.0.99";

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
struct Process(Child);

impl Drop for Process {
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

fn log(bed: &Bed) -> String {
    std::fs::read_to_string(bed.path("kamailio.log")).unwrap()
}

/// Starts Kamailio, and takes another port if the first is in use.
async fn kamailio(bed: &Bed, callee: SocketAddr) -> (Process, SocketAddr) {
    std::fs::copy(format!("{FILES}/kamailio.cfg"), bed.path("kamailio.cfg")).unwrap();
    std::fs::copy("../deploy/kamailio/holdfast.cfg", bed.path("holdfast.cfg")).unwrap();
    for _ in 0..ATTEMPTS {
        let address = free_address();
        let mut command = Command::new(KAMAILIO);
        command.current_dir(bed.path("")).args("-f kamailio.cfg -DD -E -m 16 -M 4 -Y . -w .".split(' '));
        command.arg("-l").arg(format!("udp:{address}")).arg("-A").arg(format!("CALLEE=\"sip:{callee}\""));
        let file = File::options().create(true).append(true).open(bed.path("kamailio.log")).unwrap();
        let mut process = Process(command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(file).spawn().unwrap());
        let is_running = until("Kamailio is ready or has ended", async || {
            let has_ended = process.0.try_wait().unwrap().is_some();
            (has_ended || log(bed).contains("<script>: ready")).then_some(!has_ended)
        })
        .await;
        if is_running {
            return (process, address);
        }
    }
    panic!("Kamailio did not start:\n{}", log(bed));
}

fn sipp(bed: &Bed, scenario: &str, arguments: &str) -> Process {
    let mut command = Command::new("sipp");
    let path = std::fs::canonicalize(format!("{FILES}/{scenario}.xml")).unwrap();
    command.current_dir(bed.path("")).arg("-sf").arg(path);
    command.args("-nostdin -ci 127.0.0.1 -timeout 20 -timeout_error -r 100".split(' ')).args(arguments.split(' '));
    Process(command.stdin(Stdio::null()).stdout(Stdio::null()).spawn().unwrap())
}

/// Plays a scenario to its end.
async fn play(bed: &Bed, scenario: &str, arguments: &str) {
    let mut process = sipp(bed, scenario, arguments);
    let status = until(scenario, async || process.0.try_wait().unwrap()).await;
    assert!(status.success(), "{scenario} {arguments}: {status}\n{}", log(bed));
}

/// Returns the first record of a call among the copies.
fn call(bed: &Bed) -> Option<Value> {
    let files = std::fs::read_dir(bed.path("copies/event")).ok()?.flatten();
    let text: String = files.filter_map(|file| std::fs::read_to_string(file.path()).ok()).collect();
    let lines = text.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    lines.map(|line| line["body"].clone()).find(|event| event["call"].is_object())
}

#[tokio::test]
async fn guessing_at_kamailio_alerts_with_the_true_address_and_a_call_gives_a_record() {
    assert!(Path::new(KAMAILIO).exists(), "{KAMAILIO} is not installed; ./dev test installs it");
    Command::new("sipp").arg("-v").output().expect("sipp of the package sip-tester is installed, as by ./dev test");
    let rules = rules();
    let arguments = ["--regions", "eu", "--nodes", "1", "--rules", &rules];
    let bed = Bed::start_changed(&arguments, |bed| {
        std::fs::write(bed.path("pipeline.toml"), TOPOLOGY).unwrap();
        std::fs::write(bed.path("kamailio.log"), "").unwrap();
        let config = bed.config("eu-1");
        let text = std::fs::read_to_string(&config).unwrap();
        let wired = format!("[detection]\npipeline = \"{}\"", bed.path("pipeline.toml"));
        std::fs::write(&config, text.replace("[detection]", &wired)).unwrap();
    });
    let bed = bed.await;
    let admin = people::first(&bed, &bed.client("eu-1")).await;
    let callee = free_address();
    let _callee = sipp(&bed, "answer", &format!("-i 127.0.0.1 -p {} -m 1", callee.port()));
    let (_kamailio, exchange) = kamailio(&bed, callee).await;
    let alerts = async || admin.get("/v1/alerts").await.is(200).json()["alerts"].as_array().unwrap().clone();

    play(&bed, "register", &format!("-i {OFFICE} -s 2002 -au 2002 -ap right -m 25 {exchange}")).await;
    for (scenario, password, times, rule) in
        [("guess", "wrong", 25, "sip_guessing"), ("register", "right", 1, "sip_guessing_succeeded")]
    {
        play(&bed, scenario, &format!("-i {GUESSER} -s 2001 -au 2001 -ap {password} -m {times} {exchange}")).await;
        let alert = until(rule, async || alerts().await.into_iter().find(|alert| alert["rule"] == rule)).await;
        let whole = admin.get(&format!("/v1/alerts/{}", alert["id"].as_str().unwrap())).await.is(200).json();
        let names = |entity: &str| whole["entities"].as_array().unwrap().contains(&json!(entity));
        assert!(names("user:2001") && names(&format!("address:{GUESSER}")), "{whole:#}");
        assert!(!names("user:2999") && !names(&format!("address:{FORGED}")), "{whole:#}");
    }
    // Detection has passed the routine registrations, which came first.
    let all = Value::from(alerts().await).to_string();
    assert!(!all.contains(OFFICE), "{all}");

    play(&bed, "call", &format!("-i {GUESSER} -s 005352345678 -au 2001 -ap right -m 1 {exchange}")).await;
    let record = until("the record of the call", async || call(&bed)).await;
    for (field, value) in [
        ("/user/name", "2001"),
        ("/src_endpoint/ip", GUESSER),
        ("/call/direction", "outbound"),
        ("/call/destination", "+5352345678"),
        ("/call/country", "53"),
        ("/call/outcome", "answered"),
    ] {
        assert_eq!(record.pointer(field), Some(&json!(value)), "{record:#}");
    }
    bed.assert_no_panic();
}
