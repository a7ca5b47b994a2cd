//! Reads the credentials of a profile in `~/.aws`, as Amazon's own tools do.

use std::path::{Path, PathBuf};

/// Names and values of environment variables.
type Pairs = Vec<(String, String)>;

/// The profile's settings, as the environment variables that would have the same effect. It is empty when the
/// environment itself has a key.
pub(super) fn variables(environment: &[(String, String)]) -> Pairs {
    let of = |name: &str| super::variable(environment, name);
    if of("AWS_ACCESS_KEY_ID").is_some() {
        return Vec::new();
    }
    let file = |name: &str, default: &str| -> Option<PathBuf> {
        let named = of(name).map(PathBuf::from);
        named.or_else(|| Some(Path::new(of("HOME")?).join(".aws").join(default)))
    };
    let read = |path: Option<PathBuf>| {
        path.and_then(|path| std::fs::read_to_string(path).ok())
            .unwrap_or_default()
    };
    let profile = of("AWS_PROFILE").unwrap_or("default");
    let credentials = read(file("AWS_SHARED_CREDENTIALS_FILE", "credentials"));
    let config = read(file("AWS_CONFIG_FILE", "config"));
    let mut found = section(&config, &[profile, &format!("profile {profile}")]);
    found.extend(section(&credentials, &[profile]));
    found
}

/// The known settings in the sections with these names. If one is there several times, the last one counts.
fn section(text: &str, names: &[&str]) -> Pairs {
    const KNOWN: [&str; 4] = [
        "aws_access_key_id",
        "aws_secret_access_key",
        "aws_session_token",
        "region",
    ];
    let mut is_wanted = false;
    let mut found = Vec::new();
    for line in text.lines().map(str::trim) {
        if let Some(name) = line.strip_prefix('[').and_then(|line| line.split(']').next()) {
            is_wanted = names.contains(&name.trim());
        } else if let Some((key, value)) = line.split_once('=').filter(|_| is_wanted) {
            let key = key.trim().to_ascii_lowercase();
            if KNOWN.contains(&key.as_str()) {
                let name = if key == "region" {
                    "AWS_REGION".to_owned()
                } else {
                    key.to_ascii_uppercase()
                };
                found.push((name, value.trim().to_owned()));
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::variables;

    #[test]
    fn a_profile_is_found_where_amazons_tools_find_it() {
        let home = tempfile::tempdir().unwrap();
        std::fs::create_dir(home.path().join(".aws")).unwrap();
        let put = |name: &str, text: &str| std::fs::write(home.path().join(".aws").join(name), text).unwrap();
        put(
            "credentials",
            "[default]\naws_access_key_id = A\naws_secret_access_key=s=1\n\n[ other ]\naws_access_key_id=B\n",
        );
        put(
            "config",
            "# comment\n[default]\nregion = eu-central-1\noutput = json\n[profile other]\nregion=us-east-1\n",
        );
        let ask = |more: &[(&str, &str)]| {
            let own = [("HOME", home.path().to_str().unwrap())];
            let environment = own
                .iter()
                .chain(more)
                .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
            let found = variables(&environment.collect::<Vec<_>>());
            found
                .iter()
                .map(|(name, value)| format!("{name}={value}"))
                .collect::<Vec<_>>()
                .join(" ")
        };
        assert_eq!(
            ask(&[]),
            "AWS_REGION=eu-central-1 AWS_ACCESS_KEY_ID=A AWS_SECRET_ACCESS_KEY=s=1"
        );
        assert_eq!(
            ask(&[("AWS_PROFILE", "other")]),
            "AWS_REGION=us-east-1 AWS_ACCESS_KEY_ID=B"
        );
        assert_eq!(ask(&[("AWS_ACCESS_KEY_ID", "C")]), "");
        assert_eq!(ask(&[("AWS_PROFILE", "nobody")]), "");
    }
}
