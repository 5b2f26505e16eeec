//! Measures the processor time of access control: of all threads of a node on RocksDB, without HTTP.

use anyhow::{Context as _, Result, ensure};
use api::types::Caller;
use futures::future::try_join_all;
use iam::types::Login;
use identity::access::{
    AccessPolicy, AccessRequest, Attestation, Group, GroupRole, Office, OfficeTerm, WorkflowAction,
};
use identity::password::{self, HashCost, PasswordHash};
use identity::strict::StrictChange;
use identity::token::KeyId;
use identity::{Account, Action, Capability, Grant, Policy, Profile, Role, SessionKey};
use machine::command::Command;
use machine::control::access::AccessCommand;
use machine::control::{ControlCommand, ControlOutcome};
use machine::draft::AuditDraft;
use model::cluster::Cluster;
use model::duration::{DAY_MS, HOUR_MS};
use model::{FieldId, TableId, TenantId, UserId};
use node::TopicSettings;
use node::start::{DiskState, RunningNode, StartParams};
use replica::Node;
use replica::audit_log::journal::MemoryJournalStore;
use replica::world::{SystemClock, SystemEntropy, World};
use rustix::time::{ClockId, clock_gettime};
use siem::rules::snapshot::RuleSnapshot;
use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::Arc;
use storage::RocksEngine;
use storage::rocks::RocksOptions;
use transport::{MemoryNetwork, Peer};

const PASSWORD: &str = "Unlikely-horse-7-battery";
/// The table that the member of a strict tenant reads. A decision needs only its id.
const TABLE: TableId = TableId::new(1);
const CLUSTER: &str = r#"
name = "bench"
environment = "development"
partitions = 4
groups = 1
[[regions]]
id = 1
name = "eu"
nodes = [{ id = 1, name = "eu-1", link = "127.0.0.1:1", api = "127.0.0.1:2", metrics = "127.0.0.1:3" }]
"#;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let running = start_node(folder.path()).await?;
    let node = &running.node;
    node.control.machine.subscribe().wait_for(|_| node.session_keys().is_some()).await?;
    let anonymous = Caller::new(Ipv4Addr::LOCALHOST.into(), None);
    let log_in = || {
        running
            .topics
            .accounts
            .login(&anonymous, Login { login: "carol".into(), password: PASSWORD.into(), totp: None })
    };
    let caller = Caller { bearer: Some(log_in().await?.token), ..anonymous.clone() };
    let session = node.verify_session(&caller).await?;
    let policy = Arc::new(Policy::builtin());

    let check_us = cost_us(1_000, async || Ok(node.authenticate(caller.clone()).await?)).await?;
    println!("session check: {check_us:.1} µs");
    let decide = async || Ok(node.capability(&session).check_tenant(Action::IncidentRead, TenantId::PLATFORM)?);
    println!("decision: {:.1} µs", cost_us(1_000, decide).await?);
    let member = create_strict_member(node, session.account()).await?;
    let check_and_decide = async || {
        let requester = node.authenticate(member.clone()).await?;
        anyhow::Ok(node.capability(&requester.session).check_table(Action::RecordRead, TABLE)?)
    };
    println!(
        "session check and decision, strict tenant, two grants: {:.1} µs",
        cost_us(1_000, check_and_decide).await?
    );
    let new_capability = || Capability::new(&policy, session.subject());
    let first_us =
        cost_us(100, async || Ok(new_capability().check_tenant(Action::IncidentRead, TenantId::PLATFORM)?)).await?;
    println!("first decision about an action and a pair of roles: {first_us:.0} µs");
    let hash = Some(&session.account().password);
    let hashing_us = cost_us(1_000, async || Ok(password::verify(PASSWORD, hash, HashCost::Cheap))).await?;
    let audit_command = Command::Audit(AuditDraft::new(audit::Action::Login));
    let commit = || node.propose(node.home_group_id(), &audit_command);
    for count in [1, 4, 16] {
        let logins_us = cost_us(500, async || Ok(try_join_all((0..count).map(|_| log_in())).await?)).await?;
        let entries_us = cost_us(500, async || Ok(try_join_all((0..count).map(|_| commit())).await?)).await?;
        let login_us = logins_us / f64::from(count) - hashing_us;
        let entry_us = entries_us / f64::from(count);
        println!("{count} at once: login without hashing {login_us:.0} µs, an empty audit log entry {entry_us:.0} µs");
    }
    Ok(())
}

