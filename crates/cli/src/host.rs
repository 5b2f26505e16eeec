//! Setting up and running nodes: their files, certificates and keys, and the state of the cluster.

mod background;
pub mod bundle;
pub mod certificates;
pub mod cluster;
mod compare;
pub mod dev;
pub mod init;
pub mod keys;
pub mod recover;
pub mod root_key;
pub mod settings;
pub mod start;
pub mod status;
mod trust;
