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
mod begin;
mod categories;
mod change;
mod command;
mod concern;
mod consequence;
mod copy;
pub mod destroy;
mod dialect;
pub mod duty;
mod effective;
mod ended;
pub mod erasure;
mod evolve;
mod expiry;
pub mod follow_up;
pub mod gaps;
pub mod instructions;
mod load;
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
pub mod source;
mod state;
mod strict;
#[cfg(test)]
mod strict_tests;
pub mod table;
pub mod tag;
pub mod timeline;
pub mod topology;
pub mod transfer;
pub mod undo;
mod user;
#[cfg(test)]
mod user_tests;

use crate::compat::{Edition, edition, replay, stored_edition};
use crate::draft::AuditDraft;
use crate::keys;
use crate::log::entry::{EFFECTS_BYTES_MAX, Effects, Entry, OUTDATED, WRITTEN};
use crate::log::evaluate::{Prepare, Prepared};
use crate::state::known_topology::KnownTopology;
use crate::state::log_writer::AuditLogWriter;
use crate::view::{View, invalid};
use admission::Admitted;
use arc_swap::ArcSwap;
use bytes::Bytes;
use consensus::CommittedCommand;
use consequence::Consequences;
use model::cluster::Cluster;
use model::codec::{decode, encode};
use model::{Hlc, Quota, RegionId, Tenant, TenantId};
use parking_lot::Mutex;
use register::Signatures;
use state::put_tenant;
use std::io;
use std::sync::Arc;
use storage::{Batch, StateStore};
use tokio::sync::watch;

pub use command::ControlCommand;
pub use proposal::CLOSED_KEPT;
pub use state::{Control, ControlOutcome, SettingsVersion};

/// The state machine of the control group.
pub struct ControlMachine {
    space: Arc<dyn StateStore>,
    /// The cluster description, which applies until the state has a topology.
    cluster: Arc<Cluster>,
    known: KnownTopology,
    log_writer: Mutex<AuditLogWriter>,
    control: ArcSwap<Control>,
    changed: watch::Sender<u64>,
}

impl ControlMachine {
    pub fn open(space: Arc<dyn StateStore>, cluster: Arc<Cluster>, log_writer: AuditLogWriter) -> io::Result<Self> {
        let machine = Self {
            space,
            cluster,
            known: log_writer.topology().clone(),
            log_writer: Mutex::new(log_writer),
            control: ArcSwap::default(),
            changed: watch::Sender::new(0),
        };
        machine.load()?;
        Ok(machine)
    }

    /// Returns the latest version of the state.
    pub fn control(&self) -> Arc<Control> {
        self.control.load_full()
    }

    /// The state store, for reading the audit log.
    pub fn read_space(&self) -> Arc<dyn StateStore> {
        Arc::clone(&self.space)
    }

    /// The size and the root hash of the audit log.
    pub fn audit_head(&self) -> (u64, [u8; 32]) {
        self.log_writer.lock().head()
    }

