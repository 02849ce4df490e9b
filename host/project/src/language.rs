//! The languages that have templates: their files, how they are built, and the tools that they need.
//!
//! In the files of `templates/`, `{{NAME}}` is a placeholder, and the lines between `#if FLAG` and `#end` are included
//! only if the flag is set. If `#if` lists several flags, one of them must be set.

use std::path::Path;
use std::process::Command;

use heck::{ToLowerCamelCase as _, ToSnakeCase as _, ToUpperCamelCase as _};

use crate::draft::Draft;
use crate::failure::Failure;
use crate::package::PackageName;
use crate::{compile, wit};

macro_rules! template {
    ($name:literal) => {
        include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/templates/", $name, ".in"))
    };
}
pub(crate) use template;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Language {
    Rust,
    Js,
    Ts,
    Python,
    Go,
    C,
    Cpp,
    Zig,
}

/// The values that are substituted into templates.
pub(crate) struct Values<'a> {
    pub(crate) app: &'a str,
    pub(crate) package: PackageName,
    pub(crate) actor: &'a str,
    /// The flags for `#if`: `http`, `callee` or `provider`, the names of capabilities and crates, and `versions`.
    pub(crate) flags: Vec<&'a str>,
}

impl Values<'_> {
    pub(crate) fn fill(&self, template: &str) -> String {
        let mut text = String::new();
        let mut is_included = true;
        for line in template.lines() {
            match line.strip_prefix("#if ") {
                Some(flags) => is_included = flags.split(' ').any(|flag| self.flags.contains(&flag)),
                None if line == "#end" => is_included = true,
                None if is_included => text.extend([line, "\n"]),
                None => {}
            }
        }

        let package = self.package.plain();
        // Generators add the version to their names if the project has two versions of the package.
        let version = if self.flags.contains(&"versions") {
            self.package.version.to_snake_case()
        } else {
            String::new()
        };

        text.replace("{{app}}", self.app)
            .replace("{{package-with-version}}", &self.package.to_string())
            .replace("{{package}}", &package)
            .replace(
                "{{package-path}}",
                &(package.replace('-', "_").replace(':', "::") + &version),
            )
            .replace(
                "{{package-snake}}",
                &format!("{package}_{version}").to_snake_case(),
            )
            .replace("{{actor}}", self.actor)
            .replace("{{snake}}", &self.actor.to_snake_case())
            .replace("{{camel}}", &self.actor.to_lower_camel_case())
            .replace("{{pascal}}", &self.actor.to_upper_camel_case())
    }
}

/// The dependency through which a workspace gets the SDK.
const RUST_SDK: &str = r#"weft-sdk = { path = ".weft-sdk/rust-actor" }"#;

/// The crates that each new actor gets, if its workspace has them. Cargo would compile them again for an actor that enables fewer
/// of their features.
const RUST_CRATES: [&str; 4] = ["axum", "futures", "log", "serde"];

/// Whether the manifest of a workspace lists the crate `name` for its members.
fn declares(workspace: &str, name: &str) -> bool {
    let section = workspace
        .lines()
        .skip_while(|line| line.trim() != "[workspace.dependencies]")
        .skip(1);
    section
        .take_while(|line| !line.starts_with('['))
        .any(|line| line.split([' ', '=']).next() == Some(name))
}

/// Adds the SDK to a workspace that was created without it. The text is edited in place, which keeps its comments. For a layout
/// without the table of dependencies, the result is `None`, and the user is told what to add.
fn with_rust_sdk(workspace: &str) -> Option<String> {
    if workspace.contains("\nweft-sdk") {
        return Some(workspace.to_owned());
    }
    let (head, rest) = workspace.split_once("[workspace.dependencies]")?;
    let head = match head.split_once("\nexclude = [") {
        Some((before, after)) => format!("{before}\nexclude = [\".weft-sdk\", {after}"),
        None => head.replacen("\nmembers = [", "\nexclude = [\".weft-sdk\"]\nmembers = [", 1),
    };
    Some(format!("{head}[workspace.dependencies]\n{RUST_SDK}{rest}"))
}

