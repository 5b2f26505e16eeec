//! PostgreSQL's binary forms of values. Queries take and give texts, which are converted here.

use jiff::SignedDuration;
use jiff::civil::{Date, DateTime};
use model::sql::port::{put_cell, take_cell};
use model::sql::{array, types};

/// PostgreSQL's epoch, from which dates and times count.
const EPOCH: DateTime = DateTime::constant(2000, 1, 1, 0, 0, 0, 0);
const SECOND_MICROS: i64 = 1_000_000;
const DAY_MICROS: i64 = 86_400 * SECOND_MICROS;
const NUMERIC_SIGN_NEGATIVE: u16 = 0x4000;
const JSONB_VERSION: u8 = 1;
/// The highest power of 10,000 in a numeric, and the most digits after its point. Queries refuse far smaller ones.
const NUMERIC_SIZE_MAX: u16 = 1_000;

/// Returns `None` for a value that has no such form here.
pub(crate) fn encode(oid: u32, text: &str) -> Option<Vec<u8>> {
    Some(match oid {
        types::BOOL => vec![u8::from(text == "t")],
        types::INT4 => text.parse::<i32>().ok()?.to_be_bytes().into(),
        types::INT8 => text.parse::<i64>().ok()?.to_be_bytes().into(),
        types::FLOAT8 => text.parse::<f64>().ok()?.to_be_bytes().into(),
        types::NUMERIC => encode_numeric(text)?,
        types::TEXT => text.into(),
        types::JSONB => [&[JSONB_VERSION], text.as_bytes()].concat(),
        types::BYTEA => hex::decode(text.strip_prefix("\\x")?).ok()?,
        types::DATE => ((parse_date_micros(text)? / DAY_MICROS) as i32).to_be_bytes().into(),
        types::TIME => parse_time_micros(text)?.to_be_bytes().into(),
        types::TIMESTAMP | types::TIMESTAMPTZ => {
            let (date, time) = text.split_once(' ')?;
            let (time, offset) = time.find(['+', '-']).map_or((time, "0"), |index| time.split_at(index));
            parse_date_micros(date)?
                .checked_add(parse_time_micros(time)?)?
                .checked_sub(parse_time_micros(offset)?)?
                .to_be_bytes()
                .into()
        }
        types::INTERVAL => encode_interval(text)?,
        _ => encode_array(types::element_oid(oid)?, text)?,
    })
}

/// Returns `None` for bytes that are no value of the type, and for an unknown type.
pub(crate) fn decode(oid: u32, bytes: &[u8]) -> Option<String> {
    let read_i64 = || bytes.try_into().ok().map(i64::from_be_bytes);
    let read_i32 = || bytes.try_into().ok().map(i32::from_be_bytes);
    let since_epoch = |micros| EPOCH.checked_add(SignedDuration::from_micros(micros)).ok();
    Some(match oid {
        types::BOOL => (<[u8; 1]>::try_from(bytes).ok()? != [0]).to_string(),
        types::INT2 => i16::from_be_bytes(bytes.try_into().ok()?).to_string(),
        types::INT4 => read_i32()?.to_string(),
        types::OID => read_i32()?.cast_unsigned().to_string(),
        types::INT8 => read_i64()?.to_string(),
        types::FLOAT4 => format!("{:e}", f64::from(f32::from_be_bytes(bytes.try_into().ok()?))),
        types::FLOAT8 => format!("{:e}", f64::from_be_bytes(bytes.try_into().ok()?)),
        types::NUMERIC => decode_numeric(bytes)?,
        types::UNSPECIFIED | types::TEXT | types::VARCHAR | types::BPCHAR | types::NAME | types::JSON => {
            str::from_utf8(bytes).ok()?.to_owned()
        }
        types::JSONB => str::from_utf8(bytes.strip_prefix(&[JSONB_VERSION])?).ok()?.to_owned(),
        types::BYTEA => format!("\\x{}", hex::encode(bytes)),
        types::UUID if bytes.len() == 16 => {
            [0..4, 4..6, 6..8, 8..10, 10..16].map(|part| hex::encode(&bytes[part])).join("-")
        }
        types::DATE => since_epoch(i64::from(read_i32()?).checked_mul(DAY_MICROS)?)?.date().to_string(),
        types::TIME if read_i64()? == DAY_MICROS => "24:00:00".into(),
        types::TIME => since_epoch(read_i64().filter(|micros| (0..DAY_MICROS).contains(micros))?)?.time().to_string(),
        types::TIMESTAMP => since_epoch(read_i64()?)?.to_string(),
        types::TIMESTAMPTZ => format!("{}Z", since_epoch(read_i64()?)?),
        types::INTERVAL if bytes.len() == 16 => {
            let micros = decode(types::INT8, &bytes[..8])?;
            let days = decode(types::INT4, &bytes[8..12])?;
            format!("{} months {days} days {micros} microseconds", decode(types::INT4, &bytes[12..])?)
        }
        _ => decode_array(types::element_oid(oid)?, bytes)?,
    })
}

