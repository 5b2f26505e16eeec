//! The severity of a vulnerability: from a word, a CVSS score, or a vector of CVSS 3 or 4.

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ScanSeverity {
    Low,
    Medium,
    High,
    Critical,
}

impl ScanSeverity {
    pub const fn name(self) -> &'static str {
        match self {
            Self::Low => "low",
            Self::Medium => "medium",
            Self::High => "high",
            Self::Critical => "critical",
        }
    }

    /// Reads a JSON value that is a word, a score or a vector.
    pub fn from_json(value: &serde_json::Value) -> Option<Self> {
        let Some(text) = value.as_str() else { return value.as_f64().and_then(Self::from_score) };
        match text.trim().to_lowercase().as_str() {
            "low" | "negligible" => Some(Self::Low),
            "medium" | "moderate" => Some(Self::Medium),
            "high" | "important" => Some(Self::High),
            "critical" => Some(Self::Critical),
            other => other.parse::<f64>().ok().or_else(|| cvss3_base_score(text.trim())).and_then(Self::from_score),
        }
    }

    /// Returns the highest severity that a vector of CVSS 4 can have with its impacts. Without a high impact no vector
    /// scores more than 6.9. An impact that is missing counts as high.
    pub fn cvss4_upper_bound(value: &serde_json::Value) -> Option<Self> {
        let metrics = value.as_str()?.trim().strip_prefix("CVSS:4.")?;
        let is_slight =
            |name: &str| metrics.split('/').any(|part| matches!(part.strip_prefix(name), Some(":L" | ":N")));
        let is_bounded = ["VC", "VI", "VA", "SC", "SI", "SA"].into_iter().all(is_slight);
        Some(if is_bounded { Self::Medium } else { Self::Critical })
    }

    fn from_score(score: f64) -> Option<Self> {
        let scale = [(9.0, Self::Critical), (7.0, Self::High), (4.0, Self::Medium), (0.0, Self::Low)];
        scale.into_iter().find(|(score_min, _)| (*score_min..=10.0).contains(&score)).map(|(_, severity)| severity)
    }
}

/// Computes the base score of a vector of CVSS 3.0 or 3.1.
fn cvss3_base_score(vector: &str) -> Option<f64> {
    let metrics = vector.strip_prefix("CVSS:3.0/").or_else(|| vector.strip_prefix("CVSS:3.1/"))?;
    let metric = |name: &str| metrics.split('/').find_map(|part| part.strip_prefix(name)?.strip_prefix(':'));
    let weight = |name: &str, weights: &[(&str, f64)]| {
        let value = metric(name)?;
        weights.iter().find(|(letter, _)| *letter == value).map(|(_, weight)| *weight)
    };
    let is_scope_changed = metric("S").filter(|scope| ["U", "C"].contains(scope))? == "C";
    let (low, high) = if is_scope_changed { (0.68, 0.5) } else { (0.62, 0.27) };
    let exploitability = 8.22
        * weight("AV", &[("N", 0.85), ("A", 0.62), ("L", 0.55), ("P", 0.2)])?
        * weight("AC", &[("L", 0.77), ("H", 0.44)])?
        * weight("PR", &[("N", 0.85), ("L", low), ("H", high)])?
        * weight("UI", &[("N", 0.85), ("R", 0.62)])?;
    let unaffected = |name: &str| weight(name, &[("H", 0.56), ("L", 0.22), ("N", 0.0)]).map(|loss| 1.0 - loss);
    let loss: f64 = 1.0 - unaffected("C")? * unaffected("I")? * unaffected("A")?;
    let impact = if is_scope_changed { 7.52 * (loss - 0.029) - 3.25 * f64::powi(loss - 0.02, 15) } else { 6.42 * loss };
    let score = f64::min((impact + exploitability) * if is_scope_changed { 1.08 } else { 1.0 }, 10.0);
    // Rounding to five places first keeps an error of the arithmetic from adding a tenth.
    Some(if impact > 0.0 { ((score * 100_000.0).round() / 10_000.0).ceil() / 10.0 } else { 0.0 })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn cvss_3_base_scores_are_correct() {
        for (metrics, score) in [
            ("AV:N/AC:L/PR:N/UI:N/S:U/C:H/I:H/A:H", 9.8),
            ("AV:N/AC:L/PR:N/UI:N/S:C/C:H/I:H/A:H", 10.0),
            ("AV:N/AC:L/PR:N/UI:N/S:U/C:N/I:N/A:H", 7.5),
            ("AV:N/AC:L/PR:N/UI:R/S:C/C:L/I:L/A:N", 6.1),
            ("AV:L/AC:L/PR:L/UI:N/S:U/C:H/I:H/A:H/E:P", 7.8),
            ("AV:N/AC:L/PR:N/UI:N/S:U/C:N/I:N/A:N", 0.0),
        ] {
            assert_eq!(cvss3_base_score(&format!("CVSS:3.1/{metrics}")), Some(score), "{metrics}");
        }
        assert_eq!(cvss3_base_score("CVSS:3.1/AV:N/AC:L"), None);
    }

    #[test]
    fn scanner_labels_and_cvss_scores_are_mapped_to_severities() {
        let values = [json!("MODERATE"), json!("8.9"), json!(9), json!("3.9"), json!("11"), json!(null)];
        let expected = [Some("medium"), Some("high"), Some("critical"), Some("low"), None, None];
        assert_eq!(values.map(|value| ScanSeverity::from_json(&value).map(ScanSeverity::name)), expected);
    }
}
