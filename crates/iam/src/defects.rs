//! Bugs that tests plant in this crate. Their branches are compiled out of the product.

use model::Defect;

/// In strict mode, an administrator replaces a person's password without a second person.
pub const RESET_UNREVIEWED: Defect = Defect::named("reset-unreviewed");
/// A new password passes whatever its form.
pub const PASSWORD_UNCHECKED: Defect = Defect::named("password-unchecked");
/// Failed logins are not recorded as such.
pub const LOGIN_UNRECORDED: Defect = Defect::named("login-unrecorded");
