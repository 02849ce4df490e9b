//! `weft secret`: stores, lists and deletes secrets, and manages root keys. No command returns a value.

use std::fs::File;
use std::io::IsTerminal as _;
use std::path::PathBuf;

use serde_json::json;
use weft_api::{DeleteSecret, PutSecret, Secrets, ops};
use weft_compose::SecretName;
use weft_compose::name::DEFAULT_NAMESPACE;
use weft_os::files::make_folder;
use weft_secrets::{Context, Keyring, Recipient, Secret};

use super::apply::show;
use crate::client::admin::{AdminClient, Answer, HostArgs};
use crate::commands::observe::get::{self, Get};
use crate::failure::{Exit, Failure};
use crate::output::{Output, print, print_json, print_stderr};

#[derive(Debug, clap::Args)]
pub(crate) struct SecretArgs {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// Create or update a secret.
    ///
    /// The value is read from stdin or a file, and is encrypted before it is sent. If the value is text, a trailing
    /// newline is removed. The new value takes effect immediately, without a restart.
    #[command(
        after_help = "Examples:\n  weft secret put shop/db-password < password.txt\n  weft secret put shop/tls-key --from-file key.pem\n  pass show shop/db | weft secret put db-password\n\n\
            The name of a new secret must include its app. For an existing secret, the short name is enough. A\n\
            manifest refers to the secret as ${secret:db-password} in a provider's `config`, or as\n\
            secret:db-password in an actor's `secrets`."
    )]
    Put(Put),
    /// List the names, versions and users of secrets, without values.
    List {
        #[command(flatten)]
        host: HostArgs,
    },
    /// Delete a secret.
    ///
    /// Actors lose access immediately. A provider that is already open keeps using the value, and the host reports the
    /// missing secret in `weft get conditions`.
    Delete {
        /// Name of the secret: NAMESPACE/APP/NAME, or just APP/NAME or NAME if that is unique.
        name: String,
        #[command(flatten)]
        host: HostArgs,
    },
    /// Create and show root keys, which decrypt secrets.
    Key {
        #[command(subcommand)]
        command: KeyCommand,
    },
    /// Re-encrypt all secrets with the newest root key.
    ///
    /// Run this after `weft secret key new`, once every host has the updated key file.
    Reseal {
        #[command(flatten)]
        host: HostArgs,
    },
}

#[derive(Debug, clap::Args)]
struct Put {
    /// Name of the secret: APP/NAME or NAMESPACE/APP/NAME. For an existing secret, NAME is enough if it is unique.
    name: String,
    /// File to read the value from; by default stdin.
    #[arg(long, value_name = "FILE")]
    from_file: Option<PathBuf>,
    /// Public key to encrypt with, as `weft secret key show` prints it. By default, the host is asked for the key. Set
    /// this on networks where an attacker could impersonate the host.
    #[arg(long, value_name = "KEY", env = "WEFT_PUBLIC_KEY")]
    public_key: Option<Recipient>,
    /// Store the value even if it is the address of another store, so that actors no longer reach their present data.
    #[arg(long)]
    no_copy: bool,
    #[command(flatten)]
    host: HostArgs,
}

#[derive(Debug, clap::Subcommand)]
enum KeyCommand {
    /// Add a new root key to a key file.
    ///
    /// If the file does not exist, it is created with mode 0600. The newest key encrypts new secrets, and all keys in
    /// the file can decrypt.
    #[command(
        after_help = "Examples:\n  weft secret key new --root-key lattice.key      create the first key, or rotate\n\n\
            Copy the file to every host of the lattice (`weft host --root-key FILE`), and back it up\n\
            separately from the data. Anyone who has the file can read every secret. If the file is lost, no\n\
            secret can be read."
    )]
    New(KeyFile),
    /// Print the ids of the root keys and the newest key's public key.
    Show(KeyFile),
}

