//! Passwords: the rules for new ones, and hashing with Argon2id (RFC 9106).
//!
//! A password is never stored, logged or included in an error; only its PHC string is kept.

use argon2::password_hash::{PasswordHasher, PasswordVerifier, phc};
use argon2::{Algorithm, Argon2, Params, Version};
use model::entropy::Entropy;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The smallest number of characters of a password.
pub const CHARACTERS_MIN: usize = 12;
/// The size limit of a password in bytes, so that hashing cannot be used to waste processor time.
pub const BYTES_MAX: usize = 256;
const SALT_BYTES: usize = 16;
/// The number of characters that must remain after all common words are removed.
const UNCOMMON_CHARACTERS_MIN: usize = 6;
/// The number of letters that must remain after a leaked password is removed.
const UNLEAKED_LETTERS_MIN: usize = 4;
/// Leaked passwords, as [`normalise`] writes them.
const LEAKED_PASSWORDS: &str = include_str!("../data/leaked.txt");
/// At least one in this many characters must differ between a password and the one before.
const CHANGED_DIVISOR: usize = 3;
/// The length from which a login is searched for in the password. Shorter ones occur by chance.
const LOGIN_CHARACTERS_MIN: usize = 3;

/// Words that attackers try first, in lower-case letters and digits.
const COMMON_WORDS: &[&str] = &[
    "password",
    "passwort",
    "passphrase",
    "letmein",
    "welcome",
    "willkommen",
    "qwerty",
    "qwertz",
    "asdf",
    "iloveyou",
    "changeme",
    "default",
    "secret",
    "geheim",
    "admin",
    "administrator",
    "login",
    "master",
    "monkey",
    "dragon",
    "football",
    "baseball",
    "sunshine",
    "princess",
    "holdfast",
    "summer",
    "winter",
    "spring",
    "autumn",
    "company",
    "123456",
    "12345",
    "1234",
    "123",
    "0000",
    "1111",
    "abc",
    "2023",
    "2024",
    "2025",
    "2026",
    "2027",
];

/// A violated password rule. A refusal lists all of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub enum PasswordViolation {
    #[error("at least {CHARACTERS_MIN} characters are needed")]
    TooShort,
    #[error("at most {BYTES_MAX} bytes are allowed")]
    TooLong,
    #[error("an upper-case letter is needed")]
    NoUpperCase,
    #[error("a lower-case letter is needed")]
    NoLowerCase,
    #[error("a digit is needed")]
    NoDigit,
    /// There are only letters and digits.
    #[error("a special character is needed")]
    NoSpecial,
    /// There is a control character, which keyboards send differently.
    #[error("control characters are not allowed")]
    ControlCharacter,
    /// The password contains the login, in any spelling.
    #[error("it must not contain the login")]
    ContainsLogin,
    /// The password consists mostly of common words or of a repeated character.
    #[error("it consists of words that are guessed first")]
    Common,
    /// Apart from a few characters, the password equals a known leaked password.
    #[error("it is known from leaks")]
    Leaked,
    #[error("it must not be the current one or an earlier one")]
    Reused,
}

/// Checks a new password against the rules. The error lists every violated rule, in order.
pub fn check_policy(password: &str, login: &str) -> Result<(), Vec<PasswordViolation>> {
    let normalised = normalise(password);
    let login = normalise(login);
    let rules = [
        (PasswordViolation::TooShort, password.chars().count() < CHARACTERS_MIN),
        (PasswordViolation::TooLong, password.len() > BYTES_MAX),
        (PasswordViolation::NoUpperCase, !password.chars().any(char::is_uppercase)),
        (PasswordViolation::NoLowerCase, !password.chars().any(char::is_lowercase)),
        (PasswordViolation::NoDigit, !password.chars().any(char::is_numeric)),
        (PasswordViolation::NoSpecial, !password.chars().any(|c| !c.is_alphanumeric() && !c.is_control())),
        (PasswordViolation::ControlCharacter, password.chars().any(char::is_control)),
        (
            PasswordViolation::ContainsLogin,
            login.chars().count() >= LOGIN_CHARACTERS_MIN && normalised.contains(&login),
        ),
        (PasswordViolation::Common, password.len() <= BYTES_MAX && is_common(password)),
        (PasswordViolation::Leaked, password.len() <= BYTES_MAX && !is_common(password) && is_leaked(password)),
    ];
    let violations: Vec<_> = rules.into_iter().filter(|(_, is_violated)| *is_violated).map(|(rule, _)| rule).collect();
    if violations.is_empty() { Ok(()) } else { Err(violations) }
}

/// Returns whether a new password is so similar to the current one that anybody who knows the current one can guess it.
///
/// This is not a [`PasswordViolation`], for compatibility: the first release accepts such passwords, and scripts set
/// them.
pub fn is_similar(new: &str, current: &str) -> bool {
    let to_lowercase = |text: &str| text.chars().take(BYTES_MAX).flat_map(char::to_lowercase).collect::<Vec<_>>();
    let new = to_lowercase(new);
    let current = to_lowercase(current);
    edit_distance(&new, &current) * CHANGED_DIVISOR < new.len().max(current.len())
}

