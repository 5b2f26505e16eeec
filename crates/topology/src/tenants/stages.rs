//! The stages of a tenant's move. Each follows from the topology and from what the regions report.
//!
//! Invariant: the new list of regions is committed only after all old regions have raised the barrier, and the target
//! regions have applied every change before it. An old region erases the tenant only after that commit.

use super::check::{difference, move_blocker, region_names};
use crate::only_copies::OnlyCopyCheck;
use crate::plan::{ChangeStep, ClusterFacts, WaitResult, format_size, wait_if_any};
use crate::recordings;
use crate::service::{FillSample, TopologyService};
use futures::future::join_all;
use machine::control::erasure::ErasureScope;
use machine::control::topology::TopologyUpdate;
use model::topology::{Barrier, RegionState, Residence, TenantMove};
use model::{RegionId, Tenant, TenantId, VersionVector};
use replica::call::Call;
use replica::holdings::CompareCopyRequest;
use store::residence::{CoordinatorStep, InspectTenant, ResidenceReport, ResidenceState};

/// The time after which a barrier that has not led to the commit is lifted, so that writes go on.
const BARRIER_MS_MAX: u64 = 10_000;
/// The interval at which a tenant's growth is compared with its copy, and the longest delay of its writes.
const SAMPLE_INTERVAL_MS: u64 = 10_000;
const DELAY_MS_MAX: u64 = 800;

/// Returns the next step that moves a tenant to `target_regions`, or `None` if there is nothing left to do.
pub(super) async fn next_step(
    service: &TopologyService,
    facts: ClusterFacts<'_>,
    tenant: TenantId,
    target_regions: &[RegionId],
) -> Option<ChangeStep> {
    let owner = facts.control.tenants.get(&tenant)?;
    let residence = facts.topology.residences.get(&tenant).cloned().unwrap_or_default();
    let mover = TenantMover { service, facts, owner, residence: &residence };
    let step = match &residence.moving {
        Some(moving) => match moving.barrier {
            None => mover.await_copies(moving).await,
            Some(barrier) => {
                mover.hand_over(moving, barrier).await.or_else(|wait_reasons| mover.lift_barrier(barrier, wait_reasons))
            }
        },
        None => {
            let is_moved = owner.allowed_regions == target_regions;
            // A region that returns erases its old copy first. A fenced one erases when it is back.
            let is_awaited =
                |id: &RegionId| facts.topology.is_replication_source(*id) && (is_moved || target_regions.contains(id));
            let leaving: Vec<RegionId> = residence.leaving.iter().copied().filter(is_awaited).collect();
            match (leaving.is_empty(), is_moved) {
                (false, _) => mover.await_erasure(&leaving).await,
                (true, false) => mover.start(target_regions),
                (true, true) => Err(mover.await_serving().await.err()?),
            }
        }
    };
    Some(step.unwrap_or_else(ChangeStep::Wait))
}

struct TenantMover<'a> {
    service: &'a TopologyService,
    facts: ClusterFacts<'a>,
    owner: &'a Tenant,
    residence: &'a Residence,
}

