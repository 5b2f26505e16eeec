//! The steps that change the records of a request: `find`, `add` and `remove`. Once a request has been searched for,
//! each step searches again, because a record leads to others.
//!
//! Invariant: a step returns matches only when its search has ended. A paused search stays in this node's memory, and
//! changes nothing in the register.

use super::Subjects;
use super::matches::{PausedSearch, RecordMatch, RequestMatches};
use crate::types::{SubjectMatch, SubjectSearch, SubjectStep, SubjectStepInput};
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
const SEARCH_SLICE: Duration = Duration::from_secs(5);
const PAUSE_MAX: Duration = Duration::from_secs(300);

impl Subjects {
    /// Returns the matches after a step, or `None` while it is searching.
    pub(super) async fn update_matches(
        &self,
        requester: &Requester,
        tenant: &Tenant,
        request: &RegisterEntry,
        input: &SubjectStepInput,
    ) -> ApiResult<Option<RequestMatches>> {
        let search_key = (tenant.id, request.content.id.clone());
        let step = (input.clone(), u64::from(request.version));
        self.paused_searches.lock().retain(|_, search_state| search_state.paused_at.elapsed() < PAUSE_MAX);
        let paused = self.paused_searches.lock().remove(&search_key).filter(|search_state| search_state.step == step);
        let (mut matches, mut search) = match paused {
            Some(search_state) => (search_state.matches, search_state.search),
            None => {
                let mut matches = RequestMatches::from_request(request);
                if !matches!(input.step, SubjectStep::Export | SubjectStep::Erase) {
                    self.apply_step_input(requester, tenant, input, &mut matches).await?;
                }
                if !matches.person.has_values {
                    return check_match_limit(matches).map(Some);
                }
                self.node.check_residency(tenant)?;
                matches.searched_ms = self.node.world.clock.wall_ms();
                let decisions = (matches.seed_keys(), matches.removed.clone());
                let search = PersonSearch::new(&self.node, tenant, matches.person.clone(), decisions, u64::MAX);
                (matches, search)
            }
        };
        let Some(result) = Box::pin(search.advance(&self.retention, tenant, SEARCH_SLICE)).await else {
            self.paused_searches
                .lock()
                .insert(search_key, PausedSearch { step, matches, search, paused_at: Instant::now() });
            return Ok(None);
        };
        matches.replace_result(result);
        check_match_limit(matches).map(Some)
    }

    /// Searches again before an export or an erasure, and refuses it if that finds matches that nobody has reviewed.
    pub(super) async fn confirm_matches(
        &self,
        requester: &Requester,
        tenant: &Tenant,
        request: &RegisterEntry,
        input: &SubjectStepInput,
    ) -> ApiResult<Option<RequestMatches>> {
        let Some(matches) = self.update_matches(requester, tenant, request, input).await? else { return Ok(None) };
        matches.require_complete()?;
        let reviewed = RequestMatches::from_request(request).covered_keys(&self.node.control(), tenant.id);
        match iter_keys(&matches.included_keys()).filter(|(table, key)| !contains_key(&reviewed, *table, key)).count() {
            0 => Ok(Some(matches)),
            count => {
                Err(Problem::conflict(format!("{count} matches are new: read them with `holdfast subjects find`")))
            }
        }
    }

    /// Applies the input of a step.
    async fn apply_step_input(
        &self,
        requester: &Requester,
        tenant: &Tenant,
        input: &SubjectStepInput,
        matches: &mut RequestMatches,
    ) -> ApiResult<()> {
        let control = self.node.control();
        let is_added = input.step != SubjectStep::Remove;
        if input.step == SubjectStep::Find {
            self.add_values(requester, tenant, input, matches)?;
        }
        let ids: BTreeMap<_, _> =
            matches.found.iter().map(|hit| (matches.match_id(hit), (hit.table, hit.key.clone()))).collect();
        for id in &input.matches {
            let (table, key) =
                ids.get(id).ok_or_else(|| Problem::invalid("matches", format!("no match has the id {id}")))?;
            matches.decide(*table, key, is_added);
        }
        let covered = matches.covered_keys(&control, tenant.id);
        for (table, key) in self.resolve_named_records(requester, tenant, input).await? {
            if !is_added
                && !contains_key(&covered, table, &key)
                && matches.found.iter().all(|hit| (hit.table, &hit.key) != (table, &key))
            {
                return Err(Problem::invalid("records", format!("the request does not have '{key}'")));
            }
            matches.decide(table, &key, is_added);
        }
        Ok(())
    }

