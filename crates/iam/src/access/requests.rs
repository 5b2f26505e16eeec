//! Handlers for the access policy, for access requests and their decisions, and for attestations about people.
//!
//! Every change of a request is an [`AccessCommand`] that goes through `execute`. A request and the grant that it
//! becomes are one `AccessGrant`. An attestation is a confirmed fact about a person, which the policy may require.

use super::Workflow;
use super::notifications::deciders;
use super::policy::role_view;
use super::uses::used_ms;
use crate::types::{
    AccessAct, AccessDecision, AccessList, AccessOf, AccessPeople, AccessPerson, AccessPersonChanges, AccessStep,
    AccessView, AccessWish, Attestation as AttestationView, AttestedDocument, ConceptView,
};
use crate::view::user_view;
use api::ApiResult;
use api::problem::{AuthFailure, Problem};
use api::types::Requester;
use identity::access::{
    AccessGrant, AccessRequest, Attestation, AttestationDocument, WorkflowAction, WorkflowError, WorkflowStage,
};
use identity::{Account, Action, Profile, ScopeError, Session};
use machine::control::access::AccessCommand;
use machine::control::{ControlCommand, ControlOutcome, ControlState};
use model::UserId;
use replica::audit_log::record::with_resource_and_values;
use replica::auth::session::service_account_owner;
use std::sync::Arc;

const PURPOSE_BYTES_MAX: usize = 64;
const HOW_BYTES_MAX: usize = 256;
/// The highest number of attestations of a person.
const ATTESTED_MAX: usize = 16;

impl Workflow {
    pub async fn access_policy(&self, who: &Requester) -> ApiResult<ConceptView> {
        self.require_person(&who.session)?;
        self.node.audit_view(who, "access/concept").await?;
        Ok(self.policy_view(who.session.tenant()))
    }

    /// Replaces the access policy, if `version` is still that of the current one.
    pub async fn set_access_policy(&self, who: &Requester, policy: ConceptView) -> ApiResult<ConceptView> {
        self.node.authorize(who, Action::UserManage, who.session.tenant(), "access/concept").await?;
        let outdated =
            || Problem::conflict("the access policy has changed: read it again, and send its current version");
        let compiled = self.parse_policy(who.session.tenant(), &policy)?;
        // The state machine compares the versions too, but only after a second person has approved the change.
        if policy.version < self.node.control().access.policy(who.session.tenant()).version {
            return Err(outdated());
        }
        let draft = self.node.caller_draft(who, audit::Action::AccessPolicy);
        let draft = with_resource_and_values(draft, "access/concept".into(), &serde_json::json!(policy));
        let command = ControlCommand::SetAccessPolicy { tenant: who.session.tenant(), policy: compiled, draft };
        match self.node.submit_control(&command).await? {
            ControlOutcome::Done => Ok(self.policy_view(who.session.tenant())),
            _ => Err(outdated()),
        }
    }

    pub async fn request_access(&self, who: &Requester, request: AccessWish) -> ApiResult<AccessView> {
        let (act, action) = match (request.emergency, request.draft) {
            (true, true) => return Err(Problem::invalid("draft", "an emergency request cannot be a draft")),
            (true, false) => (WorkflowAction::Take, audit::Action::AccessEmergency),
            (false, true) => (WorkflowAction::Draft, audit::Action::AccessDraft),
            (false, false) => (WorkflowAction::Request, audit::Action::AccessRequest),
        };
        let control = self.node.control();
        let mut by = who.session.user();
        if let Some(name) = &request.service_account {
            let own = control
                .user(name)
                .filter(|one| one.tenant == who.session.tenant() && service_account_owner(&control, one) == Some(by));
            by = own.ok_or_else(|| Problem::invalid("service_account", "you own no service account of this name"))?.id;
        }
        let request = Some(parse_request(request)?);
        self.execute(who, action, AccessCommand { request, actor: by, ..self.new_order(&who.session, act) }).await
    }

