//! `holdfast subjects`: the requests of data subjects, from opening to closing.

use crate::connection::{Client, Remote, Response, error_kind};
use crate::terminal::prompt::Confirmation;
use crate::terminal::show::{self, cells, format_time, time_left};
use anyhow::{Result, ensure};
use clap::Subcommand;
use controls::types::{MatchState, SubjectMatch, SubjectSearch};
use controls::types::{
    NewSubjectRequest, SubjectRequest, SubjectRequestList, SubjectRight, SubjectStep, SubjectStepInput,
};
use holdfast_client::{Kind, encode};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use store::types::{MatchPlace, MatchReason};

const PATH: &str = "/v1/subject-requests";

type KeysByTable = BTreeMap<String, BTreeSet<String>>;

#[derive(Subcommand)]
#[command(after_help = "Example:\n  \
    holdfast subjects open ticket-4711 --right erasure --owner dana\n  \
    holdfast subjects find ticket-4711 ann@example.com '+41 44 555 01 02'\n  \
    holdfast subjects erase ticket-4711\n  \
    holdfast subjects close ticket-4711 --answer 'confirmed by mail'")]
pub enum Command {
    /// Register a request. Its deadline is one month after its arrival.
    Open {
        /// A reference that does not name the person, such as ticket-4711.
        id: String,
        /// The right: access, rectification, erasure, restriction or portability.
        #[arg(long, value_parser = show::parse_enum::<SubjectRight>)]
        right: SubjectRight,
        /// The day of its arrival, such as 2027-01-31. Default: today.
        #[arg(long, value_name = "DATE")]
        received: Option<jiff::civil::Date>,
        /// The login of the person who finds and exports the records. Default: your own.
        #[arg(long, value_name = "LOGIN")]
        owner: Option<String>,
    },
    /// List the requests with their deadlines and steps.
    List,
    /// Search all regions for the person, and add the records and recordings that have one of these values or refer to
    /// such a record. Without values, repeat the search.
    Find {
        /// The reference.
        id: String,
        /// Mail addresses, telephone numbers, names and ids. Case does not count, nor does a number's spelling.
        values: Vec<String>,
        /// Only list the matches. Without an open request of yours, read the tables with your own roles instead.
        #[arg(long)]
        dry_run: bool,
    },
    /// Add matches by their ids, records by their keys, and recordings by their names.
    Add {
        /// The reference.
        id: String,
        /// The ids of matches, or records such as contacts/c-9.
        #[arg(value_name = "MATCH|TABLE/KEY", required = true)]
        records: Vec<String>,
    },
    /// Take matches out of the request, because they are not the person's.
    Remove {
        /// The reference.
        id: String,
        /// The ids of matches, or records such as calls/17.
        #[arg(value_name = "MATCH|TABLE/KEY", required = true)]
        records: Vec<String>,
    },
    /// Print the person's records as JSON.
    Export {
        /// The reference.
        id: String,
    },
    /// Hide the person's records from all reads, and refuse writes to them.
    Restrict {
        /// The reference.
        id: String,
    },
    /// List the accounts that have read the person's records and recordings, in all regions.
    Readers {
        /// The reference.
        id: String,
    },
    /// End a restriction.
    Lift {
        /// The reference.
        id: String,
    },
    /// Erase the person's records in all regions.
    Erase {
        /// The reference.
        id: String,
        #[command(flatten)]
        confirmation: Confirmation,
    },
    /// Note the answer, and close the request.
    Close {
        /// The reference.
        id: String,
        /// The way in which the person was answered.
        #[arg(long)]
        answer: String,
        /// Close it although its erasure was refused.
        #[arg(long)]
        unerased: bool,
    },
}

