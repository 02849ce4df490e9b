//! Finds the random values that an actor in Go takes before its first request. All requests would share them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use regex::Regex;

/// Matches comments and literals, which are skipped, and the few tokens that matter.
static TOKEN: LazyLock<Regex> = LazyLock::new(|| {
    let pattern = r#"(?x)
        //.* | /\*(?s:.*?)\*/ | `[^`]*` | "(?:\\.|[^"\\])*" | '(?:\\.|[^'\\])*'
        | \b(?:interface|struct)\s*\{\}
        | (?m:^)func\s*(?<method>\([^)]*\)\s*)?(?<declared>\w+)
        | (?<literal>\bfunc\b) | (?<sign>[{}\n])
        | (?<random>\bc?rand\.[A-Z]\w*|\buuid\.New\w*)\(
        | (?m:^)package\s+(?<package>\w+)
        | \.\w+ | (?:\b(?<qualifier>\w+)\.)?(?<called>\b\w+)\("#;
    Regex::new(pattern).expect("the pattern is a constant")
});

/// The code at the level of the package, which belongs to no function.
const PACKAGE: &str = "";

/// The name of a package, and of a function in it.
type Name<'a> = (&'a str, &'a str);

/// What a function does itself, without the functions that it defines.
#[derive(Default)]
struct Body<'a> {
    calls: BTreeSet<Name<'a>>,
    /// The first call that takes a random value, with its place.
    random: Option<String>,
}

/// Describes a call that takes a random value in `main`, in `init` or for a variable of the package. `files` are names and texts.
pub(super) fn at_start(files: &[(String, String)]) -> Option<String> {
    let mut bodies = BTreeMap::new();
    for (name, text) in files {
        read(name, text, &mut bodies);
    }

    let is_root = |name: &Name<'_>| matches!(name, (_, PACKAGE | "init") | ("main", "main"));
    let mut reached = Vec::from_iter(bodies.keys().copied().filter(is_root));
    while let Some(name) = reached.pop() {
        let Some(body) = bodies.remove(&name) else {
            continue;
        };
        if body.random.is_some() {
            return body.random;
        }
        reached.extend(body.calls);
    }
    None
}

fn read<'a>(file: &str, text: &'a str, bodies: &mut BTreeMap<Name<'a>, Body<'a>>) {
    // For each open brace, the function that its code belongs to. That of a literal or a method runs later, and is `None`.
    let mut open: Vec<Option<&str>> = Vec::new();
    let mut announced = None;
    let mut package = "main";

    for token in TOKEN.captures_iter(text) {
        let part = |name: &str| token.name(name).map(|part| part.as_str());
        package = part("package").unwrap_or(package);
        let function = open.last().copied().unwrap_or(Some(PACKAGE));

        match part("sign") {
            Some("{") => open.push(announced.take().unwrap_or(function)),
            Some("}") => drop(open.pop()),
            // A function's type has no body. A signature that goes on in the next line ends with a comma or a bracket.
            Some(_) if !text[..token.get_match().start()].trim_end().ends_with([',', '(']) => {
                announced = None
            }
            _ => {}
        }
        if let Some(declared) = part("declared") {
            announced = Some(part("method").is_none().then_some(declared));
        } else if part("literal").is_some() {
            announced.get_or_insert(None);
        }

        let Some(body) = function.map(|name| bodies.entry((package, name)).or_default()) else {
            continue;
        };
        body.calls
            .extend(part("called").map(|called| (part("qualifier").unwrap_or(package), called)));
        if let Some(call) = part("random").filter(|call| !call.ends_with(".Seed") && body.random.is_none()) {
            let line = text[..token.get_match().start()].matches('\n').count() + 1;
            body.random = Some(format!("{file}:{line}: {call}"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_random_value_before_the_first_request_is_found() {
        for (code, line) in [
            ("package ids\nvar own = rand.New(source)", Some(2)),
            (
                "func main() { ids.New() }\npackage ids\nfunc New() { rand.Int() }",
                Some(3),
            ),
            (
                "func main() { other.New() }\npackage ids\nfunc New() { rand.Int() }",
                None,
            ),
            ("var own = rand.New(rand.NewSource(7))", Some(1)),
            ("var (\n\tid = uuid.NewString()\n)", Some(2)),
            ("func init() {\n\tif true {\n\t\trand.Read(key)\n\t}\n}", Some(3)),
            (
                "var key = newKey()\nfunc newKey(f func()) interface{} {\n\treturn rand.Text()\n}",
                Some(3),
            ),
            (
                "func main() {\n\tvar f func()\n\tif ok {\n\t\trand.Int()\n\t}\n}",
                Some(4),
            ),
            (
                "func main() {\n\tserve(func(w W) { rand.Int() }, code)\n}\nfunc code() { rand.Int() }",
                None,
            ),
            (
                "func main() {\n\ts.code()\n}\nfunc (s S) code() { rand.Int() }",
                None,
            ),
            (
                "func main() {\n\trand.Seed(1) // rand.Int()\n\tprint(\"rand.Int()\", '{')\n}",
                None,
            ),
        ] {
            for line_end in ["\n", "\r\n"] {
                let found = at_start(&[("a.go".to_owned(), code.replace('\n', line_end))]);
                let found_line = found.and_then(|found| found.split(':').nth(1)?.parse().ok());
                assert_eq!(found_line, line, "{code}");
            }
        }
    }
}
