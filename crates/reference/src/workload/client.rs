//! A client of a tenant: it moves between regions with its session, and sends one request at a time.

use super::run::{Outcome, Run, Tenant};
use crate::model::seen::Seen;
use crate::model::table::Role;
use crate::model::{Model, Presence};
use crate::route::Call;
use crate::{Check, Feature, Node, Random, Response, Route};
use parking_lot::MutexGuard;
use std::sync::Arc;

pub struct Client {
    pub(super) run: Arc<Run>,
    tenant: usize,
    pub random: Random,
    /// The position of the region to which it sends requests.
    pub region: usize,
    /// The consistency token, and the writes that it covers.
    pub session: Option<(String, Seen)>,
    /// The model's count of losses and restores when the session started.
    losses: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Level {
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
    pub applied: Seen,
    /// `applied`, and the writes whose values the region has shown to a client.
    pub seen: Seen,
    /// The version of the table, if the node was known to have it and no change was under way.
    settled: Option<u64>,
    /// The discard states of the tenant and of the table.
    presence: [Presence; 2],
    /// The model's count of losses and restores, or `None` if a forked region may serve the request.
    losses: Option<u64>,
    moves: u64,
}

impl Baseline {
    /// Returns whether the response can be checked: no region was lost meanwhile, and the table was not discarded.
    pub fn can_judge(&self, model: &Model) -> bool {
        let presence = [model.presence, model.tables[self.table].presence];
        self.is_lossless(model) && presence == self.presence && presence.iter().all(|one| !one.is_in_doubt)
    }

    /// Leaves out the writes that the region has only shown.
    #[must_use]
    pub fn applied_only(mut self) -> Self {
        self.seen = self.applied.clone();
        self
    }

    /// Returns the baseline for records that may have other fields than the table: those of a copy.
    #[must_use]
    pub fn unsettled(self) -> Self {
        Self { settled: None, region: None, ..self }
    }

    /// Returns whether no region was lost meanwhile.
    pub fn is_lossless(&self, model: &Model) -> bool {
        Some(model.losses) == self.losses
    }

    /// Returns whether the tenant had the same regions and the same home all the time.
    pub fn is_in_place(&self, model: &Model) -> bool {
        model.moves == self.moves && !model.is_moving()
    }

    /// Returns whether the node had the table's current description all the time.
    pub fn is_settled(&self, model: &Model) -> bool {
        self.settled.is_some() && model.tables[self.table].settled(self.node) == self.settled
    }
}

impl Client {
    pub(super) fn new(run: &Arc<Run>, tenant: usize, random: Random) -> Self {
        let mut client = Self { run: Arc::clone(run), tenant, random, region: 0, session: None, losses: 0 };
        client.switch_region();
        client
    }

    /// Returns another client of the same tenant.
    pub(super) fn companion(&mut self) -> Self {
        Self::new(&self.run, self.tenant, Random::new(self.random.next_u64(), 0))
    }

    pub(super) fn tenant(&self) -> &Tenant {
        &self.run.tenants[self.tenant]
    }

    pub fn model(&self) -> MutexGuard<'_, Model> {
        self.tenant().model.lock()
    }

    pub fn has(&self, feature: Feature) -> bool {
        self.run.swarm.has(feature)
    }

    /// Returns whether this is the tenant that may be deleted.
    pub const fn may_leave(&self) -> bool {
        self.tenant == 1
    }

    pub fn switch_region(&mut self) {
        let regions = self.tenant().regions();
        self.region = regions[self.random.index(regions.len())];
    }

    /// Returns any node of the client's region.
    pub fn node(&mut self) -> Node {
        let nodes = self.run.nodes([self.region]);
        nodes[self.random.index(nodes.len())]
    }

    /// Waits between these numbers of milliseconds. Returns whether the run goes on.
    pub async fn pause(&mut self, from_ms: u64, to_ms: u64) -> bool {
        tokio::time::sleep(self.random.millis(from_ms, to_ms)).await;
        !self.run.is_over()
    }

    /// Returns whether to skip an erasure or a copy. A move of the tenant waits for them, so most are skipped during
    /// one.
    pub fn yields_to_move(&mut self) -> bool {
        let is_moving = self.model().is_moving();
        is_moving && self.random.percent(85)
    }

