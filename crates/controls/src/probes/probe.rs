//! The probes of `cluster/controls/probes/`. They are compiled in, so no cluster can weaken one.

use super::accounts::{ANONYMOUS, ProbeActor};
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

macro_rules! files {
    ($($name:literal),*) => {
        &[$(($name, include_str!(concat!("../../../../cluster/controls/probes/", $name, ".toml")))),*]
    };
}

const FILES: &[(&str, &str)] = files![
    "access",
    "sessions",
    "audit",
    "transfers",
    "registers",
    "changes",
    "instructions",
    "continuity",
    "subjects",
    "topology",
    "recordings"
];

/// The placeholders that every step may use, beside `login:ACTOR` and `password:ACTOR`.
const BUILT_IN_PLACEHOLDERS: [&str; 5] = ["tenant", "run", "tomorrow", "node", "canary"];

static PROBES: LazyLock<Vec<Probe>> = LazyLock::new(|| {
    let parsed = |(name, text): &(&str, &str)| parse(text).unwrap_or_else(|error| panic!("{name}.toml: {error}"));
    FILES.iter().flat_map(parsed).collect()
});

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ProbeFile {
    #[serde(default)]
    probe: Vec<Probe>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Probe {
    /// The name in the catalogue.
    pub name: String,
    /// The violation, in a sentence.
    pub tries: String,
    pub(super) steps: Vec<ProbeStep>,
}

/// A request, and the response that it must get. Its texts may have placeholders such as `{tenant}`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ProbeStep {
    #[serde(rename = "as")]
    pub actor: String,
    /// The method and the path.
    pub request: String,
    pub body: Option<String>,
    #[serde(default)]
    pub headers: BTreeMap<String, String>,
    pub from: Option<RequestOrigin>,
    /// Whether the session started with a second factor, as it does by default.
    pub factor: Option<bool>,
    /// The status of a request that prepares the violation, or shows that the route works at all.
    pub expect: Option<u16>,
    /// The status of a request that is a violation.
    pub refused: Option<u16>,
    /// The last part of the problem's type.
    pub problem: Option<String>,
    pub contains: Option<String>,
    /// The text whose presence in the response is a violation.
    pub lacks: Option<String>,
    /// Whether the request uploads `{canary}` as a recording, whose file must then be encrypted.
    #[serde(default)]
    pub sealed: bool,
    /// The placeholders for later steps, each with a JSON pointer into the response.
    #[serde(default)]
    pub keep: BTreeMap<String, String>,
}

#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum RequestOrigin {
    /// Another address than the one that the session is bound to.
    Other,
}

pub fn all_probes() -> &'static [Probe] {
    &PROBES
}

pub fn find_probe(name: &str) -> Option<&'static Probe> {
    all_probes().iter().find(|probe| probe.name == name)
}

impl Probe {
    /// Returns a line for each step: the actor, the request, and the response that it must get.
    pub fn describe(&self) -> Vec<String> {
        self.steps.iter().map(|step| format!("{}: {}", step.describe_request(), step.describe_expectation())).collect()
    }

    fn validate(&self) -> Result<(), String> {
        model::schema::check_name(&self.name).map_err(|error| error.to_string())?;
        if self.steps.iter().all(|step| step.refused.is_none() && step.lacks.is_none()) {
            return Err("it cannot fail: give a step `refused` or `lacks`".into());
        }
        let mut placeholders = BTreeSet::from(BUILT_IN_PLACEHOLDERS);
        for (number, step) in (1..).zip(&self.steps) {
            step.validate(&placeholders).map_err(|reason| format!("step {number}: {reason}"))?;
            placeholders.extend(step.keep.keys().map(String::as_str));
        }
        Ok(())
    }
}

impl ProbeStep {
    pub fn describe_request(&self) -> String {
        let factor = if self.factor == Some(false) { " without a second factor" } else { "" };
        let from = if self.from.is_some() { " from another address" } else { "" };
        format!("{} as {}{factor}{from}", self.request, self.actor)
    }

    pub fn describe_expectation(&self) -> String {
        let mut text = match (self.refused, self.expect) {
            (Some(status), _) => format!("must be refused with {status}"),
            (None, Some(status)) => format!("must get {status}"),
            (None, None) => "must succeed".to_owned(),
        };
        text.extend(self.problem.iter().map(|problem| format!(" {problem}")));
        text.extend(self.contains.iter().map(|part| format!(", with `{part}`")));
        text.extend(self.lacks.iter().map(|part| format!(", without `{part}`")));
        text.extend(self.sealed.then_some(", and store an encrypted file"));
        text
    }

