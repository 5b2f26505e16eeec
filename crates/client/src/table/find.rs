//! Records found by their fields or keys, read page by page.

use super::record::Record;
use crate::cluster::Cluster;
use crate::error::Error;
use crate::finite;
use crate::request::Request;
use serde::Deserialize;
use serde_json::Value;
use std::collections::VecDeque;

/// The number of records that are read at once.
const PAGE_RECORDS: usize = 500;

/// The records to find; all if nothing is said. Conditions and an order need an index.
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct Find {
    filter: Vec<String>,
    parameters: Vec<(&'static str, String)>,
    recipient: Option<String>,
    /// The reason why it cannot be sent.
    fault: Option<String>,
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
            Err(fault) => return Self { fault: Some(fault), ..self },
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
    fn text(&self) -> String {
        let has_or =
            |text: &str| text.split(|c: char| !c.is_alphanumeric()).any(|word| word.eq_ignore_ascii_case("or"));
        let part =
            |text: &String| if self.filter.len() > 1 && has_or(text) { format!("({text})") } else { text.clone() };
        self.filter.iter().map(part).collect::<Vec<_>>().join(" AND ")
    }

    /// Adds the conditions to a request.
    pub(super) fn ask(self, mut request: Request) -> Request {
        if !self.filter.is_empty() {
            request = request.query("filter", self.text());
        }
        if let Some(recipient) = &self.recipient {
            request = request.header("holdfast-recipient", recipient);
        }
        self.parameters
            .into_iter()
            .fold(request.failing(self.fault), |request, (name, value)| request.query(name, value))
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

/// Records, read as they are needed.
#[derive(Debug)]
pub struct Records {
    cluster: Cluster,
    request: Request,
    page: VecDeque<Record>,
    /// The place of the next page: `Some(None)` is the first one.
    next: Option<Option<String>>,
}

#[derive(Deserialize)]
struct Page {
    records: VecDeque<Record>,
    next_page_token: Option<String>,
}

impl Records {
    pub(super) fn new(cluster: Cluster, request: Request, find: Find) -> Self {
        let request = find.ask(request.query("limit", PAGE_RECORDS));
        Self { cluster, request, page: VecDeque::new(), next: Some(None) }
    }

    /// Returns the next record; `None` after the last one. After an error it can be called again, and goes on.
    ///
    /// # Errors
    /// As [`Cluster::send`].
    pub async fn next(&mut self) -> Result<Option<Record>, Error> {
        loop {
            if let Some(record) = self.page.pop_front() {
                return Ok(Some(record));
            }
            let Some(token) = &self.next else { return Ok(None) };
            let request = self.request.clone();
            let request = match token {
                Some(token) => request.query("page_token", token),
                None => request,
            };
            let page: Page = self.cluster.send(request).await?.json()?;
            (self.page, self.next) = (page.records, page.next_page_token.map(Some));
        }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conditions_hold_exact_values() {
        let find = Find::from("a > 1").field("b", "x\"*").field("c", 2).field("d", Value::Null);
        assert_eq!(find.text(), r#"a > 1 AND b = "x\"\\*" AND c = 2 AND d = null"#);
        assert_eq!(Find::from("a = 1 OR a = 2").field("b", 3).text(), "(a = 1 OR a = 2) AND b = 3");
        assert_eq!(Find::all().field("a", vec!["x", "y*"]).text(), r#"a IN ("x", "y\\*")"#);
        assert!(Find::from(" ").filter.is_empty());
    }
}
