//! The handlers: proposing a release, and listing those that were signed off.

use super::Releases;
use super::report::count_passed_tests;
use crate::continuity::parse_drill_report;
use crate::signed_report;
use crate::types::{NewRelease, ReleaseList, ReleaseView};
use api::ApiResult;
use api::problem::Problem;
use api::types::Requester;
use identity::Action;
use keyring::mac::sha256;
use machine::control::{ControlCommand, ControlState};
use model::cluster::Environment;
use model::register::{EntryContent, RegisterChange, RegisterEntry, kind};
use model::{TenantId, UserId};
use replica::audit_log::record::with_resource_and_values;
use std::collections::BTreeSet;

const RESOURCE: &str = "releases";
const BLOCKERS_MAX: usize = 20;
const DRILLS_MAX: usize = 20;
const VERSION_BYTES_MAX: usize = 64;

impl Releases {
    pub async fn list(&self, requester: &Requester) -> ApiResult<ReleaseList> {
        self.node.authorize(requester, Action::ClusterRead, TenantId::PLATFORM, RESOURCE).await?;
        self.node.audit_view(requester, RESOURCE).await?;
        let control = self.node.control();
        let now_ms = self.node.world.clock.wall_ms();
        let entries = control.register(TenantId::PLATFORM).entries_of_kind(kind::RELEASE);
        let mut releases: Vec<_> = entries.map(|release| release_view(&control, release, now_ms)).collect();
        releases.sort_by_key(|release| std::cmp::Reverse(release.signed_ms));
        Ok(ReleaseList { releases })
    }

    /// Verifies the signatures of a release's reports. Returns their testers, if all are signed.
    fn verify_testers(&self, release: &NewRelease, now_ms: u64) -> ApiResult<Option<String>> {
        let control = self.node.control();
        let mut testers = BTreeSet::new();
        let needs_full_drill = control.has_baseline() && self.node.cluster().environment == Environment::Production;
        let drills = release.drills.iter().take(DRILLS_MAX).map(|report| ("drills", "drill", report));
        for (field, stage, report) in
            [("qa", "qa", &release.qa), ("staging", "staging", &release.staging)].into_iter().chain(drills)
        {
            let reason = match signed_report::verify(&control, report, stage, now_ms)
                .map_err(|reason| Problem::invalid(field, reason))?
            {
                None if control.has_baseline() => "it is not signed: the tester runs `holdfast releases sign`",
                Some(signer) if !signer.binary_sha256.eq_ignore_ascii_case(&release.sha256) => {
                    "it is signed for another program"
                }
                _ if needs_full_drill && parse_drill_report(report.as_bytes()).is_ok_and(|drill| drill.is_short) => {
                    "a short drill does not count for production"
                }
                signer => {
                    testers.insert(signer.map(|signer| signer.tester));
                    continue;
                }
            };
            return Err(Problem::invalid(field, reason));
        }
        Ok(testers.into_iter().collect::<Option<Vec<_>>>().map(|names| names.join(",")))
    }

    /// Opens the proposal for a release; the same request registers it once a signer has approved that.
    pub async fn propose(&self, requester: &Requester, release: NewRelease) -> ApiResult<ReleaseView> {
        self.node.authorize(requester, Action::ClusterManage, TenantId::PLATFORM, RESOURCE).await?;
        let now_ms = self.node.world.clock.wall_ms();
        let testers = self.verify_testers(&release, now_ms)?;
        let mut content = release_content(release, requester.session.account().login.as_str())?;
        content.fields.extend(testers.map(|testers| ("testers".to_owned(), testers)));
        if let Some(blockers) = describe_blockers(&self.node.control(), now_ms) {
            return Err(Problem::conflict(format!("no release is signed off while {blockers}")));
        }
        let draft = self.node.caller_draft(requester, audit::Action::RegisterPut);
        let id = content.id.clone();
        let draft = with_resource_and_values(draft, format!("{RESOURCE}/{id}"), &serde_json::json!(content.fields));
        let changes = vec![RegisterChange::Put(content)];
        self.node
            .execute_control(&ControlCommand::Register { tenant: TenantId::PLATFORM, changes, draft }, "release")
            .await?;
        let control = self.node.control();
        let stored = control.register(TenantId::PLATFORM).get(kind::RELEASE, &id);
        Ok(release_view(&control, stored.ok_or(Problem::not_found("release"))?, now_ms))
    }
}

