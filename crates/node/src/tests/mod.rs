//! Tests of whole nodes in memory, with virtual time and sinks whose responses the tests set.

mod access;
mod archive;
mod comeback;
mod cursors;
mod cut_off;
mod exposures;
mod fairness;
mod fixture;
mod incidents;
mod leases;
mod logins;
mod machines;
mod pages;
mod passkeys;
mod past;
mod recordings;
mod recovery_point;
mod sessions;
mod shards;
mod shop;
mod soc;
mod status;
mod tickets;
mod traces;
mod waiting;
mod zones;