/// Returns the smallest number of characters to insert, remove or replace (Levenshtein).
fn edit_distance(source: &[char], target: &[char]) -> usize {
    let mut row: Vec<usize> = (0..=target.len()).collect();
    for (source_index, left) in source.iter().enumerate() {
        let mut diagonal = std::mem::replace(&mut row[0], source_index + 1);
        for (target_index, right) in target.iter().enumerate() {
            let replaced = diagonal + usize::from(left != right);
            diagonal = row[target_index + 1];
            row[target_index + 1] = replaced.min(diagonal + 1).min(row[target_index] + 1);
        }
    }
    row[target.len()]
}

/// Reverses a common substitution.
fn undo_substitution(character: char) -> char {
    match character {
        '@' | '4' => 'a',
        '0' => 'o',
        '3' => 'e',
        '$' | '5' => 's',
        '!' | '1' => 'i',
        '7' => 't',
        other => other,
    }
}

/// Converts text to lower case, reverses common substitutions, and drops everything but letters and digits.
fn normalise(text: &str) -> String {
    text.chars().flat_map(char::to_lowercase).map(undo_substitution).filter(|c| c.is_alphanumeric()).collect()
}

/// Returns whether the password contains a leaked one and too few other letters.
fn is_leaked(password: &str) -> bool {
    let count_letters = |text: &str| text.chars().filter(|c| c.is_alphabetic()).count();
    let normalised = normalise(password);
    let letter_count = count_letters(password);
    let leaked = LEAKED_PASSWORDS.lines().filter(|line| !line.starts_with('#'));
    // A substitution counts as a letter in the leaked password only, so that digits beside it do not help.
    leaked
        .filter(|leaked| normalised.contains(leaked))
        .any(|leaked| letter_count < count_letters(leaked) + UNLEAKED_LETTERS_MIN)
}

/// Returns whether the password has too few distinct characters, or too few remain after common words are removed from
/// it, either as typed or normalised.
fn is_common(password: &str) -> bool {
    let alphanumeric: String = password.chars().flat_map(char::to_lowercase).filter(|c| c.is_alphanumeric()).collect();
    let remaining = |mut text: String| {
        for word in COMMON_WORDS {
            text = text.replace(word, "");
        }
        text.chars().count()
    };
    let distinct: std::collections::BTreeSet<char> = alphanumeric.chars().collect();
    distinct.len() < UNCOMMON_CHARACTERS_MIN
        || remaining(alphanumeric) < UNCOMMON_CHARACTERS_MIN
        || remaining(normalise(password)) < UNCOMMON_CHARACTERS_MIN
}

/// The computational cost of hashing a password.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum HashCost {
    /// 19 MiB, two passes, one lane: the first choice of the OWASP password storage cheat sheet.
    #[default]
    Standard,
    /// 64 KiB, one pass: for simulation and tests, never for real accounts.
    Cheap,
}

impl HashCost {
    fn argon2(self) -> Argon2<'static> {
        let (memory_kib, passes) = match self {
            Self::Standard => (19 * 1024, 2),
            Self::Cheap => (64, 1),
        };
        let params = Params::new(memory_kib, passes, 1, None).expect("both costs are valid Argon2 parameters");
        Argon2::new(Algorithm::Argon2id, Version::V0x13, params)
    }
}

/// A stored password: an Argon2id PHC string with its own salt and cost.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct PasswordHash(String);

impl fmt::Debug for PasswordHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PasswordHash(..)")
    }
}

impl PasswordHash {
    /// Hashes a password that has passed [`check_policy`]. This takes tens of milliseconds at standard cost: call it
    /// where blocking is allowed, and never in the state machine.
    pub fn new(password: &str, cost: HashCost, entropy: &dyn Entropy) -> Self {
        let mut salt = [0; SALT_BYTES];
        entropy.fill(&mut salt);
        let hash: phc::PasswordHash = cost
            .argon2()
            .hash_password_with_salt(password.as_bytes(), &salt)
            .expect("salt and output have fixed sizes");
        Self(hash.to_string())
    }

    /// Returns a hash that no password has, for service accounts, single sign-on, and accounts that were erased.
    pub const fn none() -> Self {
        Self(String::new())
    }

    /// Returns whether no password has this hash.
    pub const fn is_none(&self) -> bool {
        self.0.is_empty()
    }

    fn verify(&self, password: &str) -> bool {
        // The cost is read from the stored string, so that old hashes stay valid when the constants are raised.
        phc::PasswordHash::new(&self.0)
            .is_ok_and(|hash| HashCost::Standard.argon2().verify_password(password.as_bytes(), &hash).is_ok())
    }
}