    /// Returns any table with a role that is not known to be gone.
    pub fn table(&mut self, role: Role) -> Option<usize> {
        let model = self.run.tenants[self.tenant].model.lock();
        let is_wanted = |table: &usize| model.tables[*table].role == role;
        let (discarded, present): (Vec<usize>, Vec<usize>) =
            (0..model.tables.len()).filter(is_wanted).partition(|table| model.tables[*table].presence.is_in_doubt);
        // Nodes that have not learned of a drop go on writing.
        let tables =
            if present.is_empty() || !discarded.is_empty() && self.random.percent(20) { discarded } else { present };
        self.random.pick(&tables).copied()
    }

    /// Returns a request to a route of a table. `key` fills the last parameter, if the route has one.
    pub fn call(&self, route: Route, table: usize, key: &str) -> Call {
        let name = self.model().tables[table].name.clone();
        route.call(&[self.tenant().name, &name, key])
    }

    /// Completes a request for records with the client's tokens.
    pub fn as_agent(&self, call: Call) -> Call {
        let call = call.bearer(&self.tenant().agent);
        self.session.iter().fold(call, |call, (token, _)| call.header("holdfast-session", token))
    }

    /// Takes the baseline of a request that must see the session's writes, and those that `region` has acknowledged.
    pub fn baseline(&mut self, node: Node, table: usize, region: Option<usize>) -> Baseline {
        let home = self.tenant().home();
        let model = self.run.tenants[self.tenant].model.lock();
        // After a restore or the loss of a region, the session's token may name changes that no longer exist.
        if std::mem::replace(&mut self.losses, model.losses) != model.losses {
            self.session = None;
        }
        let mut applied = region.map(|region| model.applied(region)).unwrap_or_default();
        self.session.iter().for_each(|(_, seen)| applied.join(seen));
        let mut seen = applied.clone();
        region.and_then(|region| model.shown.get(&region)).into_iter().for_each(|shown| seen.join(shown));
        let settled = model.tables[table].settled(node);
        let presence = [model.presence, model.tables[table].presence];
        // The node that has shown a changed table may not be the one that serves the next relayed request.
        let settled = settled.filter(|_| !self.run.is_elastic() || model.tables[table].changed_from == 0);
        let losses = model.forked.is_none_or(|forked| forked != node.region && forked != home).then_some(model.losses);
        Baseline { node, table, region, applied, seen, settled, presence, losses, moves: model.moves }
    }

    /// Returns the baseline of a request that an unknown region has served, and that must see only the session's
    /// writes.
    pub fn anywhere(&self, baseline: Baseline) -> Baseline {
        let applied = self.session.as_ref().map(|(_, seen)| seen.clone()).unwrap_or_default();
        Baseline { region: None, seen: applied.clone(), applied, ..baseline }
    }

    pub fn level(&mut self) -> Level {
        let levels = [Level::Linearizable, Level::Linearizable, Level::Session, Level::Local, Level::Home];
        levels[self.random.index(levels.len())]
    }

    /// Sends a read. Returns its response if that says something about records. A level of `None` is the default of a
    /// route that has no others.
    pub async fn read(
        &mut self,
        node: Node,
        table: usize,
        level: Option<Level>,
        call: Call,
    ) -> Option<(Baseline, Response)> {
        let region = match level.unwrap_or(Level::Linearizable) {
            Level::Linearizable => Some(node.region),
            Level::Home => Some(self.tenant().home()),
            Level::Session | Level::Local => None,
        };
        let baseline = self.baseline(node, table, region);
        // The level `session` needs a token.
        let level =
            level.map(|level| if level == Level::Session && self.session.is_none() { Level::Local } else { level });
        let call = level.into_iter().fold(call, |call, level| call.query("level", format!("{level:?}").to_lowercase()));
        let call = self.as_agent(call);
        let outcome = self.run.send(node, &call).await;
        let is_home_unknown = level == Some(Level::Home) && !baseline.is_in_place(&self.model());
        let baseline = if is_home_unknown { self.anywhere(baseline) } else { baseline };
        match outcome {
            Outcome::Done(response) => {
                self.update_session(&baseline, &baseline.applied, &response);
                Some((baseline, response))
            }
            Outcome::Refused(response) if self.is_hidden(&baseline, &call, &response) => None,
            Outcome::Refused(response) => Some((baseline, response)),
            Outcome::Unavailable | Outcome::Unknown => {
                self.fail_over();
                None
            }
        }
    }

