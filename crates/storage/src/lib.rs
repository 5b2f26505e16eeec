//! Storage of a node: keyspaces, atomic batches, one shared log, checkpoints.
//!
//! Read the traits first: an [`Engine`] has one [`Log`] for all groups and a [`StateStore`] for each, written in
//! [`Batch`]es. [`RocksEngine`] is for production, [`MemoryEngine`] for the simulator; both pass [`suite`].
//!
//! Knows nothing of Raft, regions, tenants or records. A failed `fsync` is never retried.

pub mod batch;
pub mod chunks;
pub mod engine;
pub mod memory;
pub mod multi_get;
pub mod rocks;
pub mod suite;

mod checksum;
mod name;

pub use batch::Batch;
pub use engine::{
    CHECKPOINT_FILES_MAX, Checkpoint, CheckpointInstaller, Engine, FileMeta, Keyspace, Log, LogCounters, LogWrite,
    StateStore, SubmitCallback,
};
pub use memory::MemoryEngine;
pub use rocks::RocksEngine;