fn parse_date_micros(date: &str) -> Option<i64> {
    Some(date.parse::<Date>().ok()?.duration_since(EPOCH.date()).as_secs() * SECOND_MICROS)
}

/// Parses `[+-]H[:MM[:SS[.F]]]` to microseconds.
fn parse_time_micros(text: &str) -> Option<i64> {
    let (whole, fraction) =
        text.trim_start_matches(['+', '-']).split_once('.').unwrap_or((text.trim_start_matches(['+', '-']), ""));
    let mut micros = i64::from(format!("{fraction:0<6}").parse::<u32>().ok()?);
    for (part, unit) in whole.split(':').zip([3_600 * SECOND_MICROS, 60 * SECOND_MICROS, SECOND_MICROS]) {
        micros = micros.checked_add(i64::from(part.parse::<u32>().ok()?).checked_mul(unit)?)?;
    }
    Some(if text.starts_with('-') { -micros } else { micros })
}

fn encode_interval(text: &str) -> Option<Vec<u8>> {
    let mut months = 0_i32;
    let mut days = 0_i32;
    let mut micros = 0;
    let mut words = text.split(' ');
    while let Some(number) = words.next() {
        match words.next().map(|unit| unit.trim_end_matches('s')) {
            Some("year") => months = number.parse::<i32>().ok()?.checked_mul(12)?,
            Some("mon") => months = months.checked_add(number.parse().ok()?)?,
            Some("day") => days = number.parse().ok()?,
            _ => micros = parse_time_micros(number)?,
        }
    }
    Some([&micros.to_be_bytes()[..], &days.to_be_bytes(), &months.to_be_bytes()].concat())
}

/// A numeric has the number of its digits, the power of the first, a sign, a scale, and digits to the base 10,000.
fn encode_numeric(text: &str) -> Option<Vec<u8>> {
    let magnitude = text.trim_start_matches('-');
    let (whole, fraction) = magnitude.split_once('.').unwrap_or((magnitude, ""));
    let whole_groups = whole.len().div_ceil(4);
    let padded = format!(
        "{}{whole}{fraction}{}",
        "0".repeat(4 * whole_groups - whole.len()),
        "0".repeat(fraction.len().wrapping_neg() % 4)
    );
    let groups = padded.as_bytes().chunks(4).map(|group| str::from_utf8(group).ok()?.parse::<u16>().ok());
    let groups: Vec<u16> = groups.collect::<Option<_>>()?;
    let first = groups.iter().position(|group| *group != 0).unwrap_or(0);
    let digits = &groups[first..groups.iter().rposition(|group| *group != 0).map_or(0, |last| last + 1)];
    let weight = i16::try_from(whole_groups as i64 - 1 - first as i64).ok()?.cast_unsigned();
    let header = [
        digits.len() as u16,
        weight,
        if text.starts_with('-') { NUMERIC_SIGN_NEGATIVE } else { 0 },
        fraction.len() as u16,
    ];
    Some(header.iter().chain(digits).flat_map(|number| number.to_be_bytes()).collect())
}

