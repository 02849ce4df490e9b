//! Named tokens of the admin API.

use weft_compose::deploy::Change;
use weft_compose::diff::Sign;
use weft_compose::encoding::encode;
use weft_compose::key;
use weft_compose::name::is_label;
use weft_compose::token::TokenRecord;

use super::{DeployError, Deployed, Deployer};

/// Maximum number of tokens, because every host keeps all tokens in memory.
const TOKENS_MAX: usize = 10_000;
/// Maximum length of a name in bytes. A forwarded request must fit the names of the sender and the host in 64
/// characters.
const NAME_LEN_MAX: usize = 32;

impl Deployer {
    /// Creates a token.
    ///
    /// # Errors
    /// [`DeployError`]; nothing was changed.
    pub async fn put_token(&self, name: &str, token: &TokenRecord) -> Result<Deployed, DeployError> {
        let refused = |text: String| Err(DeployError::refused(text));
        if !is_label(name) || name.len() > NAME_LEN_MAX {
            return refused(format!(
                "a token's name must be 1 to {NAME_LEN_MAX} lower-case letters, digits or inner hyphens"
            ));
        }

        let desired = self.desired().await?;
        if desired.tokens.contains_key(name) {
            return refused(format!(
                "the token `{name}` exists: revoke it first, or choose another name"
            ));
        }
        if desired.tokens.len() >= TOKENS_MAX {
            return refused(format!(
                "the limit of {TOKENS_MAX} tokens is reached: revoke a token first"
            ));
        }

        let mut change = Change::default();
        change.expects.push((key::token(name), None));
        change.puts.push((key::token(name), encode(token)));

        let rights = [token.role.to_string()]
            .into_iter()
            .chain(token.payloads.then(|| "payloads".to_owned()))
            .chain(token.stores.then(|| "stores".to_owned()))
            .chain(token.expiry.as_ref().map(|expiry| format!("until {}", expiry.at)));
        change
            .summary
            .push(Sign::Added, format!("token {name}"), rights.collect());

        self.write_once(&change, desired.index, &token.by).await
    }

    /// Revokes a token.
    ///
    /// # Errors
    /// [`DeployError`]; nothing was changed.
    pub async fn delete_token(&self, name: &str, by: &str) -> Result<Deployed, DeployError> {
        let desired = self.desired().await?;
        if !desired.tokens.contains_key(name) {
            return Err(DeployError::refused(
                "no token has this name: `weft token list` lists all tokens",
            ));
        }
        let mut change = Change::default();
        change.deletes.push(key::token(name));
        change
            .summary
            .push(Sign::Removed, format!("token {name}"), Vec::new());
        self.write_once(&change, desired.index, by).await
    }
}
