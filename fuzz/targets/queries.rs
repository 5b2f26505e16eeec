//! Search terms for the archive.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|text: &str| {
    let _ = search::parse_query(text);
});
