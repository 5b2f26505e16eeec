//! Drives changes of a cluster like an operator: runs commands with a timeout, times each step, and prints the
//! cluster's state when one fails.

use super::load::Load;
use crate::backups::{expect_failure, expect_success};
use crate::client::Client;
use crate::harness::{TestCluster, binary_path, output_text};
use futures::FutureExt as _;
use model::cluster::{Cluster, Node};
use regex::Regex;
use serde_json::Value;
use std::fs;
use std::panic::AssertUnwindSafe;
use std::path::Path;
use std::process::{Output, Stdio};
use std::time::{Duration, Instant};
use tokio::process::Command;
use tokio::time::timeout;

const COMMAND_TIMEOUT: Duration = Duration::from_secs(75);
const STEP_TIMEOUT: Duration = Duration::from_secs(150);
/// The time limit of each command that describes a failure.
const REPORT_TIMEOUT: Duration = Duration::from_secs(15);
/// The number of lines of each log that are printed after a failure.
const TAIL_LINES: usize = 20;

pub struct Operator {
    pub cluster: TestCluster,
    pub load: Load,
    /// The node that gets the commands.
    pub target_node: &'static str,
    token: String,
    /// The operator's file of authorities. The first `ca.pem` stays as it is, for the load.
    ca_path: String,
    failed_steps: Vec<&'static str>,
}

/// Returns the items of a list in a response.
#[track_caller]
pub fn json_items(list: &Value) -> &[Value] {
    list.as_array().expect("the member is a list")
}

/// Returns a node with three addresses that are free.
pub fn free_addresses() -> Node {
    TestCluster::init(&["--regions", "eu", "--nodes", "1"]).description.regions[0].nodes[0].clone()
}

/// Runs `holdfast` with these arguments. Returns `None` if it timed out and was killed.
async fn run_with_timeout(limit: Duration, arguments: &[&str]) -> Option<Output> {
    let mut command = Command::new(binary_path());
    command.args(arguments).stdin(Stdio::null()).kill_on_drop(true);
    Some(timeout(limit, command.output()).await.ok()?.expect("the program can be run"))
}

/// Runs `holdfast` with these arguments, and panics if it times out.
pub async fn run_command(arguments: &[&str]) -> Output {
    run_with_timeout(COMMAND_TIMEOUT, arguments)
        .await
        .unwrap_or_else(|| panic!("timed out after {COMMAND_TIMEOUT:?}: {arguments:?}"))
}

impl Operator {
    pub fn new(cluster: TestCluster, token: &str, load: Load) -> Self {
        let ca_path = cluster.path("authorities.pem");
        fs::copy(cluster.path("ca.pem"), &ca_path).unwrap();
        Self { cluster, load, target_node: "eu-1", token: token.to_owned(), ca_path, failed_steps: Vec::new() }
    }

    /// Runs a step on which later ones depend: its failure ends the test.
    pub async fn step(&mut self, name: &'static str, step: impl AsyncFnOnce(&mut Self)) {
        self.check(name, step).await;
        assert!(
            !self.failed_steps.contains(&name),
            "failed: {:?}; requests: {:#?}",
            self.failed_steps,
            self.load.failures()
        );
    }

    /// Runs a step whose failure is only reported at the end, so that one run shows all failures. The load must make
    /// progress after it.
    pub async fn check(&mut self, name: &'static str, step: impl AsyncFnOnce(&mut Self)) {
        eprintln!("=== {name}");
        let started = Instant::now();
        let this = &mut *self;
        let running = Box::pin(async move {
            step(&mut *this).await;
            this.load.wait_for_progress().await;
        });
        let outcome = timeout(STEP_TIMEOUT, AssertUnwindSafe(running).catch_unwind()).await;
        eprintln!("    {:.1?}; {}", started.elapsed(), self.load.progress());
        if !matches!(outcome, Ok(Ok(()))) {
            eprintln!("=== FAILED{}: {name}", if outcome.is_err() { " at its time limit" } else { "" });
            self.failed_steps.push(name);
            self.print_diagnostics().await;
        }
    }

    /// Checks that no step, request or node has failed.
    pub fn finish(self) -> TestCluster {
        let failed_requests = self.load.failures();
        if !self.failed_steps.is_empty() || !failed_requests.is_empty() {
            self.save_logs();
            panic!("failed: {:?}; requests: {failed_requests:#?}", self.failed_steps);
        }
        self.cluster.assert_no_panic();
        self.cluster
    }

    /// Prints the end of each log, and the cluster as the first node that responds sees it.
    async fn print_diagnostics(&mut self) {
        let names = self.node_names();
        let mut running = Vec::<&String>::new();
        for name in &names {
            let status = self.cluster.exit_status(name);
            running.extend(status.is_none().then_some(name));
            eprintln!("--- the log of {name}{}", status.map(|status| format!(" ({status})")).unwrap_or_default());
            let log = fs::read_to_string(self.cluster.log_path(name)).unwrap_or_default();
            let lines: Vec<&str> = log.lines().collect();
            eprintln!("{}", lines[lines.len().saturating_sub(TAIL_LINES)..].join("\n"));
        }
        for name in running {
            let nodes = self.try_run(name, "cluster nodes", REPORT_TIMEOUT).await;
            eprintln!(
                "--- cluster nodes, at {name}\n{}",
                nodes.as_ref().map_or_else(|| "no response".into(), output_text)
            );
            if nodes.is_some_and(|nodes| nodes.status.success()) {
                let status = self.try_run(name, "cluster status", REPORT_TIMEOUT).await;
                eprintln!("{}", status.as_ref().map(output_text).unwrap_or_default());
                break;
            }
        }
        self.save_logs();
    }