    pub async fn accesses(&self, who: &Requester, of: AccessOf) -> ApiResult<AccessList> {
        self.require_person(&who.session)?;
        let control = self.node.control();
        let now_ms = self.node.world.clock.wall_ms();
        let sees_all = self.may_see_all(&who.session);
        if of == AccessOf::All
            && !sees_all
            && !control.approvers(who.session.tenant(), Some(now_ms)).contains(&who.session.user())
        {
            self.node.authorize(who, Action::AuditRead, who.session.tenant(), "access").await?;
        }
        let is_listed = |access: &&Arc<AccessGrant>| {
            let is_due = || access.review_due_ms(now_ms).is_some_and(|due_ms| due_ms <= now_ms);
            let is_unused = || access.is_unused(used_ms(&self.node, access), now_ms);
            match of {
                AccessOf::Mine => control.requester(access.user) == who.session.user(),
                AccessOf::All => {
                    access.stage != WorkflowStage::Draft
                        && (sees_all || self.is_approver(&control, access, &who.session))
                }
                AccessOf::Waiting => self.waits_for(&control, access, &who.session),
                AccessOf::Review => (is_due() || is_unused()) && self.is_approver(&control, access, &who.session),
            }
        };
        let own = control.access.grants.values().rev().filter(|access| access.tenant == who.session.tenant());
        let accesses = own.filter(is_listed).map(|access| self.access_view(&control, access, &who.session)).collect();
        self.node.audit_view(who, "access").await?;
        Ok(AccessList { accesses })
    }

    /// Returns a request or grant that the session's user holds, decides on, or may audit.
    pub async fn access(&self, who: &Requester, id: u64) -> ApiResult<AccessView> {
        self.require_person(&who.session)?;
        let control = self.node.control();
        let access = control.access.grants.get(&id).filter(|access| self.may_see(&control, access, &who.session));
        let access = access.ok_or(Problem::not_found("access"))?;
        self.node.audit_view(who, &format!("access/{id}")).await?;
        Ok(self.access_view(&control, access, &who.session))
    }

    /// Amends an access request. All approvals are void.
    pub async fn edit_access(&self, who: &Requester, id: u64, request: AccessWish) -> ApiResult<AccessView> {
        if request.emergency {
            return Err(Problem::invalid("emergency", "a request cannot become an emergency: make a new one"));
        }
        let order = AccessCommand {
            id: Some(id),
            ..self.new_order(&who.session, WorkflowAction::Edit(parse_request(request)?))
        };
        self.execute(who, audit::Action::AccessEdit, order).await
    }

    pub async fn act_on_access(&self, who: &Requester, id: u64, request: AccessAct) -> ApiResult<AccessView> {
        let (act, action) = match request.act {
            AccessDecision::Approve => (WorkflowAction::Approve, audit::Action::AccessApprove),
            AccessDecision::Grant => (WorkflowAction::Grant, audit::Action::AccessGrant),
            AccessDecision::Refuse => (WorkflowAction::Refuse, audit::Action::AccessRefuse),
            AccessDecision::Revoke => (WorkflowAction::Revoke, audit::Action::AccessRevoke),
            AccessDecision::Keep => (WorkflowAction::Keep, audit::Action::AccessKeep),
            AccessDecision::Submit => (WorkflowAction::Submit, audit::Action::AccessRequest),
            AccessDecision::Suspend => (WorkflowAction::Suspend, audit::Action::AccessSuspend),
            AccessDecision::Resume => (WorkflowAction::Resume, audit::Action::AccessResume),
        };
        let read = |hash: &String| hex::decode(hash).ok().and_then(|bytes| <[u8; 32]>::try_from(bytes).ok());
        let seen = match &request.hash {
            Some(hash) => Some(read(hash).ok_or_else(|| Problem::invalid("hash", "64 hexadecimal digits"))?),
            None => None,
        };
        let order = AccessCommand {
            id: Some(id),
            reviewed_hash: seen,
            reason: request.why,
            ..self.new_order(&who.session, act)
        };
        self.execute(who, action, order).await
    }

    /// Lists the people of the tenant with their superiors, attestations and direct roles.
    pub async fn access_people(&self, who: &Requester) -> ApiResult<AccessPeople> {
        if !self.may_see_all(&who.session) {
            self.node.authorize(who, Action::AuditRead, who.session.tenant(), "access/people").await?;
        }
        self.require_person(&who.session)?;
        let control = self.node.control();
        let is_listed = |account: &&Arc<Account>| {
            account.tenant == who.session.tenant()
                && !account.disabled
                && service_account_owner(&control, account).is_none()
        };
        let mut people: Vec<_> =
            control.users.values().filter(is_listed).map(|account| self.access_person(&control, account)).collect();
        people.sort_by(|one, other| one.login.cmp(&other.login));
        self.node.audit_view(who, "access/people").await?;
        Ok(AccessPeople { people })
    }

