//! Framing of syslog over TCP (RFC 6587). A frame begins with its length, or ends with a newline or a zero byte. Each
//! frame of a connection may differ.
//!
//! The module is pure: it takes bytes and returns frames. It never holds more than one frame, and returns only the
//! beginning of a longer one. Digits are a length only if a priority or an object follows; otherwise they begin a line.

use bytes::{Buf, Bytes, BytesMut};

/// The maximum number of digits in a frame's length.
const LENGTH_DIGITS_MAX: usize = 7;

/// Splits a stream of bytes into frames.
#[derive(Debug)]
pub struct SyslogFramer {
    buffer: BytesMut,
    size_bytes_max: usize,
    pending_skip: PendingSkip,
}

/// The input that remains to be dropped after an oversized frame was truncated: up to the line end, or a byte count.
#[derive(Debug, PartialEq, Eq)]
enum PendingSkip {
    Nothing,
    ToLineEnd,
    Bytes(usize),
}

impl SyslogFramer {
    /// Returns a framer for frames of at most `size_bytes_max` bytes.
    pub fn new(size_bytes_max: usize) -> Self {
        Self { buffer: BytesMut::new(), size_bytes_max, pending_skip: PendingSkip::Nothing }
    }

    /// Takes bytes and appends the frames that they complete.
    pub fn push(&mut self, bytes: &[u8], frames: &mut Vec<Bytes>) {
        let mut rest = bytes;
        while !rest.is_empty() {
            // Memory is limited to one frame and its length, however many bytes are passed at once.
            let capacity = (self.size_bytes_max + LENGTH_DIGITS_MAX + 2).saturating_sub(self.buffer.len()).max(1);
            let (chunk, remainder) = rest.split_at(rest.len().min(capacity));
            self.buffer.extend_from_slice(chunk);
            rest = remainder;
            while let Some(frame) = self.next_frame() {
                frames.extend(trim_frame(frame));
            }
        }
    }

    /// Returns what remains at the end of the input: the last line, or the received part of a frame.
    pub fn finish(&mut self) -> Option<Bytes> {
        let mut rest = self.buffer.split().freeze();
        if std::mem::replace(&mut self.pending_skip, PendingSkip::Nothing) != PendingSkip::Nothing {
            return None;
        }
        if let LengthPrefix::Present(digits, _) = parse_length_prefix(&rest) {
            rest.advance(digits + 1);
        }
        trim_frame(rest)
    }

    /// Cuts the next frame off the buffer, or returns `None` if more bytes are needed. An oversized frame is truncated,
    /// and later calls skip its remainder.
    fn next_frame(&mut self) -> Option<Bytes> {
        if !self.skip_pending() || self.buffer.is_empty() {
            return None;
        }
        let (size, pending_skip) = match parse_length_prefix(&self.buffer) {
            LengthPrefix::Incomplete => return None,
            LengthPrefix::Present(digits, length) => {
                let size = length.min(self.size_bytes_max);
                if self.buffer.len() < digits + 1 + size {
                    return None;
                }
                self.buffer.advance(digits + 1);
                (size, if size < length { PendingSkip::Bytes(length - size) } else { PendingSkip::Nothing })
            }
            LengthPrefix::Absent => match find_line_end(&self.buffer) {
                Some(end) if end <= self.size_bytes_max => (end + 1, PendingSkip::Nothing),
                None if self.buffer.len() <= self.size_bytes_max => return None,
                _ => (self.size_bytes_max, PendingSkip::ToLineEnd),
            },
        };
        self.pending_skip = pending_skip;
        Some(self.buffer.split_to(size).freeze())
    }

