//! Tests of Raft groups, as one program: each would compile openraft for itself.
#![allow(clippy::unwrap_used, reason = "a panic is how a test fails")]

mod group;
mod members;
mod read_index;
mod replicas;
mod restart;
mod storm;
mod support;
