//! The URIs in `$id` and `$ref`. They are only names.

/// Resolves a reference without a fragment against a base.
pub(super) fn join(base: &str, reference: &str) -> String {
    if reference.is_empty() {
        return base.to_owned();
    }
    if reference.split('/').next().is_some_and(|first| first.contains(':')) {
        return reference.to_owned();
    }
    let host = base.find("://").map(|scheme| scheme + 3);
    let path = host.map_or(0, |host| base[host..].find('/').map_or(base.len(), |slash| host + slash));
    let (origin, path) = base.split_at(path);
    let folder = if reference.starts_with('/') { "" } else { path.rsplit_once('/').map_or("", |(folder, _)| folder) };
    let mut segments = Vec::new();
    for segment in folder.split('/').chain(reference.split('/')) {
        match segment {
            "" | "." => {}
            ".." if segments.last().is_some_and(|last| *last != "..") => drop(segments.pop()),
            _ => segments.push(segment),
        }
    }
    let is_rooted = host.is_some() || path.starts_with('/') || reference.starts_with('/');
    format!("{origin}{}{}", if is_rooted { "/" } else { "" }, segments.join("/"))
}

/// Divides a URI at its `#`.
pub(super) fn split(uri: &str) -> (&str, &str) {
    uri.split_once('#').unwrap_or((uri, ""))
}

/// Replaces each `%` with two hexadecimal digits by its byte.
pub(super) fn unescape(fragment: &str) -> String {
    let mut parts = fragment.split('%');
    let mut bytes = Vec::from(parts.next().unwrap_or_default());
    for part in parts {
        match part.split_at_checked(2).and_then(|(hex, rest)| Some((u8::from_str_radix(hex, 16).ok()?, rest))) {
            Some((byte, rest)) => bytes.extend([byte].into_iter().chain(rest.bytes())),
            None => bytes.extend([b'%'].into_iter().chain(part.bytes())),
        }
    }
    String::from_utf8_lossy(&bytes).into_owned()
}
