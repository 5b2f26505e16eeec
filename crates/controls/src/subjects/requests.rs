//! The handlers: opening a request, and the steps that answer it.

use super::Subjects;
use super::entry::{KIND, Keys, due_ms, keys, named};
use crate::permission;
use crate::types::{NewSubjectRequest, SubjectAct, SubjectRequest, SubjectRequestList, SubjectStep};
use api::ApiResult;
use api::extract::check_key;
use api::problem::Problem;
use api::relay::Place;
use api::types::{Etag, RecordAt, RecordView, Who};
use identity::Action;
use machine::control::register::restriction_id;
use machine::control::{Control, ControlCommand};
use model::register::{Content, Entry, Evidence, RegisterChange, kind};
use model::{TableId, Tenant};
use replica::audit_log::record::described;
use replica::platform::word;
use replica::problems::failed;
use replica::raft::batch::ProposeFailed;
use std::collections::BTreeMap;
use std::sync::Arc;
use store::retention::{Located, Wanted};
use store::types::{Level, NewErasure, ReadOptions};

const RESOURCE: &str = "subject-requests";
/// The highest number of records of a request, which is that of an erasure.
const RECORDS_MAX: usize = 1_000;
/// The number of closed requests in a list.
const CLOSED_MAX: usize = 100;

impl Subjects {
    pub async fn list(&self, who: &Who) -> ApiResult<SubjectRequestList> {
        let tenant = self.tenant(who)?;
        let control = self.node.control();
        let mut requests: Vec<_> = control.register(tenant.id).of_kind(KIND).collect();
        // A person who owns requests sees those, even without a role that reads the registers.
        let is_own = |request: &&Arc<Entry>| request.content.owner == who.session.account().login.as_str();
        if !self.is_administrator(who) && requests.iter().any(is_own) {
            self.node.own_tenant(who, &tenant.name).await?;
            requests.retain(is_own);
        } else {
            permission::permit_reading(&self.node, who, RESOURCE).await?;
        }
        self.node.viewed(who, RESOURCE).await?;
        requests.sort_by_key(|one| (one.closed_ms.map(std::cmp::Reverse), one.content.expires_ms));
        requests.truncate(requests.iter().filter(|one| one.is_open()).count() + CLOSED_MAX);
        Ok(SubjectRequestList { requests: requests.iter().map(|one| self.view(who, &tenant, one)).collect() })
    }

    pub async fn open(&self, who: &Who, request: NewSubjectRequest) -> ApiResult<SubjectRequest> {
        self.node.permit(who, Action::TableManage, who.session.tenant(), RESOURCE).await?;
        let (tenant, control, now_ms) = (self.tenant(who)?, self.node.control(), self.node.world.clock.wall_ms());
        let NewSubjectRequest { id, right, received_ms, owner } = request;
        model::schema::check_name(&id).map_err(|error| Problem::invalid("id", error.to_string()))?;
        if control.register(tenant.id).get(KIND, &id).is_some() {
            return Err(Problem::conflict("a request with this reference already exists"));
        }
        let owner = owner.unwrap_or_else(|| who.session.account().login.to_string());
        if control.user(&owner).is_none_or(|account| account.tenant != tenant.id || account.disabled) {
            return Err(Problem::invalid("owner", "there is no such account in the tenant"));
        }
        let expires_ms = Some(received_ms.unwrap_or(now_ms)).filter(|ms| *ms <= now_ms).and_then(due_ms);
        let expires_ms = Some(expires_ms.ok_or_else(|| Problem::invalid("received_ms", "must not be in the future"))?);
        let (title, fields) = (format!("Request for {}", word(&right)), [("right".to_owned(), word(&right))].into());
        let content = Content { kind: KIND.into(), id: id.clone(), title, owner, fields, expires_ms, is_sample: false };
        self.store(who, &id, vec![RegisterChange::Put(content)], &format!("opened for {}", word(&right))).await
    }

