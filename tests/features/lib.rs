//! Empty on purpose: `./dev test CRATE` selects this package beside the crate, and does not build it.
//!
//! Cargo unifies features over the selected packages. One crate alone would get fewer of them than the workspace does,
//! and compile its dependencies a second time. `./dev lint` checks that this package has them all.