    fn add_values(
        &self,
        requester: &Requester,
        tenant: &Tenant,
        input: &SubjectStepInput,
        matches: &mut RequestMatches,
    ) -> ApiResult<()> {
        // A search confirms guessed values, which no administrator of a strict tenant may do alone.
        if self.node.control().is_strict(tenant.id)
            && !tenant.tables.iter().any(|table| self.may_read(requester, table.id))
        {
            return Err(Problem::forbidden("in strict mode, a search needs a role that reads records"));
        }
        if input.values.len() > VALUES_MAX || input.values.is_empty() && !matches.person.has_values {
            return Err(Problem::invalid("values", format!("give 1 to {VALUES_MAX} values that identify the person")));
        }
        if input.values.iter().any(|value| value.matches(char::is_alphanumeric).count() < 2) {
            return Err(Problem::invalid("values", "a value needs at least 2 letters or digits"));
        }
        if !matches.person.has_values {
            matches.person = terms::new_fingerprints(&*self.node.world.entropy);
        }
        input.values.iter().for_each(|value| terms::add_value(&mut matches.person, value));
        Ok(())
    }

    pub(super) fn may_read(&self, requester: &Requester, table: TableId) -> bool {
        self.node.capability(&requester.session).check_table(Action::RecordRead, table).is_ok()
    }

    /// Returns a predicate for the matches whose keys the session may not see, because they would reveal whose value
    /// was found: all in a table that it may not read in full, and all that may have been found through those.
    pub(super) fn withheld_filter(
        &self,
        requester: &Requester,
        tenant: &Tenant,
        request_matches: &RequestMatches,
    ) -> impl Fn(&RecordMatch) -> bool + use<> {
        let control = self.node.control();
        let tenant = tenant.id;
        let tables: BTreeSet<TableId> =
            request_matches.found.iter().map(|hit| hit.table).chain(request_matches.erased.keys().copied()).collect();
        let unreadable =
            BTreeSet::from_iter(tables.into_iter().filter(|table| !self.may_read_whole(requester, tenant, *table)));
        // Nothing refers to an undone table, and a recording leads only to other recordings.
        let has_records = unreadable.iter().any(|table| *table != UNDONE_TABLE && !control.is_bucket(tenant, *table));
        let has_recordings = unreadable.iter().any(|table| control.is_bucket(tenant, *table));
        move |hit| {
            let is_indirect = !matches!(hit.reason, MatchReason::Value | MatchReason::Mention);
            unreadable.contains(&hit.table)
                || is_indirect && (has_records || has_recordings && control.is_bucket(tenant, hit.table))
        }
    }

    fn may_read_whole(&self, requester: &Requester, tenant: TenantId, table: TableId) -> bool {
        let mask = self.node.capability(&requester.session).check_table(Action::RecordRead, table);
        mask.is_ok_and(|mask| mask.allows_all() || self.node.control().is_bucket(tenant, table))
    }

    /// Returns the records that a step names, and the ids of the versions that it names or has the subjects of.
    async fn resolve_named_records(
        &self,
        requester: &Requester,
        tenant: &Tenant,
        input: &SubjectStepInput,
    ) -> ApiResult<Vec<(TableId, String)>> {
        if input.subjects.len() + input.records.values().map(|keys| keys.len()).sum::<usize>() > MATCHES_MAX {
            return Err(Problem::invalid("records", format!("at most {MATCHES_MAX}")));
        }
        let mut records = Vec::new();
        for (table, keys) in input.records.iter().filter(|(name, _)| tenant.bucket(name).is_none()) {
            if input.step == SubjectStep::Remove && tenant.table(table).is_none() {
                return Err(Problem::invalid(
                    "records",
                    format!("there is no table {table}: if it is dropped, give the id of the match"),
                ));
            }
            let id = self.node.authorize_table(requester, Action::TableRead, &tenant.name, table).await?.table.id;
            keys.iter().try_for_each(|key| check_key(&format!("records.{table}"), key))?;
            records.extend(keys.iter().map(|key| (id, key.clone())));
        }
        for bucket in tenant.tables.iter().filter(|table| table.is_bucket()) {
            let names = input.records.get(&bucket.name).cloned();
            if names.is_some() || !input.subjects.is_empty() && self.may_read(requester, bucket.id) {
                let selector = RecordingSelector {
                    names: names.unwrap_or_default(),
                    subjects: input.subjects.clone(),
                    ..RecordingSelector::default()
                };
                let versions = self
                    .retention
                    .find_recordings(requester, (&tenant.name, &bucket.name), &selector, MATCHES_MAX + 1)
                    .await?;
                // Older clients send subjects, and with them names that records merely refer to.
                if (input.step == SubjectStep::Remove || input.subjects.is_empty())
                    && let Some(name) =
                        selector.names.iter().find(|name| versions.iter().all(|version| version.name != **name))
                {
                    return Err(Problem::invalid(
                        "records",
                        format!("no recording is named '{name}': if it is purged, give the id of its match"),
                    ));
                }
                records.extend(versions.into_iter().map(|version| (bucket.id, version.id)));
            }
        }
        Ok(records)
    }