#[derive(Debug, clap::Args)]
struct KeyFile {
    /// File of root keys; by default root.key in the data folder.
    #[arg(long, value_name = "FILE", env = "WEFT_ROOT_KEY_FILE")]
    root_key: Option<PathBuf>,
    /// Data folder of the host.
    #[arg(long, value_name = "DIR", default_value = ".weft", env = "WEFT_DATA")]
    data: PathBuf,
}

impl KeyFile {
    fn path(&self) -> PathBuf {
        let of_data = || weft_folder::root_key(&self.data);
        self.root_key.clone().unwrap_or_else(of_data)
    }

    /// Creates the data folder if the key file belongs there: a root key may be created before the host first starts.
    fn make_folder(&self) -> Result<(), Failure> {
        match &self.root_key {
            Some(_) => Ok(()),
            None => make_folder(&self.data).map_err(|error| {
                let text = format!(
                    "failed to create the data folder {}: {error}",
                    self.data.display()
                );
                Failure::text(Exit::Environment, text)
            }),
        }
    }
}

pub(crate) fn run(secret: SecretArgs, output: Output) -> Result<(), Failure> {
    match secret.command {
        Command::Put(command) => put(&command, output),
        Command::List { host } => get::run(
            &Get::all(crate::commands::observe::get::Kind::Secrets, host),
            output,
        ),
        Command::Delete { name, host } => {
            let body = DeleteSecret { name, by: None };
            show(&host.client()?.send(&ops::DELETE_SECRET.body(&body))?, output)
        }
        Command::Key {
            command: KeyCommand::New(file),
        } => {
            file.make_folder()?;
            key(&Keyring::add(&file.path())?, &file, output)
        }
        Command::Key {
            command: KeyCommand::Show(file),
        } => key(&Keyring::read(&file.path())?, &file, output),
        Command::Reseal { host } => {
            let resealed = host.client()?.send(&ops::RESEAL_SECRETS.request())?;
            show(&resealed, output)
        }
    }
}

fn put(put: &Put, output: Output) -> Result<(), Failure> {
    let value = read(put)?;
    let stored = store(
        &put.host.client()?,
        &put.name,
        &value,
        put.public_key.as_ref(),
        None,
        put.no_copy,
    )?;
    show(&stored, output)
}

/// Stores the next version of a secret, sealed to `recipient` or else to the host's key.
pub(crate) fn store(
    client: &AdminClient,
    name: &str,
    value: &Secret,
    recipient: Option<&Recipient>,
    by: Option<&str>,
    no_copy: bool,
) -> Result<Answer<weft_api::Changed>, Failure> {
    let known: Secrets = client.send(&ops::LIST_SECRETS.request())?;
    let (name, version) = next(name, client.namespace().unwrap_or(DEFAULT_NAMESPACE), &known)?;
    let recipient = match recipient {
        Some(recipient) => recipient.clone(),
        None => host_recipient(&known)?,
    };
    let context = Context {
        name: name.as_str(),
        version,
    };
    let sealed = recipient
        .seal(&context, value)
        .map_err(|error| Failure::new(Exit::Input, &error))?;
    let body = PutSecret {
        name,
        version,
        key: sealed.key,
        sealed: sealed.text,
        no_copy,
        by: by.map(str::to_owned),
    };
    client.send(&ops::PUT_SECRET.body(&body))
}

fn read(put: &Put) -> Result<Secret, Failure> {
    let failed = |error: std::io::Error| {
        let from = put.from_file.as_ref();
        let from = from.map_or("stdin".to_owned(), |path| path.display().to_string());
        Failure::text(
            Exit::Input,
            format!("failed to read the value from {from}: {error}"),
        )
    };
    let value = match &put.from_file {
        Some(path) => Secret::read(File::open(path).map_err(failed)?),
        None => {
            let stdin = std::io::stdin();
            if stdin.is_terminal() {
                print_stderr("weft: type the value (it is visible), then press Ctrl-D on a new line");
            }
            Secret::read(stdin.lock())
        }
    };
    let value = value.map_err(failed)?;
    if value.reveal().is_empty() {
        return Err(Failure::text(
            Exit::Input,
            "the value is empty: nothing was stored",
        ));
    }
    Ok(value)
}

