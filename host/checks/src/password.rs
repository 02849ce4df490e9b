//! Finds the password in an option of a provider or in a variable, so that a deploy can seal it, and says which secrets must stay.

use percent_encoding::percent_decode_str;
use weft_compose::credentials::{self, HIDDEN};
use weft_compose::revision::{RevisionRecord, manifest_of};
use weft_compose::secret::{Template, encode_for_url, has_reference};
use weft_compose::{Manifest, ProviderRecord, SecretName};

/// Begins the names of the secrets that have the passwords of an app's manifests. A number follows.
pub const PASSWORD: &str = "manifest-password-";

/// A variable whose name ends like this has a credential as its whole value.
const SECRET_VARIABLES: [&str; 12] = [
    "PASSWORD",
    "PASSWD",
    "_PASS",
    "_PWD",
    "SECRET_KEY_BASE",
    "SECRET",
    "TOKEN",
    "API_KEY",
    "ACCESS_KEY",
    "SECRET_KEY",
    "PRIVATE_KEY",
    "SIGNING_KEY",
];

/// The part of an option's text that a secret replaces.
#[derive(Debug, PartialEq)]
pub struct Password {
    /// The text before it.
    pub before: String,
    /// The value of the secret.
    pub value: String,
    /// The text after it.
    pub after: String,
}

impl Password {
    /// Finds a credential in a variable. Its value can be any text, so only its name or an address reveals one.
    pub fn of_variable(name: &str, text: &str) -> Option<Result<Self, &'static str>> {
        let name = name.to_ascii_uppercase();
        let is_credential = SECRET_VARIABLES.iter().any(|end| name.ends_with(end))
            && !text.is_empty()
            && !has_reference(text);
        let is_address = text.contains("://") && !text.contains(char::is_whitespace)
            || text.to_ascii_lowercase().contains("password=");

        match (is_credential, is_address) {
            (true, _) => Self::find("password", text),
            (false, true) => Self::find("url", text),
            (false, false) => None,
        }
    }

    /// Whether a value of an actor's `config` has a credential. Such a value cannot be sealed, so only a clear sign counts.
    pub fn is_in_setting(key: &str, text: &str) -> bool {
        let letters = |name: &str| name.to_ascii_uppercase().replace(['-', '.', '_'], "");
        let has_secret_name = SECRET_VARIABLES
            .iter()
            .any(|end| !end.starts_with('_') && letters(key).ends_with(&letters(end)));
        let is_plain = text.is_empty()
            || text.parse::<bool>().is_ok()
            || text.parse::<u32>().is_ok()
            || text.starts_with(['/', '-']);

        match text.split_once("://") {
            Some((_, address)) => {
                let authority = address.split(['/', '?', '#']).next().unwrap_or_default();
                authority
                    .rsplit_once('@')
                    .is_some_and(|(login, _)| login.contains(':'))
            }
            None => has_secret_name && !is_plain,
        }
    }

    /// Like [`Self::is_in_setting`], for the arguments of an actor.
    pub fn is_in_arguments(args: &[String]) -> bool {
        let joined = args.iter().map(|arg| arg.split_once('=').unwrap_or(("", arg)));
        let separate = args
            .array_windows()
            .filter(|[flag, _]| flag.starts_with('-') && !flag.contains('='));

        joined
            .chain(separate.map(|[flag, value]| (flag.as_str(), value.as_str())))
            .any(|(key, text)| Self::is_in_setting(key, text))
    }

    /// Finds the only credential in a URL, so that the address stays readable. Otherwise the whole text is the secret.
    pub fn find(option: &str, text: &str) -> Option<Result<Self, &'static str>> {
        let shown = credentials::shown(option, text);
        // The checks of the deploy reject a manifest that was printed without its passwords.
        if shown == text || text.contains(HIDDEN) {
            return None;
        }

        let in_url = shown.split_once(HIDDEN).and_then(|(before, after)| {
            let encoded = text.strip_circumfix(before, after)?;
            let value = percent_decode_str(encoded).decode_utf8().ok()?.into_owned();
            let is_url = format!("{before}${{secret:a}}{after}")
                .parse::<Template>()
                .is_ok()
                && !before.is_empty();
            (is_url && encode_for_url(&value) == encoded).then(|| Self {
                before: before.to_owned(),
                value,
                after: after.to_owned(),
            })
        });

        let whole = || {
            let template = text.parse::<Template>().map_err(drop)?;
            let value = template.expand(|_| Err(()))?;
            Ok(Self {
                before: String::new(),
                value,
                after: String::new(),
            })
        };
        let mixed =
            |()| "which cannot be sealed beside a reference to a secret: put the whole value into one secret";
        Some(in_url.map_or_else(whole, Ok).map_err(mixed))
    }
}

