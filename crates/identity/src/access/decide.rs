//! The transitions of the access workflow: who may perform each [`WorkflowAction`], and the [`WorkflowStage`] that
//! follows.
//!
//! Each action has one method, which returns the position in which the person acted (`superior`, `cio`, `cto`, `owner`,
//! `administrator`), or `None` for the requester.
//!
//! The normal path is `Submitted`, `Signed` by the superior, `Approved` by an office (CIO or CTO), `Granted` by the
//! group's owner. A request is open until it is granted, refused or withdrawn; a grant ends when it expires or is
//! revoked.

use super::{Access, AccessPolicy, AccessRequest, Act, Context, Group, GroupRole, Office, Refused, Stage, Step};
use model::UserId;
use model::duration::{DAY_MS, HOUR_MS};
use std::collections::BTreeSet;

impl Context<'_> {
    /// Returns whether the actor is `person`, or a deputy of `person`.
    fn acts_for(&self, of: Option<UserId>) -> bool {
        of.is_some_and(|of| self.concept.acts_for(self.by, of, self.now_ms))
    }

    /// Returns the name of the office that the actor holds, directly or as a deputy.
    fn office(&self) -> Option<&'static str> {
        self.concept.office_of(self.by, self.now_ms).map(Office::name)
    }
}

impl Access {
    /// Performs an action and appends it to the steps. An approval must give the hash that the approver read as
    /// `seen_hash`.
    ///
    /// # Errors
    /// The reason why the action is rejected.
    pub fn act(
        &mut self,
        act: Act,
        seen: Option<[u8; 32]>,
        why: Option<String>,
        context: Context<'_>,
    ) -> Result<(), Refused> {
        let Context { concept, by, now_ms, .. } = context;
        let name = act.name();
        let signs = matches!(act, Act::Approve | Act::Grant | Act::Keep | Act::Resume);
        if signs && seen != Some(self.hash(concept)) {
            return Err(Refused::Changed);
        }
        if signs && by == self.user {
            return Err(Refused::NotYours("you cannot approve your own request: another approver must do it"));
        }
        let position = match act {
            Act::Request | Act::Take => self.begin(matches!(act, Act::Take), &context)?,
            Act::Edit(request) => self.edit(request, &context)?,
            Act::Approve => self.approve(&context)?,
            Act::Grant => self.grant(&context)?,
            Act::Refuse => self.refuse(&context)?,
            Act::Revoke => self.revoke(&context)?,
            Act::Keep => self.keep(&context)?,
            Act::Draft => self.draft(&context)?,
            Act::Submit => self.submit(&context)?,
            Act::Suspend => self.suspend(&context)?,
            Act::Resume => self.resume(&context)?,
        };
        let hash = self.hash(concept);
        let position = position.map(str::to_owned);
        self.steps.push(Step { act: name.into(), by: Some(by), position, at_ms: now_ms, hash, why });
        // An automatic group needs no approvals: the system grants an eligible request as soon as it is submitted.
        let is_automatic = concept.groups.get(&self.request.group).is_some_and(|group| group.is_automatic);
        if is_automatic && !context.is_strict && self.stage == Stage::Submitted && self.check_eligible(&context).is_ok()
        {
            self.stage = Stage::Granted(now_ms);
            self.steps.push(Step { act: "grant".into(), by: None, position: None, at_ms: now_ms, hash, why: None });
        }
        Ok(())
    }

    /// Ends the grant or the request, because its person or its group is gone. Returns the recorded action, or `None`
    /// if it had already ended.
    pub fn end(&mut self, concept: &AccessPolicy, why: &str, now_ms: u64) -> Option<Act> {
        let act;
        (self.stage, act) = match self.stage {
            Stage::Granted(_) | Stage::Suspended(_) if !self.is_over(now_ms) => (Stage::Revoked(now_ms), Act::Revoke),
            _ if self.is_open() => (Stage::Withdrawn, Act::Refuse),
            _ => return None,
        };
        let hash = self.hash(concept);
        let why = Some(why.to_owned());
        self.steps.push(Step { act: act.name().into(), by: None, position: None, at_ms: now_ms, hash, why });
        Some(act)
    }

