//! Handlers for the access policy, for access requests and their decisions, and for attestations about people.
//!
//! Every change of a request is an [`AccessCommand`] that goes through `execute`. A request and the grant that it
//! becomes are one `AccessGrant`. An attestation is a confirmed fact about a person, which the policy may require.

use super::AccessWorkflow;
use super::last_use::last_used_ms;
use super::notifications::next_deciders;
use super::policy::role_view;
use crate::types::{
    AccessDecision, AccessDecisionRequest, AccessGrantFilter, AccessGrantList, AccessGrantView, AccessPeople,
    AccessPerson, AccessPersonChanges, AccessPolicyView, AccessStep, Attestation as AttestationView, AttestedDocument,
    NewAccessRequest,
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
const EVIDENCE_BYTES_MAX: usize = 256;
/// The highest number of attestations of a person.
const ATTESTATIONS_MAX: usize = 16;

impl AccessWorkflow {
    pub async fn access_policy(&self, requester: &Requester) -> ApiResult<AccessPolicyView> {
        self.require_person(&requester.session)?;
        self.node.audit_view(requester, "access/concept").await?;
        Ok(self.policy_view(requester.session.tenant()))
    }

    /// Replaces the access policy, if `version` is still the current policy's version.
    pub async fn set_access_policy(
        &self,
        requester: &Requester,
        policy: AccessPolicyView,
    ) -> ApiResult<AccessPolicyView> {
        self.node.authorize(requester, Action::UserManage, requester.session.tenant(), "access/concept").await?;
        let stale_version =
            || Problem::conflict("the access policy has changed: read it again, and send its current version");
        let compiled = self.parse_policy(requester.session.tenant(), &policy)?;
        // The state machine compares the versions too, but only after a second person has approved the change.
        if policy.version < self.node.control().access.policy(requester.session.tenant()).version {
            return Err(stale_version());
        }
        let draft = self.node.caller_draft(requester, audit::Action::AccessPolicy);
        let draft = with_resource_and_values(draft, "access/concept".into(), &serde_json::json!(policy));
        let command = ControlCommand::SetAccessPolicy { tenant: requester.session.tenant(), policy: compiled, draft };
        match self.node.submit_control(&command).await? {
            ControlOutcome::Done => Ok(self.policy_view(requester.session.tenant())),
            _ => Err(stale_version()),
        }
    }

    pub async fn request_access(&self, requester: &Requester, request: NewAccessRequest) -> ApiResult<AccessGrantView> {
        let (workflow_action, audit_action) = match (request.emergency, request.draft) {
            (true, true) => return Err(Problem::invalid("draft", "an emergency request cannot be a draft")),
            (true, false) => (WorkflowAction::Take, audit::Action::AccessEmergency),
            (false, true) => (WorkflowAction::Draft, audit::Action::AccessDraft),
            (false, false) => (WorkflowAction::Request, audit::Action::AccessRequest),
        };
        let control = self.node.control();
        let mut actor = requester.session.user();
        if let Some(name) = &request.service_account {
            let service_account = control.user(name).filter(|account| {
                account.tenant == requester.session.tenant() && service_account_owner(&control, account) == Some(actor)
            });
            actor = service_account
                .ok_or_else(|| Problem::invalid("service_account", "you own no service account of this name"))?
                .id;
        }
        let request = Some(parse_request(request)?);
        self.execute(
            requester,
            audit_action,
            AccessCommand { request, actor, ..self.new_command(&requester.session, workflow_action) },
        )
        .await
    }

    pub async fn list_grants(&self, requester: &Requester, filter: AccessGrantFilter) -> ApiResult<AccessGrantList> {
        self.require_person(&requester.session)?;
        let control = self.node.control();
        let now_ms = self.node.world.clock.wall_ms();
        let sees_all = self.may_see_all(&requester.session);
        if filter == AccessGrantFilter::All
            && !sees_all
            && !control.approvers(requester.session.tenant(), Some(now_ms)).contains(&requester.session.user())
        {
            self.node.authorize(requester, Action::AuditRead, requester.session.tenant(), "access").await?;
        }
        let is_listed = |grant: &&Arc<AccessGrant>| {
            let is_due = || grant.review_due_ms(now_ms).is_some_and(|due_ms| due_ms <= now_ms);
            let is_unused = || grant.is_unused(last_used_ms(&self.node, grant), now_ms);
            match filter {
                AccessGrantFilter::Mine => control.requester(grant.user) == requester.session.user(),
                AccessGrantFilter::All => {
                    grant.stage != WorkflowStage::Draft
                        && (sees_all || self.is_approver(&control, grant, &requester.session))
                }
                AccessGrantFilter::Waiting => self.is_waiting_for(&control, grant, &requester.session),
                AccessGrantFilter::Review => {
                    (is_due() || is_unused()) && self.is_approver(&control, grant, &requester.session)
                }
            }
        };
        let tenant_grants =
            control.access.grants.values().rev().filter(|grant| grant.tenant == requester.session.tenant());
        let grants =
            tenant_grants.filter(is_listed).map(|grant| self.grant_view(&control, grant, &requester.session)).collect();
        self.node.audit_view(requester, "access").await?;
        Ok(AccessGrantList { accesses: grants })
    }

    /// Returns a request or grant that the session's user holds, decides on, or may audit.
    pub async fn get_grant(&self, requester: &Requester, id: u64) -> ApiResult<AccessGrantView> {
        self.require_person(&requester.session)?;
        let control = self.node.control();
        let grant = control.access.grants.get(&id).filter(|grant| self.may_see(&control, grant, &requester.session));
        let grant = grant.ok_or(Problem::not_found("access"))?;
        self.node.audit_view(requester, &format!("access/{id}")).await?;
        Ok(self.grant_view(&control, grant, &requester.session))
    }

    /// Amends an access request. All approvals are void.
    pub async fn edit_request(
        &self,
        requester: &Requester,
        id: u64,
        request: NewAccessRequest,
    ) -> ApiResult<AccessGrantView> {
        if request.emergency {
            return Err(Problem::invalid("emergency", "a request cannot become an emergency: make a new one"));
        }
        let command = AccessCommand {
            id: Some(id),
            ..self.new_command(&requester.session, WorkflowAction::Edit(parse_request(request)?))
        };
        self.execute(requester, audit::Action::AccessEdit, command).await
    }

    pub async fn act_on_grant(
        &self,
        requester: &Requester,
        id: u64,
        request: AccessDecisionRequest,
    ) -> ApiResult<AccessGrantView> {
        let (workflow_action, audit_action) = match request.act {
            AccessDecision::Approve => (WorkflowAction::Approve, audit::Action::AccessApprove),
            AccessDecision::Grant => (WorkflowAction::Grant, audit::Action::AccessGrant),
            AccessDecision::Refuse => (WorkflowAction::Refuse, audit::Action::AccessRefuse),
            AccessDecision::Revoke => (WorkflowAction::Revoke, audit::Action::AccessRevoke),
            AccessDecision::Keep => (WorkflowAction::Keep, audit::Action::AccessKeep),
            AccessDecision::Submit => (WorkflowAction::Submit, audit::Action::AccessRequest),
            AccessDecision::Suspend => (WorkflowAction::Suspend, audit::Action::AccessSuspend),
            AccessDecision::Resume => (WorkflowAction::Resume, audit::Action::AccessResume),
        };
        let parse_hash = |hash: &String| hex::decode(hash).ok().and_then(|bytes| <[u8; 32]>::try_from(bytes).ok());
        let reviewed_hash = match &request.hash {
            Some(hash) => Some(parse_hash(hash).ok_or_else(|| Problem::invalid("hash", "64 hexadecimal digits"))?),
            None => None,
        };
        let command = AccessCommand {
            id: Some(id),
            reviewed_hash,
            reason: request.why,
            ..self.new_command(&requester.session, workflow_action)
        };
        self.execute(requester, audit_action, command).await
    }

    /// Lists the people of the tenant with their superiors, attestations and direct roles.
    pub async fn list_people(&self, requester: &Requester) -> ApiResult<AccessPeople> {
        if !self.may_see_all(&requester.session) {
            self.node.authorize(requester, Action::AuditRead, requester.session.tenant(), "access/people").await?;
        }
        self.require_person(&requester.session)?;
        let control = self.node.control();
        let is_listed = |account: &&Arc<Account>| {
            account.tenant == requester.session.tenant()
                && !account.disabled
                && service_account_owner(&control, account).is_none()
        };
        let mut people: Vec<_> =
            control.users.values().filter(is_listed).map(|account| self.person_view(&control, account)).collect();
        people.sort_by(|left, right| left.login.cmp(&right.login));
        self.node.audit_view(requester, "access/people").await?;
        Ok(AccessPeople { people })
    }

    /// Changes a person's superior or attestations, or records a review of their direct roles.
    pub async fn change_person(
        &self,
        requester: &Requester,
        login: &str,
        changes: AccessPersonChanges,
    ) -> ApiResult<AccessPerson> {
        let resource = format!("access/people/{login}");
        self.node.authorize(requester, Action::UserManage, requester.session.tenant(), &resource).await?;
        let control = self.node.control();
        let find_person = |login: &str| {
            let candidate = control.user(login).filter(|account| account.tenant == requester.session.tenant());
            candidate.filter(|account| service_account_owner(&control, account).is_none())
        };
        let stored = find_person(login).ok_or(Problem::not_found("user"))?;
        if stored.id == requester.session.user() {
            return Err(Problem::conflict("you cannot change this for your own account: ask another administrator"));
        }
        let profile = control.profile(stored.id);
        let mut profile = Profile { version: profile.version + 1, ..Profile::clone(&profile) };
        if let Some(superior) = &changes.superior {
            let candidate = find_person(superior).filter(|superior| superior.id != stored.id);
            profile.superior = Some(candidate.ok_or_else(|| Problem::invalid("superior", "no such person"))?.id);
        }
        if let Some(name) = changes.documents.keys().find(|name| !changes.attested.contains_key(*name)) {
            return Err(Problem::invalid(format!("documents.{name}"), "attest this fact too"));
        }
        for (name, attestation) in &changes.attested {
            let document = changes
                .documents
                .get(name)
                .map(|document| parse_document(name, document, self.node.world.clock.wall_ms()));
            add_attestation(&mut profile, name, attestation, document.transpose()?.as_ref())?;
        }
        profile.attestations.retain(|name, _| !changes.withdrawn.contains(name));
        let mut account = Account::clone(stored);
        if let Some(retains_roles) = changes.keep_direct_roles {
            profile.reviewed_ms = Some(self.node.world.clock.wall_ms());
            if !retains_roles {
                // The new epoch ends the person's sessions.
                account = Account { grants: Vec::new(), epoch: account.epoch + 1, ..account };
            }
        }
        let draft = self.node.caller_draft(requester, audit::Action::AccessPerson);
        let draft = with_resource_and_values(draft, resource, &serde_json::json!(changes));
        let ControlOutcome::User(id) =
            self.node.submit_control(&ControlCommand::UpsertUser { account, profile, draft }).await?
        else {
            return Err(Problem::conflict("the account was changed concurrently: read it again and retry"));
        };
        let control = self.node.control();
        Ok(self.person_view(&control, control.users.get(&id).ok_or(Problem::not_found("user"))?))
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

    fn new_command(&self, session: &Session, workflow_action: WorkflowAction) -> AccessCommand {
        let tenant = session.tenant();
        let actor = session.user();
        let is_manager = self.is_manager(session);
        AccessCommand {
            tenant,
            id: None,
            request: None,
            act: workflow_action,
            actor,
            is_manager,
            reviewed_hash: None,
            reason: None,
        }
    }

    /// Checks a command against the local state, so that a refusal has a precise error, and then proposes it.
    async fn execute(
        &self,
        requester: &Requester,
        audit_action: audit::Action,
        command: AccessCommand,
    ) -> ApiResult<AccessGrantView> {
        self.require_person(&requester.session)?;
        let control = self.node.control();
        let existing = command.id.map(|id| control.access.grants.get(&id));
        // A new request has no id. Any other command must name a grant that exists and that the session may see.
        if existing
            .is_some_and(|existing| existing.is_none_or(|grant| !self.may_see(&control, grant, &requester.session)))
        {
            return Err(Problem::not_found("access"));
        }
        if let Err(error) = control.validate_access_command(&command, self.node.world.clock.wall_ms()) {
            let resource = command.id.map_or_else(|| "access".to_owned(), |id| format!("access/{id}"));
            return Err(match error {
                Some(WorkflowError::WrongActor(denial)) => {
                    self.node.deny(requester, resource, denial, Problem::forbidden(denial)).await
                }
                Some(WorkflowError::PolicyViolation { field: path, message }) => Problem::invalid(path, message),
                Some(error) => Problem::conflict(error.to_string()),
                None => Problem::not_found("access"),
            });
        }
        let values = serde_json::json!({"wish": command.request, "act": command.act, "why": command.reason});
        let draft = with_resource_and_values(self.node.caller_draft(requester, audit_action), String::new(), &values);
        match self.node.submit_control(&ControlCommand::Access { access_command: command, draft }).await? {
            ControlOutcome::Access(grant) => Ok(self.grant_view(&self.node.control(), &grant, &requester.session)),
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
    fn may_see(&self, control: &ControlState, grant: &AccessGrant, session: &Session) -> bool {
        let is_concerned = || self.is_approver(control, grant, session) || self.may_see_all(session);
        grant.tenant == session.tenant()
            && (control.requester(grant.user) == session.user()
                || grant.stage != WorkflowStage::Draft && is_concerned())
    }

    /// Returns whether the user may decide on a grant at some stage; `is_waiting_for` checks only the current stage.
    fn is_approver(&self, control: &ControlState, grant: &AccessGrant, session: &Session) -> bool {
        let actor = (session.user(), self.is_manager(session));
        let now_ms = self.node.world.clock.wall_ms();
        control
            .with_decision_context(grant, actor, now_ms, |context| grant.actor_position(&context).is_some())
            .unwrap_or(false)
    }

    fn is_waiting_for(&self, control: &ControlState, grant: &AccessGrant, session: &Session) -> bool {
        if !grant.is_waiting() {
            return false;
        }
        let actor = (session.user(), false);
        let now_ms = self.node.world.clock.wall_ms();
        control.with_decision_context(grant, actor, now_ms, |context| grant.is_waiting_for(&context)).unwrap_or(false)
    }

    /// Returns the number of requests that wait for a person.
    pub(crate) fn count_waiting_requests(&self, session: &Session) -> u64 {
        let control = self.node.control();
        let tenant_grants = control.access.grants.values().filter(|grant| grant.tenant == session.tenant());
        tenant_grants.filter(|grant| self.is_waiting_for(&control, grant, session)).count() as u64
    }

    fn grant_view(&self, control: &ControlState, grant: &AccessGrant, session: &Session) -> AccessGrantView {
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
        let AccessRequest { group, purpose, why: reason, until_ms } = grant.request.clone();
        let policy = control.access.signed_policy(grant);
        let used_ms = last_used_ms(&self.node, grant);
        AccessGrantView {
            id: grant.id,
            login: login(&grant.user).unwrap_or_default(),
            person: control.users.get(&grant.user).map(|account| account.person.clone()).unwrap_or_default(),
            group,
            purpose,
            why: reason,
            until_ms,
            emergency: grant.is_emergency,
            roles: control
                .access
                .signed_roles(grant)
                .iter()
                .map(|role| role_view(control, grant.tenant, role))
                .collect(),
            revision: grant.revision,
            stage: stage_name(grant, now_ms).into(),
            hash: hex::encode(grant.hash(&policy)),
            waits_for_you: self.is_waiting_for(control, grant, session),
            review_due_ms: grant.review_due_ms(now_ms),
            used_ms,
            unused: grant.is_unused(used_ms, now_ms),
            steps: grant.steps.iter().map(step).collect(),
            warnings: grant_warnings(control, grant, now_ms),
        }
    }

    fn person_view(&self, control: &ControlState, account: &Account) -> AccessPerson {
        let profile = control.profile(account.id);
        let attestations = profile.attestations.iter().map(|(name, attestation)| {
            (name.clone(), AttestationView { how: attestation.text().to_owned(), until_ms: attestation.until_ms })
        });
        let documents = profile.attestations.iter().filter_map(|(name, attestation)| {
            let AttestationDocument { sha256, dated_ms } = attestation.document()?;
            Some((name.clone(), AttestedDocument { sha256, dated_ms }))
        });
        let superior = profile.superior.and_then(|id| control.users.get(&id));
        let view = user_view(&self.node, account);
        AccessPerson {
            login: view.login,
            person: view.person,
            superior: superior.map(|superior| superior.login.as_str().to_owned()),
            attested: attestations.collect(),
            documents: documents.collect(),
            direct_roles: view.grants,
            reviewed_ms: profile.reviewed_ms,
        }
    }
}

fn parse_document(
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

fn add_attestation(
    profile: &mut Profile,
    name: &str,
    AttestationView { how: evidence, until_ms }: &AttestationView,
    document: Option<&AttestationDocument>,
) -> ApiResult<()> {
    let path = format!("attested.{name}");
    model::schema::check_name(name).map_err(|error| Problem::invalid(&path, error.to_string()))?;
    if evidence.trim().is_empty() || evidence.len() > EVIDENCE_BYTES_MAX {
        return Err(Problem::invalid(format!("{path}.how"), format!("1 to {EVIDENCE_BYTES_MAX} bytes")));
    }
    profile.attestations.insert(name.to_owned(), Attestation::new(evidence, document, *until_ms));
    if profile.attestations.len() > ATTESTATIONS_MAX {
        return Err(Problem::invalid("attested", format!("at most {ATTESTATIONS_MAX} attestations for each person")));
    }
    Ok(())
}

fn parse_request(request: NewAccessRequest) -> ApiResult<AccessRequest> {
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
fn grant_warnings(control: &ControlState, grant: &AccessGrant, now_ms: u64) -> Vec<String> {
    let is_enabled = |user: &UserId| control.account(*user).is_some_and(|account| !account.disabled);
    if grant.is_waiting() && !next_deciders(control, grant, now_ms).iter().any(is_enabled) {
        let missing = match grant.stage {
            WorkflowStage::Submitted => "a superior, set with `holdfast access users change --superior`",
            WorkflowStage::Signed => "a CIO, a CTO or a deputy who has not asked for it or, in strict mode, signed it",
            _ => "another owner of the group, or a deputy, in the access policy",
        };
        return vec![format!("nobody can take the next step: it needs {missing}")];
    }
    let Some(account) = control.users.get(&grant.user).filter(|_| grant.is_active(now_ms)) else { return Vec::new() };
    let granted_roles = control
        .roles(account, now_ms)
        .into_iter()
        .filter(|role| role.access_grant.is_some_and(|source| source.id == grant.id));
    let mut warnings: Vec<_> =
        granted_roles.filter_map(|role| Some(format!("{} is withheld: {}", role.name, role.withheld?))).collect();
    let policy = control.access.policy(grant.tenant);
    if policy.groups.get(&grant.request.group).is_some_and(|group| group.roles != control.access.signed_roles(grant)) {
        warnings.push(
            "the group has changed: only what was signed and is still in it counts; request it again for more".into(),
        );
    }
    warnings
}

fn stage_name(grant: &AccessGrant, now_ms: u64) -> &'static str {
    match grant.stage {
        WorkflowStage::Draft => "draft",
        WorkflowStage::Submitted => "submitted",
        WorkflowStage::Signed => "signed",
        WorkflowStage::Approved => "approved",
        WorkflowStage::Granted(_) | WorkflowStage::Suspended(_) if grant.has_ended(now_ms) => "over",
        WorkflowStage::Suspended(_) => "suspended",
        WorkflowStage::Granted(_) => "active",
        WorkflowStage::Refused => "refused",
        WorkflowStage::Withdrawn => "withdrawn",
        WorkflowStage::Revoked(_) => "revoked",
    }
}
