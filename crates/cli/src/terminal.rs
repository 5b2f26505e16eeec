//! Output and prompts for people at a terminal.

pub mod prompt;
pub mod show;
