//! The handlers that open a data subject's request, and execute its steps.
//!
//! Invariant: an export or an erasure is refused while the latest search has left a location out, so that a partial
//! result never looks complete.

use super::Subjects;
use super::confirmation::lagging_regions;
use super::entry::{KIND, deadline_ms, record_keys};
use super::matches::RequestMatches;
use crate::permission;
use crate::types::MatchState;
use crate::types::{NewSubjectRequest, SubjectRequest, SubjectRequestList, SubjectStep, SubjectStepInput};
use api::ApiResult;
use api::problem::Problem;
use api::relay::TenantLocation;
use api::types::{Etag, RecordAt, RecordView, Requester};
use identity::Action;
use machine::control::destroy::DiscardedData;
use machine::control::follow_up::{ErasureFollowUp, contains_key, iter_keys};
use machine::control::register::restriction_id;
use machine::control::{ControlCommand, ControlState};
use model::register::{EntryContent, Evidence, RegisterChange, RegisterEntry, kind};
use model::{TableId, Tenant};
use replica::audit_log::record::with_resource_and_values;
use replica::ledger::DeliveryAmount;
use replica::platform::variant_name;
use replica::problems::submit_problem;
use replica::raft::batch::SubmitError;
use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::sync::Arc;
use store::retention::erasure::ErasurePlan;
use store::retention::{LocatedVersion, RecordingSelector};
use store::types::{Level, ReadOptions};

const RESOURCE: &str = "subject-requests";
/// The topic of the evidence that an erasure was refused.
const REFUSAL_TOPIC: &str = "refusal";
/// The number of closed requests in a list.
const CLOSED_MAX: usize = 100;

impl Subjects {
    pub async fn list(&self, requester: &Requester) -> ApiResult<SubjectRequestList> {
        let tenant = self.session_tenant(requester)?;
        let control = self.node.control();
        let mut requests: Vec<_> = control.register(tenant.id).entries_of_kind(KIND).collect();
        // A person who owns requests sees those, even without a role that reads the registers.
        let is_own =
            |request: &&Arc<RegisterEntry>| request.content.owner == requester.session.account().login.as_str();
        if !self.is_administrator(requester) && requests.iter().any(is_own) {
            self.node.authorize_tenant(requester, &tenant.name).await?;
            requests.retain(is_own);
        } else {
            permission::permit_reading(&self.node, requester, RESOURCE).await?;
        }
        self.node.audit_view(requester, RESOURCE).await?;
        requests.sort_by_key(|entry| (entry.closed_ms.map(std::cmp::Reverse), entry.content.expires_ms));
        requests.truncate(requests.iter().filter(|entry| entry.is_open()).count() + CLOSED_MAX);
        Ok(SubjectRequestList {
            requests: requests.iter().map(|entry| self.request_view(requester, &tenant, entry)).collect(),
        })
    }

    pub async fn open(&self, requester: &Requester, request: NewSubjectRequest) -> ApiResult<SubjectRequest> {
        self.node.authorize(requester, Action::TableManage, requester.session.tenant(), RESOURCE).await?;
        let tenant = self.session_tenant(requester)?;
        let control = self.node.control();
        let now_ms = self.node.world.clock.wall_ms();
        let NewSubjectRequest { id, right, received_ms, owner } = request;
        model::schema::check_name(&id).map_err(|error| Problem::invalid("id", error.to_string()))?;
        if control.register(tenant.id).get(KIND, &id).is_some() {
            return Err(Problem::conflict("a request with this reference already exists"));
        }
        let owner = owner.unwrap_or_else(|| requester.session.account().login.to_string());
        if control.user(&owner).is_none_or(|account| account.tenant != tenant.id || account.disabled) {
            return Err(Problem::invalid("owner", "there is no such account in the tenant"));
        }
        let expires_ms = Some(received_ms.unwrap_or(now_ms)).filter(|ms| *ms <= now_ms).and_then(deadline_ms);
        let expires_ms = Some(expires_ms.ok_or_else(|| Problem::invalid("received_ms", "must not be in the future"))?);
        let title = format!("Request for {}", variant_name(&right));
        let fields = [("right".to_owned(), variant_name(&right))].into();
        let content =
            EntryContent { kind: KIND.into(), id: id.clone(), title, owner, fields, expires_ms, is_sample: false };
        self.store_changes(
            requester,
            &id,
            vec![RegisterChange::Put(content)],
            &format!("opened for {}", variant_name(&right)),
        )
        .await
    }

