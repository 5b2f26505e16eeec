//! Reconciles the probes' tenant: finds its first difference from what the probes expect, repairs it, and looks again.
//!
//! Every command follows from the state alone, and those that replace something compare its version. So reconciliation
//! can stop anywhere, and two regions can run it at once. The commands have no session, and the address of the probes.

use super::canary::BUCKET;
use super::cast::{ACTORS, Actor, Cast, Part};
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
const WHY: &str = "The probes need it.";
/// The numbers of an actor's newest open proposals and requests that stay: a probe in another region may use them.
const PROPOSALS_KEPT: usize = 32;
const REQUESTS_KEPT: usize = 4;
const NEEDS: [&str; 2] = ["identity", "nda"];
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
pub(super) async fn keep_up(node: &Node) -> ApiResult<()> {
    if node.confirmed_now_ms().await.is_none() {
        let detail = "no majority of all nodes confirms the accounts of the probes; nothing was tried";
        return Err(Problem::unavailable(UnavailableReason::NoQuorum, detail, Duration::from_secs(1)));
    }
    let mut last = String::new();
    let mut refusals = 0;
    for _ in 0..COMMANDS_MAX {
        let fixture = Fixture { node, cast: Cast::of(node).ok_or_else(not_set_up)? };
        let Some(Mend { name, command }) = fixture.next() else { return Ok(()) };
        let outcome = node.propose_control(&command).await.map_err(control_submit_problem)?;
        let is_refused = matches!(
            outcome,
            ControlOutcome::Exists
                | ControlOutcome::Missing
                | ControlOutcome::Invalid(_)
                | ControlOutcome::Forbidden(_)
        );
        refusals = if is_refused && name == last { refusals + 1 } else { u32::from(is_refused) };
        if refusals == REFUSALS_MAX {
            return Err(Problem::conflict(format!("the tenant of the probes cannot be repaired: {name}: {outcome:?}")));
        }
        last = name;
    }
    Err(Problem::conflict(format!("the tenant of the probes keeps changing, last by {last}: try again")))
}

/// A command, with its action and resource in words.
struct Mend {
    name: String,
    command: ControlCommand,
}

struct Fixture<'a> {
    node: &'a Node,
    cast: Cast,
}

