//! The clients for Rust, Python and TypeScript in the same scenarios, while connections, nodes and regions fail.
//!
//! Each client counts visits in a record of its own table, and follows that table: every visit must count once, and
//! arrive once. Python and TypeScript run from packages that are installed outside the checkout.

mod drivers;
mod relay;

use crate::bed::{Bed, said, until};
use crate::people::{self, Tenant};
use drivers::{CLIENTS, Drivers};
use relay::{LARGE_BYTES, Relay};
use serde_json::{Value, json};
use std::cell::Cell;
use std::collections::BTreeMap;
use tempfile::TempDir;
use tokio::process::Command;

const TABLES: &str = "/v1/tenants/acme/tables";
const EU: &[&str] = &["eu-1", "eu-2", "eu-3"];
const US: &[&str] = &["us-1"];

/// The cluster, which the clients reach through relays.
struct Stage {
    bed: Bed,
    relays: BTreeMap<&'static str, Relay>,
    token: String,
    /// The number of visits that each client was told to count.
    visits: usize,
}

#[tokio::test]
async fn every_client_goes_on_while_connections_nodes_and_regions_fail() {
    let folder = TempDir::new().expect("a temporary folder can be created");
    let mut install = Command::new("tests/black_box/failover/install");
    install.arg("../crates/api").arg(folder.path()).kill_on_drop(true);
    let (installed, mut stage) = tokio::join!(install.output(), Stage::start());
    let installed = installed.expect("there is a shell");
    assert!(installed.status.success(), "{}", said(&installed));
    let urls = |nodes: &[&str]| nodes.iter().map(|node| stage.relays[*node].url.clone()).collect::<Vec<_>>().join(",");
    let nodes = format!("{} {}", urls(EU), urls(US));
    let clients = &mut Drivers::start(folder.path(), &nodes, &stage.bed.path("ca.pem"), &stage.token);

    operations_mean_the_same(clients).await;
    let positions = clients.ask(json!(["position"])).await;
    clients.ask_each(positions.iter().map(|position| json!(["follow", position])).collect()).await;
    stage.an_idle_connection_is_closed(clients).await;
    stage.a_response_is_lost(clients).await;
    stage.a_node_is_killed_between_writes(clients).await;
    stage.a_node_is_killed_during_writes(clients).await;
    stage.a_region_is_killed_during_a_write_that_has_replicated(clients).await;
    stage.a_region_is_killed_during_a_write_that_it_alone_has(clients).await;
    stage.a_region_is_killed_between_writes(clients).await;
    stage.a_region_that_is_behind_shows_no_earlier_state(clients).await;
    stage.the_feed_has_each_change_once_and_resumes(clients).await;
    stage.bed.assert_no_panic();
}

async fn operations_mean_the_same(clients: &mut Drivers) {
    let put = |key: &str| json!({"op": "put", "table": "TABLE", "key": key, "fields": {"name": "Bo", "visits": 2}});
    let anna = json!({"name": "Anna", "visits": 0});
    for (command, reply) in [
        (json!(["get", "c"]), Value::Null),
        (json!(["get_elsewhere", "acme", "misspelt"]), json!({"failed": 404})),
        (json!(["get_elsewhere", "misspelt", "TABLE"]), json!({"failed": 404})),
        (json!(["create", "c", anna]), Value::Null),
        (json!(["create", "c", anna]), json!({"failed": 412})),
        (json!(["transact", [put("a/ü"), put("b")]]), json!(2)),
        (json!(["find", "name = \"Bo\""]), json!(["a/ü", "b"])),
        (json!(["lookup", ["a/ü", "none"]]), json!(["a/ü"])),
        (json!(["upsert", "u", "visits < 1"]), Value::Null),
        (json!(["upsert", "u", "visits < 1"]), json!({"failed": 412})),
        (json!(["export", "visits = 1"]), json!(["u"])),
        (json!(["insert", anna]), anna.clone()),
        (json!(["sql", "SELECT sum(visits) AS visits FROM TABLE"]), json!([[5]])),
    ] {
        clients.expect(command, reply).await;
    }
}

