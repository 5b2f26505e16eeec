//! Hashes by which rule sets are compared: the fingerprint covers the rules' logic, and the content hash also their
//! settings.

use super::bitmap::Bitmap;
use super::{RuleIndex, RuleSet, TenantRuleView};
use crate::id::{IdHasher, SemanticHash};
use crate::sigma::{Audience, RuleHeader};

impl RuleSet {
    /// Returns a hash of the ids and semantic hashes of all rules, regardless of their order. Rules of sets with the
    /// same fingerprint raise the same alerts. Quotas, tenants' views and the texts of alerts are not part of it.
    pub fn fingerprint(&self) -> SemanticHash {
        fingerprint_keys(self.headers().map(semantic_key).collect())
    }

    /// Returns a hash of everything that affects a detector's output: also titles, levels, quotas and tenants' views.
    /// If two sets differ only in this and not in their fingerprint, one can replace the other without a rollout.
    pub fn content_hash(&self) -> SemanticHash {
        let mut hash = IdHasher::new("holdfast rule set in whole 1");
        hash.add_part(self.fingerprint().as_bytes());
        for header in self.headers() {
            add_header(&mut hash, header);
        }
        let alerts = self.raises_alerts.iter().copied().chain(self.correlations.iter().map(|plan| plan.raises_alerts));
        hash.add_part(&alerts.map(u8::from).collect::<Vec<u8>>());
        let views = self.tenancy.named.iter().map(|(name, view)| (&**name, view));
        for (tenant, view) in views.chain(self.tenancy.fallback.as_ref().map(|view| ("", view))) {
            let TenantRuleView { rules, disabled, alerts_max, rules_max: _, shows_text } = view;
            hash.add_part(b"tenant").add_part(tenant.as_bytes());
            hash.add_part(&alerts_max.to_le_bytes()).add_part(&[u8::from(*shows_text)]);
            hash.add_part(&to_bytes(rules, self.rules.len()));
            disabled.iter().for_each(|rule| {
                hash.add_part(rule.as_bytes());
            });
        }
        SemanticHash::from_hasher(hash)
    }

    /// Returns the rules and correlations that are new or have another semantic hash than in `other`, with all rules
    /// that feed them. The result can run beside the other set without repeating its work.
    #[must_use]
    pub fn changed_from(&self, other: &Self) -> Self {
        let other_keys: std::collections::BTreeSet<(&str, SemanticHash)> = other.headers().map(semantic_key).collect();
        let is_new = |header: &RuleHeader| !other_keys.contains(&semantic_key(header));
        let mut rules: Vec<bool> = self.rules.iter().map(|rule| is_new(&rule.header)).collect();
        let mut correlations: Vec<bool> = self.correlations.iter().map(|plan| is_new(&plan.header)).collect();
        // Each correlation comes after those that feed it.
        for index in (0..correlations.len()).rev() {
            if !correlations[index] {
                continue;
            }
            for feed in &self.correlations[index].feeds {
                match feed.input {
                    RuleIndex::Rule(rule) => rules[rule] = true,
                    RuleIndex::Correlation(input) => correlations[input] = true,
                }
            }
        }
        self.subset(&rules, &correlations)
    }

    pub(crate) fn headers(&self) -> impl Iterator<Item = &RuleHeader> {
        let rules = self.rules.iter().map(|rule| &rule.header);
        rules.chain(self.correlations.iter().map(|plan| &plan.header))
    }
}

/// Returns the id and the semantic hash of a rule.
pub(crate) fn semantic_key(header: &RuleHeader) -> (&str, SemanticHash) {
    (&header.reference.id, header.reference.semantic_hash)
}

/// Returns a hash of these ids and semantic hashes, regardless of their order.
pub(super) fn fingerprint_keys(mut rules: Vec<(&str, SemanticHash)>) -> SemanticHash {
    rules.sort_unstable();
    let mut hash = IdHasher::new("holdfast rule set 1");
    for (id, semantic_hash) in rules {
        hash.add_part(id.as_bytes()).add_part(semantic_hash.as_bytes());
    }
    SemanticHash::from_hasher(hash)
}

/// Adds the properties of a rule, without its description and its position in the file.
fn add_header(hash: &mut IdHasher, header: &RuleHeader) {
    let RuleHeader {
        reference,
        name,
        severity,
        always_alerts,
        is_shadow,
        runbook,
        is_experimental,
        across_regions,
        audience,
        description: _,
        file: _,
        line: _,
    } = header;
    hash.add_part(b"rule").add_part(reference.id.as_bytes()).add_part(reference.semantic_hash.as_bytes());
    hash.add_part(reference.title.as_bytes()).add_part(severity.name().as_bytes());
    for text in [name, runbook] {
        hash.add_part(text.as_deref().unwrap_or_default().as_bytes());
    }
    hash.add_part(&[always_alerts, is_shadow, is_experimental, across_regions].map(|flag| u8::from(*flag)));
    match audience {
        Audience::Platform => hash.add_part(b"platform"),
        Audience::Tenants => hash.add_part(b"tenants"),
        Audience::Tenant(tenant) => hash.add_part(b"tenant").add_part(tenant.as_bytes()),
    };
    for tag in &reference.tags {
        hash.add_part(tag.as_bytes());
    }
}

/// Returns one bit for each of `count` positions, regardless of the set's length.
fn to_bytes(set: &Bitmap, count: usize) -> Vec<u8> {
    let byte = |first: usize| (0..8).fold(0, |byte, bit| byte | u8::from(set.contains(first + bit)) << bit);
    (0..count).step_by(8).map(byte).collect()
}
