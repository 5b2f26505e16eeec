//! The incident cache of a node. Incidents are built from their stored changes once, and then kept up to date.
//!
//! Old settled incidents are evicted, and reloaded on demand. Stored alerts are not cached; see [`StoredAlert`].
//!
//! Invariant: readers never see a change that is not stored. A writer holds the lock from applying a change in memory
//! until it is stored; if storing fails or is interrupted, the cache is left empty and is read again.

use super::escalation::policy::policy_document;
use crate::detection::record::{COUNT, ENTITIES, LAST_MS, SUPERSEDED_BY, decode_entities, is_of_control};
use api::ApiResult;
use api::problem::Problem;
use detection::rules::TENANT_FIELD;
use detection::{Alert, AlertId, Entity, EntityCounts, EntityKind, IncidentId, VersionId, entity};
use incidents::{Change, ChangeKind, Incident, IncidentEffect, IncidentEngine, IncidentIndex, IncidentInput};
use machine::command::{
    Command, IdempotencyToken, Outcome, RecordOperation, RecordSelection, RecordTransaction, RowUpdate,
    TransactionRefusal, WriteCondition,
};
use machine::control::platform::{self, JSON_FIELD};
use machine::draft::AuditDraft;
use model::{FieldState, Record, TenantId, Value, VersionVector};
use replica::Node;
use replica::leases::handle::{LeaseHandle, LeaseLost};
use replica::platform::{platform_transaction, put_json_operation};
use replica::problems::{internal_problem, submit_problem};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The incidents in memory, and the keys of the stored changes that they contain.
#[derive(Default)]
pub struct CacheState {
    /// The incidents that are not evicted; `None` until the first refresh.
    engine: Option<IncidentEngine>,
    /// The keys of the stored changes that were applied, including those of evicted incidents.
    known: BTreeSet<String>,
    /// The platform's version vector at the last refresh. While it is current, there is nothing new to read.
    read_at: Option<VersionVector>,
    /// The revision of the policy document that configures how alerts join incidents.
    policy: Option<u64>,
    /// The tenants that, under this policy, own the incidents of the alerts shared with them.
    by_tenant: BTreeSet<Arc<str>>,
    /// The maximum number of settled incidents in memory, if a test sets it.
    settled_max: Option<usize>,
}

/// The changes that follow from some inputs. They are applied in memory, but not stored yet.
pub(crate) struct Decided {
    /// One transaction for each input that changes something.
    pub(crate) writes: Vec<RecordTransaction>,
    pub(crate) effects: Vec<IncidentEffect>,
    /// The alerts that are too large for any incident.
    pub(crate) oversized: Vec<AlertId>,
}

impl CacheState {
    /// Applies changes that were stored since the last call, in this region or in another.
    pub(crate) fn refresh(&mut self, node: &Node) -> ApiResult<&mut IncidentEngine> {
        let machine = &node.home_group().machine;
        // Read before the records, which are therefore at least as new.
        let now = machine.vector(node.tenant_partition(TenantId::PLATFORM));
        let options = self.options(node);
        let engine = self.engine.get_or_insert_with(|| IncidentEngine::new(options));
        if self.read_at.as_ref() != Some(&now) {
            let unknown = changes(node, |key| !self.known.contains(key))?;
            let (keys, changes): (Vec<String>, Vec<Change>) = unknown.into_iter().unzip();
            let missing = changes.iter().flat_map(concerns).filter(|id| engine.get(*id).is_none());
            // Another node may have changed an evicted incident. The new changes then need the earlier ones.
            let is_evicted = missing.into_iter().any(|id| has_known(&self.known, id));
            engine.restore(changes);
            self.known.extend(keys);
            self.read_at = Some(now);
            if is_evicted {
                self.reload(node)?;
            }
        }
        self.engine.as_mut().ok_or(Problem::Internal)
    }

    fn options(&self, node: &Node) -> incidents::EngineOptions {
        let defaults = incidents::EngineOptions::default();
        let closed_max = self.settled_max.unwrap_or(defaults.closed_max);
        incidents::EngineOptions { region: node.region.id, closed_max, ..defaults }
    }

