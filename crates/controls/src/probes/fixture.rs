//! Reconciles the probes' tenant: finds its first difference from what the probes expect, repairs it, and looks again.
//!
//! Every command follows from the state alone, and those that replace something compare its version. So reconciliation
//! can stop anywhere, and two regions can run it at once. The commands have no session, and the address of the probes.

use super::accounts::{ACTORS, ActorKind, ProbeAccounts, ProbeActor};
use super::canary::BUCKET;
use super::entries;
use api::problem::UnavailableReason;
use api::{ApiResult, Problem};
use audit::Action;
use identity::access::{
    AccessGrant, AccessPolicy, AccessRequest, Attestation, Group, GroupRole, Office, OfficeTerm, WorkflowAction,
    WorkflowStage,
};
use identity::password::{self, HashCost, PasswordHash};
use identity::strict::StrictChange;
use identity::{Account, Grant, Login, Profile, Role};
use machine::control::access::AccessCommand;
use machine::control::table::TableChange;
use machine::control::{ControlCommand, ControlOutcome};
use machine::draft::AuditDraft;
use model::bucket::BucketSettings;
use model::duration::DAY_MS;
use model::{FieldKind, MergeRule, UserId};
use replica::Node;
use replica::problems::control_submit_problem;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The most commands of one reconciliation. A new tenant needs about eighty.
const COMMANDS_MAX: usize = 400;
/// The most refusals of the same repair in a row. Another region that does it first causes one or two.
const REFUSALS_MAX: u32 = 5;
/// The age at which credentials are replaced, and the time before its end at which a grant is renewed.
const RENEWAL_MS: u64 = 30 * DAY_MS;
const GRANT_DAYS: u16 = 365;
/// The reason in the fixture's own requests for access, which distinguishes them from those of probes.
const REQUEST_REASON: &str = "The probes need it.";
/// The numbers of an actor's newest open proposals and requests that stay: a probe in another region may use them.
const PROPOSALS_RETAINED: usize = 32;
const REQUESTS_RETAINED: usize = 4;
const REQUIRED_ATTESTATIONS: [&str; 2] = ["identity", "nda"];
const TABLES: [(&str, &[(&str, FieldKind)]); 2] = [
    (
        "calls",
        &[
            ("number", FieldKind::Text),
            ("note", FieldKind::Text),
            ("card", FieldKind::Text),
            ("seconds", FieldKind::Int),
        ],
    ),
    ("secrets", &[("value", FieldKind::Text)]),
];

pub(super) fn not_set_up() -> Problem {
    Problem::conflict("the probes have no tenant yet: a platform administrator runs `holdfast controls setup`")
}

/// Brings the tenant's accounts, tables, bucket, grants and register into the state that the probes expect.
pub(super) async fn reconcile(node: &Node) -> ApiResult<()> {
    if node.confirmed_now_ms().await.is_none() {
        let detail = "no majority of all nodes confirms the accounts of the probes; nothing was tried";
        return Err(Problem::unavailable(UnavailableReason::NoQuorum, detail, Duration::from_secs(1)));
    }
    let mut last_name = String::new();
    let mut refusals = 0;
    for _ in 0..COMMANDS_MAX {
        let fixture = ProbeFixture { node, accounts: ProbeAccounts::load(node).ok_or_else(not_set_up)? };
        let Some(FixtureRepair { name, command }) = fixture.next_repair() else { return Ok(()) };
        let outcome = node.propose_control(&command).await.map_err(control_submit_problem)?;
        let is_refused = matches!(
            outcome,
            ControlOutcome::Exists
                | ControlOutcome::Missing
                | ControlOutcome::Invalid(_)
                | ControlOutcome::Forbidden(_)
        );
        refusals = if is_refused && name == last_name { refusals + 1 } else { u32::from(is_refused) };
        if refusals == REFUSALS_MAX {
            return Err(Problem::conflict(format!("the tenant of the probes cannot be repaired: {name}: {outcome:?}")));
        }
        last_name = name;
    }
    Err(Problem::conflict(format!("the tenant of the probes keeps changing, last by {last_name}: try again")))
}

/// A command, with its action and resource in words.
struct FixtureRepair {
    name: String,
    command: ControlCommand,
}

