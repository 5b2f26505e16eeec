//! The records of the fake core, in one table.

use super::Fake;
use super::views::etag;
use api::types::*;
use api::{Answer, Problem};
use identity::Session;
use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

/// The version and the fields of each record, by key.
#[derive(Default)]
pub struct Records(BTreeMap<String, (u64, Fields)>);

fn view(key: &str, version: u64, fields: Fields) -> RecordView {
    RecordView { key: key.to_owned(), etag: etag(version), updated_ms: 5, fields }
}

impl Records {
    /// Returns a record with the requested fields.
    pub fn get(&self, key: &str, wanted: Option<&Vec<String>>) -> Answer<RecordView> {
        let (version, fields) = self.0.get(key).ok_or(Problem::not_found("record"))?;
        let mut fields = fields.clone();
        fields.retain(|name, _| wanted.is_none_or(|wanted| wanted.contains(name)));
        Ok(view(key, *version, fields))
    }

    /// Changes a record if the precondition holds. Returns whether it was created, and its new tag.
    pub fn write(
        &mut self,
        key: &str,
        change: Change,
        precondition: &Precondition,
        version: u64,
    ) -> Answer<(bool, Option<Etag>)> {
        let now = self.0.get(key).map(|(version, _)| etag(*version));
        let holds = match (precondition, &now) {
            (Precondition::Unstated, Some(_)) => return Err(Problem::PreconditionRequired),
            (Precondition::Unstated, None) | (Precondition::Exists, Some(_)) | (Precondition::Absent, None) => true,
            (Precondition::Matches(tags), Some(now)) => tags.contains(now),
            (Precondition::ExistsOtherwise(tags), Some(now)) => !tags.contains(now),
            (Precondition::Differs(tags), now) => now.as_ref().is_none_or(|now| !tags.contains(now)),
            _ => false,
        };
        if now.is_none() && !matches!(change, Change::Put(_)) {
            return Err(Problem::not_found("record"));
        }
        if !holds {
            return Err(Problem::PreconditionFailed { operation: None });
        }
        match change {
            Change::Put(fields) => drop(self.0.insert(key.to_owned(), (version, fields))),
            Change::Patch(patch) => {
                let (held, fields) = self.0.get_mut(key).unwrap();
                *held = version;
                fields.extend(patch.set);
                for (name, by) in patch.increment {
                    let sum = fields.get(&name).and_then(serde_json::Value::as_i64).unwrap_or(0).wrapping_add(by);
                    fields.insert(name, sum.into());
                }
            }
            Change::Delete => {
                self.0.remove(key);
                return Ok((false, None));
            }
        }
        Ok((now.is_none(), Some(etag(version))))
    }

    /// Returns the records of a range.
    pub fn page(&self, range: &KeyRange) -> RecordPage {
        let wanted = |key: &str| {
            range.after.as_deref().is_none_or(|after| key > after)
                && range.from.as_deref().is_none_or(|from| key >= from)
                && range.to.as_deref().is_none_or(|to| key < to)
                && range.prefix.as_deref().is_none_or(|prefix| key.starts_with(prefix))
        };
        let found = self.0.iter().filter(|(key, _)| wanted(key));
        let mut found: Vec<RecordView> =
            found.map(|(key, (version, fields))| view(key, *version, fields.clone())).take(range.limit + 1).collect();
        let has_more = found.len() > range.limit;
        found.truncate(range.limit);
        let more = found.last().filter(|_| has_more).map(|last| last.key.clone());
        RecordPage { records: found, more }
    }
}

