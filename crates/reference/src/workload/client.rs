//! A client of a tenant: it moves between regions with its session, and sends one request at a time.

use super::run::{RequestOutcome, RunState, Tenant};
use crate::model::table::TableRole;
use crate::model::write_set::WriteSet;
use crate::model::{DiscardState, TenantModel};
use crate::route::ApiCall;
use crate::{Check, Feature, Node, Random, Response, Route};
use parking_lot::MutexGuard;
use std::sync::Arc;

pub struct Client {
    pub(super) run: Arc<RunState>,
    tenant: usize,
    pub random: Random,
    /// The position of the region to which it sends requests.
    pub region: usize,
    /// The consistency token, and the writes that it covers.
    pub session: Option<(String, WriteSet)>,
    /// The model's count of losses and restores when the session started.
    loss_count: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadLevel {
    Linearizable,
    Session,
    Local,
    Home,
}

/// The state of the model when a request was sent, against which its response is checked.
#[derive(Clone, Debug)]
pub struct Baseline {
    pub node: Node,
    pub table: usize,
    /// The region whose acknowledged writes the request must see, if it must see any.
    pub region: Option<usize>,
    /// The writes that the request's region or session has certainly applied.
    pub applied: WriteSet,
    /// `applied`, and the writes whose values the region has shown to a client.
    pub visible: WriteSet,
    /// The version of the table, if the node was known to have it and no change was under way.
    settled_version: Option<u64>,
    /// The discard states of the tenant and of the table.
    discard_states: [DiscardState; 2],
    /// The model's count of losses and restores, or `None` if a forked region may serve the request.
    loss_count: Option<u64>,
    move_epoch: u64,
}

impl Baseline {
    /// Returns whether the response can be checked: no region was lost meanwhile, and the table was not discarded.
    pub fn is_checkable(&self, model: &TenantModel) -> bool {
        let discard_states = [model.discard_state, model.tables[self.table].discard_state];
        self.has_no_loss(model)
            && discard_states == self.discard_states
            && discard_states.iter().all(|state| !state.may_be_discarded)
    }

    /// Leaves out the writes that the region has only shown.
    #[must_use]
    pub fn applied_only(mut self) -> Self {
        self.visible = self.applied.clone();
        self
    }

    /// Returns the baseline for the records of a table's copy, whose fields may differ from the table's.
    #[must_use]
    pub fn for_copy(self) -> Self {
        Self { settled_version: None, region: None, ..self }
    }

    /// Returns whether no region was lost meanwhile.
    pub fn has_no_loss(&self, model: &TenantModel) -> bool {
        Some(model.loss_count) == self.loss_count
    }

    /// Returns whether the tenant had the same regions and the same home all the time.
    pub fn has_no_move(&self, model: &TenantModel) -> bool {
        model.move_epoch == self.move_epoch && !model.is_moving()
    }

    /// Returns whether the node had the table's current description all the time.
    pub fn has_current_schema(&self, model: &TenantModel) -> bool {
        self.settled_version.is_some() && model.tables[self.table].settled_version(self.node) == self.settled_version
    }
}

impl Client {
    pub(super) fn new(run: &Arc<RunState>, tenant: usize, random: Random) -> Self {
        let mut client = Self { run: Arc::clone(run), tenant, random, region: 0, session: None, loss_count: 0 };
        client.switch_region();
        client
    }

    /// Returns another client of the same tenant.
    pub(super) fn new_peer(&mut self) -> Self {
        Self::new(&self.run, self.tenant, Random::new(self.random.next_u64(), 0))
    }

    pub(super) fn tenant(&self) -> &Tenant {
        &self.run.tenants[self.tenant]
    }

    pub fn model(&self) -> MutexGuard<'_, TenantModel> {
        self.tenant().model.lock()
    }

    pub fn has_feature(&self, feature: Feature) -> bool {
        self.run.swarm.has(feature)
    }

    /// Returns whether this is the tenant that may be deleted.
    pub const fn is_deletable_tenant(&self) -> bool {
        self.tenant == 1
    }

    pub fn switch_region(&mut self) {
        let regions = self.tenant().regions();
        self.region = regions[self.random.index(regions.len())];
    }

    /// Returns any node of the client's region.
    pub fn random_node(&mut self) -> Node {
        let nodes = self.run.nodes([self.region]);
        nodes[self.random.index(nodes.len())]
    }

    /// Waits between these numbers of milliseconds. Returns whether the run goes on.
    pub async fn pause(&mut self, min_ms: u64, max_ms: u64) -> bool {
        tokio::time::sleep(self.random.millis(min_ms, max_ms)).await;
        !self.run.is_over()
    }

    /// Returns whether to skip an erasure or a copy. A move of the tenant waits for them, so most are skipped during
    /// one.
    pub fn should_skip_during_move(&mut self) -> bool {
        let is_moving = self.model().is_moving();
        is_moving && self.random.chance(85)
    }

