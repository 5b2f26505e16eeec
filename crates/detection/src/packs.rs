//! Packs and tenants: the folders of rules, the tenants that have them, and each tenant's own rules, exclusions and
//! quotas.
//!
//! The configuration is the file `packs.toml`, whose format the rule pack's `README.md` describes. It is loaded
//! completely or refused with file and line, because a partly understood configuration would leave tenants unwatched.

mod document;

use crate::rules::{FileGroup, RULES_MAX, RuleSet, RuleSetBuilder, Tenancy, TenantRuleView, read_file, read_folder};
use crate::sigma::{Audience, FILE_SIZE_BYTES_MAX, Pipeline, RuleError, RuleErrorKind};
use document::{PackConfig, PacksFile, TenantConfig, TenantDefaults};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use toml::Spanned;

/// The name of the file if a folder is given.
pub const PACKS_FILE: &str = "packs.toml";
/// The maximum size of the file in bytes.
pub const PACKS_FILE_BYTES_MAX: usize = 1024 * 1024;
/// The maximum number of tenants with rules, quotas or packs of their own.
pub const TENANTS_MAX: usize = 10_000;

/// Reads rules from a `packs.toml`, from a folder that holds one, or from a folder of rule files. Also returns the
/// errors of the rules that are left out.
///
/// # Errors
/// Returns the error with file and line if the `packs.toml` is invalid.
pub fn load(path: &Path) -> Result<(RuleSet, Vec<RuleError>), RuleError> {
    load_with(Vec::new(), Vec::new(), Some(path))
}

/// Reads rules as [`load`] does, if there is a path, together with the built-in files and extra files of the user. With
/// a `packs.toml`, these files and its pack for the folder `.` form one pack for the platform.
///
/// # Errors
/// Returns the error with file and line if the `packs.toml` is invalid.
pub fn load_with(
    built_in: Vec<(String, String)>,
    extra_files: Vec<(String, String)>,
    path: Option<&Path>,
) -> Result<(RuleSet, Vec<RuleError>), RuleError> {
    let mut builder = RuleSetBuilder::default();
    let Some(file) = path.and_then(packs_file) else {
        let user_files;
        (user_files, builder.errors) = path.map(|folder| read_folder(folder, false)).unwrap_or_default();
        builder.add_with_built_in(built_in, [extra_files, user_files].concat());
        return Ok(builder.finish(Tenancy::default()));
    };
    let file_name: Arc<str> = file.display().to_string().into();
    let error = |reason| RuleError { file: file_name.clone(), line: 1, reason };
    let text = read_file(&file, PACKS_FILE_BYTES_MAX).map_err(error)?;
    let document = document::parse(&file_name, &text)?;
    let folder = file.parent().unwrap_or(Path::new("")).to_owned();
    // A copy of a built-in file and a filter on a built-in rule mean the same with and without `packs.toml`.
    let mut packs = document.pack.iter().map(Spanned::get_ref).filter(|_| !built_in.is_empty());
    let root_pack = packs.find(|pack| is_root_pack(pack)).map(|pack| pack.name.clone());
    let (user_files, errors) =
        if root_pack.is_some() { read_folder(&folder.join("."), false) } else { Default::default() };
    builder.errors = errors;
    builder.add_with_built_in(built_in, [extra_files, user_files].concat());
    PackLoader { file_name, text: &text, folder, builder, root_pack }.load(&document)
}

/// Returns whether a pack is just the folder of `packs.toml`, as it would be read without that file.
fn is_root_pack(pack: &PackConfig) -> bool {
    let is_plain = pack.tenants.is_none() && !pack.shadow && !pack.nested && pack.pipelines.is_empty();
    is_plain && matches!(pack.folders.as_slice(), [folder] if folder == Path::new("."))
}

/// Returns the `packs.toml` that a path means, or `None` for a folder without one.
fn packs_file(path: &Path) -> Option<PathBuf> {
    let is_file = path.extension().is_some_and(|extension| extension == "toml");
    if is_file { Some(path.to_owned()) } else { Some(path.join(PACKS_FILE)).filter(|file| file.exists()) }
}

