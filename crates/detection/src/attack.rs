//! MITRE ATT&CK: tactics and techniques of rules' tags, mapped to one version of the matrix.
//!
//! Tags are stored as rules write them and mapped when read, so a newer table corrects old incidents too. Unknown tags
//! are kept, not dropped.

use serde::{Serialize, Serializer};
use std::collections::BTreeSet;
use std::fmt;

/// The version of the matrix that tags are mapped to.
pub const MATRIX_VERSION: u16 = 19;
/// The most tags that one mapping considers.
pub const TAGS_MAX: usize = 256;

/// A tactic of the enterprise matrix, in the usual order of an attack.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Tactic {
    /// TA0043.
    Reconnaissance,
    /// TA0042.
    ResourceDevelopment,
    /// TA0001.
    InitialAccess,
    /// TA0002.
    Execution,
    /// TA0003.
    Persistence,
    /// TA0004.
    PrivilegeEscalation,
    /// TA0005; until version 18 `defense-evasion`, which included [`Tactic::DefenseImpairment`].
    Stealth,
    /// TA0112, since version 19.
    DefenseImpairment,
    /// TA0006.
    CredentialAccess,
    /// TA0007.
    Discovery,
    /// TA0008.
    LateralMovement,
    /// TA0009.
    Collection,
    /// TA0011.
    CommandAndControl,
    /// TA0010.
    Exfiltration,
    /// TA0040.
    Impact,
}

/// The tactics by the names and numbers in tags. The last entry is a name of earlier versions.
const TACTICS: [(&str, u16, Tactic); 16] = [
    ("reconnaissance", 43, Tactic::Reconnaissance),
    ("resource-development", 42, Tactic::ResourceDevelopment),
    ("initial-access", 1, Tactic::InitialAccess),
    ("execution", 2, Tactic::Execution),
    ("persistence", 3, Tactic::Persistence),
    ("privilege-escalation", 4, Tactic::PrivilegeEscalation),
    ("stealth", 5, Tactic::Stealth),
    ("defense-impairment", 112, Tactic::DefenseImpairment),
    ("credential-access", 6, Tactic::CredentialAccess),
    ("discovery", 7, Tactic::Discovery),
    ("lateral-movement", 8, Tactic::LateralMovement),
    ("collection", 9, Tactic::Collection),
    ("command-and-control", 11, Tactic::CommandAndControl),
    ("exfiltration", 10, Tactic::Exfiltration),
    ("impact", 40, Tactic::Impact),
    ("defense-evasion", 5, Tactic::Stealth),
];

impl Tactic {
    /// Returns the name as tags write it.
    pub fn name(self) -> &'static str {
        TACTICS.iter().find(|(_, _, tactic)| *tactic == self).map_or("", |(name, _, _)| name)
    }
}

/// A technique or sub-technique, such as T1110.003.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Technique {
    number: u16,
    /// The sub-technique; 0 for the technique itself.
    sub_technique: u16,
}

impl Technique {
    const fn new(number: u16, sub_technique: u16) -> Self {
        Self { number, sub_technique }
    }
    /// Returns the current technique for one from an earlier version.
    pub fn current(self) -> Self {
        let mut technique = self;
        // Each renaming leads to a later version, so the chain ends.
        for _ in 0..ALIAS_CHAIN_MAX {
            match ALIASES.binary_search_by_key(&technique, |(old, _, _)| *old) {
                Ok(index) => technique = ALIASES[index].1,
                Err(_) => return technique,
            }
        }
        technique
    }
    /// Returns the version in which the technique was renamed, revoked or merged; `None` if it is current.
    pub fn renamed_in(self) -> Option<u16> {
        let index = ALIASES.binary_search_by_key(&self, |(old, _, _)| *old).ok()?;
        Some(ALIASES[index].2)
    }
    /// Parses text such as `t1110.003`.
    pub fn parse(text: &str) -> Option<Self> {
        let digits = text.strip_prefix(['t', 'T'])?;
        let (number, sub_technique) =
            digits.split_once('.').map_or((digits, None), |(number, sub_technique)| (number, Some(sub_technique)));
        let is_number = |text: &str, length: usize| text.len() == length && text.bytes().all(|b| b.is_ascii_digit());
        if !is_number(number, 4) || !sub_technique.is_none_or(|sub_technique| is_number(sub_technique, 3)) {
            return None;
        }
        let sub_technique = sub_technique.map_or(Ok(0), str::parse).ok()?;
        Some(Self::new(number.parse().ok()?, sub_technique))
    }
}

