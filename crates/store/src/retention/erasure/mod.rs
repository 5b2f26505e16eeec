//! Erasure of tenants, and of the records of persons. Start at [`task`], which lists the steps.

mod departed;
mod former;
mod parse;
mod recordings;
mod records;
mod requests;
pub mod task;
mod values;

pub use former::register;