/// Checks the reports, and returns the entry with their results and hashes.
fn release_content(release: NewRelease, owner: &str) -> ApiResult<EntryContent> {
    let NewRelease { version, sha256: binary_sha256, search_sha256, qa, staging, drills, sample } = release;
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b".-+_~".contains(&byte);
    if !(1..=VERSION_BYTES_MAX).contains(&version.len()) || !version.bytes().all(is_allowed) {
        return Err(Problem::invalid("version", format!("1 to {VERSION_BYTES_MAX} letters, digits and . - + _ ~")));
    }
    let hashes = [("sha256", Some(&binary_sha256)), ("search_sha256", search_sha256.as_ref())];
    let is_hash = |text: &String| hex::decode(text).is_ok_and(|hash| hash.len() == 32);
    if let Some((field, _)) = hashes.into_iter().find(|(_, hash)| hash.is_some_and(|text| !is_hash(text))) {
        return Err(Problem::invalid(field, "64 hexadecimal digits"));
    }
    let search = search_sha256.map(|hash| ("search_sha256", hash.to_lowercase()));
    if !(1..=DRILLS_MAX).contains(&drills.len()) {
        return Err(Problem::invalid("drills", format!("1 to {DRILLS_MAX} reports")));
    }
    let hash = |report: &str| hex::encode(sha256(report.as_bytes()));
    if signed_report::strip_signature(&qa).trim() == signed_report::strip_signature(&staging).trim() {
        return Err(Problem::invalid(
            "staging",
            "it is the same report as that of QA: give that of the run in staging",
        ));
    }
    if [&qa, &staging].into_iter().chain(&drills).any(|report| hash(report).eq_ignore_ascii_case(&binary_sha256)) {
        return Err(Problem::invalid("sha256", "it is the hash of a report: give that of the program"));
    }
    let tests = |stage: &str, report: &str| match count_passed_tests(report) {
        Ok(count) => Ok(format!("{stage}: {count} tests passed (sha256:{})", hash(report))),
        Err(reason) => Err(Problem::invalid(stage, reason)),
    };
    let drill = |(index, report): (usize, &String)| match parse_drill_report(report.as_bytes()) {
        Ok(parsed) if parsed.is_passed() => Ok(format!("drill passed (sha256:{})", hash(report))),
        Ok(_) => Err(Problem::invalid(format!("drills[{index}]"), "the drill has failed")),
        Err(reason) => Err(Problem::invalid(format!("drills[{index}]"), reason)),
    };
    let fields = [
        ("sha256", binary_sha256.to_lowercase()),
        ("tests", [tests("qa", &qa)?, tests("staging", &staging)?].join(", ")),
        ("drills", drills.iter().enumerate().map(drill).collect::<ApiResult<Vec<_>>>()?.join(", ")),
    ];
    Ok(EntryContent {
        kind: kind::RELEASE.into(),
        title: format!("Holdfast {version}"),
        id: version,
        owner: owner.into(),
        fields: fields.into_iter().chain(search).map(|(name, value)| (name.to_owned(), value)).collect(),
        expires_ms: None,
        is_sample: sample,
    })
}

/// Describes the entries that block the sign-off of releases; `None` if there are none.
fn describe_blockers(control: &ControlState, now_ms: u64) -> Option<String> {
    let register = control.register(TenantId::PLATFORM);
    let errors = register.open_entries("known-error").filter(|error| error.field("blocks") == "yes");
    let errors =
        errors.map(|entry| format!("the known error {} blocks it ({})", entry.content.id, entry.content.owner));
    let overdue = register.open_entries("vulnerability").filter(|entry| !entry.is_valid(now_ms));
    let overdue =
        overdue.map(|entry| format!("the vulnerability {} is overdue ({})", entry.content.id, entry.content.owner));
    let blockers: Vec<String> = errors.chain(overdue).take(BLOCKERS_MAX).collect();
    (!blockers.is_empty()).then(|| blockers.join(", and "))
}

fn release_view(control: &ControlState, release: &RegisterEntry, now_ms: u64) -> ReleaseView {
    let login = |id: Option<UserId>| id.and_then(|id| control.users.get(&id)).map(|account| account.login.to_string());
    let sample = release.content.is_sample.then_some("SAMPLE: the reports are made up");
    ReleaseView {
        version: release.content.id.clone(),
        sha256: release.field("sha256").into(),
        reports: sample
            .into_iter()
            .chain(release.list("tests"))
            .chain(release.list("drills"))
            .map(str::to_owned)
            .chain(release.list("search_sha256").map(|hash| format!("holdfast-search sha256:{hash}")))
            .chain(release.list("testers").map(|tester| format!("signed by the tester {tester}")))
            .collect(),
        author: login(release.by).unwrap_or_default(),
        signer: login(release.approved_by).unwrap_or_default(),
        signed_ms: release.changed_ms,
        valid: control.is_signed_off(release, now_ms),
    }
}
