//! The events in the company. The program that replays them decides how each reaches Holdfast.

use crate::people::{Agent, Caller};
use serde::Serialize;

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct CompanyEvent {
    pub at_s: u64,
    /// A customer, or the provider.
    pub tenant: &'static str,
    #[serde(flatten)]
    pub act: CompanyAction,
}

impl CompanyEvent {
    /// Returns the log line, if this event is one.
    pub fn log_line(&self) -> Option<&str> {
        if let CompanyAction::Log { line } = &self.act { Some(line) } else { None }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "act", rename_all = "kebab-case")]
pub enum CompanyAction {
    /// A PBX or a server logs a line, in the form of RFC 5424.
    Log {
        line: String,
    },
    /// An agent logs in from the office, after `typos` wrong passwords.
    Login {
        agent: String,
        typos: u64,
    },
    /// An incoming call has ended. The PBX also logs it.
    Call(PhoneCall),
    /// The router reads the caller with this key.
    Lookup {
        key: String,
    },
    /// The customer's own system delivers callers.
    Import {
        callers: Vec<Caller>,
    },
    Join {
        agent: Agent,
    },
    Leave {
        agent: Agent,
    },
    /// A caller asks for erasure.
    Erasure {
        caller: Caller,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct PhoneCall {
    pub start_s: u64,
    pub caller: Caller,
    pub queue: CallQueue,
    /// The agent who answered. A call without one was missed, and has no recording.
    pub agent: Option<String>,
    /// The duration of the conversation.
    pub seconds: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum CallQueue {
    Support,
    Sales,
    Billing,
}

impl CallQueue {
    /// Returns the first seconds of a call in this queue, spoken by eSpeak NG, as a WAV file: mono, 8 kHz, 8 bits.
    pub const fn recording(self) -> &'static [u8] {
        match self {
            Self::Support => include_bytes!("../sounds/support.wav"),
            Self::Sales => include_bytes!("../sounds/sales.wav"),
            Self::Billing => include_bytes!("../sounds/billing.wav"),
        }
    }
}
