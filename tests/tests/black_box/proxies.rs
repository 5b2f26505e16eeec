//! Debian's nginx and HAProxy in front of a node, with the configurations of `docs/operate/load-balancers.md`.

use crate::client::Client;
use crate::harness::{START_ATTEMPTS_MAX, TIMEOUT, TestCluster, holdfast, output_text, wait_until};
use crate::people::{self, CHOSEN_PASSWORD, login};
use reqwest::Method;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::fs::File;
use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpSocket;

const NODE: &str = "eu-1";
/// Two clients.
const ANN: &str = "127.0.0.11";
const BOB: &str = "127.0.0.12";
/// The source addresses of the proxies, in the order of [`proxy_configs`].
const PROXY_SOURCES: [&str; 5] = ["127.0.0.21", "127.0.0.22", "127.0.0.23", "127.0.0.24", "127.0.0.25"];
const TRUSTED_PROXIES: &str = r#"
[api.proxies]
x_forwarded_for = ["127.0.0.21", "127.0.0.24"]
forwarded = ["127.0.0.22"]
proxy_protocol = ["127.0.0.23", "127.0.0.25"]
"#;
const STREAM_MODULES: [&str; 2] =
    ["/usr/lib/nginx/modules/ngx_stream_module.so", "/usr/lib64/nginx/modules/ngx_stream_module.so"];
/// The number of failed logins that locks an address.
const LOCKOUT_FAILURES: usize = 100;

/// A running proxy.
struct Proxy {
    child: Child,
    address: SocketAddr,
}

