//! Credentials, and the login that a client derives from them.

use std::io;
use std::path::{Path, PathBuf};

use async_nats::ServerAddr;
use nkeys::KeyPair;
use percent_encoding::percent_decode_str;

/// The credentials of a connection.
#[derive(Clone, Default, PartialEq, Eq)]
pub enum Auth {
    /// No credentials.
    #[default]
    None,
    /// With a token.
    Token(String),
    /// With a name and a password.
    Password {
        /// The name.
        user: String,
        /// The password.
        password: String,
    },
    /// With the seed of an nkey of the user kind (`SU...`).
    Nkey(String),
    /// With a credentials file: a user's JWT and its seed. It is read for each connection.
    Credentials(PathBuf),
}

impl Auth {
    /// The answer to a server's `nonce`.
    pub(crate) fn answer(&self, nonce: &[u8]) -> io::Result<async_nats::Auth> {
        let sign = |key: KeyPair| key.sign(nonce).map(Some).map_err(io::Error::other);
        let mut answer = async_nats::Auth::new();
        match self {
            Self::None => {}
            Self::Token(token) => answer.token = Some(token.clone()),
            Self::Password { user, password } => {
                (answer.username, answer.password) = (Some(user.clone()), Some(password.clone()));
            }
            Self::Nkey(seed) => {
                let key = key_of(seed)?;
                (answer.nkey, answer.signature) = (Some(key.public_key()), sign(key)?);
            }
            Self::Credentials(path) => {
                let (jwt, key) = read_credentials(path)?;
                (answer.jwt, answer.signature) = (Some(jwt), sign(key)?);
            }
        }
        Ok(answer)
    }
}

/// Splits the URL of a server into its address and its credentials, which are `USER:PASSWORD@`, `TOKEN@` or none. The
/// address has no credentials, so it can be logged. A bare `HOST:PORT` is accepted, as NATS's own tools accept it.
pub fn split_url(text: &str) -> Option<(ServerAddr, Auth)> {
    let mut url = text.trim().parse::<ServerAddr>().ok()?.into_inner();
    url.host_str().filter(|host| !host.is_empty())?;
    let decoded = |text| Some(percent_decode_str(text).decode_utf8().ok()?.into_owned());
    let login = match (url.username(), url.password()) {
        ("", None) => Auth::None,
        (token, None) => Auth::Token(decoded(token)?),
        (user, Some(password)) => Auth::Password {
            user: decoded(user)?,
            password: decoded(password)?,
        },
    };
    url.set_password(None).ok()?;
    url.set_username("").ok()?;
    Some((ServerAddr::from_url(url).ok()?, login))
}

fn key_of(seed: &str) -> io::Result<KeyPair> {
    KeyPair::from_seed(seed).map_err(|_| io::Error::other("the seed of the nkey is not valid"))
}

/// The JWT and the key, each of which follows a line of dashes and `BEGIN`.
pub(crate) fn read_credentials(path: &Path) -> io::Result<(String, KeyPair)> {
    let text = std::fs::read_to_string(path)?;
    let mut lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
    let mut block = |what: &str| {
        lines
            .find(|line| line.contains("---") && line.contains("BEGIN"))
            .and_then(|_| lines.next())
            .ok_or_else(|| io::Error::other(format!("the credentials file has no {what}")))
    };
    Ok((block("JWT")?.to_owned(), key_of(block("seed")?)?))
}