    /// Returns any table with a role that is not known to be gone.
    pub fn random_table(&mut self, role: TableRole) -> Option<usize> {
        let model = self.run.tenants[self.tenant].model.lock();
        let has_role = |table: &usize| model.tables[*table].role == role;
        let (discarded, live): (Vec<usize>, Vec<usize>) = (0..model.tables.len())
            .filter(has_role)
            .partition(|table| model.tables[*table].discard_state.may_be_discarded);
        // Nodes that have not learned of a drop go on writing.
        let tables = if live.is_empty() || !discarded.is_empty() && self.random.chance(20) { discarded } else { live };
        self.random.pick(&tables).copied()
    }

    /// Returns a request to a route of a table. `key` fills the last parameter, if the route has one.
    pub fn table_call(&self, route: Route, table: usize, key: &str) -> ApiCall {
        let name = self.model().tables[table].name.clone();
        route.call(&[self.tenant().name, &name, key])
    }

    /// Completes a request for records with the client's tokens.
    pub fn as_agent(&self, call: ApiCall) -> ApiCall {
        let call = call.bearer(&self.tenant().agent_token);
        self.session.iter().fold(call, |call, (token, _)| call.header("holdfast-session", token))
    }

    /// Takes the baseline of a request that must see the session's writes, and those that `region` has acknowledged.
    pub fn take_baseline(&mut self, node: Node, table: usize, region: Option<usize>) -> Baseline {
        let home = self.tenant().home();
        let model = self.run.tenants[self.tenant].model.lock();
        // After a restore or the loss of a region, the session's token may name changes that no longer exist.
        if std::mem::replace(&mut self.loss_count, model.loss_count) != model.loss_count {
            self.session = None;
        }
        let mut applied = region.map(|region| model.applied(region)).unwrap_or_default();
        self.session.iter().for_each(|(_, visible)| applied.union_with(visible));
        let mut visible = applied.clone();
        region
            .and_then(|region| model.shown_writes.get(&region))
            .into_iter()
            .for_each(|shown| visible.union_with(shown));
        let settled_version = model.tables[table].settled_version(node);
        let discard_states = [model.discard_state, model.tables[table].discard_state];
        // The node that has shown a changed table may not be the one that serves the next relayed request.
        let settled_version =
            settled_version.filter(|_| !self.run.changes_topology() || model.tables[table].last_change_base == 0);
        let loss_count = model
            .forked_region
            .is_none_or(|forked| forked != node.region && forked != home)
            .then_some(model.loss_count);
        Baseline {
            node,
            table,
            region,
            applied,
            visible,
            settled_version,
            discard_states,
            loss_count,
            move_epoch: model.move_epoch,
        }
    }

    /// Returns the baseline of a request that an unknown region has served, and that must see only the session's
    /// writes.
    pub fn session_baseline(&self, baseline: Baseline) -> Baseline {
        let applied = self.session.as_ref().map(|(_, writes)| writes.clone()).unwrap_or_default();
        Baseline { region: None, visible: applied.clone(), applied, ..baseline }
    }

    pub fn random_level(&mut self) -> ReadLevel {
        let levels =
            [ReadLevel::Linearizable, ReadLevel::Linearizable, ReadLevel::Session, ReadLevel::Local, ReadLevel::Home];
        levels[self.random.index(levels.len())]
    }

    /// Sends a read. Returns its response if that says something about records. A level of `None` is the default of a
    /// route that has no others.
    pub async fn read(
        &mut self,
        node: Node,
        table: usize,
        level: Option<ReadLevel>,
        call: ApiCall,
    ) -> Option<(Baseline, Response)> {
        let region = match level.unwrap_or(ReadLevel::Linearizable) {
            ReadLevel::Linearizable => Some(node.region),
            ReadLevel::Home => Some(self.tenant().home()),
            ReadLevel::Session | ReadLevel::Local => None,
        };
        let baseline = self.take_baseline(node, table, region);
        // The level `session` needs a token.
        let level = level
            .map(|level| if level == ReadLevel::Session && self.session.is_none() { ReadLevel::Local } else { level });
        let call = level.into_iter().fold(call, |call, level| call.query("level", format!("{level:?}").to_lowercase()));
        let call = self.as_agent(call);
        let outcome = self.run.send(node, &call).await;
        let is_home_unknown = level == Some(ReadLevel::Home) && !baseline.has_no_move(&self.model());
        let baseline = if is_home_unknown { self.session_baseline(baseline) } else { baseline };
        match outcome {
            RequestOutcome::Done(response) => {
                self.update_session(&baseline, &baseline.applied, &response);
                Some((baseline, response))
            }
            RequestOutcome::Refused(response) if self.check_discard_refusal(&baseline, &call, &response) => None,
            RequestOutcome::Refused(response) => Some((baseline, response)),
            RequestOutcome::Unavailable | RequestOutcome::Unknown => {
                self.fail_over();
                None
            }
        }
    }

