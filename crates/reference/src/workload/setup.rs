//! Sets a run up through the API: accounts, retention times, tables, and their first records.

use super::client::Client;
use super::draw::{BALANCE, ITEMS, NOTE_KEYS, UNITS};
use super::run::{ARCHIVE, PROTECTED, Run, Tenant, Totp};
use super::write::{Condition, Operation};
use crate::model::Model;
use crate::model::record::{Change, Effect};
use crate::model::table::{Constraint, Role, Table};
use crate::route::Call;
use crate::{Feature, Node, Random, Route, Sent, Swarm};
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// A time in seconds that no run reaches, even by a clock that is hours ahead.
pub(super) const KEPT_LONG_S: u64 = 86_400;
const FIRST: Node = Node { region: 0, index: 0 };
/// The password that an administrator sets, and the one that each person changes it to.
const INITIAL: &str = "Correct-Horse-7-Battery";
const CHANGED: &str = "Better-Zebra-9-Stapler";

async fn log_in(run: &Run, login: &str, password: &str, device: &mut Totp) -> Result<String, String> {
    let body = json!({"login": login, "password": password, "totp": device.code(run).await});
    let session = run.must_send(run.first_node(run.serving()[0]), &Route::LogIn.call(&[]).json(body)).await?;
    Ok(session.body["token"].as_str().unwrap_or_default().to_owned())
}

impl Run {
    /// Sends a request. If the deletion of a tenant has ended its session, logs in for the next one.
    pub(super) async fn send_in_session(&self, node: Node, call: &Call) -> Sent {
        let mut request = call.request.clone();
        let mut first = String::new();
        if let Some((_, value)) = request.headers.iter_mut().find(|(name, _)| *name == "authorization") {
            first.clone_from(value);
            value.clone_from(self.renewed.lock().get(&first).unwrap_or(&first));
        }
        let sent = self.cluster.send(node, &request).await;
        if matches!(&sent, Sent::Answered(response) if response.status == 401) {
            self.renew(node, first).await;
        }
        sent
    }

    async fn renew(&self, node: Node, first: String) -> Option<()> {
        let tenant = self.tenants.iter().find(|tenant| {
            let presence = &tenant.model.lock().presence;
            presence.discards > 0 && !presence.is_in_doubt
        })?;
        let people = [(&tenant.admin, "tenant-admin"), (&tenant.agent, "agent")];
        let login = format!("{}-{}", tenant.name, people.iter().find(|(token, _)| first.ends_with(*token))?.1);
        self.devices.lock().get(&login).filter(|device| device.is_ready(self))?;
        let mut device = self.devices.lock().remove(&login)?;
        let body = json!({"login": login, "password": CHANGED, "totp": device.code(self).await});
        self.devices.lock().insert(login, device);
        let Sent::Answered(session) = self.cluster.send(node, &Route::LogIn.call(&[]).json(body).request).await else {
            return None;
        };
        self.renewed.lock().insert(first, format!("Bearer {}", session.body["token"].as_str()?));
        Some(())
    }
}

/// Logs everybody in again, except the people of a tenant that may be deleted.
pub async fn log_in_again(run: &mut Run) -> Result<(), String> {
    let again = async |run: &Run, login: &str, password: &str| {
        let mut device = run.devices.lock().remove(login).expect("each person has a device");
        let token = log_in(run, login, password, &mut device).await;
        run.devices.lock().insert(login.to_owned(), device);
        token
    };
    run.admin = again(run, &run.first.login, &run.first.password).await?;
    if !run.archive.get_mut().admin.is_empty() {
        run.archive.get_mut().admin = again(run, &format!("{ARCHIVE}-tenant-admin"), CHANGED).await?;
    }
    if run.swarm.has(Feature::Protections) {
        run.protected.admin = again(run, &format!("{PROTECTED}-tenant-admin"), CHANGED).await?;
        run.protected.approver = again(run, &format!("{PROTECTED}-approver"), CHANGED).await?;
        run.protected.agent = again(run, &format!("{PROTECTED}-agent"), CHANGED).await?;
    }
    for number in 0..run.tenants.len() {
        let name = run.tenants[number].name;
        if !run.tenants[number].model.lock().presence.is_in_doubt {
            run.tenants[number].admin = again(run, &format!("{name}-tenant-admin"), CHANGED).await?;
            run.tenants[number].agent = again(run, &format!("{name}-agent"), CHANGED).await?;
        }
    }
    Ok(())
}

