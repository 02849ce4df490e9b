//! `weft link`: changes the target of an actor's import at run time.

use http::Method;
use weft_api::{DeleteLink, LinkTo, PutLink};
use weft_compose::{AllowPattern, LinkKey};

use super::apply::show;
use crate::args::allow;
use crate::client::admin::HostArgs;
use crate::failure::{Exit, Failure};
use crate::output::Output;

#[derive(Debug, clap::Args)]
pub(crate) struct Link {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// Link an actor's import to a provider, to another actor, or to HTTP addresses.
    ///
    /// New invocations use the new target, running ones finish on the old one. The link lasts until a changed manifest
    /// of the app is deployed, and `weft get links` shows it as drift.
    #[command(
        after_help = "Examples:\n  weft link put catalog wasi:keyvalue --to scratch\n  weft link put catalog wasi:keyvalue --to goods --bucket items\n  weft link put catalog wasi:keyvalue --link-name cache --to scratch\n  weft link put orders shop:pricing/pricing --to pricing-sale\n  weft link put orders wasi:http/outgoing-handler --allow https://api.example.com --allow http://127.0.0.1:9000\n\nShort names are looked up in the actor's own app first."
    )]
    Put(Put),
    /// Delete a link. Calls through it fail until it is put again, or a changed manifest of the app is deployed.
    #[command(after_help = "Examples:\n  weft link delete orders wasi:http/outgoing-handler")]
    Delete(Delete),
}

#[derive(Debug, clap::Args)]
struct Put {
    /// Actor whose import is linked; a short name if it is unique.
    actor: String,
    /// Import to link: wasi:keyvalue for all interfaces of a package, shop:pricing/pricing for one.
    interface: LinkKey,
    #[command(flatten)]
    named: Named,
    /// Provider or actor that serves the import.
    #[arg(
        long,
        value_name = "NAME",
        required_unless_present = "allow",
        conflicts_with = "allow"
    )]
    to: Option<String>,
    /// Bucket that the actor gets, whichever name it opens.
    #[arg(long, requires = "to")]
    bucket: Option<String>,
    /// Share keys with other apps that use the provider.
    #[arg(long, requires = "to")]
    shared: bool,
    /// Address that HTTP requests may go to, for example https://api.example.com; may be repeated.
    #[arg(long, value_name = "URL", value_parser = allow)]
    allow: Vec<AllowPattern>,
    #[command(flatten)]
    host: HostArgs,
}

#[derive(Debug, clap::Args)]
struct Delete {
    /// Actor whose link is deleted; a short name if it is unique.
    actor: String,
    /// Import of the link, as `weft get links` shows it.
    interface: LinkKey,
    #[command(flatten)]
    named: Named,
    #[command(flatten)]
    host: HostArgs,
}

#[derive(Debug, clap::Args)]
struct Named {
    /// Name of the link, for actors that choose links by name; the same as INTERFACE#NAME.
    #[arg(long, value_name = "NAME")]
    link_name: Option<String>,
}

impl Named {
    fn key(&self, given: &LinkKey) -> Result<LinkKey, Failure> {
        match &self.link_name {
            Some(name) => LinkKey::named(given.interface.clone(), name)
                .map_err(|error| Failure::new(Exit::Input, &error)),
            None => Ok(given.clone()),
        }
    }
}

pub(crate) fn run(link: &Link, output: Output) -> Result<(), Failure> {
    let changed = match &link.command {
        Command::Put(put) => {
            let to = match &put.to {
                Some(name) => LinkTo {
                    name: Some(name.clone()),
                    bucket: put.bucket.clone(),
                    shared: put.shared,
                    ..LinkTo::default()
                },
                None => LinkTo {
                    allow: Some(put.allow.clone()),
                    ..LinkTo::default()
                },
            };
            let body = PutLink {
                actor: put.actor.clone(),
                interface: put.named.key(&put.interface)?,
                to,
                by: None,
            };
            put.host.client()?.send(Method::PUT, "/v1/links", &body)?
        }
        Command::Delete(delete) => {
            let body = DeleteLink {
                actor: delete.actor.clone(),
                interface: delete.named.key(&delete.interface)?,
                by: None,
            };
            delete.host.client()?.send(Method::DELETE, "/v1/links", &body)?
        }
    };
    show(&changed, output)
}