    /// Takes a step. The request's owner may find, add, remove and export; everything else needs an administrator.
    pub async fn handle_step(
        &self,
        requester: &Requester,
        id: &str,
        input: SubjectStepInput,
    ) -> ApiResult<SubjectRequest> {
        // A node that lags would erase a match that was just removed, or lift a restriction that it does not have yet.
        if !input.dry_run {
            self.retention.sync_control_plane().await?;
        }
        let tenant = self.session_tenant(requester)?;
        let control = self.node.control();
        let request = control.register(tenant.id).get(KIND, id);
        let is_owner =
            request.is_some_and(|request| request.content.owner == requester.session.account().login.as_str());
        if is_owner
            && matches!(input.step, SubjectStep::Find | SubjectStep::Add | SubjectStep::Remove | SubjectStep::Export)
        {
            self.node.authorize_tenant(requester, &tenant.name).await?;
        } else {
            self.node.authorize(requester, Action::TableManage, tenant.id, &format!("{RESOURCE}/{id}")).await?;
        }
        let request = request.ok_or(Problem::not_found("request"))?;
        if !request.is_open() && input.step != SubjectStep::Lift {
            return Err(Problem::conflict("the request is closed: open another"));
        }
        let result = Box::pin(self.execute_step(requester, &tenant, request, &input)).await;
        if input.step == SubjectStep::Erase && result.as_ref().is_err_and(|problem| problem.status().is_client_error())
        {
            self.record_refusal(requester, request).await?;
        }
        result
    }

    /// Records the first refused erasure of a request's matches, so that a script which goes on does not close it.
    async fn record_refusal(&self, requester: &Requester, request: &RegisterEntry) -> ApiResult<()> {
        let has_matches =
            !record_keys(request).is_empty() || RequestMatches::from_request(request).undecided_count() > 0;
        if has_matches && request.latest_evidence(REFUSAL_TOPIC).is_none() && !is_erased(request) {
            let text = "was refused the erasure";
            let evidence =
                Evidence { topic: REFUSAL_TOPIC.into(), ..self.step_evidence(requester, SubjectStep::Erase, text) };
            let changes = vec![RegisterChange::Attest(request.content.key(), evidence)];
            self.store_changes(requester, &request.content.id, changes, text).await?;
        }
        Ok(())
    }

