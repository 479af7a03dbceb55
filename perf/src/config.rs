//! The scenario file, which defines the builds and the measurements. See docs/regressions.md.

use std::collections::BTreeMap;
use std::fs;
use std::num::NonZeroU8;
use std::ops::Range;
use std::path::{Path, PathBuf};

use perf::secrets;
use serde::Deserialize;
use toml::Spanned;

use crate::error::Error;
use crate::template;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Config {
    /// The absolute path of the file.
    #[serde(skip)]
    pub(crate) file: PathBuf,
    /// Build recipes by name.
    #[serde(default)]
    pub(crate) build: BTreeMap<String, Recipe>,
    /// The load generator, if one of the recipes builds it.
    pub(crate) generator: Option<Generator>,
    #[serde(default)]
    pub(crate) limits: Limits,
    /// Scenarios that put load on a broker, by name.
    #[serde(default)]
    pub(crate) load: BTreeMap<String, Load>,
    /// Scenarios that count instructions, by name.
    #[serde(default)]
    pub(crate) count: BTreeMap<String, Count>,
}

/// The instructions for building a revision.
#[derive(Debug, Deserialize, Hash)]
#[serde(deny_unknown_fields)]
pub(crate) struct Recipe {
    /// The program and its arguments. It runs in a checkout of the revision.
    #[serde(deserialize_with = "template::of_build")]
    pub(crate) command: Vec<String>,
    /// The files and directories to cache, relative to the checkout. The first one is `{binary}`.
    pub(crate) keep: Vec<String>,
    /// Commands whose output identifies everything outside the checkout that the build uses, such
    /// as the compiler. Without them, a build is not reused by later invocations.
    #[serde(default, deserialize_with = "template::of_inputs")]
    pub(crate) inputs: Vec<Vec<String>>,
    /// Additional environment variables.
    #[serde(default)]
    pub(crate) environment: BTreeMap<String, String>,
}

/// A load generator that is built from the head revision.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Generator {
    pub(crate) build: Spanned<String>,
    /// The generator's file name among the artifacts of `build`.
    pub(crate) program: String,
}

/// Thresholds above which a load run is discarded, as fractions of the time of the processors that
/// the run may use.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct Limits {
    /// CPU time stolen by the hypervisor.
    pub(crate) steal: f64,
    /// CPU time used by other programs.
    pub(crate) other: f64,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            steal: 0.05,
            other: 0.15,
        }
    }
}

/// A scenario that measures a broker under load.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Load {
    /// The name of the recipe. It may be omitted if there is only one.
    pub(crate) build: Option<Spanned<String>>,
    /// The number of brokers. `files`, `setup` and `start` apply to each of them.
    pub(crate) nodes: Option<NonZeroU8>,
    /// The names and contents of files to write to `{home}`, with placeholders.
    #[serde(default)]
    pub(crate) files: BTreeMap<String, String>,
    /// Commands that must succeed before the broker starts.
    #[serde(default, deserialize_with = "template::of_setup")]
    pub(crate) setup: Vec<Vec<String>>,
    /// The command that runs the broker in the foreground until it receives SIGTERM.
    #[serde(deserialize_with = "template::of_start")]
    pub(crate) start: Vec<String>,
    #[serde(default)]
    pub(crate) environment: BTreeMap<String, String>,
    /// Argument lists for load generator calls that run before the measurement.
    #[serde(default)]
    pub(crate) prepare: Vec<Vec<String>>,
    /// The load generator's arguments for the measurement.
    #[serde(rename = "load")]
    pub(crate) measure: Vec<String>,
    /// A JSON pointer to the main figure in the generator's result.
    #[serde(default = "cost")]
    pub(crate) cost: String,
    /// JSON pointers to the figures that decide beside `cost`, most important first.
    pub(crate) decide: Option<Vec<String>>,
}

/// The default cost.
pub(crate) const CPU_PER_GIB: &str = "/broker/cpu_s_per_gib";

/// The default of `decide`, to which an open loop adds p99.
const DECIDING: [&str; 3] = [
    "/latency/p50_us",
    "/records_per_second",
    "/end_to_end/p50_us",
];

fn cost() -> String {
    CPU_PER_GIB.to_owned()
}

