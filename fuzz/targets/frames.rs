//! Frames of syslog over TCP: the same bytes give the same frames, in whatever pieces they arrive.
#![no_main]

use events::source::framing::SyslogFramer;
use events::source::ndjson::{LINES_MAX, parse_body};
use libfuzzer_sys::fuzz_target;

const SIZE_BYTES_MAX: usize = 64;

fuzz_target!(|input: (u8, &[u8])| {
    let (piece, bytes) = input;
    let split = |piece: usize| {
        let mut framer = SyslogFramer::new(SIZE_BYTES_MAX);
        let mut frames = Vec::new();
        bytes.chunks(piece).for_each(|piece| framer.push(piece, &mut frames));
        frames.extend(framer.finish());
        frames
    };
    let whole = split(bytes.len().max(1));
    assert_eq!(whole, split(usize::from(piece).max(1)));
    assert!(whole.iter().all(|frame| frame.len() <= SIZE_BYTES_MAX));
    for frame in &whole {
        let _ = events::source::syslog::parse(frame, 1_795_467_600_000);
    }
    assert!(parse_body(&bytes.to_vec().into(), LINES_MAX).iter().all(|line| !line.bytes.is_empty()));
});