/// Creates a strict tenant whose policy has attestations and separations, and returns a caller who is in two of its
/// groups. All its people are copies of `template`.
async fn create_strict_member(node: &Node, template: &Account) -> Result<Caller> {
    let draft = || AuditDraft::new(audit::Action::AccessPolicy);
    let name = "acme".to_owned();
    let allowed_regions = vec![node.region.id];
    let create = ControlCommand::CreateTenant { name, allowed_regions, continuity_class: 0, draft: draft() };
    node.propose_control(&create).await?;
    let tenant = node.control().tenant("acme").context("the tenant is missing")?.id;
    node.propose_control(&ControlCommand::Strict { tenant, change: StrictChange::Enable, draft: draft() }).await?;

    let mut people: Vec<UserId> = Vec::new();
    for name in ["sue", "carl", "olga", "mia"] {
        let login = identity::Login::parse(name)?;
        let account = Account { id: UserId::new(0), login, tenant, grants: Vec::new(), ..template.clone() };
        let attest =
            |name: &str| (name.to_owned(), Attestation { evidence: "on file".into(), until_ms: Some(u64::MAX) });
        let attestations = BTreeMap::from([attest("identity"), attest("nda")]);
        let profile = Profile { superior: people.first().copied(), attestations, ..Profile::default() };
        node.propose_control(&ControlCommand::UpsertUser { account, profile, draft: draft() }).await?;
        people.push(node.control().user(name).context("the user is missing")?.id);
    }
    let [superior, cto, owner, member] = [people[0], people[1], people[2], people[3]];
    node.propose_control(&ControlCommand::SetAccessPolicy {
        tenant,
        policy: access_policy(cto, owner),
        draft: draft(),
    })
    .await?;

    for group in ["billing", "support"] {
        let until_ms = node.now_ms() + DAY_MS;
        let mut request =
            Some(AccessRequest { group: group.into(), purpose: "work".into(), why: "work".into(), until_ms });
        let mut id = None;
        let mut reviewed_hash = None;
        for (actor, action) in [
            (member, WorkflowAction::Request),
            (superior, WorkflowAction::Approve),
            (cto, WorkflowAction::Approve),
            (owner, WorkflowAction::Grant),
        ] {
            let access_command = AccessCommand {
                tenant,
                id,
                request: request.take(),
                act: action,
                actor,
                is_manager: false,
                reviewed_hash,
                reason: None,
            };
            let outcome = node.propose_control(&ControlCommand::Access { access_command, draft: draft() }).await?;
            let ControlOutcome::Access(grant) = outcome else { anyhow::bail!("access is refused: {outcome:?}") };
            id = Some(grant.id);
            reviewed_hash = grant.steps.last().map(|step| step.hash);
        }
    }
    let now_ms = node.world.clock.wall_ms();
    let account = node.control().effective_account(member, now_ms).context("the member is missing")?;
    ensure!(account.grants.len() == 2, "the member has {:?}", account.grants);
    let caller = Caller::new(Ipv4Addr::LOCALHOST.into(), None);
    let keys = node.session_keys().context("no session keys")?;
    let id = identity::session::generate_id(node.region.id, &SystemEntropy);
    Ok(Caller { bearer: Some(keys.issue(&account, caller.address, true, now_ms, HOUR_MS, id).token), ..caller })
}

