//! Limits a file to a part of a cluster that several teams share.

use clap::builder::NonEmptyStringValueParser;
use client::admin::QuotaEntity;
use controller::acl::{Acl, PatternType, ResourceType, WILDCARD};

use super::manifest::{Kind, Line, Manifest, Mistake, Scope};

#[derive(Debug, clap::Args)]
pub(super) struct ScopeArgs {
    /// Only consider the topics, ACL resources and quota entities whose names start with this; can
    /// be repeated
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    prefix: Vec<String>,
    /// Ignore those whose names start with this; can be repeated
    #[arg(long, value_name = "PREFIX", value_parser = NonEmptyStringValueParser::new())]
    exclude: Vec<String>,
}

impl ScopeArgs {
    pub(super) fn scope(&self) -> Result<Scope, String> {
        self.prefix
            .iter()
            .chain(&self.exclude)
            .try_for_each(|it| check_prefix(it))?;
        Ok(Scope {
            prefixes: self.prefix.clone(),
            excluded: self.exclude.clone(),
        })
    }
}

/// An exclusion that was meant as a pattern, a list or a variable would protect nothing.
pub(super) fn check_prefix(text: &str) -> Result<(), String> {
    // The name of a certificate, such as `CN=a, O=b`, has separators of its own.
    let is_separator = |it: char| it.is_whitespace() || matches!(it, ',' | ';');
    let is_list = text.contains(is_separator) && !text.contains('=');
    if text.is_empty()
        || text != text.trim()
        || is_list
        || text.contains(['*', '?', '^', '|', '[', '$', '{'])
    {
        return Err(format!(
            "{text:?} is not a prefix; write the start of a name, not a pattern, a list or a \
             variable"
        ));
    }
    Ok(())
}

impl Scope {
    pub(super) fn includes(&self, name: &str) -> bool {
        (self.prefixes.is_empty() || starts(name, &self.prefixes)) && !starts(name, &self.excluded)
    }

    /// Returns an excluded prefix whose names are among those that an ACL's pattern matches.
    pub(super) fn exclusion_covered_by(&self, acl: &Acl) -> Option<&str> {
        let start = match acl.pattern_type {
            _ if acl.resource_type == ResourceType::Cluster => return None,
            PatternType::Prefixed => acl.name.as_str(),
            PatternType::Literal if acl.name == WILDCARD => "",
            PatternType::Literal => return None,
        };
        let mut excluded = self.excluded.iter().map(String::as_str);
        excluded.find(|it| it.starts_with(start))
    }

    /// Returns whether everything that an ACL matches is in this scope.
    pub(super) fn contains(&self, acl: &Acl) -> bool {
        self.includes(acl_name(acl)) && self.exclusion_covered_by(acl).is_none()
    }
}

impl Manifest {
    /// Fails unless the file may list this ACL. Only the command line's scope is someone else's limit
    /// on the file, so the plan merely warns about the file's own exclusions.
    pub(super) fn check_acl(&self, line: Line, acl: &Acl) -> Result<(), Mistake> {
        self.check_scope(line, acl_name(acl))?;
        let covered = self.limit.exclusion_covered_by(acl);
        covered.map_or(Ok(()), |it| Err(covers(line, acl, it)))
    }

    pub(super) fn acl_warning(&self, line: Line, acl: &Acl) -> Option<Mistake> {
        let excluded = self.files.get(line.file)?.scope.exclusion_covered_by(acl)?;
        Some(covers(line, acl, excluded))
    }

    pub(super) fn owns_acl(&self, acl: &Acl) -> bool {
        self.owns(Kind::Acls, acl_name(acl)) && self.limit.contains(acl)
    }

    /// Returns whether an entry that no file lists is this manifest's to remove. Once any file has
    /// a prefix, a file without one claims nothing but its own entries.
    pub(super) fn owns(&self, kind: Kind, name: &str) -> bool {
        let files = || self.files.iter();
        let is_claimed = files().all(|it| it.scope.prefixes.is_empty())
            || files().any(|it| it.kinds.contains(&kind) && starts(name, &it.scope.prefixes));
        is_claimed
            && self.limit.includes(name)
            && !files().any(|it| starts(name, &it.scope.excluded))
    }

    /// Fails unless the file may list this name.
    pub(super) fn check_scope(&self, line: Line, name: &str) -> Result<(), Mistake> {
        let scopes = [&self.files[line.file].scope, &self.limit];
        let subject = if name.is_empty() { "the entry" } else { name };
        match scopes.into_iter().find(|it| !it.includes(name)) {
            None => Ok(()),
            Some(scope) if starts(name, &scope.excluded) => {
                Err(line.mistake(format!("{subject} is excluded")))
            }
            Some(scope) => {
                let prefixes = scope.prefixes.join(" or ");
                Err(line.mistake(format!("{subject} is outside the prefix {prefixes}")))
            }
        }
    }
}

fn covers(line: Line, acl: &Acl, excluded: &str) -> Mistake {
    let name = &acl.name;
    line.mistake(format!(
        "the ACL on {name} also covers the excluded prefix {excluded}"
    ))
}

/// Returns the name that prefixes apply to. It is empty for the cluster, which is nobody's.
fn acl_name(acl: &Acl) -> &str {
    match acl.resource_type {
        ResourceType::Cluster => "",
        _ => &acl.name,
    }
}

/// Returns the user, or else the client ID. It is empty for a default or an IP address.
pub(super) fn quota_name(entity: &QuotaEntity) -> &str {
    let named = |kind: &str| entity.get(kind)?.as_deref();
    named("user")
        .or_else(|| named("client-id"))
        .unwrap_or_default()
}

fn starts(name: &str, prefixes: &[String]) -> bool {
    prefixes.iter().any(|it| name.starts_with(it))
}
