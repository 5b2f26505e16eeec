//! Tests of drivers on whole nodes in memory, with virtual time and sinks whose answers the tests set.

mod access;
mod bed;
mod calls;
mod comeback;
mod cursors;
mod cut_off;
mod fairness;
mod incidents;
mod logins;
mod machines;
mod passkeys;
mod past;
mod shop;
mod status;
mod tickets;
mod waiting;
