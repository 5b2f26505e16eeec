//! Time-based one-time passwords (RFC 6238): SHA-1, six digits, steps of 30 seconds, one step tolerance either way.
//!
//! The algorithm is SHA-1 because authenticator apps silently ignore other algorithms; HMAC does not depend on
//! collision resistance. Each code is accepted at most once: the caller stores the step that a check returns and passes
//! it to the next check.

use model::entropy::Entropy;
use serde::{Deserialize, Serialize};
use std::fmt;
use totp_rs::{Algorithm, Builder, Totp};

pub const STEP_SECONDS: u64 = 30;
/// The number of steps accepted before and after the current one.
pub const SKEW_STEPS: u16 = 1;
/// The number of past steps (ten minutes) in which a refused code is searched for, to report how late it is.
const LATE_STEPS_MAX: u64 = 20;
const DIGITS: u8 = 6;
const SECRET_BYTES: usize = 20;

/// The secret shared with a person's authenticator app.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TotpSecret([u8; SECRET_BYTES]);

impl fmt::Debug for TotpSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TotpSecret(..)")
    }
}

/// The time step that a code belongs to. Later steps are larger.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct TotpStep(u64);

impl TotpStep {
    /// Creates a step from its stored number.
    pub const fn new(number: u64) -> Self {
        Self(number)
    }
    /// The number of steps since 1970.
    pub const fn get(self) -> u64 {
        self.0
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TotpError {
    #[error("the code is wrong")]
    WrongCode,
    /// The code was valid a while ago. Codes of the future are not reported: an attacker who guessed one would only
    /// have to wait.
    #[error("the code is {seconds} seconds old")]
    Late {
        /// The time since the code expired.
        seconds: u64,
    },
    /// The code, or a later one, was used before.
    #[error("the code was used before; wait for the next one")]
    Replayed,
}

impl TotpSecret {
    pub fn generate(entropy: &dyn Entropy) -> Self {
        let mut bytes = [0; SECRET_BYTES];
        entropy.fill(&mut bytes);
        Self(bytes)
    }

    /// Parses a secret in base32, as [`TotpSecret::to_base32`] writes it.
    pub fn from_base32(text: &str) -> Option<Self> {
        let secret = totp_rs::Secret::try_from_base32(text.trim()).ok()?;
        secret.as_bytes().try_into().ok().map(Self)
    }

    /// Returns the secret in base32 without padding, for typing it in.
    pub fn to_base32(&self) -> String {
        self.totp("", "").secret().to_base32()
    }

    /// Returns the `otpauth://` URI that authenticator apps scan.
    pub fn uri(&self, login: &str, issuer: &str) -> String {
        // A colon separates issuer and account in the URI.
        let without_colons = |text: &str| text.replace(':', " ");
        let login = if login.is_empty() { "account" } else { login };
        self.totp(&without_colons(login), &without_colons(issuer))
            .to_url()
            .expect("the account is named and has no colon")
    }

    /// Returns the code for a time: for tests, demonstrations and command-line clients.
    pub fn code(&self, now_ms: u64) -> String {
        self.totp("", "").generate(now_ms / 1000).to_string()
    }

    /// Checks a code. `last_step` is the step of the last accepted code: codes of this and earlier steps are refused.
    pub fn check(&self, code: &str, now_ms: u64, last_step: Option<TotpStep>) -> Result<TotpStep, TotpError> {
        if code.len() != usize::from(DIGITS) || !code.bytes().all(|byte| byte.is_ascii_digit()) {
            return Err(TotpError::WrongCode);
        }
        let totp = self.totp("", "");
        match totp.check(code, now_ms / 1000).map(TotpStep) {
            Some(step) if last_step.is_some_and(|last_step| step <= last_step) => Err(TotpError::Replayed),
            Some(step) => Ok(step),
            None => Err(late_code_error(&totp, code, now_ms / 1000).unwrap_or(TotpError::WrongCode)),
        }
    }

    fn totp(&self, login: &str, issuer: &str) -> Totp {
        Builder::new()
            .with_algorithm(Algorithm::SHA1)
            .with_digits(DIGITS)
            .with_skew(SKEW_STEPS)
            .with_step_duration(STEP_SECONDS)
            .with_secret(self.0)
            .with_account_name(login)
            .with_issuer((!issuer.is_empty()).then_some(issuer))
            .build()
            .expect("algorithm, digits and the secret's size are constants that RFC 6238 allows")
    }
}

/// Returns how late a code is, if it was valid within the last ten minutes.
fn late_code_error(totp: &Totp, code: &str, now_seconds: u64) -> Option<TotpError> {
    let now_step = now_seconds / STEP_SECONDS;
    let earlier = (now_step.saturating_sub(LATE_STEPS_MAX)..now_step).rev();
    let step = earlier.into_iter().find(|step| totp.generate(step * STEP_SECONDS).to_string() == code)?;
    Some(TotpError::Late { seconds: now_seconds - (step + 1) * STEP_SECONDS })
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECRET: TotpSecret = TotpSecret(*b"12345678901234567890");

    #[test]
    fn totp_codes_match_rfc_6238_test_vectors() {
        // Appendix B, SHA-1: the last six of the eight digits.
        for (seconds, code) in [(59, "287082"), (1_111_111_109, "081804"), (20_000_000_000, "353130")] {
            assert_eq!(SECRET.code(seconds * 1000), code);
            assert_eq!(SECRET.check(code, seconds * 1000, None).unwrap().get(), seconds / STEP_SECONDS);
        }
    }

    // Invariant (sessions): A one-time code works once.
    #[test]
    fn totp_code_is_accepted_once_within_clock_tolerance() {
        let now_ms = 1_800_000_000_000;
        let step_ms = STEP_SECONDS * 1000;
        let code = SECRET.code(now_ms);
        let step = SECRET.check(&code, now_ms, None).unwrap();
        assert_eq!(SECRET.check(&code, now_ms, Some(step)), Err(TotpError::Replayed));
        assert_eq!(SECRET.check(&code, now_ms + step_ms, None), Ok(step));
        assert_eq!(SECRET.check(&code, now_ms - step_ms, None), Ok(step));
        assert_eq!(SECRET.check(&code, now_ms - 2 * step_ms, None), Err(TotpError::WrongCode), "a future code");
        let earlier = SECRET.code(now_ms - step_ms);
        assert_eq!(SECRET.check(&earlier, now_ms, Some(step)), Err(TotpError::Replayed), "an older code");
        assert!(SECRET.check(&SECRET.code(now_ms + step_ms), now_ms, Some(step)).unwrap() > step);
    }

    #[test]
    fn expired_totp_code_error_reports_its_age() {
        let now_ms = 1_800_000_000_000;
        let check = |code_ms| SECRET.check(&SECRET.code(code_ms), now_ms, None);
        assert_eq!(check(now_ms - 60_000), Err(TotpError::Late { seconds: 30 }));
        assert_eq!(check(now_ms - 600_000), Err(TotpError::Late { seconds: 570 }));
        assert_eq!(check(now_ms - 3_600_000), Err(TotpError::WrongCode));
        assert_eq!(check(now_ms + 60_000), Err(TotpError::WrongCode));
    }

    #[test]
    fn totp_uri_uses_otpauth_format() {
        assert_eq!(
            SECRET.uri("carol", "Holdfast: demo"),
            "otpauth://totp/Holdfast%20%20demo:carol?secret=GEZDGNBVGY3TQOJQGEZDGNBVGY3TQOJQ&issuer=Holdfast%20%20demo"
        );
        assert_eq!(SECRET.to_base32(), "GEZDGNBVGY3TQOJQGEZDGNBVGY3TQOJQ");
        assert!(SECRET.uri("", "").starts_with("otpauth://totp/account?"));
    }

    proptest::proptest! {
        #[test]
        fn totp_check_never_panics_on_arbitrary_code_or_time(code in "\\PC{0,12}", now_ms in proptest::num::u64::ANY) {
            let _ = SECRET.check(&code, now_ms, None);
            let _ = SECRET.check("123456", now_ms, None);
        }
    }
}
