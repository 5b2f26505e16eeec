//! The clients for Rust, Python and TypeScript in the same scenarios, while connections, nodes and regions fail.
//!
//! Each client counts visits in a record of its own table, and follows that table: every visit must count once, and
//! arrive once. Python and TypeScript run from packages that are installed outside the checkout.

mod drivers;
mod relay;

use crate::harness::{TestCluster, output_text, wait_until};
use crate::people::{self, TestTenant};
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
struct FailoverTest {
    cluster: TestCluster,
    relays: BTreeMap<&'static str, Relay>,
    token: String,
    /// The number of visits that each client was told to count.
    visits: usize,
}

#[tokio::test]
async fn all_clients_survive_connection_node_and_region_failures() {
    let folder = TempDir::new().expect("a temporary folder can be created");
    let mut install = Command::new("tests/black_box/failover/install");
    install.arg("../crates/api").arg(folder.path()).kill_on_drop(true);
    let (installed, mut test) = tokio::join!(install.output(), FailoverTest::start());
    let installed = installed.expect("there is a shell");
    assert!(installed.status.success(), "{}", output_text(&installed));
    let urls = |nodes: &[&str]| nodes.iter().map(|node| test.relays[*node].url.clone()).collect::<Vec<_>>().join(",");
    let nodes = format!("{} {}", urls(EU), urls(US));
    let clients = &mut Drivers::start(folder.path(), &nodes, &test.cluster.path("ca.pem"), &test.token);

    assert_same_results(clients).await;
    let positions = clients.send_all(json!(["position"])).await;
    clients.send_each(positions.iter().map(|position| json!(["follow", position])).collect()).await;
    test.close_idle_connection(clients).await;
    test.lose_response(clients).await;
    test.kill_node_between_writes(clients).await;
    test.kill_node_during_writes(clients).await;
    test.kill_region_during_replicated_write(clients).await;
    test.kill_region_during_unreplicated_write(clients).await;
    test.kill_region_between_writes(clients).await;
    test.read_from_lagging_region(clients).await;
    test.check_change_feed(clients).await;
    test.cluster.assert_no_panic();
}

async fn assert_same_results(clients: &mut Drivers) {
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
        clients.expect_reply(command, reply).await;
    }
}

/// The scenarios, in their order: each begins with the nodes that the one before has left running.
impl FailoverTest {
    async fn close_idle_connection(&mut self, clients: &mut Drivers) {
        self.route_clients_to(clients, "eu-1").await;
        self.close_connections(EU).await;
        poll_event_loops(clients).await;
        // This request takes no idempotency key, so the client gets the refusal only if it sends it once.
        clients.expect_reply(json!(["rename", "name"]), json!({"failed": 403})).await;
    }

    async fn lose_response(&mut self, clients: &mut Drivers) {
        self.route_clients_to(clients, "eu-1").await;
        let visit = self.visit_with_lost_response("eu-1");
        tokio::join!(clients.expect_reply(visit, Value::Null), async {
            self.wait_for_visits("eu-1", self.visits).await;
            self.close_connections(EU).await;
        });
        self.route_clients_to(clients, "eu-1").await;
        let relay = &self.relays["eu-1"];
        relay.drop_responses();
        tokio::join!(
            clients.expect_reply(json!(["rename", "x".repeat(LARGE_BYTES)]), json!({"failed": "unknown"})),
            async {
                wait_until("all have sent it", async || (relay.dropped_count() == CLIENTS.len()).then_some(())).await;
                relay.close().await;
            }
        );
    }

    async fn kill_node_between_writes(&mut self, clients: &mut Drivers) {
        self.route_clients_to(clients, "eu-1").await;
        self.kill(&["eu-1"]).await;
        self.visit(clients).await;
        self.restart(&["eu-1"]).await;
    }

    async fn kill_node_during_writes(&mut self, clients: &mut Drivers) {
        self.route_clients_to(clients, "eu-2").await;
        let visits = Cell::new(self.visits);
        let is_killed = Cell::new(false);
        let writing = async {
            while !is_killed.get() {
                clients.expect_reply(json!(["visit", "c", "Anna"]), Value::Null).await;
                visits.set(visits.get() + 1);
            }
        };
        tokio::join!(writing, async {
            wait_until("the clients write", async || (visits.get() > self.visits + 2).then_some(())).await;
            self.kill(&["eu-2"]).await;
            is_killed.set(true);
        });
        self.visits = visits.get();
        self.restart(&["eu-2"]).await;
    }

    async fn kill_region_during_replicated_write(&mut self, clients: &mut Drivers) {
        self.route_clients_to(clients, "eu-3").await;
        let visit = self.visit_with_lost_response("eu-3");
        tokio::join!(clients.expect_reply(visit, Value::Null), async {
            self.wait_for_visits("us-1", self.visits).await;
            self.kill(EU).await;
        });
        self.route_clients_to(clients, "us-1").await;
    }

    /// The other region comes back first, and must not get the write again.
    async fn kill_region_during_unreplicated_write(&mut self, clients: &mut Drivers) {
        let visit = self.visit_with_lost_response("us-1");
        tokio::join!(clients.expect_reply(visit, Value::Null), async {
            self.wait_for_visits("us-1", self.visits).await;
            self.kill(US).await;
            self.restart(EU).await;
            self.wait_for_visits("eu-1", self.visits - 1).await;
            self.restart(US).await;
        });
    }

    async fn kill_region_between_writes(&mut self, clients: &mut Drivers) {
        self.route_clients_to(clients, "us-1").await;
        self.route_clients_to(clients, "eu-1").await;
        self.kill(EU).await;
        poll_event_loops(clients).await;
        self.visit(clients).await;
    }

