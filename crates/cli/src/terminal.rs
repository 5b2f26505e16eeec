//! Output for people, and questions to them.

pub mod prompt;
pub mod show;
