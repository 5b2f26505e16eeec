//! Encoding of the bytes on a QUIC stream, without any I/O. Input from a peer can neither cause a panic nor allocate
//! more memory than the peer has sent, except for [`Decoder::reserve`].
//!
//! ```text
//! stream   = kind service frame*          kind: 1 call, 2 stream; service: the number of `Service`
//! frame    = length:u32 (big endian) bytes
//! response = 0 frame | 1 (refused) | 2 length:u32 (the request or the response is too large)
//! hello    = frame of magic, version, boot:u64, expected node:u64, and for a bulk connection 1; feature version:u8
//! welcome  = frame of magic, version, boot:u64; feature version:u8
//! ```

use crate::link::{FRAME_BYTES_MAX, Service};
use bytes::{Buf, Bytes, BytesMut};
use model::NodeId;

const MAGIC: &[u8; 8] = b"holdfast";
const VERSION: u8 = 1;
/// Length of a stream's header: its kind and service.
pub(crate) const STREAM_HEADER_BYTES: usize = 2;
/// Length of the header of a frame.
pub(crate) const LENGTH_BYTES: usize = 4;
/// Maximum size of a hello or a welcome, with all that follows its frame.
pub(crate) const HELLO_BYTES_MAX: usize = 64;
/// Maximum size of a frame for which memory is allocated before it arrives.
const RESERVED_BYTES_MAX: usize = 1024 * 1024;
/// Extra capacity after such a frame, for the rest of its last packet.
const RESERVED_SLACK_BYTES: usize = 8 * 1024;

/// A violation of the protocol by the other side. The stream is closed and counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum FrameError {
    #[error("a frame of {size_bytes} bytes is too large")]
    TooLarge { size_bytes: usize },
    #[error("malformed frame")]
    Malformed,
}

/// The kind and service of a new stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StreamHeader {
    Call(Service),
    Stream(Service),
}

impl StreamHeader {
    pub(crate) fn encode(self) -> [u8; STREAM_HEADER_BYTES] {
        match self {
            Self::Call(service) => [1, service as u8],
            Self::Stream(service) => [2, service as u8],
        }
    }

    pub(crate) fn service(self) -> Service {
        let (Self::Call(service) | Self::Stream(service)) = self;
        service
    }
}

pub(crate) fn service_from_number(number: u8) -> Option<Service> {
    use Service::{Archive, Blob, Call, Forward, Home, Propose, Pull, Raft, Snapshot};
    let services = [Raft, Snapshot, Propose, Home, Pull, Archive, Call, Forward, Blob];
    services.into_iter().find(|service| *service as u8 == number)
}

/// The response to a call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum CallResponse {
    Success(Bytes),
    Refused,
    TooLarge { size_bytes: usize },
}

/// Returns the encoded length that precedes a frame. Senders have checked that it is within the limit.
pub(crate) fn encode_length(frame: &Bytes) -> [u8; LENGTH_BYTES] {
    u32::try_from(frame.len()).expect("senders check the length").to_be_bytes()
}

/// Buffers received bytes and decodes them. Holds no more than what was received.
#[derive(Default)]
pub(crate) struct Decoder {
    buffer: BytesMut,
}

impl Decoder {
    pub(crate) fn push(&mut self, bytes: &[u8]) {
        self.buffer.extend_from_slice(bytes);
    }

    /// Makes room for the announced frame at once, because a growing buffer is copied again and again.
    pub(crate) fn reserve(&mut self) {
        if let Ok(Some(size_bytes @ ..=RESERVED_BYTES_MAX)) = self.peek_length()
            && self.buffer.capacity() < LENGTH_BYTES + size_bytes
        {
            self.buffer.reserve(LENGTH_BYTES + size_bytes + RESERVED_SLACK_BYTES - self.buffer.len());
        }
    }

    /// Returns whether all received bytes are decoded. Only then may a stream end.
    pub(crate) fn is_empty(&self) -> bool {
        self.buffer.is_empty()
    }

    pub(crate) fn buffered_bytes(&self) -> usize {
        self.buffer.len()
    }

