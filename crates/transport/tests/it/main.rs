//! Tests of links through their public interface.

mod admission;
mod conformance;
mod memory;
mod mesh;
mod quic;
mod refusals;
mod self_test;
mod wire;
