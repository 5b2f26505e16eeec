//! Reads and writes the messages of a connection, within limits on their size and on the time to write them.

use crate::error::{INTERNAL, LIMIT_EXCEEDED, PROTOCOL_VIOLATION, PgError, Result};
use api::limit::STALL_TIME_MAX;
use bytes::BytesMut;
use pgwire::messages::{DecodeContext, Message, PgWireFrontendMessage, ProtocolVersion};
use std::io;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::time::timeout;

/// The size limit of a client's message. Until its password is checked, the library's limit of 10 kB applies.
const MESSAGE_BYTES_MAX: usize = 1 << 20;
/// The size at which buffered output is sent, even if the client has not asked for it.
const FLUSH_THRESHOLD_BYTES: usize = 64 << 10;

pub(crate) struct MessageStream<S> {
    pub(crate) stream: S,
    pub(crate) context: DecodeContext,
    input: BytesMut,
    output: BytesMut,
}

pub(crate) fn decode_context(is_started: bool) -> DecodeContext {
    let mut context = DecodeContext::new(ProtocolVersion::PROTOCOL3_0);
    context.awaiting_frontend_ssl = !is_started;
    context.awaiting_frontend_startup = !is_started;
    context
}

/// Takes the first message off `input`, if it is complete.
pub(crate) fn decode(input: &mut BytesMut, context: &mut DecodeContext) -> Result<Option<PgWireFrontendMessage>> {
    if let [_, a, b, c, d, ..] = input[..]
        && !context.awaiting_frontend_startup
        && u32::from_be_bytes([a, b, c, d]) as usize > MESSAGE_BYTES_MAX
    {
        return Err(PgError::new(LIMIT_EXCEEDED, format!("a message has more than {MESSAGE_BYTES_MAX} bytes")).fatal());
    }
    let message = PgWireFrontendMessage::decode(input, context);
    let message = message.map_err(|error| PgError::new(PROTOCOL_VIOLATION, error.to_string()).fatal())?;
    // Only the first message can ask for encryption.
    context.awaiting_frontend_ssl &= message.is_none();
    Ok(message)
}

impl<S: AsyncRead + AsyncWrite + Unpin> MessageStream<S> {
    pub(crate) fn new(stream: S) -> Self {
        Self { stream, context: decode_context(false), input: BytesMut::new(), output: BytesMut::new() }
    }

    /// Returns the next message. Dropping the future loses nothing.
    pub(crate) async fn receive(&mut self) -> Result<PgWireFrontendMessage> {
        loop {
            if let Some(message) = decode(&mut self.input, &mut self.context)? {
                return Ok(message);
            }
            self.read_more().await?;
        }
    }

    async fn read_more(&mut self) -> Result<()> {
        self.input.reserve(4 << 10);
        match self.stream.read_buf(&mut self.input).await? {
            0 => Err(io::Error::from(io::ErrorKind::UnexpectedEof).into()),
            _ => Ok(()),
        }
    }

    /// Completes when the client has gone. It keeps the messages that arrive meanwhile, up to a limit.
    pub(crate) async fn closed(&mut self) -> PgError {
        while self.input.len() < MESSAGE_BYTES_MAX {
            if let Err(error) = self.read_more().await {
                return error;
            }
        }
        std::future::pending().await
    }

    /// Returns whether the next message has arrived as a whole. It has a type, and then its length.
    pub(crate) fn has_message(&self) -> bool {
        let length = self.input.get(1..).and_then(<[u8]>::first_chunk).map(|bytes| u32::from_be_bytes(*bytes));
        length.is_some_and(|length| self.input.len() > length as usize)
    }

    pub(crate) fn has_input(&self) -> bool {
        !self.input.is_empty()
    }

    pub(crate) fn enqueue(&mut self, message: &impl Message) -> Result<()> {
        let before = self.output.len();
        message.encode(&mut self.output).map_err(|error| {
            self.output.truncate(before);
            PgError::new(INTERNAL, error.to_string())
        })
    }

    pub(crate) fn needs_flush(&self) -> bool {
        self.output.len() >= FLUSH_THRESHOLD_BYTES
    }

    pub(crate) async fn flush(&mut self) -> Result<()> {
        let output = std::mem::take(&mut self.output);
        for piece in output.chunks(FLUSH_THRESHOLD_BYTES) {
            let write = async {
                self.stream.write_all(piece).await?;
                self.stream.flush().await
            };
            timeout(STALL_TIME_MAX, write).await.map_err(io::Error::from)??;
        }
        Ok(())
    }

    /// Tells the client why its connection ends, if it still listens.
    pub(crate) async fn close(&mut self, reason: Option<PgError>) {
        if let Some(error) = reason {
            tracing::debug!(state = error.sqlstate, "closing PostgreSQL connection");
            let _ = self.enqueue(&error.fatal().to_response());
        }
        let shutdown = async {
            self.flush().await?;
            self.stream.shutdown().await?;
            // Closing with unread input would reset the connection, and discard the error.
            tokio::io::copy(&mut self.stream, &mut tokio::io::sink()).await.map_err(PgError::from)
        };
        let _ = timeout(api::limit::LINGER_TIME_MAX, shutdown).await;
    }
}