    /// Notifies after every applied batch.
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.changed.subscribe()
    }

    fn load(&self) -> io::Result<()> {
        let mut control = Control::load(&*self.space, &self.cluster)?;
        control.version = self.control.load().version + 1;
        self.publish(control);
        self.log_writer.lock().reload(&*self.space)
    }

    fn publish(&self, control: Control) {
        let topology = Arc::clone(&control.topology);
        self.control.store(Arc::new(control));
        self.known.learn(&topology);
    }

    /// Admits a command, executes it, and records it in the audit log.
    fn execute(
        control: &mut Control,
        view: &mut View,
        log_writer: &mut AuditLogWriter,
        (edition, hlc): (Edition, Hlc),
        command: ControlCommand,
    ) -> ControlOutcome {
        // An `IfMatch` whose tag differs stays wrapped, and `dispatch` refuses it.
        let mut command = match command {
            ControlCommand::IfMatch { object, tag, command, .. } if control.tag(&object) == tag => *command,
            other => other,
        };
        let admitted = match edition >= replay::THIRD {
            true => admission::admit(control, view, &mut command, hlc.wall_ms()),
            false => Ok(Admitted::default()),
        };
        let proposal = admitted.as_ref().ok().and_then(Admitted::proposal);
        let consequences = Consequences::of(control, edition, &command, proposal);
        let attested = consequence::attestations_before(control, &command);
        let mut more = Vec::new();
        let ((outcome, mut draft), admitted) = match admitted {
            Ok(admitted) => {
                let entry = (edition, hlc, admitted.signatures);
                (Self::dispatch(control, view, log_writer, entry, command, &mut more), admitted)
            }
            Err(refusal) => (*refusal, Admitted::default()),
        };
        if let (ControlOutcome::User(user), Some(consequences)) = (&outcome, consequences) {
            more = consequences.apply(control, view, *user, hlc.wall_ms());
        }
        site_history::keep_attestations(control, view, attested, hlc.wall_ms());
        let refused = match &outcome {
            ControlOutcome::Exists => Some("exists".into()),
            ControlOutcome::Missing => Some("missing".into()),
            ControlOutcome::Invalid(reason) | ControlOutcome::Forbidden(reason) => Some(reason.clone()),
            _ => None,
        };
        match refused {
            Some(_) => (draft.refused, more) = (refused, Vec::new()),
            None => more.extend(admitted.finish(control, view)),
        }
        for draft in [draft].iter().chain(&more) {
            log_writer.record(view, draft, hlc);
        }
        outcome
    }

    /// Executes a command, and returns its outcome and its audit draft. `more` gets the drafts of its consequences,
    /// such as grants that end, which are recorded only if it succeeds.
    fn dispatch(
        control: &mut Control,
        view: &mut View,
        log_writer: &mut AuditLogWriter,
        (edition, hlc, signatures): (Edition, Hlc, Signatures),
        command: ControlCommand,
        more: &mut Vec<AuditDraft>,
    ) -> (ControlOutcome, AuditDraft) {
        // `None` in the log of the first release, which has no profiles.
        let since = (edition >= replay::SECOND).then(|| hlc.wall_ms());
        user::begin_profiles(control, view, since);
        match command {
            // The first administrator's roles are not audited as grants, because nobody granted them.
            ControlCommand::Bootstrap { key, account, draft } => {
                (begin::bootstrap(control, view, key, account, since, edition), draft)
            }
            ControlCommand::CreateTenant { name, allowed_regions, continuity_class, draft } => {
                (Self::create_tenant(control, view, name, allowed_regions, continuity_class), draft)
            }
            ControlCommand::CreateTable { tenant, name, fields, draft } => {
                (table::create(control, view, tenant, name, fields), draft)
            }
            ControlCommand::MakeTable { tenant, name, changes, draft } => {
                (table::make(control, view, tenant, name, changes), draft)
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
                (ControlOutcome::Noted, draft)
            }
            ControlCommand::Gaps { change, draft } => (gaps::change(control, view, change), draft),
            ControlCommand::ChangeTable { tenant, table, version, changes, draft } => {
                (table::change(control, view, tenant, table, version, changes), draft)
            }
            ControlCommand::CopyTable { tenant, from, name, draft } => {
                (copy::begin(control, view, (tenant, from), name, hlc.wall_ms()), draft)
            }
            ControlCommand::FinishCopy { tenant, table, draft } => (copy::finish(control, view, tenant, table), draft),
            ControlCommand::SetQuota { tenant, quota, draft } => (set_quota(control, view, tenant, quota), draft),
            ControlCommand::SetStorageQuota { tenant, quota, stored_bytes, draft } => {
                (set_quota(control, view, tenant, Quota { stored_bytes: Some(stored_bytes), ..quota }), draft)
            }
            ControlCommand::CreateUser { account, draft } => (user::create(control, view, account, since), draft),
            ControlCommand::UpdateUser { account, draft } => (user::update(control, view, account, since), draft),
            ControlCommand::KeepUser { account, profile, draft } => {
                (user::upsert(control, view, account, profile, since), draft)
            }
            ControlCommand::SetConcept { tenant, concept, draft } => {
                let before = control.access.concept(tenant);
                let outcome = access::set_concept(control, view, tenant, concept);
                if outcome == ControlOutcome::Noted && edition >= replay::THIRD {
                    access::bind(control, view, (tenant, None));
                    more.extend(access::keep_signed(control, view, (tenant, &before), hlc.wall_ms(), &draft));
                }
                (outcome, draft)
            }
            ControlCommand::Strict { tenant, change, draft } => {
                (strict::change(control, view, tenant, change, hlc.wall_ms()), draft)
            }
            ControlCommand::Decide { proposal, by, is_approved, draft } => {
                (proposal::decide(control, view, proposal, (by, is_approved), hlc.wall_ms()), draft)
            }
            ControlCommand::SignLog { tenant, kind, region, until_ms, draft } => {
                (access::sign_log(control, view, (tenant, kind, region), until_ms, access::ReviewMarks::new()), draft)
            }
            ControlCommand::SignMarkedLog { log, until_ms, marks, draft } => {
                (access::sign_log(control, view, log, until_ms, marks), draft)
            }
            ControlCommand::Access { order, mut draft } => {
                let outcome;
                (outcome, *more) = access::order(control, view, &order, hlc.wall_ms(), &mut draft);
                (outcome, draft)
            }
            ControlCommand::IfMatch { draft, .. } => (ControlOutcome::Exists, draft),
            ControlCommand::PurgeAccesses { tenant, mut draft } => {
                (ended::purge(control, view, tenant, hlc.wall_ms(), &mut draft), draft)
            }
            ControlCommand::Settings { version, draft, .. } => {
                (settings::store(control, view, SettingsVersion { at_ms: hlc.wall_ms(), ..*version }), draft)
            }
            ControlCommand::Plan { by, change, mut draft } => {
                (plan::change(control, view, (by, change), &mut draft, hlc.wall_ms()), draft)
            }
            ControlCommand::Audit(draft) => (ControlOutcome::Noted, draft),
            ControlCommand::Register { tenant, changes, draft } => {
                let topology = Arc::clone(&control.topology);
                let now_ms = restriction::time_of(control, tenant, &changes, hlc.wall_ms());
                let outcome =
                    register::change(control, view, &topology.cluster, (tenant, changes), (signatures, now_ms));
                if outcome == ControlOutcome::Noted {
                    more.extend(register::purge(control, view, tenant, now_ms, &draft));
                }
                (outcome, draft)
            }
            ControlCommand::CreateDrillTenant { draft } => (Self::create_drill_tenant(control, view), draft),
            ControlCommand::CreateProbeTenant { draft } => (Self::create_probe_tenant(control, view), draft),
            ControlCommand::Retain { changes, draft } if destroy::is_late(control, &changes, hlc.wall_ms()) => {
                let why = "the tenant is deleted and can no longer be restored, so the hold comes too late";
                (ControlOutcome::Invalid(why.into()), draft)
            }
            ControlCommand::Retain { changes, draft } => (retention::change(control, view, changes), draft),
            ControlCommand::Erase { change, draft } => {
                let regions: Vec<RegionId> = control.topology.cluster.regions.iter().map(|region| region.id).collect();
                (erasure::change(control, view, change, hlc.wall_ms(), &regions), draft)
            }
            ControlCommand::Destroy { data, draft } => (destroy::decide(control, view, data, hlc.wall_ms()), draft),
            ControlCommand::MakeRestored { tenant, name, changes, source, draft } => {
                (source::make_restored(control, view, tenant, name, changes, source), draft)
            }
            ControlCommand::SwapTables { tenant, tables, draft } => {
                (source::swap(control, view, tenant, tables, hlc.wall_ms()), draft)
            }
            ControlCommand::Rotate { change, draft } => (rotation::change(control, view, change, hlc.wall_ms()), draft),
            ControlCommand::Truncate { before, draft } => {
                (ControlOutcome::Noted, draft.with_first(log_writer.truncate(view, before)))
            }
            ControlCommand::Topology { update, draft } => {
                (topology::replace(control, view, *update, hlc.wall_ms()), draft)
            }
            ControlCommand::Secrets { order, draft } => {
                (secrets::change(control, view, order.change, (edition, hlc.wall_ms())), draft)
            }
            ControlCommand::BeginAnew { region, described, draft } => {
                (begin::begin_anew(control, view, region, described), draft)
            }
        }
    }

    /// Creates the tenant of drills, in all regions. Its continuity class is the least demanding, so it causes no extra
    /// backups.
    fn create_drill_tenant(control: &mut Control, view: &mut View) -> ControlOutcome {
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
    fn create_probe_tenant(control: &mut Control, view: &mut View) -> ControlOutcome {
        let regions = control.topology.cluster.regions.iter().map(|region| region.id);
        let regions = regions.filter(|region| control.topology.is_serving(*region)).collect();
        let outcome = Self::create_tenant(control, view, register::PROBE_TENANT.into(), regions, 3);
        if let ControlOutcome::Tenant(tenant) = &outcome {
            view.put(keys::DATA, b"i", encode(&tenant.id));
            control.probe_tenant = Some(tenant.id);
            strict::change(control, view, tenant.id, identity::strict::StrictChange::Enable, 0);
        }
        outcome
    }

    fn create_tenant(
        control: &mut Control,
        view: &mut View,
        name: String,
        allowed: Vec<RegionId>,
        class: u8,
    ) -> ControlOutcome {
        if control.tenant_ids.contains_key(&name) {
            return ControlOutcome::Exists;
        }
        if let Err(error) = model::schema::check_name(&name) {
            return ControlOutcome::Invalid(error.to_string());
        }
        if allowed.is_empty() || allowed.iter().any(|region| !control.topology.is_serving(*region)) || class > 3 {
            return ControlOutcome::Invalid("a tenant needs existing regions and a continuity class of 0 to 3".into());
        }
        // `ids_from` skips the ids that may have been used before a restore.
        let next =
            control.tenants.last_key_value().map_or(1, |(id, _)| id.get() + 1).max(control.timeline.ids_from.into());
        let tenant = Tenant {
            id: TenantId::new(next),
            name,
            allowed_regions: allowed,
            continuity_class: class,
            tables: Vec::new(),
        };
        put_tenant(control, view, tenant.clone());
        ControlOutcome::Tenant(tenant)
    }
}

