//! The transitions of the access workflow: who may perform each [`WorkflowAction`], and the [`WorkflowStage`] that
//! follows.
//!
//! Each action has one method, which returns the position in which the person acted (`superior`, `cio`, `cto`, `owner`,
//! `administrator`), or `None` for the requester.
//!
//! The normal path is `Submitted`, `Signed` by the superior, `Approved` by an office (CIO or CTO), `Granted` by the
//! group's owner. A request is open until it is granted, refused or withdrawn; a grant ends when it expires or is
//! revoked.

use super::{
    AccessGrant, AccessPolicy, AccessRequest, Group, GroupRole, Office, WorkflowAction, WorkflowContext, WorkflowError,
    WorkflowStage, WorkflowStep,
};
use model::UserId;
use model::duration::{DAY_MS, HOUR_MS};
use std::collections::BTreeSet;

impl WorkflowContext<'_> {
    /// Returns whether the actor is `person`, or a deputy of `person`.
    fn acts_for(&self, person: Option<UserId>) -> bool {
        person.is_some_and(|person| self.access_policy.acts_for(self.actor, person, self.now_ms))
    }

    /// Returns the name of the office that the actor holds, directly or as a deputy.
    fn office_name(&self) -> Option<&'static str> {
        self.access_policy.office_held_by(self.actor, self.now_ms).map(Office::name)
    }
}

impl AccessGrant {
    /// Performs an action and appends it to the steps. An approval must give the hash that the approver read as
    /// `seen_hash`.
    ///
    /// # Errors
    /// The reason why the action is rejected.
    pub fn perform(
        &mut self,
        action: WorkflowAction,
        seen_hash: Option<[u8; 32]>,
        reason: Option<String>,
        context: WorkflowContext<'_>,
    ) -> Result<(), WorkflowError> {
        let WorkflowContext { access_policy, actor, now_ms, .. } = context;
        let name = action.name();
        let needs_hash = matches!(
            action,
            WorkflowAction::Approve | WorkflowAction::Grant | WorkflowAction::Keep | WorkflowAction::Resume
        );
        if needs_hash && seen_hash != Some(self.hash(access_policy)) {
            return Err(WorkflowError::RequestChanged);
        }
        if needs_hash && actor == self.user {
            return Err(WorkflowError::WrongActor("you cannot approve your own request: another approver must do it"));
        }
        let position = match action {
            WorkflowAction::Request | WorkflowAction::Take => {
                self.validate_new(matches!(action, WorkflowAction::Take), &context)?
            }
            WorkflowAction::Edit(request) => self.edit(request, &context)?,
            WorkflowAction::Approve => self.approve(&context)?,
            WorkflowAction::Grant => self.grant(&context)?,
            WorkflowAction::Refuse => self.refuse(&context)?,
            WorkflowAction::Revoke => self.revoke(&context)?,
            WorkflowAction::Keep => self.confirm_in_review(&context)?,
            WorkflowAction::Draft => self.draft(&context)?,
            WorkflowAction::Submit => self.submit(&context)?,
            WorkflowAction::Suspend => self.suspend(&context)?,
            WorkflowAction::Resume => self.resume(&context)?,
        };
        let hash = self.hash(access_policy);
        let position = position.map(str::to_owned);
        self.steps.push(WorkflowStep {
            action: name.into(),
            actor: Some(actor),
            position,
            at_ms: now_ms,
            hash,
            reason,
        });
        // An automatic group needs no approvals: the system grants an eligible request as soon as it is submitted.
        let is_automatic = access_policy.groups.get(&self.request.group).is_some_and(|group| group.is_automatic);
        if is_automatic
            && !context.is_strict
            && self.stage == WorkflowStage::Submitted
            && self.check_eligible(&context).is_ok()
        {
            self.stage = WorkflowStage::Granted(now_ms);
            self.steps.push(WorkflowStep {
                action: "grant".into(),
                actor: None,
                position: None,
                at_ms: now_ms,
                hash,
                reason: None,
            });
        }
        Ok(())
    }

