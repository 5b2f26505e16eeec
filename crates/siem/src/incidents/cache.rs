//! The incident cache of a node. Incidents are built from their stored changes once, and then kept up to date.
//!
//! Old settled incidents are evicted, and reloaded on demand. Stored alerts are not cached; see [`StoredAlert`].
//!
//! Invariant: readers never see a change that is not stored. A writer holds the lock from applying a change in memory
//! until it is stored; if storing fails or is interrupted, the cache is left empty and is read again.

use super::escalation::policy::load_policy;
use crate::detection::transactions::{
    COUNT, ENTITIES, LAST_MS, SUPERSEDED_BY, decode_entities, is_control_plane_alert,
};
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
    known_keys: BTreeSet<String>,
    /// The platform's version vector at the last refresh. While it is current, there is nothing new to read.
    last_read_vector: Option<VersionVector>,
    /// The revision of the policy document that configures how alerts join incidents.
    policy_revision: Option<u64>,
    /// The tenants that, under this policy, own the incidents of the alerts shared with them.
    owning_tenants: BTreeSet<Arc<str>>,
    /// The maximum number of settled incidents in memory, if a test sets it.
    settled_max: Option<usize>,
}

/// The changes that follow from some inputs. They are applied in memory, but not stored yet.
pub(crate) struct PendingChanges {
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
        let vector = machine.vector(node.tenant_partition(TenantId::PLATFORM));
        let options = self.options(node);
        let engine = self.engine.get_or_insert_with(|| IncidentEngine::new(options));
        if self.last_read_vector.as_ref() != Some(&vector) {
            let unknown = load_changes(node, |key| !self.known_keys.contains(key))?;
            let (keys, changes): (Vec<String>, Vec<Change>) = unknown.into_iter().unzip();
            let missing = changes.iter().flat_map(affected_incidents).filter(|id| engine.get(*id).is_none());
            // Another node may have changed an evicted incident. The new changes then need the earlier ones.
            let is_evicted = missing.into_iter().any(|id| has_known_changes(&self.known_keys, id));
            engine.restore(changes);
            self.known_keys.extend(keys);
            self.last_read_vector = Some(vector);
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
        let Some(document) = load_policy(node)? else { return Ok(()) };
        if self.policy_revision != Some(document.revision) {
            self.policy_revision = Some(document.revision);
            if let Ok(config) = document.parse() {
                let window_ms = config.join_window_ms.unwrap_or(incidents::JOIN_WINDOW_MS);
                self.refresh(node)?.set_join_options(config.join_stop_list, window_ms);
                self.owning_tenants = config.join_by_tenant;
            }
        }
        Ok(())
    }

    /// Reads all changes again, including those of incidents that were settled long ago.
    fn reload(&mut self, node: &Node) -> ApiResult<&mut IncidentEngine> {
        let options = self.options(node);
        let (keys, changes): (Vec<String>, Vec<Change>) = load_changes(node, |_| true)?.into_iter().unzip();
        self.policy_revision = None;
        let engine = self.engine.insert(IncidentEngine::new(options));
        engine.restore(changes);
        self.known_keys.extend(keys);
        Ok(engine)
    }

    /// Like [`CacheState::refresh`], but also loads the given incident if it is no longer in memory.
    pub(crate) fn refresh_including(&mut self, node: &Node, id: IncidentId) -> ApiResult<&mut IncidentEngine> {
        let is_missing = self.refresh(node)?.get(id).is_none();
        if is_missing && has_known_changes(&self.known_keys, id) {
            return self.reload(node);
        }
        self.refresh(node)
    }

    /// Gives a shared alert to its tenant if the policy says so. No incident has alerts of two owners.
    fn assign_owner(&mut self, node: &Node, mut input: IncidentInput) -> ApiResult<IncidentInput> {
        match &mut input {
            IncidentInput::Alert(alert) => {
                let shared = shared_with(alert, alert.events.len() as u64 + alert.events_left_out);
                if let Some(tenant) = shared.and_then(|tenant| self.owning_tenants.get(tenant)) {
                    alert.tenant = Arc::clone(tenant);
                }
            }
            // The burst of a rule that does not group by tenant may continue with other tenants' events. Their entities
            // must not appear in this tenant's incident.
            IncidentInput::Extended { alert, entities: entity_counts, .. } => {
                let incidents = self.refresh(node)?.incidents();
                if let Some(incident) = incidents.incident_of_alert(*alert).and_then(|id| incidents.get(id))
                    && &*incident.tenant != "platform"
                    && load_alert(node, *alert)?.is_some_and(|stored| !stored.is_visible_to(&incident.tenant))
                {
                    *entity_counts = EntityCounts::default();
                }
            }
            _ => {}
        }
        Ok(input)
    }

