//! Debian's rsyslog and nginx as the senders of a node, with the formats that they come with.

use crate::client::Client;
use crate::harness::{TestCluster, rule_pack_path, wait_until};
use crate::people;
use serde_json::Value;
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

const RSYSLOG: &str = "/usr/sbin/rsyslogd";
const NGINX: &str = "/usr/sbin/nginx";
const TOKEN: &str = "sixteen-bytes-or-more";
const TOPOLOGY: &str = r#"
[sources.forwarded]
type = "syslog"
mode = "tcp"
address = "TCP"

[sources.bulk]
type = "http"
address = "HTTP"
token = "bulk.token"

[sources.web-syslog]
type = "syslog"
mode = "udp"
address = "UDP"

[sources.web-file]
type = "file"
paths = ["access.log"]
format = "syslog"
poll_milliseconds = 50

[transforms.requests]
type = "normalise"
inputs = ["web-syslog", "web-file"]

[sinks.detector]
inputs = ["forwarded", "bulk", "web-syslog", "web-file"]

[sinks.seen]
type = "directory"
inputs = ["requests"]
folder = "seen"
"#;
const TRAVERSAL_RULE: &str = "
title: Path traversal in a query
name: path_traversal
logsource: {category: webserver}
detection:
  selection:
    cs-method: GET
    cs-uri-query|contains: '../../'
    sc-status: 204
  condition: selection
level: high
";
/// Requests with the path and the status of their events: two ordinary ones, an empty one, and the beginning of TLS.
const REQUESTS: [(&[u8], Option<&str>, u64); 4] = [
    (b"GET /index.html?lang=de HTTP/1.0\r\nUser-Agent: say \"hi\"\r\n\r\n", Some("/index.html"), 204),
    (b"GET /download?file=../../report.pdf HTTP/1.0\r\n\r\n", Some("/download"), 204),
    (b"\r\n", None, 400),
    (b"\x16\x03\x01", Some(r"\x16\x03\x01"), 400),
];

/// A running sender. Its errors go to the output of the test.
struct SenderProcess(Child);

impl SenderProcess {
    fn start(binary: &str, arguments: &[&str]) -> Self {
        Self(Command::new(binary).args(arguments).stdin(Stdio::null()).stdout(Stdio::null()).spawn().unwrap())
    }
}

