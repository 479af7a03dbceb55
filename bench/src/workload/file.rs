//! Reads workload files.

use std::fs;
use std::path::Path;

use super::open_messaging;
use super::workload::Workload;
use crate::error::Error;

/// Loads a workload from our TOML format or from OpenMessaging Benchmark YAML.
///
/// Also returns a warning for each ignored key.
pub(crate) fn load(path: &Path) -> Result<(Workload, Vec<String>), Error> {
    let text = fs::read_to_string(path).map_err(|source| Error::System {
        doing: format!("cannot read {}", path.display()),
        source,
    })?;
    let invalid = |line, why: String| Error::Workload {
        file: path.display().to_string(),
        line,
        why,
    };
    let is_yaml = path
        .extension()
        .is_some_and(|extension| extension == "yaml" || extension == "yml");
    let (mut workload, ignored) = if is_yaml {
        open_messaging::read(&text).map_err(|(line, why)| invalid(line, why))?
    } else {
        let read = toml::from_str(&text).map_err(|error| {
            let before = error.span().map_or("", |span| &text[..span.start]);
            let line = before.matches('\n').count() + 1;
            invalid(line, error.message().replace('\n', ", "))
        });
        (read?, Vec::new())
    };
    if workload.name.is_empty() {
        let stem = path.file_stem().unwrap_or_default();
        workload.name = stem.to_string_lossy().into_owned();
    }
    Ok((workload, ignored))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_workload_that_comes_along_is_one() {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("workloads");
        let mut names = Vec::new();
        for entry in fs::read_dir(folder).unwrap() {
            let path = entry.unwrap().path();
            let (workload, ignored) = load(&path).unwrap();
            assert_eq!(ignored, [""; 0], "{}", path.display());
            names.push(workload.name);
        }
        assert!(names.len() >= 5, "{names:?}");
    }

    #[test]
    fn a_fault_is_told_with_its_line() {
        let path = std::env::temp_dir().join(format!("bench-fault-{}.toml", std::process::id()));
        for (text, line, word) in [
            ("producers = 1\nrates = 5\n", 2, "rates"),
            ("producers = 1\n\nrate = \"fast\"\n", 3, "max"),
            ("partitions = 0\n", 1, "nonzero"),
        ] {
            fs::write(&path, text).unwrap();
            let fault = load(&path).unwrap_err().line();
            assert!(fault.contains(&format!("line {line}: ")), "{fault}");
            assert!(fault.contains(word), "{fault}");
            assert!(!fault.contains('\n'), "{fault}");
        }
        fs::remove_file(&path).unwrap();
    }
}
