//! The facts about a period that the report, the assessment results and the evidence have in common.

use super::overview::DataOverview;
use super::reviews::{self, MissedReview};
use crate::status::Assessor;
use crate::types::{Assessment, MeasureGap};
use api::ApiResult;
use machine::control::ControlState;
use model::register::{RegisterEntry, kind};
use model::{Tenant, TenantId};
use replica::Node;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

/// The companies and the cluster that a report is about.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Parties {
    pub provider: String,
    pub customer: String,
    pub environment: String,
}

/// The part of an entry that every customer may see.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct ThirdParty {
    pub title: String,
    pub fields: BTreeMap<String, String>,
    pub expires_ms: Option<u64>,
    pub closed_ms: Option<u64>,
    pub sample: bool,
}

/// The data of a report. It is also the content of an evidence bundle, which has the period in its subject.
#[derive(Serialize, Deserialize)]
pub(super) struct ReportData {
    #[serde(default)]
    pub parties: Parties,
    /// Bundles of earlier releases have none.
    #[serde(default)]
    pub overview: Option<DataOverview>,
    /// The state at the time of the export.
    pub assessment: Assessment,
    #[serde(skip)]
    pub period_ms: Range<u64>,
    /// Whether the cluster records changes of the measures' states. Without that, no gap is known.
    #[serde(rename = "gaps_are_recorded")]
    pub gaps_are_recorded: bool,
    pub gaps: Vec<MeasureGap>,
    /// The time of the first assessment in Unix milliseconds, or without one the end of the period.
    #[serde(default)]
    pub assessed_from_ms: u64,
    pub missed_reviews: Vec<MissedReview>,
    /// The sub-processors and the certificates that were in the registers during the period.
    pub sub_processors: Vec<ThirdParty>,
    pub certificates: Vec<ThirdParty>,
}

impl ReportData {
    pub(super) fn collect(
        node: &Node,
        assessor: &Assessor,
        tenant: Option<&Tenant>,
        period_ms: Range<u64>,
    ) -> ApiResult<Self> {
        let control = node.control();
        let mut assessment = assessor.assess(tenant)?;
        let of_kind = |kind: &str| {
            let owners = [TenantId::PLATFORM].into_iter().chain(tenant.map(|tenant| tenant.id));
            let mut entries = Vec::new();
            for entry in owners.flat_map(|owner| control.register(owner).entries_of_kind(kind)) {
                if entry.created_ms < period_ms.end && entry.closed_ms.is_none_or(|at_ms| at_ms >= period_ms.start) {
                    entries.push(Arc::clone(entry));
                }
            }
            entries
        };
        let mut sub_processors = of_kind(kind::RECIPIENT);
        let certificates = of_kind("certificate");
        sub_processors.retain(|recipient| recipient.field("role") == "sub-processor");
        assessment.sample |= sub_processors.iter().chain(&certificates).any(|entry| entry.content.is_sample);
        let to_third_parties = |entries: Vec<Arc<RegisterEntry>>, names: &[&str]| {
            Vec::from_iter(entries.iter().map(|entry| ThirdParty {
                title: entry.content.title.clone(),
                fields: names.iter().map(|name| ((*name).to_owned(), entry.field(name).to_owned())).collect(),
                expires_ms: entry.content.expires_ms,
                closed_ms: entry.closed_ms,
                sample: entry.content.is_sample,
            }))
        };
        // The history can be a minute behind the assessment.
        let mut gaps = assessor.gaps(tenant, period_ms.clone())?;
        for gap in gaps.iter_mut().filter(|gap| gap.detail != crate::status::NOT_ASSESSED) {
            if assessment.measures.iter().any(|item| item.id == gap.id && item.state != gap.state) {
                gap.until_ms.get_or_insert(period_ms.end);
            }
        }
        let provider = control.register(TenantId::PLATFORM).get("process", "record-of-processing");
        let parties = Parties {
            provider: provider.map(|entry| entry.content.title.clone()).unwrap_or_default(),
            customer: tenant
                .and_then(|tenant| control.agreement(tenant.id))
                .map_or("", |item| item.field("controller"))
                .to_owned(),
            environment: replica::platform::variant_name(&node.cluster().environment),
        };
        Ok(Self {
            assessment,
            parties,
            overview: Some(DataOverview::collect(node, &control, tenant)),
            gaps_are_recorded: node.has_probes(),
            assessed_from_ms: assessor.first_assessment_ms(tenant)?.unwrap_or(period_ms.end),
            gaps,
            missed_reviews: reviews::missed_reviews(node, tenant, &period_ms)?,
            sub_processors: to_third_parties(sub_processors, &["purpose", "categories", "country", "transfer_tool"]),
            certificates: to_third_parties(certificates, &["standard", "issuer"]),
            period_ms,
        })
    }
}

/// Returns whether an open entry of a sample company is in the registers of the platform, and of a tenant or of all.
pub(super) fn has_samples(control: &ControlState, tenant: Option<&Tenant>) -> bool {
    let is_in_scope = |owner: TenantId| match tenant {
        Some(tenant) => owner == tenant.id || owner == TenantId::PLATFORM,
        None => Some(owner) != control.probe_tenant,
    };
    let mut registers = control.registers.iter().filter(|(owner, _)| is_in_scope(**owner));
    registers.any(|(_, register)| register.entries().any(|entry| entry.is_open() && entry.content.is_sample))
}

/// Returns report data with one measure, in which every user-written text is `text`.
#[cfg(test)]
pub(super) fn sample_data(text: &str) -> ReportData {
    let check = serde_json::json!({"name": "site", "kind": "attestation", "holds": text, "state": "failed",
        "detail": text, "at_ms": 0, "next": text, "sample": true});
    let measure = serde_json::json!({"id": "tom-1.5", "section": "Sites", "title": text, "text": text,
        "carried_by": text, "class": "enforced", "lowered": text, "owner": "ciso", "freshness_ms": 1, "iso": ["A.7.2"],
        "gdpr": [], "state": "risk-accepted", "next": text, "checks": [check],
        "exception": {"reason": text, "author": text, "approver": text, "until_ms": 86_400_000}});
    let assessment = serde_json::json!({"cluster": "c", "at_ms": 0, "sample": true, "measures": [measure]});
    let gap = serde_json::json!({"id": "tom-1.5", "state": "failed", "from_ms": 60_000, "detail": text});
    let entry = ThirdParty { title: text.into(), ..ThirdParty::default() };
    let tenant = text.to_owned();
    let subject = text.to_owned();
    let detail = text.to_owned();
    ReportData {
        assessment: serde_json::from_value(assessment).unwrap(),
        period_ms: 0..180_000,
        overview: Some(DataOverview { readers: vec![[text.into(), text.into()]], ..DataOverview::default() }),
        gaps_are_recorded: true,
        assessed_from_ms: 0,
        gaps: vec![serde_json::from_value(gap).unwrap()],
        missed_reviews: vec![MissedReview { tenant, subject, from_ms: 0, until_ms: 1, is_open: true, detail }],
        sub_processors: vec![entry.clone()],
        certificates: vec![entry],
        parties: Parties { provider: text.into(), customer: text.into(), environment: text.into() },
    }
}
