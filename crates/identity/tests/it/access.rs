//! Tests of requests for access: who does what, in which order, and what an edit makes void.

use identity::access::{
    Access, AccessPolicy, AccessRequest, Act, Context, Deputy, Group, GroupRole, Office, REVIEW_MS, Refused, Stage,
    Term,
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

fn group(role: Role) -> Group {
    let roles = vec![GroupRole { name: role.name().into(), grant: Grant::whole(role), actions: None }];
    Group {
        owner: OWNER,
        roles,
        purposes: ["support".to_owned()].into(),
        days_max: 90,
        is_automatic: false,
        emergency_hours: 0,
    }
}

fn concept() -> AccessPolicy {
    let always = |holder| Term { holder, from_ms: 0, until_ms: None };
    let urgent = Group { emergency_hours: 4, ..group(Role::Agent) };
    let harmless = Group { is_automatic: true, ..group(Role::Reader) };
    AccessPolicy {
        groups: BTreeMap::from([
            ("readers".into(), group(Role::Reader)),
            ("auditors".into(), group(Role::Auditor)),
            ("urgent".into(), urgent),
            ("harmless".into(), harmless),
        ]),
        apart: vec![["agent", "auditor"].map(str::to_owned).into()],
        offices: BTreeMap::from([(Office::Cto, vec![always(CTO)])]),
        deputies: vec![Deputy { of: CTO, term: Term { holder: DEPUTY, from_ms: 0, until_ms: Some(NOW_MS) } }],
        needs: ["identity".to_owned()].into(),
        ..AccessPolicy::default()
    }
}

/// The context in which tests perform actions. Approvals always sign the request's current hash.
struct Desk {
    concept: AccessPolicy,
    attested: BTreeSet<&'static str>,
    held: Vec<(&'static str, Role)>,
    is_strict: bool,
    now_ms: u64,
}

impl Desk {
    fn new() -> Self {
        Self { concept: concept(), attested: ["identity"].into(), held: Vec::new(), is_strict: false, now_ms: NOW_MS }
    }

    fn act(&self, access: &mut Access, by: UserId, act: Act) -> Result<(), Refused> {
        let seen = Some(access.hash(&self.concept));
        let context = Context {
            concept: &self.concept,
            superior: Some(SUPERIOR),
            attested: &self.attested,
            held: &self.held,
            is_strict: self.is_strict,
            by,
            is_manager: false,
            now_ms: self.now_ms,
        };
        access.act(act, seen, None, context)
    }

    fn asked(&self, group: &str) -> Access {
        let mut access = Access::new(7, TenantId::new(5), JOINER, request(group));
        self.act(&mut access, JOINER, Act::Request).unwrap();
        access
    }
}

fn request(group: &str) -> AccessRequest {
    AccessRequest {
        group: group.into(),
        purpose: "support".into(),
        why: "I join".into(),
        until_ms: NOW_MS + 30 * DAY_MS,
    }
}

// Invariant (access): Access takes three approvals in their order, and nobody decides about their own.
#[test]
fn access_takes_three_people_in_their_order() {
    let desk = Desk::new();
    let mut access = desk.asked("readers");
    let everybody = [JOINER, SUPERIOR, CTO, OWNER, DEPUTY];
    for (who, act, stage) in [
        (SUPERIOR, Act::Approve, Stage::Signed),
        (CTO, Act::Approve, Stage::Approved),
        (OWNER, Act::Grant, Stage::Granted(NOW_MS)),
    ] {
        assert!(!access.is_active(NOW_MS));
        for other in everybody.into_iter().filter(|other| *other != who) {
            let refused = desk.act(&mut access, other, act.clone()).unwrap_err();
            assert!(matches!(refused, Refused::NotYours(_)), "{other}: {refused}");
        }
        desk.act(&mut access, who, act).unwrap();
        assert_eq!(access.stage, stage);
    }
    assert!(
        access.is_active(NOW_MS)
            && !access.is_active(access.request.until_ms)
            && access.is_over(access.request.until_ms)
    );
    let positions: Vec<_> = access.steps.iter().map(|step| step.position.as_deref()).collect();
    assert_eq!(positions, [None, Some("superior"), Some("cto"), Some("owner")]);
    assert!(access.steps.iter().all(|step| step.hash == access.hash(&desk.concept)));
}

// Invariant (access): An edit voids approvals.
#[test]
fn an_edit_voids_approvals_and_so_does_a_change_of_the_group() {
    let mut desk = Desk::new();
    let mut access = desk.asked("readers");
    desk.act(&mut access, SUPERIOR, Act::Approve).unwrap();
    let seen = access.hash(&desk.concept);
    let longer = AccessRequest { until_ms: NOW_MS + 60 * DAY_MS, ..request("readers") };
    assert!(matches!(desk.act(&mut access, SUPERIOR, Act::Edit(longer.clone())), Err(Refused::NotYours(_))));
    desk.act(&mut access, JOINER, Act::Edit(longer)).unwrap();
    assert_eq!((access.stage, access.revision), (Stage::Submitted, 2));
    assert_ne!(access.hash(&desk.concept), seen);
    let late = Context {
        concept: &desk.concept,
        superior: Some(SUPERIOR),
        attested: &desk.attested,
        held: &desk.held,
        is_strict: false,
        by: SUPERIOR,
        is_manager: false,
        now_ms: NOW_MS,
    };
    assert_eq!(access.act(Act::Approve, Some(seen), None, late), Err(Refused::Changed));

    desk.act(&mut access, SUPERIOR, Act::Approve).unwrap();
    desk.act(&mut access, CTO, Act::Approve).unwrap();
    let wider = desk.concept.groups.insert("readers".into(), group(Role::Agent));
    assert!(matches!(desk.act(&mut access, OWNER, Act::Grant), Err(Refused::Stage(_))), "more than was approved");
    desk.concept.groups.insert("readers".into(), wider.unwrap());
    desk.act(&mut access, OWNER, Act::Grant).unwrap();
}

#[test]
fn the_concept_limits_what_can_be_asked_for() {
    let mut desk = Desk::new();
    let refusal = |desk: &Desk, request: AccessRequest| {
        let mut access = Access::new(7, TenantId::new(5), JOINER, request);
        match desk.act(&mut access, JOINER, Act::Request) {
            Err(Refused::Policy { at, .. }) => at,
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(refusal(&desk, request("nobody")), "group");
    assert_eq!(refusal(&desk, AccessRequest { purpose: "fun".into(), ..request("readers") }), "purpose");
    assert_eq!(refusal(&desk, AccessRequest { until_ms: NOW_MS, ..request("readers") }), "until_ms");
    assert_eq!(refusal(&desk, AccessRequest { until_ms: NOW_MS + 91 * DAY_MS, ..request("readers") }), "until_ms");
    desk.held = vec![("agent", Role::Agent)];
    assert_eq!(refusal(&desk, request("auditors")), "group", "separation of duties");
}

#[test]
fn nothing_begins_before_the_identity_is_confirmed() {
    let mut desk = Desk { attested: BTreeSet::new(), ..Desk::new() };
    let mut access = desk.asked("readers");
    desk.act(&mut access, SUPERIOR, Act::Approve).unwrap();
    desk.act(&mut access, CTO, Act::Approve).unwrap();
    assert!(matches!(desk.act(&mut access, OWNER, Act::Grant), Err(Refused::Policy { at: "user", .. })));
    assert_eq!(desk.asked("harmless").stage, Stage::Submitted);
    desk.attested = ["identity"].into();
    desk.act(&mut access, OWNER, Act::Grant).unwrap();
}

#[test]
fn the_system_grants_what_is_harmless_and_deputies_act_in_their_time() {
    let mut desk = Desk::new();
    let harmless = desk.asked("harmless");
    assert_eq!((harmless.stage, harmless.steps[1].by), (Stage::Granted(NOW_MS), None));
    let mut access = desk.asked("readers");
    desk.act(&mut access, SUPERIOR, Act::Approve).unwrap();
    assert!(desk.act(&mut access, DEPUTY, Act::Approve).is_err(), "the CTO is back");
    desk.now_ms = NOW_MS - 1;
    desk.act(&mut access, DEPUTY, Act::Approve).unwrap();
    assert_eq!(access.stage, Stage::Approved);
}

#[test]
fn an_emergency_is_short_and_reviewed_by_somebody_else() {
    let desk = Desk::new();
    let mut refused = Access::new(7, TenantId::new(5), JOINER, request("readers"));
    assert!(matches!(desk.act(&mut refused, JOINER, Act::Take), Err(Refused::Policy { at: "group", .. })));
    let mut access = Access::new(7, TenantId::new(5), JOINER, request("urgent"));
    desk.act(&mut access, JOINER, Act::Take).unwrap();
    assert!(access.is_active(NOW_MS) && access.is_over(NOW_MS + 4 * HOUR_MS));
    assert_eq!(access.review_due_ms(NOW_MS + DAY_MS), Some(NOW_MS), "also after the grant has ended");
    assert!(desk.act(&mut access, JOINER, Act::Keep).is_err());
    desk.act(&mut access, OWNER, Act::Keep).unwrap();
    assert_eq!(access.review_due_ms(NOW_MS + DAY_MS), None);
}

#[test]
fn access_is_reviewed_each_quarter_and_given_back_by_anybody() {
    let mut desk = Desk::new();
    let mut access = desk.asked("harmless");
    assert_eq!(access.review_due_ms(NOW_MS), Some(NOW_MS + REVIEW_MS));
    desk.now_ms += DAY_MS;
    desk.act(&mut access, OWNER, Act::Keep).unwrap();
    assert_eq!(access.review_due_ms(desk.now_ms), Some(NOW_MS + DAY_MS + REVIEW_MS));
    assert!(matches!(desk.act(&mut access, DEPUTY, Act::Revoke), Err(Refused::NotYours(_))));
    desk.act(&mut access, JOINER, Act::Revoke).unwrap();
    assert!(access.is_over(desk.now_ms) && desk.act(&mut access, OWNER, Act::Revoke).is_err());
}

#[test]
fn a_draft_concerns_nobody_until_it_is_submitted() {
    let desk = Desk::new();
    let mut access = Access::new(7, TenantId::new(5), JOINER, request("readers"));
    desk.act(&mut access, JOINER, Act::Draft).unwrap();
    for act in [Act::Approve, Act::Refuse, Act::Submit] {
        assert!(desk.act(&mut access, SUPERIOR, act).is_err());
    }
    desk.act(&mut access, JOINER, Act::Edit(request("harmless"))).unwrap();
    assert_eq!(access.stage, Stage::Draft);
    desk.act(&mut access, JOINER, Act::Submit).unwrap();
    assert!(access.is_active(NOW_MS));
}

#[test]
fn suspended_access_comes_back_by_its_owner_and_within_the_concept() {
    let mut desk = Desk::new();
    let mut access = desk.asked("harmless");
    desk.act(&mut access, SUPERIOR, Act::Suspend).unwrap();
    assert_eq!((access.is_active(NOW_MS), access.losses(NOW_MS)), (false, 1));
    for by in [JOINER, SUPERIOR] {
        assert!(matches!(desk.act(&mut access, by, Act::Resume), Err(Refused::NotYours(_))));
    }
    desk.attested.clear();
    assert!(matches!(desk.act(&mut access, OWNER, Act::Resume), Err(Refused::Policy { .. })));
    Desk::new().act(&mut access, OWNER, Act::Resume).unwrap();
    assert_eq!((access.is_active(NOW_MS), access.losses(NOW_MS)), (true, 1));
}

#[test]
fn an_emergency_is_reviewed_also_after_it_was_given_back() {
    let desk = Desk::new();
    let mut access = Access::new(7, TenantId::new(5), JOINER, request("urgent"));
    desk.act(&mut access, JOINER, Act::Take).unwrap();
    desk.act(&mut access, JOINER, Act::Revoke).unwrap();
    assert_eq!(access.review_due_ms(NOW_MS), Some(NOW_MS));
    desk.act(&mut access, OWNER, Act::Keep).unwrap();
    assert_eq!(access.review_due_ms(NOW_MS), None);
}

#[test]
fn access_is_unused_a_month_after_its_last_use_or_review() {
    let mut desk = Desk::new();
    let mut access = desk.asked("harmless");
    access.request.until_ms = NOW_MS + 90 * DAY_MS;
    desk.now_ms += 30 * DAY_MS;
    assert!(access.is_unused(None, desk.now_ms) && !access.is_unused(None, desk.now_ms - 1));
    assert!(!access.is_unused(Some(NOW_MS + 1), desk.now_ms));
    desk.act(&mut access, OWNER, Act::Keep).unwrap();
    assert!(!access.is_unused(None, desk.now_ms));
}

#[test]
fn in_strict_mode_each_approval_is_by_another_person_and_none_by_the_system() {
    let mut desk = Desk::new();
    let term = Term { holder: SUPERIOR, from_ms: 0, until_ms: None };
    desk.concept.deputies = [CTO, OWNER].map(|of| Deputy { of, term }).into();
    let mut earlier = desk.asked("readers");
    for _ in 0..2 {
        desk.act(&mut earlier, SUPERIOR, Act::Approve).unwrap();
    }
    desk.is_strict = true;
    assert!(matches!(desk.act(&mut earlier, OWNER, Act::Grant), Err(Refused::Stage(_))), "two were by one person");

    let mut access = desk.asked("harmless");
    assert_eq!(access.stage, Stage::Submitted);
    desk.act(&mut access, SUPERIOR, Act::Approve).unwrap();
    for (other, act) in [(CTO, Act::Approve), (OWNER, Act::Grant)] {
        assert!(matches!(desk.act(&mut access, SUPERIOR, act.clone()), Err(Refused::NotYours(_))));
        desk.act(&mut access, other, act).unwrap();
    }
    assert!(access.is_active(NOW_MS) && !access.is_automatic());
}
