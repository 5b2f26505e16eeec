//! Operations on several tables of a tenant: transactions, SQL, and the list of tables.

use crate::cluster::Cluster;
use crate::error::Error;
use crate::request::{Request, SCAN_TIMEOUT, encode};
use crate::{finite, kinds};
use http::Method;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// The result of an operation of a transaction.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct Outcome {
    /// The record's etag, if it exists.
    pub etag: Option<String>,
    /// The record's key, if it was generated.
    pub key: Option<String>,
}

/// The result of a query in SQL.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct Rows {
    /// The columns.
    pub columns: Vec<Column>,
    /// The rows, each with a value for each column.
    pub rows: Vec<Vec<Value>>,
    /// Whether further rows were left out because the result was too large.
    pub truncated: bool,
    /// The dialect in which the query was read. Earlier releases do not say it.
    pub dialect: Option<String>,
}

/// A column of the result of a query.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct Column {
    /// The name.
    pub name: String,
    /// The type of its values, named as that of a field.
    pub kind: String,
}

impl Cluster {
    /// Returns the descriptions of a tenant's tables.
    ///
    /// # Errors
    /// As [`Cluster::send`].
    pub async fn tables(&self, tenant: &str) -> Result<Value, Error> {
        self.send(Request::get(tenant_path(tenant, "tables"))).await?.json()
    }

    /// Creates a table, and returns its description. The API's document lists the members of `NewTable`.
    ///
    /// # Errors
    /// As [`Cluster::send`].
    pub async fn create_table(&self, tenant: &str, table: &Value) -> Result<Value, Error> {
        let answer = self.send(Request::new(Method::POST, tenant_path(tenant, "tables")).json(table)).await?;
        self.kinds_cache.clear();
        answer.json()
    }

    /// Carries out all operations or none. The API's document lists the members of `OperationBody`.
    ///
    /// # Errors
    /// As [`Cluster::send`].
    pub async fn transact(&self, tenant: &str, operations: &[Value]) -> Result<Vec<Outcome>, Error> {
        #[derive(Deserialize)]
        struct TransactionResponse {
            results: Vec<Outcome>,
        }
        let mut operations = operations.to_vec();
        for operation in &mut operations {
            let table = self.table(tenant, operation["table"].as_str().unwrap_or_default());
            let member = if operation["op"] == "put" { "fields" } else { "set" };
            if let Some(fields) = operation.get_mut(member) {
                self.encode_fields(table.path(), fields).await?;
            }
        }
        let request =
            Request::new(Method::POST, tenant_path(tenant, "transactions")).json(&json!({"operations": operations}));
        Ok(self.send(request).await?.json::<TransactionResponse>()?.results)
    }

    /// Runs a `SELECT` over a tenant's tables. Days begin in `time_zone`, such as `Europe/Berlin`, or else in UTC.
    ///
    /// # Errors
    /// As [`Cluster::send`].
    pub async fn sql(&self, tenant: &str, sql: &str, time_zone: Option<&str>) -> Result<Rows, Error> {
        self.sql_with(tenant, sql, json!([]), time_zone).await
    }

    /// Like [`Cluster::sql`], with the values of `$1`, `$2` and so on in a tuple, array or vector. Times, dates and
    /// decimals are texts; a list among the values is for `= ANY($1)`.
    ///
    /// # Errors
    /// As [`Cluster::send`].
    pub async fn sql_with(
        &self,
        tenant: &str,
        sql: &str,
        parameters: impl Serialize,
        time_zone: Option<&str>,
    ) -> Result<Rows, Error> {
        self.sql_for(tenant, sql, parameters, time_zone, None).await
    }

    /// Like [`Cluster::sql_with`]. With a registered recipient, the server checks, inspects and logs the transfer.
    ///
    /// # Errors
    /// As [`Cluster::send`].
    pub async fn sql_for(
        &self,
        tenant: &str,
        sql: &str,
        parameters: impl Serialize,
        time_zone: Option<&str>,
        recipient: Option<&str>,
    ) -> Result<Rows, Error> {
        let mut body = json!({"sql": sql, "time_zone": time_zone});
        if let Some(dialect) = &self.dialect {
            body["dialect"] = dialect.as_ref().into();
        }
        match finite::to_value(&parameters).map_err(Error::Settings)? {
            // Earlier releases refuse this member.
            Value::Array(values) if values.is_empty() => {}
            values @ Value::Array(_) => body["parameters"] = values,
            _ => return Err(Error::Settings("the parameters are no list: put a single one in brackets".into())),
        }
        let request = Request::new(Method::POST, tenant_path(tenant, "sql")).json(&body);
        let request = recipient.into_iter().fold(request, |request, id| request.header("holdfast-recipient", id));
        let mut result: Rows = self.send(request.within(SCAN_TIMEOUT)).await?.json()?;
        if self.is_typed {
            for (value, column) in result.rows.iter_mut().flat_map(|row| row.iter_mut().zip(&result.columns)) {
                kinds::decode_value(&column.kind, value);
            }
        }
        Ok(result)
    }
}

fn tenant_path(tenant: &str, route: &str) -> String {
    format!("/v1/tenants/{}/{route}", encode(tenant))
}
