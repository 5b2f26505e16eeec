//! A cluster on separate machines: network namespaces, each with its own address, joined by a bridge in another one.

use crate::harness::{binary_path, holdfast, output_text, wait_until};
use crate::people::TotpCodes;
use serde_json::{Value, json};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use tempfile::TempDir;

/// The machines, named after their regions. The last one is a client's.
const HOSTS: [&str; 6] = ["eu-1", "eu-2", "eu-3", "us-1", "ap-1", "client"];

/// Network namespaces, which are removed when this is dropped.
struct Network {
    prefix: String,
}

fn run(binary: &str, arguments: &[&str]) -> Output {
    Command::new(binary).args(arguments).output().unwrap_or_else(|error| panic!("{binary}: {error}"))
}

fn ip(line: &str) {
    let output = run("ip", &line.split(' ').collect::<Vec<_>>());
    assert!(output.status.success(), "ip {line}: {}", output_text(&output));
}

impl Network {
    /// Creates the namespaces.
    fn new() -> Self {
        let prefix = format!("holdfast-{}", std::process::id());
        let output = Command::new("ip").args(["netns", "add", &format!("{prefix}-bridge")]).output();
        let output = output.expect("iproute2 is installed, as by ./dev test");
        assert!(output.status.success(), "network namespaces need root: {}", output_text(&output));
        let network = Self { prefix };
        let bridge = network.namespace("bridge");
        ip(&format!("-n {bridge} link add bridge type bridge"));
        ip(&format!("-n {bridge} link set bridge up"));
        let hosts_file: String =
            (1..).zip(HOSTS).map(|(number, host)| format!("10.77.0.{number} {host}.test\n")).collect();
        for (number, host) in (1..).zip(HOSTS) {
            let name = network.namespace(host);
            ip(&format!("netns add {name}"));
            ip(&format!("link add eth0 netns {name} type veth peer name to{number} netns {bridge}"));
            ip(&format!("-n {bridge} link set to{number} master bridge up"));
            ip(&format!("-n {name} address add 10.77.0.{number}/24 dev eth0"));
            ip(&format!("-n {name} link set eth0 up"));
            ip(&format!("-n {name} link set lo up"));
            // `ip netns exec` shows this file to programs as /etc/hosts.
            let files = Path::new("/etc/netns").join(name);
            fs::create_dir_all(&files).unwrap();
            fs::write(files.join("hosts"), &hosts_file).unwrap();
        }
        network
    }

    fn namespace(&self, host: &str) -> String {
        format!("{}-{host}", self.prefix)
    }

    /// Returns a command that runs on one of the machines.
    fn command_on(&self, host: &str, binary: &Path) -> Command {
        let mut command = Command::new("ip");
        command.args(["netns", "exec", &self.namespace(host)]).arg(binary).stdin(Stdio::null());
        command
    }

    /// Sends an API request from the client's machine. Returns the response's body if it succeeds.
    fn request(&self, ca: &str, token: &str, url: &str, body: Option<Value>) -> Option<Value> {
        let mut curl = self.command_on("client", Path::new("curl"));
        curl.args(["-sS", "--fail-with-body", "--cacert", ca, "-H", "content-type: application/json", url]);
        if !token.is_empty() {
            curl.args(["-H", &format!("authorization: Bearer {token}")]);
        }
        if let Some(body) = body {
            curl.args(["-d", &body.to_string()]);
        }
        let output = curl.output().unwrap();
        if !output.status.success() {
            eprintln!("{url}: {}", output_text(&output));
            return None;
        }
        serde_json::from_slice(&output.stdout).ok()
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        for host in HOSTS.into_iter().chain(["bridge"]) {
            let name = self.namespace(host);
            let _ = run("ip", &["netns", "del", &name]);
            let _ = fs::remove_dir_all(Path::new("/etc/netns").join(name));
        }
    }
}

struct NodeProcesses(Vec<(Child, PathBuf)>);

impl Drop for NodeProcesses {
    fn drop(&mut self) {
        for (child, log) in &mut self.0 {
            let _ = child.kill();
            let _ = child.wait();
            if std::thread::panicking() {
                let log = fs::read_to_string(log).unwrap_or_default();
                log.lines().rev().take(10).for_each(|line| eprintln!("{line}"));
            }
        }
    }
}

