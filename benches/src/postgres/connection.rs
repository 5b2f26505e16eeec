//! A connection to PostgreSQL over TLS, with the few messages of its protocol (3.0) that the benches need.
//!
//! Parameters and results are texts. A prepared statement takes one round trip, and is a transaction of its own.

use super::scram;
use anyhow::{Context as _, Result, bail, ensure};
use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use rustls::pki_types::ServerName;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

const PROTOCOL_VERSION: u32 = 3 << 16;
const TLS_REQUEST: [u8; 8] = [0, 0, 0, 8, 4, 210, 22, 47];
/// The type and the length before every message.
const HEADER_BYTES: usize = 5;
const READ_BUFFER_BYTES: usize = 16 << 10;
/// The steps of authentication, as the server names them.
const SASL: u32 = 10;
const SASL_CONTINUE: u32 = 11;
const SASL_FINAL: u32 = 12;

pub struct PostgresConnection {
    stream: TlsStream<TcpStream>,
    input: BytesMut,
    output: Vec<u8>,
}

/// The result of a statement.
#[derive(Default)]
pub struct QueryResult {
    rows: Vec<Bytes>,
    /// The number of rows that it has returned or changed.
    pub row_count: usize,
}

impl QueryResult {
    /// Decodes the rows. A null is an empty text.
    pub fn into_rows(self) -> Result<Vec<Vec<String>>> {
        self.rows.into_iter().map(decode_row).collect()
    }

    /// Returns the first value of the first row.
    pub fn into_first_value(self) -> Result<String> {
        self.into_rows()?.into_iter().flatten().next().context("query returned no value")
    }
}

fn decode_row(mut row: Bytes) -> Result<Vec<String>> {
    let mut values = Vec::new();
    for _ in 0..row.try_get_u16()? {
        let size_bytes = usize::try_from(row.try_get_i32()?).unwrap_or(0);
        ensure!(size_bytes <= row.len(), "truncated row");
        values.push(String::from_utf8(row.split_to(size_bytes).to_vec())?);
    }
    Ok(values)
}

impl PostgresConnection {
    /// Connects and logs in. `settings` are the parameters of the session, such as `user`.
    pub async fn open(
        address: SocketAddr,
        tls: Arc<rustls::ClientConfig>,
        settings: &[(&str, &str)],
        password: &str,
    ) -> Result<Self> {
        let mut tcp_stream = TcpStream::connect(address).await.with_context(|| address.to_string())?;
        tcp_stream.set_nodelay(true)?;
        tcp_stream.write_all(&TLS_REQUEST).await?;
        ensure!(tcp_stream.read_u8().await? == b'S', "{address} has no TLS");
        let stream = TlsConnector::from(tls).connect(ServerName::IpAddress(address.ip().into()), tcp_stream).await?;
        let mut connection = Self { stream, input: BytesMut::new(), output: Vec::new() };
        connection.put_sized(|body| {
            body.put_u32(PROTOCOL_VERSION);
            settings.iter().for_each(|(name, value)| put_c_strings(body, &[name, value]));
            body.put_u8(0);
        });
        connection.authenticate(password).await?;
        connection.read_result().await?;
        Ok(connection)
    }

    async fn authenticate(&mut self, password: &str) -> Result<()> {
        self.read_auth_message(SASL).await?;
        // The server takes the user from the settings.
        let client_first = format!("n=,r={}", scram::random_secret()?);
        self.put_message(b'p', |body| {
            put_c_strings(body, &["SCRAM-SHA-256"]);
            put_length_prefixed(body, &format!("n,,{client_first}"));
        });
        let (client_final, expected_server_final) =
            scram::final_messages(password, &client_first, &self.read_auth_message(SASL_CONTINUE).await?)?;
        self.put_message(b'p', |body| body.put_slice(client_final.as_bytes()));
        ensure!(
            self.read_auth_message(SASL_FINAL).await? == expected_server_final,
            "the server's SCRAM signature is wrong"
        );
        Ok(())
    }

    async fn read_auth_message(&mut self, step: u32) -> Result<String> {
        self.flush().await?;
        match self.receive().await? {
            (b'R', body) if body.starts_with(&step.to_be_bytes()) => Ok(String::from_utf8(body[4..].to_vec())?),
            (b'E', body) => bail!(error_message(&body)),
            _ => bail!("the server does not use SCRAM"),
        }
    }

    /// Runs statements that are not prepared, as one transaction.
    pub async fn query(&mut self, sql: &str) -> Result<QueryResult> {
        self.put_message(b'Q', |body| put_c_strings(body, &[sql]));
        self.read_result().await.with_context(|| sql.to_owned())
    }

