//! The bodies of this crate's requests and responses. The rules of [`api::types`] apply.

#![warn(missing_docs)]

mod bia;
mod export;
mod inbox;
mod measure;
mod probe;
mod processing;
mod readers;
mod register;
mod release;
mod site;
mod subject;

pub use bia::*;
pub use export::*;
pub use inbox::*;
pub use measure::*;
pub use probe::*;
pub use processing::*;
pub use readers::*;
pub use register::*;
pub use release::*;
pub use site::*;
pub use subject::*;