    /// Drops the rest of a frame that is too large. Returns whether its end was reached.
    fn skip_pending(&mut self) -> bool {
        match self.pending_skip {
            PendingSkip::Nothing => {}
            PendingSkip::ToLineEnd => match find_line_end(&self.buffer) {
                Some(end) => self.buffer.advance(end + 1),
                None => {
                    self.buffer.clear();
                    return false;
                }
            },
            PendingSkip::Bytes(count) => {
                let skipped = count.min(self.buffer.len());
                self.buffer.advance(skipped);
                if skipped < count {
                    self.pending_skip = PendingSkip::Bytes(count - skipped);
                    return false;
                }
            }
        }
        self.pending_skip = PendingSkip::Nothing;
        true
    }
}

/// The meaning of the digits at the beginning of some bytes.
enum LengthPrefix {
    /// The number of digits, and the length of the frame after them.
    Present(usize, usize),
    /// More bytes are needed to decide.
    Incomplete,
    /// There is no length prefix: the frame ends with its line.
    Absent,
}

fn parse_length_prefix(bytes: &[u8]) -> LengthPrefix {
    let digits = bytes.iter().take(LENGTH_DIGITS_MAX + 1).take_while(|byte| byte.is_ascii_digit()).count();
    if !(1..=LENGTH_DIGITS_MAX).contains(&digits) {
        return LengthPrefix::Absent;
    }
    match bytes[digits..] {
        [] | [b' '] => LengthPrefix::Incomplete,
        [b' ', b'<' | b'{', ..] => LengthPrefix::Present(
            digits,
            bytes[..digits].iter().fold(0, |sum, digit| sum * 10 + usize::from(digit - b'0')),
        ),
        _ => LengthPrefix::Absent,
    }
}

/// Returns the position of a line's end. Some programs, such as Python's handler, write a zero byte and no newline.
fn find_line_end(bytes: &[u8]) -> Option<usize> {
    memchr::memchr2(b'\n', 0, bytes)
}

/// Returns a frame without its line end, or `None` if it is blank.
fn trim_frame(frame: Bytes) -> Option<Bytes> {
    let end = frame.iter().rposition(|byte| !matches!(byte, b'\n' | b'\r' | 0))? + 1;
    let frame = frame.slice(..end);
    (!frame.iter().all(u8::is_ascii_whitespace)).then_some(frame)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn split_frames(size_bytes_max: usize, chunks: &[&[u8]]) -> Vec<Bytes> {
        let mut framer = SyslogFramer::new(size_bytes_max);
        let mut frames = Vec::new();
        chunks.iter().for_each(|chunk| framer.push(chunk, &mut frames));
        frames.extend(framer.finish());
        frames
    }

    #[test]
    fn syslog_framer_accepts_length_and_newline_framing_together() {
        let frames = split_frames(64, &[b"<1>a\n5 <2>", b"bc<3>d\r\n7 {\"a\":1}9 <4>cut"]);
        assert_eq!(frames, ["<1>a", "<2>bc", "<3>d", "{\"a\":1}", "<4>cut"]);
    }

    #[test]
    fn oversized_syslog_frame_is_truncated_and_parsing_continues() {
        let frames = split_frames(4, &[b"9 <23456789", b"<5>e\n", b"<66666666\n<6>f\n", b"8 <7777"]);
        assert_eq!(frames, ["<234", "<5>e", "<666", "<6>f", "<777"]);
    }

    #[test]
    fn syslog_framer_accepts_nul_terminator_and_leading_digits() {
        let frames = split_frames(64, &[b"<14>one\0<14>two\0\n", b"2026-06-15 x\r\n4500000 packets\n7", b" lost"]);
        assert_eq!(frames, ["<14>one", "<14>two", "2026-06-15 x", "4500000 packets", "7 lost"]);
    }

    proptest! {
        #[test]
        fn syslog_framing_is_independent_of_chunk_boundaries(bytes: Vec<u8>, text in "[0-9 <>a\n]{0,40}", chunk_size in 1_usize..9) {
            let bytes = [bytes, text.into_bytes()].concat();
            let chunks: Vec<&[u8]> = bytes.chunks(chunk_size).collect();
            prop_assert_eq!(split_frames(16, &[&bytes]), split_frames(16, &chunks));
        }
    }
}