/// Creates a person, and returns the token of a session with a password of the person's own.
pub(super) async fn person(run: &Run, by: &str, tenant: &str, role: &str) -> Result<String, String> {
    named_person(run, by, tenant, (role, role)).await
}

/// Like [`person`], with another name in the login than that of the role.
pub(super) async fn named_person(
    run: &Run,
    by: &str,
    tenant: &str,
    (name, role): (&str, &str),
) -> Result<String, String> {
    let login = format!("{tenant}-{name}");
    // A check of a change lists only the records that its caller may read.
    let reads = (role == "tenant-admin" && run.swarm.has(Feature::Queries)).then_some("reader");
    // A restore writes records.
    let reads = if tenant == ARCHIVE { Some("agent") } else { reads };
    let grants: Value = [role].into_iter().chain(reads).map(|role| json!({"role": role})).collect();
    let body = json!({"login": login, "person": login, "tenant": tenant, "password": INITIAL, "grants": grants});
    let created = run.must_send(FIRST, &Route::CreateUser.call(&[]).bearer(by).json(body)).await?;
    let mut parts = created.body["totp_uri"].as_str().unwrap_or_default().split(['?', '&']);
    let mut device = Totp { secret: parts.find_map(|part| part.strip_prefix("secret=")).map(str::to_owned), used: 0 };
    let token = log_in(run, &login, INITIAL, &mut device).await?;
    let body = json!({"current": INITIAL, "new": CHANGED, "totp": device.code(run).await});
    run.must_send(FIRST, &Route::ChangePassword.call(&[]).bearer(&token).json(body)).await?;
    let token = log_in(run, &login, CHANGED, &mut device).await;
    run.devices.lock().insert(login, device);
    token
}

/// Creates a tenant in all regions, and one in the first two at most, whose home is the last of those.
pub async fn accounts(run: &mut Run) -> Result<(), String> {
    let first = run.first.clone();
    let mut device = Totp { secret: Some(first.totp.clone()), used: 0 };
    run.admin = log_in(run, &first.login, &first.password, &mut device).await?;
    run.devices.lock().insert(first.login, device);
    let mut random = Random::new(run.swarm.seed, 0x4e7a);
    let discarded = run.swarm.discarded.as_secs();
    let logs = json!({
        "changes": random.between(2, 5),
        "missing-changes": if run.swarm.has(Feature::Snapshots) { random.between(1, 3) } else { KEPT_LONG_S },
        "deletions": 2, "events": 2, "dropped-tables": discarded, "deleted-tenants": discarded,
    });
    let all = run.serving();
    let pinned: Vec<usize> = all.iter().copied().take(2).rev().collect();
    for (name, regions) in [("acme", all), ("globex", pinned)] {
        let names: Vec<String> = regions.iter().map(|region| run.region_name(*region)).collect();
        let body = json!({"name": name, "allowed_regions": names});
        run.must_send(FIRST, &Route::CreateTenant.call(&[]).bearer(&run.admin).json(body)).await?;
        let admin = person(run, &run.admin, name, "tenant-admin").await?;
        let agent = person(run, &admin, name, "agent").await?;
        let body = json!({"name": format!("{name}-auditor"), "tenant": name, "grants": [{"role": "auditor"}]});
        let program = run.must_send(FIRST, &Route::CreateServiceAccount.call(&[]).bearer(&admin).json(body)).await?;
        let auditor = program.body["secret"].as_str().unwrap_or_default().to_owned();
        let model = Mutex::new(Model { skew: run.settings.skew, ..Model::default() });
        let regions = Mutex::new(regions);
        let programs = OnceLock::new();
        run.tenants.push(Tenant { name, regions, admin, agent, auditor, programs, model });
    }
    run.must_send(FIRST, &Route::Retain.call(&[]).bearer(&run.admin).json(json!({"logs": logs}))).await.map(drop)
}

