//! Measures the cost of a processing agreement to reads, and the time to assess 10,000 tenants. The node is in memory,
//! where a read costs least, and requests pass its router.

#[allow(dead_code, clippy::unwrap_used, reason = "the tests use the rest of their fixture")]
#[path = "../tests/api/fixture.rs"]
mod fixture;

use anyhow::{Context as _, Result, bail, ensure};
use fixture::Client;
use futures::future::try_join_all;
use identity::strict::StrictChange;
use identity::{Account, Grant, Login, Role};
use machine::control::{ControlCommand, ControlOutcome};
use machine::draft::AuditDraft;
use model::TenantId;
use model::duration::DAY_MS;
use model::register::{EntryContent, RegisterChange, kind};
use replica::Node;
use rustix::time::{ClockId, clock_gettime};
use serde_json::json;

const TENANTS: usize = 10_000;
const CONCURRENT_TENANTS: usize = 250;
/// The number of batches of reads for each tenant, and of reads in a batch.
const BATCHES: usize = 201;
const READS_PER_BATCH: u32 = 100;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let client = Client::start("carol").await;
    compare_reads(&client, "bolt", "traffic").await?;
    compare_reads(&client, "colt", "payment").await?;
    client.add_user("paula", "platform", Grant::unrestricted(Role::PlatformAdmin)).await;
    let alice = client.node.control().user("alice").cloned().context("alice is missing from the fixture")?;
    for first in (0..TENANTS).step_by(CONCURRENT_TENANTS) {
        try_join_all((first..first + CONCURRENT_TENANTS).map(|number| create_customer(&client.node, number, &alice)))
            .await?;
    }
    time_status(&client, "/v1/controls", "the cluster").await?;
    time_status(&client, "/v1/controls?tenant=customer-0", "one tenant").await?;
    let tenant = TenantId::PLATFORM;
    let change = StrictChange::Enable;
    client.node.propose_control(&ControlCommand::Strict { tenant, change, draft: draft() }).await?;
    time_status(&client.as_user("paula"), "/v1/controls", "the cluster in strict mode").await
}

/// Reads the same record of a tenant without an agreement and of one with it, in alternating batches. `category` is
/// that of the field `b`; the agreement hides all but `traffic`.
async fn compare_reads(carol: &Client, tenant: &str, category: &str) -> Result<()> {
    ensure!(carol.post("/v1/tenants", json!({"name": tenant, "continuity_class": 3})).await.status == 201);
    let tables = format!("/v1/tenants/{tenant}/tables");
    let agent = format!("bea-{tenant}");
    let admin = carol.add_user(&format!("bert-{tenant}"), tenant, Grant::unrestricted(Role::TenantAdmin)).await;
    let fields = json!([{"name": "a", "kind": "int", "merge": "counter"}, {"name": "b", "kind": "text"}]);
    ensure!(admin.post(&tables, json!({"name": "calls", "fields": fields})).await.status == 201);
    carol.add_user(&agent, tenant, Grant::unrestricted(Role::Agent)).await;
    let tenant_id = carol.node.control().tenant(tenant).context("the tenant is missing")?.id;
    register_agreement(&carol.node, tenant_id, &agent, category).await?;
    let record = |tables: &str| format!("{tables}/calls/records/{tenant}");
    let readers = [(carol.as_user("bob"), record("/v1/tenants/acme/tables")), (carol.as_user(&agent), record(&tables))];
    for (reader, path) in &readers {
        ensure!(reader.put_record(path, &[]).await.status == 201, "{path} cannot be written");
    }
    let mut costs_us = [Vec::new(), Vec::new()];
    for batch in 0..BATCHES {
        for side in [batch % 2, 1 - batch % 2] {
            let (reader, path) = &readers[side];
            let before_us = now_us(ClockId::ProcessCPUTime);
            for _ in 0..READS_PER_BATCH {
                ensure!(reader.get(path).await.status == 200, "{path} cannot be read");
            }
            costs_us[side].push((now_us(ClockId::ProcessCPUTime) - before_us) / f64::from(READS_PER_BATCH));
        }
    }
    let [without_us, with_us] = costs_us.map(median);
    let percent = (with_us / without_us - 1.0) * 100.0;
    let hidden = if category == "traffic" { "no field" } else { "a field" };
    println!(
        "read without an agreement: {without_us:.1} µs, with one that hides {hidden}: {with_us:.1} µs ({percent:+.1} %)"
    );
    Ok(())
}

/// Creates a tenant with an administrator, who is a copy of `template`, and an agreement.
async fn create_customer(node: &Node, number: usize, template: &Account) -> Result<()> {
    let name = format!("customer-{number}");
    let allowed_regions = vec![node.region.id];
    let create = ControlCommand::CreateTenant { name, allowed_regions, continuity_class: 3, draft: draft() };
    let ControlOutcome::Tenant(tenant) = node.propose_control(&create).await? else { bail!("a tenant was refused") };
    let login = format!("ann-{number}");
    let account =
        Account { login: Login::parse(&login)?, person: login.clone(), tenant: tenant.id, ..template.clone() };
    let created = node.propose_control(&ControlCommand::CreateUser { account, draft: draft() }).await?;
    ensure!(matches!(created, ControlOutcome::User(_)), "{login}: {created:?}");
    register_agreement(node, tenant.id, &login, "traffic").await
}

/// Registers an agreement, the categories of the table `calls`, and the purpose of an account.
async fn register_agreement(node: &Node, tenant: TenantId, login: &str, category: &str) -> Result<()> {
    let put = |kind: &str, id: &str, fields: &[(&str, &str)]| {
        let fields = fields.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        let expires_ms = Some(node.now_ms() + 365 * DAY_MS);
        RegisterChange::Put(EntryContent {
            kind: kind.into(),
            id: id.into(),
            fields,
            expires_ms,
            ..EntryContent::default()
        })
    };
    let changes = vec![
        put(
            kind::AGREEMENT,
            kind::AGREEMENT_ID,
            &[("purposes", "support"), ("categories", "traffic"), ("regions", "eu")],
        ),
        put(kind::CATEGORIES, "calls", &[("*", "traffic"), ("b", category)]),
        put(kind::APPLICATION, login, &[("purpose", "support")]),
    ];
    let outcome = node.propose_control(&ControlCommand::Register { tenant, changes, draft: draft() }).await?;
    ensure!(outcome == ControlOutcome::Done, "the agreement was refused: {outcome:?}");
    Ok(())
}

async fn time_status(client: &Client, path: &str, subject: &str) -> Result<()> {
    let mut times_us = Vec::new();
    for _ in 0..5 {
        let before_us = now_us(ClockId::Monotonic);
        let response = client.get(path).await;
        times_us.push(now_us(ClockId::Monotonic) - before_us);
        ensure!(response.status == 200, "{}", response.text());
    }
    println!("status of {subject}, with {TENANTS} tenants: {:.0} ms", median(times_us) / 1_000.0);
    Ok(())
}

fn draft() -> AuditDraft {
    AuditDraft::new(audit::Action::ConfigUpdate)
}

fn now_us(clock: ClockId) -> f64 {
    let time = clock_gettime(clock);
    time.tv_sec as f64 * 1e6 + time.tv_nsec as f64 / 1e3
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}
