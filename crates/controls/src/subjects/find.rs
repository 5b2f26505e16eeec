//! The steps that change the records of a request: `find`, `add` and `remove`. Once a request has been searched for,
//! each step searches again, because a record leads to others.
//!
//! Invariant: a step returns matches only when its search has ended. A paused search stays in this node's memory, and
//! changes nothing in the register.

use super::Subjects;
use super::matches::{Match, Matches, Running};
use crate::types::{SubjectAct, SubjectMatch, SubjectSearch, SubjectStep};
use api::ApiResult;
use api::extract::check_key;
use api::problem::Problem;
use api::types::Requester;
use identity::Action;
use machine::control::follow_up::{UNDONE_TABLE, contains_key, iter_keys};
use model::register::RegisterEntry;
use model::{Table, TableId, Tenant, TenantId};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use store::retention::RecordingSelector;
use store::retention::search::{MATCHES_MAX, PersonSearch, terms};
use store::types::MatchReason;
use tokio::time::Instant;

const VALUES_MAX: usize = 20;
/// The time for which one request searches, and for which the search then waits for the next.
const SEARCH_TIME: Duration = Duration::from_secs(5);
const PAUSE_MAX: Duration = Duration::from_secs(300);

impl Subjects {
    /// Returns the matches after a step, or `None` while it is searching.
    pub(super) async fn revise(
        &self,
        who: &Requester,
        tenant: &Tenant,
        request: &RegisterEntry,
        act: &SubjectAct,
    ) -> ApiResult<Option<Matches>> {
        let slot = (tenant.id, request.content.id.clone());
        let step = (act.clone(), u64::from(request.version));
        self.searches.lock().retain(|_, running| running.paused.elapsed() < PAUSE_MAX);
        let paused = self.searches.lock().remove(&slot).filter(|running| running.step == step);
        let (mut matches, mut search) = match paused {
            Some(running) => (running.matches, running.search),
            None => {
                let mut matches = Matches::of(request);
                if !matches!(act.step, SubjectStep::Export | SubjectStep::Erase) {
                    self.apply(who, tenant, act, &mut matches).await?;
                }
                if !matches.person.has_values {
                    return within_limit(matches).map(Some);
                }
                self.node.check_residency(tenant)?;
                matches.searched_ms = self.node.world.clock.wall_ms();
                let decided = (matches.seeds(), matches.removed.clone());
                let search = PersonSearch::new(&self.node, tenant, matches.person.clone(), decided, u64::MAX);
                (matches, search)
            }
        };
        let Some(found) = Box::pin(search.advance(&self.retention, tenant, SEARCH_TIME)).await else {
            self.searches.lock().insert(slot, Running { step, matches, search, paused: Instant::now() });
            return Ok(None);
        };
        matches.take(found);
        within_limit(matches).map(Some)
    }

    /// Searches again before an export or an erasure, and refuses it if that finds matches that nobody has reviewed.
    pub(super) async fn confirm(
        &self,
        who: &Requester,
        tenant: &Tenant,
        request: &RegisterEntry,
        act: &SubjectAct,
    ) -> ApiResult<Option<Matches>> {
        let Some(matches) = self.revise(who, tenant, request, act).await? else { return Ok(None) };
        matches.require_complete()?;
        let seen = Matches::of(request).covered(&self.node.control(), tenant.id);
        match iter_keys(&matches.included()).filter(|(table, key)| !contains_key(&seen, *table, key)).count() {
            0 => Ok(Some(matches)),
            count => {
                Err(Problem::conflict(format!("{count} matches are new: read them with `holdfast subjects find`")))
            }
        }
    }

    /// Applies the input of a step.
    async fn apply(&self, who: &Requester, tenant: &Tenant, act: &SubjectAct, matches: &mut Matches) -> ApiResult<()> {
        let control = self.node.control();
        let is_added = act.step != SubjectStep::Remove;
        if act.step == SubjectStep::Find {
            self.add_values(who, tenant, act, matches)?;
        }
        let ids: BTreeMap<_, _> =
            matches.found.iter().map(|one| (matches.id(one), (one.table, one.key.clone()))).collect();
        for id in &act.matches {
            let (table, key) =
                ids.get(id).ok_or_else(|| Problem::invalid("matches", format!("no match has the id {id}")))?;
            matches.decide(*table, key, is_added);
        }
        let covered = matches.covered(&control, tenant.id);
        for (table, key) in self.named(who, tenant, act).await? {
            if !is_added
                && !contains_key(&covered, table, &key)
                && matches.found.iter().all(|one| (one.table, &one.key) != (table, &key))
            {
                return Err(Problem::invalid("records", format!("the request does not have '{key}'")));
            }
            matches.decide(table, &key, is_added);
        }
        Ok(())
    }