/// The scenarios, in their order: each begins with the nodes that the one before has left running.
impl Stage {
    async fn an_idle_connection_is_closed(&mut self, clients: &mut Drivers) {
        self.gather(clients, "eu-1").await;
        self.close(EU).await;
        notice(clients).await;
        // This request takes no idempotency key, so the client gets the refusal only if it sends it once.
        clients.expect(json!(["rename", "name"]), json!({"failed": 403})).await;
    }

    async fn a_response_is_lost(&mut self, clients: &mut Drivers) {
        self.gather(clients, "eu-1").await;
        let visit = self.lose_visit("eu-1");
        tokio::join!(clients.expect(visit, Value::Null), async {
            self.shows("eu-1", self.visits).await;
            self.close(EU).await;
        });
        self.gather(clients, "eu-1").await;
        let relay = &self.relays["eu-1"];
        relay.lose();
        tokio::join!(clients.expect(json!(["rename", "x".repeat(LARGE_BYTES)]), json!({"failed": "unknown"})), async {
            until("all have sent it", async || (relay.lost() == CLIENTS.len()).then_some(())).await;
            relay.close().await;
        });
    }

    async fn a_node_is_killed_between_writes(&mut self, clients: &mut Drivers) {
        self.gather(clients, "eu-1").await;
        self.kill(&["eu-1"]).await;
        self.visit(clients).await;
        self.restart(&["eu-1"]).await;
    }

    async fn a_node_is_killed_during_writes(&mut self, clients: &mut Drivers) {
        self.gather(clients, "eu-2").await;
        let visits = Cell::new(self.visits);
        let is_killed = Cell::new(false);
        let writing = async {
            while !is_killed.get() {
                clients.expect(json!(["visit", "c", "Anna"]), Value::Null).await;
                visits.set(visits.get() + 1);
            }
        };
        tokio::join!(writing, async {
            until("the clients write", async || (visits.get() > self.visits + 2).then_some(())).await;
            self.kill(&["eu-2"]).await;
            is_killed.set(true);
        });
        self.visits = visits.get();
        self.restart(&["eu-2"]).await;
    }

    async fn a_region_is_killed_during_a_write_that_has_replicated(&mut self, clients: &mut Drivers) {
        self.gather(clients, "eu-3").await;
        let visit = self.lose_visit("eu-3");
        tokio::join!(clients.expect(visit, Value::Null), async {
            self.shows("us-1", self.visits).await;
            self.kill(EU).await;
        });
        self.gather(clients, "us-1").await;
    }

    /// The other region comes back first, and must not get the write again.
    async fn a_region_is_killed_during_a_write_that_it_alone_has(&mut self, clients: &mut Drivers) {
        let visit = self.lose_visit("us-1");
        tokio::join!(clients.expect(visit, Value::Null), async {
            self.shows("us-1", self.visits).await;
            self.kill(US).await;
            self.restart(EU).await;
            self.shows("eu-1", self.visits - 1).await;
            self.restart(US).await;
        });
    }

    async fn a_region_is_killed_between_writes(&mut self, clients: &mut Drivers) {
        self.gather(clients, "us-1").await;
        self.gather(clients, "eu-1").await;
        self.kill(EU).await;
        notice(clients).await;
        self.visit(clients).await;
    }

    async fn a_region_that_is_behind_shows_no_earlier_state(&mut self, clients: &mut Drivers) {
        self.kill(US).await;
        self.restart(EU).await;
        self.shows("eu-1", self.visits - 1).await;
        self.relays["us-1"].refuse(true);
        let visits = self.visits;
        tokio::join!(reads(clients, visits), self.restart(US));
    }

    async fn the_feed_has_each_change_once_and_resumes(&mut self, clients: &mut Drivers) {
        self.visit(clients).await;
        let all = followed(clients, |_, changes| changes.len() >= self.visits).await;
        assert_eq!(all.iter().map(Vec::len).collect::<Vec<_>>(), [self.visits; CLIENTS.len()], "{CLIENTS:?}");
        clients.ask_each(all.iter().map(|changes| json!(["follow", changes[1]["position"]])).collect()).await;
        let ids = |changes: &[Value]| changes.iter().map(|change| change["id"].clone()).collect::<Vec<_>>();
        followed(clients, |client, changes| ids(changes).ends_with(&ids(&all[client][2..]))).await;
    }
}