    async fn execute_step(
        &self,
        requester: &Requester,
        tenant: &Arc<Tenant>,
        request: &RegisterEntry,
        input: &SubjectStepInput,
    ) -> ApiResult<SubjectRequest> {
        let control = self.node.control();
        let id = request.content.id.as_str();
        let count: usize = record_keys(request).values().map(|keys| keys.len()).sum();
        let mut changes = Vec::new();
        let mut exported = None;
        let mut matches = RequestMatches::from_request(request);
        // Scripts of the third release decide no matches, and get the certain ones that `find` has shown.
        let is_reviewed = !control.has_legacy_defaults() || !matches.removed.is_empty();
        check_step(request, input, count, is_reviewed)?;
        if is_reviewed && matches!(input.step, SubjectStep::Export | SubjectStep::Erase) {
            match Box::pin(self.confirm_matches(requester, tenant, request, input)).await? {
                Some(current) => matches = current,
                None => return Ok(SubjectRequest { searching: true, ..self.request_view(requester, tenant, request) }),
            }
        }
        let text = match input.step {
            SubjectStep::Find | SubjectStep::Add | SubjectStep::Remove => {
                return Box::pin(self.change_records(requester, tenant, request, input)).await;
            }
            SubjectStep::Export => {
                let records = exported.insert(self.export(requester, tenant, request).await?);
                let deleted =
                    matches.found.iter().filter(|item| item.state == MatchState::Included && !item.exists).count();
                let suffix = if deleted == 0 {
                    String::new()
                } else {
                    format!(", and not the earlier values of {deleted} deleted ones")
                };
                let count = records.values().map(Vec::len).sum::<usize>() as u64;
                if self.node.has_budgets(tenant.id) {
                    let amount = DeliveryAmount {
                        records: count,
                        bytes: serde_json::to_vec(records).map_or(0, |json| json.len() as u64),
                        ..DeliveryAmount::default()
                    };
                    self.node.log_export(tenant.id, Some("data-subject"), amount).await?;
                }
                format!("exported {count} records{suffix}")
            }
            SubjectStep::Restrict => {
                refuse_restricting_removed(&control, tenant, &matches)?;
                changes.extend(missing_restrictions(&control, tenant, request).into_iter().map(RegisterChange::Put));
                format!("restricted {count} records")
            }
            SubjectStep::Lift => {
                changes.extend(held_restrictions(&control, tenant, id).map(|item| lift_restriction(item, id)));
                format!("lifted the restriction of {} records", changes.len())
            }
            SubjectStep::Erase => {
                let text = self.erase(requester, tenant, id, matches.clone()).await?;
                if matches.person.has_values {
                    matches.mark_erased();
                    changes.push(RegisterChange::Put(matches.to_content(request)));
                }
                text
            }
            SubjectStep::Close => {
                if !std::mem::take(&mut matches.person.hashes).is_empty() {
                    changes.push(RegisterChange::Put(matches.to_content(request)));
                }
                let answer = input.text.as_deref().map(str::trim).filter(|text| !text.is_empty());
                format!("answered: {}", answer.ok_or_else(|| Problem::invalid("text", "say how it was answered"))?)
            }
        };
        let text = match matches.undecided_count() {
            undecided @ 1.. if matches!(input.step, SubjectStep::Export | SubjectStep::Erase) => {
                format!("left {undecided} undecided matches out, and {text}")
            }
            _ => text,
        };
        if request.is_open() {
            changes
                .push(RegisterChange::Attest(request.content.key(), self.step_evidence(requester, input.step, &text)));
        }
        changes.extend((input.step == SubjectStep::Close).then(|| RegisterChange::Close(request.content.key())));
        let mut view = self.store_changes(requester, id, changes, &text).await?;
        if input.step == SubjectStep::Restrict {
            view.unconfirmed_regions = lagging_regions(&self.node, tenant).await;
        }
        Ok(SubjectRequest { exported, ..view })
    }

    async fn change_records(
        &self,
        requester: &Requester,
        tenant: &Tenant,
        request: &RegisterEntry,
        input: &SubjectStepInput,
    ) -> ApiResult<SubjectRequest> {
        let Some(matches) = self.update_matches(requester, tenant, request, input).await? else {
            return Ok(SubjectRequest { searching: true, ..self.request_view(requester, tenant, request) });
        };
        let id = &request.content.id;
        let key = request.content.key();
        let text = self.describe_step(requester, tenant, input, &matches).await;
        let view = if input.dry_run {
            let draft = self.node.caller_draft(requester, audit::Action::SubjectRequest);
            let values = serde_json::json!({"dry_run": text});
            self.node
                .write_audit(tenant.id, with_resource_and_values(draft, format!("{RESOURCE}/{id}"), &values))
                .await?;
            self.request_view(requester, tenant, request)
        } else {
            // The acknowledgement fails if the entry has changed, so that no concurrent decision is lost.
            let changes = vec![
                RegisterChange::Acknowledge(key.clone(), request.version, requester.session.user()),
                RegisterChange::Put(matches.to_content(request)),
                RegisterChange::Attest(key, self.step_evidence(requester, input.step, &text)),
            ];
            self.store_changes(requester, id, changes, &text).await?
        };
        let search =
            if matches.person.has_values { Some(self.search_view(requester, tenant, &matches).await?) } else { None };
        Ok(SubjectRequest { search, ..view })
    }