    /// Applies inputs to the incidents in memory, as if the results were stored already. A caller that cannot store
    /// them must discard this cache.
    pub(crate) fn evaluate(
        &mut self,
        node: &Node,
        inputs: &[IncidentInput],
        draft: &AuditDraft,
    ) -> ApiResult<PendingChanges> {
        let now_ms = node.now_ms();
        let mut pending = PendingChanges { writes: Vec::new(), effects: Vec::new(), oversized: Vec::new() };
        if inputs.iter().any(|input| matches!(input, IncidentInput::Alert(_))) {
            self.apply_policy(node)?;
        }
        for input in inputs {
            let mut effects = Vec::new();
            let owned_input = self.assign_owner(node, input.clone())?;
            let engine = match input {
                IncidentInput::Command { incident, command: incidents::IncidentCommand::Merge { from }, .. } => {
                    self.refresh_including(node, *incident)?;
                    self.refresh_including(node, *from)?
                }
                IncidentInput::Command { incident, .. } => self.refresh_including(node, *incident)?,
                _ => self.refresh(node)?,
            };
            engine.step(now_ms, owned_input, &mut effects);
            if let (IncidentInput::Alert(alert), [IncidentEffect::Refused { .. }]) = (input, effects.as_slice()) {
                pending.oversized.push(alert.id);
            }
            let mut operations = Vec::from_iter(copy_remote_change(node, engine, input));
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
                self.known_keys.insert(key);
            }
            if !operations.is_empty() {
                pending.writes.push(platform_transaction(operations, draft.clone()));
            }
            pending.effects.extend(effects);
        }
        Ok(pending)
    }
}

/// If another region has already grouped this alert about the control plane, returns the operation that stores that
/// change again, unchanged: this region's sinks get only what is in its own change log.
fn copy_remote_change(node: &Node, engine: &IncidentEngine, input: &IncidentInput) -> Option<RecordOperation> {
    let IncidentInput::Alert(new_alert) = input else { return None };
    let incident = engine
        .get(engine.incidents().incident_of_alert(new_alert.id).filter(|_| is_control_plane_alert(node, new_alert))?)?;
    let entry = incident.history.iter().rfind(|entry| match &entry.change.kind {
        ChangeKind::Opened { alert, .. } | ChangeKind::AlertJoined { alert, .. } => *alert == new_alert.id,
        _ => false,
    })?;
    // A change from a clock that was ahead is ordered by the time of its record, which must stay.
    let change =
        Some(&entry.change).filter(|change| change.region != node.region.id && change.corrected_hlc.is_none())?;
    let resource = format!("incidents/{}/{}", incident.id, entry.revision);
    Some(put_json_operation(platform::INCIDENTS, change.key(), WriteCondition::Always, change.encode().ok()?, resource))
}

fn affected_incidents(change: &Change) -> Vec<IncidentId> {
    match &change.kind {
        ChangeKind::Merged { from } => vec![change.incident, *from],
        _ => vec![change.incident],
    }
}

/// Returns whether any stored change of an incident is known. Their keys start with the incident's id.
fn has_known_changes(known_keys: &BTreeSet<String>, id: IncidentId) -> bool {
    let prefix = format!("{id}/");
    known_keys.range(prefix.clone()..).next().is_some_and(|key| key.starts_with(&prefix))
}

