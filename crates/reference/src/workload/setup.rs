//! Sets a run up through the API: accounts, retention times, tables, and their first records.

use super::client::Client;
use super::generate::{INITIAL_BALANCE, INITIAL_UNITS, ITEM_COUNT, NOTE_KEY_COUNT};
use super::run::{IDLE_TENANT, PROTECTED_TENANT, RunState, Tenant, TotpDevice};
use super::write::{Precondition, WriteOperation};
use crate::model::TenantModel;
use crate::model::record::{FieldEffect, RecordChange};
use crate::model::table::{ConstraintState, TableModel, TableRole};
use crate::route::ApiCall;
use crate::{Feature, Node, Random, Route, SendResult, SwarmConfig};
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// A time in seconds that no run reaches, even by a clock that is hours ahead.
pub(super) const LONG_RETENTION_S: u64 = 86_400;
const FIRST_NODE: Node = Node { region: 0, index: 0 };
/// The password that an administrator sets, and the one that each person changes it to.
const INITIAL_PASSWORD: &str = "Correct-Horse-7-Battery";
const CHANGED_PASSWORD: &str = "Better-Zebra-9-Stapler";

async fn log_in(run: &RunState, login: &str, password: &str, device: &mut TotpDevice) -> Result<String, String> {
    let body = json!({"login": login, "password": password, "totp": device.next_code(run).await});
    let session = run.must_send(run.first_node(run.serving_regions()[0]), &Route::LogIn.call(&[]).json(body)).await?;
    Ok(session.body["token"].as_str().unwrap_or_default().to_owned())
}

impl RunState {
    /// Sends a request. If the deletion of a tenant has ended its session, logs in for the next one.
    pub(super) async fn send_in_session(&self, node: Node, call: &ApiCall) -> SendResult {
        let mut request = call.request.clone();
        let mut original_header = String::new();
        if let Some((_, value)) = request.headers.iter_mut().find(|(name, _)| *name == "authorization") {
            original_header.clone_from(value);
            value.clone_from(self.renewed_tokens.lock().get(&original_header).unwrap_or(&original_header));
        }
        let result = self.cluster.send(node, &request).await;
        if matches!(&result, SendResult::Response(response) if response.status == 401) {
            self.renew_session(node, original_header).await;
        }
        result
    }

    async fn renew_session(&self, node: Node, original_header: String) -> Option<()> {
        let tenant = self.tenants.iter().find(|tenant| {
            let state = &tenant.model.lock().discard_state;
            state.discard_count > 0 && !state.may_be_discarded
        })?;
        let people = [(&tenant.admin_token, "tenant-admin"), (&tenant.agent_token, "agent")];
        let login =
            format!("{}-{}", tenant.name, people.iter().find(|(token, _)| original_header.ends_with(*token))?.1);
        self.totp_devices.lock().get(&login).filter(|device| device.is_ready(self))?;
        let mut device = self.totp_devices.lock().remove(&login)?;
        let body = json!({"login": login, "password": CHANGED_PASSWORD, "totp": device.next_code(self).await});
        self.totp_devices.lock().insert(login, device);
        let SendResult::Response(session) = self.cluster.send(node, &Route::LogIn.call(&[]).json(body).request).await
        else {
            return None;
        };
        self.renewed_tokens.lock().insert(original_header, format!("Bearer {}", session.body["token"].as_str()?));
        Some(())
    }
}