fn decode_numeric(bytes: &[u8]) -> Option<String> {
    let (pairs, []) = bytes.as_chunks() else { return None };
    let numbers: Vec<u16> = pairs.iter().copied().map(u16::from_be_bytes).collect();
    let &[count, weight, sign @ (0 | NUMERIC_SIGN_NEGATIVE), scale @ ..=NUMERIC_SIZE_MAX, ref digits @ ..] =
        &numbers[..]
    else {
        return None;
    };
    let weight = i64::from(Some(weight.cast_signed()).filter(|weight| weight.unsigned_abs() <= NUMERIC_SIZE_MAX)?);
    if digits.len() != usize::from(count) || digits.iter().any(|digit| *digit > 9_999) {
        return None;
    }
    let group = |power: i64| {
        format!("{:04}", usize::try_from(weight - power).ok().and_then(|index| digits.get(index)).unwrap_or(&0))
    };
    let whole: String = (0..=weight).rev().map(group).collect();
    let fraction: String = (1..=i64::from(scale.div_ceil(4))).map(|place| group(-place)).collect();
    let sign = if sign == NUMERIC_SIGN_NEGATIVE { "-" } else { "" };
    let point = if scale > 0 { "." } else { "" };
    Some(format!("{sign}{:0>1}{point}{}", whole.trim_start_matches('0'), &fraction[..scale.into()]))
}

/// An array has its dimensions, whether it has nulls, its elements' type, each dimension's length and first index.
fn encode_array(element: u32, text: &str) -> Option<Vec<u8>> {
    let elements = array::parse(text)?;
    let header = [u32::from(!elements.is_empty()), elements.contains(&None).into(), element, elements.len() as u32, 1];
    let mut bytes: Vec<u8> =
        header[..if elements.is_empty() { 3 } else { 5 }].iter().flat_map(|word| word.to_be_bytes()).collect();
    for text in elements {
        let value = text.map_or(Some(None), |text| encode(element, &text).map(Some))?;
        put_cell(&mut bytes, value.as_deref());
    }
    Some(bytes)
}

fn decode_array(element: u32, mut bytes: &[u8]) -> Option<String> {
    let mut read_u32 = || bytes.split_off(..4)?.try_into().ok().map(u32::from_be_bytes);
    let count = match [read_u32()?, read_u32()?, read_u32()?] {
        [0, ..] => 0,
        [1, ..] => read_u32().filter(|_| read_u32().is_some())?,
        _ => return None,
    };
    let elements =
        (0..count).map(|_| take_cell(&mut bytes)?.map_or(Some(None), |value| decode(element, value).map(Some)));
    Some(array::format(&elements.collect::<Option<Vec<_>>>()?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn binary_value_encoding_matches_postgresql() {
        for (oid, text, bytes) in [
            (types::NUMERIC, "-12345.060", "0003000140000003000109290258"),
            (types::NUMERIC, "0.00001", "0001fffe0000000503e8"),
            (types::NUMERIC, "0", "0000000000000000"),
            (types::DATE, "1999-12-31", "ffffffff"),
            (types::TIME, "09:30:00.5", "00000007f6823720"),
            (types::TIMESTAMPTZ, "2026-10-25 02:30:00.25-03:30", "000301a2b1406890"),
            (types::INTERVAL, "1 year 2 mons -3 days +04:05:06", "000000036c8bc080fffffffd0000000e"),
            (1007, "{7,NULL}", "00000001000000010000001700000002000000010000000400000007ffffffff"),
        ] {
            assert_eq!(encode(oid, text).map(hex::encode).as_deref(), Some(bytes), "{text}");
        }
    }

    proptest! {
        #[test]
        fn numeric_values_survive_binary_encoding_and_decoding(text in r"-?[1-9][0-9]{0,12}(\.[0-9]{1,12})?|0\.0{0,9}[0-9]") {
            prop_assert_eq!(decode(types::NUMERIC, &encode(types::NUMERIC, &text).unwrap()), Some(text));
        }
    }
}
