//! Serves the messages of a connection that has logged in: the simple and the extended protocol for queries.
//!
//! The password is verified for each statement, and again for each part of a result. Rows that have waited for their
//! client are sent only if the rights, erasures and restrictions are still the same.

use crate::backend::ApiBackend;
use crate::cancel::CancelHandle;
use crate::command::{self, Command};
use crate::error::{self, CANCELLED, LIMIT_EXCEEDED, PROTOCOL_VIOLATION, PgError, Result};
use crate::limits::ConnectionQuota;
use crate::portal::{self, Portal, PreparedStatement, ResultGuard};
use crate::session::Session;
use crate::settings::{self, Settings};
use crate::wire::MessageStream;
use api::limit::STALL_TIME_MAX;
use futures::FutureExt as _;
use model::sql::port::{self, Statement, TextResult, put_cell};
use model::sql::types;
use pgwire::messages::PgWireFrontendMessage as Incoming;
use pgwire::messages::data::{NoData, ParameterDescription};
use pgwire::messages::extendedquery::{
    Bind, BindComplete, CloseComplete, Parse, ParseComplete, PortalSuspended, TARGET_TYPE_BYTE_STATEMENT,
};
use pgwire::messages::response::{CommandComplete, EmptyQueryResponse, ReadyForQuery, TransactionStatus};
use pgwire::messages::startup::{BackendKeyData, ParameterStatus, SecretKey};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::sleep;
use tokio_rustls::server::TlsStream;

/// The time without a message after which a connection is closed.
const IDLE_TIME_MAX: Duration = Duration::from_secs(3_600);
/// The time for which a query may wait and run, unless `statement_timeout` is shorter.
const QUERY_TIMEOUT_MS_MAX: u64 = 300_000;
const STATEMENT_BYTES_MAX: usize = 4 << 20;
const PORTALS_MAX: usize = 16;

/// The name of a statement or a portal. One of each may have none.
type OptionalName = Option<String>;

pub(crate) struct Connection {
    wire: MessageStream<TlsStream<TcpStream>>,
    backend: ApiBackend,
    quota: ConnectionQuota,
    session: Session,
    cancel: CancelHandle,
    statements: BTreeMap<OptionalName, PreparedStatement>,
    portals: BTreeMap<OptionalName, Portal>,
    /// The settings that were last reported to the client.
    reported_settings: Option<Settings>,
    /// Whether messages are discarded up to the next `Sync`, after an error.
    is_skipping: bool,
}

impl Connection {
    pub(crate) fn new(
        wire: MessageStream<TlsStream<TcpStream>>,
        backend: ApiBackend,
        quota: ConnectionQuota,
        session: Session,
        cancel: CancelHandle,
    ) -> Self {
        let (statements, portals) = Default::default();
        Self { wire, backend, quota, session, cancel, statements, portals, reported_settings: None, is_skipping: false }
    }

    /// Serves the client until it leaves, fails fatally, or the sender of `stopped` is dropped.
    pub(crate) async fn run(mut self, stopped: watch::Receiver<()>) {
        let result = self.serve(stopped).await;
        let Self { mut wire, quota, portals, .. } = self;
        drop((quota, portals));
        wire.close(result.err()).await;
    }

