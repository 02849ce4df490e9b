//! The names of languages on the command line.

use clap::builder::{PossibleValue, PossibleValuesParser, TypedValueParser};
use weft_project::language::Language;
use weft_project::{compile, provider};

/// The values of a flag, each with its name and its alias.
type Choices<T> = &'static [(&'static str, Option<&'static str>, T)];

pub(super) const LANGUAGES: Choices<Language> = &[
    ("rust", Some("rs"), Language::Rust),
    ("js", Some("javascript"), Language::Js),
    ("ts", Some("typescript"), Language::Ts),
    ("python", Some("py"), Language::Python),
    ("go", Some("golang"), Language::Go),
    ("c", None, Language::C),
    ("cpp", Some("c++"), Language::Cpp),
    ("zig", None, Language::Zig),
];

pub(super) const COMPILED_LANGUAGES: Choices<compile::Source> = &[
    ("go", None, compile::Source::Go),
    ("c", None, compile::Source::C),
    ("cpp", Some("c++"), compile::Source::Cpp),
    ("zig", None, compile::Source::Zig),
];

pub(super) const PROVIDER_LANGUAGES: Choices<provider::Source> = &[
    ("rust", None, provider::Source::Rust),
    ("python", None, provider::Source::Python),
];

/// Parses a flag whose value is one of `choices`.
pub(super) fn one_of<T: Copy + Send + Sync>(choices: Choices<T>) -> impl TypedValueParser<Value = T> {
    let names =
        |(name, alias, _): &(&'static str, Option<&'static str>, T)| PossibleValue::new(name).aliases(*alias);

    PossibleValuesParser::new(choices.iter().map(names)).try_map(move |text| {
        let chosen = choices.iter().find(|choice| names(choice).matches(&text, true));
        chosen.map(|(.., value)| *value).ok_or("the value is unknown")
    })
}