pub async fn run(remote: &Remote, command: Command) -> Result<()> {
    let client = &remote.connect().await?;
    let (id, input) = match command {
        Command::List => {
            return remote
                .print(&client.get(PATH).await?, |listing: SubjectRequestList| format_list(&listing.requests));
        }
        Command::Open { id, right, received, owner } => {
            let received_ms = received.map(|day| show::parse_time(&format!("{day}T00:00:00Z"))).transpose()?;
            let opened = client.post(PATH, &NewSubjectRequest { id, right, received_ms, owner }).await?;
            return remote.print(&opened, |request| format_list(&[request]));
        }
        Command::Find { id, values, dry_run } => (
            id,
            SubjectStepInput { values: values.into_iter().collect(), dry_run, ..new_step_input(SubjectStep::Find) },
        ),
        Command::Add { id, records } => (id, step_input_for_records(SubjectStep::Add, records)),
        Command::Remove { id, records } => (id, step_input_for_records(SubjectStep::Remove, records)),
        Command::Export { id } => (id, new_step_input(SubjectStep::Export)),
        Command::Restrict { id } => (id, new_step_input(SubjectStep::Restrict)),
        Command::Readers { id } => return super::readers::run(remote, client, &id).await,
        Command::Lift { id } => (id, new_step_input(SubjectStep::Lift)),
        Command::Erase { id, confirmation } => {
            confirmation.confirm_irreversible(&format!("Erase the records of the request {id} in all regions"))?;
            (id, new_step_input(SubjectStep::Erase))
        }
        Command::Close { id, answer, unerased } => {
            (id, SubjectStepInput { text: Some(answer), unerased, ..new_step_input(SubjectStep::Close) })
        }
    };
    let (response, request) = match send_until_searched(client, &id, &input).await {
        Err(error)
            if input.dry_run
                && !input.values.is_empty()
                && matches!(error_kind(&error), Some(Kind::Forbidden | Kind::NotFound | Kind::Conflict)) =>
        {
            eprintln!("holdfast: {error:#}; so this reads only the present records that you may read");
            return super::scan::run(remote, client, &input.values).await;
        }
        result => result?,
    };
    if input.step == SubjectStep::Export {
        println!("{:#}", response.0["exported"]);
        eprintln!("{}", show::join_lines(request.steps.last()));
        return Ok(());
    }
    let search = request.search.clone().unwrap_or_default();
    if input.dry_run {
        let mut keys = KeysByTable::new();
        for hit in search.matches.iter().filter(|hit| hit.state != MatchState::Removed) {
            keys.entry(hit.table.clone()).or_default().extend(hit.key.clone());
        }
        remote.print(&Response(serde_json::json!(keys)), |_: Value| format_matches(&id, &search))?;
    } else {
        let matches_text =
            request.search.as_ref().map(|search| format_matches(&id, search) + "\n\n").unwrap_or_default();
        remote.print(&response, |request| matches_text + &format_list(&[request]))?;
    }
    if input.step == SubjectStep::Erase {
        eprintln!("`holdfast erasures list` shows its progress, and is the certificate.");
    }
    ensure!(
        request.unconfirmed_regions.is_empty(),
        "the restriction is stored, but these regions serve the records until they learn of it: {}; repeat this to check",
        request.unconfirmed_regions.join(", ")
    );
    ensure!(search.unsearched.is_empty(), "the search is incomplete; it has left out {}", search.unsearched.join("; "));
    Ok(())
}

fn new_step_input(step: SubjectStep) -> SubjectStepInput {
    let (records, subjects, values, matches) = Default::default();
    SubjectStepInput { step, records, subjects, values, matches, dry_run: false, unerased: false, text: None }
}

fn step_input_for_records(step: SubjectStep, names: Vec<String>) -> SubjectStepInput {
    let mut input = new_step_input(step);
    for name in names {
        match name.split_once('/') {
            Some((table, key)) => input.records.entry(table.into()).or_default().insert(key.into()),
            None => input.matches.insert(name),
        };
    }
    input
}

/// Sends a step until its search has ended.
async fn send_until_searched(
    client: &Client,
    id: &str,
    input: &SubjectStepInput,
) -> Result<(Response, SubjectRequest)> {
    let mut is_first = true;
    loop {
        let response = client.post(&format!("{PATH}/{}", encode(id)), input).await?;
        let request: SubjectRequest = serde_json::from_value(response.0.clone())?;
        if !request.searching {
            return Ok((response, request));
        }
        if std::mem::take(&mut is_first) {
            eprintln!("Searching. This reads all data of the tenant, and its audit logs.");
        }
    }
}

fn format_matches(id: &str, search: &SubjectSearch) -> String {
    let row = |item: &SubjectMatch| {
        let reason = match item.reason {
            MatchReason::Value => "has the value",
            MatchReason::Referenced => "a match refers to it",
            MatchReason::Reference => "refers to a match",
            MatchReason::Mention => "mentions the value",
            MatchReason::Copy => "copy of a match",
            MatchReason::Named => "added",
        };
        let location = match item.place {
            MatchPlace::Record => "present value",
            MatchPlace::Version => "earlier version",
            MatchPlace::Conflict => "conflict",
            MatchPlace::Audit => "audit log",
        };
        let record = format!(
            "{}/{}{}",
            item.table,
            item.key.as_deref().unwrap_or("(hidden)"),
            show::text_if(item.dropped, " (dropped)")
        );
        cells![item.id, record, item.field, reason, location, item.state]
    };
    let header = ["match", "record", "field", "why", "in", "state"];
    let mut lines = vec![show::table_or("No record or recording matches.", header, search.matches.iter().map(row))];
    lines.extend(
        search.remains.iter().map(|item| format!("Also found, and not erased: {}", show::format_remains(item))),
    );
    if search.matches.iter().any(|item| item.state == MatchState::Undecided) {
        lines.push(format!(
            "Undecided matches may be somebody else's: run `holdfast subjects add {id} MATCH…`, or `remove`."
        ));
    }
    lines.join("\n")
}

fn format_list(requests: &[SubjectRequest]) -> String {
    let row = |request: &SubjectRequest| {
        let state = request
            .closed_ms
            .map_or_else(|| time_left(request.due_ms, show::now_ms()), |ms| format!("closed {}", format_time(ms)));
        cells![
            request.id,
            request.right,
            request.owner,
            format_time(request.due_ms),
            state,
            request.restricted,
            request.steps.join("; ")
        ]
    };
    let header = ["request", "right", "owner", "deadline", "", "restricted", "steps"];
    show::table_or("No requests.", header, requests.iter().map(row))
}