    async fn serve(&mut self, mut stopped: watch::Receiver<()>) -> Result<()> {
        self.wire.enqueue(&BackendKeyData::new(self.cancel.key.0, SecretKey::I32(self.cancel.key.1)))?;
        self.send_ready().await?;
        loop {
            let has_rows = self.portals.values().any(Portal::has_rows);
            let is_pipelined = self.wire.has_message();
            self.portals.values_mut().for_each(|portal| portal.has_waited |= !is_pipelined);
            let message = tokio::select! {
                biased;
                _ = stopped.changed() => return Err(PgError::new(error::SHUTDOWN, "this node is stopping: connect to another")),
                message = self.wire.receive() => message?,
                () = sleep(STALL_TIME_MAX), if has_rows => {
                    self.portals.retain(|_, portal| !portal.has_rows());
                    continue;
                }
                () = sleep(IDLE_TIME_MAX) => return Err(PgError::new(error::IDLE_TIMEOUT, "the connection was idle for an hour")),
            };
            match message {
                Incoming::Terminate(_) => return Ok(()),
                Incoming::Sync(_) => self.send_ready().await?,
                _ if self.is_skipping => {}
                Incoming::Flush(_) => self.wire.flush().await?,
                Incoming::Query(query) => {
                    let result = self.simple_query(&query.query).await;
                    self.report_error(result)?;
                    self.send_ready().await?;
                }
                other => {
                    let result = self.extended_query(other).await;
                    self.is_skipping = result.is_err();
                    self.report_error(result)?;
                    if self.is_skipping || self.wire.needs_flush() {
                        self.wire.flush().await?;
                    }
                }
            }
        }
    }

    /// Sends an error that leaves the connection usable, and passes any other on.
    fn report_error(&mut self, result: Result<()>) -> Result<()> {
        match result {
            Err(error) if !error.is_fatal => {
                self.session.mark_failed();
                self.wire.enqueue(&error.to_response())
            }
            other => other,
        }
    }

    async fn send_ready(&mut self) -> Result<()> {
        self.is_skipping = false;
        if self.session.status() == TransactionStatus::Idle {
            self.portals.clear();
        }
        let settings = self.session.settings();
        for (name, value) in settings.reported() {
            if self.reported_settings.as_ref().is_none_or(|before| before.get(name) != Some(value)) {
                self.wire.enqueue(&ParameterStatus::new(name.into(), value.into()))?;
            }
        }
        self.reported_settings = Some(settings.clone());
        self.wire.enqueue(&ReadyForQuery::new(self.session.status()))?;
        self.wire.flush().await
    }

    async fn simple_query(&mut self, text: &str) -> Result<()> {
        self.statements.remove(&None);
        self.portals.remove(&None);
        for command in command::parse(text) {
            let mut portal = Portal::new(PreparedStatement::new(command?));
            self.fill_portal(&mut portal).await?;
            portal.description().map_or(Ok(()), |description| self.wire.enqueue(&description))?;
            self.execute(&mut portal, 0).await?;
        }
        Ok(())
    }

    async fn extended_query(&mut self, message: Incoming) -> Result<()> {
        match message {
            Incoming::Parse(parse) => self.prepare(parse),
            Incoming::Bind(bind) => self.bind(bind),
            Incoming::Describe(target) if target.target_type == TARGET_TYPE_BYTE_STATEMENT => {
                self.describe_statement(target.name).await
            }
            Incoming::Describe(target) => {
                let mut portal = self.take_portal(&target.name)?;
                self.fill_portal(&mut portal).await?;
                let description = portal.description();
                self.portals.insert(target.name, portal);
                match description {
                    Some(description) => self.wire.enqueue(&description),
                    None => self.wire.enqueue(&NoData::new()),
                }
            }
            Incoming::Execute(execute) => {
                let mut portal = self.take_portal(&execute.name)?;
                self.fill_portal(&mut portal).await?;
                self.execute(&mut portal, usize::try_from(execute.max_rows).unwrap_or(0)).await?;
                self.portals.insert(execute.name, portal);
                Ok(())
            }
            Incoming::Close(target) => {
                if target.target_type == TARGET_TYPE_BYTE_STATEMENT {
                    self.statements.remove(&target.name);
                } else {
                    self.portals.remove(&target.name);
                }
                self.wire.enqueue(&CloseComplete::new())
            }
            _ => Err(PgError::new(PROTOCOL_VIOLATION, "unexpected message type").fatal()),
        }
    }

