//! Loads a workload from a TOML or YAML file.

use std::path::Path;

use super::model::Workload;
use super::open_messaging;
use super::yaml::{self, ParseError};
use crate::error::Error;

/// Loads a workload from our TOML format or from OpenMessaging Benchmark YAML.
pub(crate) fn load(path: &Path) -> Result<Workload, Error> {
    let text = yaml::read_text(path)?;
    let extension = path.extension().unwrap_or_default().to_ascii_lowercase();
    let parsed = if extension == "yaml" || extension == "yml" {
        open_messaging::parse_workload(&text, path)
    } else {
        parse_toml(&text, path)
    };
    let mut workload = parsed.map_err(yaml::in_file(path))?;
    if workload.name.is_empty() {
        let stem = path.file_stem().unwrap_or_default();
        workload.name = stem.to_string_lossy().into_owned();
    }
    workload.name.retain(|it| !it.is_control());
    Ok(workload)
}

fn parse_toml(text: &str, path: &Path) -> Result<Workload, ParseError> {
    let mut workload: Workload = toml::from_str(text).map_err(|error| {
        let before = error.span().map_or("", |span| &text[..span.start]);
        (
            before.matches('\n').count() + 1,
            error.message().replace('\n', ", "),
        )
    })?;
    workload.payload_file = workload
        .payload_file
        .map(|it| path.with_file_name("").join(it));
    Ok(workload)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn load_bytes(name: &str, bytes: &[u8]) -> Result<Workload, Error> {
        let path = std::env::temp_dir().join(format!("bench-{}-{name}", std::process::id()));
        fs::write(&path, bytes).unwrap();
        let loaded = load(&path);
        fs::remove_file(&path).unwrap();
        loaded
    }

    #[test]
    fn all_bundled_workloads_are_valid() {
        let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("workloads");
        let files = fs::read_dir(directory).unwrap();
        let checked = files.map(|it| load(&it.unwrap().path()).unwrap().check().unwrap());
        assert!(checked.count() >= 5);
    }

    #[test]
    fn a_toml_error_names_its_line() {
        for (text, line, word) in [
            ("producers = 1\nrates = 5\n", 2, "rates"),
            ("producers = 1\r\n\r\nrate = \"fast\"\r\n", 3, "max"),
            ("partitions = 0\n", 1, "nonzero"),
        ] {
            let error = load_bytes("fault.toml", text.as_bytes())
                .unwrap_err()
                .line();
            assert!(error.contains(&format!("line {line}: ")), "{error}");
            assert!(error.contains(word) && !error.contains('\n'), "{error}");
        }
    }

    #[test]
    fn files_mean_the_same_however_an_editor_saved_them() {
        for (name, clean) in [
            ("saved.YML", "name: a\ntopics: 2\nproducerRate: 7\n"),
            ("saved.toml", "name = \"a\"\ntopics = 2\nrate = 7\n"),
        ] {
            let wanted = load_bytes(name, clean.as_bytes()).unwrap();
            assert_eq!(wanted.topics.get(), 2);
            for text in [
                format!("\u{feff}{clean}"),
                clean.replace('\n', "\r\n"),
                clean.replace('\n', "\r"),
                clean.replace('\n', " \t\n"),
                clean.trim_end().to_owned(),
            ] {
                assert_eq!(
                    load_bytes(name, text.as_bytes()).unwrap(),
                    wanted,
                    "{text:?}"
                );
            }
            match load_bytes(name, clean.replace(' ', "\t").as_bytes()) {
                Ok(workload) => assert_eq!(workload, wanted),
                Err(error) => assert!(error.line().contains("tabs"), "{error}"),
            }
            let error = load_bytes(name, b"\xff\xfen\0").unwrap_err();
            assert!(error.line().contains("UTF-16"), "{error}");
        }
    }
}
