//! Erasure of tenants, and of the records of persons.

mod records;
mod requests;
pub mod task;
mod values;
