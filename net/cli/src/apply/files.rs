//! Finds and reads the files of `riverrun apply`.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use super::file::Parser;
use super::manifest::{Manifest, Scope};
use crate::failure::Failure;

const FILE_SIZE_MAX: u64 = 16 << 20;

/// This also ends a loop of symbolic links.
const FOLDER_DEPTH_MAX: usize = 16;

/// Reads a file or a folder, or standard input if the path is `-`.
pub(crate) fn read(path: &Path) -> Result<Manifest, Failure> {
    read_all(&[path.to_owned()], Scope::default())
}

pub(super) fn read_all(paths: &[PathBuf], limit: Scope) -> Result<Manifest, Failure> {
    let names: Vec<_> = paths.iter().map(|it| name(it)).collect();
    let mut parser = Parser::new(names.join(", "), limit);
    for path in paths {
        let files = if path.is_dir() && !is_stdin(path) {
            files_in(path, 0)?
        } else {
            vec![path.clone()]
        };
        if files.is_empty() {
            return Err(format!("{} has no .toml file", name(path)).into());
        }
        for file in files {
            parser.add(name(&file), &contents(&file)?);
        }
    }
    Ok(parser.finish()?)
}

/// Fails on anything unreadable, because the topics of a skipped file would count as unlisted.
fn files_in(folder: &Path, depth: usize) -> Result<Vec<PathBuf>, String> {
    if depth > FOLDER_DEPTH_MAX {
        return Err(format!("{} is nested too deeply", name(folder)));
    }
    let mut files = Vec::new();
    for entry in fs::read_dir(folder).map_err(|it| unreadable(folder, &it))? {
        let entry = entry.map_err(|it| unreadable(folder, &it))?;
        // A mounted ConfigMap has a second copy of each file in a hidden folder.
        if entry.file_name().as_encoded_bytes().starts_with(b".") {
            continue;
        }
        let path = entry.path();
        if fs::metadata(&path)
            .map_err(|it| unreadable(&path, &it))?
            .is_dir()
        {
            files.extend(files_in(&path, depth + 1)?);
        } else if path
            .extension()
            .is_some_and(|it| it.eq_ignore_ascii_case("toml"))
        {
            files.push(path);
        }
    }
    files.sort();
    Ok(files)
}

fn contents(path: &Path) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    let length = if is_stdin(path) {
        io::stdin().take(FILE_SIZE_MAX + 1).read_to_end(&mut bytes)
    } else {
        File::open(path).and_then(|it| it.take(FILE_SIZE_MAX + 1).read_to_end(&mut bytes))
    };
    if length.map_err(|it| unreadable(path, &it))? as u64 > FILE_SIZE_MAX {
        return Err(format!(
            "{} is larger than {} MiB",
            name(path),
            FILE_SIZE_MAX >> 20
        ));
    }
    Ok(bytes)
}

fn unreadable(path: &Path, error: &io::Error) -> String {
    format!("cannot read {}: {error}", name(path))
}

fn name(path: &Path) -> String {
    if is_stdin(path) {
        return "standard input".to_owned();
    }
    path.display().to_string()
}

fn is_stdin(path: &Path) -> bool {
    path.as_os_str() == "-"
}