    /// Takes a step. The request's owner may add and export; everything else needs an administrator.
    pub async fn act(&self, who: &Who, id: &str, act: SubjectAct) -> ApiResult<SubjectRequest> {
        let (tenant, control) = (self.tenant(who)?, self.node.control());
        let request = control.register(tenant.id).get(KIND, id);
        let is_owner = request.is_some_and(|request| request.content.owner == who.session.account().login.as_str());
        if is_owner && matches!(act.step, SubjectStep::Add | SubjectStep::Export) {
            self.node.own_tenant(who, &tenant.name).await?;
        } else {
            self.node.permit(who, Action::TableManage, tenant.id, &format!("{RESOURCE}/{id}")).await?;
        }
        let request = request.ok_or(Problem::not_found("request"))?;
        if !request.is_open() && act.step != SubjectStep::Lift {
            return Err(Problem::conflict("the request is closed: open another"));
        }
        let count: usize = keys(request).values().map(|keys| keys.len()).sum();
        check_step(request, act.step, count)?;
        let (mut changes, mut exported) = (Vec::new(), None);
        let text = match act.step {
            SubjectStep::Add => {
                // The acknowledgement fails if the entry has changed, so that no concurrent addition is lost.
                changes.push(RegisterChange::Acknowledge(request.content.key(), request.version, who.session.user()));
                let (content, text) = self.with_records(who, &tenant, request, &act).await?;
                changes.push(RegisterChange::Put(content));
                text
            }
            SubjectStep::Export => {
                let records = exported.insert(self.export(who, &tenant, request).await?);
                format!("exported {} records", records.values().map(Vec::len).sum::<usize>())
            }
            SubjectStep::Restrict => {
                changes.extend(restrictions(&control, &tenant, request).into_iter().map(RegisterChange::Put));
                format!("restricted {count} records")
            }
            SubjectStep::Lift => {
                changes.extend(restricted(&control, &tenant, id).map(|one| lifted(one, id)));
                format!("lifted the restriction of {} records", changes.len())
            }
            SubjectStep::Erase => self.erase(who, &tenant, request, count).await?,
            SubjectStep::Close => {
                let answer = act.text.as_deref().map(str::trim).filter(|text| !text.is_empty());
                format!("answered: {}", answer.ok_or_else(|| Problem::invalid("text", "say how it was answered"))?)
            }
        };
        if request.is_open() {
            changes.push(RegisterChange::Attest(request.content.key(), self.step(who, act.step, &text)));
        }
        changes.extend((act.step == SubjectStep::Close).then(|| RegisterChange::Close(request.content.key())));
        Ok(SubjectRequest { exported, ..self.store(who, id, changes, &text).await? })
    }

    /// Begins the erasure of a request's `count` records, and returns the step in words.
    async fn erase(&self, who: &Who, tenant: &Tenant, request: &Entry, count: usize) -> ApiResult<String> {
        let (all, mut wanted) = (named(&self.node.control(), tenant, keys(request)), NewErasure::default());
        for (name, keys) in all {
            let lists = if tenant.bucket(&name).is_some() { &mut wanted.versions } else { &mut wanted.records };
            lists.insert(name, Vec::from_iter(keys));
        }
        let erasure = self.retention.erase(who, &tenant.name, wanted).await?;
        // `check_step` lets a step with one of these endings be repeated.
        let rest = match erasure.recordings {
            Some(found) if found.retained > 0 => format!(", but locks retain {} recordings", found.retained),
            Some(found) if found.more => ", and recordings remain for another one".into(),
            _ => String::new(),
        };
        Ok(format!("began erasure {} of {count} records{rest}", erasure.id))
    }

    /// Adds the ids of the versions that a step names or has the subjects of. Returns the buckets that the session sees
    /// and may not search.
    async fn add_recordings(
        &self,
        who: &Who,
        tenant: &Tenant,
        act: &SubjectAct,
        all: &mut Keys,
    ) -> ApiResult<Vec<String>> {
        if act.subjects.len() > RECORDS_MAX {
            return Err(Problem::invalid("subjects", format!("at most {RECORDS_MAX}")));
        }
        let (capability, mut skipped) = (self.node.capability(&who.session), Vec::new());
        for bucket in &tenant.tables {
            let names = act.records.get(&bucket.name);
            if !bucket.is_bucket() || names.is_none() && act.subjects.is_empty() {
                continue;
            }
            if names.is_none() && capability.allows(Action::RecordRead, bucket.id).is_err() {
                skipped.extend(capability.allows(Action::TableRead, bucket.id).is_ok().then(|| bucket.name.clone()));
                continue;
            }
            let names = names.cloned().unwrap_or_default();
            if names.len() > RECORDS_MAX {
                return Err(Problem::invalid(format!("records.{}", bucket.name), format!("at most {RECORDS_MAX}")));
            }
            let wanted = Wanted { names, subjects: act.subjects.clone(), ..Wanted::default() };
            let place = (tenant.name.as_str(), bucket.name.as_str());
            let found = self.retention.find_recordings(who, place, &wanted, RECORDS_MAX + 1).await?;
            all.entry(bucket.id.get()).or_default().extend(found.into_iter().map(|version| version.id));
        }
        Ok(skipped)
    }