    /// Ends the grant or the request, because its person or its group is gone. Returns the recorded action, or `None`
    /// if it had already ended.
    pub fn end(&mut self, access_policy: &AccessPolicy, reason: &str, now_ms: u64) -> Option<WorkflowAction> {
        let action;
        (self.stage, action) = match self.stage {
            WorkflowStage::Granted(_) | WorkflowStage::Suspended(_) if !self.has_ended(now_ms) => {
                (WorkflowStage::Revoked(now_ms), WorkflowAction::Revoke)
            }
            _ if self.is_open() => (WorkflowStage::Withdrawn, WorkflowAction::Refuse),
            _ => return None,
        };
        let hash = self.hash(access_policy);
        let reason = Some(reason.to_owned());
        self.steps.push(WorkflowStep {
            action: action.name().into(),
            actor: None,
            position: None,
            at_ms: now_ms,
            hash,
            reason,
        });
        Some(action)
    }

    /// Returns the requested group, if the policy allows its purpose, its duration and the resulting set of roles.
    fn validated_group<'a>(&self, context: &WorkflowContext<'a>) -> Result<&'a Group, WorkflowError> {
        let policy_error = |field, message: String| WorkflowError::PolicyViolation { field, message };
        let group = context.access_policy.groups.get(&self.request.group);
        let group = group.ok_or_else(|| policy_error("group", "the access policy has no such group".into()))?;
        if !group.purposes.is_empty() && !group.purposes.contains(&self.request.purpose) {
            let purposes: Vec<&str> = group.purposes.iter().map(String::as_str).collect();
            return Err(policy_error("purpose", format!("the group is for {}", purposes.join(", "))));
        }
        let latest_ms = context.now_ms.saturating_add(u64::from(group.days_max) * DAY_MS);
        if self.request.until_ms <= context.now_ms || self.request.until_ms > latest_ms {
            return Err(policy_error(
                "until_ms",
                format!("must be in the future, and at most {} days from now", group.days_max),
            ));
        }
        let held_roles: Vec<_> =
            context.held_roles.iter().copied().chain(group.roles.iter().map(GroupRole::to_named_role)).collect();
        if let Some((first, second)) = context.access_policy.conflicting_roles(&held_roles) {
            return Err(policy_error("group", format!("separation of duties: nobody may be {first} and {second}")));
        }
        Ok(group)
    }

    /// Checks that the policy allows the request, and that the requester has all required attestations.
    fn check_eligible(&self, context: &WorkflowContext<'_>) -> Result<(), WorkflowError> {
        self.validated_group(context)?;
        let missing = context
            .access_policy
            .required_attestations
            .iter()
            .filter(|name| !context.attestations.contains(name.as_str()));
        let missing: Vec<String> = missing.map(|name| format!("'{name}'")).collect();
        if missing.is_empty() {
            return Ok(());
        }
        let superior_hint = if context.superior.is_none() { ", nor is a superior" } else { "" };
        let message = format!(
            "{} of the person is not on record, or has expired{superior_hint}: another administrator records that with \
             `holdfast access users change`",
            missing.join(" and ")
        );
        Err(WorkflowError::PolicyViolation { field: "user", message })
    }

    /// Validates a new request. Emergency access is granted at once, for at most the group's `emergency_hours`.
    fn validate_new(
        &mut self,
        is_emergency: bool,
        context: &WorkflowContext<'_>,
    ) -> Result<Option<&'static str>, WorkflowError> {
        if context.actor != self.user {
            return Err(WorkflowError::WrongActor("only the person who needs the access can request it"));
        }
        // An emergency is cut to the group's hours before its duration is checked.
        let requested_group = context.access_policy.groups.get(&self.request.group);
        if let Some(hours) =
            requested_group.map(|group| group.emergency_hours).filter(|hours| is_emergency && *hours > 0)
        {
            self.request.until_ms =
                self.request.until_ms.min(context.now_ms.saturating_add(u64::from(hours) * HOUR_MS));
        }
        let group = self.validated_group(context)?;
        if is_emergency {
            if group.emergency_hours == 0 {
                let message = "the group does not allow emergency access".to_owned();
                return Err(WorkflowError::PolicyViolation { field: "group", message });
            }
            self.check_eligible(context)?;
            self.is_emergency = true;

            self.stage = WorkflowStage::Granted(context.now_ms);
        }
        Ok(None)
    }

    fn draft(&mut self, context: &WorkflowContext<'_>) -> Result<Option<&'static str>, WorkflowError> {
        self.validate_new(false, context)?;
        self.stage = WorkflowStage::Draft;
        Ok(None)
    }

    fn submit(&mut self, context: &WorkflowContext<'_>) -> Result<Option<&'static str>, WorkflowError> {
        if self.stage != WorkflowStage::Draft {
            return Err(WorkflowError::WrongStage("only a draft can be submitted"));
        }
        self.validate_new(false, context)?;
        self.stage = WorkflowStage::Submitted;
        Ok(None)
    }

    fn edit(
        &mut self,
        request: AccessRequest,
        context: &WorkflowContext<'_>,
    ) -> Result<Option<&'static str>, WorkflowError> {
        if context.actor != self.user {
            return Err(WorkflowError::WrongActor("only the person who needs the access can request it"));
        }
        self.check_open()?;
        let previous = std::mem::replace(&mut self.request, request);
        if let Err(error) = self.validated_group(context) {
            self.request = previous;
            return Err(error);
        }
        self.revision += 1;
        if self.stage != WorkflowStage::Draft {
            self.stage = WorkflowStage::Submitted;
        }
        Ok(None)
    }

    fn approve(&mut self, context: &WorkflowContext<'_>) -> Result<Option<&'static str>, WorkflowError> {
        self.validated_group(context)?;
        match self.stage {
            WorkflowStage::Submitted => {
                if context.superior.is_none() {
                    return Err(WorkflowError::WrongStage("no superior of the person is on record"));
                }
                if !context.acts_for(context.superior) {
                    return Err(WorkflowError::WrongActor("the superior has to sign it first"));
                }
                self.stage = WorkflowStage::Signed;
                Ok(Some("superior"))
            }
            WorkflowStage::Signed => {
                self.check_earlier_approvals(context)?;
                let office =
                    context.office_name().ok_or(WorkflowError::WrongActor("the CIO or the CTO has to approve it"))?;
                self.stage = WorkflowStage::Approved;
                Ok(Some(office))
            }
            WorkflowStage::Approved => {
                Err(WorkflowError::WrongStage("already approved: the owner of the group has to grant it"))
            }
            _ => Err(WorkflowError::WrongStage("the request is not waiting for approval")),
        }
    }

    fn grant(&mut self, context: &WorkflowContext<'_>) -> Result<Option<&'static str>, WorkflowError> {
        let owner = self.validated_group(context)?.owner;
        if self.stage != WorkflowStage::Approved {
            return Err(WorkflowError::WrongStage(
                "only what the superior and the CIO or CTO have approved is granted",
            ));
        }
        if !context.acts_for(Some(owner)) {
            return Err(WorkflowError::WrongActor("the owner of the group has to grant it"));
        }
        self.check_earlier_approvals(context)?;
        self.check_eligible(context)?;
        self.stage = WorkflowStage::Granted(context.now_ms);
        Ok(Some("owner"))
    }

    fn refuse(&mut self, context: &WorkflowContext<'_>) -> Result<Option<&'static str>, WorkflowError> {
        self.check_open()?;
        if context.actor == self.user {
            self.stage = WorkflowStage::Withdrawn;
            return Ok(None);
        }
        let position =
            self.actor_position(context).ok_or(WorkflowError::WrongActor("only its approvers can refuse it"))?;
        self.stage = WorkflowStage::Refused;
        Ok(Some(position))
    }

    fn revoke(&mut self, context: &WorkflowContext<'_>) -> Result<Option<&'static str>, WorkflowError> {
        if !matches!(self.stage, WorkflowStage::Granted(_) | WorkflowStage::Suspended(_))
            || self.has_ended(context.now_ms)
        {
            return Err(WorkflowError::WrongStage("there is no active or suspended grant to revoke"));
        }
        let position = self.actor_position(context);
        if context.actor != self.user && position.is_none() {
            return Err(WorkflowError::WrongActor("only its approvers can revoke it"));
        }
        // Revoking somebody else's grant counts as a review, just as confirming it does.
        self.reviewed_ms = position.map(|_| context.now_ms).or(self.reviewed_ms);
        self.stage = WorkflowStage::Revoked(context.now_ms);
        Ok(position)
    }

    fn suspend(&mut self, context: &WorkflowContext<'_>) -> Result<Option<&'static str>, WorkflowError> {
        let (WorkflowStage::Granted(from_ms), false) = (self.stage, self.has_ended(context.now_ms)) else {
            return Err(WorkflowError::WrongStage("only an active grant can be suspended"));
        };
        let position =
            self.actor_position(context).ok_or(WorkflowError::WrongActor("only its approvers can suspend it"))?;
        self.stage = WorkflowStage::Suspended(from_ms);
        Ok(Some(position))
    }

    fn resume(&mut self, context: &WorkflowContext<'_>) -> Result<Option<&'static str>, WorkflowError> {
        let (WorkflowStage::Suspended(from_ms), false) = (self.stage, self.has_ended(context.now_ms)) else {
            return Err(WorkflowError::WrongStage("only a suspended grant can be resumed"));
        };
        if !context.acts_for(self.group_owner(context)) {
            return Err(WorkflowError::WrongActor("the owner of the group has to resume it"));
        }
        self.check_eligible(context)?;
        self.stage = WorkflowStage::Granted(from_ms);
        Ok(Some("owner"))
    }

    fn confirm_in_review(&mut self, context: &WorkflowContext<'_>) -> Result<Option<&'static str>, WorkflowError> {
        if self.review_due_ms(context.now_ms).is_none() {
            return Err(WorkflowError::WrongStage("there is no grant to review"));
        }
        let position =
            self.actor_position(context).ok_or(WorkflowError::WrongActor("only its approvers can review it"))?;
        self.reviewed_ms = Some(context.now_ms);
        Ok(Some(position))
    }

    /// Returns the approvals since the last edit, newest first.
    fn approvals(&self) -> impl Iterator<Item = &WorkflowStep> {
        self.steps.iter().rev().take_while(|step| step.action == WorkflowAction::Approve.name())
    }

    /// Returns whether strict mode bars the acting person, who has given an approval already.
    fn is_barred_as_repeat_approver(&self, context: &WorkflowContext<'_>) -> bool {
        context.is_strict && self.approvals().any(|step| step.actor == Some(context.actor))
    }

    /// Checks that the approvals so far allow the next one: the group's roles have not changed since, and in strict
    /// mode each is by another person.
    fn check_earlier_approvals(&self, context: &WorkflowContext<'_>) -> Result<(), WorkflowError> {
        let hash = self.hash(context.access_policy);
        if self.is_barred_as_repeat_approver(context) {
            return Err(WorkflowError::WrongActor(
                "in strict mode nobody gives two approvals: a deputy can give this one",
            ));
        }
        let approvers: BTreeSet<_> = self.approvals().map(|step| step.actor).collect();
        if context.is_strict && approvers.len() < self.approvals().count() {
            return Err(WorkflowError::WrongStage(
                "one person gave two approvals before strict mode: the request has to be edited",
            ));
        }
        if self.approvals().all(|step| step.hash == hash) {
            return Ok(());
        }
        Err(WorkflowError::WrongStage(
            "the group has other roles than those that were approved: the request has to be edited",
        ))
    }

    const fn check_open(&self) -> Result<(), WorkflowError> {
        if self.is_open() { Ok(()) } else { Err(WorkflowError::WrongStage("the request is decided already")) }
    }

    /// Returns the position in which the actor may decide on this grant; the first that applies wins.
    pub fn actor_position(&self, context: &WorkflowContext<'_>) -> Option<&'static str> {
        if context.actor == self.user || self.stage == WorkflowStage::Draft {
            None
        } else if context.acts_for(self.group_owner(context)) {
            Some("owner")
        } else if context.acts_for(context.superior) {
            Some("superior")
        } else {
            context.office_name().or(context.is_manager.then_some("administrator"))
        }
    }

    fn group_owner(&self, context: &WorkflowContext<'_>) -> Option<UserId> {
        context.access_policy.groups.get(&self.request.group).map(|group| group.owner)
    }

    /// Returns whether the acting person is the next approver.
    pub fn is_waiting_for(&self, context: &WorkflowContext<'_>) -> bool {
        context.actor != self.user
            && !self.is_barred_as_repeat_approver(context)
            && match self.stage {
                WorkflowStage::Submitted => context.acts_for(context.superior),
                WorkflowStage::Signed => context.office_name().is_some(),
                WorkflowStage::Approved => context.acts_for(self.group_owner(context)),
                _ => false,
            }
    }
}
