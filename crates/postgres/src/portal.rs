//! Prepared statements and portals. A portal is a statement with bound parameters and, once it has run, its unsent
//! rows.

use crate::backend::AccessTag;
use crate::binary;
use crate::command::{self, Command};
use crate::error::{
    CHANGED_TYPE_MESSAGE, INTERNAL, INVALID_BINARY, INVALID_ENCODING, NOT_SUPPORTED, PROTOCOL_VIOLATION, PgError,
    Result, SYNTAX_ERROR,
};
use crate::limits::Permits;
use bytes::BytesMut;
use model::sql::port::{TextResult, put_cell, take_cell, take_row};
use model::sql::types;
use pgwire::messages::data::{DataRow, FORMAT_CODE_BINARY, FORMAT_CODE_TEXT, FieldDescription, RowDescription};
use pgwire::messages::extendedquery::{Bind, Parse};
use std::sync::Arc;

#[derive(Clone)]
pub(crate) struct PreparedStatement {
    pub(crate) command: Arc<Command>,
    /// The type of each parameter, as the client declared it.
    pub(crate) parameter_types: Vec<u32>,
    /// The types that were described to the client, by which it writes parameters and reads rows. It has no rows.
    pub(crate) description: Option<Arc<TextResult>>,
    pub(crate) size_bytes: usize,
}

pub(crate) struct Portal {
    pub(crate) statement: PreparedStatement,
    pub(crate) parameters: Vec<Option<String>>,
    formats: Vec<i16>,
    pub(crate) rows: Option<PortalRows>,
    /// Whether the connection has waited for the client since the rows were made.
    pub(crate) has_waited: bool,
}

/// The permits for the memory of a query's rows, and the access tag under which they were read.
pub(crate) struct ResultGuard {
    pub(crate) _permits: Permits,
    pub(crate) tag: AccessTag,
}

pub(crate) struct PortalRows {
    result: TextResult,
    /// The position of the next row among the cells.
    offset: usize,
    guard: Option<ResultGuard>,
}

impl PreparedStatement {
    pub(crate) fn new(command: Command) -> Self {
        Self { command: command.into(), parameter_types: Vec::new(), description: None, size_bytes: 0 }
    }

    pub(crate) fn parse(message: Parse) -> Result<Self> {
        let Ok([command]) = <[_; 1]>::try_from(command::parse(&message.query)) else {
            return Err(PgError::new(SYNTAX_ERROR, "cannot insert multiple commands into a prepared statement"));
        };
        let command = command?;
        let mut parameter_types = message.type_oids;
        if let Command::Query { parameter_count, .. } = command {
            parameter_types.resize(parameter_count.max(parameter_types.len()), types::UNSPECIFIED);
        }
        let size_bytes = size_of::<Self>()
            + message.name.map_or(0, |name| name.len())
            + message.query.len()
            + 8 * parameter_types.len();
        Ok(Self { parameter_types, size_bytes, ..Self::new(command) })
    }
}

impl Portal {
    pub(crate) fn new(statement: PreparedStatement) -> Self {
        Self { statement, parameters: Vec::new(), formats: Vec::new(), rows: None, has_waited: false }
    }

    pub(crate) fn bind(statement: PreparedStatement, message: Bind) -> Result<Self> {
        let types =
            statement.description.as_ref().map_or(&statement.parameter_types, |described| &described.parameter_types);
        let supplied = message.parameters.len();
        let required = types.len();
        if supplied != required {
            let message = format!("bind message supplies {supplied} parameters, but the statement requires {required}");
            return Err(PgError::new(PROTOCOL_VIOLATION, message));
        }
        let formats = expand_formats(&message.parameter_format_codes, supplied)?;
        let mut parameters = Vec::with_capacity(supplied);
        for ((value, oid), format) in message.parameters.iter().zip(types).zip(formats) {
            parameters.push(
                value
                    .as_deref()
                    .map(|bytes| decode_parameter(parameters.len() + 1, *oid, format, bytes))
                    .transpose()?,
            );
        }
        Ok(Self { statement, parameters, formats: message.result_column_format_codes, rows: None, has_waited: false })
    }