    /// Returns the request's content with more records, and the step in words.
    async fn with_records(
        &self,
        who: &Who,
        tenant: &Tenant,
        request: &Entry,
        act: &SubjectAct,
    ) -> ApiResult<(Content, String)> {
        let mut all: Keys = keys(request);
        for (table, keys) in &act.records {
            if tenant.bucket(table).is_some() {
                continue;
            }
            let id = self.node.target(who, Action::TableRead, &tenant.name, table).await?.table.id;
            keys.iter().try_for_each(|key| check_key(&format!("records.{table}"), key))?;
            all.entry(id.get()).or_default().extend(keys.iter().cloned());
        }
        let skipped = self.add_recordings(who, tenant, act, &mut all).await?;
        all.retain(|_, keys| !keys.is_empty());
        let count: usize = all.values().map(|keys| keys.len()).sum();
        if count > RECORDS_MAX {
            return Err(Problem::invalid("records", format!("a request has at most {RECORDS_MAX}: open a second one")));
        }
        let mut content = request.content.clone();
        content.fields.insert("records".into(), serde_json::json!(all).to_string());
        let rest =
            if skipped.is_empty() { String::new() } else { format!(", and may not search {}", skipped.join(", ")) };
        Ok((content, format!("found {count} records{rest}")))
    }

    /// Reads the person's records, restricted ones too. A table that the session may not read whole is an error, because
    /// the export would look complete.
    async fn export(
        &self,
        who: &Who,
        tenant: &Tenant,
        request: &Entry,
    ) -> ApiResult<BTreeMap<String, Vec<RecordView>>> {
        let before = self.place(tenant)?;
        let options = ReadOptions { level: Level::Linearizable, is_for_subject: true, ..ReadOptions::default() };
        let mut exported: BTreeMap<String, Vec<RecordView>> = BTreeMap::new();
        for (table, keys) in named(&self.node.control(), tenant, keys(request)) {
            if tenant.bucket(&table).is_some() {
                let (place, wanted) =
                    ((tenant.name.as_str(), table.as_str()), Wanted { versions: keys, ..Wanted::default() });
                let found = self.retention.find_recordings(who, place, &wanted, RECORDS_MAX).await?;
                exported.insert(table, found.into_iter().map(recording_view).collect());
                continue;
            }
            if !self.node.target(who, Action::RecordRead, &tenant.name, &table).await?.mask.is_whole() {
                return Err(Problem::forbidden(format!("the export needs all fields of the table {table}")));
            }
            for key in keys {
                let at = RecordAt { tenant: tenant.name.clone(), table: table.clone(), key };
                match Box::pin(self.records.get_record(who, &at, &options)).await {
                    Ok(read) => exported.entry(at.table).or_default().push(read.value),
                    Err(Problem::NotFound { what: "record" }) => {}
                    Err(problem) => return Err(problem),
                }
            }
        }
        // Records that have moved away meanwhile would look as if they did not exist.
        if self.place(tenant)? == before { Ok(exported) } else { Err(failed(ProposeFailed::Moved)) }
    }

    /// Returns the version of a tenant's place on this node. After the error, the request is relayed to another one.
    fn place(&self, tenant: &Tenant) -> ApiResult<(u16, u64, u64)> {
        match self.node.place(tenant.id) {
            Place::Here { version, .. } => Ok(version),
            Place::Elsewhere => Err(failed(ProposeFailed::Moved)),
        }
    }

    fn step(&self, who: &Who, step: SubjectStep, text: &str) -> Evidence {
        let (by, dated_ms) = (who.session.account().login.to_string(), self.node.world.clock.wall_ms());
        let (topic, text) = (word(&step), text.to_owned());
        Evidence { topic, text, is_passed: true, dated_ms, expires_ms: u64::MAX, by, ..Evidence::default() }
    }

    /// Stores changes, and returns the request after them. The audit entry has no keys.
    async fn store(&self, who: &Who, id: &str, changes: Vec<RegisterChange>, text: &str) -> ApiResult<SubjectRequest> {
        permission::require_upgraded(&self.node)?;
        let draft = self.node.draft(who, audit::Action::SubjectRequest);
        let draft = described(draft, format!("{RESOURCE}/{id}"), &serde_json::json!({"step": text}));
        let command = ControlCommand::Register { tenant: who.session.tenant(), changes, draft };
        self.node.command(&command, "request").await?;
        let (tenant, control) = (self.tenant(who)?, self.node.control());
        let stored = control.register(tenant.id).get(KIND, id).ok_or(Problem::not_found("request"))?;
        Ok(self.view(who, &tenant, stored))
    }