    fn prepare(&mut self, message: Parse) -> Result<()> {
        let name = message.name.clone();
        if name.is_some() && self.statements.contains_key(&name) {
            return Err(PgError::new(
                error::DUPLICATE_STATEMENT,
                format!("prepared statement {} already exists", quote_name(&name)),
            ));
        }
        self.statements.remove(&name);
        let statement = PreparedStatement::parse(message)?;
        if self.statements.values().chain([&statement]).map(|prepared| prepared.size_bytes).sum::<usize>()
            > STATEMENT_BYTES_MAX
        {
            return Err(PgError::new(LIMIT_EXCEEDED, "the prepared statements have more than 4 MiB: close some"));
        }
        self.statements.insert(name, statement);
        self.wire.enqueue(&ParseComplete::new())
    }

    fn find_statement(&self, name: &OptionalName) -> Result<PreparedStatement> {
        let missing =
            || PgError::new(error::NO_STATEMENT, format!("prepared statement {} does not exist", quote_name(name)));
        self.statements.get(name).cloned().ok_or_else(missing)
    }

    fn take_portal(&mut self, name: &OptionalName) -> Result<Portal> {
        self.portals.remove(name).ok_or_else(|| {
            let reason = "a portal ends with its transaction, and after a minute in which its rows are not read";
            PgError::new(error::NO_PORTAL, format!("portal {} does not exist: {reason}", quote_name(name)))
        })
    }

    fn bind(&mut self, message: Bind) -> Result<()> {
        let name = message.portal_name.clone();
        if name.is_some() && self.portals.contains_key(&name) {
            return Err(PgError::new(error::DUPLICATE_PORTAL, format!("portal {} already exists", quote_name(&name))));
        }
        self.portals.remove(&name);
        // Some drivers name each portal, and leave it to the end of the transaction to close them.
        if self.portals.len() >= PORTALS_MAX {
            self.portals.retain(|_, portal| portal.rows.is_none() || portal.has_rows());
        }
        if self.portals.len() >= PORTALS_MAX {
            return Err(PgError::new(
                LIMIT_EXCEEDED,
                format!("a connection has {PORTALS_MAX} open portals: close some"),
            ));
        }
        let portal = Portal::bind(self.find_statement(&message.statement_name)?, message)?;
        self.portals.insert(name, portal);
        self.wire.enqueue(&BindComplete::new())
    }

    async fn describe_statement(&mut self, name: OptionalName) -> Result<()> {
        let mut portal = Portal::new(self.find_statement(&name)?);
        portal.parameters = vec![None; portal.statement.parameter_types.len()];
        let result = self.run_statement(&portal, true).await?;
        let mut statement = portal.statement;
        let Some((mut result, _)) = result else {
            self.wire.enqueue(&ParameterDescription::new(statement.parameter_types))?;
            return self.wire.enqueue(&NoData::new());
        };
        result.cells = Vec::new();
        result.row_count = 0;
        self.wire.enqueue(&ParameterDescription::new(result.parameter_types.clone()))?;
        self.wire.enqueue(&portal::row_description(&result, &[]))?;
        if statement.description.is_none() {
            statement.size_bytes +=
                result.columns.iter().map(|column| size_of_val(column) + column.0.len()).sum::<usize>();
        }
        statement.description = Some(Arc::new(result));
        self.statements.insert(name, statement);
        Ok(())
    }

    /// Gets the rows of a portal, unless it has them already or its statement gives none.
    async fn fill_portal(&mut self, portal: &mut Portal) -> Result<()> {
        self.session.check_not_aborted(&portal.statement.command)?;
        if portal.rows.is_none()
            && let Some((result, guard)) = self.run_statement(portal, false).await?
        {
            portal.fill(result, guard)?;
        }
        Ok(())
    }

