//! Expands `~` in paths. The shell does not do this for configuration files, environment variables or `--flag=~/x`.

/// Replaces a leading `~` in `path` with the user's home directory.
///
/// # Errors
/// The home directory is unknown, or the path uses the unsupported form `~user`.
pub fn expand(path: &str) -> Result<String, String> {
    let Some(rest) = path.strip_prefix('~') else { return Ok(path.to_owned()) };
    if !rest.is_empty() && !rest.starts_with('/') {
        return Err(format!("`{path}` is in the home directory of another user: write the whole path"));
    }
    match std::env::home_dir() {
        Some(home) if !home.as_os_str().is_empty() => Ok(format!("{}{rest}", home.display())),
        _ => Err(format!("`{path}` is in the home directory, and HOME is not set: write the whole path")),
    }
}

#[cfg(test)]
mod tests {
    use super::expand;

    #[test]
    fn a_tilde_is_the_home_directory() {
        let home = std::env::home_dir().expect("a home directory").display().to_string();
        assert_eq!(expand("~/log"), Ok(format!("{home}/log")));
        assert_eq!(expand("~"), Ok(home));
        for path in ["/srv/log", "log", "./~", "a~b"] {
            assert_eq!(expand(path).as_deref(), Ok(path));
        }
        assert!(expand("~root/log").expect_err("another user's").contains("whole path"));
    }
}