    async fn read_from_lagging_region(&mut self, clients: &mut Drivers) {
        self.kill(US).await;
        self.restart(EU).await;
        self.wait_for_visits("eu-1", self.visits - 1).await;
        self.relays["us-1"].set_refusing(true);
        let visits = self.visits;
        tokio::join!(assert_visits(clients, visits), self.restart(US));
    }

    async fn check_change_feed(&mut self, clients: &mut Drivers) {
        self.visit(clients).await;
        let feeds = wait_for_feeds(clients, |_, changes| changes.len() >= self.visits).await;
        assert_eq!(feeds.iter().map(Vec::len).collect::<Vec<_>>(), [self.visits; CLIENTS.len()], "{CLIENTS:?}");
        clients.send_each(feeds.iter().map(|changes| json!(["follow", changes[1]["position"]])).collect()).await;
        let ids = |changes: &[Value]| changes.iter().map(|change| change["id"].clone()).collect::<Vec<_>>();
        wait_for_feeds(clients, |client, changes| ids(changes).ends_with(&ids(&feeds[client][2..]))).await;
    }
}

impl FailoverTest {
    async fn start() -> Self {
        let cluster = TestCluster::start("eu,us", "3,1").await;
        let acme =
            TestTenant::create(&people::login_first_admin(&cluster, &cluster.client("eu-1")).await, "acme").await;
        let fields = json!([{"name": "name", "kind": "text"}, {"name": "visits", "kind": "int", "merge": "counter"}]);
        for name in CLIENTS {
            acme.admin
                .post(TABLES, json!({"name": name, "fields": fields, "indexes": [["name"]]}))
                .await
                .assert_status(201);
        }
        // A region without a majority of the control group refuses users' sessions, but still accepts service accounts.
        let tables = BTreeMap::from(CLIENTS.map(|name| (name, ["name", "visits"])));
        let account = json!({"name": "acme-app", "tenant": "acme", "grants": [{"role": "agent", "tables": tables}]});
        let account = acme.admin.post("/v1/programs", account).await.assert_status(201).json();
        let token = account["secret"].as_str().unwrap().to_owned();
        let mut relays = BTreeMap::new();
        for &node in EU.iter().chain(US) {
            let agent = cluster.client(node).with_token(&token);
            for name in CLIENTS {
                let query_path = format!("{TABLES}/{name}/records?order=name");
                wait_until("the index is ready", async || (agent.get(&query_path).await.status == 200).then_some(()))
                    .await;
            }
            relays.insert(node, Relay::start(agent.base_url()).await);
        }
        Self { cluster, relays, token, visits: 0 }
    }

    async fn visit(&mut self, clients: &mut Drivers) {
        self.visits += 1;
        clients.expect_reply(json!(["visit", "c", "Anna"]), Value::Null).await;
        assert_visits(clients, self.visits).await;
    }

    /// Returns the command for a visit whose response from this node is lost.
    fn visit_with_lost_response(&mut self, node: &str) -> Value {
        self.visits += 1;
        self.relays[node].drop_responses();
        json!(["visit", "c", "x".repeat(LARGE_BYTES)])
    }

    /// Makes all clients read their visits at this node, which they then prefer.
    async fn route_clients_to(&self, clients: &mut Drivers, target: &str) {
        for (node, relay) in &self.relays {
            relay.set_refusing(*node != target);
            relay.close().await;
        }
        assert_visits(clients, self.visits).await;
        self.relays.values().for_each(|relay| relay.set_refusing(false));
    }

    /// Waits until a node shows this number of visits for every client.
    async fn wait_for_visits(&self, node: &str, visits: usize) {
        let agent = self.cluster.client(node).with_token(&self.token);
        for name in CLIENTS {
            let path = format!("{TABLES}/{name}/records/c");
            wait_until(&format!("{node} shows {visits} visits of {name}"), async || {
                (agent.get(&path).await.json()["fields"]["visits"] == visits).then_some(())
            })
            .await;
        }
    }

    async fn close_connections(&self, nodes: &[&str]) {
        for node in nodes {
            self.relays[*node].close().await;
        }
    }

    async fn kill(&mut self, nodes: &[&str]) {
        nodes.iter().for_each(|node| self.cluster.kill(node));
        self.close_connections(nodes).await;
    }

    async fn restart(&mut self, nodes: &[&str]) {
        nodes.iter().for_each(|node| self.cluster.spawn(node, &[]));
        for node in nodes {
            self.cluster.wait_ready(node).await;
        }
    }
}

/// Checks that every client reads this number of visits.
async fn assert_visits(clients: &mut Drivers, visits: usize) {
    for (fields, name) in clients.send_all(json!(["get", "c"])).await.iter().zip(CLIENTS) {
        assert_eq!(fields["visits"], visits, "{name} has {}", fields["failed"]);
    }
}

/// Lets the clients' event loops run without a request, so that they detect closed connections as in any idle time.
async fn poll_event_loops(clients: &mut Drivers) {
    clients.send_all(json!(["followed"])).await;
    clients.send_all(json!(["followed"])).await;
}

/// Waits until the changes of each client, given with its number, are complete, and returns them.
async fn wait_for_feeds(clients: &mut Drivers, is_complete: impl Fn(usize, &[Value]) -> bool) -> Vec<Vec<Value>> {
    wait_until("the followers have all changes", async || {
        let replies = clients.send_all(json!(["followed"])).await;
        let feeds: Vec<Vec<Value>> = replies.iter().map(|changes| changes.as_array().unwrap().clone()).collect();
        let is_done = feeds.iter().enumerate().all(|(client, changes)| is_complete(client, changes.as_slice()));
        is_done.then_some(feeds)
    })
    .await
}
