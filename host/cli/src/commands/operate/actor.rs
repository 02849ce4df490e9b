//! `weft actor`: places actors on hosts.

use weft_api::ops;
use weft_compose::HostName;

use crate::client::admin::HostArgs;
use crate::commands::deploy::apply::show;
use crate::failure::Failure;
use crate::output::Output;

#[derive(Debug, clap::Args)]
pub(crate) struct Actor {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// Place an actor on a host.
    ///
    /// By default, an actor runs on every host. Once it is placed, it runs only on the hosts where it is placed.
    #[command(
        after_help = "Examples:\n  weft actor place catalog --host eu-1\n  weft actor place shop/catalog --host eu-2"
    )]
    Place(Placement),
    /// Remove an actor's placement from a host.
    ///
    /// When its last placement is removed, the `placement` in the manifest applies again. Without one, the actor runs
    /// on every host.
    #[command(after_help = "Examples:\n  weft actor unplace catalog --host eu-1")]
    Unplace(Placement),
}

#[derive(Debug, clap::Args)]
struct Placement {
    /// Name of the actor: NAMESPACE/APP/ACTOR, or just APP/ACTOR or ACTOR if that is unique.
    actor: String,
    /// Name of the host, from `weft get hosts`. The host may be offline.
    #[arg(long = "host", value_name = "NAME")]
    name: HostName,
    #[command(flatten)]
    host: HostArgs,
}

pub(crate) fn run(actor: &Actor, output: Output) -> Result<(), Failure> {
    let (op, placement) = match &actor.command {
        Command::Place(placement) => (ops::PUT_PLACEMENT, placement),
        Command::Unplace(placement) => (ops::DELETE_PLACEMENT, placement),
    };
    let body = weft_api::Placement {
        actor: placement.actor.clone(),
        host: placement.name.clone(),
        by: None,
    };
    show(&placement.host.client()?.send(&op.body(&body))?, output)
}
