//! `weft call`: calls an exported function of an actor.

use std::time::Duration;

use weft_api::{Call, Called, ops};
use weft_compose::InterfacePattern;

use crate::args::duration;
use crate::client::admin::{Answer, HostArgs};
use crate::failure::{Exit, Failure};
use crate::output::{Output, print, print_json};

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  weft call pricing shop:pricing/pricing.price '\"tea\", 3'\n  weft call catalog shop:catalog/catalog.put '{id: \"tea\", price: 250, tags: [\"hot\"], note: none}'\n  weft call default/shop/catalog shop:catalog/catalog@1.0.0.list --timeout 2s --output json\n\nArguments and results are written in WAVE, a text format for WebAssembly values\n(https://github.com/bytecodealliance/wasm-tools/tree/main/crates/wasm-wave):\ntrue, -1, 0.5, 'x', \"text\", [1, 2], {field: 1}, (1, \"a\"), some(1), none, ok(1), err(\"why\"),\ncase, case(1), {flag}.\n\
        Trailing arguments of type `option` can be omitted. If the call fails, the command exits with code\n\
        1 and reports whether the function may have run."
)]
pub(crate) struct CallArgs {
    /// Name of the actor: NAMESPACE/APP/ACTOR, or just APP/ACTOR or ACTOR if that is unique.
    actor: String,
    /// Interface and function, for example shop:pricing/pricing.price. The interface's version is optional.
    #[arg(value_name = "INTERFACE.FUNCTION", value_parser = function)]
    function: (String, String),
    /// Arguments, separated by commas, in the WAVE format that is described below.
    #[arg(default_value = "", allow_hyphen_values = true)]
    args: String,
    /// Time limit of the call. The actor's own limit applies if it is shorter.
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    timeout: Option<Duration>,
    #[command(flatten)]
    host: HostArgs,
}

fn function(text: &str) -> Result<(String, String), String> {
    match text.rsplit_once('.') {
        // The last dot of a version is followed by a digit.
        Some((interface, function)) if function.starts_with(|c: char| c.is_ascii_alphabetic()) => {
            Ok((interface.to_owned(), function.to_owned()))
        }
        _ => Err("expected INTERFACE.FUNCTION, for example shop:pricing/pricing.price".to_owned()),
    }
}

pub(crate) fn run(call: &CallArgs, output: Output) -> Result<(), Failure> {
    let (interface, function) = &call.function;
    let interface: InterfacePattern = match interface.parse() {
        Ok(interface) => interface,
        Err(error) => return Err(Failure::new(Exit::Usage, &error)),
    };
    let body = Call {
        actor: call.actor.clone(),
        interface,
        function: function.clone(),
        args: call.args.clone(),
        timeout_ms: call
            .timeout
            .map(|timeout| u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX)),
    };
    let called: Answer<Called> = call.host.client()?.send(&ops::CALL.body(&body))?;
    match output {
        Output::Json => print_json(&called.json),
        // A function without a result prints nothing.
        Output::Text => called.read()?.result.map_or(Ok(()), |result| print(&result)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn function_name_follows_the_last_dot() {
        let split = |text| function(text).ok();
        let expected = |interface: &str, function: &str| Some((interface.to_owned(), function.to_owned()));
        assert_eq!(split("a:b/c.get"), expected("a:b/c", "get"));
        assert_eq!(split("a:b/c@1.0.0.get"), expected("a:b/c@1.0.0", "get"));
        assert_eq!(split("a:b/c@1.0.0"), None);
        assert_eq!(split("get"), None);
    }
}