impl Language {
    /// Detects the language of an actor that was created from a template.
    pub(crate) fn of_actor(draft: &Draft, actor: &str) -> Option<Self> {
        let files = [
            ("Cargo.toml", Self::Rust),
            ("app.ts", Self::Ts),
            ("app.js", Self::Js),
            ("app.py", Self::Python),
            ("main.go", Self::Go),
            ("main.c", Self::C),
            ("main.cpp", Self::Cpp),
            ("main.zig", Self::Zig),
        ];
        files
            .into_iter()
            .find_map(|(file, language)| draft.has(&format!("{actor}/{file}")).then_some(language))
    }

    /// Detects the language from the program that a build command begins with.
    pub(crate) fn of_command(command: &str) -> Option<Self> {
        match command.split_whitespace().next()? {
            "cargo" => Some(Self::Rust),
            "node" | "npm" | "npx" => Some(Self::Js),
            "python3" => Some(Self::Python),
            _ => None,
        }
    }

    /// Adds an actor's own files, the files that all actors in this language share, and the actor's entry in the
    /// manifest.
    pub(crate) fn add_actor(self, draft: &mut Draft, mut values: Values<'_>) -> Result<(), Failure> {
        let actor = values.actor;
        let is_http = values.flags.contains(&"http");
        // In Rust, the SDK declares the HTTP export.
        if is_http && self != Self::Rust {
            values.flags.push("http-export");
            wit::provide_http(draft);
        }

        values.flags.push(match self {
            Self::Ts => "ts",
            Self::Cpp => "cpp",
            _ => "js",
        });
        for (file, template) in self.shared_files() {
            draft.provide(file, values.fill(template));
        }

        let workspace = draft.text("Cargo.toml").unwrap_or_default();
        values.flags.extend(
            RUST_CRATES
                .into_iter()
                .filter(|name| is_http || declares(&workspace, name)),
        );

        for (file, template) in self.actor_files(is_http) {
            draft.create(&format!("{actor}/{file}"), values.fill(template))?;
        }
        draft.create(&format!("wit/{actor}.wit"), values.fill(template!("actor.wit")))?;

        if self == Self::Rust {
            let by_hand = format!("add {actor} to the members of the workspace in Cargo.toml");
            draft.edit("Cargo.toml", by_hand, |text| {
                let (head, rest) = text.split_once("\nmembers = [")?;
                Some(format!(
                    "{head}\nmembers = [\"{actor}\"{}{rest}",
                    if rest.starts_with(']') { "" } else { ", " }
                ))
            });

            let by_hand = format!(
                "add `{RUST_SDK}` to [workspace.dependencies] in Cargo.toml, and \".weft-sdk\" to `exclude`"
            );
            draft.edit("Cargo.toml", by_hand, with_rust_sdk);
        }

        let entry = match self {
            Self::Rust => template!("rust/entry.yaml"),
            Self::Js | Self::Ts => template!("js/entry.yaml"),
            Self::Python => template!("python/entry.yaml"),
            Self::Go => template!("go/entry.yaml"),
            Self::C => template!("c/entry.yaml"),
            Self::Cpp => template!("cpp/entry.yaml"),
            Self::Zig => template!("zig/entry.yaml"),
        };
        draft
            .hints
            .extend(self.missing_tool(Path::new(".")).map(str::to_owned));
        draft.declare(&["actors"], values.fill(entry).trim_end())
    }