    fn add_values(&self, who: &Requester, tenant: &Tenant, act: &SubjectAct, matches: &mut Matches) -> ApiResult<()> {
        // A search confirms guessed values, which no administrator of a strict tenant may do alone.
        if self.node.control().is_strict(tenant.id) && !tenant.tables.iter().any(|table| self.may_read(who, table.id)) {
            return Err(Problem::forbidden("in strict mode, a search needs a role that reads records"));
        }
        if act.values.len() > VALUES_MAX || act.values.is_empty() && !matches.person.has_values {
            return Err(Problem::invalid("values", format!("give 1 to {VALUES_MAX} values that identify the person")));
        }
        if act.values.iter().any(|value| value.matches(char::is_alphanumeric).count() < 2) {
            return Err(Problem::invalid("values", "a value needs at least 2 letters or digits"));
        }
        if !matches.person.has_values {
            matches.person = terms::new_fingerprints(&*self.node.world.entropy);
        }
        act.values.iter().for_each(|value| terms::add_value(&mut matches.person, value));
        Ok(())
    }

    pub(super) fn may_read(&self, who: &Requester, table: TableId) -> bool {
        self.node.capability(&who.session).check_table(Action::RecordRead, table).is_ok()
    }

    /// Returns a predicate for the matches whose keys the session may not see, because they would reveal whose value
    /// was found: all in a table that it may not read in full, and all that may have been found through those.
    pub(super) fn withheld(&self, who: &Requester, tenant: &Tenant, all: &Matches) -> impl Fn(&Match) -> bool + use<> {
        let control = self.node.control();
        let tenant = tenant.id;
        let tables: BTreeSet<TableId> =
            all.found.iter().map(|one| one.table).chain(all.erased.keys().copied()).collect();
        let closed = BTreeSet::from_iter(tables.into_iter().filter(|table| !self.may_read_whole(who, tenant, *table)));
        // Nothing refers to an undone table, and a recording leads only to other recordings.
        let has_records = closed.iter().any(|table| *table != UNDONE_TABLE && !control.is_bucket(tenant, *table));
        let has_recordings = closed.iter().any(|table| control.is_bucket(tenant, *table));
        move |one| {
            let is_followed = !matches!(one.reason, MatchReason::Value | MatchReason::Mention);
            closed.contains(&one.table)
                || is_followed && (has_records || has_recordings && control.is_bucket(tenant, one.table))
        }
    }

    fn may_read_whole(&self, who: &Requester, tenant: TenantId, table: TableId) -> bool {
        let mask = self.node.capability(&who.session).check_table(Action::RecordRead, table);
        mask.is_ok_and(|mask| mask.allows_all() || self.node.control().is_bucket(tenant, table))
    }

    /// Returns the records that a step names, and the ids of the versions that it names or has the subjects of.
    async fn named(&self, who: &Requester, tenant: &Tenant, act: &SubjectAct) -> ApiResult<Vec<(TableId, String)>> {
        if act.subjects.len() + act.records.values().map(|keys| keys.len()).sum::<usize>() > MATCHES_MAX {
            return Err(Problem::invalid("records", format!("at most {MATCHES_MAX}")));
        }
        let mut all = Vec::new();
        for (table, keys) in act.records.iter().filter(|(name, _)| tenant.bucket(name).is_none()) {
            if act.step == SubjectStep::Remove && tenant.table(table).is_none() {
                return Err(Problem::invalid(
                    "records",
                    format!("there is no table {table}: if it is dropped, give the id of the match"),
                ));
            }
            let id = self.node.authorize_table(who, Action::TableRead, &tenant.name, table).await?.table.id;
            keys.iter().try_for_each(|key| check_key(&format!("records.{table}"), key))?;
            all.extend(keys.iter().map(|key| (id, key.clone())));
        }
        for bucket in tenant.tables.iter().filter(|table| table.is_bucket()) {
            let names = act.records.get(&bucket.name).cloned();
            if names.is_some() || !act.subjects.is_empty() && self.may_read(who, bucket.id) {
                let wanted = RecordingSelector {
                    names: names.unwrap_or_default(),
                    subjects: act.subjects.clone(),
                    ..RecordingSelector::default()
                };
                let found =
                    self.retention.find_recordings(who, (&tenant.name, &bucket.name), &wanted, MATCHES_MAX + 1).await?;
                // Older clients send subjects, and with them names that records merely refer to.
                if (act.step == SubjectStep::Remove || act.subjects.is_empty())
                    && let Some(name) = wanted.names.iter().find(|name| found.iter().all(|one| one.name != **name))
                {
                    return Err(Problem::invalid(
                        "records",
                        format!("no recording is named '{name}': if it is purged, give the id of its match"),
                    ));
                }
                all.extend(found.into_iter().map(|version| (bucket.id, version.id)));
            }
        }
        Ok(all)
    }

