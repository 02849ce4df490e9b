//! The token of an invitation: `weft-ROLE-AUTHORITY-SECRET`.

use std::fmt;
use std::str::FromStr;

use weft_authority::certificates::sha256;

/// A token. The roster stores only its digest, which covers the role too.
#[derive(Clone)]
pub struct Token {
    /// The name of the role, from which the joining machine knows what to prepare.
    pub role: String,
    /// The SHA-256 of the authority's certificate.
    pub(crate) authority: String,
    secret: String,
}

impl Token {
    pub(crate) fn new(role: &str, authority: String) -> Self {
        Self {
            role: role.to_owned(),
            authority,
            secret: format!("{:032x}", rand::random::<u128>()),
        }
    }

    pub(crate) fn digest(&self) -> String {
        sha256(self.to_string().as_bytes())
    }

    /// Whether the token admits a server.
    pub fn is_for_server(&self) -> bool {
        self.role == "server"
    }

    /// Whether the token admits a machine that runs a host.
    pub fn is_for_machine(&self) -> bool {
        self.is_for_server() || self.role == "host"
    }
}

impl fmt::Display for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "weft-{}-{}-{}", self.role, self.authority, self.secret)
    }
}

impl FromStr for Token {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        // A terminal or a mail program may have wrapped the line.
        let text = String::from_iter(text.split_whitespace()).to_ascii_lowercase();
        let is_hex = |part: &str, len| part.len() == len && part.bytes().all(|byte| byte.is_ascii_hexdigit());

        match Vec::from_iter(text.split('-'))[..] {
            ["weft", role, authority, secret] if is_hex(authority, 64) && is_hex(secret, 32) => Ok(Self {
                role: role.to_owned(),
                authority: authority.to_owned(),
                secret: secret.to_owned(),
            }),
            _ => Err(
                "the token is incomplete or malformed: copy the whole token that `weft lattice invite` has printed",
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_survives_wrapping_but_not_cutting_or_another_role() {
        let token = Token::new("host", sha256(b"authority"));
        let text = token.to_string();
        let digest = |text: &str| text.parse().map(|token: Token| token.digest());

        let wrapped = format!(" {}\r\n  {}\n", &text[..50], text[50..].to_uppercase());
        assert_eq!(digest(&wrapped), Ok(token.digest()));
        assert!(digest(&text[..text.len() - 1]).is_err());
        assert_ne!(digest(&text.replace("host", "server")), Ok(token.digest()));
    }
}