    /// Returns the kind and service, once received.
    pub(crate) fn next_header(&mut self) -> Result<Option<StreamHeader>, FrameError> {
        let Some(&[kind, service]) = self.buffer.first_chunk() else {
            return Ok(None);
        };
        let service = service_from_number(service).ok_or(FrameError::Malformed)?;
        self.buffer.advance(STREAM_HEADER_BYTES);
        match kind {
            1 => Ok(Some(StreamHeader::Call(service))),
            2 => Ok(Some(StreamHeader::Stream(service))),
            _ => Err(FrameError::Malformed),
        }
    }

    /// Returns the announced length of the next frame, once received. Fails at once if it exceeds the limit.
    pub(crate) fn peek_length(&self) -> Result<Option<usize>, FrameError> {
        decode_length(&self.buffer)
    }

    /// Returns the next frame, once received.
    pub(crate) fn next_frame(&mut self) -> Result<Option<Bytes>, FrameError> {
        self.frame_after(0)
    }

    fn frame_after(&mut self, skipped: usize) -> Result<Option<Bytes>, FrameError> {
        match decode_length(&self.buffer[skipped..])? {
            Some(size_bytes) if self.buffer.len() - skipped - LENGTH_BYTES >= size_bytes => {
                self.buffer.advance(skipped + LENGTH_BYTES);
                Ok(Some(self.buffer.split_to(size_bytes).freeze()))
            }
            _ => Ok(None),
        }
    }

    /// Returns the response to a call, once received.
    pub(crate) fn next_response(&mut self) -> Result<Option<CallResponse>, FrameError> {
        match self.buffer.first() {
            None => Ok(None),
            Some(0) => Ok(self.frame_after(1)?.map(CallResponse::Success)),
            Some(1) => Ok(Some(CallResponse::Refused)),
            Some(2) => Ok(self.buffer[1..]
                .first_chunk()
                .map(|length| CallResponse::TooLarge { size_bytes: u32::from_be_bytes(*length) as usize })),
            Some(_) => Err(FrameError::Malformed),
        }
    }
}

fn decode_length(bytes: &[u8]) -> Result<Option<usize>, FrameError> {
    let Some(length) = bytes.first_chunk() else {
        return Ok(None);
    };
    let size_bytes = u32::from_be_bytes(*length) as usize;
    if size_bytes > FRAME_BYTES_MAX { Err(FrameError::TooLarge { size_bytes }) } else { Ok(Some(size_bytes)) }
}

/// The dialler's first message. `boot_id` is a random id of its process, and `expected` the node that it wants to
/// reach.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Hello {
    pub boot_id: u64,
    pub expected: NodeId,
    /// Whether the connection is for [`Service::Blob`].
    pub is_bulk: bool,
}

impl Hello {
    pub(crate) fn encode(self) -> Vec<u8> {
        let bulk: &[u8] = if self.is_bulk { &[1] } else { &[] };
        [MAGIC.as_slice(), &[VERSION], &self.boot_id.to_be_bytes(), &self.expected.get().to_be_bytes(), bulk].concat()
    }

    pub(crate) fn decode(frame: &[u8]) -> Option<Self> {
        let (boot_id, rest) = decode_boot_id(frame)?;
        let (expected, rest) = rest.split_first_chunk()?;
        let expected = NodeId::new(u64::from_be_bytes(*expected));
        let is_bulk = matches!(rest, [1]);
        (is_bulk || rest.is_empty()).then_some(Self { boot_id, expected, is_bulk })
    }
}

/// Encodes the welcome, which is the response to a hello.
pub(crate) fn encode_welcome(boot_id: u64) -> Vec<u8> {
    [MAGIC.as_slice(), &[VERSION], &boot_id.to_be_bytes()].concat()
}

pub(crate) fn decode_welcome(frame: &[u8]) -> Option<u64> {
    decode_boot_id(frame).filter(|(_, rest)| rest.is_empty()).map(|(boot_id, _)| boot_id)
}

fn decode_boot_id(frame: &[u8]) -> Option<(u64, &[u8])> {
    let rest = frame.strip_prefix(MAGIC)?.strip_prefix(&[VERSION])?;
    let (boot_id, rest) = rest.split_first_chunk()?;
    Some((u64::from_be_bytes(*boot_id), rest))
}

