//! Runs a scenario once: prepares a cluster, measures the baseline, injects the fault, checks its effect, heals it,
//! waits for the recovery, and evaluates the history.

use crate::bank::{Bank, Rules};
use crate::check::{self, Finding, audit::Expected};
use crate::client::Endpoint;
use crate::cluster::{Lab, READY_WITHIN};
use crate::fault::{Bite, Fault, Injected, Scene};
use crate::history::{Operation, OperationCounts, OperationKind};
use crate::measure::{self, Baseline, DataLoss, MeasurementWindow, Recovery, SECOND_US};
use crate::phase::ClientGroup;
use crate::scenario::{Phases, Scenario};
use crate::tenancy::{AGENT, MANAGER, Site};
use crate::verdict::{self, Promise, RecoveryVerdict};
use crate::workload::{Load, Prefixes, Settings, fields, prefixes, prepare};
use crate::{access::Pass, probe};
use anyhow::{Context as _, Result};
use bia::{Bia, RecoveryTarget};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

/// The time until replicas must be equal after everything was healed.
const CONVERGE_WITHIN: Duration = Duration::from_secs(60);
/// The interval at which a recovery without a verdict is evaluated again.
const LOOK_EVERY: Duration = Duration::from_millis(500);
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
    pub what: String,
}

/// The result of one run.
#[derive(Clone, Debug, Serialize)]
pub struct Run {
    /// The tested target.
    pub promise: Promise,
    pub timeline: Vec<Milestone>,
    /// The evidence that the fault had an effect.
    pub bite: Bite,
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
pub struct Stage {
    /// The client of the cluster's API.
    pub site: Arc<Site>,
    /// The settings of the load.
    pub settings: Settings,
    manager: Pass,
    agent: Pass,
    group: String,
    from_ms: u64,
}

impl Stage {
    /// Starts the nodes for the first time, and creates the tenant.
    pub async fn set(lab: &mut Lab, rate: u32) -> Result<Self> {
        let outcome = Self::furnish(lab, rate).await;
        outcome.map_err(|error| {
            lab.keep_files();
            error.context(format!("the logs are in {}", lab.directory().join("logs").display()))
        })
    }

    async fn furnish(lab: &mut Lab, rate: u32) -> Result<Self> {
        let from_ms = now_ms();
        lab.found().await?;
        let site = Arc::new(Site::enter(lab).await?);
        let (tenant, _) = site.create_tenant(TENANT, 1).await?;
        let manager = site.enrol(&site.admin, MANAGER, TENANT).await?;
        site.create_table(&manager.pass, TENANT, TABLE, &fields()).await?;
        let agent = site.enrol(&manager.pass, AGENT, TENANT).await?.pass;
        site.everywhere(&agent, TENANT, TABLE).await?;
        let settings = Settings {
            table: format!("/v1/tenants/{TENANT}/tables/{TABLE}"),
            token: agent.token.clone(),
            rate,
            regions: site.regions.clone(),
        };
        prepare(&site, &settings, RUN).await?;
        let group = lab.description().group(tenant).get().to_string();
        Ok(Self { site, settings, manager: manager.pass, agent, group, from_ms })
    }