/// Returns the files and folders that a `packs.toml` names, whether or not they exist. Returns none if the file is
/// missing or cannot be read.
pub fn source_paths(path: &Path) -> Vec<PathBuf> {
    let Some(file) = packs_file(path) else { return Vec::new() };
    let text = std::fs::read_to_string(&file).ok().filter(|text| text.len() <= PACKS_FILE_BYTES_MAX);
    let Some(Ok(document)) = text.map(|text| document::parse(&"".into(), &text)) else { return Vec::new() };
    let packs = document.pack.iter().map(Spanned::get_ref);
    let pack_paths = packs.flat_map(|pack| {
        let pipelines = pack.pipelines.iter().filter(|name| *name != "ocsf").map(PathBuf::from);
        pack.folders.iter().cloned().chain(pipelines)
    });
    let tenant_paths = document.tenant.iter().filter_map(|tenant| tenant.get_ref().rules.clone());
    let folder = file.parent().unwrap_or(Path::new(""));
    pack_paths.chain(tenant_paths).map(|name| folder.join(name)).collect()
}

/// Entry point for fuzzing: parses a file's text without reading other files.
#[cfg(fuzzing)]
pub fn fuzz(text: &str) -> Result<(), RuleError> {
    document::parse(&PACKS_FILE.into(), text).map(drop)
}

struct PackLoader<'a> {
    file_name: Arc<str>,
    text: &'a str,
    folder: PathBuf,
    builder: RuleSetBuilder,
    /// The pack that was read together with the built-in files.
    root_pack: Option<String>,
}

/// A pack and the rules that were read from it.
struct LoadedPack<'a> {
    pack: &'a PackConfig,
    group: FileGroup,
}

impl LoadedPack<'_> {
    /// Returns whether a tenant has the pack. `None` stands for tenants that are not named.
    fn is_assigned_to(&self, tenant: Option<&str>) -> bool {
        let names = self.pack.tenants.as_deref().unwrap_or_default();
        names.iter().any(|name| name == "*" || Some(name.as_str()) == tenant)
    }
}

