//! Documents for outsiders: the printable report, spreadsheets, OSCAL, and evidence that is verified offline.
//!
//! `report_data` collects the facts, and each format writes them. A document about one tenant must never name another,
//! and none may show an attestation as enforcement. [`countersign`] and [`witness`] are the two sides of
//! countersigning.

pub mod countersign;
mod evidence;
mod html;
mod labels;
mod oscal;
mod overview;
mod report;
mod report_data;
mod reviews;
pub mod routes;
mod sheet;
mod soa;
pub mod witness;

pub use report::render_bundle;

use crate::permission;
use crate::processing::Processing;
use crate::status::Assessor;
use crate::types::{ControlsExport, ProcessingRecord};
use api::ApiResult;
use api::problem::Problem;
use api::types::Requester;
use model::duration::DAY_MS;
use model::{Tenant, TenantId};
use replica::Node;
use replica::problems::internal_problem;
use replica::wait::run_blocking;
use report_data::ReportData;
use std::ops::Range;
use std::sync::Arc;
use tokio::sync::Semaphore;

/// The length of a period whose start is not given: a quarter.
const DEFAULT_PERIOD_MS: u64 = 91 * DAY_MS;
/// The number of documents that are written at once. Further requests wait, within their time limit.
const EXPORTS_MAX: usize = 2;

pub struct Reports {
    node: Arc<Node>,
    assessor: Arc<Assessor>,
    processing: Arc<Processing>,
    export_permits: Arc<Semaphore>,
}

impl Reports {
    pub fn new(node: Arc<Node>, assessor: Arc<Assessor>, processing: Arc<Processing>) -> Self {
        Self { node, assessor, processing, export_permits: Arc::new(Semaphore::new(EXPORTS_MAX)) }
    }

    /// Returns a document about a tenant or the cluster, for the period between two times in Unix milliseconds.
    async fn export(
        self: &Arc<Self>,
        requester: &Requester,
        format: ControlsExport,
        tenant_name: Option<&str>,
        (from_ms, until_ms): (Option<u64>, Option<u64>),
    ) -> ApiResult<Vec<u8>> {
        let resource = format!("controls/exports/{}", replica::platform::variant_name(&format));
        let tenant = permission::authorize_scope(&self.node, requester, tenant_name, &resource).await?;
        let period_ms = resolve_period(from_ms, until_ms, self.node.world.clock.wall_ms())?;
        let permit = Arc::clone(&self.export_permits).acquire_owned().await;
        let permit = permit.map_err(|error| internal_problem("export semaphore closed", &error))?;
        let reports = Arc::clone(self);
        let scope = tenant.clone();
        let reader = requester.session.tenant();
        let render = move || {
            let text = reports.render(format, reader, scope.as_deref(), period_ms);
            drop(permit);
            text
        };
        let _paused =
            if matches!(format, ControlsExport::Article30) { Some(self.node.lock_ledger().await?) } else { None };
        let text = run_blocking(render).await??;
        match format {
            ControlsExport::Evidence => evidence::seal_bundle(&self.node, requester, tenant.as_deref(), text).await,
            _ => Ok(text.into_bytes()),
        }
    }

    /// Writes a document. Of a bundle of evidence it writes the content only.
    fn render(
        &self,
        format: ControlsExport,
        reader: TenantId,
        tenant: Option<&Tenant>,
        period_ms: Range<u64>,
    ) -> ApiResult<String> {
        let collect_data = || ReportData::collect(&self.node, &self.assessor, tenant, period_ms.clone());
        let assessment = || self.assessor.assess(tenant);
        Ok(match format {
            ControlsExport::Report => report::render_report(&collect_data()?, report::PREVIEW_PROOF),
            ControlsExport::Soa => soa::render_statement(&assessment()?),
            ControlsExport::Article30 => {
                let is_sample = report_data::has_samples(&self.node.control(), tenant);
                let record = self.processing.processing_record(tenant, period_ms.clone())?;
                sheet::render_csv(&ProcessingRecord::COLUMNS, record.rows(), is_sample)
            }
            ControlsExport::OscalCatalog => oscal::catalog(&assessment()?),
            ControlsExport::OscalComponentDefinition => oscal::component_definition(&assessment()?),
            ControlsExport::OscalAssessmentResults => oscal::assessment_results(&collect_data()?),
            ControlsExport::Evidence => evidence::bundle_content(&self.node, reader, tenant, &collect_data()?)?,
            ControlsExport::Key => format!("{}\n", witness::cosigner_key(&self.node)?),
        })
    }
}

/// Returns the part of a period that has passed, including the current millisecond.
fn resolve_period(from_ms: Option<u64>, until_ms: Option<u64>, now_ms: u64) -> ApiResult<Range<u64>> {
    let until_ms = until_ms.unwrap_or(u64::MAX).min(now_ms + 1);
    match from_ms.unwrap_or(until_ms.saturating_sub(DEFAULT_PERIOD_MS)) {
        from_ms if from_ms > now_ms => Err(Problem::conflict("the period has not begun yet: give an earlier start")),
        from_ms if from_ms >= until_ms => Err(Problem::invalid("until_ms", "must be after the start of the period")),
        from_ms => Ok(from_ms..until_ms),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn report_period_never_extends_into_future() {
        let now_ms = 2 * DEFAULT_PERIOD_MS;
        assert_eq!(resolve_period(None, None, now_ms).ok(), Some(DEFAULT_PERIOD_MS + 1..now_ms + 1));
        assert_eq!(resolve_period(Some(5), Some(3 * DEFAULT_PERIOD_MS), now_ms).ok(), Some(5..now_ms + 1));
        assert_eq!(resolve_period(None, Some(7), now_ms).ok(), Some(0..7));
        assert!(
            resolve_period(Some(7), Some(7), now_ms).is_err()
                && resolve_period(Some(now_ms + 1), None, now_ms).is_err()
        );
    }
}
