//! A tenant's table: its records, changes and fields.

pub(crate) mod find;
pub(crate) mod follow;
mod record;
mod typing;

pub use record::Record;

use crate::answer::Answer;
use crate::cluster::Cluster;
use crate::error::Error;
use crate::finite;
use crate::request::{Request, SCAN_TIMEOUT, encode};
use find::{Find, Page, Records};
use follow::Changes;
use http::Method;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

/// A change of some fields of a record.
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct Update {
    set: Map<String, Value>,
    add: Map<String, Value>,
    etag: Option<String>,
    condition: Option<String>,
    creates: bool,
    /// The reason why it cannot be sent.
    error: Option<String>,
}

impl Update {
    /// Creates a change of nothing.
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets a field. The change fails if the value has NaN or an infinity. Build a map with [`crate::object!`], because
    /// `json!` makes `null` of these.
    pub fn set(self, field: &str, value: impl Into<Value>) -> Self {
        self.with_value(field, finite::convert(field, value))
    }

    /// Like [`Update::set`], for any type that serde writes, such as a time, a UUID or an enum.
    pub fn set_checked(self, field: &str, value: impl Serialize) -> Self {
        self.with_value(field, finite::to_value(&value).map_err(|reason| format!("{field}: {reason}")))
    }

    fn with_value(mut self, field: &str, value: Result<Value, String>) -> Self {
        match value {
            Ok(value) => drop(self.set.insert(field.to_owned(), value)),
            Err(reason) => self.error = Some(reason),
        }
        self
    }

    /// Adds to a counter.
    pub fn add(mut self, counter: &str, amount: i64) -> Self {
        self.add.insert(counter.to_owned(), amount.into());
        self
    }

    /// Makes the change only if the record still has this etag.
    pub fn if_unchanged(self, etag: &str) -> Self {
        Self { etag: Some(etag.to_owned()), ..self }
    }

    /// Makes the change only if the record matches a filter, such as `state = "ringing"`.
    pub fn only_if(self, filter: &str) -> Self {
        Self { condition: Some(filter.to_owned()), ..self }
    }

    /// Creates the record if there is none.
    pub fn or_create(self) -> Self {
        Self { creates: true, ..self }
    }
}

/// A table.
#[derive(Clone, Debug)]
pub struct Table {
    cluster: Cluster,
    path: String,
}

impl Table {
    pub(crate) fn new(cluster: Cluster, tenant: &str, name: &str) -> Self {
        Self { cluster, path: format!("/v1/tenants/{}/tables/{}", encode(tenant), encode(name)) }
    }

    /// Returns the table's path.
    pub fn path(&self) -> &str {
        &self.path
    }

