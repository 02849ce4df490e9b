//! `weft fault` and `weft get faults`.

use std::time::Duration;

use weft_api::{DeleteFault, InjectedFault, PutFault, ops};
use weft_compose::injection::{FaultHeader, InjectedFailure};
use weft_compose::rollout::Percent;
use weft_compose::units::duration_text;

use crate::args::duration;
use crate::client::admin::HostArgs;
use crate::commands::deploy::apply::show;
use crate::failure::{Exit, Failure};
use crate::output::Output;
use crate::table::{Column, moment, or_dash, sender, text};

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  weft fault api shop:api/recommendations --fail 20% --delay 300ms --for 5m\n  weft fault catalog wasi:keyvalue --fail 100% --header x-chaos\n  weft fault api --stop                      end all faults of an actor\n  weft get faults\n\n\
        The fault applies on all hosts, and ends automatically. A fault in an interface of a provider\n\
        applies to all of the actor's operations of that capability."
)]
pub(crate) struct Fault {
    /// Actor whose calls are affected.
    actor: String,
    /// Linked interface or package, such as wasi:keyvalue or shop:api/pricing.
    #[arg(required_unless_present = "stop")]
    interface: Option<String>,
    #[command(flatten)]
    effect: Effect,
    /// How long the fault lasts, up to 24h.
    #[arg(long = "for", value_name = "DURATION", value_parser = duration, default_value = "5m")]
    duration: Duration,
    /// End the fault now. Without an interface, end all faults of the actor.
    #[arg(long, conflicts_with_all = ["fail", "failure", "delay", "header", "duration"])]
    stop: bool,
    #[command(flatten)]
    host: HostArgs,
}

/// What a fault does.
#[derive(Debug, clap::Args)]
pub(crate) struct Effect {
    /// Share of the calls that fail, such as 20%.
    #[arg(long, value_name = "PERCENT")]
    fail: Option<Percent>,
    /// How those calls fail: unavailable (the default), overloaded, timeout or trap.
    #[arg(long = "as", value_name = "KIND", requires = "fail")]
    failure: Option<InjectedFailure>,
    /// Delay before each call, such as 300ms.
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    delay: Option<Duration>,
    /// Affect only the calls that result from an HTTP request with this header.
    #[arg(long, value_name = "NAME[: VALUE]")]
    header: Option<FaultHeader>,
}

impl Effect {
    /// Whether any of the options is given.
    pub(crate) fn is_given(&self) -> bool {
        self.fail.is_some() || self.delay.is_some() || self.header.is_some()
    }

    /// The request that injects this fault.
    pub(crate) fn request(
        &self,
        actor: &str,
        interface: &str,
        duration: Duration,
    ) -> Result<PutFault, Failure> {
        if self.fail.is_none() && self.delay.is_none() {
            return Err(Failure::text(
                Exit::Usage,
                "a fault needs --fail, --delay, or both",
            ));
        }
        Ok(PutFault {
            actor: actor.to_owned(),
            interface: interface.to_owned(),
            fail: self.fail.map(|share| share.to_string()),
            failure: self.failure.map(|failure| failure.to_string()),
            delay_ms: self
                .delay
                .map(|delay| u64::try_from(delay.as_millis()).unwrap_or(u64::MAX)),
            header: self.header.as_ref().map(ToString::to_string),
            duration_s: u64::try_from(duration.as_millis().div_ceil(1_000)).unwrap_or(u64::MAX),
            by: None,
        })
    }
}

pub(crate) fn run(fault: &Fault, output: Output) -> Result<(), Failure> {
    let changed = match fault.interface.as_ref().filter(|_| !fault.stop) {
        Some(interface) => {
            let body = fault.effect.request(&fault.actor, interface, fault.duration)?;
            fault.host.client()?.send(&ops::PUT_FAULT.body(&body))?
        }
        None => {
            let body = DeleteFault {
                actor: fault.actor.clone(),
                interface: fault.interface.clone(),
                by: None,
            };
            fault.host.client()?.send(&ops::DELETE_FAULT.body(&body))?
        }
    };
    show(&changed, output)
}

pub(crate) const COLUMNS: &[Column<InjectedFault>] = &[
    ("ACTOR", |fault| text(&fault.actor)),
    ("INTERFACE", |fault| text(&fault.interface)),
    ("FAIL", |fault| {
        or_dash((fault.fail_percent > 0.0).then(|| format!("{}% {}", fault.fail_percent, fault.failure)))
    }),
    ("DELAY", |fault| {
        or_dash((fault.delay_ms > 0).then(|| duration_text(Duration::from_millis(fault.delay_ms))))
    }),
    ("HEADER", |fault| or_dash(fault.header.as_ref())),
    ("UNTIL", |fault| or_dash(moment(fault.until))),
    ("BY", |fault| sender(&fault.by)),
];