/// Checks a password against an account's hash. Without an account, it does the same amount of work, so that the
/// response time does not reveal which logins exist.
pub fn verify(password: &str, hash: Option<&PasswordHash>, cost: HashCost) -> bool {
    if password.len() > BYTES_MAX {
        return false;
    }
    match hash.filter(|hash| !hash.is_none()) {
        Some(hash) => hash.verify(password),
        None => {
            let mut output = [0; Params::DEFAULT_OUTPUT_LEN];
            let outcome = cost.argon2().hash_password_into(password.as_bytes(), &[0; SALT_BYTES], &mut output);
            // Prevents the compiler from removing the work. Without an account, no password is right.
            std::hint::black_box((outcome.is_ok(), output));
            false
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use PasswordViolation::*;

    struct ConstantEntropy;
    impl Entropy for ConstantEntropy {
        fn fill(&self, bytes: &mut [u8]) {
            bytes.fill(7);
        }
    }

    fn assert_violations(password: &str, expected: &[PasswordViolation]) {
        let actual = check_policy(password, "carol").err().unwrap_or_default();
        assert_eq!(actual, expected, "{password:?}");
    }

    #[test]
    fn password_policy_reports_every_violation() {
        assert_violations("Tr4velling-Lamp", &[]);
        assert_violations("Grün-12-Blätter", &[]);
        assert_violations("My password is 9 blue Whales", &[]);
        assert_violations("Tr4velling-", &[TooShort]);
        assert_violations("velling-lamp", &[NoUpperCase, NoDigit]);
        assert_violations("VELLINGLAMP9", &[NoLowerCase, NoSpecial]);
        assert_violations("", &[TooShort, NoUpperCase, NoLowerCase, NoDigit, NoSpecial, Common]);
        assert_violations("Tr4velling-\u{7}Lamp", &[ControlCharacter]);
        assert_violations(&"Tr4velling-Lamp".repeat(20), &[TooLong]);
    }

    #[test]
    fn password_policy_rejects_login_name_in_any_spelling() {
        assert_violations("Hello-Carol-1848", &[ContainsLogin]);
        assert_violations("Hello-c.A.r.0.l-1848", &[ContainsLogin]);
        assert_eq!(check_policy("Bo-velling-Lamp9", "bo"), Ok(()), "two letters occur by chance");
    }

    #[test]
    fn password_policy_rejects_common_words() {
        assert_violations("Password123!", &[Common]);
        assert_violations("P@ssw0rd1234", &[Common]);
        assert_violations("Welcome-2026!", &[Common]);
        assert_violations("Aa1!Aa1!Aa1!", &[Common]);
        assert_violations("Holdfast-Admin-1", &[Common]);
    }

    #[test]
    fn password_policy_rejects_variants_of_leaked_passwords() {
        assert_violations("Elizabeth1-99", &[Leaked]);
        assert_violations("M3tallic@-1999", &[Leaked]);
        assert_violations("!!Butterfly-77", &[Leaked]);
        assert_violations("Butterfly-7-Harbour", &[]);
    }

    #[test]
    fn slightly_edited_password_counts_as_similar() {
        for similar in
            ["Tr4velling-Lamp", "tR4VELLING-lAMP", "Tr4velling-Lamp-2", "Tr5velling-Lump", "7r4velling_Lamp!"]
        {
            assert!(is_similar(similar, "Tr4velling-Lamp"), "{similar}");
        }
        assert!(!is_similar("Quiet-Harbour-71", "Tr4velling-Lamp"));
        assert_eq!(edit_distance(&['a', 'b', 'c'], &['b', 'c', 'd', 'e']), 3);
    }

    #[test]
    fn verify_accepts_only_correct_password() {
        let hash = PasswordHash::new("Tr4velling-Lamp", HashCost::Cheap, &ConstantEntropy);
        assert!(verify("Tr4velling-Lamp", Some(&hash), HashCost::Standard), "the cost is read from the hash");
        assert!(!verify("Tr4velling-Lamq", Some(&hash), HashCost::Cheap));
        assert!(!verify("Tr4velling-Lamp", None, HashCost::Cheap));
        assert!(!verify(&"x".repeat(BYTES_MAX + 1), Some(&hash), HashCost::Cheap));
        assert!(!verify("", Some(&PasswordHash("no PHC string".into())), HashCost::Cheap));
        assert_eq!(format!("{hash:?}"), "PasswordHash(..)");
    }

    #[test]
    fn password_hash_contains_standard_argon2_parameters() {
        let hash = PasswordHash::new("Tr4velling-Lamp", HashCost::Standard, &ConstantEntropy);
        assert!(hash.0.starts_with("$argon2id$v=19$m=19456,t=2,p=1$"), "{}", hash.0);
    }

    proptest::proptest! {
        #[test]
        fn password_checks_never_panic_on_arbitrary_text(password in "\\PC{0,40}", login in "\\PC{0,10}", hash in "\\PC{0,60}") {
            let _ = check_policy(&password, &login);
            proptest::prop_assert!(!verify(&password, Some(&PasswordHash(hash)), HashCost::Cheap));
        }
    }
}