    /// Opens a bank in the tenant.
    pub async fn bank(&self, rules: Rules) -> Result<Bank> {
        Bank::open(&self.site, TENANT, &self.manager, &self.agent, rules).await
    }
}

fn now_ms() -> u64 {
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

/// The timeline of a run in progress.
struct Story {
    origin: Instant,
    milestones: Vec<Milestone>,
}

impl Story {
    fn us(&self, at: Instant) -> u64 {
        u64::try_from(at.saturating_duration_since(self.origin).as_micros()).unwrap_or(u64::MAX)
    }
    fn tell(&mut self, at: Instant, what: String) {
        let at_ms = self.us(at) / 1_000;
        println!("  {:>8.3} s  {what}", at_ms as f64 / 1_000.0);
        self.milestones.push(Milestone { at_ms, what });
    }

    /// Waits until the planned end of a phase, and then until its recovery has a verdict. Returns the final window.
    async fn outlast(
        &mut self,
        load: &Load,
        clients: ClientGroup,
        planned: MeasurementWindow,
        target: RecoveryTarget,
    ) -> MeasurementWindow {
        tokio::time::sleep_until((self.origin + Duration::from_micros(planned.invoked_us.end)).into()).await;
        loop {
            let now = Instant::now();
            if let Some(window) = load.look(|history| clients.final_window(history, &planned, target, self.us(now))) {
                let longer_s = (window.invoked_us.end - planned.invoked_us.end) / SECOND_US;
                if longer_s > 0 {
                    self.tell(now, format!("the phase was extended by {longer_s} s to reach a verdict"));
                }
                return window;
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }
}

/// The data recorded between the start and the end of a load.
struct Record {
    story: Story,
    history: Vec<Operation>,
    clients: ClientGroup,
    during: MeasurementWindow,
    after: MeasurementWindow,
    bite: Bite,
    /// The keys of a killed region that another region had right after the kill.
    surviving_keys: Option<Vec<String>>,
    catch_up: Duration,
    replicas: BTreeMap<String, check::convergence::Replica>,
}

/// Runs a scenario once, in a new cluster.
pub async fn run(
    binary: &Path,
    directory: &Path,
    scenario: &Scenario,
    is_short: bool,
    is_kept: bool,
    bia: &Bia,
) -> Result<Run> {
    let phases = if is_short { scenario.short } else { scenario.phases };
    let promise = verdict::promise(bia, &scenario.asset, scenario.disruption)?;
    let began = Instant::now();
    let name = directory.file_name().and_then(|name| name.to_str()).unwrap_or("drill");
    let mut lab = if directory.join("cluster.toml").exists() {
        Lab::open(binary, directory, false)?
    } else {
        Lab::create(binary, directory, name)?
    };
    let stage = Stage::set(&mut lab, phases.rate).await?;
    println!(
        "  cluster and tenant ready after {:.1} s; {} operations a second",
        began.elapsed().as_secs_f64(),
        phases.rate
    );
    let outcome = perform(&mut lab, &stage, &scenario.fault, phases, promise.target).await;
    let run = match outcome {
        Ok(record) => {
            // The history helps to analyse faults. If all targets were met, it is removed with the folder.
            write_history(lab.directory(), &record.history)?;
            judge(&stage, promise, record).await
        }
        Err(error) => Err(error),
    };
    if is_kept || !run.as_ref().is_ok_and(|run| run.verdict == RecoveryVerdict::Met) {
        lab.keep_files();
        println!("  the nodes' files and logs are kept in {}", lab.directory().display());
    }
    run
}

fn write_history(directory: &Path, history: &[Operation]) -> Result<()> {
    let path = directory.join("history.json");
    let json = serde_json::to_vec(history).context("cannot encode the history as JSON")?;
    std::fs::write(&path, json).with_context(|| format!("{}: cannot be written", path.display()))
}

async fn perform(
    lab: &mut Lab,
    stage: &Stage,
    fault: &Fault,
    phases: Phases,
    target: RecoveryTarget,
) -> Result<Record> {
    let seconds = |count: u32| Duration::from_secs(u64::from(count));
    let load = Load::start(&stage.site, stage.settings.clone(), RUN);
    let mut story = Story { origin: load.origin(), milestones: Vec::new() };
    tokio::time::sleep(seconds(phases.baseline_s)).await;
    let site = &*stage.site;
    let mut scene = Scene { lab, site, group: stage.group.clone() };
    let mut injected: Injected = fault.inject(&mut scene).await?;
    story.tell(injected.at, injected.what.clone());
    let heal_at = injected.at + seconds(phases.fault_s);
    // The keys that other regions hold are read at once, before the killed region can return.
    let region = site.regions.iter().position(|name| name == fault.region()).context("no such region")?;
    let surviving_keys = match fault {
        Fault::KillRegion { .. } => Some(held_elsewhere(site, &stage.settings, region).await?),
        _ => None,
    };
    tokio::time::sleep_until((heal_at - seconds(1)).into()).await;
    let bite = injected.bite(fault, &scene).await?;
    story.tell(
        Instant::now(),
        format!("{}: {}", if bite.did_bite { "fault took effect" } else { "fault had no effect" }, bite.evidence),
    );
    let clients = ClientGroup { region, is_in_faulty_region: true, fault_us: story.us(injected.at) };
    let planned =
        MeasurementWindow::after_event(clients.fault_us, story.us(heal_at), u64::from(phases.fault_s) * SECOND_US / 2);
    let during = story.outlast(&load, clients, planned, target).await;
    let healed = injected.heal(&mut scene)?;
    story.tell(healed, "healed".into());
    scene.lab.ready(READY_WITHIN).await?;
    story.tell(Instant::now(), "all nodes ready".into());
    // The second window begins where the first ended, so that no operation falls between them.
    let asked_us = during.invoked_us.end..story.us(healed + seconds(phases.settle_s));
    let planned = MeasurementWindow {
        event_us: story.us(healed),
        invoked_us: asked_us,
        stable_us: u64::from(phases.clean_s) * SECOND_US,
    };
    let after = story.outlast(&load, clients, planned, target).await;
    scene.lab.check()?;
    let ended = Instant::now();
    let history = load.stop().await;
    let all: Vec<&Endpoint> = site.endpoints.iter().collect();
    let (replicas, _) = probe::converge(site, &all, CONVERGE_WITHIN).await?;
    let catch_up = ended.elapsed();
    story.tell(Instant::now(), "load ended, all replicas compared".into());
    Ok(Record { story, history, clients, during, after, bite, surviving_keys, catch_up, replicas })
}

/// Returns the keys of a region's records that another region holds.
async fn held_elsewhere(site: &Site, settings: &Settings, gone: usize) -> Result<Vec<String>> {
    let survivor = (gone + 1) % site.regions.len();
    let prefix = format!("{}{}-", prefixes(RUN).created, site.regions[gone]);
    let found =
        probe::records(&site.client, site.endpoint(survivor), &settings.token, &settings.table, &prefix).await?;
    Ok(found.into_keys().collect())
}

async fn judge(stage: &Stage, promise: Promise, record: Record) -> Result<Run> {
    let Record { story, history, clients, during, after, bite, surviving_keys, catch_up, replicas } = record;
    let ClientGroup { region, fault_us, .. } = clients;
    let (baseline, recovery) = clients.measure(&history, &during);
    let (_, healing) = clients.measure(&history, &after);
    let both = MeasurementWindow::after_event(fault_us, after.invoked_us.end, after.stable_us);
    let (_, elsewhere) = ClientGroup { is_in_faulty_region: false, ..clients }.measure(&history, &both);
    let (findings, held) = examine(stage, &history, &replicas).await?;
    let missing: BTreeSet<&str> =
        held.values().flat_map(|keys| check::loss::missing(&history, keys)).map(|one| one.act.key()).collect();
    let gone: Vec<&Operation> = history.iter().filter(|one| missing.contains(one.act.key())).collect();
    let loss = measure::measure_loss(&gone, fault_us);
    let loss_during = surviving_keys.map(|keys| {
        let keys: BTreeSet<String> = keys.into_iter().collect();
        let before = |one: &&Operation| one.home == region && one.completed_us <= fault_us;
        let missing: Vec<&Operation> = check::loss::missing(&history, &keys).into_iter().filter(before).collect();
        measure::measure_loss(&missing, fault_us)
    });
    let rto =
        verdict::worst_verdict([&recovery, &healing].map(|recovery| verdict::rto_verdict(promise.target, recovery)));
    let rpo = [
        Some(verdict::rpo_verdict(promise.target, loss)),
        loss_during.map(|loss| verdict::rpo_verdict(promise.target, loss)),
    ];
    let rpo =
        if rpo.contains(&Some(RecoveryVerdict::Breached)) { RecoveryVerdict::Breached } else { RecoveryVerdict::Met };
    let is_sound = findings.iter().all(Finding::holds);
    let verdict = match (bite.did_bite, is_sound, rto, rpo) {
        (_, false, _, _) => RecoveryVerdict::Breached,
        (false, ..) => RecoveryVerdict::Void,
        (.., RecoveryVerdict::Breached) | (_, _, RecoveryVerdict::Breached, _) => RecoveryVerdict::Breached,
        (_, _, RecoveryVerdict::Unproven, _) => RecoveryVerdict::Unproven,
        _ => RecoveryVerdict::Met,
    };
    let digests = replicas.values().flatten().map(|(partition, digest)| (*partition, digest.hash.clone())).collect();
    Ok(Run {
        promise,
        timeline: story.milestones,
        bite,
        baseline,
        recovery,
        healing,
        elsewhere,
        loss_during,
        loss,
        catch_up_ms: u64::try_from(catch_up.as_millis()).unwrap_or(u64::MAX),
        counts: OperationCounts::from_operations(&history),
        errors: errors(&history),
        findings,
        digests,
        rto,
        rpo,
        verdict,
    })
}

/// Runs every checker over the history and the final state of the regions. Returns also the created keys that each
/// region has.
pub async fn examine(
    stage: &Stage,
    history: &[Operation],
    replicas: &BTreeMap<String, check::convergence::Replica>,
) -> Result<(Vec<Finding>, BTreeMap<String, BTreeSet<String>>)> {
    let Stage { site, agent, settings, .. } = stage;
    let Prefixes { created, hot, counters } = prefixes(RUN);
    let mut held = BTreeMap::new();
    let mut hots = BTreeMap::new();
    let mut counts = BTreeMap::new();
    for (index, region) in site.regions.iter().enumerate() {
        let endpoint = site.endpoint(index);
        let found = probe::records(&site.client, endpoint, &agent.token, &settings.table, &created).await?;
        held.insert(region.clone(), found.into_keys().collect::<BTreeSet<String>>());
        let found = probe::records(&site.client, endpoint, &agent.token, &settings.table, &hot).await?;
        hots.insert(region.clone(), found.into_iter().map(|(key, fields)| (key, fields["value"].as_u64())).collect());
        let found = probe::records(&site.client, endpoint, &agent.token, &settings.table, &counters).await?;
        let count = |fields: serde_json::Value| fields["count"].as_i64().unwrap_or(0);
        counts.insert(region.clone(), found.into_iter().map(|(key, fields)| (key, count(fields))).collect());
    }
    let regions: Vec<usize> = (0..site.regions.len()).collect();
    let entries = probe::audit(site, &regions, stage.from_ms).await?;
    let mut verified = Finding::new("audit logs verify");
    for region in &regions {
        let (holds, size, logs) = probe::verify(site, *region).await?;
        verified.examined += size;
        if !holds {
            verified.violate(|| format!("{}: {logs}", site.regions[*region]));
        }
    }
    let findings = vec![
        check::loss::check(history, &held),
        check::register::check(history),
        check::session::check(history),
        check::loss::check_hot(history, &hots),
        check::counter::check(history, &counts),
        check::convergence::check(replicas),
        check::audit::check(&expected(history), &entries),
        verified,
    ];
    Ok((findings, held))
}

/// Returns the operations of a history that must be in the audit log: every acknowledged change and view.
///
/// Replayed responses are left out: the log has the original request, whose id the client never received.
pub fn expected(history: &[Operation]) -> Vec<Expected> {
    let of = |one: &Operation| {
        let actions: &[&str] = match one.act {
            OperationKind::Create { .. } => &["record.put"],
            OperationKind::RegisterRead { .. } | OperationKind::RoamRead { .. } => &["record.view"],
            _ => &["record.patch"],
        };
        let resource = Some(format!("/records/{}", one.act.key()));
        Some(Expected { request: one.request.clone()?, actions, outcome: "success", resource })
    };
    history.iter().filter(|one| one.is_ok() && !one.is_replayed).filter_map(of).collect()
}

/// Counts errors by their text without digits, so that similar ones count as one.
fn errors(history: &[Operation]) -> BTreeMap<String, u64> {
    let mut errors = BTreeMap::new();
    for error in history.iter().filter_map(|one| one.error.as_ref()) {
        let text: String = error.chars().filter(|letter| !letter.is_ascii_digit()).take(120).collect();
        *errors.entry(text).or_default() += 1;
    }
    errors
}