impl fmt::Display for Technique {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "T{:04}", self.number)?;
        if self.sub_technique > 0 { write!(f, ".{:03}", self.sub_technique) } else { Ok(()) }
    }
}
impl fmt::Debug for Technique {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
impl Serialize for Technique {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

/// The tactics and techniques of a set of tags, in [`MATRIX_VERSION`] of the matrix.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct AttackMapping {
    /// The version of the matrix.
    pub version: u16,
    /// The tactics, in the usual order of an attack.
    pub tactics: BTreeSet<Tactic>,
    /// The techniques, under their current numbers.
    pub techniques: BTreeSet<Technique>,
    /// The techniques that tags name by an old number, each with its current number.
    pub renamed: BTreeSet<(Technique, Technique)>,
    /// Other ATT&CK tags: groups, software, data sources and unknown ones.
    pub others: BTreeSet<String>,
}

impl AttackMapping {
    /// Maps tags as rules write them; ignores tags of other schemes.
    pub fn from_tags<'a>(tags: impl IntoIterator<Item = &'a str>) -> Self {
        let mut mapping = Self { version: MATRIX_VERSION, ..Self::default() };
        for tag in tags.into_iter().take(TAGS_MAX) {
            let lowercase = tag.to_ascii_lowercase();
            let Some(name) = lowercase.strip_prefix("attack.") else { continue };
            if let Some(technique) = Technique::parse(name) {
                mapping.techniques.insert(technique.current());
                if technique.renamed_in().is_some() {
                    mapping.renamed.insert((technique, technique.current()));
                }
            } else if let Some(tactic) = parse_tactic(name) {
                mapping.tactics.insert(tactic);
            } else {
                mapping.others.insert(name.to_owned());
            }
        }
        mapping
    }
}

fn parse_tactic(name: &str) -> Option<Tactic> {
    let name = name.replace(['_', ' '], "-");
    let number = name.strip_prefix("ta").and_then(|digits| digits.parse::<u16>().ok());
    TACTICS
        .iter()
        .find(|(tactic_name, id, _)| *tactic_name == name || number == Some(*id))
        .map(|(_, _, tactic)| *tactic)
}

/// The longest chain of renamings that is followed.
const ALIAS_CHAIN_MAX: usize = 4;

/// A short constructor for the table below.
const fn t(number: u16, sub_technique: u16) -> Technique {
    Technique::new(number, sub_technique)
}