#[tokio::test]
async fn cluster_starts_from_node_folders_copied_to_separate_machines() {
    let binary = binary_path();
    let network = Network::new();
    let folder = TempDir::new().unwrap();
    let path = |relative: &str| folder.path().join(relative).to_str().unwrap().to_owned();
    // Some machines are described by address, some by name. Clients use names for all.
    let machine = |host: &str, address: &str| {
        format!("{{ address = \"{address}\", clients = [\"{host}.test\"], data = \"data\" }}, ")
    };
    let region = |name: &str, nodes: String| format!("[[regions]]\nname = \"{name}\"\nnodes = [ {nodes}]\n");
    let eu = machine("eu-1", "10.77.0.1") + &machine("eu-2", "eu-2.test") + &machine("eu-3", "10.77.0.3");
    let text =
        region("eu", eu) + &region("us", machine("us-1", "us-1.test")) + &region("ap", machine("ap-1", "10.77.0.5"));
    fs::write(path("machines.toml"), text).unwrap();
    let init = holdfast(&["init", &path("cluster"), "--machines", &path("machines.toml"), "--name", "acme", "--json"]);
    assert!(init.status.success(), "{}", output_text(&init));
    let init: Value = serde_json::from_slice(&init.stdout).unwrap();
    let scrape_config = fs::read_to_string(path("cluster/prometheus.yml")).unwrap();
    assert!(scrape_config.contains("[\"10.77.0.1:7402\", \"eu-2.test:7402\", \"10.77.0.3:7402\"]"), "{scrape_config}");

    // Each machine gets only its own folder.
    let mut nodes = NodeProcesses(Vec::new());
    for host in HOSTS.into_iter().filter(|host| *host != "client") {
        fs::rename(path(&format!("cluster/nodes/{host}")), path(host)).unwrap();
    }
    fs::rename(path("cluster/ca.pem"), path("ca.pem")).unwrap();
    fs::remove_dir_all(path("cluster")).unwrap();
    for host in HOSTS.into_iter().filter(|host| *host != "client") {
        let config = path(&format!("{host}/node.toml"));
        let formatted = holdfast(&["format", "--config", &config]);
        assert!(formatted.status.success(), "{}", output_text(&formatted));
        let log = folder.path().join(format!("{host}.log"));
        let mut command = network.command_on(host, &binary);
        command.args(["start", "--config", &config]).stdout(Stdio::null()).stderr(fs::File::create(&log).unwrap());
        nodes.0.push((command.spawn().unwrap(), log));
    }
    for host in HOSTS.into_iter().filter(|host| *host != "client") {
        wait_until(&format!("{host} is ready"), async || {
            let mut curl = network.command_on("client", Path::new("curl"));
            curl.args(["-sf", "-m", "2", &format!("http://{host}.test:7402/readyz")]);
            curl.output().unwrap().status.success().then_some(())
        })
        .await;
    }

    let ca = path("ca.pem");
    let login = json!({"login": init["login"], "password": init["password"],
        "totp": TotpCodes::new(init["totp"].as_str().unwrap()).next().await});
    let session = wait_until("a login", async || {
        network.request(&ca, "", "https://eu-1.test:7401/v1/sessions", Some(login.clone()))
    });
    let session = session.await;
    let token = session["token"].as_str().unwrap();
    network.request(&ca, token, "https://eu-2.test:7401/v1/tenants", Some(json!({"name": "bolt"}))).unwrap();
    for host in ["us-1", "ap-1"] {
        wait_until(&format!("{host} knows the tenant"), async || {
            let tenants = network.request(&ca, token, &format!("https://{host}.test:7401/v1/tenants"), None)?;
            tenants.to_string().contains("\"bolt\"").then_some(())
        })
        .await;
        let mut status = network.command_on("client", &binary);
        status.args([
            "cluster",
            "status",
            "--api",
            &format!("https://{host}.test:7401"),
            "--ca",
            &ca,
            "--token",
            token,
        ]);
        let output = status.output().unwrap();
        assert!(output.status.success(), "{host}: {}", output_text(&output));
    }
    // The node removes the secrets of the new cluster after the start.
    wait_until("the secrets are gone", async || {
        (!folder.path().join("eu-1/data/bootstrap.toml").exists()).then_some(())
    })
    .await;
}
