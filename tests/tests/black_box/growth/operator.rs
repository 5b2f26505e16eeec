//! Drives changes of a cluster like an operator: runs commands with a timeout, times each step, and prints the
//! cluster's state when one fails.

use super::load::Load;
use crate::backups::{done, fails};
use crate::bed::{Bed, program, said};
use crate::client::Client;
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

const COMMAND_WITHIN: Duration = Duration::from_secs(75);
const STEP_WITHIN: Duration = Duration::from_secs(150);
/// The time limit of each command that describes a failure.
const REPORT_WITHIN: Duration = Duration::from_secs(15);
/// The number of lines of each log that are printed after a failure.
const TAIL_LINES: usize = 20;

pub struct Operator {
    pub bed: Bed,
    pub load: Load,
    /// The node that gets the commands.
    pub via: &'static str,
    token: String,
    /// The operator's file of authorities. The first `ca.pem` stays as it is, for the load.
    authorities: String,
    failed: Vec<&'static str>,
}

/// Returns the items of a list in a response.
#[track_caller]
pub fn items(list: &Value) -> &[Value] {
    list.as_array().expect("the member is a list")
}

/// Returns a node with three addresses that are free.
pub fn free_addresses() -> Node {
    Bed::init(&["--regions", "eu", "--nodes", "1"]).cluster.regions[0].nodes[0].clone()
}

/// Runs `holdfast` with these arguments. Returns `None` if it timed out and was killed.
async fn run_within(limit: Duration, arguments: &[&str]) -> Option<Output> {
    let mut command = Command::new(program());
    command.args(arguments).stdin(Stdio::null()).kill_on_drop(true);
    Some(timeout(limit, command.output()).await.ok()?.expect("the program can be run"))
}

/// Runs `holdfast` with these arguments, and panics if it times out.
pub async fn run(arguments: &[&str]) -> Output {
    run_within(COMMAND_WITHIN, arguments)
        .await
        .unwrap_or_else(|| panic!("timed out after {COMMAND_WITHIN:?}: {arguments:?}"))
}

impl Operator {
    pub fn new(bed: Bed, token: &str, load: Load) -> Self {
        let authorities = bed.path("authorities.pem");
        fs::copy(bed.path("ca.pem"), &authorities).unwrap();
        Self { bed, load, via: "eu-1", token: token.to_owned(), authorities, failed: Vec::new() }
    }

    /// Runs a step on which later ones depend: its failure ends the test.
    pub async fn step(&mut self, name: &'static str, step: impl AsyncFnOnce(&mut Self)) {
        self.check(name, step).await;
        assert!(!self.failed.contains(&name), "failed: {:?}; requests: {:#?}", self.failed, self.load.failures());
    }

    /// Runs a step whose failure is only reported at the end, so that one run shows all failures. The load must make
    /// progress after it.
    pub async fn check(&mut self, name: &'static str, step: impl AsyncFnOnce(&mut Self)) {
        eprintln!("=== {name}");
        let began = Instant::now();
        let this = &mut *self;
        let running = Box::pin(async move {
            step(&mut *this).await;
            this.load.goes_on().await;
        });
        let outcome = timeout(STEP_WITHIN, AssertUnwindSafe(running).catch_unwind()).await;
        eprintln!("    {:.1?}; {}", began.elapsed(), self.load.progress());
        if !matches!(outcome, Ok(Ok(()))) {
            eprintln!("=== FAILED{}: {name}", if outcome.is_err() { " at its time limit" } else { "" });
            self.failed.push(name);
            self.report().await;
        }
    }

    /// Checks that no step, request or node has failed.
    pub fn finish(self) -> Bed {
        let requests = self.load.failures();
        if !self.failed.is_empty() || !requests.is_empty() {
            self.keep_logs();
            panic!("failed: {:?}; requests: {requests:#?}", self.failed);
        }
        self.bed.assert_no_panic();
        self.bed
    }

    /// Prints the end of each log, and the cluster as the first node that responds sees it.
    async fn report(&mut self) {
        let names = self.names();
        let mut running = Vec::<&String>::new();
        for name in &names {
            let status = self.bed.ended(name);
            running.extend(status.is_none().then_some(name));
            eprintln!("--- the log of {name}{}", status.map(|status| format!(" ({status})")).unwrap_or_default());
            let log = fs::read_to_string(self.bed.log(name)).unwrap_or_default();
            let lines: Vec<&str> = log.lines().collect();
            eprintln!("{}", lines[lines.len().saturating_sub(TAIL_LINES)..].join("\n"));
        }
        for name in running {
            let nodes = self.send(name, "cluster nodes", REPORT_WITHIN).await;
            eprintln!("--- cluster nodes, at {name}\n{}", nodes.as_ref().map_or_else(|| "no response".into(), said));
            if nodes.is_some_and(|nodes| nodes.status.success()) {
                let status = self.send(name, "cluster status", REPORT_WITHIN).await;
                eprintln!("{}", status.as_ref().map(said).unwrap_or_default());
                break;
            }
        }
        self.keep_logs();
    }

