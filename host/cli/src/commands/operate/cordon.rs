//! `weft cordon`, `weft uncordon` and `weft delete host`: change the records about a host.

use weft_api::{Changed, Cordon, Empty, NamedHost, Op, ops};
use weft_compose::HostName;

use crate::client::admin::HostArgs;
use crate::commands::deploy::apply;
use crate::failure::Failure;
use crate::output::Output;

#[derive(Debug, clap::Args)]
pub(crate) struct HostNameArgs {
    /// Name of the host, from `weft get hosts`.
    #[arg(value_name = "HOST")]
    name: HostName,
    #[command(flatten)]
    host: HostArgs,
}

impl HostNameArgs {
    pub(crate) fn cordon(&self, output: Output) -> Result<(), Failure> {
        let request = Cordon {
            host: self.name.clone(),
            drain: false,
            by: None,
        };
        apply::show(
            &self.host.client()?.send(&ops::PUT_CORDON.body(&request))?,
            output,
        )
    }

    pub(crate) fn uncordon(&self, output: Output) -> Result<(), Failure> {
        self.delete(ops::DELETE_CORDON, output)
    }

    pub(crate) fn forget(&self, output: Output) -> Result<(), Failure> {
        self.delete(ops::FORGET_HOST, output)
    }

    fn delete(&self, op: Op<Empty, NamedHost, Changed>, output: Output) -> Result<(), Failure> {
        let request = NamedHost {
            host: self.name.clone(),
            by: None,
        };
        apply::show(&self.host.client()?.send(&op.body(&request))?, output)
    }
}
