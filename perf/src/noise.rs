//! The noise that earlier comparisons of a revision with itself measured on this machine.

use std::collections::BTreeMap;
use std::fs;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};

use crate::config::Load;
use crate::error::Error;
use crate::report::Machine;

/// The number of most recent ratios to keep per scenario.
const RATIOS_MAX: usize = 200;

/// Log-ratios between runs of the same build, by scenario and machine. They are stored in the cache
/// and raise the detection threshold of later comparisons.
#[derive(Debug)]
pub(crate) struct Noise {
    file: PathBuf,
    machine: Machine,
    ratios: BTreeMap<String, Vec<f64>>,
}

impl Noise {
    /// Reads the file. A missing file counts as empty.
    pub(crate) fn read(cache: &Path, machine: &Machine) -> Result<Self, Error> {
        let file = cache.join("noise.json");
        let ratios = match fs::read(&file) {
            Ok(bytes) => serde_json::from_slice(&bytes)?,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => BTreeMap::new(),
            Err(error) => return Err(Error::file(&file)(error)),
        };
        Ok(Self {
            file,
            machine: machine.clone(),
            ratios,
        })
    }

    /// Returns the ratios recorded for a scenario. Changing the scenario's definition invalidates
    /// them.
    pub(crate) fn of(&self, name: &str, load: &Load, figure: &str) -> &[f64] {
        let ratios = self.ratios.get(&self.key(name, load, figure));
        ratios.map_or(&[], Vec::as_slice)
    }

    /// Appends ratios for a scenario and saves the file.
    pub(crate) fn add(
        &mut self,
        name: &str,
        load: &Load,
        figure: &str,
        new: &[f64],
    ) -> Result<(), Error> {
        let key = self.key(name, load, figure);
        let ratios = self.ratios.entry(key).or_default();
        ratios.extend_from_slice(new);
        ratios.drain(..ratios.len().saturating_sub(RATIOS_MAX));
        // Replace the file atomically.
        let next = self.file.with_extension("next");
        fs::write(&next, serde_json::to_vec(&self.ratios)?).map_err(Error::file(&next))?;
        fs::rename(&next, &self.file).map_err(Error::file(&self.file))
    }

    fn key(&self, name: &str, load: &Load, figure: &str) -> String {
        let mut hasher = DefaultHasher::new();
        self.machine.hash(&mut hasher);
        (&load.start, &load.environment, &load.prepare).hash(&mut hasher);
        (&load.measure, figure, load.nodes, &load.files, &load.setup).hash(&mut hasher);
        format!("{name} {:016x}", hasher.finish())
    }
}