fn set_quota(control: &mut Control, view: &mut View, tenant: TenantId, quota: Quota) -> ControlOutcome {
    let Some(found) = control.tenants.get(&tenant).filter(|_| tenant != TenantId::PLATFORM) else {
        return ControlOutcome::Missing;
    };
    let row = quota.stored_bytes.map_or_else(|| encode(&(tenant, quota)), |bytes| encode(&(tenant, quota, bytes)));
    view.put(keys::DATA, [b"q".as_slice(), &tenant.get().to_be_bytes()].concat(), row);
    control.quotas.insert(tenant, quota);
    ControlOutcome::Tenant(Tenant::clone(found))
}

impl ControlMachine {
    /// Executes the commands of an entry, and returns their encoded outcomes.
    fn execute_all(
        entry: &Entry,
        control: &mut Control,
        view: &mut View,
        log_writer: &mut AuditLogWriter,
    ) -> Vec<Bytes> {
        let hlc = log_writer.advance(entry.edition, entry.wall_ms);
        let execute = |command: &Bytes| match decode(command) {
            Ok(command) => Self::execute(control, view, log_writer, (entry.edition, hlc), command),
            Err(_) => ControlOutcome::Invalid("the command cannot be read".into()),
        };
        let outcomes = entry.commands.iter().map(execute).map(|outcome| encode(&outcome).into()).collect();
        log_writer.save(view);
        outcomes
    }

