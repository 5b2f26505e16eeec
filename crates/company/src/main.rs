//! The program `company`: prints the company's events as JSON lines, for tests in other languages.

use clap::{Parser, ValueEnum};
use company::{Act, CUSTOMERS, Company, Happening, plots};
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
    plant: Vec<Plot>,
}

#[derive(Clone, Copy, ValueEnum)]
enum Plot {
    TollFraud,
    BreakIn,
    Intrusions,
    Erasure,
}

fn main() -> std::io::Result<()> {
    let Options { from_s, until_s, seed, seats, calls, founding, plant } = Options::parse();
    let company = Company { seed, seats, calls };
    let mut all = Vec::new();
    for tenant in CUSTOMERS.into_iter().filter(|_| founding) {
        let staff = company.staff(from_s.saturating_sub(1)).into_iter();
        all.extend(staff.map(|agent| Happening { at_s: from_s, tenant, act: Act::Join { agent } }));
    }
    all.extend(company.life(from_s..until_s));
    all.extend(company.systems(from_s..until_s));
    all.extend(plant.into_iter().flat_map(|plot| match plot {
        Plot::TollFraud => plots::toll_fraud(until_s, 0),
        Plot::BreakIn => plots::break_in(until_s),
        Plot::Intrusions => plots::intrusions(until_s),
        Plot::Erasure => plots::erasure(until_s),
    }));
    all.sort_by_key(|one| one.at_s);
    let mut output = std::io::BufWriter::new(std::io::stdout().lock());
    for one in &all {
        writeln!(output, "{}", serde_json::to_string(one)?)?;
    }
    output.flush()
}