/// Why the secret `name` must not be deleted. Nothing could tell afterwards whether its next value leads to the same store, or
/// is the password that a retained revision means.
pub fn need_for<'a>(
    name: &SecretName,
    providers: impl Iterator<Item = &'a ProviderRecord>,
    deployed: Option<&Manifest>,
    retained: &[RevisionRecord],
) -> Option<String> {
    let (app, reference) = (name.app_name(), format!("${{secret:{}}}", name.name()));
    let names_server = |url: &String| {
        url.rsplit('@')
            .next()
            .is_some_and(|server| server.contains(&reference))
    };

    let mut stores = providers.filter(|record| record.name.app_name() == app && record.capability.is_store());
    if let Some(store) = stores.find(|record| record.config.get("url").is_some_and(names_server)) {
        return Some(format!(
            "{name} has the address of {}: give the secret another value, or first deploy the app without it",
            store.name
        ));
    }

    let revisions = retained
        .chunk_by(|one, next| one.revision == next.revision)
        .filter_map(manifest_of);
    let mut texts = revisions.chain(deployed.map(Manifest::to_yaml));
    let is_needed = name.name().starts_with(PASSWORD) && texts.any(|text| text.contains(&reference));
    is_needed.then(|| format!("a deployed or retained revision needs {name}: to end its use, change that password on its server and in the manifest"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sealed_option_shows_no_credential_and_expands_to_its_text() {
        for (option, text, keeps_address) in [
            ("url", "postgres://app:sesame@db/shop?sslmode=require", true),
            ("url", "redis://:s%40same@cache", true),
            ("url", "nats://sesame@one", true),
            ("url", "redis://:ses!me@cache", false),
            ("url", "nats://a:sesame@one nats://a:sesame@two", false),
            ("url", "host=db password=sesame", false),
            ("token", "ses$${ame", false),
        ] {
            let Password { before, value, after } = Password::find(option, text).unwrap().unwrap();
            let sealed = format!("{before}${{secret:a}}{after}");
            assert_eq!(
                (Password::find(option, &sealed), !before.is_empty()),
                (None, keeps_address),
                "{text}"
            );

            let expanded = sealed
                .parse::<Template>()
                .unwrap()
                .expand(|_| Ok::<_, ()>(value.as_str()));
            assert_eq!(expanded.unwrap(), text.replace("$${", "${"));
        }
    }

    #[test]
    fn variable_is_sealed_only_if_its_name_or_its_url_shows_a_credential() {
        for (name, text, sealed) in [
            ("DB_PASSWORD", "sesame", Some("sesame")),
            ("api_token", "a b", Some("a b")),
            ("DATABASE_URL", "postgres://app:sesame@db/shop", Some("sesame")),
            ("DSN", "host=db password=sesame", Some("host=db password=sesame")),
            ("DB_PASSWORD", "", None),
            ("DB_PASSWORD", "${secret:a}", None),
            ("PASSWORD_LENGTH", "8", None),
            ("SENDER", "shop@example.com", None),
            ("ORIGIN", "https://example.com/a?b=c", None),
        ] {
            let found = Password::of_variable(name, text).map(|found| found.unwrap().value);
            assert_eq!(found.as_deref(), sealed, "{name}={text}");
        }
    }

    #[test]
    fn setting_has_a_credential_only_if_its_key_or_its_url_shows_one() {
        for (key, text, has_one) in [
            ("api-key", "sesame", true),
            ("db.password", "sesame", true),
            ("apiKey", "sesame", true),
            ("database", "postgres://app:sesame@db/shop", true),
            ("require-token", "true", false),
            ("max-token", "100000", false),
            ("reset-password", "/account/reset", false),
            ("profile", "https://example.com/a:b/@alice", false),
            ("password-file", "key.txt", false),
        ] {
            assert_eq!(Password::is_in_setting(key, text), has_one, "{key}: {text}");
            for args in [
                vec![format!("--{key}={text}")],
                vec![format!("--{key}"), text.to_owned()],
            ] {
                assert_eq!(Password::is_in_arguments(&args), has_one, "{args:?}");
            }
        }
    }

    #[test]
    fn option_without_a_credential_stays_and_a_mixed_one_is_refused() {
        for text in [
            "postgres://app@db/shop",
            "redis://:${secret:a}@cache",
            "${secret:a}",
        ] {
            assert_eq!(Password::find("url", text), None);
        }
        assert!(
            Password::find("url", "nats://a:ses!me@${secret:host}")
                .unwrap()
                .is_err()
        );
    }
}
