//! Follows the imports of a project from its first module, so that the check leaves out tests, scripts and code for browsers.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use regex::Regex;
use walkdir::WalkDir;

use super::source::Source;
use super::{Build, Runtime, package_json, packages, pattern, stores};

/// The check reads this many bytes, which takes a few seconds.
const CODE_LEN_MAX: u64 = 32 << 20;

/// A larger file is the output of a tool.
const HANDWRITTEN_LEN_MAX: u64 = 256 << 10;

const ENDINGS: [&str; 8] = ["ts", "tsx", "js", "jsx", "mjs", "cjs", "mts", "cts"];
/// A search of a folder leaves out the folders with these names.
const NOT_SERVED: &str = "node_modules build dist coverage docs public static client frontend scripts test tests __tests__ \
    migrations seeds seeders site-packages target";

static OF_NODE: LazyLock<Regex> = LazyLock::new(|| {
    pattern(
        r#"\b(?:(?<types>(?:import|export)\s+type\s[^;'"]*?from)|require\s*\(|import\s*\(?|from)\s*['"`](?<name>[^'"`\n]+)"#,
    )
});
/// Matches code that may load all modules of a folder.
static LOADS_FOLDERS: LazyLock<Regex> =
    LazyLock::new(|| pattern(r"(?i)readdir|autoload|\bentities\b|\bglob(by|sync)?\b"));