    /// Applies the current policy document's settings for joining alerts.
    fn apply_policy(&mut self, node: &Node) -> ApiResult<()> {
        let Some(document) = policy_document(node)? else { return Ok(()) };
        if self.policy != Some(document.revision) {
            self.policy = Some(document.revision);
            if let Ok(config) = document.config() {
                let window_ms = config.join_window_ms.unwrap_or(incidents::JOIN_WINDOW_MS);
                self.refresh(node)?.set_join_options(config.join_stop_list, window_ms);
                self.by_tenant = config.join_by_tenant;
            }
        }
        Ok(())
    }

    /// Reads all changes again, including those of incidents that were settled long ago.
    fn reload(&mut self, node: &Node) -> ApiResult<&mut IncidentEngine> {
        let options = self.options(node);
        let (keys, changes): (Vec<String>, Vec<Change>) = changes(node, |_| true)?.into_iter().unzip();
        self.policy = None;
        let engine = self.engine.insert(IncidentEngine::new(options));
        engine.restore(changes);
        self.known.extend(keys);
        Ok(engine)
    }

    /// Like [`CacheState::refresh`], but also loads the given incident if it is no longer in memory.
    pub(crate) fn refresh_with(&mut self, node: &Node, id: IncidentId) -> ApiResult<&mut IncidentEngine> {
        let is_missing = self.refresh(node)?.get(id).is_none();
        if is_missing && has_known(&self.known, id) {
            return self.reload(node);
        }
        self.refresh(node)
    }

    /// Gives a shared alert to its tenant if the policy says so. No incident has alerts of two owners.
    fn with_owner(&mut self, node: &Node, mut input: IncidentInput) -> ApiResult<IncidentInput> {
        match &mut input {
            IncidentInput::Alert(alert) => {
                let shared = shared_with(alert, alert.events.len() as u64 + alert.events_left_out);
                if let Some(tenant) = shared.and_then(|tenant| self.by_tenant.get(tenant)) {
                    alert.tenant = Arc::clone(tenant);
                }
            }
            // The burst of a rule that does not group by tenant may continue with other tenants' events. Their entities
            // must not appear in this tenant's incident.
            IncidentInput::Extended { alert, entities: whom, .. } => {
                let incidents = self.refresh(node)?.incidents();
                if let Some(home) = incidents.incident_of_alert(*alert).and_then(|id| incidents.get(id))
                    && &*home.tenant != "platform"
                    && stored_alert(node, *alert)?.is_some_and(|stored| !stored.is_for(&home.tenant))
                {
                    *whom = EntityCounts::default();
                }
            }
            _ => {}
        }
        Ok(input)
    }

    /// Applies inputs to the incidents in memory, as if the results were stored already. A caller that cannot store
    /// them must discard this cache.
    pub(crate) fn decide(&mut self, node: &Node, inputs: &[IncidentInput], draft: &AuditDraft) -> ApiResult<Decided> {
        let now_ms = node.now_ms();
        let mut decided = Decided { writes: Vec::new(), effects: Vec::new(), oversized: Vec::new() };
        if inputs.iter().any(|input| matches!(input, IncidentInput::Alert(_))) {
            self.apply_policy(node)?;
        }
        for input in inputs {
            let mut effects = Vec::new();
            let owned = self.with_owner(node, input.clone())?;
            let engine = match input {
                IncidentInput::Command { incident, command: incidents::IncidentCommand::Merge { from }, .. } => {
                    self.refresh_with(node, *incident)?;
                    self.refresh_with(node, *from)?
                }
                IncidentInput::Command { incident, .. } => self.refresh_with(node, *incident)?,
                _ => self.refresh(node)?,
            };
            engine.step(now_ms, owned, &mut effects);
            if let (IncidentInput::Alert(alert), [IncidentEffect::Refused { .. }]) = (input, effects.as_slice()) {
                decided.oversized.push(alert.id);
            }
            let mut operations = Vec::from_iter(repeated(node, engine, input));
            for effect in &effects {
                let IncidentEffect::Changed { incident, change } = effect else { continue };
                let json = change
                    .change
                    .encode()
                    .map_err(|error| internal_problem("a change of an incident cannot be stored", &error))?;
                let key = change.change.key();
                let resource = format!("incidents/{}/{}", incident.id, change.revision);
                operations.push(put_json_operation(
                    platform::INCIDENTS,
                    key.clone(),
                    WriteCondition::Absent,
                    json,
                    resource,
                ));
                self.known.insert(key);
            }
            if !operations.is_empty() {
                decided.writes.push(platform_transaction(operations, draft.clone()));
            }
            decided.effects.extend(effects);
        }
        Ok(decided)
    }
}