    /// Starts the erasure of a request's records, and returns the step in words.
    async fn erase(
        &self,
        requester: &Requester,
        tenant: &Arc<Tenant>,
        id: &str,
        matches: RequestMatches,
    ) -> ApiResult<String> {
        let control = self.node.control();
        let count = iter_keys(&matches.included_keys()).count();
        let keys = matches.covered_keys(&control, tenant.id);
        if let Some((copy, _)) = control.running_copies(tenant.id).find(|(copy, _)| keys.contains_key(&copy.id)) {
            return Err(Problem::conflict(format!("the copy {} is being made: erase once it is complete", copy.name)));
        }
        let RequestMatches { person, searched_ms, removed: spared, .. } = matches;
        let request = Some(id.to_owned());
        let plan = ErasurePlan::from_keys(
            &control,
            tenant,
            keys,
            ErasureFollowUp { person, searched_ms, spared, request, ..ErasureFollowUp::default() },
        );
        let erasure = Box::pin(self.retention.start_erasure(
            tenant,
            plan,
            self.node.caller_draft(requester, audit::Action::RecordErase),
        ))
        .await?;
        // `check_step` lets a step with one of these endings be repeated.
        let suffix = match erasure.recordings {
            Some(recordings) if recordings.retained > 0 => {
                format!(", but locks retain {} recordings", recordings.retained)
            }
            Some(recordings) if recordings.more || !recordings.unreached_regions.is_empty() => {
                ", and recordings remain for another one".into()
            }
            _ if count == 0 => ": nothing matches, but it searches again after a restore".into(),
            _ => String::new(),
        };
        Ok(format!("began erasure {} of {count} records{suffix}", erasure.id))
    }

    /// Reads the person's records, restricted ones too. A table that the session may not read whole is an error, because
    /// the export would look complete.
    async fn export(
        &self,
        requester: &Requester,
        tenant: &Tenant,
        request: &RegisterEntry,
    ) -> ApiResult<BTreeMap<String, Vec<RecordView>>> {
        let before = self.location_version(tenant)?;
        let options = ReadOptions { level: Level::Linearizable, is_for_subject: true, ..ReadOptions::default() };
        let mut exported: BTreeMap<String, Vec<RecordView>> = BTreeMap::new();
        for (table, keys) in exportable_keys(&self.node.control(), tenant, request)? {
            if tenant.table_or_bucket(&table).is_some_and(|schema| !self.may_read(requester, schema.id)) {
                let problem = Problem::forbidden(format!("the export needs all fields of {table}"));
                return Err(self
                    .node
                    .deny(requester, format!("{RESOURCE}/{}", request.content.id), "no role for a table", problem)
                    .await);
            }
            if tenant.bucket(&table).is_some() {
                let bucket = (tenant.name.as_str(), table.as_str());
                let selector = RecordingSelector { versions: keys, ..RecordingSelector::default() };
                let versions = self.retention.find_recordings(requester, bucket, &selector, usize::MAX).await?;
                exported.insert(table, versions.into_iter().map(recording_view).collect());
                continue;
            }
            if !self.node.authorize_table(requester, Action::RecordRead, &tenant.name, &table).await?.mask.allows_all()
            {
                return Err(Problem::forbidden(format!("the export needs all fields of the table {table}")));
            }
            for key in keys {
                let path = RecordAt { tenant: tenant.name.clone(), table: table.clone(), key };
                match Box::pin(self.records.get_record(requester, &path, &options)).await {
                    Ok(read) => exported.entry(path.table).or_default().push(read.value),
                    Err(Problem::NotFound { object: "record" }) => {}
                    Err(problem) => return Err(problem),
                }
            }
        }
        // Records that have moved away meanwhile would look as if they did not exist.
        if self.location_version(tenant)? == before { Ok(exported) } else { Err(submit_problem(SubmitError::Moved)) }
    }