    pub(crate) fn fill(&mut self, result: TextResult, guard: Option<ResultGuard>) -> Result<()> {
        if self.statement.description.as_ref().is_some_and(|described| described.columns != result.columns) {
            return Err(PgError::new(NOT_SUPPORTED, CHANGED_TYPE_MESSAGE));
        }
        self.formats = expand_formats(&self.formats, result.columns.len())?;
        self.rows = Some(PortalRows { result, offset: 0, guard });
        self.has_waited = false;
        Ok(())
    }

    pub(crate) fn description(&self) -> Option<RowDescription> {
        self.rows.as_ref().map(|rows| row_description(&rows.result, &self.formats))
    }

    pub(crate) fn has_rows(&self) -> bool {
        self.rows.as_ref().is_some_and(|rows| rows.result.row_count > 0)
    }

    /// Returns the tag of rows that may be outdated.
    pub(crate) fn tag_to_confirm(&self) -> Option<&AccessTag> {
        Some(&self.rows.as_ref().filter(|_| self.has_waited)?.guard.as_ref()?.tag)
    }

    pub(crate) fn next_row(&mut self) -> Result<Option<DataRow>> {
        let Some(rows) = self.rows.as_mut().filter(|rows| rows.result.row_count > 0) else { return Ok(None) };
        let columns = &rows.result.columns;
        let malformed = || PgError::new(INTERNAL, "malformed row in query result");
        let mut cells = take_row(&mut &rows.result.cells[rows.offset..], columns.len()).ok_or_else(malformed)?;
        rows.offset += cells.len();
        let mut converted = Vec::new();
        if self.formats.contains(&FORMAT_CODE_BINARY) {
            for ((name, oid), format) in columns.iter().zip(&self.formats) {
                match take_cell(&mut cells).ok_or_else(malformed)? {
                    Some(text) if *format == FORMAT_CODE_BINARY => {
                        let bytes = str::from_utf8(text).ok().and_then(|text| binary::encode(*oid, text));
                        let unsupported = || {
                            PgError::new(
                                NOT_SUPPORTED,
                                format!("a value of '{name}' has no binary form: write x::text"),
                            )
                        };
                        put_cell(&mut converted, Some(&bytes.ok_or_else(unsupported)?));
                    }
                    cell => put_cell(&mut converted, cell),
                }
            }
            cells = &converted;
        }
        let row = DataRow::new(BytesMut::from(cells), columns.len() as i16);
        rows.result.row_count -= 1;
        if rows.result.row_count == 0 {
            rows.result.cells = Vec::new();
            rows.guard = None;
        }
        Ok(Some(row))
    }
}

pub(crate) fn row_description(result: &TextResult, formats: &[i16]) -> RowDescription {
    let formats = formats.iter().copied().chain(std::iter::repeat(FORMAT_CODE_TEXT));
    let field = |((name, oid), format): (&(String, u32), i16)| {
        let size_bytes = types::find(*oid).map_or(-1, |sql_type| sql_type.size_bytes);
        FieldDescription::new(name.clone(), 0, 0, *oid, size_bytes, -1, format)
    };
    RowDescription::new(result.columns.iter().zip(formats).map(field).collect())
}

/// Returns a format for each of `count` values. No code means text, and a single code applies to all values.
fn expand_formats(codes: &[i16], count: usize) -> Result<Vec<i16>> {
    match codes {
        _ if codes.iter().any(|code| ![FORMAT_CODE_TEXT, FORMAT_CODE_BINARY].contains(code)) => None,
        [] => Some(vec![FORMAT_CODE_TEXT; count]),
        [only] => Some(vec![*only; count]),
        _ => (codes.len() == count).then(|| codes.to_vec()),
    }
    .ok_or_else(|| PgError::new(PROTOCOL_VIOLATION, "bind message has invalid format codes"))
}

fn decode_parameter(number: usize, oid: u32, format: i16, bytes: &[u8]) -> Result<String> {
    if format == FORMAT_CODE_TEXT {
        let invalid = |_| PgError::new(INVALID_ENCODING, format!("parameter ${number} is not in UTF-8"));
        return str::from_utf8(bytes).map(str::to_owned).map_err(invalid);
    }
    let invalid = || {
        PgError::new(INVALID_BINARY, format!("parameter ${number} is not a binary value of a known type: send text"))
    };
    binary::decode(oid, bytes).ok_or_else(invalid)
}
