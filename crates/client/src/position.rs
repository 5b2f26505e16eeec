//! The position of a client. It never goes back, in whichever order and from whichever regions responses arrive.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use std::collections::BTreeMap;

const SIGNATURE_BYTES: usize = 32;

type VersionVector = BTreeMap<(u64, u64), u64>;

/// Returns a position that covers the changes of both `seen` and `token`. It is one of the two if that covers the
/// other, and otherwise several joined tokens that the next node will merge.
pub(crate) fn advance(seen: &str, token: &str) -> String {
    let signed = token.split_once('~').map_or(token, |(signed, _)| signed);
    let Some(new) = parse_vector(signed) else { return token.to_owned() };
    let known = seen.split('~').filter_map(|part| Some((part, parse_vector(part)?)));
    let (uncovered, vectors): (Vec<&str>, Vec<VersionVector>) = known.filter(|(_, known)| !covers(&new, known)).unzip();
    match () {
        () if uncovered.is_empty() => token.to_owned(),
        () if vectors.iter().any(|known| covers(known, &new)) => seen.to_owned(),
        () => format!("{signed}~{}", uncovered.join("~")),
    }
}

fn covers(left: &VersionVector, right: &VersionVector) -> bool {
    right.iter().all(|(origin, sequence)| left.get(origin).unwrap_or(&0) >= sequence)
}

/// Reads a token as docs/reference/interface.md describes it.
fn parse_vector(token: &str) -> Option<VersionVector> {
    let bytes = URL_SAFE_NO_PAD.decode(token).ok()?;
    let [1, _, _, _, _, name_bytes, rest @ ..] = &bytes[..] else { return None };
    let encoded = rest.get(usize::from(*name_bytes)..rest.len().checked_sub(SIGNATURE_BYTES)?)?;
    let number = |bytes: &[u8]| bytes.iter().rfold(0, |sum: u64, byte| sum << 7 | u64::from(byte & 0x7f));
    let numbers: Vec<u64> = encoded.split_inclusive(|byte| *byte < 0x80).map(number).collect();
    let [_tenant, _count, origins @ ..] = &numbers[..] else { return None };
    Some(origins.as_chunks().0.iter().map(|&[region, incarnation, last]| ((region, incarnation), last)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_position_never_moves_backwards_when_merging_tokens() {
        let steps = std::fs::read("../api/tests/positions.json").unwrap();
        let mut seen = String::new();
        for step in serde_json::from_slice::<Vec<BTreeMap<String, String>>>(&steps).unwrap() {
            seen = advance(&seen, &step["token"]);
            assert_eq!(seen, step["seen"], "{}", step["case"]);
        }
    }

    #[test]
    fn position_token_parser_never_panics_on_malformed_input() {
        for (byte, count) in (0..=255).flat_map(|byte| (0..64).map(move |count| (byte, count))) {
            parse_vector(&URL_SAFE_NO_PAD.encode([vec![1, 0, 0, 0, 0, byte % 32], vec![byte; count]].concat()));
        }
    }
}