    /// Returns a record, or `None` if the table has none with this key.
    ///
    /// # Errors
    /// As [`Cluster::send`], like all methods.
    pub async fn get(&self, key: &str) -> Result<Option<Record>, Error> {
        match self.cluster.send(Request::get(self.record_path(key))).await {
            Ok(answer) => {
                let mut record = answer.json()?;
                self.cluster.decode_records(&self.path, vec![&mut record]).await?;
                Ok(Some(record))
            }
            Err(Error::Refused(problem)) if problem.is_missing_record() => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Returns the records that exist with these keys, 500 at most, all of one moment.
    ///
    /// # Errors
    /// See [`Table::get`].
    pub async fn lookup(&self, keys: &[&str]) -> Result<Vec<Record>, Error> {
        #[derive(Deserialize)]
        struct LookupResponse {
            records: Vec<Record>,
        }
        if keys.is_empty() {
            return Ok(Vec::new());
        }
        let request = Request::new(Method::POST, format!("{}/lookup", self.path)).json(&json!({"keys": keys}));
        let LookupResponse { mut records } = self.cluster.send(request).await?.json()?;
        self.cluster.decode_records(&self.path, records.iter_mut().collect()).await?;
        Ok(records)
    }

    /// Creates a record, and returns the key that it was given.
    ///
    /// # Errors
    /// See [`Table::get`].
    pub async fn insert(&self, fields: impl Serialize) -> Result<String, Error> {
        #[derive(Deserialize)]
        struct InsertResponse {
            key: String,
        }
        let request = Request::new(Method::POST, format!("{}/records", self.path))
            .json(&self.record_body(to_value(fields)?).await?);
        Ok(self.cluster.send(request).await?.json::<InsertResponse>()?.key)
    }

    /// Creates a record and returns its etag. Refused with [`crate::Kind::PreconditionFailed`] if it exists.
    ///
    /// # Errors
    /// See [`Table::get`].
    pub async fn create(&self, key: &str, fields: impl Serialize) -> Result<String, Error> {
        let request =
            Request::new(Method::PUT, self.record_path(key)).json(&self.record_body(to_value(fields)?).await?);
        self.write(request.header("if-none-match", "*")).await
    }

    /// Gives a record exactly these fields: whatever it is, or only if it has this etag.
    ///
    /// # Errors
    /// See [`Table::get`].
    pub async fn replace(&self, key: &str, fields: impl Serialize, etag: Option<&str>) -> Result<String, Error> {
        let request =
            Request::new(Method::PUT, self.record_path(key)).json(&self.record_body(to_value(fields)?).await?);
        self.write(request.header("if-match", if_match_value(etag))).await
    }

    /// Sets some fields, adds to counters, and returns the new etag.
    ///
    /// # Errors
    /// See [`Table::get`].
    pub async fn update(&self, key: &str, update: Update) -> Result<String, Error> {
        let mut body = json!({"set": update.set, "increment": update.add});
        self.cluster.encode_fields(&self.path, &mut body["set"]).await?;
        // Earlier releases refuse these members.
        if let Some(condition) = update.condition {
            body["if"] = condition.into();
        }
        if update.creates {
            body["create"] = true.into();
        }
        let mut request = Request::new(Method::PATCH, self.record_path(key)).json(&body).with_error(update.error);
        if !update.creates || update.etag.is_some() {
            request = request.header("if-match", if_match_value(update.etag.as_deref()));
        }
        self.write(request).await
    }

    /// Deletes a record: whatever it is, or only if it has this etag.
    ///
    /// # Errors
    /// See [`Table::get`].
    pub async fn delete(&self, key: &str, etag: Option<&str>) -> Result<(), Error> {
        let request = Request::new(Method::DELETE, self.record_path(key)).header("if-match", if_match_value(etag));
        self.cluster.send(request).await.map(drop)
    }

    /// Returns the records that fulfil conditions, page by page. A text is taken as a filter, such as
    /// `city = "Basel" AND name = "An*"`.
    pub fn find(&self, find: impl Into<Find>) -> Records {
        Records::list(self.cluster.clone(), &self.path, find.into())
    }

    /// Returns a page of [`Table::find`], of up to 500 records. `after` is the `next` of the previous page.
    ///
    /// # Errors
    /// See [`Table::get`].
    pub async fn page(&self, find: impl Into<Find>, limit: usize, after: Option<&str>) -> Result<Page, Error> {
        let request = find.into().apply_to(Request::get(format!("{}/records", self.path)).query("limit", limit));
        Page::fetch(&self.cluster, &self.path, &mut None, request, after).await
    }

    /// Returns the records that fulfil conditions, all of one moment. It needs no index.
    ///
    /// The node keeps a snapshot until the last page is read, or the records are closed or dropped.
    pub fn export(&self, find: impl Into<Find>) -> Records {
        Records::export(self.cluster.clone(), &self.path, find.into())
    }

    /// Returns the number of records that fulfil conditions.
    ///
    /// # Errors
    /// See [`Table::get`].
    pub async fn count(&self, find: impl Into<Find>) -> Result<u64, Error> {
        #[derive(Deserialize)]
        struct CountResponse {
            count: u64,
        }
        let request = find.into().apply_to(Request::get(format!("{}/count", self.path)));
        Ok(self.cluster.send(request).await?.json::<CountResponse>()?.count)
    }

    /// Returns the present position for [`Table::follow`]. Take it before you list records, so that nothing is missed.
    ///
    /// # Errors
    /// See [`Table::get`].
    pub async fn position(&self) -> Result<String, Error> {
        let answer = self.cluster.send(Request::get(format!("{}/records", self.path)).query("limit", 1)).await?;
        follow::position_after(&answer)
    }

    /// Returns the changes after a position, as they happen.
    pub fn follow(&self, position: impl Into<String>) -> Changes {
        Changes::new(self.cluster.copy(), &self.path, position.into())
    }

    /// Returns the table's fields and indexes.
    ///
    /// # Errors
    /// See [`Table::get`].
    pub async fn describe(&self) -> Result<Value, Error> {
        self.cluster.send(Request::get(&self.path)).await?.json()
    }

    /// Changes the table. The API's document lists the members of `TableChanges`.
    ///
    /// # Errors
    /// See [`Table::get`].
    pub async fn change(&self, changes: &Value) -> Result<Value, Error> {
        let answer =
            self.cluster.send(Request::new(Method::PATCH, &self.path).json(changes).within(SCAN_TIMEOUT)).await?;
        self.cluster.kinds_cache.clear();
        answer.json()
    }

    /// Changes nothing, and returns the table's description, whose `check` lists the records in the way of a change.
    ///
    /// # Errors
    /// See [`Table::get`].
    pub async fn dry_run(&self, changes: &Value) -> Result<Value, Error> {
        let request = Request::new(Method::PATCH, &self.path).query("dry_run", true).json(changes);
        self.cluster.send(request.within(SCAN_TIMEOUT)).await?.json()
    }

    /// Drops the table.
    ///
    /// # Errors
    /// See [`Table::get`].
    pub async fn drop_table(&self) -> Result<(), Error> {
        self.cluster.send(Request::new(Method::DELETE, &self.path)).await.map(drop)
    }

    fn record_path(&self, key: &str) -> String {
        format!("{}/records/{}", self.path, encode(key))
    }

    /// Returns the body of a write of a whole record.
    async fn record_body(&self, mut fields: Value) -> Result<Value, Error> {
        self.cluster.encode_fields(&self.path, &mut fields).await?;
        Ok(json!({"fields": fields}))
    }

    async fn write(&self, request: Request) -> Result<String, Error> {
        #[derive(Deserialize)]
        struct WriteResponse {
            etag: String,
        }
        let answer: Answer = self.cluster.send(request).await?;
        Ok(answer.json::<WriteResponse>()?.etag)
    }
}

fn to_value(fields: impl Serialize) -> Result<Value, Error> {
    finite::to_value(&fields).map_err(Error::Settings)
}

/// Returns the precondition that a record has this etag, or that it exists.
fn if_match_value(etag: Option<&str>) -> String {
    etag.map_or_else(|| "*".to_owned(), |etag| format!("\"{etag}\""))
}

impl Cluster {
    /// Returns a tenant's table.
    pub fn table(&self, tenant: &str, name: &str) -> Table {
        Table::new(self.clone(), tenant, name)
    }
}
