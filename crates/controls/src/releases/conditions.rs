//! The conditions on the right to sign releases off, and on their known errors.

use crate::condition::{AssessmentContext, Condition, ConditionTest, Finding, established_nodes};
use model::TenantId;
use model::register::{kind, safeguard};

pub(crate) const CONDITIONS: &[Condition] = &[
    Condition {
        name: "known-errors",
        claim: "No open known error blocks the latest release, or one that a node runs.",
        remedy: "Sign a mended release off, or close the known error.",
        test: ConditionTest::Cluster(check_known_errors),
    },
    Condition {
        name: "signers",
        claim: "Only people with a grant of one group, for a named purpose, sign releases off.",
        remedy: "Add a group with purposes to the platform's access policy, grant it, and run `holdfast registers put \
           safeguard releases group=GROUP`.",
        test: ConditionTest::Cluster(check_signers),
    },
];

const ANY_PURPOSE: &str = "the group of signers is granted for any purpose";
const NO_IDENTITY: &str = "the access policy does not ask signers for a proof of identity";
const NO_SIGNER: &str = "nobody has a grant of the group of signers";

/// Returns the next step for a finding that remains after the group and the safeguard have been set up.
pub(crate) fn specific_remedy(finding: &str) -> Option<&'static str> {
    match finding {
        ANY_PURPOSE => Some("Give the group `purposes` in the platform's policy: `holdfast access policy apply FILE`."),
        NO_IDENTITY => Some("Add `identity` to `needs` in the platform's policy: `holdfast access policy apply FILE`."),
        NO_SIGNER => Some("A signer requests the group of signers, and its owner grants it: see `holdfast access`."),
        _ => None,
    }
}

fn check_signers(ctx: &AssessmentContext<'_>) -> Finding {
    let Some(name) = ctx.control.safeguard(TenantId::PLATFORM, safeguard::RELEASES).map(|entry| entry.field("group"))
    else {
        return Finding::failed("the safeguard `releases` is off, so nodes start any program");
    };
    let policy = ctx.control.access.policy(TenantId::PLATFORM);
    let Some(group) = policy.groups.get(name) else { return Finding::failed("the group of signers does not exist") };
    match ctx.control.group_members(TenantId::PLATFORM, name, ctx.now_ms).len() {
        _ if group.purposes.is_empty() => Finding::failed(ANY_PURPOSE),
        _ if !policy.required_attestations.contains("identity") => Finding::failed(NO_IDENTITY),
        0 => Finding::missing(NO_SIGNER),
        count => Finding::passed(format!("{count} people may sign, each for at most {} days", group.days_max)),
    }
}

fn check_known_errors(ctx: &AssessmentContext<'_>) -> Finding {
    let register = ctx.control.register(TenantId::PLATFORM);
    let latest =
        register.open_entries(kind::RELEASE).max_by_key(|item| item.changed_ms).map_or("", |item| &item.content.id);
    // The finding of a node names the release that it runs.
    let is_running = |release: &str| {
        let findings = established_nodes(&ctx.control.topology).into_iter();
        let mut findings = findings.filter_map(|node| ctx.node.observation("release", &node.name));
        findings.any(|item| item.detail.starts_with(&format!("runs the release {release} ")))
    };
    let mut blocking = register.open_entries("known-error").filter(|item| item.field("blocks") == "yes");
    match blocking.any(|item| ["", latest].contains(&item.field("release")) || is_running(item.field("release"))) {
        true => Finding::failed("a blocking error of the latest or of a running release is open"),
        false => Finding::passed("no blocking error of the latest or of a running release is open"),
    }
}
