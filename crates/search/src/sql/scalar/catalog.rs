//! The function that only the definitions of the catalog need.

use super::kernel::overloads;
use super::values::ScalarResult;

overloads! { _;
    "pg_unknown"(_name: Text) -> Text = unknown_name_error()?;
}

fn unknown_name_error() -> ScalarResult<String> {
    Err("the catalog has no such name or function: docs/operate/reports.md lists what it has")
}
