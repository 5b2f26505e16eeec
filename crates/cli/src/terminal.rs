//! Output and prompts for people at a terminal.

pub mod pipe;
pub mod prompt;
pub mod show;
