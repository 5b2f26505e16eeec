//! The test harness: a cluster of real processes, created for one test and stopped with it.

use crate::client::Client;
use model::cluster::Cluster;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::sync::Mutex;
use std::time::Duration;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

/// The timeout for every condition that a test waits for.
pub const TIMEOUT: Duration = Duration::from_secs(30);
/// The interval of polling.
const POLL_INTERVAL: Duration = Duration::from_millis(25);
/// The number of attempts to start a cluster. Another process may take a port that was free a moment before; then a new
/// cluster is created.
pub const START_ATTEMPTS_MAX: usize = 5;
/// The line that every node gets in its `[recordings]` section. Without it, recordings would need a tenth of the disk
/// to be free.
pub const RESERVE_SETTING: &str = "reserve_mib = 64";

/// Calls `poll` until it returns a value. Panics with `condition` after [`TIMEOUT`].
pub async fn wait_until<T>(condition: &str, mut poll: impl AsyncFnMut() -> Option<T>) -> T {
    let polling = async {
        loop {
            if let Some(value) = poll().await {
                return value;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    tokio::time::timeout(TIMEOUT, polling).await.unwrap_or_else(|_| panic!("timed out after {TIMEOUT:?}: {condition}"))
}

/// Returns the path of the binary under test.
pub fn binary_path() -> PathBuf {
    let default_path = || std::env::current_exe().unwrap().ancestors().nth(2).unwrap().join("holdfast");
    let path = std::env::var_os("HOLDFAST_BINARY").map_or_else(default_path, PathBuf::from);
    assert!(path.is_file(), "no binary at {}: build it, or set HOLDFAST_BINARY", path.display());
    path
}

/// Runs `holdfast` with these arguments, and waits until it exits.
pub fn holdfast(arguments: &[&str]) -> Output {
    Command::new(binary_path())
        .args(arguments)
        .env("XDG_STATE_HOME", std::env::temp_dir())
        .output()
        .expect("the program can be run")
}

/// Returns the output of a command, from both streams.
pub fn output_text(output: &Output) -> String {
    format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr))
}

/// Returns the folder of the cluster's own rule pack. Tests run in their package's folder, but the program does not.
pub fn rule_pack_path() -> String {
    std::fs::canonicalize("../cluster/rules").expect("the pack is in the repository").display().to_string()
}

/// A placeholder in the arguments of `init` for a folder outside the cluster's. Each start attempt needs a new folder,
/// because `init` overwrites no keys.
pub const OUTSIDE_FOLDER: &str = "<outside>";

/// The credentials of the first administrator, from `holdfast init`.
pub struct AdminCredentials {
    pub login: String,
    pub password: String,
    pub totp: String,
}

/// A cluster in a temporary folder. Dropping it kills the nodes, and prints the end of their logs if the test failed.
pub struct TestCluster {
    folder: TempDir,
    pub description: Cluster,
    pub first_admin: AdminCredentials,
    processes: BTreeMap<String, Child>,
}

impl Drop for TestCluster {
    fn drop(&mut self) {
        for child in self.processes.values_mut() {
            let _ = child.kill();
            let _ = child.wait();
        }
        if std::thread::panicking() {
            for (_, node) in self.description.nodes() {
                let log = std::fs::read_to_string(self.log_path(&node.name)).unwrap_or_default();
                let tail: Vec<&str> = log.lines().rev().take(15).collect();
                eprintln!("--- the end of the log of {}", node.name);
                tail.into_iter().rev().for_each(|line| eprintln!("{line}"));
            }
        }
    }
}

impl TestCluster {
    /// Creates a cluster without starting it.
    pub fn init(arguments: &[&str]) -> Self {
        (0..100).map(|_| Self::init_once(arguments)).find(Self::claim_ports).expect("there are unclaimed ports")
    }

    /// Reserves the cluster's ports. Returns false if another test has reserved one: it looks free while that test's
    /// node is down.
    fn claim_ports(&self) -> bool {
        const PORTS_PER_NODE: usize = 5;
        static CLAIMED: Mutex<BTreeSet<u16>> = Mutex::new(BTreeSet::new());
        let links: Vec<u16> =
            self.description.nodes().filter_map(|(_, node)| Some(node.link.socket_address()?.port())).collect();
        let mut ports = links.iter().take(1).flat_map(|first| *first..).take(PORTS_PER_NODE * links.len()).collect();
        let mut claimed = CLAIMED.lock().unwrap();
        let is_free = claimed.is_disjoint(&ports);
        if is_free {
            claimed.append(&mut ports);
        }
        is_free
    }

    fn init_once(arguments: &[&str]) -> Self {
        let folder = TempDir::new().expect("a temporary folder can be created");
        let path = folder.path().join("cluster");
        let init = ["init", path.to_str().expect("the path is text"), "--base-port", "0", "--json"];
        let outside = folder.path().join("outside");
        let substituted =
            arguments.iter().map(|word| if *word == OUTSIDE_FOLDER { outside.to_str().unwrap() } else { word });
        let output = holdfast(&Vec::from_iter(init.into_iter().chain(substituted)));
        assert!(output.status.success(), "{}", output_text(&output));
        let credentials: serde_json::Value = serde_json::from_slice(&output.stdout).expect("init --json prints JSON");
        let text =
            |name: &str| credentials[name].as_str().unwrap_or_else(|| panic!("init printed no {name}")).to_owned();
        let description = std::fs::read_to_string(path.join("cluster.toml")).expect("init wrote a description");
        let cluster = Self {
            folder,
            description: Cluster::parse(&description).expect("the description can be read"),
            first_admin: AdminCredentials { login: text("login"), password: text("password"), totp: text("totp") },
            processes: BTreeMap::new(),
        };
        for (_, node) in cluster.description.nodes() {
            let config = std::fs::read_to_string(cluster.config_path(&node.name)).expect("init wrote a configuration");
            let config = config.replacen("[s3]\n", &format!("[recordings]\n{RESERVE_SETTING}\n\n[s3]\n"), 1);
            std::fs::write(cluster.config_path(&node.name), config).expect("a configuration can be written");
        }
        cluster
    }

    /// Starts a cluster and waits until every node is ready.
    pub async fn start(regions: &str, nodes: &str) -> Self {
        Self::start_with(&["--regions", regions, "--nodes", nodes]).await
    }

    /// Starts a cluster that `holdfast init` created with these arguments.
    pub async fn start_with(arguments: &[&str]) -> Self {
        Self::start_configured(arguments, |_| {}).await
    }

    /// Like [`TestCluster::start_with`], but calls `configure` on the new cluster before the nodes start.
    pub async fn start_configured(arguments: &[&str], configure: impl Fn(&Self)) -> Self {
        for _ in 0..START_ATTEMPTS_MAX {
            let mut cluster = Self::init(arguments);
            configure(&cluster);
            let names: Vec<String> = cluster.description.nodes().map(|(_, node)| node.name.clone()).collect();
            for name in &names {
                cluster.spawn(name, &["--first", "--bootstrap", &cluster.path("bootstrap.toml")]);
            }
            if cluster.wait_all_ready(&names).await {
                return cluster;
            }
        }
        panic!("no cluster started in {START_ATTEMPTS_MAX} attempts");
    }

    /// Waits until all nodes are ready. Returns false if one found its port taken.
    pub async fn wait_all_ready(&mut self, names: &[String]) -> bool {
        for name in names {
            let condition = format!("{name} is ready");
            let ready = wait_until(&condition, async || {
                if self.exit_status(name).is_some() {
                    let log = std::fs::read_to_string(self.log_path(name)).unwrap_or_default();
                    assert!(log.contains("in use"), "{name} ended:\n{log}");
                    return Some(false);
                }
                self.is_ready(name).await.then_some(true)
            });
            if !ready.await {
                return false;
            }
        }
        true
    }

    /// Returns a path in the cluster's folder.
    pub fn path(&self, relative: &str) -> String {
        self.folder.path().join("cluster").join(relative).to_str().expect("the path is text").to_owned()
    }

    /// Returns the folder that replaced [`OUTSIDE_FOLDER`].
    pub fn outside_folder(&self) -> PathBuf {
        self.folder.path().join("outside")
    }

    /// Returns the path of a node's configuration.
    pub fn config_path(&self, name: &str) -> String {
        self.path(&format!("nodes/{name}/node.toml"))
    }

    /// Returns the path of a node's log.
    pub fn log_path(&self, name: &str) -> PathBuf {
        self.folder.path().join(format!("{name}.log"))
    }

    /// Starts a node, which appends to its log.
    pub fn spawn(&mut self, name: &str, arguments: &[&str]) {
        self.spawn_command(Command::new(binary_path()), name, arguments);
    }

    /// Like [`TestCluster::spawn`], with a prepared command for the binary.
    pub fn spawn_command(&mut self, mut command: Command, name: &str, arguments: &[&str]) {
        let log = File::options().create(true).append(true).open(self.log_path(name)).expect("a log can be opened");
        command.args(["start", "--config", &self.config_path(name)]).args(arguments);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log);
        self.processes.insert(name.to_owned(), command.spawn().expect("the program can be started"));
    }

    /// Starts a node that ran before, and waits until it is ready.
    pub async fn restart(&mut self, name: &str) {
        self.spawn(name, &[]);
        self.wait_ready(name).await;
    }

    /// Waits until a node is ready.
    pub async fn wait_ready(&self, name: &str) {
        let deadline = tokio::time::Instant::now() + TIMEOUT;
        loop {
            let response = tokio::time::timeout(TIMEOUT, self.http_get(name, "/readyz")).await;
            if matches!(response, Ok(Some((200, _)))) {
                return;
            }
            if tokio::time::Instant::now() > deadline {
                let log = std::fs::read_to_string(self.log_path(name)).unwrap_or_default();
                panic!("{name} is not ready: {response:?}\n{}", log.lines().last().unwrap_or_default());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Whether a node reports that it is ready.
    pub async fn is_ready(&self, name: &str) -> bool {
        self.http_get(name, "/readyz").await.is_some_and(|(status, _)| status == 200)
    }

    /// Returns the id of a node's process.
    pub fn process_id(&self, name: &str) -> u32 {
        self.processes[name].id()
    }

    /// Kills a node at once.
    pub fn kill(&mut self, name: &str) {
        let mut child = self.processes.remove(name).expect("the node runs");
        child.kill().expect("a child can be killed");
        child.wait().expect("a killed child ends");
    }

    /// Sends SIGTERM to a node.
    pub fn terminate(&self, name: &str) {
        self.signal(name, "TERM");
    }

    pub fn signal(&self, name: &str, signal: &str) {
        let id = self.processes[name].id().to_string();
        let sent = Command::new("sh").args(["-c", &format!("kill -{signal} {id}")]).status();
        assert!(sent.is_ok_and(|status| status.success()), "SIG{signal} can be sent");
    }

    /// Sends SIGTERM to a node, and waits until it exits.
    pub async fn stop(&mut self, name: &str) -> std::process::ExitStatus {
        self.terminate(name);
        let status = wait_until(&format!("{name} ends"), async || self.exit_status(name)).await;
        self.processes.remove(name);
        status
    }

    /// Returns the exit status of a node, once it has ended.
    pub fn exit_status(&mut self, name: &str) -> Option<std::process::ExitStatus> {
        self.processes.get_mut(name)?.try_wait().expect("the child's status can be read")
    }

    /// Sends a plain HTTP request to a node's address for metrics and health.
    pub async fn http_get(&self, name: &str, path: &str) -> Option<(u16, String)> {
        let (_, node) = self.description.node_by_name(name).expect("the node is described");
        let mut stream = TcpStream::connect(node.metrics.to_string()).await.ok()?;
        stream.write_all(format!("GET {path} HTTP/1.1\r\nHost: node\r\n\r\n").as_bytes()).await.ok()?;
        let mut text = String::new();
        stream.read_to_string(&mut text).await.ok()?;
        let (head, body) = text.split_once("\r\n\r\n")?;
        Some((head.split(' ').nth(1)?.parse().ok()?, body.to_owned()))
    }

    /// Returns a client of a node, without a session.
    pub fn client(&self, name: &str) -> Client {
        let (_, node) = self.description.node_by_name(name).expect("the node is described");
        Client::new(
            node.api.socket_address().expect("an address of this machine"),
            Path::new(&self.path("ca.pem")),
            None,
        )
    }

    /// Returns a client of a node that uses another source address of this machine.
    pub fn client_from(&self, name: &str, address: &str) -> Client {
        let (_, node) = self.description.node_by_name(name).expect("the node is described");
        Client::new(
            node.api.socket_address().expect("an address of this machine"),
            Path::new(&self.path("ca.pem")),
            Some(address.parse().expect("an address")),
        )
    }

    /// Checks that no node has panicked.
    pub fn assert_no_panic(&self) {
        for (_, node) in self.description.nodes() {
            let log = std::fs::read_to_string(self.log_path(&node.name)).unwrap_or_default();
            assert!(!log.contains("panicked"), "{}:\n{log}", node.name);
        }
    }
}
