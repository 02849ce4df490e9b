//! Finds the credentials for OCI registries that `docker login` and `podman login` store in files or with a helper
//! program.

use std::collections::HashMap;
use std::fmt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;
use tokio::io::AsyncWriteExt as _;

use super::Reference;

/// The longest credentials file that is read, in bytes.
const FILE_LEN_MAX: u64 = 1 << 20;
/// How long a credential helper may take. It may have to contact a cloud service, or ask the user for a keyring's
/// password.
const HELPER_WAIT: Duration = Duration::from_secs(60);
/// The user name that a helper returns when the secret is an identity token.
const TOKEN_USER: &str = "<token>";

/// Other names of `docker.io`, which `docker login` and the registry itself use.
const HUB: &[&str] = &["index.docker.io", "registry-1.docker.io"];

/// The credentials files. The first file that contains credentials for a registry is used.
#[derive(Clone, Default)]
pub struct Credentials(Vec<File>);

/// A way to authenticate to a registry.
#[derive(Clone, PartialEq, Eq)]
pub(super) enum Login {
    /// The value of the `Authorization` header for a user and a password.
    Basic(String),
    /// A refresh token of OAuth 2.
    IdentityToken(String),
}

#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct File {
    auths: HashMap<String, Entry>,
    cred_helpers: HashMap<String, String>,
    creds_store: String,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default)]
struct Entry {
    auth: String,
    identitytoken: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct HelperAnswer {
    username: String,
    secret: String,
}

impl Credentials {
    /// Creates credentials that are sent only to `registry`.
    pub fn of(registry: &str, user: &str, password: &str) -> Self {
        let entry = Entry {
            auth: STANDARD.encode(format!("{user}:{password}")),
            ..Entry::default()
        };
        Self(vec![File {
            auths: [(canonical(registry).to_owned(), entry)].into(),
            ..File::default()
        }])
    }

    #[cfg(test)]
    pub(super) fn of_json(text: &str) -> Self {
        Self(vec![serde_json::from_str(text).unwrap()])
    }

    /// Reads the credentials files of Docker and Podman, skipping files that do not exist.
    ///
    /// # Errors
    /// An error message, if a file can't be read.
    pub fn from_files() -> Result<Self, String> {
        let path = |name, rest| Some(PathBuf::from(std::env::var_os(name)?).join(rest));
        let paths = [
            std::env::var_os("REGISTRY_AUTH_FILE").map(PathBuf::from),
            path("DOCKER_CONFIG", "config.json").or_else(|| path("HOME", ".docker/config.json")),
            path("XDG_RUNTIME_DIR", "containers/auth.json"),
            path("XDG_CONFIG_HOME", "containers/auth.json")
                .or_else(|| path("HOME", ".config/containers/auth.json")),
        ];
        let existing = paths.iter().flatten().filter(|path| path.exists());
        existing
            .map(|path| File::read(path))
            .collect::<Result<_, _>>()
            .map(Self)
    }

    /// Returns the login for a repository, if there is one. A helper that fails is reported and skipped, because the
    /// registry may not require a login.
    pub(super) async fn login(&self, reference: &Reference) -> Option<Login> {
        for file in &self.0 {
            if let Some(helper) = file.helper(&reference.registry) {
                match ask_helper(helper, &reference.registry).await {
                    Ok(Some(login)) => return Some(login),
                    Ok(None) => {}
                    Err(reason) => crate::terminal::print_stderr(&format!(
                        "warning: docker-credential-{helper} {reason}"
                    )),
                }
            }
            if let Some(login) = file.stored(reference) {
                return Some(login);
            }
        }
        None
    }
}

impl File {
    fn read(path: &Path) -> Result<Self, String> {
        let shown = path.display();
        if std::fs::metadata(path).is_ok_and(|file| file.len() > FILE_LEN_MAX) {
            return Err(format!("{shown} is too long for a credentials file"));
        }
        let text = std::fs::read_to_string(path);
        let text = text.map_err(|error| format!("failed to read the credentials in {shown}: {error}"))?;
        match text.trim_start_matches('\u{feff}').trim() {
            "" => Ok(Self::default()),
            text => serde_json::from_str(text)
                .map_err(|error| format!("{shown} is not a valid credentials file: {error}")),
        }
    }

    fn helper(&self, registry: &str) -> Option<&str> {
        let own = self
            .cred_helpers
            .iter()
            .find(|(name, _)| canonical(name) == canonical(registry));
        Some(own.map_or(&self.creds_store, |(_, helper)| helper).as_str()).filter(|helper| !helper.is_empty())
    }