    /// Applies one entry. Returns [`WRITTEN`] or [`OUTDATED`] for effects, and the encoded outcomes for commands.
    fn apply_one(
        &self,
        committed: &CommittedCommand<'_>,
        control: &mut Control,
        position: Vec<u8>,
    ) -> io::Result<Bytes> {
        let mut log_writer = self.log_writer.lock();
        let mut has_deleted = false;
        let (mut batch, result) = match Effects::decode(committed.command)? {
            // Effects are valid only directly after the entry on whose state they were evaluated.
            Some(effects) if !effects.follow(committed.index) => return Ok(Bytes::from_static(OUTDATED)),
            Some(effects) => {
                let mut batch = Batch::default();
                batch.append(&effects.writes)?;
                for (_, key, update) in batch.writes().filter(|(keyspace, ..)| *keyspace == keys::DATA) {
                    match update.value() {
                        Some(value) => control.load_row(key, value)?,
                        None => has_deleted = true,
                    }
                }
                (batch, Bytes::from_static(WRITTEN))
            }
            None => {
                let entry = Entry::decode(committed.command).map_err(invalid)?;
                let mut view = View::new(Arc::clone(&self.space));
                log_writer.begin_replayed(entry.nonce);
                let outcomes = Self::execute_all(&entry, control, &mut view, &mut log_writer);
                (view.take_batch(), encode(&outcomes).into())
            }
        };
        batch.put(keys::META, keys::META_POSITION, position);
        self.space.write(batch)?;
        // `load_row` cannot remove an object, so a deletion reloads the whole state.
        if has_deleted {
            *control = Control { version: control.version, ..Control::load(&*self.space, &self.cluster)? };
        }
        log_writer.reload(&*self.space)?;
        Ok(result)
    }
}