    async fn run_statement(
        &mut self,
        portal: &Portal,
        is_described_only: bool,
    ) -> Result<Option<(TextResult, Option<ResultGuard>)>> {
        self.session.check_not_aborted(&portal.statement.command)?;
        let settings = self.session.settings();
        let sql = match &*portal.statement.command {
            Command::Query { sql, .. } => sql.clone(),
            Command::Show(name) => return Ok(Some((show_settings(settings, name.as_deref())?, None))),
            _ => return Ok(None),
        };
        let session = port::PortSession {
            parameter_types: portal.statement.parameter_types.clone(),
            is_described_only,
            settings: settings.iter().map(|(name, value)| (name.to_ascii_lowercase(), value.to_owned())).collect(),
            ..Default::default()
        };
        let timeout_ms = settings.timeout_ms().unwrap_or(QUERY_TIMEOUT_MS_MAX).min(QUERY_TIMEOUT_MS_MAX);
        let statement = Statement {
            sql,
            parameters: portal.parameters.clone(),
            time_zone: settings.time_zone(),
            timeout_ms,
            session,
        };
        let quota = &self.quota;
        let backend = &self.backend;
        let run = async {
            let _query_permit = quota.acquire_query_permit().await;
            let (result, tag) = backend.run(&statement, settings).await?;
            quota.reserve_result(result.cells.len()).map(|_permits| Some((result, Some(ResultGuard { _permits, tag }))))
        };
        tokio::select! {
            biased;
            () = self.cancel.signal.notified() => Err(cancelled_error("user request")),
            result = run => result,
            error = self.wire.closed() => Err(error),
            () = sleep(Duration::from_millis(timeout_ms)) => Err(cancelled_error("statement timeout")),
        }
    }

    /// Sends up to `rows_max` rows, or all for 0. A statement without rows takes effect here.
    async fn execute(&mut self, portal: &mut Portal, rows_max: usize) -> Result<()> {
        let signal = Arc::clone(&self.cancel.signal);
        let mut cancellation = std::pin::pin!(signal.notified());
        self.backend.verify_password().await?;
        if let Some(tag) = portal.tag_to_confirm() {
            self.backend.check_access_unchanged(tag).await?;
        }
        let mut count = 0;
        while let Some(row) = portal.next_row()? {
            self.wire.enqueue(&row)?;
            count += 1;
            if count == rows_max && portal.has_rows() {
                portal.has_waited = true;
                return self.wire.enqueue(&PortalSuspended::new());
            } else if self.wire.needs_flush() {
                self.wire.flush().await?;
                self.backend.verify_password().await?;
                cancellation.as_mut().now_or_never().map_or(Ok(()), |()| Err(cancelled_error("user request")))?;
            }
        }
        let tag = match &*portal.statement.command {
            Command::Empty => return self.wire.enqueue(&EmptyQueryResponse::new()),
            Command::Query { .. } => format!("SELECT {count}"),
            Command::Show(_) => "SHOW".into(),
            other => self.apply(other)?.into(),
        };
        self.wire.enqueue(&CommandComplete::new(tag))?;
        if self.wire.needs_flush() { self.wire.flush().await } else { Ok(()) }
    }

    fn apply(&mut self, command: &Command) -> Result<&'static str> {
        match command {
            Command::Deallocate(name @ Some(_)) => {
                self.find_statement(name)?;
                self.statements.remove(name);
            }
            Command::Deallocate(None) | Command::DiscardAll => self.statements.retain(|name, _| name.is_none()),
            Command::Commit | Command::Rollback => self.portals.clear(),
            _ => {}
        }
        self.session.apply(command)
    }
}

fn show_settings(settings: &Settings, name: Option<&str>) -> Result<TextResult> {
    let (columns, cells): (Vec<&str>, Vec<&str>) = match name {
        Some(name) => (vec![settings::canonical_name(name)?], settings.get(name).into_iter().collect()),
        None => (vec!["name", "setting"], settings.iter().flat_map(|(name, value)| [name, value]).collect()),
    };
    let mut result = TextResult { row_count: cells.len() / columns.len(), ..TextResult::default() };
    result.columns = columns.into_iter().map(|name| (name.to_owned(), types::TEXT)).collect();
    cells.into_iter().for_each(|cell| put_cell(&mut result.cells, Some(cell.as_bytes())));
    Ok(result)
}

fn quote_name(name: &OptionalName) -> String {
    format!("\"{:.64}\"", name.as_deref().unwrap_or_default())
}

fn cancelled_error(cause: &str) -> PgError {
    PgError::new(CANCELLED, format!("canceling statement due to {cause}"))
}