    /// Returns the stored login for a repository. Podman's keys may include a repository prefix, and the longest match
    /// wins. Docker's keys may be URLs.
    fn stored(&self, reference: &Reference) -> Option<Login> {
        let repository = format!("{}/", reference.repository);
        let fitting = self.auths.iter().filter_map(|(key, entry)| {
            let below = key.split_once('/').filter(|_| !key.contains("://"));
            let below = below.map_or("", |(_, path)| path.trim_end_matches('/'));
            let fits = matches!(below, "" | "v1" | "v2") || repository.starts_with(&format!("{below}/"));
            let is_for_registry = canonical(key) == canonical(&reference.registry);
            (fits && is_for_registry).then_some((below.len(), entry.login()?))
        });
        fitting.max_by_key(|(len, _)| *len).map(|(_, login)| login)
    }
}

impl Entry {
    fn login(&self) -> Option<Login> {
        if !self.identitytoken.is_empty() {
            return Some(Login::IdentityToken(self.identitytoken.clone()));
        }
        let has_password = STANDARD.decode(&self.auth).ok()?.contains(&b':');
        has_password.then(|| Login::Basic(format!("Basic {}", self.auth)))
    }
}

/// Runs `docker-credential-NAME get`. An error message is worded to follow the helper's name.
async fn ask_helper(name: &str, registry: &str) -> Result<Option<Login>, String> {
    let server = match canonical(registry) {
        "docker.io" => format!("https://{}/v1/", HUB[0]),
        host => host.to_owned(),
    };

    let asked = async {
        let mut helper = tokio::process::Command::new(format!("docker-credential-{name}"))
            .arg("get")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()?;
        if let Some(mut input) = helper.stdin.take() {
            // Ignore errors, because the helper may respond without reading its input.
            let _ = input.write_all(server.as_bytes()).await;
        }
        helper.wait_with_output().await
    };

    let output = tokio::time::timeout(HELPER_WAIT, asked).await;
    let output = output.map_err(|_| format!("did not answer within {HELPER_WAIT:?}"))?;
    let output = output.map_err(|error| format!("can't be run: {error}"))?;

    match serde_json::from_slice::<HelperAnswer>(&output.stdout) {
        Ok(answer) if answer.secret.is_empty() => Ok(None),
        Ok(answer) if answer.username == TOKEN_USER => Ok(Some(Login::IdentityToken(answer.secret))),
        Ok(HelperAnswer { username, secret }) => Ok(Some(Login::Basic(format!(
            "Basic {}",
            STANDARD.encode(format!("{username}:{secret}"))
        )))),
        Err(_) if String::from_utf8_lossy(&output.stdout).contains("credentials not found") => Ok(None),
        Err(_) => Err(format!(
            "gave no credentials for {server} ({}): log in again",
            output.status
        )),
    }
}

/// The name by which credentials are found: `ghcr.io`, `https://ghcr.io/` and `https://ghcr.io/v2/` are the same
/// registry.
pub fn canonical(registry: &str) -> &str {
    let rest = registry.split_once("://").map_or(registry, |(_, rest)| rest);
    match rest.split('/').next().unwrap_or(rest) {
        host if HUB.contains(&host) => "docker.io",
        host => host,
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Credentials")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The header or the token for a repository.
    async fn login(credentials: &Credentials, repository: &str) -> Option<String> {
        let login = credentials
            .login(&format!("oci://{repository}").parse().unwrap())
            .await;
        login.map(|(Login::Basic(text) | Login::IdentityToken(text))| text)
    }

    #[tokio::test]
    async fn finds_credentials_by_all_names_that_docker_and_podman_write() {
        let text = r#"{"auths": {"https://HUB/v1/": {"auth": "bWU6YTpi"}, "ghcr.io": {"auth": "bWU6Yw=="},
            "ghcr.io/team": {"auth": "bWU6ZA=="}, "acr.io": {"auth": "MDA6", "identitytoken": "refresh"},
            "empty.io": {}, "bad.io": {"auth": "%"}}}"#;
        let credentials = Credentials::of_json(&text.replace("HUB", HUB[0]));
        for (repository, expected) in [
            ("docker.io/a/b", Some("Basic bWU6YTpi")),
            ("ghcr.io/teams/b", Some("Basic bWU6Yw==")),
            ("ghcr.io/team/b", Some("Basic bWU6ZA==")),
            ("acr.io/a", Some("refresh")),
            ("empty.io/a", None),
            ("bad.io/a", None),
        ] {
            assert_eq!(
                login(&credentials, repository).await.as_deref(),
                expected,
                "{repository}"
            );
        }
        assert!(!format!("{credentials:?}").contains("me"));
    }

    #[tokio::test]
    async fn credentials_of_one_registry_are_for_no_other() {
        let credentials = Credentials::of(HUB[0], "me", "c");
        assert_eq!(
            login(&credentials, "docker.io/a/b").await.unwrap(),
            "Basic bWU6Yw=="
        );
        assert_eq!(login(&credentials, "x.io/a").await, None);
    }
}
