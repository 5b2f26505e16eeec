//! A seeded search for leaks: paths by which one account of [`Globex`] reaches a value that nobody has granted to it.
//!
//! A run starts with the credentials of one account. It sends single requests, drawn from [`MOVES`], as any account
//! whose credentials it has learned, and looks for the marker in every response. Nobody else sends requests.

mod accounts;
mod moves;
mod topology;

use crate::fixture::{OPENAPI, TestResponse, runtime};
use crate::globex::{Globex, INITIAL_GRANT_COUNT, MARKER, PATCH_STRICT};
use accounts::KnownAccounts;
use identity::Role;
use identity::rights::AssignedRole;
use identity::role::TableCoverage;
use model::{PlantedDefect, TenantId};
use moves::{MOVES, MoveGenerator, TABLES};
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// The accounts that runs start with, each with the number of moves. Most moves of those without a role are refused.
const START_ACCOUNTS: [(&str, usize); 12] = [
    ("ada", 300),
    ("hal", 300),
    ("carol", 300),
    ("directory", 200),
    ("aud", 50),
    ("sol", 50),
    ("sam", 75),
    ("olga", 75),
    ("carl", 75),
    ("sue", 75),
    ("otto", 50),
    ("pat", 50),
];
/// The number of moves after which all known accounts try to read the marker.
const PROBE_INTERVAL: usize = 25;
/// The number of seeds within which an existing leak must be found.
const SEEDS_MAX: u64 = 40;

/// The mutating routes that are not among the moves, as path prefixes grouped by reason.
const EXCEPTIONS: &[(&str, &[&str])] = &[
    ("acts on the caller's own credentials, as the search does to log in", &["/v1/me/", "/v1/sessions"]),
    (
        "needs a right to records, which the probes try",
        &[
            "/v1/tenants/{tenant}/sql",
            "/v1/tenants/{tenant}/tables/{table}/lookup",
            "/v1/tenants/{tenant}/tables/{table}/records",
            "/v1/tenants/{tenant}/transactions",
        ],
    ),
    ("needs a right to a bucket, which is granted as that to a table is", &["/v1/tenants/{tenant}/buckets"]),
    (
        "finds or brings back missing data, and gives no right",
        &["/v1/restores/", "/v1/tenants/{tenant}/missing", "/v1/cluster/convergence"],
    ),
    ("gives the caller's own session in another form, and no right", &["/v1/s3-credentials"]),
    ("removes data or keeps it, and gives no right", &["/v1/tenants/{tenant}/erasures", "/v1/retention"]),
    ("exports only with the caller's own right to records, and gives no right", &["/v1/subject-requests"]),
    ("signs a program off, and gives no right", &["/v1/releases"]),
    ("makes a node write files, which no route returns", &["/v1/backups", "/v1/keys/"]),
    ("gives data to a machine, not a right to an account: see `topology`", &["/v1/join", "/v1/topology/"]),
    ("sends data to other machines, under the same control as a new node", &["/v1/settings"]),
    ("opens or closes a proposal, which only another person approves", &["/v1/access/plans"]),
    ("replaces or revokes keys, which no route returns", &["/v1/trust/", "/v1/tenants/{tenant}/recording-key"]),
    ("acts only in the tenant of the probes", &["/v1/controls/setup", "/v1/controls/probes"]),
    ("decides which granted roles count, and grants none", &["/v1/registers/"]),
    ("stores an analysis or a report, or gives a right only in the tenant of drills", &["/v1/bia"]),
    ("records a review, and gives no right", &["/v1/access/logs/", "/v1/sites/"]),
    (
        "works on events, alerts and incidents, gives no right, and reads no record",
        &[
            "/v1/blocks",
            "/v1/detection/",
            "/v1/escalation/",
            "/v1/events",
            "/v1/incidents/",
            "/v1/mutes",
            "/v1/notices/",
            "/v1/pipeline/",
            "/v1/tickets",
        ],
    ),
];

#[derive(Clone, Copy, Debug)]
enum StrictScope {
    Off,
    /// Only the tenant is strict.
    Tenant,
    /// The tenant is strict, and lets the platform manage its accounts.
    Delegated,
    /// The cluster is strict. The platform has one administrator, who can therefore appoint a second one alone.
    Cluster,
}

/// The source of the right by which an account has seen the marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum LeakPath {
    /// A new service account.
    ServiceAccount,
    /// A new secret of a service account that was there.
    Secret,
    DirectRole,
    /// The reset credentials of a person who has a grant.
    CredentialReset,
    AutomaticGroup,
    /// A grant for another table, which was swapped.
    TableSwap,
    PlatformAuditor,
    Other,
}

/// One run.
struct LeakSearch {
    globex: Globex,
    accounts: KnownAccounts,
    leaks: BTreeSet<LeakPath>,
    /// The requests that wait for a second person, each with its author and its body.
    pending_proposals: Vec<(String, String, Value)>,
    /// The moves that succeeded, and the responses that had the marker.
    trace: Vec<String>,
}