    /// Changes a person's superior or attestations, or records a review of their direct roles.
    pub async fn change_access_person(
        &self,
        who: &Requester,
        login: &str,
        changes: AccessPersonChanges,
    ) -> ApiResult<AccessPerson> {
        let resource = format!("access/people/{login}");
        self.node.authorize(who, Action::UserManage, who.session.tenant(), &resource).await?;
        let control = self.node.control();
        let of_tenant = |login: &str| {
            let found = control.user(login).filter(|account| account.tenant == who.session.tenant());
            found.filter(|account| service_account_owner(&control, account).is_none())
        };
        let known = of_tenant(login).ok_or(Problem::not_found("user"))?;
        if known.id == who.session.user() {
            return Err(Problem::conflict("you cannot change this for your own account: ask another administrator"));
        }
        let profile = control.profile(known.id);
        let mut profile = Profile { version: profile.version + 1, ..Profile::clone(&profile) };
        if let Some(superior) = &changes.superior {
            let found = of_tenant(superior).filter(|superior| superior.id != known.id);
            profile.superior = Some(found.ok_or_else(|| Problem::invalid("superior", "no such person"))?.id);
        }
        if let Some(name) = changes.documents.keys().find(|name| !changes.attested.contains_key(*name)) {
            return Err(Problem::invalid(format!("documents.{name}"), "attest this fact too"));
        }
        for (name, attestation) in &changes.attested {
            let document = changes.documents.get(name).map(|one| document(name, one, self.node.world.clock.wall_ms()));
            attest(&mut profile, name, attestation, document.transpose()?.as_ref())?;
        }
        profile.attestations.retain(|name, _| !changes.withdrawn.contains(name));
        let mut account = Account::clone(known);
        if let Some(keeps) = changes.keep_direct_roles {
            profile.reviewed_ms = Some(self.node.world.clock.wall_ms());
            if !keeps {
                // The new epoch ends the person's sessions.
                account = Account { grants: Vec::new(), epoch: account.epoch + 1, ..account };
            }
        }
        let draft = self.node.caller_draft(who, audit::Action::AccessPerson);
        let draft = with_resource_and_values(draft, resource, &serde_json::json!(changes));
        let ControlOutcome::User(id) =
            self.node.submit_control(&ControlCommand::UpsertUser { account, profile, draft }).await?
        else {
            return Err(Problem::conflict("the account was changed concurrently: read it again and retry"));
        };
        let control = self.node.control();
        Ok(self.access_person(&control, control.users.get(&id).ok_or(Problem::not_found("user"))?))
    }

    /// Checks that a session is that of a person who may act in the tenant.
    pub(super) fn require_person(&self, session: &Session) -> ApiResult<()> {
        match session.scope(session.tenant()) {
            Ok(_) if service_account_owner(&self.node.control(), session.account()).is_some() => {
                Err(Problem::forbidden("access requests do not apply to service accounts"))
            }
            Ok(_) => Ok(()),
            Err(ScopeError::PasswordChangeNeeded) => Err(Problem::MustChangePassword),
            Err(_) => Err(Problem::Unauthenticated(AuthFailure::MfaRequired)),
        }
    }

    /// Returns whether a session manages the accounts of its tenant.
    fn is_manager(&self, session: &Session) -> bool {
        self.node.capability(session).check_tenant(Action::UserManage, session.tenant()).is_ok()
    }

    fn new_order(&self, session: &Session, act: WorkflowAction) -> AccessCommand {
        let tenant = session.tenant();
        let by = session.user();
        let is_manager = self.is_manager(session);
        AccessCommand { tenant, id: None, request: None, act, actor: by, is_manager, reviewed_hash: None, reason: None }
    }

    /// Checks a command against the local state, so that a refusal has a precise error, and then proposes it.
    async fn execute(&self, who: &Requester, action: audit::Action, order: AccessCommand) -> ApiResult<AccessView> {
        self.require_person(&who.session)?;
        let control = self.node.control();
        let known = order.id.map(|id| control.access.grants.get(&id));
        // A new request has no id. Any other command must name a grant that exists and that the session may see.
        if known.is_some_and(|known| known.is_none_or(|access| !self.may_see(&control, access, &who.session))) {
            return Err(Problem::not_found("access"));
        }
        if let Err(refused) = control.validate_access_command(&order, self.node.world.clock.wall_ms()) {
            let resource = order.id.map_or_else(|| "access".to_owned(), |id| format!("access/{id}"));
            return Err(match refused {
                Some(WorkflowError::WrongActor(why)) => {
                    self.node.deny(who, resource, why, Problem::forbidden(why)).await
                }
                Some(WorkflowError::PolicyViolation { field: at, message }) => Problem::invalid(at, message),
                Some(refused) => Problem::conflict(refused.to_string()),
                None => Problem::not_found("access"),
            });
        }
        let values = serde_json::json!({"wish": order.request, "act": order.act, "why": order.reason});
        let draft = with_resource_and_values(self.node.caller_draft(who, action), String::new(), &values);
        match self.node.submit_control(&ControlCommand::Access { access_command: order, draft }).await? {
            ControlOutcome::Access(access) => Ok(self.access_view(&self.node.control(), &access, &who.session)),
            ControlOutcome::Invalid(reason) => Err(Problem::conflict(reason)),
            _ => Err(Problem::not_found("access")),
        }
    }

