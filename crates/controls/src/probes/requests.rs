//! Handlers that set the probes up, run them, and store their findings.

use super::Prober;
use super::attempt::ProbeAttempt;
use super::fixture::{not_set_up, reconcile};
use super::probe::{Probe, all_probes, find_probe};
use crate::catalogue::{self, MeasureCheck};
use crate::condition::Finding;
use crate::permission::permit_reading;
use crate::types::{CheckState, ProbeNames, ProbeResult, ProbeRun, ProbeTenant};
use api::types::Requester;
use api::{ApiResult, Problem, Router};
use identity::Action;
use machine::control::register::PROBE_TENANT;
use machine::control::{ControlCommand, ControlOutcome, ControlState};
use machine::draft::AuditDraft;
use model::TenantId;
use std::collections::BTreeSet;
use std::time::Duration;

const RESOURCE: &str = "controls/probes";
/// The time limit of a probe. One that takes longer has no result.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);
/// The time after which a request starts no further probe, so that it ends within the limit of all requests.
const RUN_TIME_MAX: Duration = Duration::from_secs(10);
const NAMES_MAX: usize = 1_000;

impl Prober {
    /// Creates the probes' tenant unless it exists, and everything in it.
    pub(super) async fn set_up(&self, requester: &Requester) -> ApiResult<ProbeTenant> {
        self.node.authorize(requester, Action::ClusterManage, TenantId::PLATFORM, RESOURCE).await?;
        let draft = AuditDraft {
            resource: Some(RESOURCE.into()),
            ..self.node.caller_draft(requester, audit::Action::ControlSetup)
        };
        let mut created = false;
        if self.node.has_probes() {
            self.node.write_audit(TenantId::PLATFORM, draft).await?;
        } else {
            let command = ControlCommand::CreateProbeTenant { draft };
            created = matches!(self.node.submit_control(&command).await?, ControlOutcome::Tenant(_));
            if !created && !self.node.has_probes() {
                return Err(Problem::conflict(format!("the probes need the name {PROBE_TENANT}, which a tenant has")));
            }
        }
        drop(self.prepare().await?);
        Ok(ProbeTenant { tenant: PROBE_TENANT.into(), created })
    }

    /// Runs probes in this region, as many as the time limit of a request allows.
    pub(super) async fn run_probes(&self, requester: &Requester, request: &ProbeNames) -> ApiResult<ProbeRun> {
        if requester.session.tenant() != TenantId::PLATFORM {
            let problem = Problem::forbidden("only administrators, auditors and the SOC of the platform run probes");
            return Err(self.node.deny(requester, RESOURCE.into(), "not of the platform", problem).await);
        }
        permit_reading(&self.node, requester, RESOURCE).await?;
        let probes = select_probes(&request.names)?;
        let started = self.node.world.clock.monotonic();
        if !self.node.has_probes() {
            return Err(not_set_up());
        }
        let draft = AuditDraft {
            resource: Some(RESOURCE.into()),
            ..self.node.caller_draft(requester, audit::Action::ControlProbe)
        };
        let fields = probes.iter().map(|probe| probe.name.clone()).collect();
        self.node.write_audit(TenantId::PLATFORM, AuditDraft { fields, ..draft }).await?;
        let router = self.prepare().await?;
        let mut run = ProbeRun { region: self.node.region.name.clone(), results: Vec::new(), remaining: Vec::new() };
        for probe in probes {
            if !run.results.is_empty() && self.node.world.clock.monotonic() > started + RUN_TIME_MAX {
                run.remaining.push(probe.name.clone());
                continue;
            }
            let Finding { state, detail } = self.run_and_record(router.clone(), probe).await?;
            run.results.push(ProbeResult { name: probe.name.clone(), tries: probe.tries.clone(), state, detail });
        }
        Ok(run)
    }

    /// Tries a probe on the tenant as it is, without repairing it first, and stores nothing.
    pub async fn attempt(&self, probe: &Probe) -> ApiResult<Finding> {
        Ok(self.attempt_with_router(self.router()?, probe).await)
    }

