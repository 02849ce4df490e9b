//! `weft quota`: limits the resources that a namespace may use on each host.

use weft_api::{DeleteQuota, PutQuota, ops};

use crate::args::bytes;
use crate::client::admin::HostArgs;
use crate::commands::deploy::apply::show;
use crate::failure::Failure;
use crate::output::Output;

#[derive(Debug, clap::Args)]
pub(crate) struct QuotaArgs {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// Set the quota of a namespace.
    ///
    /// This replaces the whole existing quota. A limit that you omit is unlimited.
    #[command(
        after_help = "Examples:\n  weft quota put press --messages-per-s 500 --connections 20\n  weft quota put press --object-bytes-per-s 10MiB\n  weft get quotas                list quotas and rejections\n\n\
            Each host enforces the quota separately. Operations that exceed a quota are rejected, not queued."
    )]
    Put(Put),
    /// Delete the quota of a namespace.
    Delete {
        /// Name of the namespace.
        #[arg(id = "of", value_name = "NAMESPACE")]
        namespace: String,
        #[command(flatten)]
        host: HostArgs,
    },
}

#[derive(Debug, clap::Args)]
struct Put {
    /// Name of the namespace.
    #[arg(id = "of", value_name = "NAMESPACE")]
    namespace: String,
    /// Number of messages and messaging requests that the namespace's actors may send per second.
    #[arg(long, value_name = "N")]
    messages_per_s: Option<u64>,
    /// Bytes that the namespace's actors may write to blob stores per second, such as 10MiB. A write that has started
    /// is allowed to finish.
    #[arg(long, value_name = "SIZE", value_parser = bytes)]
    object_bytes_per_s: Option<u64>,
    /// Total number of connections that the namespace's providers may open. A Postgres or Redis provider counts as its
    /// `connections` setting, and a NATS provider counts as one.
    #[arg(long, value_name = "N")]
    connections: Option<u64>,
    #[command(flatten)]
    host: HostArgs,
}

pub(crate) fn run(quota: &QuotaArgs, output: Output) -> Result<(), Failure> {
    let changed = match &quota.command {
        Command::Put(put) => {
            let body = PutQuota {
                namespace: put.namespace.clone(),
                messages_per_s: put.messages_per_s,
                object_bytes_per_s: put.object_bytes_per_s,
                connections: put.connections,
                by: None,
            };
            put.host.client()?.send(&ops::PUT_QUOTA.body(&body))?
        }
        Command::Delete { namespace, host } => {
            let body = DeleteQuota {
                namespace: namespace.clone(),
                by: None,
            };
            host.client()?.send(&ops::DELETE_QUOTA.body(&body))?
        }
    };
    show(&changed, output)
}
