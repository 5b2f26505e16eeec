//! Debian's nginx and HAProxy in front of a node, with the configurations of `docs/operate/load-balancers.md`.

use crate::bed::{ATTEMPTS, Bed, WITHIN, holdfast, said, until};
use crate::client::Client;
use crate::people::{self, CHOSEN, login};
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
/// The source addresses of the proxies, in the order of [`configurations`].
const SOURCES: [&str; 5] = ["127.0.0.21", "127.0.0.22", "127.0.0.23", "127.0.0.24", "127.0.0.25"];
const TRUSTED: &str = r#"
[api.proxies]
x_forwarded_for = ["127.0.0.21", "127.0.0.24"]
forwarded = ["127.0.0.22"]
proxy_protocol = ["127.0.0.23", "127.0.0.25"]
"#;
const STREAM_MODULES: [&str; 2] =
    ["/usr/lib/nginx/modules/ngx_stream_module.so", "/usr/lib64/nginx/modules/ngx_stream_module.so"];
/// The number of failed logins that locks an address.
const FAILURES: usize = 100;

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
fn blocks<const N: usize>(language: &str) -> [String; N] {
    let page = std::fs::read_to_string("../docs/operate/load-balancers.md").unwrap();
    let all = page.split("```").skip(1).step_by(2);
    let found: Vec<String> = all.filter_map(|block| block.strip_prefix(language)).map(str::to_owned).collect();
    found.try_into().expect("each block of the page is tested")
}

