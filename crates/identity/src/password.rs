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
/// Leaked passwords, as [`fold`] writes them.
const LEAKED: &str = include_str!("../data/leaked.txt");
/// At least one in this many characters must differ between a password and the one before.
const CHANGED_DIVISOR: usize = 3;
/// The length from which a login is searched for in the password. Shorter ones occur by chance.
const LOGIN_CHARACTERS_MIN: usize = 3;

/// Words that attackers try first, in lower-case letters and digits.
const COMMON: &[&str] = &[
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
pub enum Violation {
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
    /// The password is, but for a few characters, one that others chose and that was leaked.
    #[error("it is known from leaks")]
    Leaked,
    #[error("it must not be the current one or an earlier one")]
    Reused,
}

/// Checks a new password against the rules. The error lists every violated rule, in order.
pub fn check_policy(password: &str, login: &str) -> Result<(), Vec<Violation>> {
    let folded = fold(password);
    let login = fold(login);
    let rules = [
        (Violation::TooShort, password.chars().count() < CHARACTERS_MIN),
        (Violation::TooLong, password.len() > BYTES_MAX),
        (Violation::NoUpperCase, !password.chars().any(char::is_uppercase)),
        (Violation::NoLowerCase, !password.chars().any(char::is_lowercase)),
        (Violation::NoDigit, !password.chars().any(char::is_numeric)),
        (Violation::NoSpecial, !password.chars().any(|c| !c.is_alphanumeric() && !c.is_control())),
        (Violation::ControlCharacter, password.chars().any(char::is_control)),
        (Violation::ContainsLogin, login.chars().count() >= LOGIN_CHARACTERS_MIN && folded.contains(&login)),
        (Violation::Common, password.len() <= BYTES_MAX && is_common(password)),
        (Violation::Leaked, password.len() <= BYTES_MAX && !is_common(password) && is_leaked(password)),
    ];
    let broken: Vec<_> = rules.into_iter().filter(|(_, is_broken)| *is_broken).map(|(rule, _)| rule).collect();
    if broken.is_empty() { Ok(()) } else { Err(broken) }
}

/// Returns whether a new password is so similar to the one before that whoever knows that one can guess it.
///
/// This is not a [`PasswordViolation`], for compatibility: the first release accepts such passwords, and scripts set
/// them.
pub fn is_similar(new: &str, current: &str) -> bool {
    let plain = |text: &str| text.chars().take(BYTES_MAX).flat_map(char::to_lowercase).collect::<Vec<_>>();
    let new = plain(new);
    let current = plain(current);
    distance(&new, &current) * CHANGED_DIVISOR < new.len().max(current.len())
}

/// Returns the smallest number of characters to insert, remove or replace (Levenshtein).
fn distance(one: &[char], other: &[char]) -> usize {
    let mut row: Vec<usize> = (0..=other.len()).collect();
    for (before, left) in one.iter().enumerate() {
        let mut diagonal = std::mem::replace(&mut row[0], before + 1);
        for (at, right) in other.iter().enumerate() {
            let replaced = diagonal + usize::from(left != right);
            diagonal = row[at + 1];
            row[at + 1] = replaced.min(diagonal + 1).min(row[at] + 1);
        }
    }
    row[other.len()]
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
fn fold(text: &str) -> String {
    text.chars().flat_map(char::to_lowercase).map(undo_substitution).filter(|c| c.is_alphanumeric()).collect()
}

/// Returns whether the password contains a leaked one and too few other letters.
fn is_leaked(password: &str) -> bool {
    let letters = |text: &str| text.chars().filter(|c| c.is_alphabetic()).count();
    let folded = fold(password);
    let all = letters(password);
    let leaked = LEAKED.lines().filter(|line| !line.starts_with('#'));
    // A substitution counts as a letter in the leaked password only, so that digits beside it do not help.
    leaked.filter(|leaked| folded.contains(leaked)).any(|leaked| all < letters(leaked) + UNLEAKED_LETTERS_MIN)
}

/// Returns whether too few characters are distinct, or remain without the common words, as typed or folded.
fn is_common(password: &str) -> bool {
    let plain: String = password.chars().flat_map(char::to_lowercase).filter(|c| c.is_alphanumeric()).collect();
    let remaining = |mut text: String| {
        for word in COMMON {
            text = text.replace(word, "");
        }
        text.chars().count()
    };
    let distinct: std::collections::BTreeSet<char> = plain.chars().collect();
    distinct.len() < UNCOMMON_CHARACTERS_MIN
        || remaining(plain) < UNCOMMON_CHARACTERS_MIN
        || remaining(fold(password)) < UNCOMMON_CHARACTERS_MIN
}

/// The computational cost of hashing a password.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum Cost {
    /// 19 MiB, two passes, one lane: the first choice of the OWASP password storage cheat sheet.
    #[default]
    Standard,
    /// 64 KiB, one pass: for simulation and tests, never for real accounts.
    Cheap,
}

impl Cost {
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
    pub fn new(password: &str, cost: Cost, entropy: &dyn Entropy) -> Self {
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
            .is_ok_and(|hash| Cost::Standard.argon2().verify_password(password.as_bytes(), &hash).is_ok())
    }
}

/// Checks a password against an account's hash. Without an account, it does the same amount of work, so that the
/// response time does not reveal which logins exist.
pub fn verify(password: &str, hash: Option<&PasswordHash>, cost: Cost) -> bool {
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
    use Violation::*;

    struct Fixed;
    impl Entropy for Fixed {
        fn fill(&self, bytes: &mut [u8]) {
            bytes.fill(7);
        }
    }

    fn check(password: &str, expect: &[Violation]) {
        let found = check_policy(password, "carol").err().unwrap_or_default();
        assert_eq!(found, expect, "{password:?}");
    }

    #[test]
    fn every_broken_rule_is_listed_and_good_passwords_pass() {
        check("Tr4velling-Lamp", &[]);
        check("Grün-12-Blätter", &[]);
        check("My password is 9 blue Whales", &[]);
        check("Tr4velling-", &[TooShort]);
        check("velling-lamp", &[NoUpperCase, NoDigit]);
        check("VELLINGLAMP9", &[NoLowerCase, NoSpecial]);
        check("", &[TooShort, NoUpperCase, NoLowerCase, NoDigit, NoSpecial, Common]);
        check("Tr4velling-\u{7}Lamp", &[ControlCharacter]);
        check(&"Tr4velling-Lamp".repeat(20), &[TooLong]);
    }

    #[test]
    fn the_login_is_found_in_every_spelling() {
        check("Hello-Carol-1848", &[ContainsLogin]);
        check("Hello-c.A.r.0.l-1848", &[ContainsLogin]);
        assert_eq!(check_policy("Bo-velling-Lamp9", "bo"), Ok(()), "two letters occur by chance");
    }

    #[test]
    fn words_that_are_guessed_first_are_refused() {
        check("Password123!", &[Common]);
        check("P@ssw0rd1234", &[Common]);
        check("Welcome-2026!", &[Common]);
        check("Aa1!Aa1!Aa1!", &[Common]);
        check("Holdfast-Admin-1", &[Common]);
    }

    #[test]
    fn leaked_passwords_are_refused_however_they_are_decorated() {
        check("Elizabeth1-99", &[Leaked]);
        check("M3tallic@-1999", &[Leaked]);
        check("!!Butterfly-77", &[Leaked]);
        check("Butterfly-7-Harbour", &[]);
    }

    #[test]
    fn a_new_password_is_not_the_old_one_with_another_number() {
        for like in ["Tr4velling-Lamp", "tR4VELLING-lAMP", "Tr4velling-Lamp-2", "Tr5velling-Lump", "7r4velling_Lamp!"] {
            assert!(is_similar(like, "Tr4velling-Lamp"), "{like}");
        }
        assert!(!is_similar("Quiet-Harbour-71", "Tr4velling-Lamp"));
        assert_eq!(distance(&['a', 'b', 'c'], &['b', 'c', 'd', 'e']), 3);
    }

    #[test]
    fn only_the_right_password_opens_and_nobodys_never_does() {
        let hash = PasswordHash::new("Tr4velling-Lamp", Cost::Cheap, &Fixed);
        assert!(verify("Tr4velling-Lamp", Some(&hash), Cost::Standard), "the cost is read from the hash");
        assert!(!verify("Tr4velling-Lamq", Some(&hash), Cost::Cheap));
        assert!(!verify("Tr4velling-Lamp", None, Cost::Cheap));
        assert!(!verify(&"x".repeat(BYTES_MAX + 1), Some(&hash), Cost::Cheap));
        assert!(!verify("", Some(&PasswordHash("no PHC string".into())), Cost::Cheap));
        assert_eq!(format!("{hash:?}"), "PasswordHash(..)");
    }

    #[test]
    fn the_standard_cost_is_written_into_the_hash() {
        let hash = PasswordHash::new("Tr4velling-Lamp", Cost::Standard, &Fixed);
        assert!(hash.0.starts_with("$argon2id$v=19$m=19456,t=2,p=1$"), "{}", hash.0);
    }

    proptest::proptest! {
        #[test]
        fn arbitrary_text_never_panics(password in "\\PC{0,40}", login in "\\PC{0,10}", hash in "\\PC{0,60}") {
            let _ = check_policy(&password, &login);
            proptest::prop_assert!(!verify(&password, Some(&PasswordHash(hash)), Cost::Cheap));
        }
    }
}