impl TenantMover<'_> {
    fn start(&self, target_regions: &[RegionId]) -> WaitResult<ChangeStep> {
        if self.owner.allowed_regions.is_empty() {
            return Ok(self.commit(target_regions, &VersionVector::new()));
        }
        wait_if_any(move_blocker(self.facts, self.owner, target_regions).into_iter().collect())?;
        let mut update = self.edit_residence(|residence, id| {
            residence.filling = difference(target_regions, &self.owner.allowed_regions).into_iter().collect();
            residence.moving = Some(TenantMove { id, to: target_regions.to_vec(), barrier: None });
        });
        update.topology.extension.throttled_tenant = None;
        Ok(self.advance(update, &format!("moves to {}", region_names(self.facts.topology, target_regions))))
    }

    /// Decides on the barrier once it is likely to be short: the copies are complete, and no region lags.
    async fn await_copies(&self, moving: &TenantMove) -> WaitResult<ChangeStep> {
        let old = &self.owner.allowed_regions;
        let no_changes = VersionVector::new();
        let reports =
            self.fetch_reports(&[old.clone(), difference(&moving.to, old)].concat(), &no_changes, None).await?;
        if let Some(step) = self.throttle_writes(moving, &reports).await {
            return Ok(step);
        }
        let mut wait_reasons = Vec::new();
        let mut written = VersionVector::new();
        for (region, report) in &reports {
            wait_reasons.extend(self.incomplete_reason(*region, report));
            if old.contains(region) {
                written.join(&report.applied);
            }
        }
        wait_reasons.extend(move_blocker(self.facts, self.owner, &moving.to));
        wait_reasons.extend(self.unfenced_erasures());
        wait_if_any(wait_reasons)?;
        self.await_changes(&moving.to, &written, None).await?;
        self.await_comparison(moving).await?;
        self.await_other_copies(&moving.to, &written).await?;
        self.await_backups(&[difference(old, &moving.to), difference(&moving.to, old)].concat()).await?;
        let at_ms = self.facts.now_ms;
        let update = self.edit_residence(|residence, epoch| {
            residence.moving = Some(TenantMove { barrier: Some(Barrier { epoch, at_ms }), ..moving.clone() });
        });
        Ok(self.advance(update, "is complete in its new regions"))
    }

    /// Lengthens the delay of the tenant's writes if it grows at more than half the rate of its copy.
    async fn throttle_writes(
        &self,
        moving: &TenantMove,
        reports: &[(RegionId, ResidenceReport)],
    ) -> Option<ChangeStep> {
        let copied = |report: &ResidenceReport| {
            if let ResidenceState::Filling { copied_bytes } = report.state { Some(copied_bytes) } else { None }
        };
        let copied_bytes = reports.iter().filter_map(|(_, report)| copied(report)).min()?;
        let at_ms = self.facts.now_ms;
        let last = self.service.fill_sample.lock().filter(|last| last.move_id == moving.id);
        if last.is_some_and(|last| at_ms.abs_diff(last.at_ms) < SAMPLE_INTERVAL_MS) {
            return None;
        }
        let size_bytes = self
            .call_leader(*self.owner.allowed_regions.first()?, &store::residence::GetTenantSize(self.owner.id))
            .await?;
        *self.service.fill_sample.lock() = Some(FillSample { move_id: moving.id, at_ms, size_bytes, copied_bytes });
        // A copy that makes no progress at all is not slowed by writes.
        let gained_bytes = copied_bytes.checked_sub(last?.copied_bytes).filter(|bytes| *bytes > 0)?;
        let previous_delay_ms = self.facts.topology.write_delay_ms(self.owner.id).unwrap_or(1);
        (2 * size_bytes.saturating_sub(last?.size_bytes) > gained_bytes && previous_delay_ms < DELAY_MS_MAX).then(
            || {
                let mut next = self.facts.topology.next();
                let delay_ms = DELAY_MS_MAX.min(3 * previous_delay_ms);
                next.extension.throttled_tenant = Some((self.owner.id, delay_ms));
                self.advance(next.into(), &format!("outgrows its copy: each write waits {delay_ms} ms"))
            },
        )
    }

    /// Raises the barrier, waits until the new regions have everything before it, and commits the new list.
    async fn hand_over(&self, moving: &TenantMove, barrier: Barrier) -> WaitResult<ChangeStep> {
        let old = &self.owner.allowed_regions;
        let target_regions = &moving.to;
        let no_changes = VersionVector::new();
        let leaving = difference(old, target_regions);
        let new = difference(target_regions, old);
        let staying = difference(old, &leaving);
        let barrier_step = |leaves: bool| Some((barrier.epoch, CoordinatorStep::RaiseBarrier { is_leaving: leaves }));
        let (leaving_reports, staying_reports) = futures::join!(
            self.fetch_reports(&leaving, &no_changes, barrier_step(true)),
            self.fetch_reports(&staying, &no_changes, barrier_step(false))
        );
        let mut cut = VersionVector::new();
        for (region, report) in leaving_reports?.into_iter().chain(staying_reports?) {
            wait_if_any(self.incomplete_reason(region, &report).into_iter().collect())?;
            if report.barrier.0 != barrier.epoch {
                return Err(vec![format!("region {} has not raised the barrier", self.region_name(region))]);
            }
            cut.join(&report.barrier.1);
        }
        if !leaving.is_empty() {
            self.await_changes(target_regions, &cut, None).await?;
        }
        self.await_other_copies(target_regions, &cut).await?;
        // A snapshot can restart a copy until it is confirmed. If no region stays, there would be no source after the
        // commit, so the copies are confirmed before it. That is safe then, because no region takes writes.
        let confirm = staying.is_empty().then_some((barrier.epoch, CoordinatorStep::Confirm));
        for (region, report) in self.await_changes(target_regions, &cut, confirm).await? {
            wait_if_any(self.incomplete_reason(region, &report).into_iter().collect())?;
            let is_confirmed = report.state == ResidenceState::Serving && report.epoch == barrier.epoch;
            if new.contains(&region) && !is_confirmed && (confirm.is_some() || report.state != ResidenceState::Filled) {
                return Err(vec![format!("region {} has not confirmed its copy", self.region_name(region))]);
            }
        }
        Ok(self.commit(target_regions, &cut))
    }

    /// Lifts a barrier that has lasted too long. The move then waits as before it.
    fn lift_barrier(&self, barrier: Barrier, wait_reasons: Vec<String>) -> WaitResult<ChangeStep> {
        if self.facts.now_ms.abs_diff(barrier.at_ms) < BARRIER_MS_MAX {
            return Err(wait_reasons);
        }
        let update = self.edit_residence(|residence, epoch| {
            residence.epoch = epoch;
            residence.moving.iter_mut().for_each(|moving| moving.barrier = None);
        });
        Ok(self.advance(update, &format!("stays in its regions for now: {}", wait_reasons.join("; "))))
    }

    fn commit(&self, target_regions: &[RegionId], cut: &VersionVector) -> ChangeStep {
        let mut update = self.edit_residence(|residence, epoch| {
            let departed = difference(&self.owner.allowed_regions, target_regions);
            residence.leaving.extend(&departed);
            residence.former.extend(departed);
            residence.added.append(&mut residence.filling);
            residence.added.retain(|region| target_regions.contains(region));
            residence.cut.join(cut);
            residence.epoch = epoch;
            residence.moving = None;
        });
        update.tenants.insert(self.owner.id, target_regions.to_vec());
        self.advance(update, &format!("is in {}", region_names(self.facts.topology, target_regions)))
    }

    async fn await_erasure(&self, leaving: &[RegionId]) -> WaitResult<ChangeStep> {
        let added = self.residence.added.iter().filter(|region| self.facts.topology.is_replication_source(**region));
        let regions: Vec<RegionId> = added.chain(leaving).copied().collect();
        let mut wait_reasons = self.await_backups(&regions).await.err().unwrap_or_default();
        for (region, report) in self.fetch_reports(leaving, &VersionVector::new(), None).await? {
            if report.state != ResidenceState::Left || report.epoch < self.residence.epoch {
                wait_reasons.push(format!("region {} erases the tenant", self.region_name(region)));
            }
            wait_reasons.extend(recordings::erasure_waits(&self.service.node, self.facts, self.owner.id, region).await);
        }
        wait_if_any(wait_reasons)?;
        let update = self.edit_residence(|residence, _| residence.leaving.retain(|region| !leaving.contains(region)));
        Ok(self.advance(update, &format!("is erased in {}", region_names(self.facts.topology, leaving))))
    }

    /// Waits until the regions that have copied the tenant serve it, and the backups know that.
    async fn await_serving(&self) -> WaitResult<()> {
        let added = self.residence.added.iter().copied();
        let added: Vec<RegionId> = added.filter(|region| self.facts.topology.is_replication_source(*region)).collect();
        let reports = self.fetch_reports(&added, &VersionVector::new(), None).await?;
        let absent = reports
            .iter()
            .filter(|(_, report)| !matches!(report.state, ResidenceState::Serving | ResidenceState::Unmoved));
        wait_if_any(
            absent
                .map(|(region, _)| format!("region {} does not serve the tenant yet", self.region_name(*region)))
                .collect(),
        )?;
        let mut regions = self.service.node.serving_regions();
        regions.retain(|region| self.facts.topology.has_hosted(self.owner, *region));
        self.await_backups(&regions).await
    }

    /// Waits for backups of the regions that come or leave. It runs before and after the hand-over, so that increments
    /// lead across it.
    async fn await_backups(&self, regions: &[RegionId]) -> WaitResult<()> {
        wait_if_any(
            OnlyCopyCheck::for_step(&self.service.node, self.facts)
                .request_move_backups(self.owner.id, regions.to_vec())
                .await,
        )
    }

    /// Waits until the `target_regions` have these changes, and returns their reports. All other regions must have the
    /// headers of the changes from a leaving region. That region drops the changes' content, and a region that copies
    /// the tenant later could not continue without the headers.
    async fn await_changes(
        &self,
        target_regions: &[RegionId],
        changes: &VersionVector,
        step: Option<(u64, CoordinatorStep)>,
    ) -> WaitResult<Vec<(RegionId, ResidenceReport)>> {
        let topology = self.facts.topology;
        let leaving = difference(&self.owner.allowed_regions, target_regions);
        let headers: VersionVector = changes.iter().filter(|(origin, _)| leaving.contains(&origin.region)).collect();
        let pulls = |id: &RegionId| {
            topology.is_replication_source(*id)
                && !matches!(topology.regions.get(id), Some(RegionState::Joining { .. }))
        };
        let pulling: Vec<RegionId> = topology.cluster.regions.iter().map(|region| region.id).filter(pulls).collect();
        let others = if headers.is_empty() { Vec::new() } else { difference(&pulling, target_regions) };
        let (members, others) = futures::join!(
            self.fetch_reports(target_regions, changes, step),
            self.fetch_reports(&others, &headers, None)
        );
        let members = members?;
        let mut wait_reasons = Vec::new();
        for (reports, required_changes) in [(&members, changes), (&others?, &headers)] {
            let behind = reports.iter().filter(|(_, report)| !report.applied.covers(required_changes));
            wait_reasons.extend(
                behind.map(|(region, _)| format!("region {} catches up with the changes", self.region_name(*region))),
            );
        }
        wait_if_any(wait_reasons).map(|()| members)
    }

    /// Waits until the coming regions have compared their copies with one that is to be erased.
    async fn await_comparison(&self, moving: &TenantMove) -> WaitResult<()> {
        let Some(from) = difference(&self.owner.allowed_regions, &moving.to).pop() else { return Ok(()) };
        let request = CompareCopyRequest { tenant: self.owner.id, from, move_id: moving.id };
        let requests: Vec<_> = moving.to.iter().map(|region| self.call_leader(*region, &request)).collect();
        let reasons = moving.to.iter().zip(join_all(requests).await).filter_map(|(region, response)| {
            let state = response.map_or_else(|| Some("does not respond, or needs an upgrade".into()), Result::err)?;
            Some(format!("region {} {state}", self.region_name(*region)))
        });
        wait_if_any(reasons.collect())
    }

    /// Waits until the `target_regions` have the recordings of these changes, and a backup if the old regions had one.
    async fn await_other_copies(&self, target_regions: &[RegionId], changes: &VersionVector) -> WaitResult<()> {
        let findings = OnlyCopyCheck::for_step(&self.service.node, self.facts)
            .check_tenant(self.owner, target_regions, changes)
            .await;
        wait_if_any(self.service.record_findings(self.facts.topology, findings))
    }

    /// Returns the reason why an old or a new region does not have all of the tenant.
    fn incomplete_reason(&self, region: RegionId, report: &ResidenceReport) -> Option<String> {
        let name = self.region_name(region);
        let is_old = self.owner.allows_region(region);

        match report.state {
            ResidenceState::Filling { copied_bytes } => {
                Some(format!("region {name} has copied {}", format_size(copied_bytes)))
            }
            _ if self.facts.control.incomplete_tables(self.owner, &[region]).next().is_some() => {
                Some(format!("region {name} has not got the tenant back since it lost its disks"))
            }
            ResidenceState::Unmoved | ResidenceState::Serving if is_old => None,
            ResidenceState::Filled | ResidenceState::Serving if !is_old => {
                (!report.has_indexes).then(|| format!("region {name} builds the indexes"))
            }
            _ => Some(format!("region {name} does not have the tenant yet")),
        }
    }

    /// Names the erasures of records that a region has yet to carry out. A leaving region could not do that once its
    /// barrier is raised. Erasures that began after the move are not waited for, because new ones may keep coming.
    fn unfenced_erasures(&self) -> Vec<String> {
        let started_ms = self.facts.topology.running.as_ref().map(|running| running.started_ms);
        let open = self.facts.control.erasures.iter().filter(|(_, erasure)| {
            let is_open = erasure.ended_ms.is_none() && erasure.deleted.is_none() && Some(erasure.at_ms) <= started_ms;
            erasure.tenant == self.owner.id && erasure.subject != ErasureScope::Tenant && is_open
        });
        open.map(|(id, _)| format!("erasure {id} deletes its records")).collect()
    }

    /// Returns the reports of all these regions.
    async fn fetch_reports(
        &self,
        regions: &[RegionId],
        required_changes: &VersionVector,
        step: Option<(u64, CoordinatorStep)>,
    ) -> WaitResult<Vec<(RegionId, ResidenceReport)>> {
        let request = InspectTenant { tenant: self.owner.id, wait_for: required_changes.clone(), step };
        let requests: Vec<_> = regions.iter().map(|region| self.call_leader(*region, &request)).collect();
        let responses = join_all(requests).await;
        let mut reports = Vec::new();
        let mut wait_reasons = Vec::new();
        for (region, response) in regions.iter().zip(responses) {
            match response {
                Some(report) => reports.push((*region, report)),
                None => wait_reasons.push(format!("region {} does not respond", self.region_name(*region))),
            }
        }
        wait_if_any(wait_reasons).map(|()| reports)
    }

    /// Asks the leader of the tenant's group, which has just responded to the survey, so that no dead node costs time.
    async fn call_leader<C: Call>(&self, region: RegionId, request: &C) -> Option<C::Response> {
        let node = &self.service.node;
        let topology = self.facts.topology;
        let group = topology.partition_group(node.tenant_partition(self.owner.id));
        let leader = self.facts.survey.leader(topology, region, group)?.0;
        node.call(leader, request).await.ok()
    }

    /// Returns the next topology with a changed residence. The edit gets its epoch.
    fn edit_residence(&self, edit: impl FnOnce(&mut Residence, u64)) -> TopologyUpdate {
        let mut next = self.facts.topology.next();
        edit(next.residences.entry(self.owner.id).or_default(), next.epoch);
        next.into()
    }

    fn advance(&self, update: TopologyUpdate, text: &str) -> ChangeStep {
        ChangeStep::Advance(Box::new(update), format!("tenant {} {text}", self.owner.name))
    }

    fn region_name(&self, region: RegionId) -> String {
        self.facts.topology.region_name(region)
    }
}
