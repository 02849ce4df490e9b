//! The functions that a custom provider serves, with their types.
//!
//! A type is stored as WIT text in which all named types are written out, as in the description of a component. Hosts can
//! therefore compare a provider with its callers without a WIT file, and while the provider's process is not running.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::interface::{InterfacePattern, is_kebab};
use crate::platform::{Need, need};
use crate::text::excerpt;

/// The size limit of all names and types of one provider, in bytes. Its whole record must fit into 64 KiB.
const LEN_MAX: usize = 48 << 10;
/// The quotes and separators that JSON adds to one entry.
const ENTRY_OVERHEAD: usize = 6;

/// The type of each function, by the names of its interface and of the function.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Exports(BTreeMap<String, BTreeMap<String, String>>);

impl Exports {
    /// Whether there is no function.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The interfaces, with the type of each of their functions.
    pub fn interfaces(&self) -> impl Iterator<Item = (&String, &BTreeMap<String, String>)> {
        self.0.iter()
    }

    /// Adds a function.
    ///
    /// # Errors
    /// A name or the type is invalid, hosts serve the interface themselves, or the functions exceed the size limit.
    pub fn add(&mut self, interface: &str, function: &str, signature: &str) -> Result<(), String> {
        let parsed = interface.parse::<InterfacePattern>().ok();
        let parsed = parsed
            .filter(|parsed| parsed.interface().is_some())
            .ok_or_else(|| {
                format!(
                    "`{}` is not the full name of an interface, such as acme:mail/sender",
                    excerpt(interface)
                )
            })?;
        if need(&parsed) != Need::Actor {
            return Err(format!(
                "a custom provider cannot export {interface}, because that package is reserved for hosts: declare the \
                 interface in a package of your own"
            ));
        }
        if !is_kebab(&function.to_ascii_lowercase()) || !signature.starts_with("func(") {
            return Err(format!(
                "`{}` is not a function with its type: expected an entry such as `send: \"func(to: string) -> bool\"`",
                excerpt(function)
            ));
        }
        let functions = self.0.entry(interface.to_owned()).or_default();
        functions.insert(function.to_owned(), signature.to_owned());
        let functions = self
            .0
            .values()
            .flatten()
            .map(|(name, text)| name.len() + text.len());
        let entries = self.0.keys().map(String::len).chain(functions);
        if entries.map(|len| len + ENTRY_OVERHEAD).sum::<usize>() > LEN_MAX {
            return Err(format!(
                "the functions of a provider are limited to {} KiB, with all types written out: split the interfaces \
                 among several providers",
                LEN_MAX >> 10
            ));
        }
        Ok(())
    }

    /// Returns the name of the exported interface that serves `import`. `functions` are the names and types of the
    /// imported functions.
    ///
    /// # Errors
    /// One sentence that names the missing interface or function, or shows both types of a function.
    pub fn serving<'f>(
        &self,
        import: &str,
        functions: impl IntoIterator<Item = (&'f str, &'f str)>,
    ) -> Result<&str, String> {
        let wanted = import.parse::<InterfacePattern>().ok();
        let compatible = || {
            self.0
                .iter()
                .find(|(name, _)| wanted.as_ref().is_some_and(|wanted| wanted.matches(name)))
        };
        let (interface, served) = self.0.get_key_value(import).or_else(compatible).ok_or_else(|| {
            let names: Vec<_> = self.0.keys().map(String::as_str).collect();
            format!(
                "the caller imports {import}, but the provider exports {}",
                names.join(", ")
            )
        })?;
        for (function, imported) in functions {
            let exported = served.get(function).ok_or_else(|| {
                format!("the caller imports the function `{function}` of {import}, which the provider does not export")
            })?;
            if !is_same_type(imported, exported) {
                return Err(format!(
                    "`{function}` of {import} is {imported} where it is imported and {exported} where it is exported"
                ));
            }
        }
        Ok(interface)
    }
}

/// Whether two functions have the same type. Spaces and the names of parameters are ignored.
pub fn is_same_type(one: &str, other: &str) -> bool {
    one == other || without_names(one) == without_names(other)
}

fn without_names(signature: &str) -> String {
    let (mut text, mut braces) = (String::new(), 0_i64);
    for letter in signature.chars().filter(|letter| !letter.is_whitespace()) {
        braces += i64::from(letter == '{') - i64::from(letter == '}');
        // Outside the braces of records, only the name of a parameter ends with a colon.
        if letter == ':' && braces == 0 {
            text.truncate(text.rfind(['(', ',']).map_or(0, |at| at + 1));
        } else {
            text.push(letter);
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_spaces_and_names_of_parameters_may_differ() {
        let base = "func(to: tuple<u8, u8>, at: record { x: u8 }) -> result<_, string>";
        assert!(is_same_type(
            base,
            "func(a:tuple<u8,u8>, b: record {x: u8})->result<_,string>"
        ));
        for (from, to) in [
            ("x:", "y:"),
            ("<u8,", "<u16,"),
            ("<_, string>", ""),
            ("})", "}, more: u8)"),
        ] {
            assert!(!is_same_type(base, &base.replace(from, to)), "{to}");
        }
    }

    #[test]
    fn interfaces_of_hosts_cannot_be_exported() {
        for name in [
            "weft:host/api@1.0.0",
            "weft:provider/sql",
            "weft:sql/database",
            "wasi:keyvalue/store",
        ] {
            let error = Exports::default().add(name, "get", "func()").unwrap_err();
            assert!(error.contains("reserved for hosts"), "{error}");
        }
    }

    #[test]
    fn a_compatible_version_serves_an_import() {
        let mut exports = Exports::default();
        exports.add("a:b/c@1.2.0", "get", "func()").unwrap();
        assert_eq!(
            exports.serving("a:b/c@1.0.0", [("get", "func()")]),
            Ok("a:b/c@1.2.0")
        );
        assert!(exports.serving("a:b/c@2.0.0", [("get", "func()")]).is_err());
        assert!(exports.serving("a:b/c@1.0.0", [("set", "func()")]).is_err());
    }

    #[test]
    fn accepted_functions_fit_into_a_record() {
        let mut exports = Exports::default();
        let refused = (0..).find_map(|n| exports.add("a:b/c", &format!("f{n}"), "func(to: string)").err());
        assert!(refused.unwrap().contains("48 KiB"));
        assert!(crate::encoding::encode(&exports).len() < LEN_MAX + 100);
    }
}
