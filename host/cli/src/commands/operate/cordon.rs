//! `weft cordon`, `weft uncordon` and `weft delete host`: change the records about a host.

use http::Method;
use weft_api::{Cordon, NamedHost};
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
            &self.host.client()?.send(Method::PUT, "/v1/cordons", &request)?,
            output,
        )
    }

    pub(crate) fn uncordon(&self, output: Output) -> Result<(), Failure> {
        self.delete("/v1/cordons", output)
    }

    pub(crate) fn forget(&self, output: Output) -> Result<(), Failure> {
        self.delete("/v1/hosts", output)
    }

    fn delete(&self, path: &str, output: Output) -> Result<(), Failure> {
        let request = NamedHost {
            host: self.name.clone(),
            by: None,
        };
        apply::show(&self.host.client()?.send(Method::DELETE, path, &request)?, output)
    }
}
