//! The drivers of the clients. Each takes a command as a list in JSON, and replies with a value or `{"failed": …}`.

use crate::harness::TIMEOUT;
use futures::future::join_all;
use holdfast_client::{Cluster, Error, Record, Table, Update};
use serde_json::{Value, json};
use std::path::Path;
use std::process::Stdio;
use std::sync::{Arc, Mutex};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};
use tokio::task::JoinSet;

/// The clients. Each works in the table of its name, which `TABLE` stands for in a command.
pub const CLIENTS: [&str; 4] = ["rust", "python", "asyncio", "typescript"];

enum Driver {
    Rust(RustDriver),
    Process(Child, Lines<BufReader<ChildStdout>>),
}

pub struct Drivers(Vec<Driver>);

impl Drivers {
    /// Starts the drivers in the folder in which the clients are installed.
    pub fn start(folder: &Path, nodes: &str, ca: &str, token: &str) -> Self {
        let spawn_driver = |binary: &str, arguments: &[&str]| {
            let mut command = Command::new(binary);
            command.args(arguments).current_dir(folder).env("PYTHONPATH", "site").env("NODE_EXTRA_CA_CERTS", ca);
            command.env("HOLDFAST_API", nodes).env("HOLDFAST_CA", ca).env("HOLDFAST_TOKEN", token);
            command.env("HOLDFAST_DISCOVER", "no").stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true);
            let mut child = command.spawn().expect("Python and Node are installed");
            let replies = BufReader::new(child.stdout.take().unwrap()).lines();
            Driver::Process(child, replies)
        };
        let cluster = Cluster::new(nodes, Some(Path::new(ca))).unwrap();
        let cluster = cluster.with_token(token).discovering(false).within(2 * TIMEOUT);
        let table = cluster.table("acme", "rust");
        Self(vec![
            Driver::Rust(RustDriver { cluster, table, changes_seen: Arc::default(), followers: JoinSet::new() }),
            spawn_driver("python3", &["driver.py", "python"]),
            spawn_driver("python3", &["driver.py", "asyncio", "async"]),
            spawn_driver("node", &["driver.js", "typescript"]),
        ])
    }

    /// Gives each client a command of its own, all at once, and returns their replies.
    pub async fn send_each(&mut self, commands: Vec<Value>) -> Vec<Value> {
        let pairs = self.0.iter_mut().zip(CLIENTS).zip(commands);
        join_all(pairs.map(|((driver, name), command)| driver.send(name, command))).await
    }

    pub async fn send_all(&mut self, command: Value) -> Vec<Value> {
        self.send_each(vec![command; CLIENTS.len()]).await
    }

    /// Checks that all clients give this reply.
    pub async fn expect_reply(&mut self, command: Value, reply: Value) {
        let name = command[0].to_string();
        assert_eq!(self.send_all(command).await, vec![reply; CLIENTS.len()], "{name} in {CLIENTS:?}");
    }
}

impl Driver {
    async fn send(&mut self, name: &str, command: Value) -> Value {
        let line = format!("{command}\n").replace("TABLE", name);
        let exchange = async {
            match self {
                Self::Rust(driver) => match driver.execute(serde_json::from_str(&line).unwrap()).await {
                    Ok(reply) => reply,
                    Err(Error::Refused(problem)) => json!({"failed": problem.status.as_u16()}),
                    Err(Error::OutcomeUnknown(_)) => json!({"failed": "unknown"}),
                    Err(error) => panic!("{name}: {error}"),
                },
                Self::Process(child, replies) => {
                    child.stdin.as_mut().unwrap().write_all(line.as_bytes()).await.expect("the driver runs");
                    let reply = replies.next_line().await.unwrap().unwrap_or_else(|| panic!("{name} has ended"));
                    serde_json::from_str::<Value>(&reply).unwrap()
                }
            }
        };
        let reply = tokio::time::timeout(3 * TIMEOUT, exchange).await;
        reply.unwrap_or_else(|_| panic!("{name} does not reply to {}", command[0]))
    }
}

/// The driver of the Rust client.
struct RustDriver {
    cluster: Cluster,
    table: Table,
    changes_seen: Arc<Mutex<Vec<Value>>>,
    followers: JoinSet<()>,
}

impl RustDriver {
    async fn execute(&mut self, command: Value) -> Result<Value, Error> {
        let text = |index: usize| command[index].as_str().unwrap();
        let fields = |record: Option<Record>| json!(record.map(|record| record.fields));
        let keys = |records: Vec<Record>| records.into_iter().map(|record| record.key).collect::<Value>();
        let table = self.table.clone();
        let visit = Update::new().add("visits", 1);
        match text(0) {
            "get" => table.get(text(1)).await.map(fields),
            "get_elsewhere" => self.cluster.table(text(1), text(2)).get("c").await.map(fields),
            "create" => table.create(text(1), &command[2]).await.map(|_| Value::Null),
            "visit" => table.update(text(1), visit.set("name", text(2))).await.map(|_| Value::Null),
            "upsert" => table.update(text(1), visit.or_create().only_if(text(2))).await.map(|_| Value::Null),
            "insert" => table.get(&table.insert(&command[1]).await?).await.map(fields),
            "lookup" => {
                let requested_keys: Vec<&str> =
                    command[1].as_array().unwrap().iter().filter_map(Value::as_str).collect();
                table.lookup(&requested_keys).await.map(keys)
            }
            "find" => table.find(text(1)).collect().await.map(keys),
            "export" => table.export(text(1)).collect().await.map(keys),
            "transact" => Ok(json!(self.cluster.transact("acme", command[1].as_array().unwrap()).await?.len())),
            "sql" => Ok(json!(self.cluster.sql("acme", text(1), None).await?.rows)),
            "rename" => {
                let field = text(1);
                table.change(&json!({"rename_fields": {field: "other"}})).await
            }
            "position" => table.position().await.map(Value::from),
            "follow" => {
                self.follow(text(1));
                Ok(Value::Null)
            }
            "followed" => Ok(Value::Array(self.changes_seen.lock().unwrap().clone())),
            other => panic!("there is no command {other}"),
        }
    }

    fn follow(&mut self, position: &str) {
        self.changes_seen = Arc::default();
        let mut changes = self.table.follow(position);
        let changes_seen = Arc::clone(&self.changes_seen);
        self.followers.spawn(async move {
            loop {
                let change = changes.next().await.expect("the feed goes on");
                changes_seen.lock().unwrap().push(json!({"id": change.id, "position": changes.position()}));
            }
        });
    }
}