/// Returns the changes of incidents whose keys are wanted. Each is a record whose content never changes.
fn load_changes(node: &Node, should_load: impl Fn(&str) -> bool) -> ApiResult<Vec<(String, Change)>> {
    let mut loaded = Vec::new();
    node.for_each_record(platform::INCIDENTS, "", |key, record| {
        if !should_load(&key) {
            return;
        }
        let Some(Value::Text(json)) = record.fields.get(&JSON_FIELD).map(FieldState::value) else { return };
        match Change::decode(json.as_bytes()) {
            Ok(change) => loaded.push((key, change.with_commit_time(record.version().hlc))),
            Err(error) => tracing::error!(%error, key, "a change of an incident cannot be read"),
        }
    })?;
    Ok(loaded)
}

/// Returns all incidents, built from the changes of all regions.
pub fn load_incidents(node: &Node) -> ApiResult<Vec<Incident>> {
    Ok(load_index(node)?.iter().cloned().collect())
}

fn load_index(node: &Node) -> ApiResult<IncidentIndex> {
    let mut index = IncidentIndex::new();
    index.extend(load_changes(node, |_| true)?.into_iter().map(|(_, change)| change));
    Ok(index)
}

/// A stored alert with its later updates.
pub struct StoredAlert {
    pub alert: Alert,
    /// The alert that covers its events, if this one was superseded.
    pub superseded_by: Option<String>,
    /// The number of events in the burst, if it continued after the alert.
    pub count: Option<u64>,
    /// The time of the burst's last event, in milliseconds since 1970.
    pub last_ms: Option<u64>,
    /// The entities that its events concern, including those of the burst, with the number of events for each.
    pub entity_counts: EntityCounts,
}

impl StoredAlert {
    /// Returns the number of events so far, including those that continued the burst.
    pub fn event_count(&self) -> u64 {
        let listed = self.alert.events.len() as u64 + self.alert.events_left_out;
        self.count.unwrap_or(0).max(listed)
    }

    /// Returns all entities that the events concern, as far as they are named.
    pub fn entities(&self) -> BTreeSet<Entity> {
        let listed = self.alert.entities.iter().filter_map(entity::normalise_entity);
        listed.chain(self.entity_counts.iter().map(|(entity, _)| entity.clone())).collect()
    }

    /// Returns the names of the tenants that own the alert or its events.
    pub fn tenants(&self) -> BTreeSet<String> {
        let tenants = self.entities().into_iter().filter(|entity| entity.kind == EntityKind::Tenant);
        tenants.map(|entity| entity.name.to_string()).chain([self.alert.tenant.to_string()]).collect()
    }

    /// Returns whether a tenant's own SOC may see the alert: it is the tenant's, or shared with it.
    pub fn is_visible_to(&self, tenant: &str) -> bool {
        *self.alert.tenant == *tenant || shared_with(&self.alert, self.event_count()) == Some(tenant)
    }

    /// Returns the time of the last event, in milliseconds since 1970.
    pub fn last_ms(&self) -> u64 {
        self.last_ms.unwrap_or(0).max(self.alert.last_ms)
    }

    pub fn from_record(record: &Record) -> Option<Self> {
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
        let mut entity_counts = alert.entity_counts();
        if let Some(Value::Text(text)) = value(&ENTITIES) {
            entity_counts.merge_max(&decode_entities(Some(&text)));
        }
        Some(Self { alert, superseded_by, count: number(&COUNT), last_ms: number(&LAST_MS), entity_counts })
    }
}

/// Returns the tenant that may see an alert of the platform with this number of events. The rule must be marked as
/// shared, and all events must belong to that tenant. That is certain only if the alert has a single event, or the rule
/// groups by tenant.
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

pub(crate) fn load_alert(node: &Node, id: AlertId) -> ApiResult<Option<StoredAlert>> {
    let selected = node.platform_records(platform::ALERTS, &RecordSelection::Key(id.to_string()))?;
    Ok(selected.records.first().and_then(|(_, record)| StoredAlert::from_record(record)))
}

/// Returns the wanted alerts, including superseded ones.
pub fn load_alerts(node: &Node, should_load: impl Fn(&StoredAlert) -> bool) -> ApiResult<Vec<StoredAlert>> {
    let mut alerts = Vec::new();
    node.for_each_record(platform::ALERTS, "", |_, record| {
        alerts.extend(StoredAlert::from_record(&record).filter(|stored| should_load(stored)));
    })?;
    Ok(alerts)
}

