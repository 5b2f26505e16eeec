//! Ends a command silently when the reader of its output is gone, as with `head`.
//!
//! `SIGPIPE` stays ignored until then, because a write to a connection that a node has closed raises it too.

use signal_hook::consts::SIGPIPE;
use std::io::{self, Write as _};

/// Runs a command. If a write has made it fail or panic because its output is closed, ends the process by `SIGPIPE`.
pub fn exit_on_broken_pipe(command: impl FnOnce() -> anyhow::Result<()>) -> anyhow::Result<()> {
    // `println!` panics if it cannot write.
    let previous_hook = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        if panic.payload_as_str().is_some_and(|text| text.starts_with("failed printing to") && is_broken_pipe(text)) {
            exit_by_sigpipe();
        }
        previous_hook(panic);
    }));
    command().inspect_err(|error| {
        // Only another write tells a closed output from a closed connection.
        if is_broken_pipe(&format!("{error:#}")) && writeln!(io::stdout()).is_err() {
            exit_by_sigpipe();
        }
    })
}

/// Matches the text, because the CSV and Parquet writers keep nothing else of an error.
fn is_broken_pipe(text: &str) -> bool {
    text.contains(&io::Error::from(rustix::io::Errno::PIPE).to_string())
}

fn exit_by_sigpipe() {
    drop(signal_hook::low_level::emulate_default_handler(SIGPIPE));
}