/// Returns each proxy's binary and configuration.
fn configurations() -> [(&'static str, String); 5] {
    let module = STREAM_MODULES.into_iter().find(|path| Path::new(path).exists());
    let module = module.expect("libnginx-mod-stream is installed, as by ./dev test");
    for program in ["nginx", "haproxy"] {
        assert!(command(program).arg("-v").output().is_ok(), "{program} is not installed; ./dev test installs it");
    }
    let [http, forwarded, stream] = blocks::<3>("nginx");
    let [haproxy_http, haproxy_tcp] = blocks::<2>("haproxy");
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
fn command(program: &str) -> Command {
    let system = Path::new("/usr/sbin").join(program);
    if system.exists() { Command::new(system) } else { Command::new(program) }
}

fn api_of(bed: &Bed) -> SocketAddr {
    bed.cluster.node_by_name(NODE).unwrap().1.api.socket_address().unwrap()
}

fn client(bed: &Bed, at: SocketAddr, from: &str) -> Client {
    Client::new(at, Path::new(&bed.path("ca.pem")), Some(from.parse().unwrap()))
}

impl Proxy {
    /// Starts a proxy on a free port, with the addresses and files of the page replaced.
    fn spawn(bed: &Bed, program: &str, configuration: &str, source: &str) -> Self {
        let folder = bed.path(source);
        std::fs::create_dir_all(&folder).unwrap();
        let read = |name: &str| std::fs::read_to_string(bed.path(name)).unwrap();
        let certificate = read("nodes/eu-1/api.pem");
        let key = read("nodes/eu-1/api.key");
        let address = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        let configuration = configuration
            .replace("listen 443", &format!("listen {address}"))
            .replace("bind :443", &format!("bind {address}"))
            .replace("10.1.0.11:7401", &api_of(bed).to_string())
            .replace("10.1.0.12:7401", &api_of(bed).to_string())
            .replace("10.1.0.5", source)
            .replace("api.example.com", "localhost")
            .replace("/etc/ssl/holdfast", &folder);
        assert!(!configuration.contains("10.1.") && configuration.contains(&address.to_string()), "{configuration}");
        let files = [
            ("api-and-key.pem", format!("{certificate}{key}")),
            ("api.pem", certificate),
            ("api.key", key),
            ("ca.pem", read("ca.pem")),
            ("proxy.conf", configuration),
        ];
        for (name, content) in files {
            std::fs::write(format!("{folder}/{name}"), content).unwrap();
        }
        let mut command = command(program);
        match program {
            "nginx" => command.args(["-p", folder.as_str(), "-e", "stderr", "-c"]),
            // In the foreground, and without sharing a port that is taken.
            _ => command.args(["-db", "-dR", "-f"]),
        };
        command.arg(format!("{folder}/proxy.conf")).stdin(Stdio::null()).stdout(Stdio::null());
        command.stderr(File::create(format!("{folder}/log")).unwrap());
        Self { child: command.spawn().unwrap(), address }
    }

    /// Starts a proxy, and waits until a request passes it. Takes another port if the first is in use.
    async fn start(bed: &Bed, program: &str, configuration: &str, source: &str) -> Self {
        for _ in 0..ATTEMPTS {
            let mut proxy = Self::spawn(bed, program, configuration, source);
            let anyone = client(bed, proxy.address, ANN);
            let what = format!("{program} at {source} passes requests on");
            let is_running = until(&what, async || {
                if proxy.child.try_wait().unwrap().is_some() {
                    return Some(false);
                }
                let answer = anyone.ask(Method::GET, "/readyz").try_send().await.ok()?;
                (answer.status == 200).then_some(true)
            })
            .await;
            if is_running {
                return proxy;
            }
            let log = std::fs::read_to_string(bed.path(&format!("{source}/log"))).unwrap();
            assert!(log.contains("in use"), "{program} ended:\n{log}");
        }
        panic!("{program} did not start in {ATTEMPTS} attempts");
    }
}

/// Starts a node and all proxies, and returns them with the first administrator, who connects directly.
async fn start() -> (Bed, Vec<Proxy>, Client) {
    let configurations = configurations();
    let bed = Bed::start_changed(&["--regions", "eu", "--nodes", "1"], |bed| trust(bed, TRUSTED)).await;
    let mut proxies = Vec::new();
    for ((program, configuration), source) in configurations.iter().zip(SOURCES) {
        proxies.push(Proxy::start(&bed, program, configuration, source).await);
    }
    let admin = people::first(&bed, &bed.client(NODE)).await;
    (bed, proxies, admin)
}

fn trust(bed: &Bed, section: &str) {
    let text = std::fs::read_to_string(bed.config(NODE)).unwrap();
    std::fs::write(bed.config(NODE), format!("{text}\n{section}")).unwrap();
}

/// Returns the addresses of all proxies, and the node's own.
fn entrances(bed: &Bed, proxies: &[Proxy]) -> Vec<SocketAddr> {
    proxies.iter().map(|proxy| proxy.address).chain([api_of(bed)]).collect()
}

/// Returns the addresses in the audit log's entries of an action.
async fn logged(auditor: &Client, action: &str) -> BTreeSet<String> {
    let list = auditor.get(&format!("/v1/audit/entries?limit=500&action={action}")).await.is(200).json();
    let address = |entry: &Value| entry["event"]["address"].as_str().unwrap().to_owned();
    list["entries"].as_array().unwrap().iter().map(address).collect()
}

/// Returns whether a TLS server responds to a client hello that follows these bytes.
async fn is_greeted(at: SocketAddr, before: &str) -> bool {
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let tls = rustls::ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
    let tls = tls.with_root_certificates(rustls::RootCertStore::empty()).with_no_client_auth();
    let mut connection = rustls::ClientConnection::new(Arc::new(tls), "localhost".try_into().unwrap()).unwrap();
    let mut sent = before.as_bytes().to_vec();
    connection.write_tls(&mut sent).unwrap();
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(SocketAddr::new(BOB.parse().unwrap(), 0)).unwrap();
    let mut stream = socket.connect(at).await.unwrap();
    stream.write_all(&sent).await.unwrap();
    // A handshake record begins with 0x16.
    tokio::time::timeout(WITHIN, stream.read_u8()).await.unwrap().is_ok_and(|first| first == 0x16)
}

#[tokio::test]
async fn sessions_secrets_logs_and_alerts_have_the_client_s_address_behind_every_proxy() {
    let (bed, proxies, admin) = start().await;
    let entrances = entrances(&bed, &proxies);
    let auditor = people::person(&admin, "petra", "platform", json!([{"role": "auditor"}])).await;
    let program = json!({"name": "watcher", "grants": [{"role": "soc"}], "networks": [ANN]});
    let secret = admin.post("/v1/programs", program).await.is(201).json()["secret"].as_str().unwrap().to_owned();
    let mut tokens = vec![secret];
    for proxy in &proxies {
        tokens.push(login(&client(&bed, proxy.address, ANN), "petra", CHOSEN, None).await.token.unwrap());
    }

    // The client keeps its sessions on every way to the node.
    for &at in &entrances {
        let ann = client(&bed, at, ANN);
        for token in &tokens {
            assert_eq!(ann.with(token).get("/v1/me").await.is(200).json()["address"], ANN, "{at}");
        }
    }
    assert_eq!(logged(&auditor, "login").await, BTreeSet::from(["127.0.0.1".to_owned(), ANN.to_owned()]));
    assert_eq!(logged(&auditor, "session.refused").await, BTreeSet::new());

    // Another client gets none of them, whatever it says about itself.
    let claims = [
        (ANN.to_owned(), format!("for={ANN}")),
        (format!("{ANN}, {}", SOURCES[0]), format!("for={ANN}, for={}", SOURCES[1])),
        (format!("{ANN}, \""), format!("for={ANN};by=\"")),
    ];
    for &at in &entrances {
        let bob = client(&bed, at, BOB);
        for token in &tokens {
            bob.with(token).get("/v1/me").await.problem(401, "session-ip-mismatch");
            for (plain, standard) in &claims {
                let ask = bob.with(token).ask(Method::GET, "/v1/me").header("x-forwarded-for", plain);
                ask.header("forwarded", standard).send().await.problem(401, "session-ip-mismatch");
            }
        }
        assert!(is_greeted(at, "").await, "{at}");
        assert!(!is_greeted(at, &format!("PROXY TCP4 {ANN} 127.0.0.1 4711 443\r\n")).await, "{at}");
    }
    assert_eq!(logged(&auditor, "session.refused").await, BTreeSet::from([BOB.to_owned()]));
    let alerts = until("an alert names the other client", async || {
        let alerts = admin.get("/v1/alerts").await.is(200).text;
        alerts.contains(BOB).then_some(alerts)
    })
    .await;
    assert!(!SOURCES.iter().any(|source| alerts.contains(*source)), "{alerts}");
    bed.assert_no_panic();
}

#[tokio::test]
async fn failed_logins_lock_their_client_out_and_no_other_client_of_the_proxy() {
    let (bed, proxies, admin) = start().await;
    let auditor = people::person(&admin, "petra", "platform", json!([{"role": "auditor"}])).await;
    // The address is locked only if the failures through all proxies count for it.
    let bobs: Vec<Client> = proxies.iter().map(|proxy| client(&bed, proxy.address, BOB)).collect();
    for (number, bob) in bobs.iter().cycle().take(FAILURES).enumerate() {
        let guess = json!({"login": format!("nobody-{number}"), "password": CHOSEN});
        bob.post("/v1/sessions", guess).await.problem(401, "credentials-refused");
    }
    for at in entrances(&bed, &proxies) {
        let right = json!({"login": "petra", "password": CHOSEN});
        client(&bed, at, BOB).post("/v1/sessions", right.clone()).await.problem(429, "too-many-requests");
        client(&bed, at, ANN).post("/v1/sessions", right).await.is(201);
    }
    assert_eq!(logged(&auditor, "login.failed").await, BTreeSet::from([BOB.to_owned()]));

    // A proxy's own requests pass a health check, and log nobody in.
    for source in SOURCES {
        let proxy = bed.client_from(NODE, source);
        proxy.get("/readyz").await.is(200);
        let refused = proxy.post("/v1/sessions", json!({"login": "petra", "password": CHOSEN})).await;
        assert!(refused.problem(400, "malformed").text.contains("api.proxies"), "{source}");
    }
    let log = std::fs::read_to_string(bed.log(NODE)).unwrap();
    assert!(!log.contains("api.proxies"), "HAProxy's health checks were refused:\n{log}");
}

#[test]
fn the_setting_of_the_page_is_accepted_and_one_that_trusts_everybody_is_not() {
    let bed = Bed::init(&["--regions", "eu", "--nodes", "1"]);
    // The second one is tried with real proxies, in `tests/s3`.
    let [section, _] = blocks::<2>("toml");
    trust(&bed, &section);
    let accepted = holdfast(&["check-config", &bed.config(NODE)]);
    assert!(accepted.status.success(), "{}", said(&accepted));
    trust(&bed, "forwarded = [\"0.0.0.0/0\"]\n");
    let refused = holdfast(&["check-config", &bed.config(NODE)]);
    let message = said(&refused);
    assert!(!refused.status.success() && message.contains("api.proxies.forwarded: '0.0.0.0/0'"), "{message}");
}