impl PackLoader<'_> {
    fn error(&self, span: &std::ops::Range<usize>, message: impl Into<String>) -> RuleError {
        let line = document::line_at(self.text, span.start);
        RuleError {
            file: self.file_name.clone(),
            line,
            reason: RuleErrorKind::Configuration { message: message.into() },
        }
    }

    fn load(mut self, document: &PacksFile) -> Result<(RuleSet, Vec<RuleError>), RuleError> {
        let mut packs = Vec::new();
        let mut names = BTreeSet::new();
        for pack in &document.pack {
            if !names.insert(&pack.get_ref().name) {
                return Err(self.error(&pack.span(), format!("duplicate pack name '{}'", pack.get_ref().name)));
            }
            if self.root_pack.as_ref() != Some(&pack.get_ref().name) {
                packs.push(self.load_pack(pack)?);
            }
        }
        let mut tenancy =
            Tenancy { fallback: Some(self.default_view(&packs, None, &document.tenants)), ..Tenancy::default() };
        let mut named_tenants: BTreeMap<&str, Option<&Spanned<TenantConfig>>> = BTreeMap::new();
        for name in packs.iter().flat_map(|loaded| loaded.pack.tenants.as_deref().unwrap_or_default()) {
            named_tenants.extend((name != "*").then_some((name.as_str(), None)));
        }
        for tenant in &document.tenant {
            if let Some(Some(_)) = named_tenants.insert(&tenant.get_ref().name, Some(tenant)) {
                return Err(self.error(&tenant.span(), format!("tenant {} is listed twice", tenant.get_ref().name)));
            }
        }
        if named_tenants.len() > TENANTS_MAX {
            return Err(self.error(&(0..0), format!("more than {TENANTS_MAX} tenants")));
        }
        for (name, tenant) in named_tenants {
            let mut view = self.default_view(&packs, Some(name), &document.tenants);
            if let Some(tenant) = tenant {
                self.apply_tenant(tenant, &packs, &mut view)?;
            }
            tenancy.named.insert(name.into(), view);
        }
        Ok(self.builder.finish(tenancy))
    }

    fn load_pack<'a>(&mut self, spanned: &'a Spanned<PackConfig>) -> Result<LoadedPack<'a>, RuleError> {
        let pack = spanned.get_ref();
        let mut files = Vec::new();
        for folder in &pack.folders {
            let path = self.folder.join(folder);
            if !path.is_dir() {
                return Err(self.error(&spanned.span(), format!("{}: no such folder", path.display())));
            }
            files.extend(self.read_rule_files(&path, pack.nested));
        }
        let pipeline = self.load_pipelines(&pack.pipelines, &spanned.span())?;
        let group = self.builder.add_group(files, &pipeline, RULES_MAX);
        if pack.tenants.is_some() {
            self.builder.assign(&group, &Audience::Tenants, &pack.name);
        }
        if pack.shadow {
            self.builder.set_shadow(&group);
        }
        if pack.tenants.is_none() && !pack.shadow {
            // An unchanged copy of a built-in rule raises the same alerts, which count once.
            self.builder.rename_clashing_built_ins(&group, |left, right| {
                left.reference == right.reference && left.severity == right.severity
            });
        }
        Ok(LoadedPack { pack, group })
    }

    fn read_rule_files(&mut self, path: &Path, nested: bool) -> Vec<(String, String)> {
        let (files, errors) = read_folder(path, nested);
        self.builder.errors.extend(errors);
        let name = |name: String| path.join(name).display().to_string();
        files.into_iter().map(|(file, text)| (name(file), text)).collect()
    }

    fn read_text(&self, path: &Path, span: &std::ops::Range<usize>) -> Result<String, RuleError> {
        let text = read_file(path, FILE_SIZE_BYTES_MAX);
        text.map_err(|reason| self.error(span, format!("{}: {reason}", path.display())))
    }

    fn load_pipelines(&self, names: &[String], span: &std::ops::Range<usize>) -> Result<Arc<Pipeline>, RuleError> {
        let mut pipeline = Pipeline::default();
        for name in names {
            pipeline = pipeline.then(self.load_pipeline(name, span)?);
        }
        Ok(Arc::new(pipeline))
    }

    fn load_pipeline(&self, name: &str, span: &std::ops::Range<usize>) -> Result<Pipeline, RuleError> {
        if name == "ocsf" {
            return Ok(Pipeline::ocsf());
        }
        let path = self.folder.join(name);
        let text = self.read_text(&path, span)?;
        Pipeline::parse(&path.display().to_string().into(), &text)
    }

    /// Returns a tenant's view before its own settings: the default quotas and the rules of its packs.
    fn default_view(
        &self,
        packs: &[LoadedPack<'_>],
        tenant: Option<&str>,
        defaults: &TenantDefaults,
    ) -> TenantRuleView {
        let alerts_max = defaults.alerts_per_rule_hour;
        let shows_text = defaults.alerts_show_text;
        let mut view =
            TenantRuleView { alerts_max, shows_text, rules_max: defaults.rules_max, ..TenantRuleView::default() };
        for loaded in packs.iter().filter(|loaded| loaded.is_assigned_to(tenant)) {
            loaded.group.rules.clone().for_each(|rule| view.rules.set(rule, true));
        }
        view
    }

    /// Applies a `[[tenant]]` section to the tenant's view: its quotas, disabled rules and own rules.
    fn apply_tenant(
        &mut self,
        spanned: &Spanned<TenantConfig>,
        packs: &[LoadedPack<'_>],
        view: &mut TenantRuleView,
    ) -> Result<(), RuleError> {
        let tenant = spanned.get_ref();
        view.alerts_max = tenant.alerts_per_rule_hour.unwrap_or(view.alerts_max);
        view.shows_text = tenant.alerts_show_text.unwrap_or(view.shows_text);
        view.rules_max = tenant.rules_max.unwrap_or(view.rules_max);
        let visible: Vec<&FileGroup> = packs
            .iter()
            .filter(|loaded| loaded.is_assigned_to(Some(&tenant.name)))
            .map(|loaded| &loaded.group)
            .collect();
        for id in &tenant.disable {
            let Some(id) = self.builder.disable(id, &visible, &mut view.rules) else {
                return Err(self.error(&spanned.span(), format!("tenant {}: unknown rule '{id}'", tenant.name)));
            };
            view.disabled.insert(id);
        }
        let (rules_path, is_configured) = match &tenant.rules {
            Some(path) => (self.folder.join(path), true),
            None => (self.folder.join("tenants").join(&tenant.name), false),
        };
        let files = if rules_path.is_dir() {
            self.read_rule_files(&rules_path, false)
        } else if rules_path.is_file() {
            let text = self.read_text(&rules_path, &spanned.span())?;
            vec![(rules_path.display().to_string(), text)]
        } else if is_configured {
            return Err(self.error(&spanned.span(), format!("{}: no such file or folder", rules_path.display())));
        } else {
            Vec::new()
        };
        let pipeline = self.load_pipelines(&tenant.pipelines, &spanned.span())?;
        self.builder.add_for_tenant((files, &pipeline), &tenant.name, &visible, &mut view.rules, view.rules_max);
        Ok(())
    }
}