    /// Returns whether a session may see all requests and grants of its tenant.
    pub(super) fn may_see_all(&self, session: &Session) -> bool {
        self.is_manager(session)
            || self.node.capability(session).check_tenant(Action::AuditRead, session.tenant()).is_ok()
    }

    /// Returns whether a grant is the user's own, or is no draft and the user decides on it or may see all.
    fn may_see(&self, control: &ControlState, access: &AccessGrant, session: &Session) -> bool {
        let is_concerned = || self.is_approver(control, access, session) || self.may_see_all(session);
        access.tenant == session.tenant()
            && (control.requester(access.user) == session.user()
                || access.stage != WorkflowStage::Draft && is_concerned())
    }

    /// Returns whether the user may decide on a grant at some stage; `is_waiting_for` checks only the current stage.
    fn is_approver(&self, control: &ControlState, access: &AccessGrant, session: &Session) -> bool {
        let by = (session.user(), self.is_manager(session));
        let now_ms = self.node.world.clock.wall_ms();
        control
            .with_decision_context(access, by, now_ms, |context| access.actor_position(&context).is_some())
            .unwrap_or(false)
    }

    fn waits_for(&self, control: &ControlState, access: &AccessGrant, session: &Session) -> bool {
        if !access.is_waiting() {
            return false;
        }
        let by = (session.user(), false);
        let now_ms = self.node.world.clock.wall_ms();
        control.with_decision_context(access, by, now_ms, |context| access.is_waiting_for(&context)).unwrap_or(false)
    }

    /// Returns the number of requests that wait for a person.
    pub(crate) fn waiting_for(&self, session: &Session) -> u64 {
        let control = self.node.control();
        let own = control.access.grants.values().filter(|access| access.tenant == session.tenant());
        own.filter(|access| self.waits_for(&control, access, session)).count() as u64
    }

    fn access_view(&self, control: &ControlState, access: &AccessGrant, session: &Session) -> AccessView {
        let now_ms = self.node.world.clock.wall_ms();
        let login = |id: &UserId| control.users.get(id).map(|account| account.login.as_str().to_owned());
        let step = |step: &identity::access::WorkflowStep| AccessStep {
            act: step.action.clone(),
            by: step.actor.as_ref().and_then(login),
            position: step.position.clone(),
            at_ms: step.at_ms,
            hash: hex::encode(step.hash),
            why: step.reason.clone(),
        };
        let AccessRequest { group, purpose, why, until_ms } = access.request.clone();
        let policy = control.access.signed_policy(access);
        let used_ms = used_ms(&self.node, access);
        AccessView {
            id: access.id,
            login: login(&access.user).unwrap_or_default(),
            person: control.users.get(&access.user).map(|account| account.person.clone()).unwrap_or_default(),
            group,
            purpose,
            why,
            until_ms,
            emergency: access.is_emergency,
            roles: control
                .access
                .signed_roles(access)
                .iter()
                .map(|role| role_view(control, access.tenant, role))
                .collect(),
            revision: access.revision,
            stage: stage(access, now_ms).into(),
            hash: hex::encode(access.hash(&policy)),
            waits_for_you: self.waits_for(control, access, session),
            review_due_ms: access.review_due_ms(now_ms),
            used_ms,
            unused: access.is_unused(used_ms, now_ms),
            steps: access.steps.iter().map(step).collect(),
            warnings: warnings(control, access, now_ms),
        }
    }

    fn access_person(&self, control: &ControlState, account: &Account) -> AccessPerson {
        let profile = control.profile(account.id);
        let attested = profile
            .attestations
            .iter()
            .map(|(name, one)| (name.clone(), AttestationView { how: one.text().to_owned(), until_ms: one.until_ms }));
        let documents = profile.attestations.iter().filter_map(|(name, one)| {
            let AttestationDocument { sha256, dated_ms } = one.document()?;
            Some((name.clone(), AttestedDocument { sha256, dated_ms }))
        });
        let superior = profile.superior.and_then(|id| control.users.get(&id));
        let view = user_view(&self.node, account);
        AccessPerson {
            login: view.login,
            person: view.person,
            superior: superior.map(|superior| superior.login.as_str().to_owned()),
            attested: attested.collect(),
            documents: documents.collect(),
            direct_roles: view.grants,
            reviewed_ms: profile.reviewed_ms,
        }
    }
}