impl Load {
    /// Returns the figures that decide the verdict, starting with the cost.
    pub(crate) fn figures(&self) -> Vec<&str> {
        let mut others = match &self.decide {
            Some(figures) => figures.iter().map(String::as_str).collect(),
            None => DECIDING.to_vec(),
        };
        others.retain(|it| *it != self.cost);
        others.insert(0, &self.cost);
        others
    }

    pub(crate) fn nodes(&self) -> usize {
        self.nodes.map_or(1, |it| it.get().into())
    }
}

/// A scenario that counts the instructions of a program.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Count {
    /// The name of the recipe. It may be omitted if there is only one.
    pub(crate) build: Option<Spanned<String>>,
    /// The program and its arguments.
    #[serde(deserialize_with = "template::of_count")]
    pub(crate) run: Vec<String>,
    /// A `*` pattern for the function to count, including its callees. By default the whole program
    /// is counted.
    pub(crate) only: Option<String>,
    /// Patterns for functions to exclude, together with their callees.
    #[serde(default)]
    pub(crate) except: Vec<String>,
}

impl Config {
    /// Reads and validates a scenario file.
    ///
    /// Fails with [`Error::Config`], which includes the line number where possible.
    pub(crate) fn read(file: &Path) -> Result<Self, Error> {
        let text = fs::read_to_string(file).map_err(Error::file(file))?;
        secrets::remember_within(&text);
        let config = Self::parse(&text).map_err(|problem| Error::Config {
            file: file.to_owned(),
            problem,
        })?;
        let of_builds = config.build.values().flat_map(|it| &it.environment);
        let of_loads = config.load.values().flat_map(|it| &it.environment);
        for (name, value) in of_builds.chain(of_loads) {
            secrets::remember(name, value);
        }
        // A pipe has no canonical path, and is in no revision.
        let file = file.canonicalize().unwrap_or_default();
        Ok(Self { file, ..config })
    }

    fn parse(text: &str) -> Result<Self, String> {
        let config: Self = toml::from_str(text).map_err(|error| describe(&error, text))?;
        let loads = config.load.values().map(|load| &load.build);
        let counts = config.count.values().map(|count| &count.build);
        let generator = config.generator.iter().map(|generator| &generator.build);
        for build in loads.chain(counts).flatten().chain(generator) {
            if !config.build.contains_key(build.get_ref()) {
                let line = line_of(text, build.span());
                return Err(format!(
                    "line {line}: there is no [build.{}]",
                    build.get_ref()
                ));
            }
        }
        if let Some(name) = config.load.keys().find(|it| config.count.contains_key(*it)) {
            return Err(format!(
                "both [load.{name}] and [count.{name}]: scenario names must be unique"
            ));
        }
        for (name, load) in &config.load {
            if let Some(figure) = load.figures().iter().find(|it| !it.starts_with('/')) {
                return Err(format!(
                    "[load.{name}]: {figure:?} is not a JSON pointer such as \"/latency/p50_us\""
                ));
            }
            if let Some(file) = load.files.keys().find(|it| it.contains('/')) {
                return Err(format!(
                    "[load.{name}]: the file name {file:?} contains a slash"
                ));
            }
        }
        let needs_name = |build: &Option<Spanned<String>>| build.is_none();
        let unnamed = config.load.values().any(|it| needs_name(&it.build))
            || config.count.values().any(|it| needs_name(&it.build));
        if unnamed && config.build.len() != 1 {
            let count = config.build.len();
            return Err(format!(
                "a scenario without `build` needs exactly one [build.NAME], not {count}"
            ));
        }
        if let Some((name, _)) = config.build.iter().find(|(_, it)| it.keep.is_empty()) {
            return Err(format!("[build.{name}] has an empty `keep` list"));
        }
        Ok(config)
    }

    /// Returns the name and recipe of a scenario's build.
    pub(crate) fn recipe(&self, named: Option<&Spanned<String>>) -> Option<(&str, &Recipe)> {
        let mut all = self.build.iter();
        let found = match named {
            Some(name) => all.find(|(known, _)| *known == name.get_ref()),
            None => all.next(),
        };
        found.map(|(name, recipe)| (name.as_str(), recipe))
    }
}

