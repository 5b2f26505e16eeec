//! The state machine of the control plane: tenants, tables, users and session keys, the same in all regions.
//!
//! Access to data never waits for it: every node keeps the latest version it has and continues to serve with it while
//! the control group is unavailable. Start at [`ControlCommand`] and `ControlMachine::execute`, which dispatches to the
//! submodules.
//!
//! Invariant: each command changes [`ControlState`] in memory and writes the same change as rows, so `load` rebuilds
//! the same objects on a follower and after a restart.

pub mod access;
mod admission;
mod bootstrap;
mod categories;
mod change_control;
mod command;
mod concern;
mod consequence;
mod copy;
pub mod destroy;
mod dialect;
mod effective;
mod ended_grants;
pub mod erasure;
pub mod etag;
mod evolve;
mod expiry;
pub mod follow_up;
pub mod gaps;
pub mod instructions;
pub mod lineage;
mod load;
pub mod obligations;
pub mod plan;
pub mod platform;
mod proposal;
pub mod register;
#[cfg(test)]
mod register_tests;
mod relabel;
pub mod restriction;
pub mod retention;
mod revocations;
pub mod rotation;
mod secret_state;
pub mod secrets;
mod settings;
mod site_history;
mod state;
mod strict;
#[cfg(test)]
mod strict_tests;
pub mod table;
pub mod timeline;
pub mod topology;
pub mod transfer;
pub mod undo;
mod user;
#[cfg(test)]
mod user_tests;

use crate::compat::{FeatureVersion, effective_feature_version, load_feature_version, replay};
use crate::draft::AuditDraft;
use crate::keys;
use crate::log::entry::{CommandEntry, EFFECTS_BYTES_MAX, Effects, RESULT_OUTDATED, RESULT_WRITTEN};
use crate::log::evaluate::{PrepareEntry, PreparedEntry};
use crate::state::known_topology::KnownTopology;
use crate::state::log_writer::AuditLogWriter;
use crate::view::{StateView, invalid_data};
use admission::CommandAdmission;
use arc_swap::ArcSwap;
use bytes::Bytes;
use consensus::CommittedCommand;
use consequence::AccountConsequences;
use model::cluster::Cluster;
use model::codec::{decode, encode};
use model::{Hlc, Quota, RegionId, Tenant, TenantId};
use parking_lot::Mutex;
use register::ChangeSigners;
use state::put_tenant;
use std::io;
use std::sync::Arc;
use storage::{Batch, StateStore};
use tokio::sync::watch;

pub use command::ControlCommand;
pub use proposal::CLOSED_PROPOSALS_RETAINED;
pub use state::{ControlOutcome, ControlState, SettingsVersion};

/// The state machine of the control group.
pub struct ControlMachine {
    state_store: Arc<dyn StateStore>,
    /// The cluster description, which applies until the state has a topology.
    cluster: Arc<Cluster>,
    known_topology: KnownTopology,
    log_writer: Mutex<AuditLogWriter>,
    control: ArcSwap<ControlState>,
    changed: watch::Sender<u64>,
}

impl ControlMachine {
    pub fn open(
        state_store: Arc<dyn StateStore>,
        cluster: Arc<Cluster>,
        log_writer: AuditLogWriter,
    ) -> io::Result<Self> {
        let machine = Self {
            state_store,
            cluster,
            known_topology: log_writer.topology().clone(),
            log_writer: Mutex::new(log_writer),
            control: ArcSwap::default(),
            changed: watch::Sender::new(0),
        };
        machine.load()?;
        Ok(machine)
    }

    /// Returns the latest version of the state.
    pub fn control(&self) -> Arc<ControlState> {
        self.control.load_full()
    }

    /// The state store, for reading the audit log.
    pub fn read_store(&self) -> Arc<dyn StateStore> {
        Arc::clone(&self.state_store)
    }

    /// The size and the root hash of the audit log.
    pub fn audit_head(&self) -> (u64, [u8; 32]) {
        self.log_writer.lock().head()
    }