    /// Copies the logs out of the cluster's folder, which is deleted with the test.
    fn save_logs(&self) {
        let folder = std::env::temp_dir().join(format!("holdfast-growth-{}", std::process::id()));
        fs::create_dir_all(&folder).unwrap();
        for name in self.node_names() {
            // A node that was never started has no log.
            let _ = fs::copy(self.cluster.log_path(&name), folder.join(format!("{name}.log")));
        }
        eprintln!("--- the whole logs are in {}", folder.display());
    }

    fn node_names(&self) -> Vec<String> {
        self.cluster.description.nodes().map(|(_, node)| node.name.clone()).collect()
    }

    /// Returns a client of a node with the administrator's session.
    pub fn client(&self, node: &str) -> Client {
        let (_, node) = self.cluster.description.node_by_name(node).expect("the node is described");
        Client::new(node.api.socket_address().unwrap(), Path::new(&self.ca_path), None).with_token(&self.token)
    }

    async fn try_run(&self, node: &str, line: &str, limit: Duration) -> Option<Output> {
        let api =
            format!("https://{}", self.cluster.description.node_by_name(node).expect("the node is described").1.api);
        let connection = ["--api", api.as_str(), "--ca", self.ca_path.as_str(), "--token", self.token.as_str()];
        run_with_timeout(limit, &line.split(' ').chain(connection).collect::<Vec<_>>()).await
    }

    async fn run_at(&self, node: &str, line: &str) -> Output {
        self.try_run(node, line, COMMAND_TIMEOUT)
            .await
            .unwrap_or_else(|| panic!("timed out after {COMMAND_TIMEOUT:?}: {line}"))
    }

    /// Runs a command that must succeed at a node, and returns its standard output.
    async fn run_ok_at(&self, node: &str, line: &str) -> String {
        let output = self.run_at(node, line).await;
        let status = output.status;
        let reason = String::from_utf8_lossy(&output.stderr);
        assert!(status.success(), "holdfast {line}, at {node}, {status}: {reason}{}", output_text(&output));
        String::from_utf8(output.stdout).unwrap()
    }

    pub async fn run_ok(&self, line: &str) -> String {
        self.run_ok_at(self.target_node, line).await
    }

    pub async fn run_json_at(&self, node: &str, line: &str) -> Value {
        let text = self.run_ok_at(node, &format!("{line} --json")).await;
        serde_json::from_str(&text).unwrap_or_else(|error| panic!("holdfast {line}: {error}: {text}"))
    }

    pub async fn run_json(&self, line: &str) -> Value {
        self.run_json_at(self.target_node, line).await
    }

    /// Runs a command that must fail with a reason.
    pub async fn run_refused(&self, line: &str, reason: &str) {
        expect_failure(&self.run_at(self.target_node, line).await, reason);
    }

    /// Returns the nodes of a region, from `cluster nodes`.
    pub async fn nodes(&self, region: &str) -> Vec<Value> {
        let topology = self.run_json("cluster nodes").await;
        let region =
            json_items(&topology["regions"]).iter().find(|item| item["name"] == region).expect("the region exists");
        json_items(&region["nodes"]).to_vec()
    }

    pub async fn fetch_authorities(&self) {
        let bundle = self.run_ok("cluster authorities").await;
        fs::write(&self.ca_path, bundle).unwrap();
    }

    /// Issues a token, joins a node with it, and starts that. Returns the token.
    pub async fn add_node(&mut self, name: &str, options: &str) -> String {
        let invitation = self.run_json(&format!("cluster add-node {name} {options}")).await;
        let token = invitation["token"].as_str().unwrap();
        let folder = self.cluster.path(&format!("nodes/{name}"));
        expect_success(
            &run_command(&["join", token, "--folder", &folder, "--like", &self.cluster.config_path("eu-1")]).await,
        );
        // All nodes share this machine, so a source of the pipeline needs a port of its own.
        let pipeline = format!("{folder}/pipeline.toml");
        if let Ok(text) = fs::read_to_string(&pipeline) {
            let address = Regex::new(r"127\.0\.0\.1:\d+").unwrap();
            let free_address = free_addresses().api.to_string();
            fs::write(&pipeline, address.replace(&text, free_address.as_str()).as_bytes()).unwrap();
        }
        self.cluster.description =
            Cluster::parse(&fs::read_to_string(format!("{folder}/cluster.toml")).unwrap()).unwrap();
        self.cluster.spawn(name, &[]);
        token.to_owned()
    }

    /// Waits until no change runs, and all nodes are ready.
    pub async fn wait_until_idle(&self) {
        self.run_ok("cluster wait --timeout 60").await;
        for name in self.node_names() {
            self.cluster.wait_ready(&name).await;
        }
    }
}