    /// Returns a step in words.
    pub(super) async fn describe_step(
        &self,
        requester: &Requester,
        tenant: &Tenant,
        input: &SubjectStepInput,
        matches: &RequestMatches,
    ) -> String {
        let is_skipped =
            |bucket: &&Table| bucket.is_bucket() && !input.subjects.is_empty() && !self.may_read(requester, bucket.id);
        let skipped: Vec<&str> = tenant.tables.iter().filter(is_skipped).map(|bucket| bucket.name.as_str()).collect();
        let suffix = match () {
            () if !skipped.is_empty() => format!(", and may not search {}", skipped.join(", ")),
            () if !matches.unsearched.is_empty() => " in an incomplete search".into(),
            () => String::new(),
        };
        let verb = if input.step == SubjectStep::Remove { "removed matches, which leaves" } else { "found" };
        // A deleted record may still have versions and audit values, so its key is not refused.
        let added = input.records.iter().filter_map(|(name, keys)| Some((tenant.table(name)?.id, keys.clone())));
        let added = added.filter(|_| input.step == SubjectStep::Add).collect();
        let absent = match iter_keys(&self.retention.absent_keys(tenant, &added).await).count() {
            0 => String::new(),
            count => format!(" (no record has {count} of the added keys: check them)"),
        };
        format!("{verb} {} records{suffix}{absent}", iter_keys(&matches.included_keys()).count())
    }

    /// Returns the result of a search, with the keys and names that the session may read.
    pub(super) async fn search_view(
        &self,
        requester: &Requester,
        tenant: &Tenant,
        request_matches: &RequestMatches,
    ) -> ApiResult<SubjectSearch> {
        let control = self.node.control();
        let mut matches = Vec::new();
        let is_withheld = self.withheld_filter(requester, tenant, request_matches);
        let undone = Table { id: UNDONE_TABLE, name: "(undone by a restore)".into(), fields: Vec::new(), version: 0 };
        for table in control.all_tables(tenant.id).chain([&undone]) {
            let table_matches: Vec<_> = request_matches.found.iter().filter(|hit| hit.table == table.id).collect();
            let may_read = self.may_read(requester, table.id);
            let mut names = BTreeMap::new();
            let dropped = control.dropped_tables(tenant.id).any(|(other, _)| other.id == table.id);
            if table.is_bucket() && may_read && !dropped && !table_matches.is_empty() {
                let selector = RecordingSelector {
                    versions: table_matches.iter().map(|hit| hit.key.clone()).collect(),
                    ..RecordingSelector::default()
                };
                let versions = self
                    .retention
                    .find_recordings(requester, (&tenant.name, &table.name), &selector, MATCHES_MAX)
                    .await?;
                names.extend(versions.into_iter().map(|version| (version.id, version.name)));
            }
            let hides_fields = may_read && !self.may_read_whole(requester, tenant.id, table.id);
            matches.extend(table_matches.into_iter().map(|hit| SubjectMatch {
                id: request_matches.match_id(hit),
                table: table.name.clone(),
                dropped,
                key: (!is_withheld(hit)).then(|| names.get(&hit.key).unwrap_or(&hit.key).clone()),
                field: if hides_fields { "(hidden)".into() } else { hit.field.clone() },
                place: hit.place,
                reason: hit.reason,
                state: hit.state,
            }));
        }
        let remains = request_matches.remains.iter().cloned().map(Into::into).collect();
        Ok(SubjectSearch { matches, remains, unsearched: request_matches.unsearched.iter().cloned().collect() })
    }
}

fn check_match_limit(matches: RequestMatches) -> ApiResult<RequestMatches> {
    if matches.found.len().max(iter_keys(&matches.included_keys()).count()) <= MATCHES_MAX {
        return Ok(matches);
    }
    let advice = "leave out a value that others have too, or first erase some with `holdfast erasures create --find`";
    Err(Problem::invalid("records", format!("a request has at most {MATCHES_MAX}, and nothing was added: {advice}")))
}
