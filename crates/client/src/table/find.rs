//! Records found by their fields or keys, read page by page.

use super::record::Record;
use crate::cluster::Cluster;
use crate::error::Error;
use crate::finite;
use crate::request::{Request, SCAN_TIMEOUT};
use serde::Deserialize;
use serde_json::Value;
use std::collections::VecDeque;
use std::time::Duration;
use tokio::time::Instant;

/// The number of records that are read at once.
const PAGE_RECORDS: usize = 500;
/// The time after which an export reads its next page early. A node keeps the snapshot for a minute after each page.
const READ_AHEAD_AFTER: Duration = Duration::from_secs(15);
/// The time limit for ending an export early. After a failure, the node ends it by itself.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(2);

/// The records to find; all if nothing is said. Conditions and an order need an index.
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct Find {
    filter: Vec<String>,
    parameters: Vec<(&'static str, String)>,
    recipient: Option<String>,
    /// The reason why it cannot be sent.
    error: Option<String>,
}

impl Find {
    /// Finds all records.
    pub fn all() -> Self {
        Self::default()
    }

    /// Adds the condition that a field has exactly this value, or any of an array. An empty array or NaN is refused.
    pub fn field(mut self, name: &str, value: impl Into<Value>) -> Self {
        let value = match finite::convert(name, value) {
            Ok(value) => value,
            Err(reason) => return Self { error: Some(reason), ..self },
        };
        self.filter.push(match value.as_array() {
            Some(values) => format!("{name} IN ({})", values.iter().map(literal).collect::<Vec<_>>().join(", ")),
            None => format!("{name} = {}", literal(&value)),
        });
        self
    }

    /// Adds a condition of the filter language, such as `visits > 3`.
    pub fn filter(mut self, condition: &str) -> Self {
        self.filter.extend(Some(condition.trim().to_owned()).filter(|condition| !condition.is_empty()));
        self
    }

    /// Sorts the records by fields instead of their keys, such as `queue,at desc`.
    pub fn order(self, field: &str) -> Self {
        self.parameter("order", field)
    }

    /// Finds only records whose keys begin with this text.
    pub fn prefix(self, prefix: &str) -> Self {
        self.parameter("prefix", prefix)
    }

    /// Exports the records for a registered recipient: the server checks, inspects and logs the transfer.
    pub fn recipient(self, id: &str) -> Self {
        Self { recipient: Some(id.to_owned()), ..self }
    }

    /// Sets another parameter of the list, such as `values` or `level`.
    pub fn parameter(mut self, name: &'static str, value: &str) -> Self {
        self.parameters.push((name, value.to_owned()));
        self
    }
}

impl Find {
    /// Returns the filter. `AND` binds tighter than `OR`, and earlier releases know no parentheses.
    fn filter_text(&self) -> String {
        let has_or =
            |text: &str| text.split(|c: char| !c.is_alphanumeric()).any(|word| word.eq_ignore_ascii_case("or"));
        let part =
            |text: &String| if self.filter.len() > 1 && has_or(text) { format!("({text})") } else { text.clone() };
        self.filter.iter().map(part).collect::<Vec<_>>().join(" AND ")
    }

    /// Adds the conditions to a request.
    pub(super) fn apply_to(self, mut request: Request) -> Request {
        if !self.filter.is_empty() {
            request = request.query("filter", self.filter_text());
        }
        if let Some(recipient) = &self.recipient {
            request = request.header("holdfast-recipient", recipient);
        }
        self.parameters
            .into_iter()
            .fold(request.with_error(self.error), |request, (name, value)| request.query(name, value))
    }
}

impl From<&str> for Find {
    fn from(filter: &str) -> Self {
        Self::default().filter(filter)
    }
}

fn literal(value: &Value) -> String {
    // A star at the end would stand for anything.
    let exact = value.as_str().and_then(|text| text.strip_suffix('*')).map(|text| Value::from(format!("{text}\\*")));
    exact.as_ref().unwrap_or(value).to_string()
}

/// A page of records. It can be short or empty before the last one.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[non_exhaustive]
pub struct Page {
    /// The records.
    pub records: Vec<Record>,
    /// The `after` of the next page; `None` if this is the last one.
    #[serde(rename = "next_page_token")]
    pub next: Option<String>,
}

impl Page {
    pub(super) async fn fetch(
        cluster: &Cluster,
        table: &str,
        node: &mut Option<String>,
        request: Request,
        after: Option<&str>,
    ) -> Result<Self, Error> {
        let request = after.into_iter().fold(request, |request, token| request.query("page_token", token));
        let mut page: Self = cluster.send_to(node, request).await?.json()?;
        cluster.decode_records(table, page.records.iter_mut().collect()).await?;
        Ok(page)
    }
}

/// Records, read as they are needed.
#[derive(Debug)]
pub struct Records {
    cluster: Cluster,
    table: String,
    request: Request,
    page: VecDeque<Record>,
    /// The token of the next page: `Some(None)` for the first one, and `None` after the last.
    next: Option<Option<String>>,
    snapshot: Option<ExportSnapshot>,
}

/// The snapshot of an export.
#[derive(Debug)]
struct ExportSnapshot {
    /// The only node that has it.
    node: Option<String>,
    /// The time of the latest page.
    last_read_at: Instant,
}

impl Records {
    pub(super) fn list(cluster: Cluster, table: &str, find: Find) -> Self {
        Self::new(cluster, table, find.apply_to(Request::get(format!("{table}/records"))), None)
    }

    pub(super) fn export(cluster: Cluster, table: &str, find: Find) -> Self {
        let request = find.apply_to(Request::get(format!("{table}/export")).within(SCAN_TIMEOUT));
        Self::new(cluster, table, request, Some(ExportSnapshot { node: None, last_read_at: Instant::now() }))
    }

    fn new(cluster: Cluster, table: &str, request: Request, snapshot: Option<ExportSnapshot>) -> Self {
        let table = table.to_owned();
        let request = request.query("limit", PAGE_RECORDS);
        Self { cluster, table, request, page: VecDeque::new(), next: Some(None), snapshot }
    }

    /// Returns the next record; `None` after the last one. After an error it can be called again, and goes on.
    ///
    /// # Errors
    /// As [`Cluster::send`].
    pub async fn next(&mut self) -> Result<Option<Record>, Error> {
        while let Some(after) = &self.next {
            let is_due =
                self.snapshot.as_ref().is_some_and(|snapshot| snapshot.last_read_at.elapsed() >= READ_AHEAD_AFTER);
            if !self.page.is_empty() && !is_due {
                break;
            }
            let mut node = self.snapshot.as_ref().and_then(|snapshot| snapshot.node.clone());
            let page =
                Page::fetch(&self.cluster, &self.table, &mut node, self.request.clone(), after.as_deref()).await?;
            if let Some(snapshot) = &mut self.snapshot {
                *snapshot = ExportSnapshot { node, last_read_at: Instant::now() };
            }
            self.page.extend(page.records);
            self.next = page.next.map(Some);
        }
        Ok(self.page.pop_front())
    }

    /// Ends an export early, and waits until the node has released its snapshot. Dropping does not wait for that.
    pub async fn close(mut self) {
        if let Some(release) = self.release() {
            release.await;
        }
    }

    /// Returns the work that ends an unfinished export.
    fn release(&mut self) -> Option<impl Future<Output = ()> + use<>> {
        let ExportSnapshot { mut node, .. } = self.snapshot.take()?;
        let token = self.next.take()??;
        let request = self.request.clone().query("page_token", token).query("end", true).within(RELEASE_TIMEOUT);
        let cluster = self.cluster.clone();
        Some(async move { drop(cluster.send_to(&mut node, request).await) })
    }

    /// Returns all that are left.
    ///
    /// # Errors
    /// As [`Cluster::send`].
    pub async fn collect(mut self) -> Result<Vec<Record>, Error> {
        let mut records = Vec::new();
        while let Some(record) = self.next().await? {
            records.push(record);
        }
        Ok(records)
    }
}

impl Drop for Records {
    fn drop(&mut self) {
        // The task has no owner, because `drop` cannot wait. It ends with its time limit.
        if let (Some(release), Ok(runtime)) = (self.release(), tokio::runtime::Handle::try_current()) {
            runtime.spawn(release);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn find_builder_produces_escaped_and_parenthesised_filter_text() {
        let find = Find::from("a > 1").field("b", "x\"*").field("c", 2).field("d", Value::Null);
        assert_eq!(find.filter_text(), r#"a > 1 AND b = "x\"\\*" AND c = 2 AND d = null"#);
        assert_eq!(Find::from("a = 1 OR a = 2").field("b", 3).filter_text(), "(a = 1 OR a = 2) AND b = 3");
        assert_eq!(Find::all().field("a", vec!["x", "y*"]).filter_text(), r#"a IN ("x", "y\\*")"#);
        assert!(Find::from(" ").filter.is_empty());
    }
}