    /// Returns a step in words.
    pub(super) async fn summary(
        &self,
        who: &Requester,
        tenant: &Tenant,
        act: &SubjectAct,
        matches: &Matches,
    ) -> String {
        let is_skipped =
            |bucket: &&Table| bucket.is_bucket() && !act.subjects.is_empty() && !self.may_read(who, bucket.id);
        let skipped: Vec<&str> = tenant.tables.iter().filter(is_skipped).map(|bucket| bucket.name.as_str()).collect();
        let rest = match () {
            () if !skipped.is_empty() => format!(", and may not search {}", skipped.join(", ")),
            () if !matches.unsearched.is_empty() => " in an incomplete search".into(),
            () => String::new(),
        };
        let verb = if act.step == SubjectStep::Remove { "removed matches, which leaves" } else { "found" };
        // A deleted record may still have versions and audit values, so its key is not refused.
        let named = act.records.iter().filter_map(|(name, keys)| Some((tenant.table(name)?.id, keys.clone())));
        let named = named.filter(|_| act.step == SubjectStep::Add).collect();
        let absent = match iter_keys(&self.retention.absent_keys(tenant, &named).await).count() {
            0 => String::new(),
            count => format!(" (no record has {count} of the added keys: check them)"),
        };
        format!("{verb} {} records{rest}{absent}", iter_keys(&matches.included()).count())
    }

    /// Returns the result of a search, with the keys and names that the session may read.
    pub(super) async fn search_view(
        &self,
        who: &Requester,
        tenant: &Tenant,
        all: &Matches,
    ) -> ApiResult<SubjectSearch> {
        let control = self.node.control();
        let mut matches = Vec::new();
        let is_withheld = self.withheld(who, tenant, all);
        let undone = Table { id: UNDONE_TABLE, name: "(undone by a restore)".into(), fields: Vec::new(), version: 0 };
        for table in control.all_tables(tenant.id).chain([&undone]) {
            let own: Vec<_> = all.found.iter().filter(|one| one.table == table.id).collect();
            let may_read = self.may_read(who, table.id);
            let mut names = BTreeMap::new();
            let dropped = control.dropped_tables(tenant.id).any(|(other, _)| other.id == table.id);
            if table.is_bucket() && may_read && !dropped && !own.is_empty() {
                let wanted = RecordingSelector {
                    versions: own.iter().map(|one| one.key.clone()).collect(),
                    ..RecordingSelector::default()
                };
                let found =
                    self.retention.find_recordings(who, (&tenant.name, &table.name), &wanted, MATCHES_MAX).await?;
                names.extend(found.into_iter().map(|version| (version.id, version.name)));
            }
            let hides_fields = may_read && !self.may_read_whole(who, tenant.id, table.id);
            matches.extend(own.into_iter().map(|one| SubjectMatch {
                id: all.id(one),
                table: table.name.clone(),
                dropped,
                key: (!is_withheld(one)).then(|| names.get(&one.key).unwrap_or(&one.key).clone()),
                field: if hides_fields { "(hidden)".into() } else { one.field.clone() },
                place: one.place,
                reason: one.reason,
                state: one.state,
            }));
        }
        let remains = all.remains.iter().cloned().map(Into::into).collect();
        Ok(SubjectSearch { matches, remains, unsearched: all.unsearched.iter().cloned().collect() })
    }
}

fn within_limit(matches: Matches) -> ApiResult<Matches> {
    if matches.found.len().max(iter_keys(&matches.included()).count()) <= MATCHES_MAX {
        return Ok(matches);
    }
    let advice = "leave out a value that others have too, or first erase some with `holdfast erasures create --find`";
    Err(Problem::invalid("records", format!("a request has at most {MATCHES_MAX}, and nothing was added: {advice}")))
}