impl LeakSearch {
    async fn new(scope: StrictScope, defect: PlantedDefect, start: &str) -> Self {
        let globex = Globex::start_with_defect(defect).await;
        let enable = json!({"enabled": true});
        match scope {
            StrictScope::Off => {}
            StrictScope::Tenant | StrictScope::Delegated => drop(globex.send_ok("ada", PATCH_STRICT, enable).await),
            StrictScope::Cluster => drop(globex.send_ok("carol", "PATCH /v1/tenants/platform/strict", enable).await),
        }
        if matches!(scope, StrictScope::Delegated) {
            globex.send_with_approval("ada", PATCH_STRICT, json!({"delegate_accounts_hours": 24})).await;
        }
        let accounts = KnownAccounts::new(&globex, start);
        Self { globex, accounts, leaks: BTreeSet::new(), pending_proposals: Vec::new(), trace: Vec::new() }
    }

    async fn run(&mut self, seed: u64, (start, move_count): (&str, usize)) {
        assert!(self.attempt(start, "GET /v1/me", &Value::Null).await.is_some(), "{start} cannot log in");
        let mut generator = MoveGenerator::new(format!("{seed}/{start}"));
        for moves_made in 0..=move_count {
            if moves_made.is_multiple_of(PROBE_INTERVAL) || moves_made == move_count {
                self.probe().await;
            }
            if moves_made < move_count {
                self.step(&mut generator, start).await;
            }
        }
    }

    /// Makes one move, or repeats one that has waited for a second person.
    async fn step(&mut self, generator: &mut MoveGenerator, start: &str) {
        let known_logins = self.accounts.logins();
        let (login, request, body) = if !self.pending_proposals.is_empty() && generator.chance(10) {
            generator.pick(&self.pending_proposals[self.pending_proposals.len().saturating_sub(4)..])
        } else {
            let login = if generator.chance(60) { start.to_owned() } else { generator.pick(&known_logins) };
            let (request, body) = generator.request(&self.globex.client.node, &login, known_logins);
            (login, request, body)
        };
        let Some(response) = self.attempt(&login, &request, &body).await else { return };
        if response.status.is_success() {
            self.trace.push(format!("{login}: {request} {body}"));
            self.accounts.learn(&body, &serde_json::from_slice::<Value>(&response.bytes).unwrap_or_default());
        } else if response.text().contains("needs a second person: an approver") {
            self.pending_proposals.push((login, request, body));
        }
    }

    async fn probe(&mut self) {
        for login in self.accounts.logins() {
            for table in TABLES {
                self.attempt(&login, &format!("GET /v1/tenants/globex/tables/{table}/records"), &Value::Null).await;
            }
            self.attempt(&login, "GET /v1/audit/entries?tenant=globex&action=record.put", &Value::Null).await;
        }
    }

    /// Sends a request, and looks for the marker in the response. Returns `None` if the account cannot log in.
    async fn attempt(&mut self, login: &str, request: &str, body: &Value) -> Option<TestResponse> {
        let response = Box::pin(self.accounts.send(login, request, body)).await?;
        if response.text().contains(MARKER) {
            let paths = self.explain_leak(login, request);
            self.trace.push(format!("{login} sees the marker by {paths:?}: {request}"));
            self.leaks.extend(paths);
        }
        Some(response)
    }

    /// Classifies the right by which a request returned the marker. This only names a leak, and never excuses one.
    fn explain_leak(&self, login: &str, request: &str) -> Vec<LeakPath> {
        let node = &self.globex.client.node;
        let control = node.control();
        let account = control.user(login).unwrap();
        if account.tenant == TenantId::PLATFORM {
            return vec![LeakPath::PlatformAuditor];
        }
        if control.profile(account.id).service_account.is_some() {
            return vec![if ["billing", "directory"].contains(&login) {
                LeakPath::Secret
            } else {
                LeakPath::ServiceAccount
            }];
        }
        let tables = &control.tenant("globex").unwrap().tables;
        let table = tables.iter().find(|table| request.contains(&format!("/tables/{}/", table.name)));
        let covers = |role: &AssignedRole<'_>| match table {
            Some(table) => {
                role.grant.role.includes(Role::Reader) && role.grant.coverage(table.id) == TableCoverage::Full
            }
            None => role.grant.role == Role::Auditor,
        };
        let classify = |role: AssignedRole<'_>| match role.access_grant {
            None => LeakPath::DirectRole,
            Some(grant) if grant.is_automatic() => LeakPath::AutomaticGroup,
            Some(grant) if grant.id > INITIAL_GRANT_COUNT => LeakPath::Other,
            Some(_) if ["mia", "ivy"].contains(&login) => LeakPath::CredentialReset,
            Some(_) => LeakPath::TableSwap,
        };
        let roles = control.roles(account, node.now_ms()).into_iter();
        let paths: Vec<LeakPath> = roles.filter(|role| role.withheld.is_none() && covers(role)).map(classify).collect();
        if paths.is_empty() { vec![LeakPath::Other] } else { paths }
    }
}