static PATH_IN_STRING: LazyLock<Regex> = LazyLock::new(|| pattern(r#"['"`]/?([\w.][\w./-]*)"#));
static OF_PYTHON: LazyLock<Regex> = LazyLock::new(|| {
    pattern(
        r"(?m)\b(?:from[ \t]+(?<module>[\w.]+)[ \t]+)?import[ \t]+(?<names>\([^)]*\)|(?:\\\r?\n|[^;\n])+)",
    )
});
static MODULE_IN_STRING: LazyLock<Regex> = LazyLock::new(|| pattern(r#"['"]((\w+)(?:\.\w+)+)['"]"#));

/// The code of an actor.
#[derive(Default)]
pub(super) struct Code {
    pub(super) sources: Vec<Source>,
    /// The packages and standard modules that it imports, each with the place of its first import.
    pub(super) packages: BTreeMap<String, String>,
    /// The dependencies in package.json.
    pub(super) declared: BTreeSet<String>,
    /// The files that are missing from `sources`, with the reason.
    pub(super) unread: Vec<(String, String)>,
}

impl Code {
    pub(super) fn read(folder: &Path, build: &Build) -> Self {
        let mut search = Search {
            folder: folder.canonicalize().unwrap_or_else(|_| folder.to_owned()),
            roots: Vec::new(),
            seen: BTreeSet::new(),
            waiting: VecDeque::new(),
            all_files: OnceCell::new(),
            read_len: 0,
            code: Self::default(),
        };
        match build.runtime {
            Runtime::Node => search.begin_in_node(build),
            Runtime::Python => search.begin_in_python(build),
        }

        search.read_all(build.runtime);
        if build.main.is_some() && !build.is_worker {
            search.add_files_with_limiters(build.runtime);
            search.read_all(build.runtime);
        }

        search
            .code
            .packages
            .retain(|name, _| !build.aliased.contains(name));
        search.code
    }

    pub(super) fn imports(&self, names: &str) -> bool {
        names.split(' ').any(|name| self.packages.contains_key(name))
    }
}

struct Search {
    folder: PathBuf,
    /// The folders in which an import finds the project's own modules.
    roots: Vec<PathBuf>,
    /// The files and the folders that were found.
    seen: BTreeSet<PathBuf>,
    waiting: VecDeque<PathBuf>,
    /// The files that a search of the whole project finds.
    all_files: OnceCell<Vec<PathBuf>>,
    read_len: u64,
    code: Code,
}

impl Search {
    fn begin_in_node(&mut self, build: &Build) {
        let manifest = package_json(&self.folder);
        let dependencies = manifest["dependencies"].as_object().into_iter().flatten();
        self.code.declared = dependencies.map(|(name, _)| name.clone()).collect();

        let main = self.folder.join(
            build
                .main
                .clone()
                .unwrap_or_else(|| format!("{}/app", build.actor)),
        );
        self.roots = vec![self.folder.clone(), self.folder.join("src")];
        self.roots.extend(main.parent().map(Path::to_owned));

        // The project's own build may have yet to write the first module.
        if !self.add_script(&main) && build.main.is_some() {
            let sources = Some(self.folder.join("src")).filter(|folder| folder.is_dir());
            self.add_folder(&sources.unwrap_or_else(|| self.folder.clone()));
        }
    }

    fn begin_in_python(&mut self, build: &Build) {
        let roots = if build.main.is_some() {
            ["", "src"]
        } else {
            [build.actor.as_str(), "lib"]
        };
        self.roots = roots.map(|root| self.folder.join(root)).to_vec();

        let main = build.main.as_deref().and_then(|main| main.split(':').next());
        for root in self.roots.clone() {
            self.add_module(&root, main.unwrap_or("app"));
        }
    }

    /// Adds the files that may load a limiter, because code can import its modules in ways that the search does not follow.
    fn add_files_with_limiters(&mut self, runtime: Runtime) {
        let limiters = Vec::from_iter(stores::limiters().map(regex::escape));
        let import = pattern(&format!(
            r#"(?:from|import|require)[\s('"]+(?:{})\b"#,
            limiters.join("|")
        ));

        for file in self.all_files().to_vec() {
            let is_unread = !self.seen.contains(&file) && is_script(&file) == (runtime == Runtime::Node);
            let is_small = || {
                file.metadata()
                    .is_ok_and(|about| about.len() <= HANDWRITTEN_LEN_MAX)
            };

            if is_unread
                && is_small()
                && fs::read(&file).is_ok_and(|bytes| import.is_match(&String::from_utf8_lossy(&bytes)))
            {
                self.add_file(&file);
            }
        }
    }

    fn read_all(&mut self, runtime: Runtime) {
        while let Some(file) = self.waiting.pop_front() {
            let path = file
                .strip_prefix(&self.folder)
                .unwrap_or(&file)
                .display()
                .to_string();
            self.read_len += file.metadata().map_or(0, |about| about.len());
            if self.read_len > CODE_LEN_MAX {
                let reason = format!("the check ends after {} MiB of code", CODE_LEN_MAX >> 20);
                self.waiting.clear();
                return self.code.unread.push((path, reason));
            }

            let source = match fs::read(&file) {
                Ok(bytes) => Source::new(path, &String::from_utf8_lossy(&bytes), runtime),
                Err(error) => {
                    self.code.unread.push((path, error.to_string()));
                    continue;
                }
            };

            let folder = file.parent().unwrap_or(&file);
            match runtime {
                Runtime::Node => self.follow_in_node(&source, folder),
                Runtime::Python => self.follow_in_python(&source, folder),
            }
            self.code.sources.push(source);
        }
    }

    fn follow_in_node(&mut self, source: &Source, folder: &Path) {
        for (_, found) in source
            .find(&OF_NODE)
            .filter(|(_, found)| found.name("types").is_none())
        {
            let name = &found["name"];
            if name.starts_with('.') {
                match name.split_once("${") {
                    Some((start, _)) => self.add_folder(&folder.join(start)),
                    None => drop(self.add_script(&folder.join(name))),
                }
                continue;
            }

            let parts = name.trim_start_matches("node:").split('/');
            let package = Vec::from_iter(parts.take(if name.starts_with('@') { 2 } else { 1 })).join("/");
            if self.code.declared.contains(&package) || !self.add_aliased(name) {
                self.add_package(package, source, found.get_match().range());
            }
        }

        if LOADS_FOLDERS.is_match(&source.code) {
            for (_, found) in source
                .find(&PATH_IN_STRING)
                .filter(|(_, found)| found[1].contains(char::is_alphabetic))
            {
                self.add_folder(&folder.join(&found[1]));
                self.add_folder(&self.folder.join(&found[1]));
            }
        }
        if source.code.contains("readdirSync(__dirname") {
            self.add_folder(folder);
        }
    }

    /// Adds the project's own module that an import means without a relative path. Returns whether there is one.
    fn add_aliased(&mut self, name: &str) -> bool {
        // Most `paths` of TypeScript and `imports` of package.json only put a sign before the name of a folder.
        let own = name.trim_start_matches(['@', '~', '#', '/']);
        let is_plain = own == name && !own.contains('/');
        if self
            .roots
            .clone()
            .iter()
            .any(|root| !is_plain && self.add_script(&root.join(own)))
        {
            return true;
        }
        if own == name {
            return false;
        }

        let own = if is_script(Path::new(own)) {
            Path::new(own).with_extension("")
        } else {
            own.into()
        };
        let is_meant = |file: &&PathBuf| {
            let module = file.with_extension("");
            is_script(file) && (module.ends_with(&own) || module.ends_with(own.join("index")))
        };
        let file = self.all_files().iter().find(is_meant).cloned();
        file.is_some_and(|file| self.add_file(&file))
    }

    fn follow_in_python(&mut self, source: &Source, folder: &Path) {
        for (at, found) in source.find(&OF_PYTHON) {
            let names = found["names"].split(',').filter_map(|entry| {
                let mut words =
                    entry.split(|letter: char| !letter.is_alphanumeric() && !matches!(letter, '_' | '.'));
                words.find(|word| !word.is_empty())
            });
            let outer = found.name("module").map_or("", |module| module.as_str());
            let dots = outer.len() - outer.trim_start_matches('.').len();
            let roots = match dots.checked_sub(1) {
                Some(levels) => Vec::from_iter(folder.ancestors().nth(levels).map(Path::to_owned)),
                None => self.roots.clone(),
            };

            // Code that tries an import works without it.
            let is_tried = source.bare[..at].trim_end().ends_with("try:");
            for name in names.chain(found.name("module").map(|_| "")) {
                let module = format!("{outer}.{name}");
                let module = module.trim_matches('.');
                let is_own = roots.iter().any(|root| self.add_module(root, module));
                let package = module.split('.').next().unwrap_or(module).to_owned();
                let is_optional = is_tried
                    && !stores::limiters().any(|limiter| limiter == package)
                    && !packages::is_silent(&package);

                if !is_own && dots == 0 && !is_optional {
                    self.add_package(package, source, found.get_match().range());
                }
            }
        }

        // Django loads its settings, its routes and their views by their names.
        if self.code.packages.contains_key("django") {
            for (_, found) in source.find(&MODULE_IN_STRING) {
                let is_own = self
                    .roots
                    .clone()
                    .iter()
                    .any(|root| self.add_module(root, &found[1]));
                if !is_own && packages::is_silent(&found[2]) {
                    self.add_package(found[2].to_owned(), source, found.get_match().range());
                }
            }
        }
    }

    /// Notes the import of a package, unless a comment accepts that the package does nothing.
    fn add_package(&mut self, name: String, source: &Source, import: Range<usize>) {
        let is_known = self.code.packages.contains_key(&name);
        if !(is_known || packages::is_silent(&name) && source.is_marked(import.clone())) {
            self.code.packages.insert(name, source.place(import.start));
        }
    }

    /// Adds a module of Python and the packages around it. Returns whether `root` contains any of them.
    fn add_module(&mut self, root: &Path, module: &str) -> bool {
        let mut path = root.to_owned();
        let mut is_found = false;
        for name in module.split('.') {
            path.push(name);
            is_found |= self.add_file(&path.join("__init__.py")) || self.add_file(&path.with_extension("py"));
        }
        is_found
    }

    /// Adds the file that an import in JavaScript means by `path`. Returns whether there is one.
    fn add_script(&mut self, path: &Path) -> bool {
        let has_ending = is_script(path);
        let stem = if has_ending {
            path.with_extension("")
        } else {
            path.to_owned()
        };

        has_ending && self.add_file(path)
            || ENDINGS
                .iter()
                .any(|ending| self.add_file(&stem.with_added_extension(ending)))
            || ENDINGS
                .iter()
                .any(|ending| self.add_file(&path.join("index").with_extension(ending)))
    }

    fn add_folder(&mut self, folder: &Path) {
        let Some(folder) = folder
            .canonicalize()
            .ok()
            .filter(|folder| folder.starts_with(&self.folder))
        else {
            return;
        };
        if !folder.is_dir() || !self.seen.insert(folder.clone()) {
            return;
        }

        for file in self.files_in(&folder).iter().filter(|file| is_script(file)) {
            self.add_file(file);
        }
    }

    fn all_files(&self) -> &[PathBuf] {
        self.all_files.get_or_init(|| self.files_in(&self.folder))
    }

    /// The files in JavaScript and Python that a server may load from a folder.
    fn files_in(&self, folder: &Path) -> Vec<PathBuf> {
        let entries = WalkDir::new(folder)
            .sort_by_file_name()
            .into_iter()
            .filter_entry(|entry| {
                let name = entry.file_name().to_string_lossy();
                let is_of_tool =
                    name.starts_with('.') || [".test.", ".spec."].iter().any(|part| name.contains(part));
                entry.path() == self.folder
                    || !is_of_tool && !NOT_SERVED.split_whitespace().any(|other| other == name)
            });

        let files = entries.flatten().map(walkdir::DirEntry::into_path);
        files
            .filter(|file| is_script(file) || file.extension().is_some_and(|ending| ending == "py"))
            .collect()
    }

    /// Returns whether the file exists.
    fn add_file(&mut self, file: &Path) -> bool {
        let Some(file) = file.canonicalize().ok().filter(|file| file.is_file()) else {
            return false;
        };
        let within = file.strip_prefix(&self.folder).unwrap_or(Path::new(""));
        let is_installed = within
            .iter()
            .any(|name| name == "node_modules" || name == crate::sdk::FOLDER);

        if !is_installed && self.seen.insert(file.clone()) {
            self.waiting.push_back(file);
        }
        true
    }
}

fn is_script(file: &Path) -> bool {
    file.extension()
        .is_some_and(|ending| ENDINGS.iter().any(|known| ending == *known))
}
