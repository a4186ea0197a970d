//! Where a redirect leads. The result is only ever a path, so requests and their credentials stay with the origin.

use hyper::Uri;

/// Resolves a `Location` against the path and query of its request (RFC 3986, section 5.2). `None` if it is invalid, or
/// names another scheme, host or port than `origin`.
pub(super) fn resolve(origin: &Uri, requested: &str, location: &str) -> Option<String> {
    let location = location.split('#').next()?;
    let (reference, query) = location.split_at(location.find('?').unwrap_or(location.len()));
    let requested_path = requested.split('?').next()?;
    let path = if reference.starts_with("//") {
        path_at(origin, &format!("{}:{reference}", origin.scheme_str()?))?
    } else if reference.split('/').next()?.contains(':') {
        path_at(origin, reference)?
    } else if reference.starts_with('/') {
        reference.to_owned()
    } else if reference.is_empty() {
        String::from(if query.is_empty() { requested } else { requested_path })
    } else {
        format!("{}/{reference}", requested_path.rsplit_once('/')?.0)
    };
    Some(without_dot_segments(&path) + query).filter(|target| super::is_path(target))
}

/// The path of an absolute URL, if that belongs to the origin.
fn path_at(origin: &Uri, url: &str) -> Option<String> {
    let url: Uri = url.parse().ok()?;
    (address_of(&url)? == address_of(origin)?).then(|| url.path().to_owned())
}

/// The scheme and the authority, in lower case and without a default port.
fn address_of(url: &Uri) -> Option<String> {
    let address = format!("{}://{}", url.scheme_str()?, url.authority()?).to_ascii_lowercase();
    let default_port = if address.starts_with("https:") { ":443" } else { ":80" };
    Some(address.strip_suffix(default_port).unwrap_or(&address).to_owned())
}

fn without_dot_segments(path: &str) -> String {
    let mut segments = Vec::new();
    for segment in path.split('/').skip(1) {
        match segment {
            "." => {}
            ".." => _ = segments.pop(),
            _ => segments.push(segment),
        }
    }
    if path.ends_with("/.") || path.ends_with("/..") {
        segments.push("");
    }
    format!("/{}", segments.join("/"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn locations_are_resolved_within_the_origin() {
        let origin = Uri::from_static("https://shop.test/api");
        for (location, expected) in [
            ("/new?a=/../b#part", Some("/new?a=/../b")),
            ("8/", Some("/api/items/8/")),
            ("./a:b", Some("/api/items/a:b")),
            ("../../../x", Some("/x")),
            ("..", Some("/api/")),
            ("?v=2", Some("/api/items/7?v=2")),
            ("", Some("/api/items/7?v=1")),
            ("HTTPS://Shop.Test:443/x?y", Some("/x?y")),
            ("https://shop.test", Some("/")),
            ("//shop.test/x", Some("/x")),
            ("/a b", None),
            ("http://shop.test/x", None),
            ("https://shop.test:8443/x", None),
            ("https://shop.test:99999/x", None),
            ("https://www.shop.test/x", None),
            ("https://shop.test@other.test/x", None),
            ("//other.test/x", None),
            ("mailto:someone", None),
        ] {
            assert_eq!(resolve(&origin, "/api/items/7?v=1", location).as_deref(), expected, "{location}");
        }
    }
}