struct ProbeFixture<'a> {
    node: &'a Node,
    accounts: ProbeAccounts,
}

impl ProbeFixture<'_> {
    fn next_repair(&self) -> Option<FixtureRepair> {
        self.repair_strict_mode()
            .or_else(|| self.repair_tables())
            .or_else(|| self.repair_bucket())
            .or_else(|| ACTORS.iter().find_map(|actor| self.repair_account(actor)))
            .or_else(|| self.repair_policy())
            .or_else(|| ACTORS.iter().find_map(|actor| self.repair_grant(actor)))
            .or_else(|| self.repair_register())
            .or_else(|| ACTORS.iter().find_map(|actor| self.remove_leftover(self.accounts.id(actor.name)?)))
            .or_else(|| self.disable_stray_account())
    }

    fn new_repair(
        &self,
        action: Action,
        resource: String,
        command: impl FnOnce(AuditDraft) -> ControlCommand,
    ) -> FixtureRepair {
        let name = format!("{} {resource}", action.as_str());
        let draft = AuditDraft {
            tenant: Some(self.accounts.tenant.name.clone()),
            address: Some(model::probe::ADDRESS.to_string()),
            resource: Some(resource),
            node: self.node.local.id,
            ..AuditDraft::new(action)
        };
        FixtureRepair { name, command: command(draft) }
    }

    fn repair_strict_mode(&self) -> Option<FixtureRepair> {
        let ProbeAccounts { control, tenant, .. } = &self.accounts;
        let command = |draft| ControlCommand::Strict { tenant: tenant.id, change: StrictChange::Enable, draft };
        let is_off = !control.strict_mode(tenant.id).is_enabled;
        is_off.then(|| self.new_repair(Action::StrictEnable, format!("tenants/{}/strict", tenant.name), command))
    }

    fn repair_tables(&self) -> Option<FixtureRepair> {
        let tenant = &self.accounts.tenant;
        let (name, fields) = TABLES.into_iter().find(|(name, _)| tenant.table(name).is_none())?;
        let fields = fields.iter().map(|(name, kind)| ((*name).to_owned(), *kind, MergeRule::Lww)).collect();
        let command = |draft| ControlCommand::CreateTable { tenant: tenant.id, name: name.into(), fields, draft };
        Some(self.new_repair(Action::TableCreate, format!("tenants/{}/tables/{name}", tenant.name), command))
    }

    fn repair_bucket(&self) -> Option<FixtureRepair> {
        let ProbeAccounts { tenant, now_ms, .. } = &self.accounts;
        let changes = vec![TableChange::SetBucket(BucketSettings { created_ms: *now_ms, ..BucketSettings::default() })];
        let command =
            |draft| ControlCommand::CreateTableFromChanges { tenant: tenant.id, name: BUCKET.into(), changes, draft };
        let is_missing = tenant.bucket(BUCKET).is_none();
        is_missing
            .then(|| self.new_repair(Action::TableCreate, format!("tenants/{}/tables/{BUCKET}", tenant.name), command))
    }

    fn repair_account(&self, actor: &ProbeActor) -> Option<FixtureRepair> {
        let stored = self.accounts.account(actor.name);
        if stored.is_some_and(|stored| self.is_up_to_date(actor, stored)) {
            return None;
        }
        // The id 0 creates the account.
        let (id, epoch) = stored.map_or((UserId::new(0), 0), |stored| (stored.id, stored.epoch));
        let (mut account, mut profile) = self.desired_account(actor, id, epoch + 1)?;
        profile.version = self.accounts.control.profile(id).version + 1;
        if actor.kind != ActorKind::Service {
            // The password has 256 bits that nobody can guess, so a costly hash would add nothing.
            account.password =
                PasswordHash::new(&self.accounts.password(&account), HashCost::Cheap, &*self.node.world.entropy);
        }
        let action = if stored.is_some() { Action::UserUpdate } else { Action::UserCreate };
        let resource = format!("users/{}", account.login);
        Some(self.new_repair(action, resource, |draft| ControlCommand::UpsertUser { account, profile, draft }))
    }

    fn is_up_to_date(&self, actor: &ProbeActor, stored: &Account) -> bool {
        let Some((account, profile)) = self.desired_account(actor, stored.id, stored.epoch) else { return false };
        let stored_profile = self.accounts.control.profile(stored.id);
        let secret = |profile: &Profile| {
            let service = profile.service_account.as_ref()?;
            Some((service.owner, service.networks.clone(), service.secrets.first()?.session_id()))
        };
        let has_password =
            || password::verify(&self.accounts.password(stored), Some(&stored.password), HashCost::Cheap);
        Account { password: stored.password.clone(), ..account } == *stored
            && stored_profile.superior == profile.superior
            && REQUIRED_ATTESTATIONS
                .into_iter()
                .all(|name| stored_profile.attestations.get(name) == profile.attestations.get(name))
            && secret(&stored_profile) == secret(&profile)
            && stored_profile.reviewed_ms.is_some_and(|renewed_ms| self.accounts.now_ms < renewed_ms + RENEWAL_MS)
            && (actor.kind == ActorKind::Service || has_password())
    }

    /// Returns an actor's account, without a password, and its profile.
    fn desired_account(&self, actor: &ProbeActor, id: UserId, epoch: u32) -> Option<(Account, Profile)> {
        let account = Account {
            id,
            login: Login::parse(&self.accounts.login(actor.name)).ok()?,
            person: format!("Probe {}", actor.name),
            tenant: self.accounts.tenant.id,
            grants: actor.direct_role().map(Grant::unrestricted).into_iter().collect(),
            password: PasswordHash::none(),
            totp: None,
            totp_last: None,
            is_factor_required: false,
            must_change: actor.kind == ActorKind::FirstLogin,
            disabled: actor.kind == ActorKind::Leaver,
            epoch,
        };
        let mut profile = Profile { reviewed_ms: Some(self.accounts.now_ms), ..Profile::default() };
        if actor.kind == ActorKind::Service {
            profile.service_account = Some(self.accounts.service_account(&account)?.0);
            return Some((account, profile));
        }
        profile.superior = self.accounts.id("superior").filter(|superior| *superior != id);
        for name in
            REQUIRED_ATTESTATIONS.into_iter().filter(|name| actor.kind != ActorKind::Unverified || *name != "identity")
        {
            // A grant needs the NDA, which therefore expires only afterwards.
            let has_expired = actor.kind == ActorKind::ExpiredNda && name == "nda" && self.is_granted(actor);
            let evidence = "Made up for the probes.".to_owned();
            let until_ms = has_expired.then_some(DAY_MS);
            profile.attestations.insert(name.to_owned(), Attestation { evidence, until_ms });
        }
        Some((account, profile))
    }

    fn repair_policy(&self) -> Option<FixtureRepair> {
        let ProbeAccounts { control, tenant, now_ms, .. } = &self.accounts;
        let owner = self.accounts.id("owner")?;
        let cto = self.accounts.id("cto")?;
        let calls = tenant.table("calls")?;
        let number = BTreeMap::from([(calls.id, Some(BTreeSet::from([calls.field("number")?.id])))]);
        let groups = [
            ("agents", Some(Grant::unrestricted(Role::Agent)), json!([{"role": "agent"}])),
            (
                "readers",
                Some(Grant { tables: Some(number), ..Grant::unrestricted(Role::Reader) }),
                json!([{"role": "reader", "tables": ["calls:number"]}]),
            ),
            ("auditors", Some(Grant::unrestricted(Role::Auditor)), json!([{"role": "auditor"}])),
            ("signers", None, json!([])),
        ];
        let stored = control.access.policy(tenant.id);
        let mut policy = AccessPolicy {
            version: stored.version,
            since_ms: if stored.version == 0 { *now_ms } else { stored.since_ms },
            separation_of_duties: vec![BTreeSet::from(["agent", "auditor"].map(String::from))],
            offices: BTreeMap::from([
                (Office::Cio, Vec::new()),
                (Office::Cto, vec![OfficeTerm { holder: cto, from_ms: 0, until_ms: None }]),
            ]),
            required_attestations: BTreeSet::from(REQUIRED_ATTESTATIONS.map(String::from)),
            ..AccessPolicy::default()
        };
        let mut document = json!({"needs": REQUIRED_ATTESTATIONS, "apart": [["agent", "auditor"]], "groups": {},
            "offices": {"cto": [{"holder": self.accounts.login("cto")}]}});
        for (name, grant, roles_json) in groups {
            let role = |grant: Grant| GroupRole { name: grant.role.name().into(), grant, actions: None };
            let roles = grant.map(role).into_iter().collect();
            let purposes = BTreeSet::new();
            let group = Group { owner, roles, purposes, days_max: GRANT_DAYS, is_automatic: false, emergency_hours: 0 };
            policy.groups.insert(name.to_owned(), group);
            document["groups"][name] = json!({"owner": self.accounts.login("owner"), "roles": roles_json});
        }
        policy.document = document.to_string();
        if policy == *stored {
            return None;
        }
        policy.version += 1;
        let command = |draft| ControlCommand::SetAccessPolicy { tenant: tenant.id, policy, draft };
        Some(self.new_repair(Action::AccessPolicy, "access/concept".into(), command))
    }

    /// Returns the fixture's own requests for an actor, oldest first.
    fn fixture_requests(&self, actor: &ProbeActor) -> Vec<&AccessGrant> {
        let grants =
            self.accounts.id(actor.name).into_iter().flat_map(|user| self.accounts.control.access.for_user(user));
        grants.map(|grant| &**grant).filter(|grant| grant.request.why == REQUEST_REASON).collect()
    }

    fn outlasts_renewal(&self, grant: &AccessGrant) -> bool {
        self.accounts.now_ms + RENEWAL_MS < grant.request.until_ms
    }

    fn is_granted(&self, actor: &ProbeActor) -> bool {
        let access_state = &self.accounts.control.access;
        let policy = access_state.policy(self.accounts.tenant.id);
        self.fixture_requests(actor).last().is_some_and(|grant| match grant.stage {
            WorkflowStage::Revoked(_) => actor.kind == ActorKind::Revoked,
            WorkflowStage::Granted(_) => {
                let group = policy.groups.get(&grant.request.group);
                self.outlasts_renewal(grant)
                    && group.is_some_and(|group| group.roles.as_slice() == access_state.signed_roles(grant))
            }
            _ => false,
        })
    }

    /// Returns the next action of the access workflow towards an actor's grant, or to the stage at which it waits.
    fn repair_grant(&self, actor: &ProbeActor) -> Option<FixtureRepair> {
        let (group, purpose) = actor.access_request?;
        let user = self.accounts.id(actor.name)?;
        let requests = self.fixture_requests(actor);
        let stage = actor.pending_stage();
        let must_have_no_grant = actor.kind == ActorKind::Revoked || stage.is_some();
        if let Some(grant) = requests.iter().find(|grant| must_have_no_grant && self.is_in_force(grant)) {
            return Some(self.workflow_repair(grant, WorkflowAction::Revoke, self.accounts.id("owner")?));
        }
        // The probes take the newest request, so that is the one that counts.
        let waiting = requests
            .last()
            .filter(|grant| Some(grant.stage) == stage && self.outlasts_renewal(grant))
            .map(|grant| grant.id);
        let is_done = waiting.is_some() || self.is_granted(actor);
        let Some(grant) = requests.iter().rfind(|grant| grant.is_open() && Some(grant.id) != waiting) else {
            // A day less than the group allows, because the leader's clock may be behind.
            let until_ms = self.accounts.now_ms + u64::from(GRANT_DAYS - 1) * DAY_MS;
            let request =
                AccessRequest { group: group.into(), purpose: purpose.into(), why: REQUEST_REASON.into(), until_ms };
            let new_request = AccessGrant::new(0, self.accounts.tenant.id, user, request);
            return (!is_done).then(|| self.workflow_repair(&new_request, WorkflowAction::Request, user));
        };
        let (workflow_action, approver) = match grant.stage {
            // Two regions have each made a request, or one was left half-way long ago.
            _ if is_done || !self.outlasts_renewal(grant) || requests.last() != Some(grant) => {
                (WorkflowAction::Refuse, actor.name)
            }
            WorkflowStage::Submitted => (WorkflowAction::Approve, "superior"),
            WorkflowStage::Signed => (WorkflowAction::Approve, "cto"),
            _ => (WorkflowAction::Grant, "owner"),
        };
        Some(self.workflow_repair(grant, workflow_action, self.accounts.id(approver)?))
    }

    /// Unlike [`AccessGrant::is_active`], this is true as soon as the grant is made, even if the leader's clock is
    /// ahead of this node's.
    fn is_in_force(&self, grant: &AccessGrant) -> bool {
        matches!(grant.stage, WorkflowStage::Granted(_)) && !grant.has_ended(self.accounts.now_ms)
    }

    fn workflow_repair(&self, grant: &AccessGrant, workflow_action: WorkflowAction, by: UserId) -> FixtureRepair {
        let action = match workflow_action {
            WorkflowAction::Request => Action::AccessRequest,
            WorkflowAction::Approve => Action::AccessApprove,
            WorkflowAction::Grant => Action::AccessGrant,
            WorkflowAction::Revoke => Action::AccessRevoke,
            _ => Action::AccessRefuse,
        };
        let is_new = workflow_action == WorkflowAction::Request;
        let access_command = AccessCommand {
            tenant: grant.tenant,
            id: (!is_new).then_some(grant.id),
            request: is_new.then(|| grant.request.clone()),
            act: workflow_action,
            actor: by,
            is_manager: false,
            reviewed_hash: Some(grant.hash(&self.accounts.control.access.signed_policy(grant))),
            reason: None,
        };
        self.new_repair(action, format!("access/{}", grant.id), |draft| ControlCommand::Access {
            access_command,
            draft,
        })
    }

    fn repair_register(&self) -> Option<FixtureRepair> {
        let tenant = &self.accounts.tenant;
        // The agreement names all regions, so that the tenant can be moved to a new one.
        let cluster = &self.accounts.control.topology.cluster;
        let regions: Vec<&str> = cluster.regions.iter().map(|region| region.name.as_str()).collect();
        let changes =
            Some(entries::pending_changes(&self.accounts, &regions.join(","))).filter(|changes| !changes.is_empty())?;
        let command = |draft| ControlCommand::Register { tenant: tenant.id, changes, draft };
        Some(self.new_repair(Action::RegisterPut, "registers".into(), command))
    }

    /// Disables an account that a failed probe has created: its password may be in the probe, for anybody to read.
    fn disable_stray_account(&self) -> Option<FixtureRepair> {
        let ProbeAccounts { control, tenant, .. } = &self.accounts;
        let actors: BTreeSet<UserId> = ACTORS.iter().filter_map(|actor| self.accounts.id(actor.name)).collect();
        let mut tenant_accounts = control.users.values().filter(|account| account.tenant == tenant.id);
        let stray = tenant_accounts.find(|account| !account.disabled && !actors.contains(&account.id))?;
        let account = Account { disabled: true, epoch: stray.epoch + 1, ..Account::clone(stray) };
        let resource = format!("users/{}", account.login);
        Some(self.new_repair(Action::UserUpdate, resource, |draft| ControlCommand::UpdateUser { account, draft }))
    }

    /// Ends a grant that a failed probe has left, or withdraws one of too many requests or proposals.
    fn remove_leftover(&self, user: UserId) -> Option<FixtureRepair> {
        let ProbeAccounts { control, now_ms, .. } = &self.accounts;
        let probe_requests: Vec<_> =
            control.access.for_user(user).filter(|grant| grant.request.why != REQUEST_REASON).collect();
        if let Some(grant) = probe_requests.iter().find(|grant| self.is_in_force(grant)) {
            return Some(self.workflow_repair(grant, WorkflowAction::Revoke, user));
        }
        if let Some(grant) = probe_requests.iter().rev().filter(|grant| grant.is_open()).nth(REQUESTS_RETAINED) {
            return Some(self.workflow_repair(grant, WorkflowAction::Refuse, user));
        }
        let mut open =
            control.proposals.values().rev().filter(|proposal| proposal.author == user && proposal.is_open(*now_ms));
        let proposal = open.nth(PROPOSALS_RETAINED)?.id;
        let command = |draft| ControlCommand::DecideProposal { proposal, actor: user, is_approved: false, draft };
        Some(self.new_repair(Action::ProposalRefuse, format!("proposals/{proposal}"), command))
    }
}
