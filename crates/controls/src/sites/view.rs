//! Sites as the API shows them.

use super::absence::Absences;
use super::review::reviewed_until;
use super::roster::{self, BADGE, Roster, SITE};
use super::{Sites, ledger, watch};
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
    pub async fn list(&self, who: &Requester) -> ApiResult<SiteList> {
        self.require_platform(who, "sites").await?;
        permit_reading(&self.node, who, "sites").await?;
        self.node.audit_view(who, "sites").await?;
        let sites: Vec<_> = self.node.control().register(TenantId::PLATFORM).open_entries(SITE).cloned().collect();
        Ok(SiteList { sites: if sites.is_empty() { Vec::new() } else { self.views(&sites)? } })
    }

    pub async fn show(&self, who: &Requester, id: &str) -> ApiResult<SiteView> {
        let resource = format!("sites/{id}");
        self.require_platform(who, &resource).await?;
        permit_reading(&self.node, who, &resource).await?;
        let site = self.find(id)?;
        self.node.audit_view(who, &resource).await?;
        Ok(self.views(&[site])?.remove(0))
    }

    fn views(&self, sites: &[Arc<RegisterEntry>]) -> ApiResult<Vec<SiteView>> {
        let node = &*self.node;
        let control = self.node.control();
        let read = Absences::read(node, &control);
        let (absences, _) = read.map_err(|error| internal_problem("the audit log cannot be read", &error))?;
        let roster = Roster { control: &control, absences: &absences };
        sites.iter().map(|site| view(node, roster, site, node.world.clock.wall_ms())).collect()
    }
}

fn view(node: &Node, roster: Roster<'_>, site: &RegisterEntry, now_ms: u64) -> ApiResult<SiteView> {
    let grants = roster::active(roster.control, site, now_ms).into_iter().filter(|access| roster::is_for(site, access));
    let grants = grants.filter(|access| roster.control.unattested_since(access.user, now_ms).is_none());
    let people = grants.filter_map(|access| {
        let user = roster.control.account(access.user).filter(|account| !account.disabled)?.login.as_str().to_owned();
        let purpose = access.request.purpose.clone();
        let why = access.request.why.clone();
        Some(SiteGrant { id: access.id, user, purpose, why, until_ms: access.request.until_ms })
    });
    let latest: BTreeMap<&str, &Evidence> = site.evidence.iter().map(|one| (one.topic.as_str(), one)).collect();
    let badges = roster.register().entries_of_kind(BADGE).filter(|badge| Roster::opens(badge, site));
    let heard = node.json_records::<ledger::Latest>(VISITS, &ledger::readers(&site.content.id))?;
    Ok(SiteView {
        id: site.content.id.clone(),
        title: site.content.title.clone(),
        kind: site.field("type").to_owned(),
        regions: site.list("regions").map(str::to_owned).collect(),
        group: site.field("group").to_owned(),
        sample: site.content.is_sample,
        people: people.collect(),
        attestations: latest.into_values().map(attestation).collect(),
        readers: watch::readers(node, site, now_ms)?,
        sensors: watch::sensors(node, roster.register(), site, now_ms)?,
        revocations: badges.filter_map(|badge| roster.revocation(badge, now_ms)).collect(),
        last_event_ms: heard.iter().map(|(_, _, latest)| latest.at_ms).max(),
        review_due_ms: reviewed_until(site) + REVIEW_INTERVAL_MS,
    })
}

fn attestation(evidence: &Evidence) -> SiteAttestation {
    SiteAttestation {
        topic: evidence.topic.clone(),
        text: evidence.text.clone(),
        passed: evidence.is_passed,
        by: evidence.by.clone(),
        dated_ms: evidence.dated_ms,
        expires_ms: evidence.expires_ms,
    }
}
