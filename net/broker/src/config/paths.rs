//! Lists of paths as people write them: with commas between them, `~` for the home directory.

use std::path::{Path, PathBuf};

/// Why a text is no list of paths.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidPaths {
    #[error("a path is empty")]
    Empty,
    /// One comes twice.
    #[error("{} is listed twice", .path.display())]
    Repeated { path: PathBuf },
    /// There are too many.
    #[error("there are {count} paths; the maximum is {max}")]
    TooMany {
        /// How many there are.
        count: usize,
        /// How many are allowed.
        max: usize,
    },
    /// What a shell would put in place of `~` or a variable is not known here.
    #[error("riverrun does not expand {path}; use the full path")]
    ForAShell { path: String },
    /// An address instead of a path.
    #[error("{path} is a URL; use a path such as /var/lib/riverrun")]
    Address { path: String },
}

/// Reads a list of paths: at least one, none of them twice.
pub(super) fn parse(text: &str, max: usize) -> Result<Vec<PathBuf>, InvalidPaths> {
    let mut paths: Vec<PathBuf> = Vec::new();
    for path in text.split(',').map(str::trim) {
        let path = opened(path, std::env::home_dir().as_deref())?;
        // Compared part by part: `a/` and `a` are one.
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

/// Puts the home directory in place of a leading `~`.
fn opened(path: &str, home: Option<&Path>) -> Result<PathBuf, InvalidPaths> {
    if path.is_empty() {
        return Err(InvalidPaths::Empty);
    }
    if path.contains("://") || path.starts_with("file:") {
        let path = path.to_owned();
        return Err(InvalidPaths::Address { path });
    }
    let for_a_shell = || InvalidPaths::ForAShell {
        path: path.to_owned(),
    };
    if path.split('/').any(|part| part.starts_with('$')) {
        return Err(for_a_shell());
    }
    match path.strip_prefix('~') {
        None => Ok(path.into()),
        Some(rest) if rest.is_empty() || rest.starts_with('/') => {
            // A list of paths is kept as text.
            let is_usable = |home: &&Path| {
                home.is_absolute() && home.to_str().is_some_and(|home| !home.contains(','))
            };
            let home = home.filter(is_usable).ok_or_else(for_a_shell)?;
            Ok(home.join(rest.trim_start_matches('/')))
        }
        // Somebody else's home.
        Some(_) => Err(for_a_shell()),
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn paths_keep_their_order_and_none_comes_twice() {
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
    fn the_home_directory_is_opened_and_nothing_else_that_a_shell_would_open() {
        let opened = |path| opened(path, Some(Path::new("/home/me")));
        assert_eq!(opened("~"), Ok("/home/me".into()));
        assert_eq!(opened("~/a b"), Ok("/home/me/a b".into()));
        assert_eq!(opened("a~"), Ok("a~".into()));
        for path in ["~you/a", "$HOME/a", "/data/${NAME}"] {
            let refused = matches!(opened(path), Err(InvalidPaths::ForAShell { .. }));
            assert!(refused, "{path}");
        }
        for path in ["file:///a", "file:/a", "s3://a"] {
            let refused = matches!(opened(path), Err(InvalidPaths::Address { .. }));
            assert!(refused, "{path}");
        }
        for home in [None, Some(Path::new("a")), Some(Path::new("/a,b"))] {
            assert!(super::opened("~/a", home).is_err());
        }
    }
}