    /// Returns the version of a tenant's location on this node. After the error, the request is relayed to another one.
    fn location_version(&self, tenant: &Tenant) -> ApiResult<(u16, u64, u64)> {
        match self.node.tenant_location(tenant.id) {
            TenantLocation::Here { version, .. } => Ok(version),
            TenantLocation::Elsewhere => Err(submit_problem(SubmitError::Moved)),
        }
    }

    fn step_evidence(&self, requester: &Requester, step: SubjectStep, text: &str) -> Evidence {
        let by = requester.session.account().login.to_string();
        let dated_ms = self.node.world.clock.wall_ms();
        let topic = variant_name(&step);
        let text = text.to_owned();
        Evidence { topic, text, is_passed: true, dated_ms, expires_ms: u64::MAX, by, ..Evidence::default() }
    }

    /// Stores changes, and returns the request after them. The audit entry has no keys.
    async fn store_changes(
        &self,
        requester: &Requester,
        id: &str,
        changes: Vec<RegisterChange>,
        text: &str,
    ) -> ApiResult<SubjectRequest> {
        let draft = self.node.caller_draft(requester, audit::Action::SubjectRequest);
        let draft = with_resource_and_values(draft, format!("{RESOURCE}/{id}"), &serde_json::json!({"step": text}));
        let command = ControlCommand::Register { tenant: requester.session.tenant(), changes, draft };
        self.node.execute_control(&command, "request").await?;
        let tenant = self.session_tenant(requester)?;
        let control = self.node.control();
        let stored = control.register(tenant.id).get(KIND, id).ok_or(Problem::not_found("request"))?;
        Ok(self.request_view(requester, &tenant, stored))
    }

    fn request_view(&self, requester: &Requester, tenant: &Tenant, request: &RegisterEntry) -> SubjectRequest {
        let EntryContent { id, owner, expires_ms, .. } = request.content.clone();
        let sees_keys = self.is_administrator(requester) || owner == requester.session.account().login.as_str();
        SubjectRequest {
            right: request.field("right").into(),
            due_ms: expires_ms.unwrap_or_default(),
            closed_ms: request.closed_ms,
            records: if sees_keys { self.visible_keys(requester, tenant, request) } else { BTreeMap::new() },
            restricted: held_restrictions(&self.node.control(), tenant, &id).count() as u64,
            steps: request.evidence.iter().map(|step| format!("{} {}", step.by, step.text)).collect(),
            exported: None,
            unconfirmed_regions: Vec::new(),
            searching: false,
            search: None,
            id,
            owner,
        }
    }

    /// Returns the keys by table, without those that a search has found where the session may not read.
    fn visible_keys(
        &self,
        requester: &Requester,
        tenant: &Tenant,
        request: &RegisterEntry,
    ) -> BTreeMap<String, BTreeSet<String>> {
        let matches = RequestMatches::from_request(request);
        let control = self.node.control();
        let mut covered = matches.covered_keys(&control, tenant.id);
        // Not by table, because a key is also covered in the copies of its table.
        let is_withheld = self.withheld_filter(requester, tenant, &matches);
        let found_keys: BTreeSet<_> = matches.found.iter().map(|hit| &hit.key).collect();
        let hidden: BTreeSet<_> = matches.found.iter().filter(|hit| is_withheld(hit)).map(|hit| &hit.key).collect();
        let visible = tenant.tables.iter().filter_map(|table| {
            let mut keys = covered.remove(&table.id)?;
            let withheld = if self.may_read(requester, table.id) { &hidden } else { &found_keys };
            keys.retain(|key| !withheld.contains(key));
            Some((table.name.clone(), keys))
        });
        visible.collect()
    }