/// Returns a policy with two groups, each for three fields of a table, two attestations and two separations.
fn access_policy(cto: UserId, owner: UserId) -> AccessPolicy {
    let group = |role: Role, table: TableId| {
        let tables = BTreeMap::from([(table, Some((1..=3).map(FieldId::new).collect()))]);
        let grant = Grant { tables: Some(tables), ..Grant::unrestricted(role) };
        let roles = vec![GroupRole { name: role.name().into(), grant, actions: None }];
        Group { owner, roles, purposes: [].into(), days_max: 90, is_automatic: false, emergency_hours: 0 }
    };
    let names = |names: [&str; 2]| BTreeSet::from(names.map(str::to_owned));
    AccessPolicy {
        version: 1,
        groups: BTreeMap::from([
            ("billing".to_owned(), group(Role::Reader, TableId::new(2))),
            ("support".to_owned(), group(Role::Agent, TABLE)),
        ]),
        separation_of_duties: vec![names(["agent", "auditor"]), names(["agent", "tenant-admin"])],
        offices: BTreeMap::from([(Office::Cto, vec![OfficeTerm { holder: cto, from_ms: 0, until_ms: None }])]),
        required_attestations: names(["identity", "nda"]),
        ..AccessPolicy::default()
    }
}

/// Returns the median processor time of some work, in microseconds.
async fn cost_us<T>(rounds: usize, work: impl AsyncFn() -> Result<T>) -> Result<f64> {
    let now_ns = || {
        let time = clock_gettime(ClockId::ProcessCPUTime);
        time.tv_sec * 1_000_000_000 + time.tv_nsec
    };
    let mut times = Vec::new();
    for _ in 0..rounds {
        let before = now_ns();
        std::hint::black_box(work().await?);
        times.push(now_ns() - before);
    }
    times.sort_unstable();
    Ok(times[rounds / 2] as f64 / 1_000.0)
}

async fn start_node(folder: &Path) -> Result<RunningNode> {
    let cluster = Arc::new(Cluster::parse(CLUSTER)?);
    let (region, member) = cluster.nodes().next().context("the cluster has no node")?;
    let options = RocksOptions { cipher: encryption::testing::file_cipher(1), ..RocksOptions::default() };
    let world = World {
        background: tokio::runtime::Handle::current(),
        detection: tokio::runtime::Handle::current(),
        clock: Arc::new(SystemClock::new()),
        entropy: Arc::new(SystemEntropy),
        engine: Arc::new(RocksEngine::open(folder, options)?),
        link: MemoryNetwork::new(7).join(Peer { node: member.id, region: region.id, zone: member.zone.clone() }),
    };
    let account = Account {
        id: UserId::new(0),
        login: identity::Login::parse("carol")?,
        person: "Carol".into(),
        tenant: TenantId::PLATFORM,
        grants: [Role::Soc, Role::Auditor].map(Grant::unrestricted).into(),
        password: PasswordHash::new(PASSWORD, HashCost::Cheap, &SystemEntropy),
        totp: None,
        totp_last: None,
        is_factor_required: false,
        must_change: false,
        disabled: false,
        epoch: 1,
    };
    let params = StartParams {
        topology: Arc::clone(&cluster).into(),
        name: member.name.clone(),
        cluster,
        world,
        timing: consensus::Timing::default(),
        audit_key: keyring::SigningKey::generate(&SystemEntropy),
        settings: TopicSettings {
            session_lifetime_ms: 3_600_000,
            password_cost: HashCost::Cheap,
            rules: tokio::sync::watch::channel(RuleSnapshot::new(detection::rules::RuleSet::default())).1,
            country_lookup: None,
            sinks: Vec::new(),
            backup: None,
            blobs: None,
            has_root_key: false,
            data_dir: None,
        },
        journals: Arc::new(MemoryJournalStore::default()),
        disk: DiskState::New,
        bootstrap: Some((SessionKey::generate(KeyId::FIRST, &SystemEntropy), account)),
        defect: model::PlantedDefect::NONE,
        sizes: machine::ChunkSizes::default(),
    };
    Ok(RunningNode::start(params).await?)
}