impl Prepare for ControlMachine {
    /// Executes the commands on a copy of the state, and proposes their writes (effects). Proposes the commands
    /// themselves if the effects are too large.
    fn prepare(&self, base: u64, mut entry: Entry) -> io::Result<Prepared> {
        entry.edition = edition(entry.edition, &*self.space)?;
        let mut log_writer = self.log_writer.lock().clone();
        let mut control = Control::clone(&self.control.load());
        let mut view = View::new(Arc::clone(&self.space));
        log_writer.begin(entry.nonce);
        let outcomes = Self::execute_all(&entry, &mut control, &mut view, &mut log_writer);
        view.put(keys::META, keys::META_EDITION, encode(&entry.edition));
        dialect::keep(&mut view, &self.control.load(), entry.edition);
        // Nodes of older releases cannot decode this row and stop, instead of leading by their own rules.
        if entry.edition > control.edition {
            view.put(keys::DATA, b"E", encode(&entry.edition));
        }
        if view.size_bytes() > EFFECTS_BYTES_MAX {
            return Ok(Prepared::commands(&entry));
        }
        let mut batch = view.take_batch();
        // Log the old rows for point-in-time restores, unless the entry ends a tenant's erasure.
        let is_erasure = control.erased_tenants().count() > self.control.load().erased_tenants().count();
        undo::log(&*self.space, &mut batch, (self.audit_head().0, entry.wall_ms), is_erasure)?;
        let effects = Effects { base, wall_ms: entry.wall_ms, nonce: entry.nonce, writes: batch.as_bytes().into() };
        // Not compressed: the size would leak information about the secrets of accounts.
        Ok(Prepared::effects(effects.encode(), outcomes))
    }
}

impl consensus::StateMachine for ControlMachine {
    fn apply(&self, commands: &[CommittedCommand<'_>], position: &dyn Fn(usize) -> Vec<u8>) -> io::Result<Vec<Bytes>> {
        let mut control = Control::clone(&self.control.load());
        let apply = |(committed, done)| self.apply_one(committed, &mut control, position(done));
        let results = commands.iter().zip(1..).map(apply).collect::<io::Result<_>>()?;
        let mut batch = Batch::default();
        batch.put(keys::META, keys::META_POSITION, position(commands.len()));
        self.space.write(batch)?;
        if !commands.is_empty() {
            control.edition = stored_edition(&*self.space)?;
            control.version += 1;
            self.publish(control);
            self.changed.send_modify(|count| *count += 1);
        }
        Ok(results)
    }

    fn position(&self) -> io::Result<Option<Vec<u8>>> {
        self.space.get(keys::META, keys::META_POSITION)
    }

    fn state_store(&self) -> Arc<dyn StateStore> {
        Arc::clone(&self.space)
    }

    fn reload(&self) -> io::Result<()> {
        self.load()
    }
}
