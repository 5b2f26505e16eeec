//! Documents for outsiders: the printable report, spreadsheets, OSCAL, and evidence that is verified offline.
//!
//! `report_data` collects the facts, and each format writes them. A document about one tenant must never name another,
//! and none may show an attestation as enforcement. [`countersign`] and [`witness`] are the two sides of
//! countersigning.

pub(crate) mod conditions;
pub mod countersign;
mod dossier;
mod evidence;
mod html;
mod oscal;
mod overview;
mod report;
mod reviews;
pub mod routes;
mod sheet;
mod soa;
pub mod witness;
mod words;

pub use report::of_bundle;

use crate::permission;
use crate::processing::Processing;
use crate::status::Assessor;
use crate::types::{ControlsExport, ProcessingRecord};
use api::ApiResult;
use api::problem::Problem;
use api::types::Requester;
use dossier::Dossier;
use model::duration::DAY_MS;
use model::{Tenant, TenantId};
use replica::Node;
use replica::problems::internal_problem;
use replica::wait::run_blocking;
use std::ops::Range;
use std::sync::Arc;
use tokio::sync::Semaphore;

/// The length of a period whose start is not given: a quarter.
const PERIOD_MS: u64 = 91 * DAY_MS;
/// The number of documents that are written at once. Further requests wait, within their time limit.
const EXPORTS_MAX: usize = 2;

pub struct Reports {
    node: Arc<Node>,
    assessor: Arc<Assessor>,
    processing: Arc<Processing>,
    exports: Arc<Semaphore>,
}

impl Reports {
    pub fn new(node: Arc<Node>, assessor: Arc<Assessor>, processing: Arc<Processing>) -> Self {
        Self { node, assessor, processing, exports: Arc::new(Semaphore::new(EXPORTS_MAX)) }
    }

    /// Returns a document about a tenant or the cluster, for the period between two times in Unix milliseconds.
    async fn export(
        self: &Arc<Self>,
        who: &Requester,
        format: ControlsExport,
        named: Option<&str>,
        (from_ms, until_ms): (Option<u64>, Option<u64>),
    ) -> ApiResult<Vec<u8>> {
        let resource = format!("controls/exports/{}", replica::platform::variant_name(&format));
        let tenant = permission::scope(&self.node, who, named, &resource).await?;
        let period_ms = period(from_ms, until_ms, self.node.world.clock.wall_ms())?;
        let permit = Arc::clone(&self.exports).acquire_owned().await;
        let permit = permit.map_err(|error| internal_problem("export semaphore closed", &error))?;
        let reports = Arc::clone(self);
        let about = tenant.clone();
        let reader = who.session.tenant();
        let write = move || {
            let text = reports.write(format, reader, about.as_deref(), period_ms);
            drop(permit);
            text
        };
        let _paused =
            if matches!(format, ControlsExport::Article30) { Some(self.node.lock_ledger().await?) } else { None };
        let text = run_blocking(write).await??;
        match format {
            ControlsExport::Evidence => evidence::seal(&self.node, who, tenant.as_deref(), text).await,
            _ => Ok(text.into_bytes()),
        }
    }

    /// Writes a document. Of a bundle of evidence it writes the content only.
    fn write(
        &self,
        format: ControlsExport,
        reader: TenantId,
        tenant: Option<&Tenant>,
        period_ms: Range<u64>,
    ) -> ApiResult<String> {
        let dossier = || Dossier::gather(&self.node, &self.assessor, tenant, period_ms.clone());
        let assessment = || self.assessor.assess(tenant);
        Ok(match format {
            ControlsExport::Report => report::write(&dossier()?, report::PREVIEW),
            ControlsExport::Soa => soa::write(&assessment()?),
            ControlsExport::Article30 => {
                let is_sample = dossier::has_samples(&self.node.control(), tenant);
                let record = self.processing.record(tenant, period_ms.clone())?;
                sheet::write(&ProcessingRecord::COLUMNS, record.rows(), is_sample)
            }
            ControlsExport::OscalCatalog => oscal::catalog(&assessment()?),
            ControlsExport::OscalComponentDefinition => oscal::component_definition(&assessment()?),
            ControlsExport::OscalAssessmentResults => oscal::assessment_results(&dossier()?),
            ControlsExport::Evidence => evidence::content(&self.node, reader, tenant, &dossier()?)?,
            ControlsExport::Key => format!("{}\n", witness::own_key(&self.node)?),
        })
    }
}

/// Returns the part of a period that has passed, including the current millisecond.
fn period(from_ms: Option<u64>, until_ms: Option<u64>, now_ms: u64) -> ApiResult<Range<u64>> {
    let until_ms = until_ms.unwrap_or(u64::MAX).min(now_ms + 1);
    match from_ms.unwrap_or(until_ms.saturating_sub(PERIOD_MS)) {
        from_ms if from_ms > now_ms => Err(Problem::conflict("the period has not begun yet: give an earlier start")),
        from_ms if from_ms >= until_ms => Err(Problem::invalid("until_ms", "must be after the start of the period")),
        from_ms => Ok(from_ms..until_ms),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_period_is_a_quarter_by_default_and_never_reaches_into_the_future() {
        let now_ms = 2 * PERIOD_MS;
        assert_eq!(period(None, None, now_ms).ok(), Some(PERIOD_MS + 1..now_ms + 1));
        assert_eq!(period(Some(5), Some(3 * PERIOD_MS), now_ms).ok(), Some(5..now_ms + 1));
        assert_eq!(period(None, Some(7), now_ms).ok(), Some(0..7));
        assert!(period(Some(7), Some(7), now_ms).is_err() && period(Some(now_ms + 1), None, now_ms).is_err());
    }
}