/// If another region has already grouped this alert about the control plane, returns the operation that stores that
/// change again, unchanged: this region's sinks get only what is in its own change log.
fn repeated(node: &Node, engine: &IncidentEngine, input: &IncidentInput) -> Option<RecordOperation> {
    let IncidentInput::Alert(raised) = input else { return None };
    let incident =
        engine.get(engine.incidents().incident_of_alert(raised.id).filter(|_| is_of_control(node, raised))?)?;
    let entry = incident.history.iter().rfind(|entry| match &entry.change.kind {
        ChangeKind::Opened { alert, .. } | ChangeKind::AlertJoined { alert, .. } => *alert == raised.id,
        _ => false,
    })?;
    // A change from a clock that was ahead is ordered by the time of its record, which must stay.
    let change =
        Some(&entry.change).filter(|change| change.region != node.region.id && change.corrected_hlc.is_none())?;
    let resource = format!("incidents/{}/{}", incident.id, entry.revision);
    Some(put_json_operation(platform::INCIDENTS, change.key(), WriteCondition::Always, change.encode().ok()?, resource))
}

fn concerns(change: &Change) -> Vec<IncidentId> {
    match &change.kind {
        ChangeKind::Merged { from } => vec![change.incident, *from],
        _ => vec![change.incident],
    }
}

/// Returns whether any stored change of an incident is known. Their keys start with the incident's id.
fn has_known(known: &BTreeSet<String>, id: IncidentId) -> bool {
    let prefix = format!("{id}/");
    known.range(prefix.clone()..).next().is_some_and(|key| key.starts_with(&prefix))
}

/// Returns the changes of incidents whose keys are wanted. Each is a record whose content never changes.
fn changes(node: &Node, wanted: impl Fn(&str) -> bool) -> ApiResult<Vec<(String, Change)>> {
    let mut all = Vec::new();
    node.for_each_record(platform::INCIDENTS, "", |key, record| {
        if !wanted(&key) {
            return;
        }
        let Some(Value::Text(json)) = record.fields.get(&JSON_FIELD).map(FieldState::value) else { return };
        match Change::decode(json.as_bytes()) {
            Ok(change) => all.push((key, change.with_commit_time(record.version().hlc))),
            Err(error) => tracing::error!(%error, key, "a change of an incident cannot be read"),
        }
    })?;
    Ok(all)
}

/// Returns all incidents, built from the changes of all regions.
pub fn incidents(node: &Node) -> ApiResult<Vec<Incident>> {
    Ok(index(node)?.iter().cloned().collect())
}

fn index(node: &Node) -> ApiResult<IncidentIndex> {
    let mut index = IncidentIndex::new();
    index.extend(changes(node, |_| true)?.into_iter().map(|(_, change)| change));
    Ok(index)
}

/// A stored alert with its later updates.
pub struct Stored {
    pub alert: Alert,
    /// The alert that covers its events, if this one was superseded.
    pub superseded_by: Option<String>,
    /// The number of events in the burst, if it continued after the alert.
    pub count: Option<u64>,
    /// The time of the burst's last event, in milliseconds since 1970.
    pub last_ms: Option<u64>,
    /// The entities that its events concern, including those of the burst, with the number of events for each.
    pub whom: EntityCounts,
}

impl Stored {
    /// Returns the number of events so far, including those that continued the burst.
    pub fn events(&self) -> u64 {
        let listed = self.alert.events.len() as u64 + self.alert.events_left_out;
        self.count.unwrap_or(0).max(listed)
    }

    /// Returns all entities that the events concern, as far as they are named.
    pub fn concerned(&self) -> BTreeSet<Entity> {
        let listed = self.alert.entities.iter().filter_map(entity::normalise_entity);
        listed.chain(self.whom.iter().map(|(entity, _)| entity.clone())).collect()
    }

    /// Returns the names of the tenants that own the alert or its events.
    pub fn tenants(&self) -> BTreeSet<String> {
        let named = self.concerned().into_iter().filter(|entity| entity.kind == EntityKind::Tenant);
        named.map(|entity| entity.name.to_string()).chain([self.alert.tenant.to_string()]).collect()
    }

