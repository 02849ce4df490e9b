//! The name of a WIT package, as a file declares it.

use std::fmt;

/// Keywords of WIT and of the templates' languages, and names of a project's own folders and modules.
pub(crate) const RESERVED: &str = "abstract and arguments as assert async await become bool borrow box break build case catch char class const \
    constructor continue crate debugger def default del delete do dyn elif else enum eval except export extends extern f32 f64 \
    false final finally flags fn for from func function future gen global if impl implements import in include instanceof \
    interface is lambda let lib list loop macro map match migrations mod move mut new none nonlocal not null option or override own \
    package pass priv private protected pub public raise record ref resource result return s16 s32 s64 s8 self static stream \
    string struct super switch target tests this throw trait true try tuple type typeof types u16 u32 u64 u8 unsafe unsized use var \
    variant virtual void where while wit with world yield config database secrets store";

/// The name of a package as WIT writes it, so a keyword keeps its `%`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct PackageName {
    /// The namespace, a colon and the name.
    pub(crate) name: String,
    /// `@` and the version, or nothing.
    pub(crate) version: String,
}

impl PackageName {
    /// The package of a new project.
    pub(crate) fn of_app(app: &str) -> Self {
        let mut name = String::new();
        // Each word of a name must begin with a letter.
        for word in app.split('-').filter(|word| !word.is_empty()) {
            name += match (name.is_empty(), word.starts_with(|c: char| c.is_ascii_digit())) {
                (true, true) => "app",
                (false, false) => "-",
                _ => "",
            };
            name += word;
        }
        let is_reserved = name == "error-context" || RESERVED.split(' ').any(|word| word == name);
        Self {
            name: format!("app:{name}{}", if is_reserved { "-app" } else { "" }),
            version: "@1.0.0".to_owned(),
        }
    }

    /// The package of a project whose WIT names none. Weft 0.3 gave this name to all projects.
    pub(crate) fn unnamed() -> Self {
        Self {
            name: "app:actors".to_owned(),
            version: String::new(),
        }
    }

    /// The package that a WIT file declares.
    pub(crate) fn declared_in(wit: &str) -> Option<Self> {
        let declaration = wit.lines().find_map(|line| {
            line.trim_start_matches(['\u{feff}', ' ', '\t'])
                .strip_prefix("package ")?
                .split_once(';')
        });
        let full = declaration?.0.trim();
        let (name, version) = full.split_at(full.find('@').unwrap_or(full.len()));
        Some(Self {
            name: name.to_owned(),
            version: version.to_owned(),
        })
    }

    /// The name as manifests and source code write it, without the version.
    pub(crate) fn plain(&self) -> String {
        self.name.replace('%', "")
    }
}

impl fmt::Display for PackageName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.name, self.version)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_app_gets_a_valid_package() {
        assert_eq!(PackageName::of_app("my-shop").to_string(), "app:my-shop@1.0.0");
        for app in ["2048", "shop-2", "a--b", "1-2-go", "error-context"]
            .into_iter()
            .chain(RESERVED.split(' '))
        {
            let package = PackageName::of_app(app);
            let wit = format!("// The package of this app;\npackage {package};");
            wit_parser::Resolve::new().push_str("a.wit", &wit).unwrap();
            assert_eq!(PackageName::declared_in(&wit), Some(package));
        }
    }
}
