//! Cuts the unsigned chunks of `aws-chunked` into the pieces in which they arrive, so that `s3s` buffers none of them.

use axum::body::Body;
use bytes::Bytes;
use futures::{TryStreamExt as _, stream};

#[derive(Default)]
struct ChunkSplitter {
    /// The text since the data of the last chunk.
    line: Vec<u8>,
    /// The bytes of this chunk that are still to come.
    remaining_bytes: u64,
    has_started: bool,
    /// Whether the rest goes to `s3s` as it is: the last chunk with its trailer, or something malformed.
    is_done: bool,
}

pub fn split(body: Body) -> Body {
    let mut splitter = ChunkSplitter::default();
    let pieces = move |piece| stream::iter(splitter.push(piece).into_iter().map(Ok::<_, axum::Error>));
    Body::from_stream(body.into_data_stream().map_ok(pieces).try_flatten())
}

impl ChunkSplitter {
    fn push(&mut self, mut piece: Bytes) -> Vec<Bytes> {
        let mut output = Vec::new();
        while !self.is_done && !piece.is_empty() {
            if self.remaining_bytes > 0 {
                let data = piece.split_to(self.remaining_bytes.min(piece.len() as u64) as usize);
                self.remaining_bytes -= data.len() as u64;
                output.extend([format!("{:x}\r\n", data.len()).into(), data, "\r\n".into()]);
                continue;
            }
            self.line.extend(piece.split_to(1));
            if self.line.len() > 2 && self.line.ends_with(b"\n") || self.line.len() > 32 {
                let line = std::mem::take(&mut self.line);
                let end_of_data: &[u8] = if std::mem::replace(&mut self.has_started, true) { b"\r\n" } else { b"" };
                let line = line.strip_prefix(end_of_data).unwrap_or(b"?\n");
                self.remaining_bytes =
                    u64::from_str_radix(String::from_utf8_lossy(line).strip_suffix("\r\n").unwrap_or(""), 16)
                        .unwrap_or(0);
                self.is_done = self.remaining_bytes == 0;
                output.extend(self.is_done.then(|| Bytes::copy_from_slice(line)));
            }
        }
        // An empty piece is passed on too: it shows that the client has not stalled.
        output.push(piece);
        output
    }
}
