//! The condition that the right to sign releases off is a grant of the access workflow.

use crate::condition::{Condition, Facts, Finding, Test};
use model::TenantId;
use model::register::safeguard;

pub(crate) const ALL: &[Condition] = &[Condition {
    name: "signers",
    holds: "Only people with a grant of one group, for a named purpose, sign releases off.",
    next: "Add a group with purposes to the platform's access policy, grant it, and run `holdfast registers put \
           safeguard releases group=GROUP`.",
    test: Test::Cluster(signers),
}];

fn signers(facts: &Facts<'_>) -> Finding {
    let Some(name) = facts.control.safeguard(TenantId::PLATFORM, safeguard::RELEASES).map(|one| one.field("group"))
    else {
        return Finding::failed("the safeguard `releases` is off, so nodes start any program");
    };
    let policy = facts.control.access.concept(TenantId::PLATFORM);
    let Some(group) = policy.groups.get(name) else { return Finding::failed("the group of signers does not exist") };
    match facts.control.members(TenantId::PLATFORM, name, facts.now_ms).len() {
        _ if group.purposes.is_empty() => Finding::failed("the group of signers is granted for any purpose"),
        _ if !policy.needs.contains("identity") => Finding::failed("the access policy does not need `identity`"),
        0 => Finding::missing("nobody has a grant of the group of signers"),
        count => Finding::passed(format!("{count} people may sign, each for at most {} days", group.days_max)),
    }
}
