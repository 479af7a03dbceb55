//! Loads a built-in workload, or one from a TOML or YAML file.

use std::path::Path;

use super::model::Workload;
use super::open_messaging;
use super::yaml::{self, ParseError};
use crate::error::Error;

const BUILT_IN: [(&str, &str); 7] = [
    (
        "application",
        include_str!("../../workloads/application.toml"),
    ),
    ("batches", include_str!("../../workloads/batches.toml")),
    ("fan-out", include_str!("../../workloads/fan-out.toml")),
    ("keyed", include_str!("../../workloads/keyed.toml")),
    ("latency", include_str!("../../workloads/latency.toml")),
    (
        "replicated",
        include_str!("../../workloads/replicated.toml"),
    ),
    ("steady", include_str!("../../workloads/steady.toml")),
];

/// Loads a workload from our TOML format or from OpenMessaging Benchmark YAML. A file takes
/// precedence over a built-in workload of the same name.
pub(crate) fn load(path: &Path) -> Result<Workload, Error> {
    let is_name = path.extension().is_none() && path.components().count() == 1;
    let text = match BUILT_IN.iter().find(|it| path == Path::new(it.0)) {
        Some((_, text)) if !path.is_file() => (*text).to_owned(),
        None if is_name && !path.exists() => {
            return Err(Error::Invalid(format!(
                "{} is neither a file nor a built-in workload: {}",
                path.display(),
                built_in_names()
            )));
        }
        _ => yaml::read_text(path)?,
    };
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

/// Lists the built-in workloads, for help and error messages.
pub(crate) fn built_in_names() -> String {
    BUILT_IN.map(|it| it.0).join(", ")
}

fn parse_toml(text: &str, path: &Path) -> Result<Workload, ParseError> {
    if toml::from_str::<toml::Table>(text).is_ok_and(|it| it.is_empty()) {
        return Err((1, "the workload has no keys".to_owned()));
    }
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
        assert_eq!(checked.count(), BUILT_IN.len());
    }

    #[test]
    fn a_built_in_workload_is_the_file_of_its_name() {
        for (name, _) in BUILT_IN {
            let file = format!("{}/workloads/{name}.toml", env!("CARGO_MANIFEST_DIR"));
            assert_eq!(
                load(Path::new(name)).unwrap(),
                load(Path::new(&file)).unwrap()
            );
        }
        let error = load(Path::new("latncy")).unwrap_err().line();
        assert!(error.ends_with("latency, replicated, steady"), "{error}");
    }

    #[test]
    fn durations_take_units() {
        let text = b"duration = \"2m\"\nwarm-up = \"30s\"\nlinger-ms = \"1s\"\n";
        let it = load_bytes("units.toml", text).unwrap();
        assert_eq!(
            [it.duration.get(), it.warm_up, it.linger_ms],
            [120, 30, 1000]
        );
    }

    #[test]
    fn a_toml_error_names_its_line() {
        for (text, line, word) in [
            ("producers = 1\nrates = 5\n", 2, "rates"),
            ("producers = 1\r\n\r\nrate = \"fast\"\r\n", 3, "max"),
            ("partitions = 0\n", 1, "nonzero"),
            ("rate = 1\nduration = \"0.5s\"\n", 2, "whole seconds"),
            ("# rate = 1\n", 1, "no keys"),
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
