//! `weft https`: turns automatic certificates on and off.

use std::io::{IsTerminal as _, stdin};

use weft_api::{CertificateState, Certificates, DEFAULT_ACME_DIRECTORY, EnableHttps, ops};

use crate::client::admin::HostArgs;
use crate::commands::deploy::apply::show;
use crate::confirmation::has_typed_yes;
use crate::failure::{Exit, Failure};
use crate::output::{Output, print_stderr};

#[derive(Debug, clap::Args)]
pub(crate) struct HttpsArgs {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// Obtain and renew a certificate for each host name of a route.
    ///
    /// The command lists the names that will become public, and asks you to accept the terms of the certificate
    /// authority. Port 80 of each name must lead to the hosts.
    #[command(
        after_help = "Examples:\n  weft https enable\n  weft https enable --yes\n  weft get certificates          show the state of each name"
    )]
    Enable(Enable),
    /// Stop ordering and renewing certificates. Hosts serve the present ones until these expire.
    Disable {
        #[command(flatten)]
        host: HostArgs,
    },
}

#[derive(Debug, clap::Args)]
struct Enable {
    /// URL of the authority's ACME directory. The default is the previous directory, and at first Let's Encrypt.
    #[arg(long, value_name = "URL")]
    directory: Option<String>,
    /// Redirect HTTP requests for the names that have a certificate. This is the default at first, and later the default is the
    /// previous choice. It loops behind a proxy that ends TLS, unless the hosts name it with --trusted-proxy.
    #[arg(long)]
    redirect_http: bool,
    /// Keep serving these names over HTTP too.
    #[arg(long, conflicts_with = "redirect_http")]
    no_redirect_http: bool,
    /// Accept the authority's terms without a question.
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    host: HostArgs,
}

pub(crate) fn run(https: &HttpsArgs, output: Output) -> Result<(), Failure> {
    match &https.command {
        Command::Enable(enable) => enable.run(output),
        Command::Disable { host } => show(&host.client()?.send(&ops::DISABLE_HTTPS.request())?, output),
    }
}

impl Enable {
    fn run(&self, output: Output) -> Result<(), Failure> {
        let client = self.host.client()?;
        let before: Certificates = client.send(&ops::LIST_CERTIFICATES.request())?;
        let directory = self.directory.as_deref().or(before.directory.as_deref());
        let request = EnableHttps {
            directory: directory.unwrap_or(DEFAULT_ACME_DIRECTORY).to_owned(),
            redirect_http: self.redirect_http
                || !self.no_redirect_http && (before.redirect_http || !before.enabled),
        };

        print_stderr(&consequences(&before, &request).join("\n"));
        if !self.yes {
            confirm()?;
        }

        show(&client.send(&ops::ENABLE_HTTPS.body(&request))?, output)?;
        print_stderr(
            "The leader orders certificates in the background. `weft get certificates` shows their state.",
        );
        Ok(())
    }
}

fn consequences(before: &Certificates, request: &EnableHttps) -> Vec<String> {
    let mut lines = vec!["Authorities publish every certificate. The host names of later routes will become public, and now these:".to_owned()];
    let mut notes = Vec::new();
    for certificate in &before.certificates {
        let name = &certificate.name;
        match certificate.state {
            CertificateState::File => notes.push(format!("{name} keeps its certificate from --tls.")),
            CertificateState::Ineligible => notes.push(format!(
                "{name}: {}.",
                certificate.note.as_deref().unwrap_or_default()
            )),
            _ => lines.push(format!("  {name}")),
        }
    }
    if lines.len() == 1 {
        lines.push("  none".to_owned());
    }
    lines.extend(notes);

    if !before.hosts_without_https.is_empty() {
        lines.push(format!(
            "These hosts serve no HTTPS until they are started with --https: {}.",
            before.hosts_without_https.join(", ")
        ));
    }
    if before
        .directory
        .as_ref()
        .is_some_and(|last| !before.enabled || *last != request.directory)
    {
        lines.push("All certificates will be ordered again with a new account, which counts against the authority's limits.".to_owned());
    }
    if request.redirect_http && !before.redirect_http {
        lines.push("HTTP requests for these names will be redirected to HTTPS. Add --no-redirect-http to serve both.".to_owned());
    }

    lines.push(if request.directory == DEFAULT_ACME_DIRECTORY {
        "This command accepts the Subscriber Agreement of Let's Encrypt: https://letsencrypt.org/repository/"
            .to_owned()
    } else {
        format!(
            "This command accepts the terms of the authority at {}",
            request.directory
        )
    });
    lines
}

fn confirm() -> Result<(), Failure> {
    let refused = |reason: &str| {
        Err(Failure::text(
            Exit::Input,
            format!("nothing was changed: {reason}"),
        ))
    };
    if !stdin().is_terminal() {
        return refused("accept the terms with --yes");
    }

    print_stderr("Type `yes` to continue:");
    if !has_typed_yes() {
        return refused("the terms were not accepted");
    }
    Ok(())
}