    fn is_administrator(&self, requester: &Requester) -> bool {
        self.node.capability(&requester.session).check_tenant(Action::TableManage, requester.session.tenant()).is_ok()
    }

    fn session_tenant(&self, requester: &Requester) -> ApiResult<Arc<Tenant>> {
        self.node.control().tenants.get(&requester.session.tenant()).cloned().ok_or(Problem::not_found("tenant"))
    }
}

/// Returns the entry by which an export names a version. The person gets its bytes from the bucket.
fn recording_view(LocatedVersion { id, name, size, created_ms, .. }: LocatedVersion) -> RecordView {
    let fields = [("name".to_owned(), name.into()), ("bytes".to_owned(), size.into())].into();
    let etag = Etag::new(id.as_str()).expect("a hexadecimal id is a valid ETag");
    RecordView { key: id, etag, updated_ms: created_ms, fields, unconverted: Vec::new() }
}

/// Refuses a restriction that would cover a removed match, as it covers a key in all copies of its table.
fn refuse_restricting_removed(control: &ControlState, tenant: &Tenant, matches: &RequestMatches) -> ApiResult<()> {
    let included = matches.included_keys();
    let is_covered = |(table, key)| {
        control.related_tables(tenant.id, table).iter().any(|related| contains_key(&included, *related, key))
    };
    if iter_keys(&matches.removed).any(is_covered) {
        return Err(Problem::conflict(
            "a removed match would be restricted through its copy in another table: remove that one too",
        ));
    }
    Ok(())
}

/// Returns the keys to export by table, unless one is out of reach or another request restricts it.
fn exportable_keys(
    control: &ControlState,
    tenant: &Tenant,
    request: &RegisterEntry,
) -> ApiResult<Vec<(String, BTreeSet<String>)>> {
    let matches = RequestMatches::from_request(request);
    let id = &request.content.id;
    let included = matches.included_keys();
    let mut covered = matches.covered_keys(control, tenant.id);
    let held: BTreeSet<&str> = held_restrictions(control, tenant, id).map(|item| item.content.id.as_str()).collect();
    if iter_keys(&included).any(|(table, key)| {
        control.restrictions(tenant.id, table).contains(key) && !held.contains(&*restriction_id(table, key))
    }) {
        return Err(Problem::conflict(format!(
            "another request restricts one of the records: if it is of the same person, an administrator runs `holdfast \
             subjects restrict {id}`"
        )));
    }
    for (table, _) in control
        .dropped_tables(tenant.id)
        .filter(|(table, _)| !control.is_destroyed(DiscardedData::Table(tenant.id, table.id)))
    {
        let is_gone = |key: &String| {
            matches.found.iter().any(|item| (item.table, &item.key, item.exists) == (table.id, key, false))
        };
        if included.get(&table.id).is_some_and(|keys| !keys.iter().all(is_gone)) {
            let advice = "restore it for the export, or remove its matches";
            return Err(Problem::conflict(format!(
                "the dropped table {} has records of the person: {advice}",
                table.name
            )));
        }
    }
    Ok(tenant.tables.iter().filter_map(|table| Some((table.name.clone(), covered.remove(&table.id)?))).collect())
}