#[async_trait::async_trait]
impl api::core::Reads for Fake {
    async fn get_record(&self, _: &Caller, _: &Session, at: &RecordAt, read: &ReadOptions) -> Answer<Read<RecordView>> {
        self.tenant_exists(&at.tenant)?;
        match at.key.as_str() {
            "panic" => panic!("as the test asked"),
            "forever" => std::future::pending().await,
            "held" => {
                self.entered.notify_one();
                self.release.notified().await;
            }
            _ => {}
        }
        let value = self.records.lock().unwrap().get(&at.key, read.fields.as_ref())?;
        Ok(Read { value, token: "seen".into() })
    }
    async fn query(
        &self,
        _: &Caller,
        _: &Session,
        tenant: &str,
        _: &str,
        range: &KeyRange,
        _: &ReadOptions,
    ) -> Answer<Read<RecordPage>> {
        self.tenant_exists(tenant)?;
        Ok(Read { value: self.records.lock().unwrap().page(range), token: "seen".into() })
    }
    async fn changes(
        &self,
        _: &Caller,
        _: &Session,
        tenant: &str,
        _: &str,
        follow: &Follow,
        read: &ReadOptions,
    ) -> Answer<Read<ChangeList>> {
        self.tenant_exists(tenant)?;
        let token = read.token.clone().unwrap_or_default();
        let change = |number: usize| ChangeView {
            id: format!("1.0-{number}-0"),
            key: "k\n".into(),
            region: "eu".into(),
            changed_ms: 7,
            changed: vec!["a".into()],
            record: None,
        };
        let count = if token.is_empty() { 0 } else { follow.limit.min(2) };
        Ok(Read {
            value: ChangeList { changes: (0..count).map(change).collect(), more: false },
            token: format!("{token}+"),
        })
    }
    async fn count(
        &self,
        _: &Caller,
        _: &Session,
        tenant: &str,
        _: &str,
        range: &KeyRange,
        _: &ReadOptions,
    ) -> Answer<Read<RecordCount>> {
        self.tenant_exists(tenant)?;
        Ok(Read { value: RecordCount { count: range.filter.len() as u64 }, token: "seen".into() })
    }
    async fn duplicates(
        &self,
        _: &Caller,
        _: &Session,
        tenant: &str,
        _: &str,
        fields: &[String],
        page: &Page,
    ) -> Answer<DuplicateList> {
        self.tenant_exists(tenant)?;
        let place = page.after.clone().unwrap_or_default();
        let same = Duplicate { fields: Fields::new(), keys: fields.to_vec(), more: false };
        Ok(DuplicateList { duplicates: vec![same], next: (place.len() < 3).then(|| format!("{place}+")) })
    }
    async fn versions(
        &self,
        _: &Caller,
        _: &Session,
        at: &RecordAt,
        page: &Page,
        _: &ReadOptions,
    ) -> Answer<Read<VersionPage>> {
        self.tenant_exists(&at.tenant)?;
        let place = page.after.clone().unwrap_or_default();
        let versions = vec![VersionView { began_ms: 7, record: None }];
        let next = (place.len() < 3).then(|| format!("{place}+"));
        Ok(Read { value: VersionPage { versions, next }, token: "seen".into() })
    }
    async fn conflicts(
        &self,
        _: &Caller,
        _: &Session,
        tenant: &str,
        page: &Page,
        _: ValueForm,
    ) -> Answer<ConflictList> {
        self.tenant_exists(tenant)?;
        let place = page.after.clone().unwrap_or_default();
        Ok(ConflictList { conflicts: vec![], next: (place.len() < 3).then(|| format!("{place}+")) })
    }
    async fn durability(&self, _: &Caller, _: &Session, tenant: &str, _: &str) -> Answer<DurabilityView> {
        self.tenant_exists(tenant)?;
        Ok(DurabilityView { durable_in: vec!["us".into()], pending_in: vec![] })
    }
}

#[async_trait::async_trait]
impl api::core::Writes for Fake {
    async fn write_record(
        &self,
        _: &Caller,
        _: &Session,
        at: &RecordAt,
        change: Change,
        precondition: Precondition,
        write: &WriteOptions,
    ) -> Answer<Written> {
        self.tenant_exists(&at.tenant)?;
        *self.write.lock().unwrap() = Some(write.clone());
        let mut records = self.records.lock().unwrap();
        let version = self.count.fetch_add(1, Ordering::Relaxed);
        let (created, etag) = records.write(&at.key, change, &precondition, version)?;
        let durable = if write.durability == Durability::Region { Durable::AsAsked } else { Durable::Locally };
        let replayed = write.idempotency_key.as_deref() == Some("again");
        Ok(Written { durable, created, etag, token: "seen".into(), replayed, record: None })
    }
    async fn transact(
        &self,
        _: &Caller,
        _: &Session,
        tenant: &str,
        operations: Vec<Operation>,
        write: &WriteOptions,
    ) -> Answer<Transacted> {
        self.tenant_exists(tenant)?;
        *self.write.lock().unwrap() = Some(write.clone());
        let results = operations.iter().map(|_| OperationResult { etag: Some(etag(1)) }).collect();
        *self.operations.lock().unwrap() = operations;
        Ok(Transacted { durable: Durable::AsAsked, results, token: "seen".into(), replayed: false })
    }
}