/// Returns the tables of a scenario and of its build in the scenario file of any revision.
pub(crate) fn definition(text: &str, name: &str) -> Option<[toml::Value; 2]> {
    let file: toml::Table = toml::from_str(text).ok()?;
    let of_kind = |kind: &str| file.get(kind)?.get(name);
    let scenario = of_kind("load").or_else(|| of_kind("count"))?;
    let builds = file.get("build")?.as_table()?;
    let build = match scenario.get("build") {
        Some(named) => builds.get(named.as_str()?),
        None => builds.values().next(),
    };
    Some([scenario.clone(), build?.clone()])
}

/// Describes an error without the line and the value that it is about, which may be a password.
fn describe(error: &toml::de::Error, text: &str) -> String {
    let message = error.message();
    let message = match message.rsplit_once(", expected ") {
        Some((found, wanted)) if found.starts_with("invalid ") => format!("expected {wanted}"),
        _ => message.to_owned(),
    };
    let line = line_of(text, error.span().unwrap_or_default());
    format!("line {line}: {message}")
}

fn line_of(text: &str, span: Range<usize>) -> usize {
    let before = text.get(..span.start).unwrap_or_default();
    before.matches('\n').count() + 1
}

#[cfg(test)]
mod tests {
    use super::*;

    const BUILD: &str = "[build.all]\ncommand = [\"make\"]\nkeep = [\"broker\"]\n";

    fn problem(scenario: &str) -> String {
        Config::parse(&format!("{BUILD}{scenario}")).unwrap_err()
    }

    #[test]
    fn an_error_quotes_neither_its_line_nor_its_value() {
        for line in [
            "start = \"login hunter2\"",
            "start = [\"login\", \"hunter2]",
        ] {
            let message = Config::parse(&format!("[load.a]\n{line}")).unwrap_err();
            assert!(
                message.starts_with("line 2: ") && !message.contains("hunter2"),
                "{message}"
            );
        }
    }

    #[test]
    fn a_minimal_load_scenario_uses_defaults() {
        let load = "[load.produce]\nstart = [\"{binary}\", \"{listen}\"]\nload = [\"produce\"]\n";
        let config = Config::parse(&format!("{BUILD}{load}")).unwrap();
        let load = &config.load["produce"];
        assert_eq!(load.cost, "/broker/cpu_s_per_gib");
        let (name, recipe) = config.recipe(load.build.as_ref()).unwrap();
        assert_eq!((name, &*recipe.command), ("all", &["make".to_owned()][..]));
    }

    #[test]
    fn the_bundled_scenario_file_is_valid() {
        let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("scenarios.toml");
        let config = Config::read(&file).unwrap();
        assert!(!config.load.is_empty() && !config.count.is_empty());
    }

    #[test]
    fn an_unknown_key_is_reported_with_its_line() {
        let message = problem("[load.a]\nstart = [\"x\"]\nlaod = []\n");
        assert!(
            message.contains("line 6") && message.contains("`laod`"),
            "{message}"
        );
    }

    #[test]
    fn an_unknown_placeholder_is_reported_with_its_line() {
        let message = problem("[load.a]\nload = []\nstart = [\"x\", \"{prot}\"]\n");
        assert!(
            message.contains("line 6") && message.contains("unknown placeholder {prot}"),
            "{message}"
        );
        let message = problem("[count.a]\nrun = [\"x\", \"{listen}\"]\n");
        assert!(
            message.contains("line 5") && message.contains("{run}"),
            "{message}"
        );
    }

    #[test]
    fn an_unknown_build_is_reported_with_its_line() {
        let message = problem("[count.a]\nrun = [\"x\"]\nbuild = \"other\"\n");
        assert_eq!(message, "line 6: there is no [build.other]");
    }

    #[test]
    fn ambiguous_names_are_refused() {
        let both = "[count.a]\nrun = [\"x\"]\n[load.a]\nstart = [\"x\"]\nload = []\n";
        assert!(problem(both).contains("[load.a] and [count.a]"));
        let two = "[build.b]\ncommand = [\"make\"]\nkeep = [\"b\"]\n[count.a]\nrun = [\"x\"]\n";
        assert!(problem(two).contains("exactly one [build.NAME], not 2"));
    }
}