/// The full name of the secret that `text` names, and its next version.
fn next(text: &str, own_namespace: &str, known: &Secrets) -> Result<(SecretName, u64), Failure> {
    let name_of = |secret: &weft_api::Secret| secret.name.parse::<SecretName>().ok();
    let refused = |error: weft_compose::NameError| Failure::new(Exit::Input, &error);

    let name: SecretName = match text.split('/').collect::<Vec<_>>()[..] {
        [namespace, app, name] => SecretName::new(namespace, app, name).map_err(refused)?,
        [app, name] => SecretName::new(own_namespace, app, name).map_err(refused)?,
        _ => {
            let mut fitting = known
                .secrets
                .iter()
                .filter_map(name_of)
                .filter(|known| known.name() == text);
            match (fitting.next(), fitting.next()) {
                (Some(name), None) => name,
                (None, _) => {
                    return Err(Failure::text(
                        Exit::Input,
                        format!(
                            "there is no secret `{text}` yet: to create a secret, include its app, as in \
                            shop/{text}"
                        ),
                    ));
                }
                (Some(one), Some(other)) => {
                    return Err(Failure::text(
                        Exit::Input,
                        format!(
                            "the secret name `{text}` is ambiguous, because it matches {one} and {other}: use \
                            the full name"
                        ),
                    ));
                }
            }
        }
    };

    let current = known
        .secrets
        .iter()
        .find(|secret| name_of(secret).as_ref() == Some(&name));
    let version = current.map_or(0, |secret| secret.version);
    Ok((name, version + 1))
}

/// The public key that the host returns to encrypt values with.
fn host_recipient(known: &Secrets) -> Result<Recipient, Failure> {
    let Some(key) = &known.key else {
        return Err(Failure::text(
            Exit::Environment,
            "the host has no root key to encrypt with: create one with `weft secret key new`, and start the hosts of the lattice with --root-key FILE",
        ));
    };
    key.public
        .parse()
        .map_err(|error: weft_secrets::RecipientError| Failure::new(Exit::Failed, &error))
}

fn key(keys: &Keyring, file: &KeyFile, output: Output) -> Result<(), Failure> {
    let public = keys.newest().map(|key| key.recipient().to_string());
    let ids: Vec<_> = keys.keys().iter().map(|key| key.id()).collect();
    let path = file.path();
    match output {
        Output::Json => print_json(&json!({ "file": path, "keys": ids, "public": public })),
        Output::Text => {
            let public = public.unwrap_or_default();
            print(&format!(
                "{}\nkeys, the newest last: {}\npublic key of the newest key: {public}",
                path.display(),
                ids.join(", ")
            ))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn next_of(text: &str) -> Result<(String, u64), String> {
        let secret = |name: &str, version| weft_api::Secret {
            name: name.to_owned(),
            version,
            key: String::new(),
            used_by: Vec::new(),
            by: String::new(),
            at: String::new(),
        };
        let known = Secrets {
            index: 1,
            key: None,
            secrets: vec![
                secret("default/shop/db", 4),
                secret("default/shop/key", 1),
                secret("default/blog/key", 2),
            ],
        };
        let next = next(text, DEFAULT_NAMESPACE, &known).map(|(name, version)| (name.to_string(), version));
        next.map_err(|failure| failure.message)
    }

    #[test]
    fn put_creates_the_first_or_the_next_version() {
        assert_eq!(next_of("db"), Ok(("default/shop/db".into(), 5)));
        assert_eq!(next_of("blog/key"), Ok(("default/blog/key".into(), 3)));
        assert_eq!(next_of("test/shop/db"), Ok(("test/shop/db".into(), 1)));
        assert!(
            next_of("key")
                .unwrap_err()
                .contains("matches default/shop/key and default/blog/key")
        );
        assert!(next_of("new").unwrap_err().contains("include its app"));
        assert!(next_of("shop/Db").is_err());
    }
}