/// The incident cache that the handlers and tasks of a node share.
pub struct IncidentCache {
    pub(super) node: Arc<Node>,
    pub(super) state: tokio::sync::Mutex<CacheState>,
    /// Allows only one request at a time to rebuild all stored incidents, because each rebuild holds all of them in
    /// memory.
    rebuild_lock: tokio::sync::Mutex<()>,
}

impl IncidentCache {
    /// Empties the cache, and limits the number of settled incidents that it keeps from now on.
    pub async fn reset(&self, settled_max: usize) {
        *self.state.lock().await = CacheState { settled_max: Some(settled_max), ..CacheState::default() };
    }

    pub(super) fn new(node: Arc<Node>) -> Self {
        Self { node, state: Default::default(), rebuild_lock: Default::default() }
    }

    /// Stores the results of a leased task atomically with the incident changes that follow from `inputs`. Stores
    /// nothing and returns `false` if the incidents cannot be read or fail the `precondition`.
    pub(crate) async fn checkpoint(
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
            Err(error) => {
                tracing::error!(%error, "the incidents cannot be read");
                return Ok(false);
            }
        }
        let oversized = match cache.evaluate(&self.node, inputs, draft) {
            Ok(pending) => {
                writes.extend(pending.writes);
                pending.oversized
            }
            Err(error) => {
                tracing::error!(%error, "the incidents cannot be read");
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
    pub async fn read<T>(&self, read: impl FnOnce(&IncidentEngine) -> T) -> ApiResult<T> {
        Ok(read(self.state.lock().await.refresh(&self.node)?))
    }

    /// Like [`Self::read`]. With `include_evicted`, it reads from the stored changes if some incidents were evicted.
    pub(crate) async fn read_all<T>(&self, include_evicted: bool, read: impl Fn(&IncidentIndex) -> T) -> ApiResult<T> {
        let in_memory =
            self.read(|engine| (!include_evicted || !engine.has_evicted()).then(|| read(engine.incidents())));
        if let Some(result) = in_memory.await? {
            return Ok(result);
        }
        let _guard = self.rebuild_lock.lock().await;
        let node = Arc::clone(&self.node);
        let rebuilt = self.node.world.background.spawn_blocking(move || load_index(&node)).await;
        Ok(read(&rebuilt.map_err(|error| internal_problem("the incidents cannot be read", &error))??))
    }

    /// Applies a user's command to the incidents, and stores the resulting changes atomically. Concurrent changes of
    /// other nodes are merged when they are read. If several commands expect the same version, the log accepts only
    /// one.
    pub(crate) async fn apply(&self, input: &IncidentInput, draft: &AuditDraft) -> ApiResult<Vec<IncidentEffect>> {
        let mut state = self.state.lock().await;
        // If this function is interrupted or fails from here on, the cache remains empty and is read again.
        let mut cache = std::mem::take(&mut *state);
        let version = match input {
            IncidentInput::Command { incident, expected_versions: Some(_), .. } => {
                cache.refresh_including(&self.node, *incident)?.incidents().version(*incident)
            }
            _ => None,
        };
        let pending = cache.evaluate(&self.node, std::slice::from_ref(input), draft)?;
        for write in pending.writes {
            match version {
                Some(version) => self.store_if_unchanged(version, write).await?,
                None => self.node.store_records(write.operations, write.draft).await?,
            }
        }
        *state = cache;
        Ok(pending.effects)
    }

    /// Stores a change with the version that it follows as the idempotency key, so the log accepts only one successor.
    async fn store_if_unchanged(&self, version: VersionId, write: RecordTransaction) -> ApiResult<()> {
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
    pub(crate) async fn read_incident<T>(
        &self,
        id: IncidentId,
        read: impl Fn(&IncidentIndex, &Incident) -> ApiResult<T>,
    ) -> ApiResult<T> {
        let result = self.read(|engine| engine.get(id).map(|incident| read(engine.incidents(), incident))).await?;
        if let Some(result) = result {
            return result;
        }
        let index = load_index(&self.node)?;
        index.get(id).map_or(Err(Problem::not_found("incident")), |incident| read(&index, incident))
    }
}