impl Fixture<'_> {
    fn next(&self) -> Option<Mend> {
        self.strict_mode()
            .or_else(|| self.table())
            .or_else(|| self.bucket())
            .or_else(|| ACTORS.iter().find_map(|actor| self.account(actor)))
            .or_else(|| self.policy())
            .or_else(|| ACTORS.iter().find_map(|actor| self.grant(actor)))
            .or_else(|| self.register())
            .or_else(|| ACTORS.iter().find_map(|actor| self.leftover(self.cast.id(actor.name)?)))
            .or_else(|| self.stray())
    }

    fn mend(&self, action: Action, resource: String, command: impl FnOnce(AuditDraft) -> ControlCommand) -> Mend {
        let name = format!("{} {resource}", action.as_str());
        let draft = AuditDraft {
            tenant: Some(self.cast.tenant.name.clone()),
            address: Some(model::probe::ADDRESS.to_string()),
            resource: Some(resource),
            node: self.node.local.id,
            ..AuditDraft::new(action)
        };
        Mend { name, command: command(draft) }
    }

    fn strict_mode(&self) -> Option<Mend> {
        let Cast { control, tenant, .. } = &self.cast;
        let command = |draft| ControlCommand::Strict { tenant: tenant.id, change: StrictChange::Enable, draft };
        let is_off = !control.strict_mode(tenant.id).is_enabled;
        is_off.then(|| self.mend(Action::StrictEnable, format!("tenants/{}/strict", tenant.name), command))
    }

    fn table(&self) -> Option<Mend> {
        let tenant = &self.cast.tenant;
        let (name, fields) = TABLES.into_iter().find(|(name, _)| tenant.table(name).is_none())?;
        let fields = fields.iter().map(|(name, kind)| ((*name).to_owned(), *kind, MergeRule::Lww)).collect();
        let command = |draft| ControlCommand::CreateTable { tenant: tenant.id, name: name.into(), fields, draft };
        Some(self.mend(Action::TableCreate, format!("tenants/{}/tables/{name}", tenant.name), command))
    }

    fn bucket(&self) -> Option<Mend> {
        let Cast { tenant, now_ms, .. } = &self.cast;
        let changes = vec![TableChange::SetBucket(BucketSettings { created_ms: *now_ms, ..BucketSettings::default() })];
        let command =
            |draft| ControlCommand::CreateTableFromChanges { tenant: tenant.id, name: BUCKET.into(), changes, draft };
        let is_missing = tenant.bucket(BUCKET).is_none();
        is_missing.then(|| self.mend(Action::TableCreate, format!("tenants/{}/tables/{BUCKET}", tenant.name), command))
    }

    fn account(&self, actor: &Actor) -> Option<Mend> {
        let stored = self.cast.account(actor.name);
        if stored.is_some_and(|stored| self.is_in_order(actor, stored)) {
            return None;
        }
        // The id 0 creates the account.
        let (id, epoch) = stored.map_or((UserId::new(0), 0), |stored| (stored.id, stored.epoch));
        let (mut account, mut profile) = self.wanted(actor, id, epoch + 1)?;
        profile.version = self.cast.control.profile(id).version + 1;
        if actor.part != Part::Service {
            // The password has 256 bits that nobody can guess, so a costly hash would add nothing.
            account.password =
                PasswordHash::new(&self.cast.password(&account), HashCost::Cheap, &*self.node.world.entropy);
        }
        let action = if stored.is_some() { Action::UserUpdate } else { Action::UserCreate };
        let resource = format!("users/{}", account.login);
        Some(self.mend(action, resource, |draft| ControlCommand::UpsertUser { account, profile, draft }))
    }

    fn is_in_order(&self, actor: &Actor, stored: &Account) -> bool {
        let Some((account, profile)) = self.wanted(actor, stored.id, stored.epoch) else { return false };
        let known = self.cast.control.profile(stored.id);
        let secret = |profile: &Profile| {
            let service = profile.service_account.as_ref()?;
            Some((service.owner, service.networks.clone(), service.secrets.first()?.session_id()))
        };
        let has_password = || password::verify(&self.cast.password(stored), Some(&stored.password), HashCost::Cheap);
        Account { password: stored.password.clone(), ..account } == *stored
            && known.superior == profile.superior
            && NEEDS.into_iter().all(|name| known.attestations.get(name) == profile.attestations.get(name))
            && secret(&known) == secret(&profile)
            && known.reviewed_ms.is_some_and(|renewed_ms| self.cast.now_ms < renewed_ms + RENEWAL_MS)
            && (actor.part == Part::Service || has_password())
    }

    /// Returns an actor's account, without a password, and its profile.
    fn wanted(&self, actor: &Actor, id: UserId, epoch: u32) -> Option<(Account, Profile)> {
        let account = Account {
            id,
            login: Login::parse(&self.cast.login(actor.name)).ok()?,
            person: format!("Probe {}", actor.name),
            tenant: self.cast.tenant.id,
            grants: actor.role().map(Grant::unrestricted).into_iter().collect(),
            password: PasswordHash::none(),
            totp: None,
            totp_last: None,
            is_factor_required: false,
            must_change: actor.part == Part::FirstLogin,
            disabled: actor.part == Part::Leaver,
            epoch,
        };
        let mut profile = Profile { reviewed_ms: Some(self.cast.now_ms), ..Profile::default() };
        if actor.part == Part::Service {
            profile.service_account = Some(self.cast.service(&account)?.0);
            return Some((account, profile));
        }
        profile.superior = self.cast.id("superior").filter(|superior| *superior != id);
        for name in NEEDS.into_iter().filter(|name| actor.part != Part::Unverified || *name != "identity") {
            // A grant needs the NDA, which therefore expires only afterwards.
            let has_expired = actor.part == Part::NoNda && name == "nda" && self.is_granted(actor);
            let how = "Made up for the probes.".to_owned();
            let until_ms = has_expired.then_some(DAY_MS);
            profile.attestations.insert(name.to_owned(), Attestation { evidence: how, until_ms });
        }
        Some((account, profile))
    }

    fn policy(&self) -> Option<Mend> {
        let Cast { control, tenant, now_ms, .. } = &self.cast;
        let owner = self.cast.id("owner")?;
        let cto = self.cast.id("cto")?;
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
        let mut concept = AccessPolicy {
            version: stored.version,
            since_ms: if stored.version == 0 { *now_ms } else { stored.since_ms },
            separation_of_duties: vec![BTreeSet::from(["agent", "auditor"].map(String::from))],
            offices: BTreeMap::from([
                (Office::Cio, Vec::new()),
                (Office::Cto, vec![OfficeTerm { holder: cto, from_ms: 0, until_ms: None }]),
            ]),
            required_attestations: BTreeSet::from(NEEDS.map(String::from)),
            ..AccessPolicy::default()
        };
        let mut document = json!({"needs": NEEDS, "apart": [["agent", "auditor"]], "groups": {},
            "offices": {"cto": [{"holder": self.cast.login("cto")}]}});
        for (name, grant, written) in groups {
            let role = |grant: Grant| GroupRole { name: grant.role.name().into(), grant, actions: None };
            let roles = grant.map(role).into_iter().collect();
            let purposes = BTreeSet::new();
            let group = Group { owner, roles, purposes, days_max: GRANT_DAYS, is_automatic: false, emergency_hours: 0 };
            concept.groups.insert(name.to_owned(), group);
            document["groups"][name] = json!({"owner": self.cast.login("owner"), "roles": written});
        }
        concept.document = document.to_string();
        if concept == *stored {
            return None;
        }
        concept.version += 1;
        let command = |draft| ControlCommand::SetAccessPolicy { tenant: tenant.id, policy: concept, draft };
        Some(self.mend(Action::AccessPolicy, "access/concept".into(), command))
    }

    /// Returns the fixture's own requests for an actor, oldest first.
    fn accesses(&self, actor: &Actor) -> Vec<&AccessGrant> {
        let all = self.cast.id(actor.name).into_iter().flat_map(|user| self.cast.control.access.for_user(user));
        all.map(|access| &**access).filter(|access| access.request.why == WHY).collect()
    }

    fn lasts(&self, access: &AccessGrant) -> bool {
        self.cast.now_ms + RENEWAL_MS < access.request.until_ms
    }

    fn is_granted(&self, actor: &Actor) -> bool {
        let book = &self.cast.control.access;
        let policy = book.policy(self.cast.tenant.id);
        self.accesses(actor).last().is_some_and(|access| match access.stage {
            WorkflowStage::Revoked(_) => actor.part == Part::Revoked,
            WorkflowStage::Granted(_) => {
                let group = policy.groups.get(&access.request.group);
                self.lasts(access) && group.is_some_and(|group| group.roles.as_slice() == book.signed_roles(access))
            }
            _ => false,
        })
    }

    /// Returns the next action of the access workflow towards an actor's grant, or to the stage at which it waits.
    fn grant(&self, actor: &Actor) -> Option<Mend> {
        let (group, purpose) = actor.access?;
        let user = self.cast.id(actor.name)?;
        let own = self.accesses(actor);
        let stage = actor.waits_at();
        let must_lack_grant = actor.part == Part::Revoked || stage.is_some();
        if let Some(access) = own.iter().find(|access| must_lack_grant && self.is_in_force(access)) {
            return Some(self.act(access, WorkflowAction::Revoke, self.cast.id("owner")?));
        }
        // The probes take the newest request, so that is the one that counts.
        let waiting = own.last().filter(|access| Some(access.stage) == stage && self.lasts(access)).map(|one| one.id);
        let is_done = waiting.is_some() || self.is_granted(actor);
        let Some(access) = own.iter().rfind(|access| access.is_open() && Some(access.id) != waiting) else {
            // A day less than the group allows, because the leader's clock may be behind.
            let until_ms = self.cast.now_ms + u64::from(GRANT_DAYS - 1) * DAY_MS;
            let request = AccessRequest { group: group.into(), purpose: purpose.into(), why: WHY.into(), until_ms };
            let new = AccessGrant::new(0, self.cast.tenant.id, user, request);
            return (!is_done).then(|| self.act(&new, WorkflowAction::Request, user));
        };
        let (act, by) = match access.stage {
            // Two regions have each made a request, or one was left half-way long ago.
            _ if is_done || !self.lasts(access) || own.last() != Some(access) => (WorkflowAction::Refuse, actor.name),
            WorkflowStage::Submitted => (WorkflowAction::Approve, "superior"),
            WorkflowStage::Signed => (WorkflowAction::Approve, "cto"),
            _ => (WorkflowAction::Grant, "owner"),
        };
        Some(self.act(access, act, self.cast.id(by)?))
    }

    /// Unlike [`Access::is_active`], this holds at once, also if the leader's clock is ahead of this node's.
    fn is_in_force(&self, access: &AccessGrant) -> bool {
        matches!(access.stage, WorkflowStage::Granted(_)) && !access.has_ended(self.cast.now_ms)
    }

    fn act(&self, access: &AccessGrant, act: WorkflowAction, by: UserId) -> Mend {
        let action = match act {
            WorkflowAction::Request => Action::AccessRequest,
            WorkflowAction::Approve => Action::AccessApprove,
            WorkflowAction::Grant => Action::AccessGrant,
            WorkflowAction::Revoke => Action::AccessRevoke,
            _ => Action::AccessRefuse,
        };
        let is_new = act == WorkflowAction::Request;
        let order = AccessCommand {
            tenant: access.tenant,
            id: (!is_new).then_some(access.id),
            request: is_new.then(|| access.request.clone()),
            act,
            actor: by,
            is_manager: false,
            reviewed_hash: Some(access.hash(&self.cast.control.access.signed_policy(access))),
            reason: None,
        };
        self.mend(action, format!("access/{}", access.id), |draft| ControlCommand::Access {
            access_command: order,
            draft,
        })
    }

    fn register(&self) -> Option<Mend> {
        let tenant = &self.cast.tenant;
        // The agreement names all regions, so that the tenant can be moved to a new one.
        let cluster = &self.cast.control.topology.cluster;
        let regions: Vec<&str> = cluster.regions.iter().map(|region| region.name.as_str()).collect();
        let changes = Some(entries::changes(&self.cast, &regions.join(","))).filter(|changes| !changes.is_empty())?;
        let command = |draft| ControlCommand::Register { tenant: tenant.id, changes, draft };
        Some(self.mend(Action::RegisterPut, "registers".into(), command))
    }

    /// Disables an account that a failed probe has created: its password may be in the probe, for anybody to read.
    fn stray(&self) -> Option<Mend> {
        let Cast { control, tenant, .. } = &self.cast;
        let actors: BTreeSet<UserId> = ACTORS.iter().filter_map(|actor| self.cast.id(actor.name)).collect();
        let mut own = control.users.values().filter(|account| account.tenant == tenant.id);
        let stray = own.find(|account| !account.disabled && !actors.contains(&account.id))?;
        let account = Account { disabled: true, epoch: stray.epoch + 1, ..Account::clone(stray) };
        let resource = format!("users/{}", account.login);
        Some(self.mend(Action::UserUpdate, resource, |draft| ControlCommand::UpdateUser { account, draft }))
    }

    /// Ends a grant that a failed probe has left, or withdraws one of too many requests or proposals.
    fn leftover(&self, user: UserId) -> Option<Mend> {
        let Cast { control, now_ms, .. } = &self.cast;
        let of_probes: Vec<_> = control.access.for_user(user).filter(|access| access.request.why != WHY).collect();
        if let Some(access) = of_probes.iter().find(|access| self.is_in_force(access)) {
            return Some(self.act(access, WorkflowAction::Revoke, user));
        }
        if let Some(access) = of_probes.iter().rev().filter(|access| access.is_open()).nth(REQUESTS_KEPT) {
            return Some(self.act(access, WorkflowAction::Refuse, user));
        }
        let mut open = control.proposals.values().rev().filter(|one| one.author == user && one.is_open(*now_ms));
        let proposal = open.nth(PROPOSALS_KEPT)?.id;
        let command = |draft| ControlCommand::DecideProposal { proposal, actor: user, is_approved: false, draft };
        Some(self.mend(Action::ProposalRefuse, format!("proposals/{proposal}"), command))
    }
}