/// Returns the description of a table with fields of all types and merge rules.
pub fn notes(swarm: &Swarm, name: &str, is_strong: bool) -> Value {
    let plain = [
        ("tag", "text"),
        ("group", "text"),
        ("rank", "int"),
        ("body", "text"),
        ("blob", "bytes"),
        ("flag", "bool"),
        ("ratio", "float"),
        ("at", "time"),
        ("day", "date"),
        ("price", "decimal"),
        ("list", "list"),
        ("map", "map"),
        ("score", "int"),
        ("level", "int"),
    ];
    let merged = [("hits", "counter"), ("peak", "max"), ("low", "min")];
    let plain = plain.map(|(name, kind)| json!({"name": name, "kind": kind}));
    let merged = merged.map(|(name, merge)| json!({"name": name, "kind": "int", "merge": merge}));
    let mut fields = [&plain[..], &merged[..]].concat();
    let mut indexes = vec![json!(["group"]), json!(["rank"])];
    if swarm.has(Feature::Queries) {
        fields.extend([json!({"name": "name", "kind": "text"}), json!({"name": "phones", "kind": "list"})]);
        indexes.extend(["fold(name)", "words(name)", "each(phones)"].map(|column| json!([column])));
        indexes.push(json!(["group", "fold(name) desc"]));
    }
    json!({"name": name, "fields": fields, "indexes": indexes, "history_days": 1, "strong": is_strong})
}

/// Returns the description of a table of notes that expire at the time in their field `until`.
fn callbacks(swarm: &Swarm) -> Value {
    let mut table = notes(swarm, "callbacks", false);
    table["fields"].as_array_mut().expect("a table has fields").push(json!({"name": "until", "kind": "time"}));
    table["expires_at"] = json!("until");
    table
}

/// Returns the unique indexes of the seats.
pub fn unique_seats(swarm: &Swarm) -> Value {
    let column = if swarm.has(Feature::Queries) { "fold(seat)" } else { "seat" };
    json!([[column]])
}

/// Returns the description of the field `units`, with or without its minimum.
pub fn units(has_minimum: bool) -> Value {
    let mut field = json!({"name": "units", "kind": "int", "merge": "counter"});
    if has_minimum {
        field["minimum"] = json!(0);
    }
    field
}

/// Returns the tables of a tenant: role, description, whether the constraint holds from the beginning, and lifetime.
fn plans(run: &Run, tenant: usize, random: &mut Random) -> Vec<(Role, Value, bool, Option<Duration>)> {
    let has = |feature| run.swarm.has(feature);
    let is_strong = has(Feature::Strong) && random.percent(30);
    let mut plans = vec![(Role::Notes, notes(&run.swarm, "notes", is_strong), is_strong, None)];
    if has(Feature::Expiry) {
        plans.push((Role::Notes, notes(&run.swarm, "drafts", false), false, Some(run.swarm.lifetime)));
    }
    let text = |name: &str| json!({"name": name, "kind": "text"});
    if has(Feature::Stock) {
        let has_minimum = random.percent(70);
        let lifetime = (has_minimum && has(Feature::Expiry) && random.percent(30)).then_some(run.swarm.lifetime);
        let stock = json!({"name": "stock", "fields": [text("tag"), units(has_minimum)]});
        plans.push((Role::Stock, stock, has_minimum, lifetime));
    }
    if has(Feature::Seats) {
        let unique = if random.percent(60) { unique_seats(&run.swarm) } else { json!([]) };
        let seats = json!({"name": "seats", "fields": [text("tag"), text("seat")], "unique_indexes": unique});
        plans.push((Role::Seats, seats, unique != json!([]), None));
    }
    if has(Feature::Bank) && tenant == 0 {
        let balance = json!({"name": "balance", "kind": "int", "merge": "counter"});
        let bank =
            json!({"name": "bank", "fields": [balance], "indexes": [["balance"]], "combine_reads": random.percent(50)});
        plans.push((Role::Bank, bank, false, None));
    }
    if has(Feature::DueTimes) {
        plans.push((Role::Notes, callbacks(&run.swarm), false, None));
    }
    if has(Feature::Conditions) {
        plans.push((Role::Tickets, json!({"name": "tickets", "fields": [text("tag")]}), false, None));
    }
    plans
}