impl Stage {
    async fn start() -> Self {
        let bed = Bed::start("eu,us", "3,1").await;
        let acme = Tenant::create(&people::first(&bed, &bed.client("eu-1")).await, "acme").await;
        let fields = json!([{"name": "name", "kind": "text"}, {"name": "visits", "kind": "int", "merge": "counter"}]);
        for name in CLIENTS {
            acme.admin.post(TABLES, json!({"name": name, "fields": fields, "indexes": [["name"]]})).await.is(201);
        }
        // A region without a majority of the control group refuses the sessions of others, but no service account.
        let tables = BTreeMap::from(CLIENTS.map(|name| (name, ["name", "visits"])));
        let account = json!({"name": "acme-app", "tenant": "acme", "grants": [{"role": "agent", "tables": tables}]});
        let account = acme.admin.post("/v1/programs", account).await.is(201).json();
        let token = account["secret"].as_str().unwrap().to_owned();
        let mut relays = BTreeMap::new();
        for &node in EU.iter().chain(US) {
            let agent = bed.client(node).with(&token);
            for name in CLIENTS {
                let found = format!("{TABLES}/{name}/records?order=name");
                until("the index is ready", async || (agent.get(&found).await.status == 200).then_some(())).await;
            }
            relays.insert(node, Relay::start(agent.base()).await);
        }
        Self { bed, relays, token, visits: 0 }
    }

    async fn visit(&mut self, clients: &mut Drivers) {
        self.visits += 1;
        clients.expect(json!(["visit", "c", "Anna"]), Value::Null).await;
        reads(clients, self.visits).await;
    }

    /// Returns the command for a visit whose response from this node is lost.
    fn lose_visit(&mut self, node: &str) -> Value {
        self.visits += 1;
        self.relays[node].lose();
        json!(["visit", "c", "x".repeat(LARGE_BYTES)])
    }

    /// Makes all clients read their visits at this node, which they then prefer.
    async fn gather(&self, clients: &mut Drivers, at: &str) {
        for (node, relay) in &self.relays {
            relay.refuse(*node != at);
            relay.close().await;
        }
        reads(clients, self.visits).await;
        self.relays.values().for_each(|relay| relay.refuse(false));
    }

    /// Waits until a node shows this number of visits for every client.
    async fn shows(&self, node: &str, visits: usize) {
        let agent = self.bed.client(node).with(&self.token);
        for name in CLIENTS {
            let record = format!("{TABLES}/{name}/records/c");
            until(&format!("{node} shows {visits} visits of {name}"), async || {
                (agent.get(&record).await.json()["fields"]["visits"] == visits).then_some(())
            })
            .await;
        }
    }

    async fn close(&self, nodes: &[&str]) {
        for node in nodes {
            self.relays[*node].close().await;
        }
    }

    async fn kill(&mut self, nodes: &[&str]) {
        nodes.iter().for_each(|node| self.bed.kill(node));
        self.close(nodes).await;
    }

    async fn restart(&mut self, nodes: &[&str]) {
        nodes.iter().for_each(|node| self.bed.spawn(node, &[]));
        for node in nodes {
            self.bed.ready(node).await;
        }
    }
}

/// Checks that every client reads this number of visits.
async fn reads(clients: &mut Drivers, visits: usize) {
    for (fields, name) in clients.ask(json!(["get", "c"])).await.iter().zip(CLIENTS) {
        assert_eq!(fields["visits"], visits, "{name} has {}", fields["failed"]);
    }
}

/// Lets the clients' event loops run without a request, so that they detect closed connections as in any idle time.
async fn notice(clients: &mut Drivers) {
    clients.ask(json!(["followed"])).await;
    clients.ask(json!(["followed"])).await;
}

/// Waits until the changes of each client, given with its number, are complete, and returns them.
async fn followed(clients: &mut Drivers, is_complete: impl Fn(usize, &[Value]) -> bool) -> Vec<Vec<Value>> {
    until("the followers have all changes", async || {
        let replies = clients.ask(json!(["followed"])).await;
        let all: Vec<Vec<Value>> = replies.iter().map(|changes| changes.as_array().unwrap().clone()).collect();
        let is_done = all.iter().enumerate().all(|(client, changes)| is_complete(client, changes.as_slice()));
        is_done.then_some(all)
    })
    .await
}
