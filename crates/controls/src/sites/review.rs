//! The quarterly review of a site: a person reads the visits of a period and signs their hash.

use super::Sites;
use super::ledger;
use super::roster::{self, SITE};
use crate::permission::{permit_any, permit_reading};
use crate::registers::kinds::ENTRY_REVIEW;
use crate::types::{SignSiteReview, SiteReconciliation, SiteVisit, SiteVisitor, VisitVerdict};
use api::ApiResult;
use api::problem::Problem;
use api::types::Requester;
use identity::Action;
use identity::access::REVIEW_INTERVAL_MS;
use keyring::mac::sha256;
use machine::control::ControlCommand;
use machine::control::platform::VISITS;
use machine::draft::AuditDraft;
use model::TenantId;
use model::register::{Evidence, RegisterChange, RegisterEntry};
use replica::Node;
use replica::audit_log::record::with_resource_and_values;
use replica::platform::decode_record;
use replica::problems::internal_problem;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

/// The number of visits, and of mismatches, that a response lists. The hash covers all.
const LISTED_MAX: usize = 1_000;
/// The delay after which all visits of a timestamp are stored, and all clocks have passed it.
const SETTLE_DELAY_MS: u64 = 2_000;

/// Returns the end of the last review, or else the time at which the site was registered.
pub(super) fn reviewed_until_ms(site: &RegisterEntry) -> u64 {
    site.latest_evidence(ENTRY_REVIEW).map_or(site.created_ms, |review| review.dated_ms)
}

impl Sites {
    /// Refuses, and audits, a session of a customer's tenant.
    pub(super) async fn require_platform(&self, requester: &Requester, resource: &str) -> ApiResult<()> {
        if requester.session.tenant() == TenantId::PLATFORM {
            return Ok(());
        }
        let reason = "sites are the platform's: the state of the measures says whether they are in order";
        Err(self.node.deny(requester, resource.to_owned(), reason, Problem::forbidden(reason)).await)
    }

    pub(super) fn find_site(&self, id: &str) -> ApiResult<Arc<RegisterEntry>> {
        let control = self.node.control();
        roster::find_entry(control.register(TenantId::PLATFORM), SITE, id).cloned().ok_or(Problem::not_found("site"))
    }

    /// Returns the visits of a period; by default from the last review until now.
    pub async fn reconcile(
        &self,
        requester: &Requester,
        id: &str,
        from_ms: Option<u64>,
        until_ms: Option<u64>,
    ) -> ApiResult<SiteReconciliation> {
        let resource = format!("sites/{id}/visits");
        self.require_platform(requester, &resource).await?;
        permit_reading(&self.node, requester, &resource).await?;
        let site = self.find_site(id)?;
        let from_ms = from_ms.unwrap_or_else(|| reviewed_until_ms(&site));
        if until_ms.is_some_and(|until_ms| until_ms < from_ms) {
            return Err(Problem::invalid(
                "until_ms",
                "must not be before from_ms, by default the end of the last review",
            ));
        }
        let settled_ms = self.node.world.clock.wall_ms().saturating_sub(SETTLE_DELAY_MS);
        self.node.audit_view(requester, &resource).await?;
        self.summarise(&site, from_ms..until_ms.unwrap_or(settled_ms).min(settled_ms).max(from_ms)).await
    }

    /// Signs the visits of a period, which becomes the site's evidence. Reviews leave no gap between them.
    pub async fn sign_review(
        &self,
        requester: &Requester,
        id: &str,
        request: SignSiteReview,
    ) -> ApiResult<SiteReconciliation> {
        let node = &*self.node;
        let resource = format!("sites/{id}/reviews");
        self.require_platform(requester, &resource).await?;
        permit_any(node, requester, &[Action::AuditRead, Action::UserManage], &resource).await?;
        if node.control().profile(requester.session.user()).service_account.is_some() {
            let reason = "a service account signs no review: ask an auditor or an administrator";
            return Err(node.deny(requester, resource, reason, Problem::forbidden(reason)).await);
        }
        let site = self.find_site(id)?;
        let last_ms = reviewed_until_ms(&site);
        let until_ms = request.until_ms;
        let from_ms = request.from_ms.unwrap_or(last_ms);
        if from_ms > last_ms {
            return Err(Problem::invalid("from_ms", "leaves a gap after the last review: leave it out"));
        }
        if until_ms <= last_ms || until_ms > node.world.clock.wall_ms() {
            return Err(Problem::invalid("until_ms", "must be after the last review, and not in the future"));
        }
        let reconciliation = self.summarise(&site, from_ms..until_ms).await?;
        let login = requester.session.account().login.as_str();
        let is_own = reconciliation.mismatches.iter().any(|visit| visit.person.as_deref() == Some(login));
        if is_own && !request.objects && node.control().has_change_control(TenantId::PLATFORM) {
            let reason = "one of the mismatches is your own visit: another auditor or administrator signs this review";
            return Err(node.deny(requester, resource, reason, Problem::forbidden(reason)).await);
        }
        let evidence = review_evidence(&reconciliation, &request, login)?;
        let values = serde_json::json!({"from_ms": from_ms, "until_ms": until_ms, "text": evidence.text});
        let draft = AuditDraft {
            fields: vec![format!("sha256:{}", reconciliation.hash)],
            refused: request.objects.then(|| "the reviewer objects".to_owned()),
            ..with_resource_and_values(node.caller_draft(requester, audit::Action::SiteReview), resource, &values)
        };
        let changes = vec![RegisterChange::Attest(site.content.key(), evidence)];
        node.execute_control(&ControlCommand::Register { tenant: TenantId::PLATFORM, changes, draft }, "site").await?;
        Ok(reconciliation)
    }

