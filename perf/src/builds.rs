//! Builds revisions and caches the artifacts.
//!
//! Every build starts from a clean checkout. A later invocation reuses it only if the recipe
//! describes its inputs, because nothing else tells which compiler a command such as `make` runs.

use std::collections::BTreeMap;
use std::fs::File;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, SystemTime};

use crate::cache::{Cache, TempDir, copy_tree};
use crate::checkout::Checkout;
use crate::config::Recipe;
use crate::error::Error;
use crate::process::{Finished, Interrupt, run, unix_time};
use crate::report::Machine;
use crate::repository::{Repository, Revision};
use crate::template::fill;

/// The time limit for a build.
const BUILD_TIMEOUT: Duration = Duration::from_hours(2);

/// Variables that only say from where a shell has started this program. Builds do not get them.
const SHELL_VARIABLES: [&str; 4] = ["_", "OLDPWD", "PWD", "SHLVL"];

/// The cached artifacts of a build.
#[derive(Clone, Debug)]
pub(crate) struct Build {
    /// The directory that contains all artifacts.
    pub(crate) dir: PathBuf,
    /// The first artifact in the recipe's `keep` list.
    pub(crate) binary: PathBuf,
}

/// The last lines of output of a failed build.
#[derive(Clone, Debug)]
pub(crate) struct BuildFailure(pub(crate) String);

/// Builds each revision at most once, even if the build fails.
pub(crate) struct Builds<'a> {
    repository: &'a Repository,
    cache: &'a Cache,
    interrupt: &'a Interrupt,
    /// The directories of this invocation's artifacts, by tree and name of the recipe.
    known: BTreeMap<(String, String), Result<PathBuf, BuildFailure>>,
    /// The artifacts that no later invocation may use.
    temporary: Vec<TempDir>,
}

impl<'a> Builds<'a> {
    pub(crate) fn new(
        repository: &'a Repository,
        cache: &'a Cache,
        interrupt: &'a Interrupt,
    ) -> Self {
        Self {
            repository,
            cache,
            interrupt,
            known: BTreeMap::new(),
            temporary: Vec::new(),
        }
    }

    /// Returns the artifacts of a revision, building it first if they are not cached.
    pub(crate) fn get(
        &mut self,
        revision: &Revision,
        (name, recipe): (&str, &Recipe),
    ) -> Result<Result<Build, BuildFailure>, Error> {
        let key = (revision.tree.clone(), name.to_owned());
        let built = match self.known.remove(&key) {
            Some(Ok(dir)) if dir.exists() => Ok(dir),
            Some(Err(failure)) => Err(failure),
            _ => self.build(revision, name, recipe)?,
        };
        self.known.insert(key, built.clone());
        if let Ok(dir) = &built {
            // Otherwise an old base would be removed to make room for its head.
            let touched = File::open(dir)
                .and_then(|it| it.set_modified(SystemTime::UNIX_EPOCH + unix_time()));
            touched.map_err(Error::file(dir))?;
        }
        let first = recipe.keep.first().map_or("", String::as_str);
        Ok(built.map(|dir| Build {
            binary: dir.join(file_name(first)),
            dir,
        }))
    }

    fn build(
        &mut self,
        revision: &Revision,
        name: &str,
        recipe: &Recipe,
    ) -> Result<Result<PathBuf, BuildFailure>, Error> {
        let checkout = Checkout::new(self.repository, revision, self.cache)?;
        let source = checkout.path();
        let entry = match self.hash_inputs(recipe, source)? {
            Ok(hash) => format!("{}-{hash:016x}", revision.tree),
            Err(failure) => return Ok(Err(failure)),
        };
        let cached = (!recipe.inputs.is_empty()).then(|| self.cache.builds().join(entry));
        if let Some(dir) = cached.as_ref().filter(|it| it.exists()) {
            perf::log!("reusing {name} of {}", revision.short());
            return Ok(Ok(dir.clone()));
        }
        perf::log!("building {name} of {}", revision.short());
        let finished = self.run(&recipe.command, recipe, source)?;
        if !finished.status.success() {
            return Ok(Err(BuildFailure(finished.tail())));
        }
        // Copy and then rename, so that a killed process cannot leave an incomplete cache entry.
        let kept = TempDir::new(&self.cache.runs())?;
        let staged = kept.path().join("kept");
        std::fs::create_dir(&staged).map_err(Error::file(&staged))?;
        for path in &recipe.keep {
            let from = source.join(path);
            if !from.exists() {
                return Ok(Err(BuildFailure(format!(
                    "the build did not produce {path}"
                ))));
            }
            copy_tree(&from, &staged.join(file_name(path)))?;
        }
        let Some(dir) = cached else {
            self.temporary.push(kept);
            return Ok(Ok(staged));
        };
        self.cache.make_room(1)?;
        std::fs::rename(&staged, &dir).map_err(Error::file(&dir))?;
        Ok(Ok(dir))
    }

    /// Hashes what a build depends on besides its tree. The processor matters to `-march=native`.
    fn hash_inputs(
        &self,
        recipe: &Recipe,
        source: &Path,
    ) -> Result<Result<u64, BuildFailure>, Error> {
        let mut environment: BTreeMap<_, _> = std::env::vars_os().collect();
        environment.retain(|name, _| SHELL_VARIABLES.iter().all(|it| name != it));
        let mut hasher = DefaultHasher::new();
        (recipe, source, environment, Machine::here().processor).hash(&mut hasher);
        for words in &recipe.inputs {
            let finished = self.run(words, recipe, source)?;
            if !finished.status.success() {
                let problem = format!("`{}` in `inputs` failed\n{}", words[0], finished.tail());
                return Ok(Err(BuildFailure(problem)));
            }
            (finished.stdout, finished.stderr).hash(&mut hasher);
        }
        Ok(Ok(hasher.finish()))
    }

    fn run(&self, words: &[String], recipe: &Recipe, source: &Path) -> Result<Finished, Error> {
        let text = source.to_string_lossy();
        let mut arguments = words.iter().map(|it| fill(it, &[("source", &text)]));
        let mut command = Command::new(arguments.next().unwrap_or_default());
        for name in SHELL_VARIABLES {
            command.env_remove(name);
        }
        command
            .args(arguments)
            .current_dir(source)
            // With the inherited value, `$(PWD)` in a Makefile would name the working copy.
            .env("PWD", source)
            .env("CARGO_TARGET_DIR", source.join("target"))
            .envs(&recipe.environment);
        let output = TempDir::new(&self.cache.runs())?;
        run(&mut command, output.path(), BUILD_TIMEOUT, self.interrupt)
    }
}

/// Returns the last component of `path`, which is the artifact's name in the cache.
fn file_name(path: &str) -> &Path {
    let path = Path::new(path);
    path.file_name().map_or(path, Path::new)
}