    /// The files that all actors in this language share.
    pub(crate) fn shared_files(self) -> &'static [(&'static str, &'static str)] {
        match self {
            Self::Rust => &[("Cargo.toml", template!("rust/workspace.toml"))],
            Self::Js | Self::Ts => &[("package.json", template!("js/package.json"))],
            Self::Python => &[("requirements.txt", template!("python/requirements.txt"))],
            Self::Go => &[("go.mod", template!("go/go.mod"))],
            Self::C | Self::Cpp | Self::Zig => &[],
        }
    }

    fn actor_files(self, is_http: bool) -> Vec<(&'static str, &'static str)> {
        let package = ("Cargo.toml", template!("rust/actor.toml"));
        // Editors find the headers through this file.
        let flags = ("compile_flags.txt", template!("c/compile_flags.txt"));
        let script = if is_http {
            template!("js/http.js")
        } else {
            template!("js/callee.js")
        };
        match self {
            Self::Rust if is_http => vec![package, ("src/main.rs", template!("rust/http.rs"))],
            Self::Rust => vec![package, ("src/lib.rs", template!("rust/callee.rs"))],
            Self::Js => vec![("app.js", script)],
            Self::Ts => vec![
                ("app.ts", script),
                ("tsconfig.json", template!("js/tsconfig.json")),
            ],
            Self::Python if is_http => vec![("app.py", template!("python/http.py"))],
            Self::Python => vec![("app.py", template!("python/callee.py"))],
            Self::Go if is_http => vec![("main.go", template!("go/http.go"))],
            Self::Go => vec![("main.go", template!("go/callee.go"))],
            Self::C if is_http => vec![flags, ("main.c", template!("c/http.c"))],
            Self::C => vec![flags, ("main.c", template!("c/callee.c"))],
            Self::Cpp if is_http => vec![flags, ("main.cpp", template!("cpp/http.cpp"))],
            Self::Cpp => vec![flags, ("main.cpp", template!("cpp/callee.cpp"))],
            Self::Zig if is_http => vec![("main.zig", template!("zig/http.zig"))],
            Self::Zig => vec![("main.zig", template!("zig/callee.zig"))],
        }
    }

    /// The file and the text of a project's first test.
    pub(crate) fn test(self) -> (&'static str, &'static str) {
        match self {
            Self::Rust => ("tests/api.rs", template!("rust/test.rs")),
            Self::Js | Self::Ts => ("tests/api.test.js", template!("js/test.js")),
            Self::Python => ("tests/test_api.py", template!("python/test.py")),
            Self::Go => ("tests/api_test.go", template!("go/test.go")),
            Self::C | Self::Cpp | Self::Zig => ("tests/api_test.sh", template!("c/test.sh")),
        }
    }

    /// A template of the lines that call a new actor.
    pub(crate) fn call(self) -> &'static str {
        match self {
            Self::Rust => template!("rust/call.rs"),
            Self::Js | Self::Ts => template!("js/call.js"),
            Self::Python => template!("python/call.py"),
            Self::Go => template!("go/call.go"),
            Self::C => template!("c/call.c"),
            Self::Cpp => template!("cpp/call.cpp"),
            Self::Zig => template!("zig/call.zig"),
        }
    }

    /// The first tool that a build in `folder` lacks, with the command that installs it.
    pub(crate) fn missing_tool(self, folder: &Path) -> Option<&'static str> {
        let checks: &[(&str, &str)] = match self {
            Self::Go => return compile::missing_go(),
            Self::C | Self::Cpp | Self::Zig => return compile::missing_zig(),
            Self::Rust => &[
                (
                    "cargo --version",
                    "Rust is missing: install it with `curl -sSf https://sh.rustup.rs | sh`",
                ),
                (
                    r#"test "$(${RUSTC:-rustc} --version | cut -d. -f2)" -ge 100"#,
                    "Rust is older than 1.100: update it with `rustup update`",
                ),
                (
                    "cc --version",
                    "a linker is missing: install one, on Debian with `apt-get install gcc`",
                ),
                (
                    r#"test -d "$(${RUSTC:-rustc} $RUSTFLAGS --print target-libdir --target wasm32-wasip2)""#,
                    "Rust's target for components is missing: install it with `rustup target add wasm32-wasip2`",
                ),
            ],
            Self::Js | Self::Ts => &[(
                "command -v npm && node -e 'process.exit(parseInt(process.versions.node) >= 26 ? 0 : 1)'",
                "Node.js 26 or newer with npm is missing: install it from https://nodejs.org",
            )],
            Self::Python => &[(
                "python3 -c 'import ensurepip, sys; sys.exit(sys.version_info < (3, 10))'",
                "Python 3.10 or newer with venv is missing: install it, on Debian with `apt-get install python3-venv`",
            )],
        };

        let passes = |check: &str| {
            Command::new("/bin/sh")
                .args(["-c", check])
                .current_dir(folder)
                .output()
                .is_ok_and(|ran| ran.status.success())
        };
        checks
            .iter()
            .find(|(check, _)| !passes(check))
            .map(|(_, remedy)| *remedy)
    }
}
