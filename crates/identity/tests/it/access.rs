//! Tests of requests for access: who does what, in which order, and what an edit makes void.

use identity::access::{
    AccessGrant, AccessPolicy, AccessRequest, Deputy, Group, GroupRole, Office, OfficeTerm, REVIEW_INTERVAL_MS,
    WorkflowAction, WorkflowContext, WorkflowError, WorkflowStage,
};
use identity::{Grant, Role};
use model::duration::{DAY_MS, HOUR_MS};
use model::{TenantId, UserId};
use std::collections::{BTreeMap, BTreeSet};

const NOW_MS: u64 = 1_800_000_000_000;
const JOINER: UserId = UserId::new(1);
const SUPERIOR: UserId = UserId::new(2);
const CTO: UserId = UserId::new(3);
const OWNER: UserId = UserId::new(4);
const DEPUTY: UserId = UserId::new(5);

fn group_with_role(role: Role) -> Group {
    let roles = vec![GroupRole { name: role.name().into(), grant: Grant::unrestricted(role), actions: None }];
    Group {
        owner: OWNER,
        roles,
        purposes: ["support".to_owned()].into(),
        days_max: 90,
        is_automatic: false,
        emergency_hours: 0,
    }
}

fn test_policy() -> AccessPolicy {
    let permanent_term = |holder| OfficeTerm { holder, from_ms: 0, until_ms: None };
    let urgent = Group { emergency_hours: 4, ..group_with_role(Role::Agent) };
    let harmless = Group { is_automatic: true, ..group_with_role(Role::Reader) };
    AccessPolicy {
        groups: BTreeMap::from([
            ("readers".into(), group_with_role(Role::Reader)),
            ("auditors".into(), group_with_role(Role::Auditor)),
            ("urgent".into(), urgent),
            ("harmless".into(), harmless),
        ]),
        separation_of_duties: vec![["agent", "auditor"].map(str::to_owned).into()],
        offices: BTreeMap::from([(Office::Cto, vec![permanent_term(CTO)])]),
        deputies: vec![Deputy { person: CTO, term: OfficeTerm { holder: DEPUTY, from_ms: 0, until_ms: Some(NOW_MS) } }],
        required_attestations: ["identity".to_owned()].into(),
        ..AccessPolicy::default()
    }
}

/// The context in which tests perform actions. Approvals always sign the request's current hash.
struct WorkflowFixture {
    access_policy: AccessPolicy,
    attestations: BTreeSet<&'static str>,
    held_roles: Vec<(&'static str, Role)>,
    is_strict: bool,
    now_ms: u64,
}

impl WorkflowFixture {
    fn new() -> Self {
        Self {
            access_policy: test_policy(),
            attestations: ["identity"].into(),
            held_roles: Vec::new(),
            is_strict: false,
            now_ms: NOW_MS,
        }
    }

    fn perform(&self, grant: &mut AccessGrant, actor: UserId, action: WorkflowAction) -> Result<(), WorkflowError> {
        let seen_hash = Some(grant.hash(&self.access_policy));
        let context = WorkflowContext {
            access_policy: &self.access_policy,
            superior: Some(SUPERIOR),
            attestations: &self.attestations,
            held_roles: &self.held_roles,
            is_strict: self.is_strict,
            actor,
            is_manager: false,
            now_ms: self.now_ms,
        };
        grant.perform(action, seen_hash, None, context)
    }

