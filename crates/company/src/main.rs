//! The program `company`: prints the company's events as JSON lines, for tests in other languages.

use clap::{Parser, ValueEnum};
use company::{CUSTOMERS, Company, CompanyAction, CompanyEvent, scenarios};
use std::io::Write as _;

/// Print the happenings between two times, oldest first.
#[derive(Parser)]
struct Options {
    /// The beginning, in Unix seconds.
    from_s: u64,
    /// The end, in Unix seconds.
    until_s: u64,
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// The number of agents of each customer.
    #[arg(long, default_value_t = 12, value_parser = clap::value_parser!(u64).range(1..=900))]
    seats: u64,
    /// The number of calls for each agent and shift.
    #[arg(long, default_value_t = 8)]
    calls: u64,
    /// Begin with the present staff as joiners.
    #[arg(long)]
    founding: bool,
    /// End with these.
    #[arg(long)]
    plant: Vec<Scenario>,
}

#[derive(Clone, Copy, ValueEnum)]
enum Scenario {
    TollFraud,
    BreakIn,
    Intrusions,
    Erasure,
}

fn main() -> std::io::Result<()> {
    let Options { from_s, until_s, seed, seats, calls, founding, plant } = Options::parse();
    let company = Company { seed, seats, calls };
    let mut events = Vec::new();
    for tenant in CUSTOMERS.into_iter().filter(|_| founding) {
        let staff = company.staff(from_s.saturating_sub(1)).into_iter();
        events.extend(staff.map(|agent| CompanyEvent { at_s: from_s, tenant, act: CompanyAction::Join { agent } }));
    }
    events.extend(company.activity(from_s..until_s));
    events.extend(company.system_logs(from_s..until_s));
    events.extend(plant.into_iter().flat_map(|scenario| match scenario {
        Scenario::TollFraud => scenarios::toll_fraud(until_s, 0),
        Scenario::BreakIn => scenarios::break_in(until_s),
        Scenario::Intrusions => scenarios::intrusions(until_s),
        Scenario::Erasure => scenarios::erasure(until_s),
    }));
    events.sort_by_key(|event| event.at_s);
    let mut output = std::io::BufWriter::new(std::io::stdout().lock());
    for event in &events {
        writeln!(output, "{}", serde_json::to_string(event)?)?;
    }
    output.flush()
}
