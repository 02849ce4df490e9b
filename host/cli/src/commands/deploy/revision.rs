//! `weft history` and `weft rollback`: the revisions of an app.

use weft_api::{ByName, Changed, Revision, Revisions, RollBack, ops};

use super::{apply, plan};
use crate::client::admin::{Answer, HostArgs};
use crate::client::applied::wait_until_applied;
use crate::failure::Failure;
use crate::output::{Output, print, print_json, with_progress};
use crate::table::{Column, or_dash, sender, table, whole_seconds};

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  weft history shop\n  weft get app shop --manifest --revision 7\n\n\
        Weft keeps the current revision and the 10 revisions before it, including their components."
)]
pub(crate) struct History {
    /// Name of the app: NAMESPACE/APP, or just APP if that is unique.
    app: String,
    #[command(flatten)]
    host: HostArgs,
}

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  weft rollback shop\n  weft rollback shop --to 7\n  weft rollback shop --dry-run\n\n\
        A rollback creates a new revision with the code, limits, configuration, links and triggers of the\n\
        earlier revision. It does not change secrets or the data in stores."
)]
pub(crate) struct Rollback {
    /// Name of the app: NAMESPACE/APP, or just APP if that is unique.
    app: String,
    /// Number of the revision to roll back to, from `weft history`. Defaults to the previous revision.
    #[arg(long, value_name = "NUMBER")]
    to: Option<u64>,
    /// Show what would change, without deploying it.
    #[arg(long)]
    dry_run: bool,
    /// Make the change even if it breaks a caller in another app or strands stored jobs, which `protectCallers` refuses.
    #[arg(long)]
    break_callers: bool,
    #[command(flatten)]
    host: HostArgs,
}

const REVISIONS: &[Column<Revision>] = &[
    ("REVISION", |revision| revision.revision.to_string()),
    ("VERSION", |revision| or_dash(revision.version.as_ref())),
    ("BY", |revision| sender(&revision.by)),
    ("AT", |revision| whole_seconds(&revision.at)),
    ("", |revision| {
        if revision.current {
            "current".to_owned()
        } else {
            String::new()
        }
    }),
];

pub(crate) fn history(history: &History, output: Output) -> Result<(), Failure> {
    let request = ops::LIST_REVISIONS.query(&ByName::new(&history.app));
    let answer: Answer<Revisions> = history.host.client()?.get_state(&request)?;
    match output {
        Output::Json => print_json(&answer.json),
        Output::Text => print(&table(REVISIONS, &answer.read()?.revisions)),
    }
}

pub(crate) fn roll_back(rollback: &Rollback, output: Output) -> Result<(), Failure> {
    let client = rollback.host.client()?;
    let request = RollBack {
        app: rollback.app.clone(),
        to: rollback.to,
        by: None,
        dry_run: rollback.dry_run,
        break_callers: rollback.break_callers,
    };
    let rolling = || client.send(&ops::ROLL_BACK.body(&request));
    let changed: Answer<Changed> = with_progress("rolling back", output, rolling)?;
    match changed.read()? {
        planned if planned.difference.is_some() && planned.changed && output == Output::Text => {
            plan::show(&planned)
        }
        _ if rollback.dry_run => apply::show(&changed, output),
        Changed { index, .. } => {
            apply::show(&changed, output)?;
            wait_until_applied(&client, index, output)?;
            super::hosts::check_app(&client, &rollback.app)
        }
    }
}