/// Refuses a step that would be incomplete, or has nothing to do for a request with `count` records.
fn check_step(request: &RegisterEntry, input: &SubjectStepInput, count: usize, is_reviewed: bool) -> ApiResult<()> {
    let step = input.step;
    if step != SubjectStep::Find && (input.dry_run || !input.values.is_empty()) {
        return Err(Problem::invalid("step", "only `find` takes `values` and `dry_run`"));
    }
    if !input.matches.is_empty() && !matches!(step, SubjectStep::Add | SubjectStep::Remove) {
        return Err(Problem::invalid("step", "only `add` and `remove` take `matches`"));
    }
    if matches!(step, SubjectStep::Export | SubjectStep::Erase) {
        let matches = RequestMatches::from_request(request);
        if is_reviewed { matches.require_complete() } else { matches.require_searched() }?;
    }
    if step == SubjectStep::Close
        && !input.unerased
        && request.latest_evidence(REFUSAL_TOPIC).is_some()
        && !is_erased(request)
    {
        let advice = "repeat `holdfast subjects erase`, or close it with --unerased";
        return Err(Problem::conflict(format!("the erasure was refused, so nothing is erased: {advice}")));
    }
    // Backups may have a person whom the search has not found.
    let is_for_backups = step == SubjectStep::Erase && RequestMatches::from_request(request).person.has_values;
    if count == 0 && !is_for_backups && matches!(step, SubjectStep::Export | SubjectStep::Restrict | SubjectStep::Erase)
    {
        let detail = "the request has no records: `holdfast subjects find` adds them; if there are none, close it";
        return Err(Problem::conflict(detail));
    }
    let is_same = |earlier: &Evidence| {
        earlier.arrived_ms >= request.changed_ms && earlier.text.ends_with(&format!(" of {count} records"))
    };
    if step == SubjectStep::Erase && request.latest_evidence(&variant_name(&step)).is_some_and(is_same) {
        return Err(Problem::conflict("the erasure of these records has begun already: see `holdfast erasures list`"));
    }
    Ok(())
}

fn is_erased(request: &RegisterEntry) -> bool {
    request.latest_evidence(&variant_name(&SubjectStep::Erase)).is_some()
}

/// Returns the restrictions that a request's records lack. The field `request` lists all requests that hold one.
fn missing_restrictions(control: &ControlState, tenant: &Tenant, request: &RegisterEntry) -> Vec<EntryContent> {
    let ids = record_keys(request)
        .into_iter()
        .flat_map(|(table, keys)| keys.into_iter().map(move |key| restriction_id(TableId::new(table), &key)));
    let register = control.register(tenant.id);
    let request_id = request.content.id.as_str();
    let template = EntryContent {
        kind: kind::RESTRICTION.into(),
        title: "Restricted record".into(),
        owner: request.content.owner.clone(),
        fields: [("request".to_owned(), request.content.id.clone())].into(),
        ..EntryContent::default()
    };
    let missing = |id: String| match register.get(kind::RESTRICTION, &id).filter(|entry| entry.is_open()) {
        None => Some(EntryContent { id, ..template.clone() }),
        Some(entry) if entry.list("request").any(|holder| holder == request_id) => None,
        Some(entry) => Some(with_holders(entry, &format!("{}, {request_id}", entry.field("request")))),
    };
    ids.filter_map(missing).collect()
}

/// Ends a request's part in a restriction, which stays while another request holds it.
fn lift_restriction(restriction: &RegisterEntry, id: &str) -> RegisterChange {
    let others: Vec<&str> = restriction.list("request").filter(|holder| *holder != id).collect();
    if others.is_empty() {
        RegisterChange::Close(restriction.content.key())
    } else {
        RegisterChange::Put(with_holders(restriction, &others.join(", ")))
    }
}

fn with_holders(restriction: &RegisterEntry, requests: &str) -> EntryContent {
    EntryContent { fields: [("request".to_owned(), requests.to_owned())].into(), ..restriction.content.clone() }
}

/// Returns the restrictions in force that a request has placed.
fn held_restrictions<'a>(
    control: &'a ControlState,
    tenant: &Tenant,
    id: &'a str,
) -> impl Iterator<Item = &'a Arc<RegisterEntry>> + use<'a> {
    let open = control.register(tenant.id).open_entries(kind::RESTRICTION);
    open.filter(move |entry| entry.list("request").any(|holder| holder == id))
}