impl Drop for Proxy {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Returns the blocks of the page that are in this language.
fn page_code_blocks<const N: usize>(language: &str) -> [String; N] {
    let page = std::fs::read_to_string("../docs/operate/load-balancers.md").unwrap();
    let blocks = page.split("```").skip(1).step_by(2);
    let matching: Vec<String> = blocks.filter_map(|block| block.strip_prefix(language)).map(str::to_owned).collect();
    matching.try_into().expect("each block of the page is tested")
}

/// Returns each proxy's binary and configuration.
fn proxy_configs() -> [(&'static str, String); 5] {
    let module = STREAM_MODULES.into_iter().find(|path| Path::new(path).exists());
    let module = module.expect("libnginx-mod-stream is installed, as by ./dev test");
    for binary in ["nginx", "haproxy"] {
        assert!(system_command(binary).arg("-v").output().is_ok(), "{binary} is not installed; ./dev test installs it");
    }
    let [http, forwarded, stream] = page_code_blocks::<3>("nginx");
    let [haproxy_http, haproxy_tcp] = page_code_blocks::<2>("haproxy");
    let line = http.lines().find(|line| line.contains("X-Forwarded-For")).unwrap();
    // One process, so that killing it leaves no worker; and no folder of the system, which only root may write.
    let main = format!("load_module {module};\ndaemon off;\nmaster_process off;\npid nginx.pid;\nevents {{}}\n");
    let folders = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map(|name| format!("{name}_temp_path {name};"));
    let in_http = |servers: &str| format!("{main}http {{\naccess_log off;\n{}\n{servers}}}\n", folders.join("\n"));
    [
        ("nginx", in_http(&http)),
        ("nginx", in_http(&http.replace(line, &forwarded))),
        ("nginx", format!("{main}{stream}")),
        ("haproxy", haproxy_http),
        ("haproxy", haproxy_tcp),
    ]
}

/// Returns a command that also finds its binary in `/usr/sbin`, which only root has in its path.
fn system_command(binary: &str) -> Command {
    let system = Path::new("/usr/sbin").join(binary);
    if system.exists() { Command::new(system) } else { Command::new(binary) }
}

fn node_api_address(cluster: &TestCluster) -> SocketAddr {
    cluster.description.node_by_name(NODE).unwrap().1.api.socket_address().unwrap()
}

fn connect(cluster: &TestCluster, address: SocketAddr, source_ip: &str) -> Client {
    Client::new(address, Path::new(&cluster.path("ca.pem")), Some(source_ip.parse().unwrap()))
}

impl Proxy {
    /// Starts a proxy on a free port, with the addresses and files of the page replaced.
    fn spawn(cluster: &TestCluster, binary: &str, config: &str, source: &str) -> Self {
        let folder = cluster.path(source);
        std::fs::create_dir_all(&folder).unwrap();
        let read = |name: &str| std::fs::read_to_string(cluster.path(name)).unwrap();
        let certificate = read("nodes/eu-1/api.pem");
        let key = read("nodes/eu-1/api.key");
        let address = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        let config = config
            .replace("listen 443", &format!("listen {address}"))
            .replace("bind :443", &format!("bind {address}"))
            .replace("10.1.0.11:7401", &node_api_address(cluster).to_string())
            .replace("10.1.0.12:7401", &node_api_address(cluster).to_string())
            .replace("10.1.0.5", source)
            .replace("api.example.com", "localhost")
            .replace("/etc/ssl/holdfast", &folder);
        assert!(!config.contains("10.1.") && config.contains(&address.to_string()), "{config}");
        let files = [
            ("api-and-key.pem", format!("{certificate}{key}")),
            ("api.pem", certificate),
            ("api.key", key),
            ("ca.pem", read("ca.pem")),
            ("proxy.conf", config),
        ];
        for (name, content) in files {
            std::fs::write(format!("{folder}/{name}"), content).unwrap();
        }
        let mut command = system_command(binary);
        match binary {
            "nginx" => command.args(["-p", folder.as_str(), "-e", "stderr", "-c"]),
            // In the foreground, and without sharing a port that is taken.
            _ => command.args(["-db", "-dR", "-f"]),
        };
        command.arg(format!("{folder}/proxy.conf")).stdin(Stdio::null()).stdout(Stdio::null());
        command.stderr(File::create(format!("{folder}/log")).unwrap());
        Self { child: command.spawn().unwrap(), address }
    }

    /// Starts a proxy, and waits until a request passes it. Takes another port if the first is in use.
    async fn start(cluster: &TestCluster, binary: &str, config: &str, source: &str) -> Self {
        for _ in 0..START_ATTEMPTS_MAX {
            let mut proxy = Self::spawn(cluster, binary, config, source);
            let anonymous = connect(cluster, proxy.address, ANN);
            let condition = format!("{binary} at {source} passes requests on");
            let is_running = wait_until(&condition, async || {
                if proxy.child.try_wait().unwrap().is_some() {
                    return Some(false);
                }
                let response = anonymous.request(Method::GET, "/readyz").try_send().await.ok()?;
                (response.status == 200).then_some(true)
            })
            .await;
            if is_running {
                return proxy;
            }
            let log = std::fs::read_to_string(cluster.path(&format!("{source}/log"))).unwrap();
            assert!(log.contains("in use"), "{binary} ended:\n{log}");
        }
        panic!("{binary} did not start in {START_ATTEMPTS_MAX} attempts");
    }
}

/// Starts a node and all proxies, and returns them with the first administrator, who connects directly.
async fn start_with_proxies() -> (TestCluster, Vec<Proxy>, Client) {
    let configs = proxy_configs();
    let cluster = TestCluster::start_configured(&["--regions", "eu", "--nodes", "1"], |cluster| {
        append_config(cluster, TRUSTED_PROXIES)
    })
    .await;
    let mut proxies = Vec::new();
    for ((binary, config), source) in configs.iter().zip(PROXY_SOURCES) {
        proxies.push(Proxy::start(&cluster, binary, config, source).await);
    }
    let admin = people::login_first_admin(&cluster, &cluster.client(NODE)).await;
    (cluster, proxies, admin)
}

fn append_config(cluster: &TestCluster, section: &str) {
    let text = std::fs::read_to_string(cluster.config_path(NODE)).unwrap();
    std::fs::write(cluster.config_path(NODE), format!("{text}\n{section}")).unwrap();
}

/// Returns the addresses of all proxies, and the node's own.
fn entry_addresses(cluster: &TestCluster, proxies: &[Proxy]) -> Vec<SocketAddr> {
    proxies.iter().map(|proxy| proxy.address).chain([node_api_address(cluster)]).collect()
}

/// Returns the addresses in the audit log's entries of an action.
async fn logged_addresses(auditor: &Client, action: &str) -> BTreeSet<String> {
    let list = auditor.get(&format!("/v1/audit/entries?limit=500&action={action}")).await.assert_status(200).json();
    let address = |entry: &Value| entry["event"]["address"].as_str().unwrap().to_owned();
    list["entries"].as_array().unwrap().iter().map(address).collect()
}

/// Returns whether a TLS server responds to a client hello that follows these bytes.
async fn accepts_tls_after(address: SocketAddr, prefix: &str) -> bool {
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let tls = rustls::ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
    let tls = tls.with_root_certificates(rustls::RootCertStore::empty()).with_no_client_auth();
    let mut connection = rustls::ClientConnection::new(Arc::new(tls), "localhost".try_into().unwrap()).unwrap();
    let mut sent = prefix.as_bytes().to_vec();
    connection.write_tls(&mut sent).unwrap();
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(SocketAddr::new(BOB.parse().unwrap(), 0)).unwrap();
    let mut stream = socket.connect(address).await.unwrap();
    stream.write_all(&sent).await.unwrap();
    // A handshake record begins with 0x16.
    tokio::time::timeout(TIMEOUT, stream.read_u8()).await.unwrap().is_ok_and(|first| first == 0x16)
}

#[tokio::test]
async fn client_address_is_preserved_behind_every_proxy() {
    let (cluster, proxies, admin) = start_with_proxies().await;
    let addresses = entry_addresses(&cluster, &proxies);
    let auditor = people::create_user(&admin, "petra", "platform", json!([{"role": "auditor"}])).await;
    let service_account = json!({"name": "watcher", "grants": [{"role": "soc"}], "networks": [ANN]});
    let secret = admin.post("/v1/programs", service_account).await.assert_status(201).json()["secret"]
        .as_str()
        .unwrap()
        .to_owned();
    let mut tokens = vec![secret];
    for proxy in &proxies {
        tokens.push(login(&connect(&cluster, proxy.address, ANN), "petra", CHOSEN_PASSWORD, None).await.token.unwrap());
    }

    // The client keeps its sessions on every way to the node.
    for &address in &addresses {
        let ann = connect(&cluster, address, ANN);
        for token in &tokens {
            assert_eq!(
                ann.with_token(token).get("/v1/me").await.assert_status(200).json()["address"],
                ANN,
                "{address}"
            );
        }
    }
    assert_eq!(logged_addresses(&auditor, "login").await, BTreeSet::from(["127.0.0.1".to_owned(), ANN.to_owned()]));
    assert_eq!(logged_addresses(&auditor, "session.refused").await, BTreeSet::new());

    // Another client cannot use any of these sessions, whichever address it claims in its headers.
    let claims = [
        (ANN.to_owned(), format!("for={ANN}")),
        (format!("{ANN}, {}", PROXY_SOURCES[0]), format!("for={ANN}, for={}", PROXY_SOURCES[1])),
        (format!("{ANN}, \""), format!("for={ANN};by=\"")),
    ];
    for &address in &addresses {
        let bob = connect(&cluster, address, BOB);
        for token in &tokens {
            bob.with_token(token).get("/v1/me").await.assert_problem(401, "session-ip-mismatch");
            for (x_forwarded_for, forwarded) in &claims {
                let request =
                    bob.with_token(token).request(Method::GET, "/v1/me").header("x-forwarded-for", x_forwarded_for);
                request.header("forwarded", forwarded).send().await.assert_problem(401, "session-ip-mismatch");
            }
        }
        assert!(accepts_tls_after(address, "").await, "{address}");
        assert!(!accepts_tls_after(address, &format!("PROXY TCP4 {ANN} 127.0.0.1 4711 443\r\n")).await, "{address}");
    }
    assert_eq!(logged_addresses(&auditor, "session.refused").await, BTreeSet::from([BOB.to_owned()]));
    let alerts = wait_until("an alert names the other client", async || {
        let alerts = admin.get("/v1/alerts").await.assert_status(200).text;
        alerts.contains(BOB).then_some(alerts)
    })
    .await;
    assert!(!PROXY_SOURCES.iter().any(|source| alerts.contains(*source)), "{alerts}");
    cluster.assert_no_panic();
}

#[tokio::test]
async fn login_lockout_behind_proxy_applies_only_to_offending_client() {
    let (cluster, proxies, admin) = start_with_proxies().await;
    let auditor = people::create_user(&admin, "petra", "platform", json!([{"role": "auditor"}])).await;
    // The address is locked only if the failures through all proxies count for it.
    let bobs: Vec<Client> = proxies.iter().map(|proxy| connect(&cluster, proxy.address, BOB)).collect();
    for (number, bob) in bobs.iter().cycle().take(LOCKOUT_FAILURES).enumerate() {
        let guess = json!({"login": format!("nobody-{number}"), "password": CHOSEN_PASSWORD});
        bob.post("/v1/sessions", guess).await.assert_problem(401, "credentials-refused");
    }
    for address in entry_addresses(&cluster, &proxies) {
        let credentials = json!({"login": "petra", "password": CHOSEN_PASSWORD});
        connect(&cluster, address, BOB)
            .post("/v1/sessions", credentials.clone())
            .await
            .assert_problem(429, "too-many-requests");
        connect(&cluster, address, ANN).post("/v1/sessions", credentials).await.assert_status(201);
    }
    assert_eq!(logged_addresses(&auditor, "login.failed").await, BTreeSet::from([BOB.to_owned()]));

    // A proxy's own requests pass a health check, and log nobody in.
    for source in PROXY_SOURCES {
        let proxy = cluster.client_from(NODE, source);
        proxy.get("/readyz").await.assert_status(200);
        let refused = proxy.post("/v1/sessions", json!({"login": "petra", "password": CHOSEN_PASSWORD})).await;
        assert!(refused.assert_problem(400, "malformed").text.contains("api.proxies"), "{source}");
    }
    let log = std::fs::read_to_string(cluster.log_path(NODE)).unwrap();
    assert!(!log.contains("api.proxies"), "HAProxy's health checks were refused:\n{log}");
}

#[test]
fn proxy_setting_rejects_trusting_all_addresses() {
    let cluster = TestCluster::init(&["--regions", "eu", "--nodes", "1"]);
    // The page's second TOML block is tested with real proxies, in `tests/s3`.
    let [section, _] = page_code_blocks::<2>("toml");
    append_config(&cluster, &section);
    let accepted = holdfast(&["check-config", &cluster.config_path(NODE)]);
    assert!(accepted.status.success(), "{}", output_text(&accepted));
    append_config(&cluster, "forwarded = [\"0.0.0.0/0\"]\n");
    let refused = holdfast(&["check-config", &cluster.config_path(NODE)]);
    let message = output_text(&refused);
    assert!(!refused.status.success() && message.contains("api.proxies.forwarded: '0.0.0.0/0'"), "{message}");
}