    /// Notifies after every applied batch.
    pub fn subscribe(&self) -> watch::Receiver<u64> {
        self.changed.subscribe()
    }

    fn load(&self) -> io::Result<()> {
        let mut control = ControlState::load(&*self.state_store, &self.cluster)?;
        control.version = self.control.load().version + 1;
        self.publish(control);
        self.log_writer.lock().reload(&*self.state_store)
    }

    fn publish(&self, control: ControlState) {
        let topology = Arc::clone(&control.topology);
        self.control.store(Arc::new(control));
        self.known_topology.update(&topology);
    }

    /// Admits a command, executes it, and records it in the audit log.
    fn execute(
        control: &mut ControlState,
        view: &mut StateView,
        log_writer: &mut AuditLogWriter,
        (feature_version, hlc): (FeatureVersion, Hlc),
        command: ControlCommand,
    ) -> ControlOutcome {
        // An `IfMatch` whose tag differs stays wrapped, and `dispatch` refuses it.
        let mut command = match command {
            ControlCommand::IfMatch { object, tag, command, .. } if control.etag(&object) == tag => *command,
            other => other,
        };
        let admitted = match feature_version >= replay::THIRD {
            true => admission::admit(control, view, &mut command, hlc.wall_ms()),
            false => Ok(CommandAdmission::default()),
        };
        let proposal = admitted.as_ref().ok().and_then(CommandAdmission::proposal_id);
        let consequences = AccountConsequences::from_command(control, feature_version, &command, proposal);
        let attestation_expiries = consequence::attestation_expiries(control, &command);
        let mut extra_drafts = Vec::new();
        let ((outcome, mut draft), admitted) = match admitted {
            Ok(admitted) => {
                let entry = (feature_version, hlc, admitted.signers);
                (Self::dispatch(control, view, log_writer, entry, command, &mut extra_drafts), admitted)
            }
            Err(refusal) => (*refusal, CommandAdmission::default()),
        };
        if let (ControlOutcome::User(user), Some(consequences)) = (&outcome, consequences) {
            extra_drafts = consequences.apply(control, view, *user, hlc.wall_ms());
        }
        site_history::save_attestation_expiries(control, view, attestation_expiries, hlc.wall_ms());
        let refused = match &outcome {
            ControlOutcome::Exists => Some("exists".into()),
            ControlOutcome::Missing => Some("missing".into()),
            ControlOutcome::Invalid(reason) | ControlOutcome::Forbidden(reason) => Some(reason.clone()),
            _ => None,
        };
        match refused {
            Some(_) => (draft.refused, extra_drafts) = (refused, Vec::new()),
            None => extra_drafts.extend(admitted.finish(control, view)),
        }
        for draft in [draft].iter().chain(&extra_drafts) {
            log_writer.append(view, draft, hlc);
        }
        outcome
    }