    async fn summarise(&self, site: &RegisterEntry, period: Range<u64>) -> ApiResult<SiteReconciliation> {
        let node = Arc::clone(&self.node);
        let id = site.content.id.clone();
        let result = self.node.world.background.spawn_blocking(move || summarise_visits(&node, id, &period)).await;
        result.map_err(|error| internal_problem("the visits could not be read", &error))?
    }
}

/// Returns the evidence of a review, if the request signs exactly these visits.
fn review_evidence(reconciliation: &SiteReconciliation, request: &SignSiteReview, by: &str) -> ApiResult<Evidence> {
    if reconciliation.hash != request.hash {
        return Err(Problem::conflict("the visits of this period have another hash: read them again"));
    }
    if reconciliation.mismatch_count > LISTED_MAX as u64 {
        return Err(Problem::invalid("until_ms", "more mismatches than can be shown: review a shorter period first"));
    }
    let reason = request.why.as_deref().unwrap_or_default().trim();
    if reason.is_empty() && (reconciliation.mismatch_count > 0 || request.objects) {
        return Err(Problem::invalid("why", "mismatches and objections need the reviewer's findings"));
    }
    let text = format!("{} visits, {} mismatches. {reason}", reconciliation.visit_count, reconciliation.mismatch_count);
    Ok(Evidence {
        topic: ENTRY_REVIEW.to_owned(),
        text: text.trim_end().to_owned(),
        sha256: Some(reconciliation.hash.clone()),
        is_passed: !request.objects,
        dated_ms: reconciliation.until_ms,
        expires_ms: reconciliation.until_ms + REVIEW_INTERVAL_MS,
        arrived_ms: 0,
        by: by.to_owned(),
    })
}

/// Reads all visits of a site. A visit that was reported late also counts in the period of its report, because the
/// review of the period in which it happened may already be signed.
fn summarise_visits(node: &Node, site: String, period: &Range<u64>) -> ApiResult<SiteReconciliation> {
    let prefix = ledger::visits_prefix(&site);
    let mut hash = sha256(serde_json::json!([site, period.start, period.end]).to_string().as_bytes());
    let mut summary = SiteReconciliation { site, from_ms: period.start, until_ms: period.end, ..Default::default() };
    let mut visitors = BTreeMap::<String, SiteVisitor>::new();
    node.for_each_record(VISITS, &prefix, |key, record| {
        let Some((_, visit)) = decode_record::<SiteVisit>(&key, &record) else { return };
        if !period.contains(&visit.at_ms) && !period.contains(&visit.recorded_ms) {
            return;
        }
        hash = sha256(&[hash.as_slice(), serde_json::json!(visit).to_string().as_bytes()].concat());
        if let Some(user) = visit.person.clone().filter(|_| visit.verdict == VisitVerdict::Granted) {
            let first = SiteVisitor { user: user.clone(), count: 0, first_ms: visit.at_ms, last_ms: 0 };
            let visitor = visitors.entry(user).or_insert(first);
            visitor.count += 1;
            visitor.first_ms = visitor.first_ms.min(visit.at_ms);
            visitor.last_ms = visitor.last_ms.max(visit.at_ms);
        }
        summary.visit_count += 1;
        summary.mismatch_count += u64::from(visit.verdict.is_mismatch());
        let listed = if visit.verdict.is_mismatch() { &mut summary.mismatches } else { &mut summary.visits };
        if listed.len() < LISTED_MAX {
            listed.push(visit);
        }
    })?;
    Ok(SiteReconciliation { visitors: visitors.into_values().collect(), hash: hex::encode(hash), ..summary })
}