    /// Brings the tenant into the state that probes expect, and returns the router for them.
    pub(super) async fn prepare(&self) -> ApiResult<Router> {
        let router = self.router()?;
        // Reconcile first, even in a region that lacks the tenant: this extends the agreement to all regions, which
        // moving the tenant requires.
        reconcile(&self.node).await?;
        let control = self.node.control();
        if !control.tenant(PROBE_TENANT).is_some_and(|tenant| tenant.allows_region(self.node.region.id)) {
            return Err(Problem::conflict(
                unprobed_region_message(&control).unwrap_or_else(|| "this region does not serve".into()),
            ));
        }
        ProbeAttempt::new(&self.recordings, router.clone()).write_records().await;
        Ok(router)
    }

    /// Tries a probe, and stores its result. If the attempt has no result, the last stored result stays until it is too
    /// old.
    pub(super) async fn run_and_record(&self, router: Router, probe: &Probe) -> ApiResult<Finding> {
        let finding = self.attempt_with_router(router, probe).await;
        let result = match finding.state {
            CheckState::Passed => Ok(finding.detail.clone()),
            CheckState::Failed => Err(finding.detail.clone()),
            CheckState::Missing => return Ok(finding),
        };
        self.node.store_observation(&observation_name(probe), &self.node.region.name, result).await?;
        Ok(finding)
    }

    async fn attempt_with_router(&self, router: Router, probe: &Probe) -> Finding {
        let _guard = self.run_lock.lock().await;
        let finding = tokio::time::timeout(PROBE_TIMEOUT, ProbeAttempt::new(&self.recordings, router).run(probe)).await;
        finding.unwrap_or_else(|_| Finding::missing(format!("it took more than {} s", PROBE_TIMEOUT.as_secs())))
    }
}

/// Returns the reason and the remedy, if a region that serves cannot run probes because it lacks their tenant.
pub(crate) fn unprobed_region_message(control: &ControlState) -> Option<String> {
    let tenant = control.tenants.get(&control.probe_tenant?)?;
    let topology = &control.topology;
    let serving = || topology.cluster.regions.iter().filter(|region| topology.is_serving(region.id));
    let missing = serving().find(|region| !tenant.allows_region(region.id))?;
    let region_names: Vec<&str> = serving().map(|region| region.name.as_str()).collect();
    Some(format!(
        "region {} lacks the tenant of the probes: run `holdfast tenants move {PROBE_TENANT} --regions {}`",
        missing.name,
        region_names.join(",")
    ))
}

/// Returns the name under which a probe's results are stored.
pub(super) fn observation_name(probe: &Probe) -> String {
    format!("probe.{}", probe.name)
}

/// Returns the probes with these names, and those of the measures with these ids; all if there is no name.
fn select_probes(names: &[String]) -> ApiResult<Vec<&'static Probe>> {
    if names.len() > NAMES_MAX {
        return Err(Problem::invalid("names", format!("at most {NAMES_MAX}")));
    }
    let mut selected: BTreeSet<&str> = BTreeSet::new();
    for (index, name) in names.iter().enumerate() {
        let invalid = |reason: String| Problem::invalid(format!("names[{index}]"), reason);
        if let Some(probe) = find_probe(name) {
            selected.insert(&probe.name);
            continue;
        }
        let truncated: String = name.chars().take(model::limit::NAME_BYTES_MAX).collect();
        let unknown = || invalid(format!("there is no probe or measure {truncated:?}: see `holdfast controls status`"));
        let measure = catalogue::find_measure(name).ok_or_else(unknown)?;
        let mut has_probe = false;
        for check in &measure.checks {
            if let MeasureCheck::Probe { probe } = check {
                selected.insert(probe);
                has_probe = true;
            }
        }
        if !has_probe {
            return Err(invalid(format!("{0} has no probe: see `holdfast controls explain {0}`", measure.id)));
        }
    }
    Ok(all_probes().iter().filter(|probe| names.is_empty() || selected.contains(probe.name.as_str())).collect())
}