    /// Returns whether a tenant's own SOC may see the alert: it is the tenant's, or shared with it.
    pub fn is_for(&self, tenant: &str) -> bool {
        *self.alert.tenant == *tenant || shared_with(&self.alert, self.events()) == Some(tenant)
    }

    /// Returns the time of the last event, in milliseconds since 1970.
    pub fn last_ms(&self) -> u64 {
        self.last_ms.unwrap_or(0).max(self.alert.last_ms)
    }

    pub fn of(record: &Record) -> Option<Self> {
        let value = |field| record.fields.get(field).map(FieldState::value);
        let number = |field| match value(field) {
            Some(Value::Int(number)) => u64::try_from(number).ok(),
            _ => None,
        };
        let Some(Value::Text(json)) = value(&JSON_FIELD) else { return None };
        let superseded_by = match value(&SUPERSEDED_BY) {
            Some(Value::Text(by)) => Some(by),
            _ => None,
        };
        let alert: Alert = serde_json::from_str(&json).ok()?;
        let mut whom = alert.entity_counts();
        if let Some(Value::Text(text)) = value(&ENTITIES) {
            whom.merge_max(&decode_entities(Some(&text)));
        }
        Some(Self { alert, superseded_by, count: number(&COUNT), last_ms: number(&LAST_MS), whom })
    }
}

/// Returns the tenant that may see an alert of the platform with this number of events. The rule must share it, and no
/// event can be another tenant's: there is only one, or the rule groups by tenant.
pub(super) fn shared_with(alert: &Alert, events: u64) -> Option<&str> {
    let tenant = match alert.group_key.get(TENANT_FIELD) {
        Some(group) => group.as_str(),
        None if alert.group_key.is_empty() && events == 1 => {
            &*alert.entities.iter().find(|entity| entity.kind == EntityKind::Tenant)?.name
        }
        None => return None,
    };
    (&*alert.tenant == "platform" && alert.rule.is_shared() && tenant != "platform").then_some(tenant)
}

pub(crate) fn stored_alert(node: &Node, id: AlertId) -> ApiResult<Option<Stored>> {
    let found = node.platform_records(platform::ALERTS, &RecordSelection::Key(id.to_string()))?;
    Ok(found.records.first().and_then(|(_, record)| Stored::of(record)))
}

/// Returns the wanted alerts, including superseded ones.
pub fn stored_alerts(node: &Node, is_wanted: impl Fn(&Stored) -> bool) -> ApiResult<Vec<Stored>> {
    let mut all = Vec::new();
    node.for_each_record(platform::ALERTS, "", |_, record| {
        all.extend(Stored::of(&record).filter(|stored| is_wanted(stored)));
    })?;
    Ok(all)
}

/// The incident cache that the handlers and tasks of a node share.
pub struct Cache {
    pub(super) node: Arc<Node>,
    pub(super) state: tokio::sync::Mutex<CacheState>,
    /// Admits one list of all stored incidents at a time, since each has them in memory.
    rebuilding: tokio::sync::Mutex<()>,
}

impl Cache {
    /// Empties the cache, and limits the number of settled incidents that it keeps from now on.
    pub async fn reset(&self, settled_max: usize) {
        *self.state.lock().await = CacheState { settled_max: Some(settled_max), ..CacheState::default() };
    }

    pub(super) fn new(node: Arc<Node>) -> Self {
        Self { node, state: Default::default(), rebuilding: Default::default() }
    }

    /// Stores the results of a leased task atomically with the incident changes that follow from `inputs`. Stores
    /// nothing and returns `false` if the incidents cannot be read or fail the `precondition`.
    pub(crate) async fn report(
        &self,
        lease: &mut LeaseHandle,
        rows: Vec<RowUpdate>,
        mut writes: Vec<RecordTransaction>,
        inputs: &[IncidentInput],
        draft: &AuditDraft,
        precondition: impl FnOnce(&IncidentEngine) -> bool,
    ) -> Result<bool, LeaseLost> {
        let mut state = self.state.lock().await;
        // If this function is interrupted or fails from here on, the cache remains empty and is read again.
        let mut cache = std::mem::take(&mut *state);
        match cache.refresh(&self.node) {
            Ok(engine) if !precondition(engine) => {
                *state = cache;
                return Ok(false);
            }
            Ok(_) => {}
            Err(problem) => {
                tracing::error!(%problem, "the incidents cannot be read");
                return Ok(false);
            }
        }
        let oversized = match cache.decide(&self.node, inputs, draft) {
            Ok(decided) => {
                writes.extend(decided.writes);
                decided.oversized
            }
            Err(problem) => {
                tracing::error!(%problem, "the incidents cannot be read");
                return Ok(false);
            }
        };
        lease.checkpoint(rows, writes).await?;
        *state = cache;
        drop(state);
        // An oversized alert must not block the grouping of later ones, so it is skipped and reported.
        for alert in oversized {
            tracing::error!(%alert, "an alert is too large for any incident");
            lease.alert_degraded(format!("alert {alert} is too large for any incident")).await;
        }
        Ok(true)
    }

