//! Parses comma-separated lists of paths, expanding `~` to the home directory.

use std::path::{Path, PathBuf};

/// An error from parsing a list of paths.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidPaths {
    #[error("a path is empty")]
    Empty,
    #[error("{} is listed twice", .path.display())]
    Repeated { path: PathBuf },
    #[error("there are {count} paths; the maximum is {max}")]
    TooMany { count: usize, max: usize },
    /// The path has a variable or a `~` that only a shell could expand.
    #[error("riverrun does not expand {path}; use the full path")]
    NeedsExpansion { path: String },
    /// The path is a URL.
    #[error("{path} is a URL; use a path such as /var/lib/riverrun")]
    Url { path: String },
}

/// Parses a non-empty list of distinct paths.
pub(super) fn parse(text: &str, max: usize) -> Result<Vec<PathBuf>, InvalidPaths> {
    let mut paths: Vec<PathBuf> = Vec::new();
    for path in text.split(',').map(str::trim) {
        let path = expand(path, std::env::home_dir().as_deref())?;
        // Paths are compared by component, so `a/` equals `a`.
        if paths.contains(&path) {
            return Err(InvalidPaths::Repeated { path });
        }
        paths.push(path);
    }
    let count = paths.len();
    if count > max {
        return Err(InvalidPaths::TooMany { count, max });
    }
    Ok(paths)
}

/// Validates a path and expands a leading `~` to the home directory.
fn expand(path: &str, home: Option<&Path>) -> Result<PathBuf, InvalidPaths> {
    if path.is_empty() {
        return Err(InvalidPaths::Empty);
    }
    if path.contains("://") || path.starts_with("file:") {
        let path = path.to_owned();
        return Err(InvalidPaths::Url { path });
    }
    let needs_expansion = || InvalidPaths::NeedsExpansion {
        path: path.to_owned(),
    };
    if path.split('/').any(|part| part.starts_with('$')) {
        return Err(needs_expansion());
    }
    match path.strip_prefix('~') {
        None => Ok(path.into()),
        Some(rest) if rest.is_empty() || rest.starts_with('/') => {
            // The list is stored as comma-separated text, so the home directory must be UTF-8
            // without commas.
            let is_usable = |home: &&Path| {
                home.is_absolute() && home.to_str().is_some_and(|home| !home.contains(','))
            };
            let home = home.filter(is_usable).ok_or_else(needs_expansion)?;
            Ok(home.join(rest.trim_start_matches('/')))
        }
        // `~user` is not supported.
        Some(_) => Err(needs_expansion()),
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn paths_keep_their_order_and_must_be_distinct() {
        let paths = |paths: &[&str]| Ok(paths.iter().map(PathBuf::from).collect::<Vec<_>>());
        assert_eq!(parse("./b", 2), paths(&["./b"]));
        assert_eq!(parse(" /b , a c~$ ", 2), paths(&["/b", "a c~$"]));
        for text in ["", " ", "/a,", ",/a", "/a,,/b"] {
            assert_eq!(parse(text, 2), Err(InvalidPaths::Empty), "{text:?}");
        }
        for text in ["/a,/a", "/a,/a/", "/a/./b,/a/b"] {
            let parsed = parse(text, 2);
            assert!(
                matches!(parsed, Err(InvalidPaths::Repeated { .. })),
                "{text:?}"
            );
        }
        let too_many = InvalidPaths::TooMany { count: 3, max: 2 };
        assert_eq!(parse("a,b,c", 2), Err(too_many));
    }

    #[test]
    fn only_the_home_directory_is_expanded() {
        let expand = |path| expand(path, Some(Path::new("/home/me")));
        assert_eq!(expand("~"), Ok("/home/me".into()));
        assert_eq!(expand("~/a b"), Ok("/home/me/a b".into()));
        assert_eq!(expand("a~"), Ok("a~".into()));
        for path in ["~you/a", "$HOME/a", "/data/${NAME}"] {
            let refused = matches!(expand(path), Err(InvalidPaths::NeedsExpansion { .. }));
            assert!(refused, "{path}");
        }
        for path in ["file:///a", "file:/a", "s3://a"] {
            let refused = matches!(expand(path), Err(InvalidPaths::Url { .. }));
            assert!(refused, "{path}");
        }
        for home in [None, Some(Path::new("a")), Some(Path::new("/a,b"))] {
            assert!(super::expand("~/a", home).is_err());
        }
    }
}
