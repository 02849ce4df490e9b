//! `weft plan`: shows what a deploy would change.

use std::path::PathBuf;

use serde_json::json;
use weft_api::{Changed, Rehearsal, Rehearse, ops};

use super::apply;
use crate::app_args::{OverrideArgs, RegistryArgs};
use crate::client::admin::{Answer, HostArgs};
use crate::failure::{Exit, Failure};
use crate::output::{Output, print, print_json, with_progress};
use crate::table::text;

/// The exit code of `--exit-code` if something would change. It matches `git diff --exit-code`.
pub(crate) const CHANGES: u8 = 1;

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  weft plan\n  weft plan app.yaml --exit-code         exit code 1 if something would change\n  weft deploy app.yaml --expect 42       deploy it if nobody has changed the app since the plan\n\n\
        The output is a diff between the deployed manifest and the file. It shows components as digests\n\
        and secrets as ***. Components that the host is missing are uploaded, so that it can check the\n\
        links."
)]
pub(crate) struct Plan {
    /// Manifest (.yaml) or component (.wasm, oci://...). Without a file, the command finds app.yaml in this folder or
    /// above it, and first builds what has changed.
    #[arg(value_name = "FILE")]
    file: Option<PathBuf>,
    /// Exit with code 1 if something would change.
    #[arg(long)]
    pub(crate) exit_code: bool,
    /// Also replay recent recordings on the new revision. The exit code is 1 if a call that succeeded now fails, or
    /// if no recorded call can be judged.
    #[arg(long)]
    rehearse: bool,
    /// Show the plan even if `protectCallers` would refuse the deploy.
    #[arg(long)]
    break_callers: bool,
    /// Show the plan even if actors would no longer reach their present data.
    #[arg(long)]
    no_copy: bool,
    #[command(flatten)]
    overrides: OverrideArgs,
    #[command(flatten)]
    registries: RegistryArgs,
    #[command(flatten)]
    host: HostArgs,
}

/// Returns whether something would change.
pub(crate) fn run(plan: &Plan, output: Output) -> Result<bool, Failure> {
    let client = plan.host.client_for(plan.file.as_deref())?;
    let file = apply::given_or_built(plan.file.as_deref(), plan.overrides.get())?;

    let apply::Prepared {
        mut request, source, ..
    } = apply::prepare(
        &client,
        (&file, plan.overrides.get()),
        &plan.registries.settings(),
        output,
    )?;
    request.dry_run = true;
    request.break_callers = plan.break_callers;
    request.no_copy = plan.no_copy;

    let planning = || client.send(&ops::DEPLOY.body(&request));
    let mut answer: Answer<Changed> = with_progress("planning", output, planning)
        .map_err(|failure| source.locate(failure, &request.manifest))?;
    let planned = answer.read()?;
    match output {
        Output::Json => {}
        Output::Text if planned.changed => show(&planned)?,
        Output::Text => print("no changes")?,
    }

    let rehearsing = || client.send(&ops::REHEARSE.body(&Rehearse { deploy: request }));
    let rehearsal: Option<Rehearsal> = plan
        .rehearse
        .then(|| with_progress("rehearsing", output, rehearsing))
        .transpose()?;
    if let Some(rehearsal) = &rehearsal {
        match output {
            Output::Json => answer.json["rehearsal"] = json!(rehearsal),
            Output::Text => print(&String::from_iter(
                rehearsal.lines().iter().map(|line| format!("\n{}", text(line))),
            ))?,
        }
    }

    if output == Output::Json {
        print_json(&answer.json)?;
    }

    if rehearsal.as_ref().is_some_and(|rehearsal| rehearsal.broken > 0) {
        let text = format!(
            "the new revision breaks recorded calls: `weft replay ID --with {}` shows how",
            file.display()
        );
        return Err(Failure::text(Exit::Failed, text));
    }
    if let Some(reason) =
        rehearsal.and_then(|rehearsal| rehearsal.failure().or_else(|| rehearsal.lack_of_evidence()))
    {
        return Err(Failure::text(Exit::Failed, text(&reason)));
    }

    if let Some(index) = planned
        .app_index
        .filter(|_| planned.changed && output == Output::Text)
    {
        // Print only the flag, because a complete command would have to repeat all flags of this command.
        print(&format!(
            "\nto make `weft deploy` fail if the app changes after this plan, add: --expect {index}"
        ))?;
    }

    Ok(planned.changed)
}

/// Prints the diff of the manifests, the changes of exported interfaces, and a summary.
pub(crate) fn show(planned: &Changed) -> Result<(), Failure> {
    let difference = planned.difference.as_deref().unwrap_or_default().trim_end();
    let summary = planned.summary.join("\n");
    let interfaces: Vec<_> = planned
        .interfaces
        .iter()
        .map(|change| format!("interface of {}", text(change)))
        .collect();
    let interfaces = interfaces.join("\n");
    let parts = [difference, &interfaces, &summary].into_iter();
    let parts: Vec<_> = parts.filter(|part| !part.is_empty()).collect();
    print(&parts.join("\n\n"))?;
    apply::print_warnings_and_conditions(planned);
    Ok(())
}