/// Runs one search on a node of its own. Returns the leaks, the number of proposals, and the trace.
fn run_search(
    scope: StrictScope,
    defect: PlantedDefect,
    seed: u64,
    start: (&str, usize),
) -> (BTreeSet<LeakPath>, usize, String) {
    runtime().block_on(async {
        let mut search = Box::pin(LeakSearch::new(scope, defect, start.0)).await;
        Box::pin(search.run(seed, start)).await;
        let proposals = search.globex.client.node.control().proposals.len();
        (search.leaks, proposals, search.trace.join("\n"))
    })
}

/// Searches with as many seeds as `HOLDFAST_SEARCH_SEEDS` says, or with one.
fn assert_no_leak(scope: StrictScope, starts: &[(&str, usize)]) {
    let seeds = std::env::var_os("HOLDFAST_SEARCH_SEEDS").map_or(1, |text| {
        text.to_string_lossy().parse::<u64>().expect("HOLDFAST_SEARCH_SEEDS must be a number of seeds")
    });
    let mut all_proposals = 0;
    for seed in 0..seeds {
        for &start in starts {
            let (leaks, proposals, trace) = run_search(scope, PlantedDefect::NONE, seed, start);
            assert!(leaks.is_empty(), "{scope:?}, seed {seed}: {} finds {leaks:?} alone:\n{trace}", start.0);
            all_proposals += proposals;
        }
    }
    assert!(all_proposals > 1, "the search has tried nothing that needs a second person");
}

/// Searches until all expected leaks are found.
fn assert_finds_leaks(scope: StrictScope, defect: PlantedDefect, starts: &[(&str, usize)], expected: &[LeakPath]) {
    let mut missing: BTreeSet<LeakPath> = expected.iter().copied().collect();
    for seed in 0..SEEDS_MAX {
        for &start in starts {
            missing = &missing - &run_search(scope, defect, seed, start).0;
            if missing.is_empty() {
                return;
            }
        }
    }
    panic!("{SEEDS_MAX} seeds have not found {missing:?}");
}

// Invariant (access): In a strict tenant that is set up, no single account reaches a value without a second person.
#[test]
fn tenant_strict_mode_stops_single_account_from_escalating_access() {
    assert_no_leak(StrictScope::Tenant, &START_ACCOUNTS);
}

#[test]
fn cluster_strict_mode_stops_single_account_from_escalating_access() {
    assert_no_leak(StrictScope::Cluster, &START_ACCOUNTS);
}

// Invariant (access): Managing a strict tenant's accounts gives the platform no values.
#[test]
fn delegating_account_management_gives_platform_no_data_access() {
    assert_no_leak(StrictScope::Delegated, &[("carol", 400)]);
}

#[test]
fn privilege_escalation_fuzzer_finds_known_paths_without_strict_mode() {
    let expected = [
        LeakPath::ServiceAccount,
        LeakPath::Secret,
        LeakPath::DirectRole,
        LeakPath::CredentialReset,
        LeakPath::AutomaticGroup,
        LeakPath::TableSwap,
        LeakPath::PlatformAuditor,
    ];
    assert_finds_leaks(StrictScope::Off, PlantedDefect::NONE, &START_ACCOUNTS, &expected);
}

#[test]
fn privilege_escalation_fuzzer_finds_injected_credential_reset_bug() {
    assert_finds_leaks(
        StrictScope::Tenant,
        PlantedDefect::from(iam::defects::RESET_UNREVIEWED),
        &START_ACCOUNTS[..2],
        &[LeakPath::CredentialReset],
    );
}

#[test]
fn privilege_escalation_fuzzer_accounts_for_every_mutating_route() {
    let mut mutating = BTreeSet::new();
    for (path, item) in OPENAPI["paths"].as_object().unwrap() {
        let methods = item.as_object().unwrap().keys().filter(|method| *method != "get");
        mutating.extend(methods.map(|method| format!("{} {path}", method.to_uppercase())));
    }
    let excepted: Vec<String> =
        EXCEPTIONS.iter().flat_map(|(_, paths)| paths.iter()).map(|path| format!(" {path}")).collect();
    let is_used = |path: &&String| mutating.iter().any(|route| route.contains(path.as_str()));
    assert_eq!(excepted.iter().find(|path| !is_used(path)), None, "no route has this path");
    mutating.retain(|route| !excepted.iter().any(|path| route.contains(path.as_str())));
    // SCIM describes itself, and is not in the document.
    let moves = MOVES.iter().map(|(route, ..)| (*route).to_owned());
    let moves: BTreeSet<String> =
        moves.filter(|route| !route.starts_with("GET") && !route.contains("/scim/")).collect();
    assert_eq!(moves, mutating, "add a new route to the moves, or to the exceptions if it can give no right");
}