    /// Adds rows to a table, given as lines with tabs between their values.
    pub async fn copy(&mut self, table: &str, lines: &str) -> Result<QueryResult> {
        self.put_message(b'Q', |body| put_c_strings(body, &[&format!("COPY {table} FROM STDIN")]));
        self.put_message(b'd', |body| body.put_slice(lines.as_bytes()));
        self.put_message(b'c', |_| {});
        self.read_result().await
    }

    pub async fn prepare(&mut self, name: &str, sql: &str) -> Result<()> {
        self.put_message(b'P', |body| {
            put_c_strings(body, &[name, sql]);
            // The server infers the types of the parameters.
            body.put_u16(0);
        });
        self.put_message(b'S', |_| {});
        self.read_result().await.map(drop).with_context(|| sql.to_owned())
    }

    /// Runs a prepared statement: binds the unnamed portal, executes it for all rows, and commits.
    pub async fn execute(&mut self, name: &str, parameters: &[&str]) -> Result<QueryResult> {
        self.put_message(b'B', |body| {
            put_c_strings(body, &["", name]);
            // No formats are named, neither for parameters nor for results, so all are texts.
            body.put_u16(0);
            body.put_u16(parameters.len() as u16);
            parameters.iter().for_each(|parameter| put_length_prefixed(body, parameter));
            body.put_u16(0);
        });
        self.put_message(b'E', |body| {
            put_c_strings(body, &[""]);
            body.put_u32(0);
        });
        self.put_message(b'S', |_| {});
        self.read_result().await
    }

    /// Sends the messages so far, and reads until the server is ready for more.
    async fn read_result(&mut self) -> Result<QueryResult> {
        self.flush().await?;
        let mut result = QueryResult::default();
        let mut failure = None;
        loop {
            // The server closes the connection after a fatal error, which is the better explanation.
            match self.receive().await.map_err(|closed| failure.take().unwrap_or(closed))? {
                (b'D', row) => result.rows.push(row),
                (b'C', tag) => result.row_count = parse_row_count(&tag).unwrap_or(0),
                (b'E', body) => failure = Some(anyhow::Error::msg(error_message(&body))),
                (b'Z', _) => return failure.map_or(Ok(result), Err),
                _ => {}
            }
        }
    }

    fn put_message(&mut self, kind: u8, write: impl FnOnce(&mut Vec<u8>)) {
        self.output.put_u8(kind);
        self.put_sized(write);
    }

    fn put_sized(&mut self, write: impl FnOnce(&mut Vec<u8>)) {
        let start = self.output.len();
        self.output.put_u32(0);
        write(&mut self.output);
        let size_bytes = (self.output.len() - start) as u32;
        self.output[start..start + 4].copy_from_slice(&size_bytes.to_be_bytes());
    }

    async fn flush(&mut self) -> Result<()> {
        self.stream.write_all(&self.output).await?;
        self.output.clear();
        Ok(self.stream.flush().await?)
    }

    /// Returns the type and the body of the next message.
    async fn receive(&mut self) -> Result<(u8, Bytes)> {
        self.fill_input(HEADER_BYTES).await?;
        let kind = self.input.get_u8();
        let size_bytes = (self.input.get_u32() as usize).saturating_sub(4);
        self.fill_input(size_bytes).await?;
        Ok((kind, self.input.split_to(size_bytes).freeze()))
    }

    async fn fill_input(&mut self, size_bytes: usize) -> Result<()> {
        while self.input.len() < size_bytes {
            self.input.reserve(READ_BUFFER_BYTES);
            ensure!(self.stream.read_buf(&mut self.input).await? > 0, "PostgreSQL has closed the connection");
        }
        Ok(())
    }
}

/// Appends texts, each with a zero byte after it.
fn put_c_strings(body: &mut Vec<u8>, texts: &[&str]) {
    for text in texts {
        body.put_slice(text.as_bytes());
        body.put_u8(0);
    }
}

/// Appends a text after its size.
fn put_length_prefixed(body: &mut Vec<u8>, text: &str) {
    body.put_u32(text.len() as u32);
    body.put_slice(text.as_bytes());
}

/// Returns the number at the end of a tag such as `UPDATE 1`.
fn parse_row_count(tag: &[u8]) -> Option<usize> {
    std::str::from_utf8(tag).ok()?.trim_end_matches('\0').rsplit(' ').next()?.parse().ok()
}

/// Returns the message among the fields of an error.
fn error_message(fields: &[u8]) -> String {
    let message = fields.split(|byte| *byte == 0).find_map(|field| field.strip_prefix(b"M"));
    format!("PostgreSQL: {}", String::from_utf8_lossy(message.unwrap_or(fields)))
}