/// Decodes received bytes in chunks of `chunk_bytes`.
#[cfg(fuzzing)]
pub fn fuzz(bytes: &[u8], chunk_bytes: usize) {
    let mut stream = Decoder::default();
    let mut call = Decoder::default();
    let mut header = None;
    let mut has_failed = false;
    for bytes in bytes.chunks(chunk_bytes.max(1)) {
        stream.push(bytes);
        call.push(bytes);
        let _ = call.next_response();
        if has_failed {
            continue;
        }
        if header.is_none() {
            match stream.next_header() {
                Ok(decoded) => header = decoded,
                Err(_) => has_failed = true,
            }
        }
        while header.is_some() && !has_failed {
            match stream.next_frame() {
                Ok(Some(frame)) => {
                    if let Some(hello) = Hello::decode(&frame) {
                        assert_eq!(hello.encode(), frame);
                    }
                    if let Some(boot) = decode_welcome(&frame) {
                        assert_eq!(encode_welcome(boot), frame);
                    }
                }
                Ok(None) => break,
                Err(_) => has_failed = true,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn oversized_frame_is_rejected_by_length_prefix() {
        let mut decoder = Decoder::default();
        decoder.push(&u32::MAX.to_be_bytes());
        assert_eq!(decoder.next_frame(), Err(FrameError::TooLarge { size_bytes: u32::MAX as usize }));
        let mut decoder = Decoder::default();
        decoder.push(&(FRAME_BYTES_MAX as u32).to_be_bytes());
        assert_eq!(decoder.next_frame(), Ok(None));
    }

    #[test]
    fn handshake_hello_and_welcome_round_trip_through_encoding() {
        let hello = Hello { boot_id: 7, expected: NodeId::new(9), is_bulk: true };
        for hello in [hello, Hello { is_bulk: false, ..hello }] {
            assert_eq!(Hello::decode(&hello.encode()), Some(hello));
        }
        assert_eq!(decode_welcome(&encode_welcome(5)), Some(5));
        assert_eq!(decode_welcome(&hello.encode()), None);
        assert!(hello.encode().len() + LENGTH_BYTES <= HELLO_BYTES_MAX);
    }

    proptest! {
        #[test]
        fn frame_decoder_handles_input_split_at_any_point(
            frames in proptest::collection::vec(proptest::collection::vec(any::<u8>(), 0..300), 0..8),
            chunk in 1_usize..100,
        ) {
            let mut wire = StreamHeader::Stream(Service::Pull).encode().to_vec();
            for frame in &frames {
                wire.extend(encode_length(&Bytes::copy_from_slice(frame)));
                wire.extend(frame);
            }
            let mut decoder = Decoder::default();
            let mut header = None;
            let mut decoded = Vec::new();
            for bytes in wire.chunks(chunk) {
                decoder.push(bytes);
                if header.is_none() {
                    header = decoder.next_header().expect("well formed");
                }
                while header.is_some() && let Some(frame) = decoder.next_frame().expect("well formed") {
                    decoded.push(frame.to_vec());
                }
            }
            prop_assert_eq!(header, Some(StreamHeader::Stream(Service::Pull)));
            prop_assert_eq!(decoded, frames);
            prop_assert!(decoder.is_empty());
        }

        #[test]
        fn rpc_response_decoder_handles_input_split_at_any_point(body in proptest::collection::vec(any::<u8>(), 0..300), chunk in 1_usize..100) {
            let body = Bytes::from(body);
            let wire = [&[0], encode_length(&body).as_slice(), &body].concat();
            let mut decoder = Decoder::default();
            let mut response = None;
            for bytes in wire.chunks(chunk) {
                prop_assert_eq!(&response, &None);
                decoder.push(bytes);
                response = decoder.next_response().expect("well formed");
            }
            prop_assert_eq!(response, Some(CallResponse::Success(body)));
        }

        #[test]
        fn frame_decoder_never_panics_on_arbitrary_bytes(chunks in proptest::collection::vec(proptest::collection::vec(any::<u8>(), 0..40), 0..8)) {
            let mut frame_decoder = Decoder::default();
            let mut response_decoder = Decoder::default();
            let mut header_decoder = Decoder::default();
            for chunk in chunks {
                for decoder in [&mut frame_decoder, &mut response_decoder, &mut header_decoder] {
                    decoder.push(&chunk);
                }
                let _ = frame_decoder.next_frame();
                let _ = response_decoder.next_response();
                let _ = header_decoder.next_header();
                let _ = Hello::decode(&chunk);
                let _ = decode_welcome(&chunk);
            }
        }
    }
}