    /// Executes a command, and returns its outcome and its audit draft. `extra_drafts` gets the drafts of its consequences,
    /// such as grants that end, which are recorded only if it succeeds.
    fn dispatch(
        control: &mut ControlState,
        view: &mut StateView,
        log_writer: &mut AuditLogWriter,
        (feature_version, hlc, signers): (FeatureVersion, Hlc, ChangeSigners),
        command: ControlCommand,
        extra_drafts: &mut Vec<AuditDraft>,
    ) -> (ControlOutcome, AuditDraft) {
        // `None` in the log of the first release, which has no profiles.
        let profile_time_ms = (feature_version >= replay::SECOND).then(|| hlc.wall_ms());
        user::ensure_fallback_profile(control, view, profile_time_ms);
        match command {
            // The first administrator's roles are not audited as grants, because nobody granted them.
            ControlCommand::Bootstrap { key, account, draft } => {
                (bootstrap::bootstrap(control, view, key, account, profile_time_ms, feature_version), draft)
            }
            ControlCommand::CreateTenant { name, allowed_regions, continuity_class, draft } => {
                (Self::create_tenant(control, view, name, allowed_regions, continuity_class), draft)
            }
            ControlCommand::CreateTable { tenant, name, fields, draft } => {
                (table::create(control, view, tenant, name, fields), draft)
            }
            ControlCommand::CreateTableFromChanges { tenant, name, changes, draft } => {
                (table::create_from_changes(control, view, tenant, name, changes), draft)
            }
            ControlCommand::DropTable { tenant, table, draft } => {
                (table::drop(control, view, tenant, table, hlc.wall_ms()), draft)
            }
            ControlCommand::RestoreTable { tenant, name, draft } => {
                (table::restore(control, view, tenant, (&name, None), hlc.wall_ms()), draft)
            }
            ControlCommand::RestoreDropped { tenant, name, dropped_ms, draft } => {
                (table::restore(control, view, tenant, (&name, Some(dropped_ms)), hlc.wall_ms()), draft)
            }
            ControlCommand::ShareArchive { draft } => {
                view.put(keys::DATA, b"K", model::codec::encode(&()));
                control.has_shared_archive = true;
                (ControlOutcome::Done, draft)
            }
            ControlCommand::Gaps { change, draft } => (gaps::apply_change(control, view, change), draft),
            ControlCommand::ChangeTable { tenant, table, version, changes, draft } => {
                (table::alter(control, view, tenant, table, version, changes), draft)
            }
            ControlCommand::CopyTable { tenant, from, name, draft } => {
                (copy::start(control, view, (tenant, from), name, hlc.wall_ms()), draft)
            }
            ControlCommand::FinishCopy { tenant, table, draft } => (copy::finish(control, view, tenant, table), draft),
            ControlCommand::SetQuota { tenant, quota, draft } => (set_quota(control, view, tenant, quota), draft),
            ControlCommand::SetStorageQuota { tenant, quota, stored_bytes, draft } => {
                (set_quota(control, view, tenant, Quota { stored_bytes: Some(stored_bytes), ..quota }), draft)
            }
            ControlCommand::CreateUser { account, draft } => {
                (user::create(control, view, account, profile_time_ms), draft)
            }
            ControlCommand::UpdateUser { account, draft } => {
                (user::update(control, view, account, profile_time_ms), draft)
            }
            ControlCommand::UpsertUser { account, profile, draft } => {
                (user::upsert(control, view, account, profile, profile_time_ms), draft)
            }
            ControlCommand::SetAccessPolicy { tenant, policy, draft } => {
                let previous_policy = control.access.policy(tenant);
                let outcome = access::set_policy(control, view, tenant, policy);
                if outcome == ControlOutcome::Done && feature_version >= replay::THIRD {
                    access::require_attestations(control, view, (tenant, None));
                    extra_drafts.extend(access::on_policy_change(
                        control,
                        view,
                        (tenant, &previous_policy),
                        hlc.wall_ms(),
                        &draft,
                    ));
                }
                (outcome, draft)
            }
            ControlCommand::Strict { tenant, change, draft } => {
                (strict::apply_change(control, view, tenant, change, hlc.wall_ms()), draft)
            }
            ControlCommand::DecideProposal { proposal, actor, is_approved, draft } => {
                (proposal::decide(control, view, proposal, (actor, is_approved), hlc.wall_ms()), draft)
            }
            ControlCommand::SignLog { tenant, kind, region, until_ms, draft } => {
                (access::sign_log(control, view, (tenant, kind, region), until_ms, access::ReviewMarks::new()), draft)
            }
            ControlCommand::SignMarkedLog { log, until_ms, marks, draft } => {
                (access::sign_log(control, view, log, until_ms, marks), draft)
            }
            ControlCommand::Access { access_command: subcommand, mut draft } => {
                let outcome;
                (outcome, *extra_drafts) = access::execute(control, view, &subcommand, hlc.wall_ms(), &mut draft);
                (outcome, draft)
            }
            ControlCommand::IfMatch { draft, .. } => (ControlOutcome::Exists, draft),
            ControlCommand::PurgeGrants { tenant, mut draft } => {
                (ended_grants::purge(control, view, tenant, hlc.wall_ms(), &mut draft), draft)
            }
            ControlCommand::Settings { version, draft, .. } => {
                (settings::store(control, view, SettingsVersion { at_ms: hlc.wall_ms(), ..*version }), draft)
            }
            ControlCommand::Plan { actor, change, mut draft } => {
                (plan::apply_change(control, view, (actor, change), &mut draft, hlc.wall_ms()), draft)
            }
            ControlCommand::Audit(draft) => (ControlOutcome::Done, draft),
            ControlCommand::Register { tenant, changes, draft } => {
                let topology = Arc::clone(&control.topology);
                let now_ms = restriction::change_time_ms(control, tenant, &changes, hlc.wall_ms());
                let outcome =
                    register::apply_changes(control, view, &topology.cluster, (tenant, changes), (signers, now_ms));
                if outcome == ControlOutcome::Done {
                    extra_drafts.extend(register::purge(control, view, tenant, now_ms, &draft));
                }
                (outcome, draft)
            }
            ControlCommand::CreateDrillTenant { draft } => (Self::create_drill_tenant(control, view), draft),
            ControlCommand::CreateProbeTenant { draft } => (Self::create_probe_tenant(control, view), draft),
            ControlCommand::ChangeRetention { changes, draft }
                if destroy::has_late_hold(control, &changes, hlc.wall_ms()) =>
            {
                let reason = "the tenant is deleted and can no longer be restored, so the hold comes too late";
                (ControlOutcome::Invalid(reason.into()), draft)
            }
            ControlCommand::ChangeRetention { changes, draft } => {
                (retention::apply_changes(control, view, changes), draft)
            }
            ControlCommand::Erase { change, draft } => {
                let regions: Vec<RegionId> = control.topology.cluster.regions.iter().map(|region| region.id).collect();
                (erasure::apply_change(control, view, change, hlc.wall_ms(), &regions), draft)
            }
            ControlCommand::Destroy { target, draft } => (destroy::decide(control, view, target, hlc.wall_ms()), draft),
            ControlCommand::CreateRestoredTable { tenant, name, changes, source, draft } => {
                (lineage::create_restored(control, view, tenant, name, changes, source), draft)
            }
            ControlCommand::SwapTables { tenant, tables, draft } => {
                (lineage::swap(control, view, tenant, tables, hlc.wall_ms()), draft)
            }
            ControlCommand::RotateKeys { change, draft } => {
                (rotation::apply_change(control, view, change, hlc.wall_ms()), draft)
            }
            ControlCommand::TruncateAuditLog { before, draft } => {
                (ControlOutcome::Done, draft.with_first_entry(log_writer.truncate(view, before)))
            }
            ControlCommand::Topology { update, draft } => {
                (topology::replace(control, view, *update, hlc.wall_ms()), draft)
            }
            ControlCommand::Secrets { secret_command: subcommand, draft } => {
                (secrets::apply_change(control, view, subcommand.change, (feature_version, hlc.wall_ms())), draft)
            }
            ControlCommand::StartIncarnation { region, configured, draft } => {
                (bootstrap::start_incarnation(control, view, region, configured), draft)
            }
        }
    }