/// Logs everybody in again, except the people of a tenant that may be deleted.
pub async fn log_in_again(run: &mut RunState) -> Result<(), String> {
    let relogin = async |run: &RunState, login: &str, password: &str| {
        let mut device = run.totp_devices.lock().remove(login).expect("each person has a device");
        let token = log_in(run, login, password, &mut device).await;
        run.totp_devices.lock().insert(login.to_owned(), device);
        token
    };
    run.admin_token = relogin(run, &run.first_admin.login, &run.first_admin.password).await?;
    if !run.idle_tenant.get_mut().admin_token.is_empty() {
        run.idle_tenant.get_mut().admin_token =
            relogin(run, &format!("{IDLE_TENANT}-tenant-admin"), CHANGED_PASSWORD).await?;
    }
    if run.swarm.has(Feature::Protections) {
        run.protected.admin_token = relogin(run, &format!("{PROTECTED_TENANT}-tenant-admin"), CHANGED_PASSWORD).await?;
        run.protected.approver_token = relogin(run, &format!("{PROTECTED_TENANT}-approver"), CHANGED_PASSWORD).await?;
        run.protected.agent_token = relogin(run, &format!("{PROTECTED_TENANT}-agent"), CHANGED_PASSWORD).await?;
    }
    for index in 0..run.tenants.len() {
        let name = run.tenants[index].name;
        if !run.tenants[index].model.lock().discard_state.may_be_discarded {
            run.tenants[index].admin_token = relogin(run, &format!("{name}-tenant-admin"), CHANGED_PASSWORD).await?;
            run.tenants[index].agent_token = relogin(run, &format!("{name}-agent"), CHANGED_PASSWORD).await?;
        }
    }
    Ok(())
}

/// Creates a person, and returns the token of a session with a password of the person's own.
pub(super) async fn create_user(
    run: &RunState,
    creator_token: &str,
    tenant: &str,
    role: &str,
) -> Result<String, String> {
    create_named_user(run, creator_token, tenant, (role, role)).await
}

/// Like [`create_user`], but the login contains `name` instead of the role.
pub(super) async fn create_named_user(
    run: &RunState,
    creator_token: &str,
    tenant: &str,
    (name, role): (&str, &str),
) -> Result<String, String> {
    let login = format!("{tenant}-{name}");
    // A check of a change lists only the records that its caller may read.
    let extra_role = (role == "tenant-admin" && run.swarm.has(Feature::Queries)).then_some("reader");
    // A restore writes records.
    let extra_role = if tenant == IDLE_TENANT { Some("agent") } else { extra_role };
    let grants: Value = [role].into_iter().chain(extra_role).map(|role| json!({"role": role})).collect();
    let body =
        json!({"login": login, "person": login, "tenant": tenant, "password": INITIAL_PASSWORD, "grants": grants});
    let created = run.must_send(FIRST_NODE, &Route::CreateUser.call(&[]).bearer(creator_token).json(body)).await?;
    let mut parts = created.body["totp_uri"].as_str().unwrap_or_default().split(['?', '&']);
    let mut device =
        TotpDevice { secret: parts.find_map(|part| part.strip_prefix("secret=")).map(str::to_owned), last_step: 0 };
    let token = log_in(run, &login, INITIAL_PASSWORD, &mut device).await?;
    let body = json!({"current": INITIAL_PASSWORD, "new": CHANGED_PASSWORD, "totp": device.next_code(run).await});
    run.must_send(FIRST_NODE, &Route::ChangePassword.call(&[]).bearer(&token).json(body)).await?;
    let token = log_in(run, &login, CHANGED_PASSWORD, &mut device).await;
    run.totp_devices.lock().insert(login, device);
    token
}

