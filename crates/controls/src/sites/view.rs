//! Sites as the API shows them.

use super::absence::Absences;
use super::review::reviewed_until_ms;
use super::roster::{self, BADGE, Roster, SITE};
use super::{Sites, devices, ledger};
use crate::permission::permit_reading;
use crate::types::{SiteAttestation, SiteGrant, SiteList, SiteView};
use api::ApiResult;
use api::types::Requester;
use identity::access::REVIEW_INTERVAL_MS;
use machine::control::platform::VISITS;
use model::TenantId;
use model::register::{Evidence, RegisterEntry};
use replica::Node;
use replica::problems::internal_problem;
use std::collections::BTreeMap;
use std::sync::Arc;

impl Sites {
    pub async fn list(&self, requester: &Requester) -> ApiResult<SiteList> {
        self.require_platform(requester, "sites").await?;
        permit_reading(&self.node, requester, "sites").await?;
        self.node.audit_view(requester, "sites").await?;
        let sites: Vec<_> = self.node.control().register(TenantId::PLATFORM).open_entries(SITE).cloned().collect();
        Ok(SiteList { sites: if sites.is_empty() { Vec::new() } else { self.site_views(&sites)? } })
    }

    pub async fn show(&self, requester: &Requester, id: &str) -> ApiResult<SiteView> {
        let resource = format!("sites/{id}");
        self.require_platform(requester, &resource).await?;
        permit_reading(&self.node, requester, &resource).await?;
        let site = self.find_site(id)?;
        self.node.audit_view(requester, &resource).await?;
        Ok(self.site_views(&[site])?.remove(0))
    }

    fn site_views(&self, sites: &[Arc<RegisterEntry>]) -> ApiResult<Vec<SiteView>> {
        let node = &*self.node;
        let control = self.node.control();
        let loaded = Absences::load(node, &control);
        let (absences, _) = loaded.map_err(|error| internal_problem("the audit log cannot be read", &error))?;
        let roster = Roster { control: &control, absences: &absences };
        sites.iter().map(|site| site_view(node, roster, site, node.world.clock.wall_ms())).collect()
    }
}

fn site_view(node: &Node, roster: Roster<'_>, site: &RegisterEntry, now_ms: u64) -> ApiResult<SiteView> {
    let grants = roster::active_grants(roster.control, site, now_ms)
        .into_iter()
        .filter(|grant| roster::purpose_opens_site(site, grant));
    let grants = grants.filter(|grant| roster.control.unattested_since(grant.user, now_ms).is_none());
    let people = grants.filter_map(|grant| {
        let user = roster.control.account(grant.user).filter(|account| !account.disabled)?.login.as_str().to_owned();
        let purpose = grant.request.purpose.clone();
        let reason = grant.request.why.clone();
        Some(SiteGrant { id: grant.id, user, purpose, why: reason, until_ms: grant.request.until_ms })
    });
    let latest: BTreeMap<&str, &Evidence> =
        site.evidence.iter().map(|evidence| (evidence.topic.as_str(), evidence)).collect();
    let badges = roster.register().entries_of_kind(BADGE).filter(|badge| Roster::badge_opens_site(badge, site));
    let reader_events = node.json_records::<ledger::LatestEvent>(VISITS, &ledger::readers_prefix(&site.content.id))?;
    Ok(SiteView {
        id: site.content.id.clone(),
        title: site.content.title.clone(),
        kind: site.field("type").to_owned(),
        regions: site.list("regions").map(str::to_owned).collect(),
        group: site.field("group").to_owned(),
        sample: site.content.is_sample,
        people: people.collect(),
        attestations: latest.into_values().map(to_attestation).collect(),
        readers: devices::reader_states(node, site, now_ms)?,
        sensors: devices::sensor_states(node, roster.register(), site, now_ms)?,
        revocations: badges.filter_map(|badge| roster.revocation(badge, now_ms)).collect(),
        last_event_ms: reader_events.iter().map(|(_, _, latest)| latest.at_ms).max(),
        review_due_ms: reviewed_until_ms(site) + REVIEW_INTERVAL_MS,
    })
}

fn to_attestation(evidence: &Evidence) -> SiteAttestation {
    SiteAttestation {
        topic: evidence.topic.clone(),
        text: evidence.text.clone(),
        passed: evidence.is_passed,
        by: evidence.by.clone(),
        dated_ms: evidence.dated_ms,
        expires_ms: evidence.expires_ms,
    }
}