    fn validate(&self, placeholders: &BTreeSet<&str>) -> Result<(), String> {
        if self.actor != ANONYMOUS && ProbeActor::find(&self.actor).is_none() {
            return Err(format!("there is no actor '{}'", self.actor));
        }
        if !self.request.split_once(' ').is_some_and(|(_, path)| path.starts_with('/')) {
            return Err("`request` must be a method and a path, such as `GET /v1/me`".into());
        }
        if self.refused.is_some_and(|status| self.expect.is_some() || !(400..500).contains(&status)) {
            return Err("`refused` must be a status from 400 to 499, and excludes `expect`".into());
        }
        if self.sealed && self.body.as_ref().is_none_or(|body| !body.contains("{canary}")) {
            return Err("`sealed` needs a body with `{canary}`".into());
        }
        let is_known = |name: &str| match name.split_once(':') {
            Some(("login" | "password", actor)) => ProbeActor::find(actor).is_some(),
            _ => placeholders.contains(name),
        };
        let texts = [&self.body, &self.contains, &self.lacks].into_iter().flatten().chain(self.headers.values());
        for text in texts.chain([&self.request]) {
            expand_placeholders(text, |name| is_known(name).then(String::new))?;
        }
        Ok(())
    }
}

fn parse(text: &str) -> Result<Vec<Probe>, String> {
    let file: ProbeFile = toml::from_str(text).map_err(|error| error.to_string())?;
    for probe in &file.probe {
        probe.validate().map_err(|reason| format!("the probe '{}': {reason}", probe.name))?;
    }
    Ok(file.probe)
}

/// Replaces the placeholders in a text. The braces of JSON stay, because no lower-case letter follows them.
pub(super) fn expand_placeholders(text: &str, lookup: impl Fn(&str) -> Option<String>) -> Result<String, String> {
    let mut parts = text.split('{');
    let mut expanded = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        match part.split_once('}').filter(|(name, _)| name.starts_with(|first: char| first.is_ascii_lowercase())) {
            Some((name, rest)) => {
                expanded.push_str(&lookup(name).ok_or_else(|| format!("there is no value for {{{name}}}"))?);
                expanded.push_str(rest);
            }
            None => expanded.extend(["{", part]),
        }
    }
    Ok(expanded)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn parse_with_steps(steps: &str) -> Result<Vec<Probe>, String> {
        parse(&format!("[[probe]]\nname = 'p'\ntries = 'It.'\nsteps = [{steps}]"))
    }

    #[test]
    fn all_probe_files_are_embedded_and_probe_names_are_unique() {
        assert_eq!(std::fs::read_dir("../../cluster/controls/probes").unwrap().count(), FILES.len());
        for probe in all_probes() {
            assert!(std::ptr::eq(find_probe(&probe.name).unwrap(), probe), "duplicate probe {}", probe.name);
        }
    }

    #[test]
    fn probe_description_includes_expected_responses() {
        let steps = "{as = 'agent', request = 'GET /a', expect = 200, lacks = 'card', keep = {id = '/id'}},
            {as = 'agent', request = 'GET /a/{id}', from = 'other', refused = 401, problem = 'session-ip-mismatch'}";
        assert_eq!(
            parse_with_steps(steps).unwrap()[0].describe(),
            [
                "GET /a as agent: must get 200, without `card`",
                "GET /a/{id} as agent from another address: must be refused with 401 session-ip-mismatch"
            ]
        );
    }

    #[test]
    fn invalid_probe_is_rejected_with_step_and_reason() {
        for (step, reason) in [
            ("as = 'carol', request = 'GET /a', refused = 403", "step 1: there is no actor 'carol'"),
            ("as = 'agent', request = 'GET /{id}', refused = 403", "step 1: there is no value for {id}"),
            ("as = 'agent', request = 'GET /{password:carol}', refused = 403", "no value for {password:carol}"),
            ("as = 'agent', request = '/a', refused = 403", "step 1: `request` must be a method and a path"),
            ("as = 'agent', request = 'GET /a', refused = 503", "step 1: `refused` must be a status from 400"),
            ("as = 'agent', request = 'PUT /a', lacks = 'a', sealed = true", "step 1: `sealed` needs a body"),
            ("as = 'agent', request = 'GET /a', expect = 200", "the probe 'p': it cannot fail"),
            ("as = 'agent', request = 'GET /a', refuse = 403", "line 4"),
        ] {
            let error = parse_with_steps(&format!("{{{step}}}")).unwrap_err();
            assert!(error.contains(reason), "{error}");
        }
    }

    #[test]
    fn placeholder_expansion_preserves_json_braces() {
        let expanded = expand_placeholders(r#"{"a": {"b": "x{run}"}, "c": {run}, "d": {}}"#, |_| Some("7".into()));
        assert_eq!(expanded.unwrap(), r#"{"a": {"b": "x7"}, "c": 7, "d": {}}"#);
    }

    proptest! {
        #[test]
        fn probe_parser_and_placeholder_expansion_handle_arbitrary_text(text in "[{}a:é\" ]{0,20}|.*") {
            let _ = (parse(&text), parse_with_steps(&text));
            prop_assert_eq!(expand_placeholders(&text, |name| Some(["{", name, "}"].concat())), Ok(text.clone()));
        }
    }
}