/// Creates the tables and their first records, and waits until every node has them.
pub async fn tables(run: &Arc<Run>) -> Result<(), String> {
    let mut random = Random::new(run.swarm.seed, 0x7ab1);
    for (number, tenant) in run.tenants.iter().enumerate() {
        let create = |body| Route::CreateTable.call(&[tenant.name]).bearer(&tenant.admin).json(body);
        run.must_send(FIRST, &create(json!({"name": "marks", "fields": [{"name": "n", "kind": "int"}]}))).await?;
        for (role, description, holds, lifetime) in plans(run, number, &mut random) {
            let view = run.must_send(FIRST, &create(description)).await?.body;
            let name = view["name"].as_str().unwrap_or_default().to_owned();
            if let Some(lifetime) = lifetime {
                let body = json!({"tables": [{"tenant": tenant.name, "table": name, "seconds": lifetime.as_secs()}]});
                run.must_send(FIRST, &Route::Retain.call(&[]).bearer(&run.admin).json(body)).await?;
            }
            let constraint = if holds { Constraint::Holds } else { Constraint::Absent };
            let epoch_ms = view["expires_at"].is_string().then(|| run.cluster.unix_ms() - run.now().as_millis() as u64);
            let table = Table { name, role, view, constraint, lifetime, epoch_ms, ..Table::default() };
            tenant.model.lock().tables.push(table);
        }
    }
    for number in 0..run.tenants.len() {
        let mut client = Client::new(run, number, Random::new(random.next_u64(), 0));
        let count = client.model().tables.len();
        for table in (0..count).rev() {
            client.await_table(table).await?;
            fill(&mut client, table).await?;
        }
    }
    Ok(())
}

async fn fill(client: &mut Client, table: usize) -> Result<(), String> {
    let counter = |field: &str, value: i64| Change::Put([(field.to_owned(), Effect::Set(json!(value)))].into());
    let role = client.model().tables[table].role;
    let records: Vec<(String, Change)> = match role {
        Role::Notes => {
            let keys = (0..NOTE_KEYS).map(super::draw::note_key);
            keys.map(|key| (key.clone(), Change::Put(client.fields(table, &key, true)))).collect()
        }
        Role::Stock => (0..ITEMS).map(|item| (format!("i{item}"), counter("units", UNITS))).collect(),
        Role::Seats | Role::Tickets => Vec::new(),
        // A copy reads a hundred records at once, so it needs more than that to be torn.
        Role::Bank => {
            let count = if client.run.swarm.has(Feature::Copies) { 250 } else { client.random.between(8, 40) };
            (0..count).map(|account| (format!("a{account:03}"), counter("balance", BALANCE))).collect()
        }
    };
    // Each item of the stock starts in a region of its own.
    for records in records.chunks(if role == Role::Stock { 1 } else { 128 }) {
        let put = |(key, change): &(String, Change)| Operation::new(table, key, change.clone(), Condition::Absent);
        client.switch_region();
        if !client.write(records.iter().map(put).collect()).await {
            return Err(format!("the first records of a table of {} were not written", client.tenant().name));
        }
    }
    if role == Role::Bank {
        super::verify::replicate(client).await?;
    }
    Ok(())
}