/// Renamed, revoked or merged techniques: old number, new number and version of the change. Sorted by old number.
const ALIASES: &[(Technique, Technique, u16)] = &[
    (t(1002, 0), t(1560, 0), 7),
    (t(1004, 0), t(1547, 4), 7),
    (t(1013, 0), t(1547, 10), 7),
    (t(1015, 0), t(1546, 8), 7),
    (t(1017, 0), t(1072, 0), 7),
    (t(1019, 0), t(1542, 1), 7),
    (t(1022, 0), t(1560, 0), 7),
    (t(1023, 0), t(1547, 9), 7),
    (t(1024, 0), t(1573, 0), 7),
    (t(1028, 0), t(1021, 6), 7),
    (t(1031, 0), t(1543, 3), 7),
    (t(1032, 0), t(1573, 0), 7),
    (t(1035, 0), t(1569, 2), 7),
    (t(1038, 0), t(1574, 1), 7),
    (t(1042, 0), t(1546, 1), 7),
    (t(1044, 0), t(1574, 10), 7),
    (t(1045, 0), t(1027, 2), 7),
    (t(1050, 0), t(1543, 3), 7),
    (t(1054, 0), t(1562, 6), 7),
    (t(1058, 0), t(1574, 11), 7),
    (t(1060, 0), t(1547, 1), 7),
    (t(1063, 0), t(1518, 1), 7),
    (t(1064, 0), t(1059, 0), 7),
    (t(1065, 0), t(1571, 0), 7),
    (t(1066, 0), t(1027, 5), 7),
    (t(1067, 0), t(1542, 3), 7),
    (t(1070, 1), t(1685, 5), 19),
    (t(1070, 2), t(1685, 6), 19),
    (t(1073, 0), t(1574, 2), 7),
    (t(1075, 0), t(1550, 2), 7),
    (t(1076, 0), t(1021, 1), 7),
    (t(1077, 0), t(1021, 2), 7),
    (t(1079, 0), t(1573, 0), 7),
    (t(1081, 0), t(1552, 1), 7),
    (t(1084, 0), t(1546, 3), 7),
    (t(1085, 0), t(1218, 11), 7),
    (t(1086, 0), t(1059, 1), 7),
    (t(1088, 0), t(1548, 2), 7),
    (t(1089, 0), t(1562, 1), 7),
    (t(1093, 0), t(1055, 12), 7),
    (t(1094, 0), t(1095, 0), 7),
    (t(1096, 0), t(1564, 4), 7),
    (t(1097, 0), t(1550, 3), 7),
    (t(1099, 0), t(1070, 6), 7),
    (t(1100, 0), t(1505, 3), 7),
    (t(1101, 0), t(1547, 5), 7),
    (t(1103, 0), t(1546, 10), 7),
    (t(1107, 0), t(1070, 4), 7),
    (t(1109, 0), t(1542, 2), 7),
    (t(1116, 0), t(1553, 2), 7),
    (t(1117, 0), t(1218, 10), 7),
    (t(1118, 0), t(1218, 4), 7),
    (t(1121, 0), t(1218, 9), 7),
    (t(1122, 0), t(1546, 15), 7),
    (t(1126, 0), t(1070, 5), 7),
    (t(1128, 0), t(1546, 7), 7),
    (t(1130, 0), t(1553, 4), 7),
    (t(1131, 0), t(1547, 2), 7),
    (t(1138, 0), t(1546, 11), 7),
    (t(1139, 0), t(1552, 3), 7),
    (t(1141, 0), t(1056, 2), 7),
    (t(1142, 0), t(1555, 1), 7),
    (t(1143, 0), t(1564, 3), 7),
    (t(1144, 0), t(1553, 1), 7),
    (t(1145, 0), t(1552, 4), 7),
    (t(1146, 0), t(1070, 3), 7),
    (t(1147, 0), t(1564, 2), 7),
    (t(1148, 0), t(1562, 3), 7),
    (t(1151, 0), t(1036, 6), 7),
    (t(1152, 0), t(1569, 1), 7),
    (t(1154, 0), t(1546, 5), 7),
    (t(1155, 0), t(1059, 2), 7),
    (t(1156, 0), t(1546, 4), 7),
    (t(1157, 0), t(1574, 4), 7),
    (t(1158, 0), t(1564, 1), 7),
    (t(1159, 0), t(1543, 1), 7),
    (t(1160, 0), t(1543, 4), 7),
    (t(1161, 0), t(1546, 6), 7),
    (t(1163, 0), t(1037, 4), 7),
    (t(1164, 0), t(1547, 7), 7),
    (t(1165, 0), t(1037, 5), 7),
    (t(1166, 0), t(1548, 1), 7),
    (t(1167, 0), t(1555, 2), 7),
    (t(1169, 0), t(1548, 3), 7),
    (t(1170, 0), t(1218, 5), 7),
    (t(1171, 0), t(1557, 1), 7),
    (t(1172, 0), t(1090, 4), 7),
    (t(1173, 0), t(1559, 2), 7),
    (t(1174, 0), t(1556, 2), 7),
    (t(1177, 0), t(1547, 8), 7),
    (t(1178, 0), t(1134, 5), 7),
    (t(1179, 0), t(1056, 4), 7),
    (t(1180, 0), t(1546, 2), 7),
    (t(1181, 0), t(1055, 11), 7),
    (t(1182, 0), t(1546, 9), 7),
    (t(1183, 0), t(1546, 12), 7),
    (t(1184, 0), t(1563, 1), 7),
    (t(1186, 0), t(1055, 13), 7),
    (t(1188, 0), t(1090, 3), 7),
    (t(1191, 0), t(1218, 3), 7),
    (t(1192, 0), t(1566, 2), 7),
    (t(1193, 0), t(1566, 1), 7),
    (t(1194, 0), t(1566, 3), 7),
    (t(1196, 0), t(1218, 2), 7),
    (t(1198, 0), t(1553, 3), 7),
    (t(1206, 0), t(1548, 3), 7),
    (t(1208, 0), t(1558, 3), 7),
    (t(1209, 0), t(1547, 3), 7),
    (t(1214, 0), t(1552, 2), 7),
    (t(1215, 0), t(1547, 6), 7),
    (t(1223, 0), t(1218, 1), 7),
    (t(1483, 0), t(1568, 2), 7),
    (t(1487, 0), t(1561, 2), 7),
    (t(1488, 0), t(1561, 1), 7),
    (t(1492, 0), t(1565, 1), 7),
    (t(1493, 0), t(1565, 2), 7),
    (t(1494, 0), t(1565, 3), 7),
    (t(1500, 0), t(1027, 4), 7),
    (t(1501, 0), t(1543, 2), 7),
    (t(1502, 0), t(1134, 4), 7),
    (t(1503, 0), t(1555, 3), 7),
    (t(1504, 0), t(1546, 13), 7),
    (t(1506, 0), t(1550, 4), 7),
    (t(1514, 0), t(1548, 4), 7),
    (t(1519, 0), t(1546, 14), 7),
    (t(1522, 0), t(1552, 5), 7),
    (t(1527, 0), t(1550, 1), 7),
    (t(1536, 0), t(1578, 4), 7),
    (t(1562, 0), t(1685, 0), 19),
    (t(1562, 1), t(1685, 0), 19),
    (t(1562, 2), t(1685, 1), 19),
    (t(1562, 3), t(1690, 0), 19),
    (t(1562, 4), t(1686, 0), 19),
    (t(1562, 7), t(1686, 1), 19),
    (t(1562, 8), t(1685, 2), 19),
    (t(1562, 10), t(1689, 0), 19),
    (t(1562, 11), t(1685, 3), 19),
    (t(1562, 12), t(1685, 4), 19),
    (t(1574, 2), t(1574, 1), 17),
    (t(1656, 0), t(1684, 1), 19),
    (t(1672, 0), t(1684, 2), 19),
];