/// Creates two tenants with their accounts. The first is in all regions. The second is in at most the first two
/// regions, and the last of these is its home.
pub async fn create_accounts(run: &mut RunState) -> Result<(), String> {
    let first_admin = run.first_admin.clone();
    let mut device = TotpDevice { secret: Some(first_admin.totp_secret.clone()), last_step: 0 };
    run.admin_token = log_in(run, &first_admin.login, &first_admin.password, &mut device).await?;
    run.totp_devices.lock().insert(first_admin.login, device);
    let mut random = Random::new(run.swarm.seed, 0x4e7a);
    let discard_retention_s = run.swarm.discard_retention.as_secs();
    let logs = json!({
        "changes": random.between(2, 5),
        "missing-changes": if run.swarm.has(Feature::Snapshots) { random.between(1, 3) } else { LONG_RETENTION_S },
        "deletions": 2, "events": 2, "dropped-tables": discard_retention_s, "deleted-tenants": discard_retention_s,
    });
    let all_regions = run.serving_regions();
    let pinned: Vec<usize> = all_regions.iter().copied().take(2).rev().collect();
    for (name, regions) in [("acme", all_regions), ("globex", pinned)] {
        let names: Vec<String> = regions.iter().map(|region| run.region_name(*region)).collect();
        let body = json!({"name": name, "allowed_regions": names});
        run.must_send(FIRST_NODE, &Route::CreateTenant.call(&[]).bearer(&run.admin_token).json(body)).await?;
        let admin_token = create_user(run, &run.admin_token, name, "tenant-admin").await?;
        let agent_token = create_user(run, &admin_token, name, "agent").await?;
        let body = json!({"name": format!("{name}-auditor"), "tenant": name, "grants": [{"role": "auditor"}]});
        let service_account =
            run.must_send(FIRST_NODE, &Route::CreateServiceAccount.call(&[]).bearer(&admin_token).json(body)).await?;
        let auditor_token = service_account.body["secret"].as_str().unwrap_or_default().to_owned();
        let model = Mutex::new(TenantModel { clock_skew: run.settings.clock_skew, ..TenantModel::default() });
        let regions = Mutex::new(regions);
        let service_accounts = OnceLock::new();
        run.tenants.push(Tenant { name, regions, admin_token, agent_token, auditor_token, service_accounts, model });
    }
    run.must_send(FIRST_NODE, &Route::Retain.call(&[]).bearer(&run.admin_token).json(json!({"logs": logs})))
        .await
        .map(drop)
}

