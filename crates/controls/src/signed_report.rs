//! Signed reports of tests and drills. The signature is a last line, which binds the text to a stage and a binary.

use keyring::mac::sha256;
use keyring::{Signature, SigningKey, VerifyingKey};
use machine::control::ControlState;
use model::TenantId;
use model::register::kind;
use serde::{Deserialize, Serialize};

const SIGNATURE_PREFIX: &str = "\nholdfast-signature: ";

#[derive(Serialize, Deserialize)]
struct SignatureLine {
    stage: String,
    program: String,
    key: VerifyingKey,
    signature: Signature,
}

/// The id of a registered tester, and the SHA-256 of the binary that it has tested.
pub(crate) struct ReportSigner {
    pub tester: String,
    pub binary_sha256: String,
}

/// Appends the signature to a report. `stage` is `qa`, `staging` or `drill`.
pub fn sign(report: &str, stage: &str, binary_sha256: &str, key: &SigningKey) -> String {
    let report = strip_signature(report);
    let stage = stage.to_owned();
    let binary_sha256 = binary_sha256.to_owned();
    let signature = key.sign(&signed_message(report, &stage, &binary_sha256));
    format!(
        "{report}{SIGNATURE_PREFIX}{}\n",
        serde_json::json!(SignatureLine { stage, program: binary_sha256, key: key.verifying_key(), signature })
    )
}

/// Returns a report without its signature.
pub fn strip_signature(report: &str) -> &str {
    report.rsplit_once(SIGNATURE_PREFIX).map_or(report, |(text, _)| text)
}

/// Returns the signer of a report, or `None` if it is not signed.
pub(crate) fn verify(
    control: &ControlState,
    report: &str,
    expected_stage: &str,
    now_ms: u64,
) -> Result<Option<ReportSigner>, String> {
    let Some((text, line)) = report.rsplit_once(SIGNATURE_PREFIX) else { return Ok(None) };
    let SignatureLine { stage, program: binary_sha256, key, signature } =
        serde_json::from_str(line).map_err(|_| "its signature is damaged")?;
    key.verify(&signed_message(text, &stage, &binary_sha256), &signature)
        .map_err(|_| "it was changed after it was signed")?;
    if stage != expected_stage {
        return Err(format!("it is not signed for the stage {expected_stage}"));
    }
    let mut testers =
        control.register(TenantId::PLATFORM).open_entries(kind::TESTER).filter(|entry| entry.is_valid(now_ms));
    let tester = testers
        .find(|entry| entry.field("key") == key.to_base64())
        .ok_or("no registered tester has signed it: see `holdfast registers list tester`")?;
    Ok(Some(ReportSigner { tester: tester.content.id.clone(), binary_sha256 }))
}

/// Returns whether a tester's signatures still count. They outlast the expiry of its entry, but not its closing.
pub fn is_trusted(control: &ControlState, tester: &str) -> bool {
    control.register(TenantId::PLATFORM).get(kind::TESTER, tester).is_some_and(|entry| entry.is_open())
}

/// Editors and checkouts change byte order marks and line endings, so those are not signed.
fn signed_message(text: &str, stage: &str, binary_sha256: &str) -> Vec<u8> {
    let text = text.trim_start_matches('\u{feff}').replace("\r\n", "\n");
    format!("holdfast report\n{stage}\n{binary_sha256}\n{}", hex::encode(sha256(text.trim_end().as_bytes())))
        .into_bytes()
}