    /// Reads the incidents in memory: those that may still change, and those that were settled last.
    pub async fn look<T>(&self, read: impl FnOnce(&IncidentEngine) -> T) -> ApiResult<T> {
        Ok(read(self.state.lock().await.refresh(&self.node)?))
    }

    /// Like [`Self::read`]. With `include_evicted`, it reads from the stored changes if some incidents were evicted.
    pub(crate) async fn read_all<T>(&self, with_old: bool, read: impl Fn(&IncidentIndex) -> T) -> ApiResult<T> {
        let in_memory = self.look(|engine| (!with_old || !engine.has_evicted()).then(|| read(engine.incidents())));
        if let Some(found) = in_memory.await? {
            return Ok(found);
        }
        let _turn = self.rebuilding.lock().await;
        let node = Arc::clone(&self.node);
        let rebuilt = self.node.world.background.spawn_blocking(move || index(&node)).await;
        Ok(read(&rebuilt.map_err(|error| internal_problem("the incidents cannot be read", &error))??))
    }

    /// Applies a user's command to the incidents, and stores the resulting changes atomically. Concurrent changes of
    /// other nodes are merged when they are read, but of those that name the same version, the log takes only one.
    pub(crate) async fn apply(&self, input: &IncidentInput, draft: &AuditDraft) -> ApiResult<Vec<IncidentEffect>> {
        let mut state = self.state.lock().await;
        // If this function is interrupted or fails from here on, the cache remains empty and is read again.
        let mut cache = std::mem::take(&mut *state);
        let version = match input {
            IncidentInput::Command { incident, expected_versions: Some(_), .. } => {
                cache.refresh_with(&self.node, *incident)?.incidents().version(*incident)
            }
            _ => None,
        };
        let decided = cache.decide(&self.node, std::slice::from_ref(input), draft)?;
        for write in decided.writes {
            match version {
                Some(version) => self.store_successor(version, write).await?,
                None => self.node.store_records(write.operations, write.draft).await?,
            }
        }
        *state = cache;
        Ok(decided.effects)
    }

    /// Stores a change with the version that it follows as the idempotency key, so the log accepts only one successor.
    async fn store_successor(&self, version: VersionId, write: RecordTransaction) -> ApiResult<()> {
        let keys: Vec<&str> = write.operations.iter().map(|operation| operation.key.as_str()).collect();
        let digest = *blake3::hash(keys.concat().as_bytes()).as_bytes();
        let idempotency = Some(IdempotencyToken { key: format!("incident/{version}"), digest });
        let command = Command::Transact(RecordTransaction { idempotency, ..write });
        match self.node.propose_and_apply(self.node.home_group_id(), &command).await.map_err(submit_problem)? {
            Outcome::Written(_) => Ok(()),
            Outcome::Refused(TransactionRefusal::IdempotencyReuse) => {
                Err(Problem::PreconditionFailed { operation: None })
            }
            other => Err(internal_problem("a change of an incident was refused", &format!("{other:?}"))),
        }
    }

    /// Reads one incident, from the stored changes if it is no longer in memory.
    pub(crate) async fn read_one<T>(
        &self,
        id: IncidentId,
        read: impl Fn(&IncidentIndex, &Incident) -> ApiResult<T>,
    ) -> ApiResult<T> {
        let found = self.look(|engine| engine.get(id).map(|incident| read(engine.incidents(), incident))).await?;
        if let Some(found) = found {
            return found;
        }
        let index = index(&self.node)?;
        index.get(id).map_or(Err(Problem::not_found("incident")), |incident| read(&index, incident))
    }
}
