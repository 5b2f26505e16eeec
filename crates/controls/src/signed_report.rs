//! Signed reports of tests and drills. The signature is a last line, which binds the text to a stage and a binary.

use keyring::mac::sha256;
use keyring::{Signature, SigningKey, VerifyingKey};
use machine::control::ControlState;
use model::TenantId;
use model::register::kind;
use serde::{Deserialize, Serialize};

const MARK: &str = "\nholdfast-signature: ";

#[derive(Serialize, Deserialize)]
struct Line {
    stage: String,
    program: String,
    key: VerifyingKey,
    signature: Signature,
}

/// The id of a registered tester, and the SHA-256 of the binary that it has tested.
pub(crate) struct Origin {
    pub tester: String,
    pub program: String,
}

/// Appends the signature to a report. `stage` is `qa`, `staging` or `drill`.
pub fn sign(report: &str, stage: &str, program: &str, key: &SigningKey) -> String {
    let report = text(report);
    let stage = stage.to_owned();
    let program = program.to_owned();
    let signature = key.sign(&message(report, &stage, &program));
    format!("{report}{MARK}{}\n", serde_json::json!(Line { stage, program, key: key.verifying_key(), signature }))
}

/// Returns a report without its signature.
pub fn text(report: &str) -> &str {
    report.rsplit_once(MARK).map_or(report, |(text, _)| text)
}

/// Returns the signer of a report, or `None` if it is not signed.
pub(crate) fn verify(
    control: &ControlState,
    report: &str,
    wanted: &str,
    now_ms: u64,
) -> Result<Option<Origin>, String> {
    let Some((text, line)) = report.rsplit_once(MARK) else { return Ok(None) };
    let Line { stage, program, key, signature } = serde_json::from_str(line).map_err(|_| "its signature is damaged")?;
    key.verify(&message(text, &stage, &program), &signature).map_err(|_| "it was changed after it was signed")?;
    if stage != wanted {
        return Err(format!("it is not signed for the stage {wanted}"));
    }
    let mut testers =
        control.register(TenantId::PLATFORM).open_entries(kind::TESTER).filter(|one| one.is_valid(now_ms));
    let tester = testers
        .find(|one| one.field("key") == key.to_base64())
        .ok_or("no registered tester has signed it: see `holdfast registers list tester`")?;
    Ok(Some(Origin { tester: tester.content.id.clone(), program }))
}

/// Returns whether a tester's signatures still count. They outlast the expiry of its entry, but not its closing.
pub fn is_trusted(control: &ControlState, tester: &str) -> bool {
    control.register(TenantId::PLATFORM).get(kind::TESTER, tester).is_some_and(|entry| entry.is_open())
}

/// Editors and checkouts change byte order marks and line endings, so those are not signed.
fn message(text: &str, stage: &str, program: &str) -> Vec<u8> {
    let text = text.trim_start_matches('\u{feff}').replace("\r\n", "\n");
    format!("holdfast report\n{stage}\n{program}\n{}", hex::encode(sha256(text.trim_end().as_bytes()))).into_bytes()
}