/// Returns the description of a table with fields of all types and merge rules.
pub fn notes_table(swarm: &SwarmConfig, name: &str, is_strong: bool) -> Value {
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
fn callbacks_table(swarm: &SwarmConfig) -> Value {
    let mut table = notes_table(swarm, "callbacks", false);
    table["fields"].as_array_mut().expect("a table has fields").push(json!({"name": "until", "kind": "time"}));
    table["expires_at"] = json!("until");
    table
}

/// Returns the unique indexes of the seats.
pub fn unique_seat_indexes(swarm: &SwarmConfig) -> Value {
    let column = if swarm.has(Feature::Queries) { "fold(seat)" } else { "seat" };
    json!([[column]])
}

/// Returns the description of the field `units`, with or without its minimum.
pub fn units_field(has_minimum: bool) -> Value {
    let mut field = json!({"name": "units", "kind": "int", "merge": "counter"});
    if has_minimum {
        field["minimum"] = json!(0);
    }
    field
}

/// Returns the tables of a tenant: role, description, whether the constraint holds from the beginning, and lifetime.
fn plan_tables(run: &RunState, tenant: usize, random: &mut Random) -> Vec<(TableRole, Value, bool, Option<Duration>)> {
    let has = |feature| run.swarm.has(feature);
    let is_strong = has(Feature::StrongTables) && random.chance(30);
    let mut plans = vec![(TableRole::Notes, notes_table(&run.swarm, "notes", is_strong), is_strong, None)];
    if has(Feature::Expiry) {
        plans.push((
            TableRole::Notes,
            notes_table(&run.swarm, "drafts", false),
            false,
            Some(run.swarm.record_lifetime),
        ));
    }
    let text = |name: &str| json!({"name": name, "kind": "text"});
    if has(Feature::Stock) {
        let has_minimum = random.chance(70);
        let lifetime = (has_minimum && has(Feature::Expiry) && random.chance(30)).then_some(run.swarm.record_lifetime);
        let stock = json!({"name": "stock", "fields": [text("tag"), units_field(has_minimum)]});
        plans.push((TableRole::Stock, stock, has_minimum, lifetime));
    }
    if has(Feature::Seats) {
        let unique = if random.chance(60) { unique_seat_indexes(&run.swarm) } else { json!([]) };
        let seats = json!({"name": "seats", "fields": [text("tag"), text("seat")], "unique_indexes": unique});
        plans.push((TableRole::Seats, seats, unique != json!([]), None));
    }
    if has(Feature::Bank) && tenant == 0 {
        let balance = json!({"name": "balance", "kind": "int", "merge": "counter"});
        let bank =
            json!({"name": "bank", "fields": [balance], "indexes": [["balance"]], "combine_reads": random.chance(50)});
        plans.push((TableRole::Bank, bank, false, None));
    }
    if has(Feature::ExpiryFields) {
        plans.push((TableRole::Notes, callbacks_table(&run.swarm), false, None));
    }
    if has(Feature::Conditions) {
        plans.push((TableRole::Tickets, json!({"name": "tickets", "fields": [text("tag")]}), false, None));
    }
    plans
}

/// Creates the tables and their first records, and waits until every node has them.
pub async fn create_tables(run: &Arc<RunState>) -> Result<(), String> {
    let mut random = Random::new(run.swarm.seed, 0x7ab1);
    for (index, tenant) in run.tenants.iter().enumerate() {
        let create = |body| Route::CreateTable.call(&[tenant.name]).bearer(&tenant.admin_token).json(body);
        run.must_send(FIRST_NODE, &create(json!({"name": "marks", "fields": [{"name": "n", "kind": "int"}]}))).await?;
        for (role, description, is_enforced, lifetime) in plan_tables(run, index, &mut random) {
            let view = run.must_send(FIRST_NODE, &create(description)).await?.body;
            let name = view["name"].as_str().unwrap_or_default().to_owned();
            if let Some(lifetime) = lifetime {
                let body = json!({"tables": [{"tenant": tenant.name, "table": name, "seconds": lifetime.as_secs()}]});
                run.must_send(FIRST_NODE, &Route::Retain.call(&[]).bearer(&run.admin_token).json(body)).await?;
            }
            let constraint = if is_enforced { ConstraintState::Enforced } else { ConstraintState::Absent };
            let run_start_ms =
                view["expires_at"].is_string().then(|| run.cluster.unix_ms() - run.now().as_millis() as u64);
            let table = TableModel { name, role, view, constraint, lifetime, run_start_ms, ..TableModel::default() };
            tenant.model.lock().tables.push(table);
        }
    }
    for index in 0..run.tenants.len() {
        let mut client = Client::new(run, index, Random::new(random.next_u64(), 0));
        let count = client.model().tables.len();
        for table in (0..count).rev() {
            client.wait_for_table(table).await?;
            populate_table(&mut client, table).await?;
        }
    }
    Ok(())
}

async fn populate_table(client: &mut Client, table: usize) -> Result<(), String> {
    let counter =
        |field: &str, value: i64| RecordChange::Put([(field.to_owned(), FieldEffect::Set(json!(value)))].into());
    let role = client.model().tables[table].role;
    let records: Vec<(String, RecordChange)> = match role {
        TableRole::Notes => {
            let keys = (0..NOTE_KEY_COUNT).map(super::generate::note_key);
            keys.map(|key| (key.clone(), RecordChange::Put(client.random_fields(table, &key, true)))).collect()
        }
        TableRole::Stock => (0..ITEM_COUNT).map(|item| (format!("i{item}"), counter("units", INITIAL_UNITS))).collect(),
        TableRole::Seats | TableRole::Tickets => Vec::new(),
        // A copy reads a hundred records at once, so it needs more than that to be torn.
        TableRole::Bank => {
            let count = if client.run.swarm.has(Feature::TableCopies) { 250 } else { client.random.between(8, 40) };
            (0..count).map(|account| (format!("a{account:03}"), counter("balance", INITIAL_BALANCE))).collect()
        }
    };
    // Each item of the stock starts in a region of its own.
    for records in records.chunks(if role == TableRole::Stock { 1 } else { 128 }) {
        let put = |(key, change): &(String, RecordChange)| {
            WriteOperation::new(table, key, change.clone(), Precondition::Absent)
        };
        client.switch_region();
        if !client.write(records.iter().map(put).collect()).await {
            return Err(format!("the first records of a table of {} were not written", client.tenant().name));
        }
    }
    if role == TableRole::Bank {
        super::verify::wait_for_replication(client).await?;
    }
    Ok(())
}
