//! Runs a scenario once: prepares a cluster, measures the baseline, injects the fault, checks its effect, heals it,
//! waits for the recovery, and evaluates the history.

use crate::bank::{Bank, BankMode};
use crate::check::{self, Finding, audit::ExpectedEntry};
use crate::client::Endpoint;
use crate::cluster::{LocalCluster, READY_TIMEOUT};
use crate::fault::{Fault, FaultContext, FaultEffect, InjectedFault};
use crate::history::{Operation, OperationCounts, OperationKind};
use crate::measure::{self, Baseline, DataLoss, MeasurementWindow, Recovery, SECOND_US};
use crate::phase::ClientGroup;
use crate::scenario::{Phases, Scenario};
use crate::setup::{AGENT, ClusterApi, MANAGER};
use crate::verdict::{self, RecoveryObjective, RecoveryVerdict};
use crate::workload::{KeyPrefixes, Load, LoadSettings, create_records, key_prefixes, table_fields};
use crate::{auth::Session, probe};
use anyhow::{Context as _, Result};
use bia::{Bia, RecoveryTarget};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

/// The time until replicas must be equal after everything was healed.
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(60);
/// The interval at which a recovery without a verdict is evaluated again.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The number of a drill's only load.
const RUN: u64 = 1;
const TENANT: &str = "drill";
const TABLE: &str = "orders";

/// An event in the timeline.
#[derive(Clone, Debug, Serialize)]
pub struct Milestone {
    /// The time in milliseconds since the load began.
    pub at_ms: u64,
    /// The description.
    #[serde(rename = "what")]
    pub description: String,
}

/// The result of one run.
#[derive(Clone, Debug, Serialize)]
pub struct RunResult {
    /// The tested target.
    #[serde(rename = "promise")]
    pub objective: RecoveryObjective,
    pub timeline: Vec<Milestone>,
    /// The evidence that the fault had an effect.
    #[serde(rename = "bite")]
    pub fault_effect: FaultEffect,
    /// The service level of the affected region before the fault.
    pub baseline: Baseline,
    /// The recovery of the affected region from the fault.
    pub recovery: Recovery,
    /// The recovery of the affected region from the healing, because returning nodes may disturb the service too.
    pub healing: Recovery,
    /// The service of the other regions after the fault.
    pub elsewhere: Recovery,
    /// Acknowledged writes that the other regions did not have during the fault. Only for faults that kill a region.
    pub loss_during: Option<DataLoss>,
    /// Acknowledged writes that are lost in the end.
    pub loss: DataLoss,
    /// The time from the end of the load until all replicas were equal.
    pub catch_up_ms: u64,
    /// The numbers of all operations.
    #[serde(rename = "tally")]
    pub counts: OperationCounts,
    /// The errors and how often they occurred.
    pub errors: BTreeMap<String, u64>,
    /// The results of the checkers.
    pub findings: Vec<Finding>,
    /// The hash of each partition, equal in all regions.
    pub digests: BTreeMap<u64, String>,
    /// The verdict on the recovery time.
    pub rto: RecoveryVerdict,
    /// The verdict on the loss.
    pub rpo: RecoveryVerdict,
    /// The verdict on the whole run.
    pub verdict: RecoveryVerdict,
}

/// A running cluster with a tenant, ready for a load.
pub struct DrillSetup {
    /// The client of the cluster's API.
    pub api: Arc<ClusterApi>,
    /// The settings of the load.
    pub settings: LoadSettings,
    manager: Session,
    agent: Session,
    group: String,
    start_ms: u64,
}

impl DrillSetup {
    /// Starts the nodes for the first time, and creates the tenant.
    pub async fn new(cluster: &mut LocalCluster, rate: u32) -> Result<Self> {
        let outcome = Self::provision(cluster, rate).await;
        outcome.map_err(|error| {
            cluster.keep_files();
            error.context(format!("the logs are in {}", cluster.directory().join("logs").display()))
        })
    }