    fn view(&self, who: &Who, tenant: &Tenant, request: &Entry) -> SubjectRequest {
        let Content { id, owner, expires_ms, .. } = request.content.clone();
        let sees_keys = self.is_administrator(who) || owner == who.session.account().login.as_str();
        SubjectRequest {
            right: request.field("right").into(),
            due_ms: expires_ms.unwrap_or_default(),
            closed_ms: request.closed_ms,
            records: if sees_keys { named(&self.node.control(), tenant, keys(request)) } else { BTreeMap::new() },
            restricted: restricted(&self.node.control(), tenant, &id).count() as u64,
            steps: request.evidence.iter().map(|step| format!("{} {}", step.by, step.text)).collect(),
            exported: None,
            id,
            owner,
        }
    }

    fn is_administrator(&self, who: &Who) -> bool {
        self.node.capability(&who.session).permits(Action::TableManage, who.session.tenant()).is_ok()
    }

    fn tenant(&self, who: &Who) -> ApiResult<Arc<Tenant>> {
        self.node.control().tenants.get(&who.session.tenant()).cloned().ok_or(Problem::not_found("tenant"))
    }
}

/// Returns the entry by which an export names a version. The person gets its bytes from the bucket.
fn recording_view(Located { id, name, size, created_ms }: Located) -> RecordView {
    let fields = [("name".to_owned(), name.into()), ("bytes".to_owned(), size.into())].into();
    let etag = Etag::new(id.as_str()).expect("hexadecimal digits make a tag");
    RecordView { key: id, etag, updated_ms: created_ms, fields }
}

/// Refuses a step that has nothing to do for a request with `count` records.
fn check_step(request: &Entry, step: SubjectStep, count: usize) -> ApiResult<()> {
    if count == 0 && matches!(step, SubjectStep::Export | SubjectStep::Restrict | SubjectStep::Erase) {
        let detail = "the request has no records: `holdfast subjects find` adds them; if there are none, close it";
        return Err(Problem::conflict(detail));
    }
    // Records are only ever added to a request, so the same number means the same records.
    let is_same = |earlier: &Evidence| earlier.text.ends_with(&format!(" of {count} records"));
    if step == SubjectStep::Erase && request.latest(&word(&step)).is_some_and(is_same) {
        return Err(Problem::conflict("the erasure of these records has begun already: see `holdfast erasures list`"));
    }
    Ok(())
}

/// Returns the restrictions that a request's records lack. The field `request` lists all requests that hold one.
fn restrictions(control: &Control, tenant: &Tenant, request: &Entry) -> Vec<Content> {
    let ids = keys(request)
        .into_iter()
        .flat_map(|(table, keys)| keys.into_iter().map(move |key| restriction_id(TableId::new(table), &key)));
    let (register, own) = (control.register(tenant.id), request.content.id.as_str());
    let template = Content {
        kind: kind::RESTRICTION.into(),
        title: "Restricted record".into(),
        owner: request.content.owner.clone(),
        fields: [("request".to_owned(), request.content.id.clone())].into(),
        ..Content::default()
    };
    let lacking = |id: String| match register.get(kind::RESTRICTION, &id).filter(|one| one.is_open()) {
        None => Some(Content { id, ..template.clone() }),
        Some(one) if one.list("request").any(|holder| holder == own) => None,
        Some(one) => Some(held_by(one, &format!("{}, {own}", one.field("request")))),
    };
    ids.filter_map(lacking).collect()
}

/// Ends a request's part in a restriction, which stays while another request holds it.
fn lifted(restriction: &Entry, id: &str) -> RegisterChange {
    let others: Vec<&str> = restriction.list("request").filter(|holder| *holder != id).collect();
    if others.is_empty() {
        RegisterChange::Close(restriction.content.key())
    } else {
        RegisterChange::Put(held_by(restriction, &others.join(", ")))
    }
}

fn held_by(restriction: &Entry, requests: &str) -> Content {
    Content { fields: [("request".to_owned(), requests.to_owned())].into(), ..restriction.content.clone() }
}

/// Returns the restrictions in force that a request has placed.
fn restricted<'a>(
    control: &'a Control,
    tenant: &Tenant,
    id: &'a str,
) -> impl Iterator<Item = &'a Arc<Entry>> + use<'a> {
    let open = control.register(tenant.id).open(kind::RESTRICTION);
    open.filter(move |one| one.list("request").any(|holder| holder == id))
}
