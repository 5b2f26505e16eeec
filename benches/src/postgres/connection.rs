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

const VERSION: u32 = 3 << 16;
const TLS_REQUEST: [u8; 8] = [0, 0, 0, 8, 4, 210, 22, 47];
/// The type and the length before every message.
const HEADER_BYTES: usize = 5;
const READ_BYTES: usize = 16 << 10;
/// The steps of authentication, as the server names them.
const SASL: u32 = 10;
const SASL_CONTINUE: u32 = 11;
const SASL_FINAL: u32 = 12;

pub struct Connection {
    stream: TlsStream<TcpStream>,
    input: BytesMut,
    output: Vec<u8>,
}

/// The result of a statement.
#[derive(Default)]
pub struct Reply {
    rows: Vec<Bytes>,
    /// The number of rows that it has returned or changed.
    pub count: usize,
}

impl Reply {
    /// Decodes the rows. A null is an empty text.
    pub fn texts(self) -> Result<Vec<Vec<String>>> {
        self.rows.into_iter().map(texts).collect()
    }

    /// Returns the first value of the first row.
    pub fn text(self) -> Result<String> {
        self.texts()?.into_iter().flatten().next().context("query returned no value")
    }
}

fn texts(mut row: Bytes) -> Result<Vec<String>> {
    let mut texts = Vec::new();
    for _ in 0..row.try_get_u16()? {
        let size_bytes = usize::try_from(row.try_get_i32()?).unwrap_or(0);
        ensure!(size_bytes <= row.len(), "truncated row");
        texts.push(String::from_utf8(row.split_to(size_bytes).to_vec())?);
    }
    Ok(texts)
}

impl Connection {
    /// Connects and logs in. `settings` are the parameters of the session, such as `user`.
    pub async fn open(
        address: SocketAddr,
        tls: Arc<rustls::ClientConfig>,
        settings: &[(&str, &str)],
        password: &str,
    ) -> Result<Self> {
        let mut plain = TcpStream::connect(address).await.with_context(|| address.to_string())?;
        plain.set_nodelay(true)?;
        plain.write_all(&TLS_REQUEST).await?;
        ensure!(plain.read_u8().await? == b'S', "{address} has no TLS");
        let stream = TlsConnector::from(tls).connect(ServerName::IpAddress(address.ip().into()), plain).await?;
        let mut connection = Self { stream, input: BytesMut::new(), output: Vec::new() };
        connection.put_sized(|body| {
            body.put_u32(VERSION);
            settings.iter().for_each(|(name, value)| put_texts(body, &[name, value]));
            body.put_u8(0);
        });
        connection.authenticate(password).await?;
        connection.reply().await?;
        Ok(connection)
    }

    async fn authenticate(&mut self, password: &str) -> Result<()> {
        self.challenge(SASL).await?;
        // The server takes the user from the settings.
        let first = format!("n=,r={}", scram::secret()?);
        self.put(b'p', |body| {
            put_texts(body, &["SCRAM-SHA-256"]);
            put_value(body, &format!("n,,{first}"));
        });
        let (last, expected) = scram::prove(password, &first, &self.challenge(SASL_CONTINUE).await?)?;
        self.put(b'p', |body| body.put_slice(last.as_bytes()));
        ensure!(self.challenge(SASL_FINAL).await? == expected, "the server's SCRAM signature is wrong");
        Ok(())
    }

    async fn challenge(&mut self, step: u32) -> Result<String> {
        self.flush().await?;
        match self.receive().await? {
            (b'R', body) if body.starts_with(&step.to_be_bytes()) => Ok(String::from_utf8(body[4..].to_vec())?),
            (b'E', body) => bail!(message(&body)),
            _ => bail!("the server does not use SCRAM"),
        }
    }

    /// Runs statements that are not prepared, as one transaction.
    pub async fn query(&mut self, sql: &str) -> Result<Reply> {
        self.put(b'Q', |body| put_texts(body, &[sql]));
        self.reply().await.with_context(|| sql.to_owned())
    }

