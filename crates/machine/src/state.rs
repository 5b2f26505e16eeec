//! The parts of a group's state that its machine keeps in memory, with their rows. Nothing here executes a command.

pub mod known_topology;
pub mod log_writer;
pub(crate) mod ownership;
pub(crate) mod recent;
pub(crate) mod rows;
pub(crate) mod table_state;
pub(crate) mod tap;
pub mod values;