    /// Records that the region has applied these writes, and takes the consistency token of the response.
    pub fn update_session(&mut self, baseline: &Baseline, writes: &WriteSet, response: &Response) {
        let mut model = self.run.tenants[self.tenant].model.lock();
        if baseline.has_no_loss(&model) {
            baseline.region.into_iter().for_each(|region| model.mark_applied(region, writes));
            self.session = response.session.clone().map(|token| (token, writes.clone())).or(self.session.take());
        }
    }

    /// After a failed request, sometimes switches the region or drops the session, as a real client would.
    pub fn fail_over(&mut self) {
        match self.random.below(4) {
            0 => self.switch_region(),
            1 => self.session = None,
            _ => {}
        }
    }

    /// Returns whether a refusal says that the table or the tenant is missing. That is a violation if it was never
    /// discarded.
    pub fn check_discard_refusal(&self, baseline: &Baseline, call: &ApiCall, response: &Response) -> bool {
        let is_missing = response.status == 404 && matches!(response.body["object"].as_str(), Some("table" | "tenant"));
        if !is_missing && response.status != 401 {
            return false;
        }
        let model = self.model();
        // A transaction may name any table.
        let is_named = |table: &usize| *table == baseline.table || call.route == Route::Transact;
        let is_discarded =
            (0..model.tables.len()).filter(is_named).any(|table| model.tables[table].discard_state.discard_count > 0);
        // A tenant that was ever deleted explains a 401 or a 404; a table that was ever dropped explains only a 404.
        if model.discard_state.discard_count == 0 && !(is_missing && is_discarded) {
            let node = self.run.node_name(baseline.node);
            let request = &call.request;
            let message = format!("{node} has forgotten a table or tenant: {} got {}", request.path, response.body);
            self.run.report_violation(Check::Control, &message);
        }
        true
    }

    /// Sends requests for records until the run is over.
    pub async fn run_requests(mut self) {
        let pause_ms = u64::try_from(self.run.settings.mean_pause.as_millis()).unwrap_or(0);
        while self.pause(0, 2 * pause_ms).await {
            if self.random.chance(12) {
                self.switch_region();
            }
            match self.random.below(100) {
                0..30 => self.write_notes().await,
                30..45 => self.get_random_record().await,
                45..50 => self.compare_and_swap().await,
                50..62 if self.has_feature(Feature::Stock) => self.change_stock().await,
                62..72 if self.has_feature(Feature::Seats) => self.sell_seat().await,
                72..78 if self.has_feature(Feature::Pages) => self.scan().await,
                78..81 if self.has_feature(Feature::Pages) => self.count_records().await,
                81..86 if self.has_feature(Feature::History) => self.read_history().await,
                86..88 if self.has_feature(Feature::Durability) => self.check_durability().await,
                88..94 => self.describe_random_table().await,
                94 => self.probe_isolation().await,
                95..98 => self.read_all().await,
                _ => {}
            }
        }
    }

    /// Requests the regions in which the session's writes are durable, and records them in the model.
    async fn check_durability(&mut self) {
        let node = self.random_node();
        let baseline = self.take_baseline(node, 0, None);
        let call = self.as_agent(Route::Durability.call(&[self.tenant().name]));
        if self.session.is_some()
            && let RequestOutcome::Done(response) = self.run.send(node, &call).await
        {
            let mut model = self.model();
            let regions = self.run.region_indexes(&response.body["durable_in"]);
            if baseline.has_no_loss(&model) {
                regions.into_iter().for_each(|region| model.mark_applied(region, &baseline.applied));
            }
        }
    }

    /// Requests the records of the other tenant, or in a region that may not store them. That must fail.
    async fn probe_isolation(&mut self) {
        let other = &self.run.tenants[1 - self.tenant];
        let nodes = self.run.nodes(self.run.serving_regions());
        let node = nodes[self.random.index(nodes.len())];
        let owner = if self.tenant().regions().contains(&node.region) { other } else { self.tenant() };
        let move_epoch = self.model().move_epoch;
        let call = Route::List.call(&[owner.name, "notes"]).bearer(&self.tenant().agent_token);
        let is_shown = matches!(self.run.send(node, &call).await, RequestOutcome::Done(_));
        // The tenant may have moved to the region meanwhile.
        if is_shown && (owner.name == other.name || self.model().move_epoch == move_epoch) {
            let node = self.run.node_name(node);
            let requester = self.tenant().name;
            self.run
                .report_violation(Check::Access, &format!("{node} shows the records of {} to {requester}", owner.name));
        }
    }
}
