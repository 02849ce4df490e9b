//! `--config FILE`: reads the flags of a command from a file.
//!
//! A flag overrides its environment variable, and both override the file. Each value is checked by the parser of its
//! flag.

use std::ffi::OsString;
use std::path::Path;

use clap::parser::ValueSource;
use clap::{ArgAction, ArgMatches, Args};
use weft_compose::manifest::decode_text;
use weft_compose::settings::{self, Setting};

use crate::client::lattice_args::IDENTITY_FLAGS;
use crate::failure::{Exit, Failure};

/// Flags that the file can't set.
const NOT_IN_FILE: &[&str] = &["config", "help"];

/// Returns the settings of `file` as flags, to be appended to the command line. Omits settings that the command line or
/// the environment already sets, according to `matches`. `A` defines the command's flags.
///
/// # Errors
/// The file can't be read or is invalid. All errors in the file are reported at once.
pub(crate) fn flags<A: Args>(file: &Path, matches: &ArgMatches) -> Result<Vec<OsString>, Failure> {
    let name = file.display().to_string();
    let refused = |why: &str| Failure::text(Exit::Usage, format!("--config: failed to read {name}: {why}"));
    let bytes = weft_project::app::files::bytes_of(file).map_err(|error| refused(&error.to_string()))?;
    let text =
        decode_text(bytes).ok_or_else(|| refused("it is neither UTF-8 nor UTF-16: save it as UTF-8"))?;

    // Each value is checked alone: clap reports only the first error of a command line, without a position in the file.
    let command = A::augment_args(clap::Command::new("settings").no_binary_name(true));
    let known = |arg: &&clap::Arg| arg.get_long().is_some_and(|long| !NOT_IN_FILE.contains(&long));
    let names: Vec<&str> = command
        .get_arguments()
        .filter(known)
        .filter_map(clap::Arg::get_long)
        .collect();
    let find = |name: &str| command.get_arguments().find(|arg| arg.get_long() == Some(name));
    let is_switch = |name: &str| find(name).is_some_and(|arg| matches!(arg.get_action(), ArgAction::SetTrue));

    let check = |name: &str, value: &str| match (is_switch(name), value) {
        (true, "true" | "false") => Ok(()),
        (true, _) => Err(format!("{name} is `{value}`: expected true or false")),
        (false, _) => match command
            .clone()
            .try_get_matches_from([format!("--{name}={value}")])
        {
            Ok(_) => Ok(()),
            Err(error) => Err(first_line(&error.to_string())),
        },
    };
    let settings = settings::parse(&name, &text, &names, check)
        .map_err(|faults| Failure::text(Exit::Usage, faults.render(&text)))?;

    let said = |name: &str| {
        let source = find(name).and_then(|arg| matches.value_source(arg.get_id().as_str()));
        matches!(source, Some(ValueSource::CommandLine | ValueSource::EnvVariable))
    };
    // A flag or variable also overrides any setting that conflicts with it.
    let has_identity = IDENTITY_FLAGS.iter().any(|flag| said(flag));
    let is_overridden = |name: &str| said(name) || has_identity && IDENTITY_FLAGS.contains(&name);
    let flags = settings
        .into_iter()
        .filter(|setting| !is_overridden(&setting.name));

    Ok(flags
        .flat_map(|Setting { name, values }| {
            let switch = is_switch(&name);
            values
                .into_iter()
                .filter_map(move |value| match (switch, &*value) {
                    (true, "true") => Some(format!("--{name}").into()),
                    (true, _) => None,
                    (false, _) => Some(format!("--{name}={value}").into()),
                })
        })
        .collect())
}

/// The first line of clap's error message; the others are hints for a command line.
fn first_line(error: &str) -> String {
    let line = error.lines().next().unwrap_or_default();
    line.trim_prefix("error: ").to_owned()
}

#[cfg(test)]
mod tests {
    use clap::FromArgMatches as _;

    use super::*;

    #[derive(Debug, PartialEq, Eq, Args)]
    struct Flags {
        #[arg(long)]
        config: Option<String>,
        #[arg(long, value_delimiter = ',')]
        nats: Vec<String>,
        #[arg(long, default_value_t = 80)]
        port: u16,
        #[arg(long)]
        controller: bool,
        #[arg(long)]
        nats_creds: Option<String>,
        #[arg(long)]
        nats_nkey: Option<String>,
    }

    fn read(line: &[&str], text: &str) -> Result<Flags, String> {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("host.yaml");
        std::fs::write(&file, text).unwrap();
        let command = || Flags::augment_args(clap::Command::new("host").no_binary_name(true));
        let matches = command().get_matches_from(line);
        let flags = flags::<Flags>(&file, &matches).map_err(|failure| failure.message)?;
        let all = line.iter().map(OsString::from).chain(flags);
        Ok(Flags::from_arg_matches(&command().get_matches_from(all)).unwrap())
    }

    #[test]
    fn flags_override_the_file_and_the_file_overrides_defaults() {
        let text = "nats: [a, b]\nport: 81\ncontroller: true\n";
        let expected = |nats: &[&str], port| Flags {
            config: None,
            nats: nats.iter().map(|&nats| nats.to_owned()).collect(),
            port,
            controller: true,
            nats_creds: None,
            nats_nkey: None,
        };
        assert_eq!(read(&[], text), Ok(expected(&["a", "b"], 81)));
        assert_eq!(
            read(&["--port", "82", "--nats=c"], text),
            Ok(expected(&["c"], 82))
        );
        assert!(!read(&[], "controller: false\n").unwrap().controller);
    }

    #[test]
    fn a_flag_overrides_a_setting_that_excludes_it() {
        let identity = |line: &[&str]| {
            let flags = read(line, "nats-creds: a\n").unwrap();
            (flags.nats_creds, flags.nats_nkey)
        };
        assert_eq!(identity(&[]), (Some("a".to_owned()), None));
        assert_eq!(identity(&["--nats-nkey", "b"]), (None, Some("b".to_owned())));
    }

    #[test]
    fn reports_all_faults_of_the_file_at_once() {
        let told = read(&[], "port: 70000\ncontroller: yes please\nconfig: other.yaml\n").unwrap_err();
        assert!(
            told.contains("host.yaml:1:7: invalid value '70000' for '--port <PORT>'"),
            "{told}"
        );
        assert!(
            told.contains("host.yaml:2:13: controller is `yes please`"),
            "{told}"
        );
        assert!(told.contains("host.yaml:3:1: unknown key `config`"), "{told}");
    }
}