    /// Creates the tenant of drills, in all regions. Its continuity class is the least demanding, so it causes no extra
    /// backups.
    fn create_drill_tenant(control: &mut ControlState, view: &mut StateView) -> ControlOutcome {
        let regions = control.topology.cluster.regions.iter().map(|region| region.id);
        let regions = regions.filter(|region| control.topology.is_serving(*region)).collect();
        let outcome = Self::create_tenant(control, view, register::DRILL_TENANT.into(), regions, 3);
        if let ControlOutcome::Tenant(tenant) = &outcome {
            view.put(keys::DATA, b"D", encode(&tenant.id));
            control.drill_tenant = Some(tenant.id);
        }
        outcome
    }

    /// Creates the tenant of the probes, in all regions and in strict mode.
    fn create_probe_tenant(control: &mut ControlState, view: &mut StateView) -> ControlOutcome {
        let regions = control.topology.cluster.regions.iter().map(|region| region.id);
        let regions = regions.filter(|region| control.topology.is_serving(*region)).collect();
        let outcome = Self::create_tenant(control, view, register::PROBE_TENANT.into(), regions, 3);
        if let ControlOutcome::Tenant(tenant) = &outcome {
            view.put(keys::DATA, b"i", encode(&tenant.id));
            control.probe_tenant = Some(tenant.id);
            strict::apply_change(control, view, tenant.id, identity::strict::StrictChange::Enable, 0);
        }
        outcome
    }

