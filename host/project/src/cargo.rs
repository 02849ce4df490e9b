//! Names the replacements for those dependencies of an actor in Rust that cannot work in an actor.

use std::path::Path;
use std::process::Command;

/// The features with which tokio does not compile for WebAssembly.
const NATIVE_FEATURES: [&str; 6] = ["fs", "io-std", "net", "process", "rt-multi-thread", "signal"];

/// The crates that need sockets or threads, with their replacements. A crate comes before the crates that it depends on.
const REPLACEMENTS: [(&str, &str); 5] = [
    (
        "reqwest",
        "reqwest cannot run in an actor: send requests with `weft_sdk::http::get` or `weft_sdk::http::post`",
    ),
    ("sqlx", "sqlx cannot run in an actor: use `weft_sdk::sql`"),
    (
        "tokio-postgres",
        "tokio-postgres cannot run in an actor: use `weft_sdk::sql`",
    ),
    (
        "axum",
        "the default features of axum need tokio's sockets: add `default-features = false` to that dependency, \
         and pass the function that builds the router to `weft_sdk::serve!(start: app)` instead of `axum::serve`",
    ),
    (
        "tokio",
        "an actor has no threads or sockets for tokio: use `weft_sdk::serve!` instead of `#[tokio::main]`, \
         `weft_sdk::task` and `weft_sdk::time` for tasks and timers, and only tokio's features sync, macros and io-util",
    ),
];

/// Returns the advice after a successful build. Some versions of reqwest compile as if for a browser, and then panic in each request.
pub fn warnings(command: &str, folder: &Path) -> Vec<&'static str> {
    let locked = std::fs::read_to_string(folder.join("Cargo.lock")).unwrap_or_default();
    if command.contains("wasm32-wasip2") && locked.contains("name = \"reqwest\"") {
        advice(command, folder)
    } else {
        Vec::new()
    }
}

/// Returns advice on each dependency of the cargo `command` that cannot be compiled for an actor.
pub fn advice(command: &str, folder: &Path) -> Vec<&'static str> {
    let mut tree = Command::new("cargo");
    tree.args(["tree", "--offline", "--target=wasm32-wasip2", "--prefix=none"])
        .args(["--edges=normal,no-proc-macro", "--format={p} |{f}|"]);
    let mut words = command.split_whitespace();
    while let Some(word) = words.next() {
        if ["--manifest-path", "--package", "-p"].contains(&word) {
            tree.arg(word).args(words.next());
        } else if word.starts_with("--manifest-path=") || word.starts_with("--package=") {
            tree.arg(word);
        }
    }
    let output = tree.current_dir(folder).output();
    output.map_or_else(
        |_| Vec::new(),
        |output| advice_on(&String::from_utf8_lossy(&output.stdout)),
    )
}

/// `tree` has a line with the name, the version and the features of each dependency.
fn advice_on(tree: &str) -> Vec<&'static str> {
    let features_of = |name: &str| {
        let line = tree.lines().find(|line| line.split(' ').next() == Some(name))?;
        Some(Vec::from_iter(line.split('|').nth(1)?.split(',')))
    };
    let is_unusable = |name: &str| {
        features_of(name).is_some_and(|features| match name {
            "axum" => features.contains(&"tokio"),
            "tokio" => features.iter().any(|feature| NATIVE_FEATURES.contains(feature)),
            _ => true,
        })
    };
    let unusable = REPLACEMENTS.iter().filter(|(name, _)| is_unusable(name));
    unusable.map(|(_, advice)| *advice).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_dependencies_that_need_sockets_or_threads_get_advice() {
        for (tree, first_words) in [
            (
                "api v0.0.0 (/a) ||\naxum v0.8.9 |json|\ntokio v1.50.0 |sync|",
                vec![],
            ),
            (
                "reqwest v0.13.1 |json|\ntokio v1.50.0 |net,time| (*)",
                vec!["reqwest", "an"],
            ),
            ("axum v0.8.9 |json,tokio|", vec!["the"]),
            ("tokio-util v0.7.0 |net|", vec![]),
        ] {
            let found = advice_on(tree)
                .into_iter()
                .filter_map(|text| text.split(' ').next());
            assert_eq!(Vec::from_iter(found), first_words, "{tree}");
        }
    }
}