    /// Returns the requested group, if the policy allows its purpose, its duration and the resulting set of roles.
    fn group<'a>(&self, context: &Context<'a>) -> Result<&'a Group, Refused> {
        let refuse = |at, message: String| Refused::Policy { at, message };
        let group = context.concept.groups.get(&self.request.group);
        let group = group.ok_or_else(|| refuse("group", "the access policy has no such group".into()))?;
        if !group.purposes.is_empty() && !group.purposes.contains(&self.request.purpose) {
            let known: Vec<&str> = group.purposes.iter().map(String::as_str).collect();
            return Err(refuse("purpose", format!("the group is for {}", known.join(", "))));
        }
        let latest_ms = context.now_ms.saturating_add(u64::from(group.days_max) * DAY_MS);
        if self.request.until_ms <= context.now_ms || self.request.until_ms > latest_ms {
            return Err(refuse(
                "until_ms",
                format!("must be in the future, and at most {} days from now", group.days_max),
            ));
        }
        let held: Vec<_> = context.held.iter().copied().chain(group.roles.iter().map(GroupRole::named)).collect();
        if let Some((one, other)) = context.concept.conflicting_roles(&held) {
            return Err(refuse("group", format!("separation of duties: nobody may be {one} and {other}")));
        }
        Ok(group)
    }

    /// Checks that the policy allows the request, and that the requester has all required attestations.
    fn check_eligible(&self, context: &Context<'_>) -> Result<(), Refused> {
        self.group(context)?;
        let missing = context.concept.needs.iter().filter(|name| !context.attested.contains(name.as_str()));
        let missing: Vec<String> = missing.map(|name| format!("'{name}'")).collect();
        if missing.is_empty() {
            return Ok(());
        }
        let superior = if context.superior.is_none() { ", nor is a superior" } else { "" };
        let message = format!(
            "{} of the person is not on record, or has expired{superior}: another administrator records that with \
             `holdfast access users change`",
            missing.join(" and ")
        );
        Err(Refused::Policy { at: "user", message })
    }

    /// Validates a new request. Emergency access is granted at once, for at most the group's `emergency_hours`.
    fn begin(&mut self, is_emergency: bool, context: &Context<'_>) -> Result<Option<&'static str>, Refused> {
        if context.by != self.user {
            return Err(Refused::NotYours("only the person who needs the access can request it"));
        }
        // An emergency is cut to the group's hours before its duration is checked.
        let known = context.concept.groups.get(&self.request.group);
        if let Some(hours) = known.map(|group| group.emergency_hours).filter(|hours| is_emergency && *hours > 0) {
            self.request.until_ms =
                self.request.until_ms.min(context.now_ms.saturating_add(u64::from(hours) * HOUR_MS));
        }
        let group = self.group(context)?;
        if is_emergency {
            if group.emergency_hours == 0 {
                let message = "the group does not allow emergency access".to_owned();
                return Err(Refused::Policy { at: "group", message });
            }
            self.check_eligible(context)?;
            self.is_emergency = true;

            self.stage = Stage::Granted(context.now_ms);
        }
        Ok(None)
    }

    fn draft(&mut self, context: &Context<'_>) -> Result<Option<&'static str>, Refused> {
        self.begin(false, context)?;
        self.stage = Stage::Draft;
        Ok(None)
    }

    fn submit(&mut self, context: &Context<'_>) -> Result<Option<&'static str>, Refused> {
        if self.stage != Stage::Draft {
            return Err(Refused::Stage("only a draft can be submitted"));
        }
        self.begin(false, context)?;
        self.stage = Stage::Submitted;
        Ok(None)
    }

    fn edit(&mut self, request: AccessRequest, context: &Context<'_>) -> Result<Option<&'static str>, Refused> {
        if context.by != self.user {
            return Err(Refused::NotYours("only the person who needs the access can request it"));
        }
        self.must_be_open()?;
        let before = std::mem::replace(&mut self.request, request);
        if let Err(refused) = self.group(context) {
            self.request = before;
            return Err(refused);
        }
        self.revision += 1;
        if self.stage != Stage::Draft {
            self.stage = Stage::Submitted;
        }
        Ok(None)
    }

    fn approve(&mut self, context: &Context<'_>) -> Result<Option<&'static str>, Refused> {
        self.group(context)?;
        match self.stage {
            Stage::Submitted => {
                if context.superior.is_none() {
                    return Err(Refused::Stage("no superior of the person is on record"));
                }
                if !context.acts_for(context.superior) {
                    return Err(Refused::NotYours("the superior has to sign it first"));
                }
                self.stage = Stage::Signed;
                Ok(Some("superior"))
            }
            Stage::Signed => {
                self.must_be_as_approved(context)?;
                let office = context.office().ok_or(Refused::NotYours("the CIO or the CTO has to approve it"))?;
                self.stage = Stage::Approved;
                Ok(Some(office))
            }
            Stage::Approved => Err(Refused::Stage("already approved: the owner of the group has to grant it")),
            _ => Err(Refused::Stage("the request is not waiting for approval")),
        }
    }

    fn grant(&mut self, context: &Context<'_>) -> Result<Option<&'static str>, Refused> {
        let owner = self.group(context)?.owner;
        if self.stage != Stage::Approved {
            return Err(Refused::Stage("only what the superior and the CIO or CTO have approved is granted"));
        }
        if !context.acts_for(Some(owner)) {
            return Err(Refused::NotYours("the owner of the group has to grant it"));
        }
        self.must_be_as_approved(context)?;
        self.check_eligible(context)?;
        self.stage = Stage::Granted(context.now_ms);
        Ok(Some("owner"))
    }

    fn refuse(&mut self, context: &Context<'_>) -> Result<Option<&'static str>, Refused> {
        self.must_be_open()?;
        if context.by == self.user {
            self.stage = Stage::Withdrawn;
            return Ok(None);
        }
        let position = self.position(context).ok_or(Refused::NotYours("only its approvers can refuse it"))?;
        self.stage = Stage::Refused;
        Ok(Some(position))
    }

    fn revoke(&mut self, context: &Context<'_>) -> Result<Option<&'static str>, Refused> {
        if !matches!(self.stage, Stage::Granted(_) | Stage::Suspended(_)) || self.is_over(context.now_ms) {
            return Err(Refused::Stage("there is no active or suspended grant to revoke"));
        }
        let position = self.position(context);
        if context.by != self.user && position.is_none() {
            return Err(Refused::NotYours("only its approvers can revoke it"));
        }
        // Revoking somebody else's grant counts as a review, just as confirming it does.
        self.reviewed_ms = position.map(|_| context.now_ms).or(self.reviewed_ms);
        self.stage = Stage::Revoked(context.now_ms);
        Ok(position)
    }

    fn suspend(&mut self, context: &Context<'_>) -> Result<Option<&'static str>, Refused> {
        let (Stage::Granted(from_ms), false) = (self.stage, self.is_over(context.now_ms)) else {
            return Err(Refused::Stage("only an active grant can be suspended"));
        };
        let position = self.position(context).ok_or(Refused::NotYours("only its approvers can suspend it"))?;
        self.stage = Stage::Suspended(from_ms);
        Ok(Some(position))
    }

    fn resume(&mut self, context: &Context<'_>) -> Result<Option<&'static str>, Refused> {
        let (Stage::Suspended(from_ms), false) = (self.stage, self.is_over(context.now_ms)) else {
            return Err(Refused::Stage("only a suspended grant can be resumed"));
        };
        if !context.acts_for(self.owner(context)) {
            return Err(Refused::NotYours("the owner of the group has to resume it"));
        }
        self.check_eligible(context)?;
        self.stage = Stage::Granted(from_ms);
        Ok(Some("owner"))
    }

    fn keep(&mut self, context: &Context<'_>) -> Result<Option<&'static str>, Refused> {
        if self.review_due_ms(context.now_ms).is_none() {
            return Err(Refused::Stage("there is no grant to review"));
        }
        let position = self.position(context).ok_or(Refused::NotYours("only its approvers can review it"))?;
        self.reviewed_ms = Some(context.now_ms);
        Ok(Some(position))
    }

    /// Returns the approvals since the last edit, newest first.
    fn approvals(&self) -> impl Iterator<Item = &Step> {
        self.steps.iter().rev().take_while(|step| step.act == Act::Approve.name())
    }

    /// Returns whether strict mode bars the acting person, who has given an approval already.
    fn has_had_turn(&self, context: &Context<'_>) -> bool {
        context.is_strict && self.approvals().any(|step| step.by == Some(context.by))
    }

    /// Checks that the approvals so far allow the next one: the group's roles have not changed since, and in strict
    /// mode each is by another person.
    fn must_be_as_approved(&self, context: &Context<'_>) -> Result<(), Refused> {
        let hash = self.hash(context.concept);
        if self.has_had_turn(context) {
            return Err(Refused::NotYours("in strict mode nobody gives two approvals: a deputy can give this one"));
        }
        let people: BTreeSet<_> = self.approvals().map(|step| step.by).collect();
        if context.is_strict && people.len() < self.approvals().count() {
            return Err(Refused::Stage(
                "one person gave two approvals before strict mode: the request has to be edited",
            ));
        }
        if self.approvals().all(|step| step.hash == hash) {
            return Ok(());
        }
        Err(Refused::Stage("the group has other roles than those that were approved: the request has to be edited"))
    }

    const fn must_be_open(&self) -> Result<(), Refused> {
        if self.is_open() { Ok(()) } else { Err(Refused::Stage("the request is decided already")) }
    }

    /// Returns the position in which the actor may decide on this grant; the first that applies wins.
    pub fn position(&self, context: &Context<'_>) -> Option<&'static str> {
        if context.by == self.user || self.stage == Stage::Draft {
            None
        } else if context.acts_for(self.owner(context)) {
            Some("owner")
        } else if context.acts_for(context.superior) {
            Some("superior")
        } else {
            context.office().or(context.is_manager.then_some("administrator"))
        }
    }

    fn owner(&self, context: &Context<'_>) -> Option<UserId> {
        context.concept.groups.get(&self.request.group).map(|group| group.owner)
    }

    /// Returns whether the acting person is the next approver.
    pub fn waits_for(&self, context: &Context<'_>) -> bool {
        context.by != self.user
            && !self.has_had_turn(context)
            && match self.stage {
                Stage::Submitted => context.acts_for(context.superior),
                Stage::Signed => context.office().is_some(),
                Stage::Approved => context.acts_for(self.owner(context)),
                _ => false,
            }
    }
}
