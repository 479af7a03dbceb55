//! Names of functions with `*` for anything, as valgrind has them.

/// Returns whether `pattern` matches all of `name`. As in valgrind, `*` matches any text.
pub(crate) fn matches(pattern: &str, name: &str) -> bool {
    let Some((start, rest)) = pattern.split_once('*') else {
        return pattern == name;
    };
    let Some(mut name) = name.strip_prefix(start) else {
        return false;
    };
    let mut parts: Vec<&str> = rest.split('*').collect();
    let end = parts.pop().unwrap_or_default();
    for part in parts {
        match name.split_once(part) {
            Some((_, behind)) => name = behind,
            None => return false,
        }
    }
    name.ends_with(end)
}

#[cfg(test)]
mod tests {
    use super::matches;

    #[test]
    fn a_star_stands_for_anything() {
        for (pattern, name, is_match) in [
            ("append", "append", true),
            ("append", "append2", false),
            ("disk::*", "disk::write", true),
            ("disk::*", "a::disk::write", false),
            ("*disk*", "a::disk::write", true),
            ("*::write", "disk::write::write", true),
            ("a*b*c", "a1b2b3c", true),
            ("a*b*c", "acb", false),
            ("aa*aa", "aaa", false),
            ("*", "", true),
        ] {
            assert_eq!(matches(pattern, name), is_match, "{pattern} {name}");
        }
    }
}