    async fn provision(cluster: &mut LocalCluster, rate: u32) -> Result<Self> {
        let start_ms = now_ms();
        cluster.start_first_time().await?;
        let api = Arc::new(ClusterApi::connect(cluster).await?);
        let (tenant, _) = api.create_tenant(TENANT, 1).await?;
        let manager = api.enrol(&api.admin, MANAGER, TENANT).await?;
        api.create_table(&manager.session, TENANT, TABLE, &table_fields()).await?;
        let agent = api.enrol(&manager.session, AGENT, TENANT).await?.session;
        api.wait_for_table(&agent, TENANT, TABLE).await?;
        let settings = LoadSettings {
            table_path: format!("/v1/tenants/{TENANT}/tables/{TABLE}"),
            token: agent.token.clone(),
            rate,
            regions: api.regions.clone(),
        };
        create_records(&api, &settings, RUN).await?;
        let group = cluster.description().group(tenant).get().to_string();
        Ok(Self { api, settings, manager: manager.session, agent, group, start_ms })
    }

    /// Opens a bank in the tenant.
    pub async fn open_bank(&self, mode: BankMode) -> Result<Bank> {
        Bank::open(&self.api, TENANT, &self.manager, &self.agent, mode).await
    }
}

fn now_ms() -> u64 {
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

/// The timeline of a run in progress.
struct Timeline {
    origin: Instant,
    milestones: Vec<Milestone>,
}

impl Timeline {
    fn offset_us(&self, instant: Instant) -> u64 {
        u64::try_from(instant.saturating_duration_since(self.origin).as_micros()).unwrap_or(u64::MAX)
    }
    fn record(&mut self, instant: Instant, description: String) {
        let at_ms = self.offset_us(instant) / 1_000;
        println!("  {:>8.3} s  {description}", at_ms as f64 / 1_000.0);
        self.milestones.push(Milestone { at_ms, description });
    }

    /// Waits until the planned end of a phase, and then until its recovery has a verdict. Returns the final window.
    async fn wait_for_phase_end(
        &mut self,
        load: &Load,
        clients: ClientGroup,
        planned: MeasurementWindow,
        target: RecoveryTarget,
    ) -> MeasurementWindow {
        tokio::time::sleep_until((self.origin + Duration::from_micros(planned.invoked_us.end)).into()).await;
        loop {
            let now = Instant::now();
            if let Some(window) =
                load.with_history(|history| clients.final_window(history, &planned, target, self.offset_us(now)))
            {
                let overtime_s = (window.invoked_us.end - planned.invoked_us.end) / SECOND_US;
                if overtime_s > 0 {
                    self.record(now, format!("the phase was extended by {overtime_s} s to reach a verdict"));
                }
                return window;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// The data recorded between the start and the end of a load.
struct RunData {
    timeline: Timeline,
    history: Vec<Operation>,
    clients: ClientGroup,
    fault_window: MeasurementWindow,
    healing_window: MeasurementWindow,
    fault_effect: FaultEffect,
    /// The keys of a killed region that another region had right after the kill.
    surviving_keys: Option<Vec<String>>,
    catch_up: Duration,
    replicas: BTreeMap<String, check::convergence::ReplicaDigests>,
}

/// Runs a scenario once, in a new cluster.
pub async fn run(
    binary: &Path,
    directory: &Path,
    scenario: &Scenario,
    is_short: bool,
    keep_files: bool,
    bia: &Bia,
) -> Result<RunResult> {
    let phases = if is_short { scenario.short } else { scenario.phases };
    let objective = verdict::find_objective(bia, &scenario.asset, scenario.disruption)?;
    let started = Instant::now();
    let name = directory.file_name().and_then(|name| name.to_str()).unwrap_or("drill");
    let mut cluster = if directory.join("cluster.toml").exists() {
        LocalCluster::open(binary, directory, false)?
    } else {
        LocalCluster::create(binary, directory, name)?
    };
    let setup = DrillSetup::new(&mut cluster, phases.rate).await?;
    println!(
        "  cluster and tenant ready after {:.1} s; {} operations a second",
        started.elapsed().as_secs_f64(),
        phases.rate
    );
    let outcome = run_phases(&mut cluster, &setup, &scenario.fault, phases, objective.target).await;
    let run = match outcome {
        Ok(data) => {
            // The history helps to analyse faults. If all targets were met, it is removed with the folder.
            write_history(cluster.directory(), &data.history)?;
            evaluate_run(&setup, objective, data).await
        }
        Err(error) => Err(error),
    };
    if keep_files || !run.as_ref().is_ok_and(|run| run.verdict == RecoveryVerdict::Met) {
        cluster.keep_files();
        println!("  the nodes' files and logs are kept in {}", cluster.directory().display());
    }
    run
}

fn write_history(directory: &Path, history: &[Operation]) -> Result<()> {
    let path = directory.join("history.json");
    let json = serde_json::to_vec(history).context("cannot encode the history as JSON")?;
    std::fs::write(&path, json).with_context(|| format!("{}: cannot be written", path.display()))
}

async fn run_phases(
    cluster: &mut LocalCluster,
    setup: &DrillSetup,
    fault: &Fault,
    phases: Phases,
    target: RecoveryTarget,
) -> Result<RunData> {
    let seconds = |count: u32| Duration::from_secs(u64::from(count));
    let load = Load::start(&setup.api, setup.settings.clone(), RUN);
    let mut timeline = Timeline { origin: load.origin(), milestones: Vec::new() };
    tokio::time::sleep(seconds(phases.baseline_s)).await;
    let api = &*setup.api;
    let mut ctx = FaultContext { cluster, api, group: setup.group.clone() };
    let mut injected: InjectedFault = fault.inject(&mut ctx).await?;
    timeline.record(injected.injected_at, injected.description.clone());
    let heal_at = injected.injected_at + seconds(phases.fault_s);
    // The keys that other regions hold are read at once, before the killed region can return.
    let region = api.regions.iter().position(|name| name == fault.region()).context("no such region")?;
    let surviving_keys = match fault {
        Fault::KillRegion { .. } => Some(read_surviving_keys(api, &setup.settings, region).await?),
        _ => None,
    };
    tokio::time::sleep_until((heal_at - seconds(1)).into()).await;
    let fault_effect = injected.check_effect(fault, &ctx).await?;
    timeline.record(
        Instant::now(),
        format!(
            "{}: {}",
            if fault_effect.had_effect { "fault took effect" } else { "fault had no effect" },
            fault_effect.evidence
        ),
    );
    let clients = ClientGroup { region, is_in_faulty_region: true, fault_us: timeline.offset_us(injected.injected_at) };
    let planned = MeasurementWindow::after_event(
        clients.fault_us,
        timeline.offset_us(heal_at),
        u64::from(phases.fault_s) * SECOND_US / 2,
    );
    let fault_window = timeline.wait_for_phase_end(&load, clients, planned, target).await;
    let healed_at = injected.heal(&mut ctx)?;
    timeline.record(healed_at, "healed".into());
    ctx.cluster.wait_until_ready(READY_TIMEOUT).await?;
    timeline.record(Instant::now(), "all nodes ready".into());
    // The second window begins where the first ended, so that no operation falls between them.
    let invoked_us = fault_window.invoked_us.end..timeline.offset_us(healed_at + seconds(phases.settle_s));
    let planned = MeasurementWindow {
        event_us: timeline.offset_us(healed_at),
        invoked_us,
        stable_us: u64::from(phases.clean_s) * SECOND_US,
    };
    let healing_window = timeline.wait_for_phase_end(&load, clients, planned, target).await;
    ctx.cluster.check_no_exits()?;
    let load_ended_at = Instant::now();
    let history = load.stop().await;
    let endpoints: Vec<&Endpoint> = api.endpoints.iter().collect();
    let (replicas, _) = probe::wait_for_convergence(api, &endpoints, CONVERGENCE_TIMEOUT).await?;
    let catch_up = load_ended_at.elapsed();
    timeline.record(Instant::now(), "load ended, all replicas compared".into());
    Ok(RunData {
        timeline,
        history,
        clients,
        fault_window,
        healing_window,
        fault_effect,
        surviving_keys,
        catch_up,
        replicas,
    })
}

/// Returns the keys of a region's records that another region holds.
async fn read_surviving_keys(api: &ClusterApi, settings: &LoadSettings, killed_region: usize) -> Result<Vec<String>> {
    let survivor = (killed_region + 1) % api.regions.len();
    let prefix = format!("{}{}-", key_prefixes(RUN).created, api.regions[killed_region]);
    let records =
        probe::list_records(&api.client, api.region_endpoint(survivor), &settings.token, &settings.table_path, &prefix)
            .await?;
    Ok(records.into_keys().collect())
}

async fn evaluate_run(setup: &DrillSetup, objective: RecoveryObjective, data: RunData) -> Result<RunResult> {
    let RunData {
        timeline,
        history,
        clients,
        fault_window,
        healing_window,
        fault_effect,
        surviving_keys,
        catch_up,
        replicas,
    } = data;
    let ClientGroup { region, fault_us, .. } = clients;
    let (baseline, recovery) = clients.measure(&history, &fault_window);
    let (_, healing) = clients.measure(&history, &healing_window);
    let whole_window =
        MeasurementWindow::after_event(fault_us, healing_window.invoked_us.end, healing_window.stable_us);
    let (_, elsewhere) = ClientGroup { is_in_faulty_region: false, ..clients }.measure(&history, &whole_window);
    let (findings, keys_by_region) = run_checkers(setup, &history, &replicas).await?;
    let missing: BTreeSet<&str> = keys_by_region
        .values()
        .flat_map(|keys| check::loss::missing_writes(&history, keys))
        .map(|operation| operation.act.key())
        .collect();
    let lost_writes: Vec<&Operation> =
        history.iter().filter(|operation| missing.contains(operation.act.key())).collect();
    let loss = measure::measure_loss(&lost_writes, fault_us);
    let loss_during = surviving_keys.map(|keys| {
        let keys: BTreeSet<String> = keys.into_iter().collect();
        let is_local_before_fault =
            |operation: &&Operation| operation.home == region && operation.completed_us <= fault_us;
        let missing: Vec<&Operation> =
            check::loss::missing_writes(&history, &keys).into_iter().filter(is_local_before_fault).collect();
        measure::measure_loss(&missing, fault_us)
    });
    let rto =
        verdict::worst_verdict([&recovery, &healing].map(|recovery| verdict::rto_verdict(objective.target, recovery)));
    let rpo = [
        Some(verdict::rpo_verdict(objective.target, loss)),
        loss_during.map(|loss| verdict::rpo_verdict(objective.target, loss)),
    ];
    let rpo =
        if rpo.contains(&Some(RecoveryVerdict::Breached)) { RecoveryVerdict::Breached } else { RecoveryVerdict::Met };
    let checks_passed = findings.iter().all(Finding::holds);
    let verdict = match (fault_effect.had_effect, checks_passed, rto, rpo) {
        (_, false, _, _) => RecoveryVerdict::Breached,
        (false, ..) => RecoveryVerdict::Void,
        (.., RecoveryVerdict::Breached) | (_, _, RecoveryVerdict::Breached, _) => RecoveryVerdict::Breached,
        (_, _, RecoveryVerdict::Unproven, _) => RecoveryVerdict::Unproven,
        _ => RecoveryVerdict::Met,
    };
    let digests = replicas.values().flatten().map(|(partition, digest)| (*partition, digest.hash.clone())).collect();
    Ok(RunResult {
        objective,
        timeline: timeline.milestones,
        fault_effect,
        baseline,
        recovery,
        healing,
        elsewhere,
        loss_during,
        loss,
        catch_up_ms: u64::try_from(catch_up.as_millis()).unwrap_or(u64::MAX),
        counts: OperationCounts::from_operations(&history),
        errors: count_errors(&history),
        findings,
        digests,
        rto,
        rpo,
        verdict,
    })
}

/// Runs every checker over the history and the final state of the regions. Returns also the created keys that each
/// region has.
pub async fn run_checkers(
    setup: &DrillSetup,
    history: &[Operation],
    replicas: &BTreeMap<String, check::convergence::ReplicaDigests>,
) -> Result<(Vec<Finding>, BTreeMap<String, BTreeSet<String>>)> {
    let DrillSetup { api, agent, settings, .. } = setup;
    let KeyPrefixes { created, hot, counters } = key_prefixes(RUN);
    let mut keys_by_region = BTreeMap::new();
    let mut hot_values = BTreeMap::new();
    let mut counter_values = BTreeMap::new();
    for (index, region) in api.regions.iter().enumerate() {
        let endpoint = api.region_endpoint(index);
        let records = probe::list_records(&api.client, endpoint, &agent.token, &settings.table_path, &created).await?;
        keys_by_region.insert(region.clone(), records.into_keys().collect::<BTreeSet<String>>());
        let records = probe::list_records(&api.client, endpoint, &agent.token, &settings.table_path, &hot).await?;
        hot_values
            .insert(region.clone(), records.into_iter().map(|(key, fields)| (key, fields["value"].as_u64())).collect());
        let records = probe::list_records(&api.client, endpoint, &agent.token, &settings.table_path, &counters).await?;
        let count = |fields: serde_json::Value| fields["count"].as_i64().unwrap_or(0);
        counter_values.insert(region.clone(), records.into_iter().map(|(key, fields)| (key, count(fields))).collect());
    }
    let regions: Vec<usize> = (0..api.regions.len()).collect();
    let entries = probe::read_audit_entries(api, &regions, setup.start_ms).await?;
    let mut audit_finding = Finding::new("audit logs verify");
    for region in &regions {
        let (is_valid, size, logs) = probe::verify_audit_logs(api, *region).await?;
        audit_finding.examined += size;
        if !is_valid {
            audit_finding.add_violation(|| format!("{}: {logs}", api.regions[*region]));
        }
    }
    let findings = vec![
        check::loss::check(history, &keys_by_region),
        check::register::check(history),
        check::session::check(history),
        check::loss::check_hot_keys(history, &hot_values),
        check::counter::check(history, &counter_values),
        check::convergence::check(replicas),
        check::audit::check(&expected_audit_entries(history), &entries),
        audit_finding,
    ];
    Ok((findings, keys_by_region))
}

/// Returns the operations of a history that must be in the audit log: every acknowledged change and view.
///
/// Replayed responses are left out: the log has the original request, whose id the client never received.
pub fn expected_audit_entries(history: &[Operation]) -> Vec<ExpectedEntry> {
    let to_entry = |operation: &Operation| {
        let action_prefixes: &[&str] = match operation.act {
            OperationKind::Create { .. } => &["record.put"],
            OperationKind::RegisterRead { .. } | OperationKind::RoamRead { .. } => &["record.view"],
            _ => &["record.patch"],
        };
        let resource_suffix = Some(format!("/records/{}", operation.act.key()));
        Some(ExpectedEntry {
            request_id: operation.request.clone()?,
            action_prefixes,
            outcome: "success",
            resource_suffix,
        })
    };
    history.iter().filter(|operation| operation.is_ok() && !operation.is_replayed).filter_map(to_entry).collect()
}

/// Counts errors by their text without digits, so that similar ones count as one.
fn count_errors(history: &[Operation]) -> BTreeMap<String, u64> {
    let mut errors = BTreeMap::new();
    for error in history.iter().filter_map(|operation| operation.error.as_ref()) {
        let text: String = error.chars().filter(|character| !character.is_ascii_digit()).take(120).collect();
        *errors.entry(text).or_default() += 1;
    }
    errors
}