    fn submit_request(&self, group: &str) -> AccessGrant {
        let mut grant = AccessGrant::new(7, TenantId::new(5), JOINER, request_for(group));
        self.perform(&mut grant, JOINER, WorkflowAction::Request).unwrap();
        grant
    }
}

fn request_for(group: &str) -> AccessRequest {
    AccessRequest {
        group: group.into(),
        purpose: "support".into(),
        why: "I join".into(),
        until_ms: NOW_MS + 30 * DAY_MS,
    }
}

// Invariant (access): Access takes three approvals in their order, and nobody decides about their own.
#[test]
fn access_request_needs_three_approvals_in_order() {
    let fixture = WorkflowFixture::new();
    let mut grant = fixture.submit_request("readers");
    let everybody = [JOINER, SUPERIOR, CTO, OWNER, DEPUTY];
    for (approver, action, stage) in [
        (SUPERIOR, WorkflowAction::Approve, WorkflowStage::Signed),
        (CTO, WorkflowAction::Approve, WorkflowStage::Approved),
        (OWNER, WorkflowAction::Grant, WorkflowStage::Granted(NOW_MS)),
    ] {
        assert!(!grant.is_active(NOW_MS));
        for other in everybody.into_iter().filter(|other| *other != approver) {
            let error = fixture.perform(&mut grant, other, action.clone()).unwrap_err();
            assert!(matches!(error, WorkflowError::WrongActor(_)), "{other}: {error}");
        }
        fixture.perform(&mut grant, approver, action).unwrap();
        assert_eq!(grant.stage, stage);
    }
    assert!(
        grant.is_active(NOW_MS) && !grant.is_active(grant.request.until_ms) && grant.has_ended(grant.request.until_ms)
    );
    let positions: Vec<_> = grant.steps.iter().map(|step| step.position.as_deref()).collect();
    assert_eq!(positions, [None, Some("superior"), Some("cto"), Some("owner")]);
    assert!(grant.steps.iter().all(|step| step.hash == grant.hash(&fixture.access_policy)));
}

// Invariant (access): An edit voids approvals.
#[test]
fn editing_access_request_or_group_invalidates_approvals() {
    let mut fixture = WorkflowFixture::new();
    let mut grant = fixture.submit_request("readers");
    fixture.perform(&mut grant, SUPERIOR, WorkflowAction::Approve).unwrap();
    let seen_hash = grant.hash(&fixture.access_policy);
    let longer = AccessRequest { until_ms: NOW_MS + 60 * DAY_MS, ..request_for("readers") };
    assert!(matches!(
        fixture.perform(&mut grant, SUPERIOR, WorkflowAction::Edit(longer.clone())),
        Err(WorkflowError::WrongActor(_))
    ));
    fixture.perform(&mut grant, JOINER, WorkflowAction::Edit(longer)).unwrap();
    assert_eq!((grant.stage, grant.revision), (WorkflowStage::Submitted, 2));
    assert_ne!(grant.hash(&fixture.access_policy), seen_hash);
    let context = WorkflowContext {
        access_policy: &fixture.access_policy,
        superior: Some(SUPERIOR),
        attestations: &fixture.attestations,
        held_roles: &fixture.held_roles,
        is_strict: false,
        actor: SUPERIOR,
        is_manager: false,
        now_ms: NOW_MS,
    };
    assert_eq!(
        grant.perform(WorkflowAction::Approve, Some(seen_hash), None, context),
        Err(WorkflowError::RequestChanged)
    );

    fixture.perform(&mut grant, SUPERIOR, WorkflowAction::Approve).unwrap();
    fixture.perform(&mut grant, CTO, WorkflowAction::Approve).unwrap();
    let original_group = fixture.access_policy.groups.insert("readers".into(), group_with_role(Role::Agent));
    assert!(
        matches!(fixture.perform(&mut grant, OWNER, WorkflowAction::Grant), Err(WorkflowError::WrongStage(_))),
        "more than was approved"
    );
    fixture.access_policy.groups.insert("readers".into(), original_group.unwrap());
    fixture.perform(&mut grant, OWNER, WorkflowAction::Grant).unwrap();
}

#[test]
fn access_request_violating_policy_is_rejected() {
    let mut fixture = WorkflowFixture::new();
    let violated_field = |fixture: &WorkflowFixture, request: AccessRequest| {
        let mut grant = AccessGrant::new(7, TenantId::new(5), JOINER, request);
        match fixture.perform(&mut grant, JOINER, WorkflowAction::Request) {
            Err(WorkflowError::PolicyViolation { field, .. }) => field,
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(violated_field(&fixture, request_for("nobody")), "group");
    assert_eq!(violated_field(&fixture, AccessRequest { purpose: "fun".into(), ..request_for("readers") }), "purpose");
    assert_eq!(violated_field(&fixture, AccessRequest { until_ms: NOW_MS, ..request_for("readers") }), "until_ms");
    assert_eq!(
        violated_field(&fixture, AccessRequest { until_ms: NOW_MS + 91 * DAY_MS, ..request_for("readers") }),
        "until_ms"
    );
    fixture.held_roles = vec![("agent", Role::Agent)];
    assert_eq!(violated_field(&fixture, request_for("auditors")), "group", "separation of duties");
}

#[test]
fn granting_access_requires_verified_identity_of_user() {
    let mut fixture = WorkflowFixture { attestations: BTreeSet::new(), ..WorkflowFixture::new() };
    let mut grant = fixture.submit_request("readers");
    fixture.perform(&mut grant, SUPERIOR, WorkflowAction::Approve).unwrap();
    fixture.perform(&mut grant, CTO, WorkflowAction::Approve).unwrap();
    assert!(matches!(
        fixture.perform(&mut grant, OWNER, WorkflowAction::Grant),
        Err(WorkflowError::PolicyViolation { field: "user", .. })
    ));
    assert_eq!(fixture.submit_request("harmless").stage, WorkflowStage::Submitted);
    fixture.attestations = ["identity"].into();
    fixture.perform(&mut grant, OWNER, WorkflowAction::Grant).unwrap();
}

#[test]
fn deputy_can_approve_access_only_while_standing_in() {
    let mut fixture = WorkflowFixture::new();
    let harmless = fixture.submit_request("harmless");
    assert_eq!((harmless.stage, harmless.steps[1].actor), (WorkflowStage::Granted(NOW_MS), None));
    let mut grant = fixture.submit_request("readers");
    fixture.perform(&mut grant, SUPERIOR, WorkflowAction::Approve).unwrap();
    assert!(fixture.perform(&mut grant, DEPUTY, WorkflowAction::Approve).is_err(), "the CTO is back");
    fixture.now_ms = NOW_MS - 1;
    fixture.perform(&mut grant, DEPUTY, WorkflowAction::Approve).unwrap();
    assert_eq!(grant.stage, WorkflowStage::Approved);
}

#[test]
fn emergency_access_must_be_reviewed_even_after_it_expires() {
    let fixture = WorkflowFixture::new();
    let mut refused = AccessGrant::new(7, TenantId::new(5), JOINER, request_for("readers"));
    assert!(matches!(
        fixture.perform(&mut refused, JOINER, WorkflowAction::Take),
        Err(WorkflowError::PolicyViolation { field: "group", .. })
    ));
    let mut grant = AccessGrant::new(7, TenantId::new(5), JOINER, request_for("urgent"));
    fixture.perform(&mut grant, JOINER, WorkflowAction::Take).unwrap();
    assert!(grant.is_active(NOW_MS) && grant.has_ended(NOW_MS + 4 * HOUR_MS));
    assert_eq!(grant.review_due_ms(NOW_MS + DAY_MS), Some(NOW_MS), "also after the grant has ended");
    assert!(fixture.perform(&mut grant, JOINER, WorkflowAction::Keep).is_err());
    fixture.perform(&mut grant, OWNER, WorkflowAction::Keep).unwrap();
    assert_eq!(grant.review_due_ms(NOW_MS + DAY_MS), None);
}

#[test]
fn access_review_is_due_one_quarter_after_previous_review() {
    let mut fixture = WorkflowFixture::new();
    let mut grant = fixture.submit_request("harmless");
    assert_eq!(grant.review_due_ms(NOW_MS), Some(NOW_MS + REVIEW_INTERVAL_MS));
    fixture.now_ms += DAY_MS;
    fixture.perform(&mut grant, OWNER, WorkflowAction::Keep).unwrap();
    assert_eq!(grant.review_due_ms(fixture.now_ms), Some(NOW_MS + DAY_MS + REVIEW_INTERVAL_MS));
    assert!(matches!(fixture.perform(&mut grant, DEPUTY, WorkflowAction::Revoke), Err(WorkflowError::WrongActor(_))));
    fixture.perform(&mut grant, JOINER, WorkflowAction::Revoke).unwrap();
    assert!(grant.has_ended(fixture.now_ms) && fixture.perform(&mut grant, OWNER, WorkflowAction::Revoke).is_err());
}

#[test]
fn approvers_cannot_act_on_draft_access_request() {
    let fixture = WorkflowFixture::new();
    let mut grant = AccessGrant::new(7, TenantId::new(5), JOINER, request_for("readers"));
    fixture.perform(&mut grant, JOINER, WorkflowAction::Draft).unwrap();
    for action in [WorkflowAction::Approve, WorkflowAction::Refuse, WorkflowAction::Submit] {
        assert!(fixture.perform(&mut grant, SUPERIOR, action).is_err());
    }
    fixture.perform(&mut grant, JOINER, WorkflowAction::Edit(request_for("harmless"))).unwrap();
    assert_eq!(grant.stage, WorkflowStage::Draft);
    fixture.perform(&mut grant, JOINER, WorkflowAction::Submit).unwrap();
    assert!(grant.is_active(NOW_MS));
}

#[test]
fn only_group_owner_can_resume_suspended_access() {
    let mut fixture = WorkflowFixture::new();
    let mut grant = fixture.submit_request("harmless");
    fixture.perform(&mut grant, SUPERIOR, WorkflowAction::Suspend).unwrap();
    assert_eq!((grant.is_active(NOW_MS), grant.interruption_count(NOW_MS)), (false, 1));
    for actor in [JOINER, SUPERIOR] {
        assert!(matches!(
            fixture.perform(&mut grant, actor, WorkflowAction::Resume),
            Err(WorkflowError::WrongActor(_))
        ));
    }
    fixture.attestations.clear();
    assert!(matches!(
        fixture.perform(&mut grant, OWNER, WorkflowAction::Resume),
        Err(WorkflowError::PolicyViolation { .. })
    ));
    WorkflowFixture::new().perform(&mut grant, OWNER, WorkflowAction::Resume).unwrap();
    assert_eq!((grant.is_active(NOW_MS), grant.interruption_count(NOW_MS)), (true, 1));
}

#[test]
fn revoked_emergency_grant_still_needs_review() {
    let fixture = WorkflowFixture::new();
    let mut grant = AccessGrant::new(7, TenantId::new(5), JOINER, request_for("urgent"));
    fixture.perform(&mut grant, JOINER, WorkflowAction::Take).unwrap();
    fixture.perform(&mut grant, JOINER, WorkflowAction::Revoke).unwrap();
    assert_eq!(grant.review_due_ms(NOW_MS), Some(NOW_MS));
    fixture.perform(&mut grant, OWNER, WorkflowAction::Keep).unwrap();
    assert_eq!(grant.review_due_ms(NOW_MS), None);
}

#[test]
fn access_grant_counts_as_unused_after_30_idle_days() {
    let mut fixture = WorkflowFixture::new();
    let mut grant = fixture.submit_request("harmless");
    grant.request.until_ms = NOW_MS + 90 * DAY_MS;
    fixture.now_ms += 30 * DAY_MS;
    assert!(grant.is_unused(None, fixture.now_ms) && !grant.is_unused(None, fixture.now_ms - 1));
    assert!(!grant.is_unused(Some(NOW_MS + 1), fixture.now_ms));
    fixture.perform(&mut grant, OWNER, WorkflowAction::Keep).unwrap();
    assert!(!grant.is_unused(None, fixture.now_ms));
}

#[test]
fn strict_mode_needs_distinct_human_approvers() {
    let mut fixture = WorkflowFixture::new();
    let term = OfficeTerm { holder: SUPERIOR, from_ms: 0, until_ms: None };
    fixture.access_policy.deputies = [CTO, OWNER].map(|person| Deputy { person, term }).into();
    let mut earlier = fixture.submit_request("readers");
    for _ in 0..2 {
        fixture.perform(&mut earlier, SUPERIOR, WorkflowAction::Approve).unwrap();
    }
    fixture.is_strict = true;
    assert!(
        matches!(fixture.perform(&mut earlier, OWNER, WorkflowAction::Grant), Err(WorkflowError::WrongStage(_))),
        "two were by one person"
    );

    let mut grant = fixture.submit_request("harmless");
    assert_eq!(grant.stage, WorkflowStage::Submitted);
    fixture.perform(&mut grant, SUPERIOR, WorkflowAction::Approve).unwrap();
    for (other, action) in [(CTO, WorkflowAction::Approve), (OWNER, WorkflowAction::Grant)] {
        assert!(matches!(fixture.perform(&mut grant, SUPERIOR, action.clone()), Err(WorkflowError::WrongActor(_))));
        fixture.perform(&mut grant, other, action).unwrap();
    }
    assert!(grant.is_active(NOW_MS) && !grant.is_automatic());
}
