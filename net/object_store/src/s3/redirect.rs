//! Decides whether a redirect may be followed.
//!
//! The repeated request has records and a session token, and its response counts as the store's. It
//! therefore goes only to the same object of the same bucket, within the endpoint's domain.

use std::net::IpAddr;

use ureq::http::Uri;

/// Returns the address of the bucket in `location`, which redirects a request for `path` below
/// `bucket_url`. The error does not quote the location, which may have a signature.
pub(super) fn bucket_url_in(
    location: &str,
    bucket_url: &str,
    bucket: &str,
    path: &str,
) -> Result<String, &'static str> {
    let parse = |text: &str| text.parse::<Uri>().map_err(|_| "is not a valid address");
    let from = parse(bucket_url)?;
    let to = parse(location)?;
    let (Some(scheme @ ("http" | "https")), Some(authority)) = (to.scheme_str(), to.authority())
    else {
        return Err("is not an absolute HTTP address");
    };
    if scheme == "http" && from.scheme_str() != Some("http") {
        return Err("leads from HTTPS to HTTP");
    }
    let host = authority.host().to_ascii_lowercase();
    let own_host = from.host().unwrap_or_default().to_ascii_lowercase();
    if authority.as_str().contains('@') || domain(&host) != domain(&own_host) {
        return Err("leaves the domain of the endpoint");
    }
    if domain(&host).contains(&"amazonaws") && !is_amazon_bucket(&host, bucket) {
        return Err("leads to another bucket or object");
    }
    let new_path = to.path().trim_end_matches('/');
    let path = path.trim_end_matches('/');
    match new_path.strip_suffix(path) {
        Some("") if host.starts_with(&format!("{bucket}.")) => {
            Ok(format!("{scheme}://{authority}"))
        }
        Some(base) if base.strip_prefix('/') == Some(bucket) => {
            Ok(format!("{scheme}://{authority}{base}"))
        }
        _ => Err("leads to another bucket or object"),
    }
}

/// Amazon's customers share its domain, so only `[bucket.]s3[-x][.dualstack][.region]` is ours.
fn is_amazon_bucket(host: &str, bucket: &str) -> bool {
    let service = host.strip_prefix(&format!("{bucket}.")).unwrap_or(host);
    let mut labels = service.split('.').take_while(|it| *it != "amazonaws");
    let is_s3 = |label: &str| label == "s3" || label.starts_with("s3-");
    labels.next().is_some_and(is_s3) && {
        let rest: Vec<_> = labels.filter(|it| *it != "dualstack").collect();
        rest.len() <= 1 && !rest.into_iter().any(is_s3)
    }
}

/// Returns the last two labels of a name, or three if they are like `co.uk` or `com.cn`. An IP
/// address is its own domain.
fn domain(host: &str) -> Vec<&str> {
    if host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok() {
        return vec![host];
    }
    let mut labels: Vec<_> = host.rsplit('.').collect();
    let has_long_suffix =
        matches!(labels[..], [top, second, ..] if top.len() == 2 && second.len() <= 3);
    labels.truncate(if has_long_suffix { 3 } else { 2 });
    labels
}

#[cfg(test)]
mod tests {
    use super::*;

    const AMAZON: &str = "https://b.s3.amazonaws.com";

    #[test]
    fn a_redirect_may_change_the_host_the_port_and_the_style() {
        for (from, path, to, rest) in [
            ("https://b.s3.a.test", "/k", "https://b.s4.a.test", "/k?x"),
            ("https://s3.a.test/b", "/", "https://b.n.A.test", "/?x"),
            (AMAZON, "/k", "https://b.s3.eu-west-1.amazonaws.com", "/k"),
            (AMAZON, "/k", "https://s3-eu-west-1.amazonaws.com/b", "/k"),
            ("http://[::1]:1/b", "/", "https://[::1]:2/b", "?x"),
            ("http://s3.a.com.cn/b", "/k", "http://n.a.com.cn/b", "/k"),
        ] {
            let found = bucket_url_in(&format!("{to}{rest}"), from, "b", path);
            assert_eq!(found.as_deref(), Ok(to));
        }
    }

    #[test]
    fn a_redirect_is_followed_only_to_the_same_object_in_the_same_domain() {
        let usual = "https://s3.a.test/b";
        for (from, path, location, wanted) in [
            ("http://a.co.uk/b", "/k", "http://z.co.uk/b/k", "domain"),
            ("http://127.0.0.1/b", "/k", "http://127.1.0.1/b/k", "domain"),
            (usual, "/k", "https://s3.z.test/b/k", "domain"),
            (usual, "/k", "https://u:p@s3.a.test/b/k", "domain"),
            (usual, "/k", "http://s3.a.test/b/k", "to HTTP"),
            (usual, "/k", "https://s3.a.test/login", "object"),
            (usual, "/k", "https://s3.a.test/c/k", "object"),
            (usual, "/", "https://www.a.test/", "object"),
            (AMAZON, "/k", "https://c.s3.amazonaws.com/b/k", "bucket"),
            (AMAZON, "/k", "https://b.c.s3.amazonaws.com/k", "bucket"),
            (AMAZON, "/k", "https://s3-c.s3.amazonaws.com/b/k", "bucket"),
            (AMAZON, "/k", "https://x.api.r.amazonaws.com/b/k", "bucket"),
            (usual, "/k", "/b/k", "absolute"),
            (usual, "/k", "", "valid"),
        ] {
            let reason = bucket_url_in(location, from, "b", path).unwrap_err();
            assert!(reason.contains(wanted), "{location}: {reason}");
        }
    }
}