    fn create_tenant(
        control: &mut ControlState,
        view: &mut StateView,
        name: String,
        allowed_regions: Vec<RegionId>,
        continuity_class: u8,
    ) -> ControlOutcome {
        if control.tenant_ids.contains_key(&name) {
            return ControlOutcome::Exists;
        }
        if let Err(error) = model::schema::check_name(&name) {
            return ControlOutcome::Invalid(error.to_string());
        }
        if allowed_regions.is_empty()
            || allowed_regions.iter().any(|region| !control.topology.is_serving(*region))
            || continuity_class > 3
        {
            return ControlOutcome::Invalid("a tenant needs existing regions and a continuity class of 0 to 3".into());
        }
        // `ids_from` skips the ids that may have been used before a restore.
        let next_id =
            control.tenants.last_key_value().map_or(1, |(id, _)| id.get() + 1).max(control.timeline.ids_from.into());
        let tenant = Tenant { id: TenantId::new(next_id), name, allowed_regions, continuity_class, tables: Vec::new() };
        put_tenant(control, view, tenant.clone());
        ControlOutcome::Tenant(tenant)
    }
}

fn set_quota(control: &mut ControlState, view: &mut StateView, tenant: TenantId, quota: Quota) -> ControlOutcome {
    let Some(existing) = control.tenants.get(&tenant).filter(|_| tenant != TenantId::PLATFORM) else {
        return ControlOutcome::Missing;
    };
    let row = quota.stored_bytes.map_or_else(|| encode(&(tenant, quota)), |bytes| encode(&(tenant, quota, bytes)));
    view.put(keys::DATA, [b"q".as_slice(), &tenant.get().to_be_bytes()].concat(), row);
    control.quotas.insert(tenant, quota);
    ControlOutcome::Tenant(Tenant::clone(existing))
}

impl ControlMachine {
    /// Executes the commands of an entry, and returns their encoded outcomes.
    fn execute_all(
        entry: &CommandEntry,
        control: &mut ControlState,
        view: &mut StateView,
        log_writer: &mut AuditLogWriter,
    ) -> Vec<Bytes> {
        let hlc = log_writer.advance_clock(entry.feature_version, entry.wall_ms);
        let execute = |command: &Bytes| match decode(command) {
            Ok(command) => Self::execute(control, view, log_writer, (entry.feature_version, hlc), command),
            Err(_) => ControlOutcome::Invalid("the command cannot be read".into()),
        };
        let outcomes = entry.commands.iter().map(execute).map(|outcome| encode(&outcome).into()).collect();
        log_writer.save(view);
        outcomes
    }

