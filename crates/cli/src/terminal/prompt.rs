//! Prompts on a terminal. Confirmations and secrets are not prompted for if standard input is not a terminal.

use anyhow::{Result, bail, ensure};
use clap::Args;
use ratatui::crossterm::event::{self, Event, KeyCode, KeyModifiers};
use ratatui::crossterm::terminal::{disable_raw_mode, enable_raw_mode};
use std::fs::File;
use std::io::{BufRead, BufReader, IsTerminal as _};

/// The option of commands that cannot be undone.
#[derive(Args)]
pub struct Confirmation {
    /// Do not ask for confirmation.
    #[arg(long)]
    yes: bool,
}

/// The user has declined a confirmation.
#[derive(Debug)]
pub struct CancelledError;

impl std::fmt::Display for CancelledError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("cancelled; nothing was changed")
    }
}

/// The option of commands that need credentials.
#[derive(Args)]
pub struct SecretPrompt {
    /// Fail if a password or a code is missing, instead of prompting for it.
    #[arg(long)]
    no_prompt: bool,
}

impl Confirmation {
    /// Asks whether to do something, and fails unless the answer is yes. Passes with `--yes`, or without a terminal.
    pub fn confirm_irreversible(&self, action: &str) -> Result<()> {
        self.confirm(&format!("{action}? This cannot be undone."))
    }

    /// Like [`Self::confirm`], but needs `--yes` without a terminal.
    pub fn require(&self, question: &str) -> Result<()> {
        self.require_yes_or_terminal()?;
        self.confirm(question)
    }

    /// Fails if there is neither `--yes` nor a terminal.
    pub fn require_yes_or_terminal(&self) -> Result<()> {
        ensure!(self.yes || std::io::stdin().is_terminal(), "nothing was changed: confirm it with --yes");
        Ok(())
    }

    /// Like [`Self::confirm_irreversible`], with the whole text of the question.
    pub fn confirm(&self, question: &str) -> Result<()> {
        if self.will_prompt() {
            confirm_from(std::io::stdin().lock(), question)?;
        }
        Ok(())
    }

    /// Returns the terminal to prompt on, if any. If standard input carries data (`has_data`), that is `/dev/tty`.
    pub fn terminal(&self, has_data: bool) -> Option<Box<dyn BufRead>> {
        if self.will_prompt() {
            return Some(Box::new(BufReader::new(std::io::stdin())));
        }
        let will_prompt = has_data && !self.yes && std::io::stderr().is_terminal();
        Some(Box::new(BufReader::new(will_prompt.then(|| File::open("/dev/tty"))?.ok()?)))
    }

    /// Returns whether a confirmation prompts the user.
    pub fn will_prompt(&self) -> bool {
        !self.yes && std::io::stdin().is_terminal()
    }
}

impl SecretPrompt {
    /// Returns whether a person can be prompted.
    pub fn can_prompt(&self) -> bool {
        !self.no_prompt && std::io::stdin().is_terminal()
    }

    /// Returns the given secret, or reads one without echo. `option` is the other way to give it.
    pub fn given_or_prompt(&self, given: Option<&str>, label: &str, option: &str) -> Result<String> {
        if let Some(given) = given {
            return Ok(given.to_owned());
        }
        ensure!(self.can_prompt(), "the {} is missing: set {option}", label.to_lowercase());
        enable_raw_mode()?;
        eprint!("{label}: ");
        let typed = read_hidden();
        disable_raw_mode()?;
        eprintln!();
        typed
    }
}

/// Asks a question, and fails unless the answer is yes.
pub fn confirm_from(mut terminal: impl BufRead, question: &str) -> Result<()> {
    eprint!("{question} [y/N] ");
    let mut answer = String::new();
    terminal.read_line(&mut answer)?;
    ensure!(["y", "yes"].contains(&answer.trim().to_lowercase().as_str()), CancelledError);
    Ok(())
}

/// Reads a line from standard input, after a prompt on standard error.
pub fn read_line(prompt: &str) -> Result<String> {
    eprint!("{prompt} ");
    let mut line = String::new();
    std::io::stdin().read_line(&mut line)?;
    Ok(line.trim().to_owned())
}

fn read_hidden() -> Result<String> {
    let mut typed = String::new();
    loop {
        let Event::Key(key) = event::read()? else { continue };
        match (key.code, key.modifiers.contains(KeyModifiers::CONTROL)) {
            (KeyCode::Enter, _) | (KeyCode::Char('j'), true) => return Ok(typed),
            (KeyCode::Char('c' | 'd'), true) => bail!("cancelled"),
            (KeyCode::Char('u'), true) => typed.clear(),
            (KeyCode::Backspace, _) | (KeyCode::Char('h'), true) => drop(typed.pop()),
            (KeyCode::Char(character), false) => typed.push(character),
            _ => {}
        }
    }
}