impl Drop for SenderProcess {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[tokio::test]
async fn rsyslog_and_nginx_events_raise_alerts() {
    for binary in [RSYSLOG, NGINX] {
        assert!(Path::new(binary).exists(), "{binary} is not installed; ./dev test installs it");
    }
    let pack = tempfile::tempdir().unwrap();
    std::fs::copy(format!("{}/linux-ssh.yml", rule_pack_path()), pack.path().join("linux-ssh.yml")).unwrap();
    std::fs::write(pack.path().join("web.yml"), TRAVERSAL_RULE).unwrap();
    let [tcp, http] =
        [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap()).map(|listener| listener.local_addr().unwrap());
    let udp = UdpSocket::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let arguments = ["--regions", "eu", "--nodes", "1", "--rules", pack.path().to_str().unwrap()];
    let cluster = TestCluster::start_configured(&arguments, |cluster| {
        let addresses = [("TCP", tcp), ("HTTP", http), ("UDP", udp)];
        let topology = addresses
            .iter()
            .fold(TOPOLOGY.to_owned(), |text, (name, address)| text.replace(*name, &address.to_string()));
        std::fs::write(cluster.path("pipeline.toml"), topology).unwrap();
        std::fs::write(cluster.path("bulk.token"), TOKEN).unwrap();
        let config = cluster.config_path("eu-1");
        let text = std::fs::read_to_string(&config).unwrap();
        let with_pipeline = format!("[detection]\npipeline = \"{}\"", cluster.path("pipeline.toml"));
        std::fs::write(&config, text.replace("[detection]", &with_pipeline)).unwrap();
    });
    let cluster = cluster.await;
    let admin = people::login_first_admin(&cluster, &cluster.client("eu-1")).await;
    check_rsyslog(&cluster, &admin, tcp, http).await;
    check_nginx(&cluster, &admin, udp).await;
    cluster.assert_no_panic();
}

/// Logs failed logins as sshd does, from one address for each of rsyslog's ways to forward them.
async fn check_rsyslog(cluster: &TestCluster, admin: &Client, tcp: SocketAddr, http: SocketAddr) {
    let forward = format!(r#"type="omfwd" target="127.0.0.1" port="{}" protocol="tcp""#, tcp.port());
    let bulk = format!(r#"type="omelasticsearch" server="127.0.0.1" serverport="{}""#, http.port());
    let actions = [
        ("203.0.113.1", format!(r#"{forward} template="RSYSLOG_SyslogProtocol23Format""#)),
        ("203.0.113.2", format!(r#"{forward} template="RSYSLOG_SyslogProtocol23Format" TCP_Framing="octet-counted""#)),
        ("203.0.113.3", format!(r#"{forward} template="RSYSLOG_ForwardFormat""#)),
        ("203.0.113.4", format!(r#"{forward} template="RSYSLOG_TraditionalForwardFormat""#)),
        ("203.0.113.5", format!(r#"{bulk} bulkmode="on" uid="rsyslog" pwd="{TOKEN}""#)),
    ];
    let config = cluster.path("rsyslog.conf");
    let socket = cluster.path("log");
    let mut lines = vec![
        r#"module(load="imuxsock" SysSock.Use="off")"#.to_owned(),
        r#"module(load="omelasticsearch")"#.to_owned(),
        format!(r#"input(type="imuxsock" Socket="{socket}")"#),
    ];
    lines.extend(
        actions.iter().map(|(address, action)| format!(r#"if $msg contains "{address} " then action({action})"#)),
    );
    std::fs::write(&config, lines.join("\n") + "\n").unwrap();
    for source in [tcp, http] {
        wait_until("the source listens", async || TcpStream::connect(source).await.ok()).await;
    }
    // The traditional format has no zone, and is read as UTC.
    let _rsyslog = SenderProcess::start("env", &["TZ=UTC", RSYSLOG, "-n", "-i", "NONE", "-f", &config]);
    let log = UnixDatagram::unbound().unwrap();
    wait_until("rsyslog listens", async || log.connect(&socket).ok()).await;
    for (address, _) in &actions {
        for port in 4000..4005 {
            let line = format!("<38>sshd[812]: Failed password for root from {address} port {port} ssh2");
            log.send(line.as_bytes()).unwrap();
        }
    }
    for (address, action) in &actions {
        let is_raised = async || has_alert(admin, "ssh_brute_force", address).await.then_some(());
        wait_until(&format!("an alert through {action}"), is_raised).await;
    }
}

/// Sends requests that nginx logs twice: to a file and by syslog.
async fn check_nginx(cluster: &TestCluster, admin: &Client, udp: SocketAddr) {
    let address = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    // One process, so that killing it leaves no worker; and no folder of the system, which only root may write.
    let folders = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map(|name| format!("{name}_temp_path {name};"));
    let text = format!(
        "daemon off; master_process off; pid nginx.pid; events {{}}
         http {{
           {}
           access_log access.log;
           access_log syslog:server={udp};
           server {{ listen {address}; return 204; }}
         }}",
        folders.join(" ")
    );
    let config = cluster.path("nginx.conf");
    std::fs::write(&config, text).unwrap();
    let _nginx = SenderProcess::start(NGINX, &["-p", &cluster.path(""), "-e", "stderr", "-c", &config]);
    let mut expected = Vec::new();
    for (request, path, status) in REQUESTS {
        let mut stream = wait_until("nginx listens", async || TcpStream::connect(address).await.ok()).await;
        stream.write_all(request).await.unwrap();
        let _ = stream.shutdown().await;
        let _ = stream.read_to_end(&mut Vec::new()).await;
        expected.extend([(Some("127.0.0.1"), path, Some(status)); 2]);
    }
    let count = expected.len();
    let events =
        wait_until("each request twice", async || Some(sink_events(cluster)).filter(|events| events.len() >= count))
            .await;
    let mut actual: Vec<_> = events
        .iter()
        .map(|event| (event["src_endpoint"]["ip"].as_str(), event["cs-uri-stem"].as_str(), event["sc-status"].as_u64()))
        .collect();
    actual.sort_unstable();
    expected.sort_unstable();
    assert_eq!(actual, expected, "{events:#?}");
    wait_until("the traversal", async || has_alert(admin, "path_traversal", "").await.then_some(())).await;
}

/// Returns the events that the sink `seen` has written.
fn sink_events(cluster: &TestCluster) -> Vec<Value> {
    let files = std::fs::read_dir(cluster.path("seen/event")).into_iter().flatten().flatten();
    let text: String = files.filter_map(|file| std::fs::read_to_string(file.path()).ok()).collect();
    text.lines().filter_map(|line| Some(serde_json::from_str::<Value>(line).ok()?["body"].clone())).collect()
}

async fn has_alert(admin: &Client, rule: &str, in_group: &str) -> bool {
    let list = admin.get(&format!("/v1/alerts?rule={rule}")).await.assert_status(200).json();
    list["alerts"].as_array().unwrap().iter().any(|alert| alert["group"].to_string().contains(in_group))
}
