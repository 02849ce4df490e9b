//! `weft token`: named tokens of the admin API over TCP.

use weft_api::{Changed, DeleteToken, PutToken, ops};
use weft_compose::token::Role;
use weft_engine::digest::Digest;

use crate::client::admin::{Answer, HostArgs};
use crate::client::applied::wait_until_applied;
use crate::commands::deploy::apply;
use crate::commands::observe::get::{self, Get, Kind};
use crate::failure::Failure;
use crate::output::{Output, print, print_json, print_stderr};

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Create a token and print its secret.
    ///
    /// The secret cannot be shown again.
    #[command(
        after_help = "Examples:\n  weft token create grafana --role reader\n  weft token create ci --role deployer:default/shop --expires 90d\n\n\
            Every host that was started with --admin accepts the token. To use it, set WEFT_TOKEN and pass\n\
            --server."
    )]
    Create {
        /// Name of the token. `weft events` attributes changes to this name.
        name: String,
        /// Role of the token: reader, deployer:NAMESPACE, deployer:NAMESPACE/APP or admin.
        #[arg(long)]
        role: Role,
        /// Also allow the token to see the payloads of calls and messages, in the apps that its role can read. An admin
        /// token can always see them.
        #[arg(long)]
        payloads: bool,
        /// Also allow the token to use `weft kv`, `weft sql` and `weft blob`. A reader can read keys and objects. A
        /// deployer has full access to the stores of its apps.
        #[arg(long)]
        stores: bool,
        /// Time after which the token expires, such as 12h or 90d. By default, the token is valid until it is revoked.
        #[arg(long, value_name = "DURATION", value_parser = lifetime)]
        expires: Option<u64>,
        #[command(flatten)]
        host: HostArgs,
    },
    /// List the tokens with their roles.
    List(HostArgs),
    /// Revoke a token on all hosts.
    Revoke {
        /// Name of the token.
        name: String,
        #[command(flatten)]
        host: HostArgs,
    },
}

pub(crate) fn run(command: Command, output: Output) -> Result<(), Failure> {
    match command {
        Command::Create {
            name,
            role,
            payloads,
            stores,
            expires,
            host,
        } => {
            // Only the digest of the secret is sent to the host.
            let secret = weft_compose::token::secret(&name, rand::random());
            let request = PutToken {
                name,
                role: role.to_string(),
                payloads,
                stores,
                expires_in_s: expires,
                digest: Digest::of(secret.as_bytes()).to_string(),
                by: None,
            };

            let client = host.client()?;
            let _: Changed = client.send(&ops::PUT_TOKEN.body(&request))?;

            if output == Output::Json {
                return print_json(
                    &serde_json::json!({ "name": request.name, "role": request.role, "token": secret }),
                );
            }

            if let Role::NamespaceDeployer(name) = &role {
                print_stderr(&format!(
                    "weft: `{name}` is treated as a namespace; for a single app, write NAMESPACE/APP"
                ));
            }
            print_stderr("weft: keep this token: it can't be shown again");
            print(&secret)
        }
        Command::List(host) => get::run(&Get::all(Kind::Tokens, host), output),
        Command::Revoke { name, host } => {
            let request = DeleteToken { name, by: None };
            let client = host.client()?;
            let changed: Answer<Changed> = client.send(&ops::DELETE_TOKEN.body(&request))?;
            apply::show(&changed, output)?;
            wait_until_applied(&client, changed.read()?.index, output)
        }
    }
}

/// Parses a duration, which may be a number of days, and returns it in seconds.
pub(super) fn lifetime(text: &str) -> Result<u64, String> {
    match text
        .trim()
        .to_ascii_lowercase()
        .strip_suffix('d')
        .and_then(|days| days.trim_end().parse::<u64>().ok())
    {
        Some(days) => Ok(days.saturating_mul(86_400)),
        None => crate::args::duration(text).map(|duration| duration.as_secs()),
    }
}
