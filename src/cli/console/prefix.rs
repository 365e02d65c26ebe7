//! The path in `--url`, under which a reverse proxy serves the console. The proxy may keep it or strip it.

use super::browser;

/// After a proxy has stripped the prefix, a path that starts with one of these must not look prefixed.
const RESERVED: [&str; 3] = ["api", "health", "pages"];

#[derive(Clone, Debug)]
pub(super) struct PublicUrl {
    pub origin: String,
    /// Empty, or a path such as `/ringlog`.
    pub prefix: String,
}

pub(super) fn public_url(text: &str) -> Result<PublicUrl, String> {
    let text = text.trim_end_matches('/');
    let (origin, prefix) = text.split_at(text.match_indices('/').nth(2).map_or(text.len(), |(at, _)| at));
    let origin = browser::origin(origin)?;
    let is_plain = |segment: &str| {
        !matches!(segment, "" | "." | "..")
            && segment.chars().all(|it| it.is_ascii_alphanumeric() || "-._~".contains(it))
    };
    if !prefix.split('/').skip(1).all(is_plain) {
        return Err("write a path such as /tools/ringlog, with only letters, digits and - . _ ~".to_owned());
    }
    match prefix.split('/').nth(1).filter(|first| RESERVED.contains(first)) {
        Some(first) => Err(format!("the console itself uses /{first}; choose another path")),
        None => Ok(PublicUrl { origin, prefix: prefix.to_owned() }),
    }
}

pub(super) fn strip<'a>(path: &'a str, prefix: &str) -> &'a str {
    path.strip_prefix(prefix).filter(|rest| rest.starts_with('/')).unwrap_or(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_keeps_its_case_and_matches_whole_segments() {
        let url = public_url("HTTPS://A:443/Tools/r-1/").unwrap();
        assert_eq!([url.origin, url.prefix], ["https://a", "/Tools/r-1"]);
        assert_eq!(public_url("https://a/").unwrap().prefix, "");
        for path in ["//b", "/..", "/b?c", "/#/topics", "/a b", "/é", "/api"] {
            assert!(public_url(&format!("https://a{path}")).is_err(), "{path}");
        }
        assert_eq!(["/ui/ui.js", "/ui.js", "/ui/"].map(|path| strip(path, "/ui")), ["/ui.js", "/ui.js", "/"]);
    }
}
