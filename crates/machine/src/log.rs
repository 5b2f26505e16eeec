//! The path of a command through the Raft log: the leader evaluates it, and every replica applies the entry.

mod apply;
pub mod entry;
pub mod evaluate;