#[cfg(test)]
mod tests {
    use super::t;
    use super::*;
    use proptest::prelude::*;

    fn assert_maps_to(tag: &str, tactics: &[Tactic], techniques: &[&str]) {
        let mapping = AttackMapping::from_tags([tag]);
        assert_eq!(mapping.tactics, tactics.iter().copied().collect(), "{tag}");
        let names: Vec<String> = mapping.techniques.iter().map(Technique::to_string).collect();
        assert_eq!(names, techniques, "{tag}");
    }

    #[test]
    fn old_mitre_tags_map_to_current_techniques_and_tactics() {
        assert_maps_to("attack.t1110.003", &[], &["T1110.003"]);
        assert_maps_to("attack.T1086", &[], &["T1059.001"]);
        assert_maps_to("attack.t1562.008", &[], &["T1685.002"]);
        assert_maps_to("attack.t1089", &[], &["T1685"]);
        assert_maps_to("attack.t1574.002", &[], &["T1574.001"]);
        assert_maps_to("attack.defense_evasion", &[Tactic::Stealth], &[]);
        assert_maps_to("attack.defense-impairment", &[Tactic::DefenseImpairment], &[]);
        assert_maps_to("attack.ta0112", &[Tactic::DefenseImpairment], &[]);
        assert_maps_to("cve.2021.44228", &[], &[]);
        assert_eq!(AttackMapping::from_tags(["attack.g0007", "attack.t12"]).others.len(), 2);
        assert_eq!(t(1086, 0).renamed_in(), Some(7));
    }

    #[test]
    fn technique_alias_table_is_sorted_and_has_no_cycles() {
        assert!(ALIASES.is_sorted_by(|left, right| left.0 < right.0));
        for (old, new, version) in ALIASES {
            assert!(*version <= MATRIX_VERSION);
            assert_eq!(old.current().renamed_in(), None, "{old:?} to {new:?}");
        }
    }

    proptest! {
        #[test]
        fn mitre_mapping_classifies_every_tag_with_attack_prefix(tag in "attack\\.\\PC{0,12}|(attack\\.)?t[0-9.]{0,9}|\\PC{0,20}") {
            let mapping = AttackMapping::from_tags([tag.as_str()]);
            let count = mapping.tactics.len() + mapping.techniques.len() + mapping.others.len();
            prop_assert_eq!(count, usize::from(tag.to_ascii_lowercase().starts_with("attack.")));
        }
    }
}