    /// Copies the logs out of the cluster's folder, which is deleted with the test.
    fn keep_logs(&self) {
        let folder = std::env::temp_dir().join(format!("holdfast-growth-{}", std::process::id()));
        fs::create_dir_all(&folder).unwrap();
        for name in self.names() {
            // A node that was never started has no log.
            let _ = fs::copy(self.bed.log(&name), folder.join(format!("{name}.log")));
        }
        eprintln!("--- the whole logs are in {}", folder.display());
    }

    fn names(&self) -> Vec<String> {
        self.bed.cluster.nodes().map(|(_, node)| node.name.clone()).collect()
    }

    /// Returns a client of a node with the administrator's session.
    pub fn client(&self, node: &str) -> Client {
        let (_, node) = self.bed.cluster.node_by_name(node).expect("the node is described");
        Client::new(node.api.socket_address().unwrap(), Path::new(&self.authorities), None).with(&self.token)
    }

    async fn send(&self, node: &str, line: &str, limit: Duration) -> Option<Output> {
        let api = format!("https://{}", self.bed.cluster.node_by_name(node).expect("the node is described").1.api);
        let remote = ["--api", api.as_str(), "--ca", self.authorities.as_str(), "--token", self.token.as_str()];
        run_within(limit, &line.split(' ').chain(remote).collect::<Vec<_>>()).await
    }

    async fn output(&self, node: &str, line: &str) -> Output {
        self.send(node, line, COMMAND_WITHIN)
            .await
            .unwrap_or_else(|| panic!("timed out after {COMMAND_WITHIN:?}: {line}"))
    }

    /// Runs a command that must succeed at a node, and returns its standard output.
    async fn done_at(&self, node: &str, line: &str) -> String {
        let output = self.output(node, line).await;
        let status = output.status;
        let reason = String::from_utf8_lossy(&output.stderr);
        assert!(status.success(), "holdfast {line}, at {node}, {status}: {reason}{}", said(&output));
        String::from_utf8(output.stdout).unwrap()
    }

    pub async fn done(&self, line: &str) -> String {
        self.done_at(self.via, line).await
    }

    pub async fn json_at(&self, node: &str, line: &str) -> Value {
        let text = self.done_at(node, &format!("{line} --json")).await;
        serde_json::from_str(&text).unwrap_or_else(|error| panic!("holdfast {line}: {error}: {text}"))
    }

    pub async fn json(&self, line: &str) -> Value {
        self.json_at(self.via, line).await
    }

    /// Runs a command that must fail with a reason.
    pub async fn refused(&self, line: &str, reason: &str) {
        fails(&self.output(self.via, line).await, reason);
    }

    /// Returns the nodes of a region, from `cluster nodes`.
    pub async fn nodes(&self, region: &str) -> Vec<Value> {
        let topology = self.json("cluster nodes").await;
        let region = items(&topology["regions"]).iter().find(|one| one["name"] == region).expect("the region exists");
        items(&region["nodes"]).to_vec()
    }

    pub async fn fetch_authorities(&self) {
        let bundle = self.done("cluster authorities").await;
        fs::write(&self.authorities, bundle).unwrap();
    }

    /// Issues a token, joins a node with it, and starts that. Returns the token.
    pub async fn add_node(&mut self, name: &str, options: &str) -> String {
        let invitation = self.json(&format!("cluster add-node {name} {options}")).await;
        let token = invitation["token"].as_str().unwrap();
        let folder = self.bed.path(&format!("nodes/{name}"));
        done(&run(&["join", token, "--folder", &folder, "--like", &self.bed.config("eu-1")]).await);
        // All nodes share this machine, so a source of the pipeline needs a port of its own.
        let pipeline = format!("{folder}/pipeline.toml");
        if let Ok(text) = fs::read_to_string(&pipeline) {
            let address = Regex::new(r"127\.0\.0\.1:\d+").unwrap();
            let free = free_addresses().api.to_string();
            fs::write(&pipeline, address.replace(&text, free.as_str()).as_bytes()).unwrap();
        }
        self.bed.cluster = Cluster::parse(&fs::read_to_string(format!("{folder}/cluster.toml")).unwrap()).unwrap();
        self.bed.spawn(name, &[]);
        token.to_owned()
    }

    /// Waits until no change runs, and all nodes are ready.
    pub async fn wait(&self) {
        self.done("cluster wait --timeout 60").await;
        for name in self.names() {
            self.bed.ready(&name).await;
        }
    }
}