    /// Adds rows to a table, given as lines with tabs between their values.
    pub async fn copy(&mut self, table: &str, lines: &str) -> Result<Reply> {
        self.put(b'Q', |body| put_texts(body, &[&format!("COPY {table} FROM STDIN")]));
        self.put(b'd', |body| body.put_slice(lines.as_bytes()));
        self.put(b'c', |_| {});
        self.reply().await
    }

    pub async fn prepare(&mut self, name: &str, sql: &str) -> Result<()> {
        self.put(b'P', |body| {
            put_texts(body, &[name, sql]);
            // The server infers the types of the parameters.
            body.put_u16(0);
        });
        self.put(b'S', |_| {});
        self.reply().await.map(drop).with_context(|| sql.to_owned())
    }

    /// Runs a prepared statement: binds the unnamed portal, executes it for all rows, and commits.
    pub async fn execute(&mut self, name: &str, parameters: &[&str]) -> Result<Reply> {
        self.put(b'B', |body| {
            put_texts(body, &["", name]);
            // No formats are named, neither for parameters nor for results, so all are texts.
            body.put_u16(0);
            body.put_u16(parameters.len() as u16);
            parameters.iter().for_each(|parameter| put_value(body, parameter));
            body.put_u16(0);
        });
        self.put(b'E', |body| {
            put_texts(body, &[""]);
            body.put_u32(0);
        });
        self.put(b'S', |_| {});
        self.reply().await
    }

    /// Sends the messages so far, and reads until the server is ready for more.
    async fn reply(&mut self) -> Result<Reply> {
        self.flush().await?;
        let mut reply = Reply::default();
        let mut failure = None;
        loop {
            // The server closes the connection after a fatal error, which is the better explanation.
            match self.receive().await.map_err(|closed| failure.take().unwrap_or(closed))? {
                (b'D', row) => reply.rows.push(row),
                (b'C', tag) => reply.count = count(&tag).unwrap_or(0),
                (b'E', body) => failure = Some(anyhow::Error::msg(message(&body))),
                (b'Z', _) => return failure.map_or(Ok(reply), Err),
                _ => {}
            }
        }
    }

    fn put(&mut self, kind: u8, write: impl FnOnce(&mut Vec<u8>)) {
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
        self.fill(HEADER_BYTES).await?;
        let kind = self.input.get_u8();
        let size_bytes = (self.input.get_u32() as usize).saturating_sub(4);
        self.fill(size_bytes).await?;
        Ok((kind, self.input.split_to(size_bytes).freeze()))
    }

    async fn fill(&mut self, size_bytes: usize) -> Result<()> {
        while self.input.len() < size_bytes {
            self.input.reserve(READ_BYTES);
            ensure!(self.stream.read_buf(&mut self.input).await? > 0, "PostgreSQL has closed the connection");
        }
        Ok(())
    }
}

/// Appends texts, each with a zero byte after it.
fn put_texts(body: &mut Vec<u8>, texts: &[&str]) {
    for text in texts {
        body.put_slice(text.as_bytes());
        body.put_u8(0);
    }
}

/// Appends a text after its size.
fn put_value(body: &mut Vec<u8>, text: &str) {
    body.put_u32(text.len() as u32);
    body.put_slice(text.as_bytes());
}

/// Returns the number at the end of a tag such as `UPDATE 1`.
fn count(tag: &[u8]) -> Option<usize> {
    std::str::from_utf8(tag).ok()?.trim_end_matches('\0').rsplit(' ').next()?.parse().ok()
}

/// Returns the message among the fields of an error.
fn message(fields: &[u8]) -> String {
    let message = fields.split(|byte| *byte == 0).find_map(|field| field.strip_prefix(b"M"));
    format!("PostgreSQL: {}", String::from_utf8_lossy(message.unwrap_or(fields)))
}