fn document(
    name: &str,
    AttestedDocument { sha256, dated_ms }: &AttestedDocument,
    now_ms: u64,
) -> ApiResult<AttestationDocument> {
    if !hex::decode(sha256).is_ok_and(|hash| hash.len() == 32) {
        return Err(Problem::invalid(format!("documents.{name}.sha256"), "64 hexadecimal digits"));
    }
    // East of UTC the next day has begun.
    if *dated_ms > now_ms.saturating_add(model::duration::DAY_MS) {
        return Err(Problem::invalid(format!("documents.{name}.dated_ms"), "the date is in the future"));
    }
    Ok(AttestationDocument { sha256: sha256.to_lowercase(), dated_ms: *dated_ms })
}

fn attest(
    profile: &mut Profile,
    name: &str,
    AttestationView { how, until_ms }: &AttestationView,
    document: Option<&AttestationDocument>,
) -> ApiResult<()> {
    let at = format!("attested.{name}");
    model::schema::check_name(name).map_err(|error| Problem::invalid(&at, error.to_string()))?;
    if how.trim().is_empty() || how.len() > HOW_BYTES_MAX {
        return Err(Problem::invalid(format!("{at}.how"), format!("1 to {HOW_BYTES_MAX} bytes")));
    }
    profile.attestations.insert(name.to_owned(), Attestation::new(how, document, *until_ms));
    if profile.attestations.len() > ATTESTED_MAX {
        return Err(Problem::invalid("attested", format!("at most {ATTESTED_MAX} attestations for each person")));
    }
    Ok(())
}

fn parse_request(request: AccessWish) -> ApiResult<AccessRequest> {
    if request.service_account.as_ref().is_some_and(|name| name.chars().count() > model::limit::NAME_BYTES_MAX) {
        return Err(Problem::invalid("service_account", "at most 64 characters"));
    }
    if !(1..=PURPOSE_BYTES_MAX).contains(&request.purpose.len()) {
        return Err(Problem::invalid("purpose", format!("1 to {PURPOSE_BYTES_MAX} bytes")));
    }
    if request.why.trim().is_empty() {
        return Err(Problem::invalid("why", "a reason is needed"));
    }
    Ok(AccessRequest { group: request.group, purpose: request.purpose, why: request.why, until_ms: request.until_ms })
}

/// Returns the reasons why a request waits for nobody, or why a grant gives less than was signed.
fn warnings(control: &ControlState, access: &AccessGrant, now_ms: u64) -> Vec<String> {
    let is_enabled = |user: &UserId| control.account(*user).is_some_and(|account| !account.disabled);
    if access.is_waiting() && !deciders(control, access, now_ms).iter().any(is_enabled) {
        let missing = match access.stage {
            WorkflowStage::Submitted => "a superior, set with `holdfast access users change --superior`",
            WorkflowStage::Signed => "a CIO, a CTO or a deputy who has not asked for it or, in strict mode, signed it",
            _ => "another owner of the group, or a deputy, in the access policy",
        };
        return vec![format!("nobody can take the next step: it needs {missing}")];
    }
    let Some(account) = control.users.get(&access.user).filter(|_| access.is_active(now_ms)) else { return Vec::new() };
    let own = control
        .roles(account, now_ms)
        .into_iter()
        .filter(|role| role.access_grant.is_some_and(|of| of.id == access.id));
    let mut warnings: Vec<_> =
        own.filter_map(|role| Some(format!("{} is withheld: {}", role.name, role.withheld?))).collect();
    let policy = control.access.policy(access.tenant);
    if policy.groups.get(&access.request.group).is_some_and(|group| group.roles != control.access.signed_roles(access))
    {
        warnings.push(
            "the group has changed: only what was signed and is still in it counts; request it again for more".into(),
        );
    }
    warnings
}

fn stage(access: &AccessGrant, now_ms: u64) -> &'static str {
    match access.stage {
        WorkflowStage::Draft => "draft",
        WorkflowStage::Submitted => "submitted",
        WorkflowStage::Signed => "signed",
        WorkflowStage::Approved => "approved",
        WorkflowStage::Granted(_) | WorkflowStage::Suspended(_) if access.has_ended(now_ms) => "over",
        WorkflowStage::Suspended(_) => "suspended",
        WorkflowStage::Granted(_) => "active",
        WorkflowStage::Refused => "refused",
        WorkflowStage::Withdrawn => "withdrawn",
        WorkflowStage::Revoked(_) => "revoked",
    }
}
