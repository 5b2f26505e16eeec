//! The messages, statements and parameters that clients of PostgreSQL send.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| postgres::fuzz_parsers(bytes));
