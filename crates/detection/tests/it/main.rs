//! Integration tests of the detection crate, in one program to save link time.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

mod agree;
mod bounds;
mod built_in;
mod delivery;
mod detect;
mod explanations;
mod extensions;
mod fingerprint;
mod hostile;
mod language;
mod late;
mod ocsf;
mod operators;
mod pack;
mod packs;
#[path = "support/random.rs"]
mod random;
mod raw;
mod regions;
mod reports;
mod rollout;
mod shards;
mod size;
mod state;
mod support;
mod values;
mod windows;