    /// Records that the region has applied these writes, and takes the consistency token of the response.
    pub fn update_session(&mut self, baseline: &Baseline, seen: &Seen, response: &Response) {
        let mut model = self.run.tenants[self.tenant].model.lock();
        if baseline.is_lossless(&model) {
            baseline.region.into_iter().for_each(|region| model.apply(region, seen));
            self.session = response.session.clone().map(|token| (token, seen.clone())).or(self.session.take());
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
    pub fn is_hidden(&self, baseline: &Baseline, call: &Call, response: &Response) -> bool {
        let is_missing = response.status == 404 && matches!(response.body["object"].as_str(), Some("table" | "tenant"));
        if !is_missing && response.status != 401 {
            return false;
        }
        let model = self.model();
        // A transaction may name any table.
        let is_named = |table: &usize| *table == baseline.table || call.route == Route::Transact;
        let is_discarded =
            (0..model.tables.len()).filter(is_named).any(|table| model.tables[table].presence.discards > 0);
        // A tenant that was ever deleted explains a 401 or a 404; a table that was ever dropped explains only a 404.
        if model.presence.discards == 0 && !(is_missing && is_discarded) {
            let node = self.run.name(baseline.node);
            let request = &call.request;
            let why = format!("{node} has forgotten a table or tenant: {} got {}", request.path, response.body);
            self.run.violation(Check::Control, &why);
        }
        true
    }

    /// Sends requests for records until the run is over.
    pub async fn work(mut self) {
        let pause_ms = u64::try_from(self.run.settings.pause.as_millis()).unwrap_or(0);
        while self.pause(0, 2 * pause_ms).await {
            if self.random.percent(12) {
                self.switch_region();
            }
            match self.random.below(100) {
                0..30 => self.write_notes().await,
                30..45 => self.get().await,
                45..50 => self.compare_and_swap().await,
                50..62 if self.has(Feature::Stock) => self.change_stock().await,
                62..72 if self.has(Feature::Seats) => self.sell_seat().await,
                72..78 if self.has(Feature::Pages) => self.scan().await,
                78..81 if self.has(Feature::Pages) => self.count().await,
                81..86 if self.has(Feature::History) => self.read_history().await,
                86..88 if self.has(Feature::Durability) => self.check_durability().await,
                88..94 => self.describe_any().await,
                94 => self.probe_isolation().await,
                95..98 => self.read_all().await,
                _ => {}
            }
        }
    }

    /// Requests the regions in which the session's writes are durable, and records them in the model.
    async fn check_durability(&mut self) {
        let node = self.node();
        let baseline = self.baseline(node, 0, None);
        let call = self.as_agent(Route::Durability.call(&[self.tenant().name]));
        if self.session.is_some()
            && let Outcome::Done(response) = self.run.send(node, &call).await
        {
            let mut model = self.model();
            let regions = self.run.positions(&response.body["durable_in"]);
            if baseline.is_lossless(&model) {
                regions.into_iter().for_each(|region| model.apply(region, &baseline.applied));
            }
        }
    }

    /// Requests the records of the other tenant, or in a region that may not store them. That must fail.
    async fn probe_isolation(&mut self) {
        let other = &self.run.tenants[1 - self.tenant];
        let nodes = self.run.nodes(self.run.serving());
        let node = nodes[self.random.index(nodes.len())];
        let owner = if self.tenant().regions().contains(&node.region) { other } else { self.tenant() };
        let moves = self.model().moves;
        let call = Route::List.call(&[owner.name, "notes"]).bearer(&self.tenant().agent);
        let is_shown = matches!(self.run.send(node, &call).await, Outcome::Done(_));
        // The tenant may have moved to the region meanwhile.
        if is_shown && (owner.name == other.name || self.model().moves == moves) {
            let node = self.run.name(node);
            let by = self.tenant().name;
            self.run.violation(Check::Access, &format!("{node} shows the records of {} to {by}", owner.name));
        }
    }
}
