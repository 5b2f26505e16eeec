//! Imports into registers: CSV, SARIF and OSV.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|file: &[u8]| controls::registers::fuzz(file));