    /// Applies one entry. Returns [`RESULT_WRITTEN`] or [`RESULT_OUTDATED`] for effects, and the encoded outcomes for commands.
    fn apply_entry(
        &self,
        committed: &CommittedCommand<'_>,
        control: &mut ControlState,
        position: Vec<u8>,
    ) -> io::Result<Bytes> {
        let mut log_writer = self.log_writer.lock();
        let mut has_deleted = false;
        let (mut batch, result) = match Effects::decode(committed.command)? {
            // Effects are valid only directly after the entry on whose state they were evaluated.
            Some(effects) if !effects.is_valid_at(committed.index) => return Ok(Bytes::from_static(RESULT_OUTDATED)),
            Some(effects) => {
                let mut batch = Batch::default();
                batch.append(&effects.writes)?;
                for (_, key, update) in batch.writes().filter(|(keyspace, ..)| *keyspace == keys::DATA) {
                    match update.value() {
                        Some(value) => control.load_row(key, value)?,
                        None => has_deleted = true,
                    }
                }
                (batch, Bytes::from_static(RESULT_WRITTEN))
            }
            None => {
                let entry = CommandEntry::decode(committed.command).map_err(invalid_data)?;
                let mut view = StateView::new(Arc::clone(&self.state_store));
                log_writer.start_replayed_entry(entry.nonce);
                let outcomes = Self::execute_all(&entry, control, &mut view, &mut log_writer);
                (view.take_batch(), encode(&outcomes).into())
            }
        };
        batch.put(keys::META, keys::META_POSITION, position);
        self.state_store.write(batch)?;
        // `load_row` cannot remove an object, so a deletion reloads the whole state.
        if has_deleted {
            *control =
                ControlState { version: control.version, ..ControlState::load(&*self.state_store, &self.cluster)? };
        }
        log_writer.reload(&*self.state_store)?;
        Ok(result)
    }
}

impl PrepareEntry for ControlMachine {
    /// Executes the commands on a copy of the state, and proposes their writes (effects). Proposes the commands
    /// themselves if the effects are too large.
    fn prepare(&self, base: u64, mut entry: CommandEntry) -> io::Result<PreparedEntry> {
        entry.feature_version = effective_feature_version(entry.feature_version, &*self.state_store)?;
        let mut log_writer = self.log_writer.lock().clone();
        let mut control = ControlState::clone(&self.control.load());
        let mut view = StateView::new(Arc::clone(&self.state_store));
        log_writer.start_entry(entry.nonce);
        let outcomes = Self::execute_all(&entry, &mut control, &mut view, &mut log_writer);
        view.put(keys::META, keys::META_FEATURE_VERSION, encode(&entry.feature_version));
        dialect::preserve_on_upgrade(&mut view, &self.control.load(), entry.feature_version);
        // Nodes of older releases cannot decode this row and stop, instead of leading by their own rules.
        if entry.feature_version > control.feature_version {
            view.put(keys::DATA, b"E", encode(&entry.feature_version));
        }
        if view.size_bytes() > EFFECTS_BYTES_MAX {
            return Ok(PreparedEntry::from_commands(&entry));
        }
        let mut batch = view.take_batch();
        // Log the old rows for point-in-time restores, unless the entry ends a tenant's erasure.
        let is_erasure = control.erased_tenants().count() > self.control.load().erased_tenants().count();
        undo::record_batch(&*self.state_store, &mut batch, (self.audit_head().0, entry.wall_ms), is_erasure)?;
        let effects =
            Effects { base_index: base, wall_ms: entry.wall_ms, nonce: entry.nonce, writes: batch.as_bytes().into() };
        // Not compressed: the size would leak information about the secrets of accounts.
        Ok(PreparedEntry::from_effects(effects.encode(), outcomes))
    }
}

impl consensus::StateMachine for ControlMachine {
    fn apply(&self, commands: &[CommittedCommand<'_>], position: &dyn Fn(usize) -> Vec<u8>) -> io::Result<Vec<Bytes>> {
        let mut control = ControlState::clone(&self.control.load());
        let apply = |(committed, applied_count)| self.apply_entry(committed, &mut control, position(applied_count));
        let results = commands.iter().zip(1..).map(apply).collect::<io::Result<_>>()?;
        let mut batch = Batch::default();
        batch.put(keys::META, keys::META_POSITION, position(commands.len()));
        self.state_store.write(batch)?;
        if !commands.is_empty() {
            control.feature_version = load_feature_version(&*self.state_store)?;
            control.version += 1;
            self.publish(control);
            self.changed.send_modify(|count| *count += 1);
        }
        Ok(results)
    }

    fn position(&self) -> io::Result<Option<Vec<u8>>> {
        self.state_store.get(keys::META, keys::META_POSITION)
    }

    fn state_store(&self) -> Arc<dyn StateStore> {
        Arc::clone(&self.state_store)
    }

    fn reload(&self) -> io::Result<()> {
        self.load()
    }
}
