//! The files that `weft new`, `add` and `wit` write.

use super::Folder;
use crate::support::assert_has;

const DIGESTS: &str = "find . -type f | sort | xargs sha256sum";

#[test]
fn a_refused_command_changes_no_file() {
    let folder = Folder::empty();
    assert_has(&folder.fails("weft add codes"), "weft new");
    folder.run("weft new . --lang js; weft add codes; mkdir taken; touch taken/app.js");
    let before = folder.run(DIGESTS);
    for (command, reason) in [
        ("new . --lang rust", "app.yaml exists"),
        ("add codes", "has an actor `codes`"),
        ("add taken --called-by api", "taken/app.js exists"),
        ("add more --called-by api,apy", "its actors are api, codes"),
        ("add ../x", "lower-case words"),
        ("add type", "keyword"),
        ("wit add weft:sql", "--to"),
        ("wit add weft:sql@9.0.0 --to api", "weft wit list"),
    ] {
        assert_has(&folder.fails(&format!("weft {command}")), reason);
        assert_eq!(folder.run(DIGESTS), before, "{command}");
    }
}

#[test]
fn a_missing_tool_is_named_with_its_installation() {
    for (language, remedy) in [
        ("rust", "rustup"),
        ("js", "https://nodejs.org"),
        ("python", "install python3-venv"),
    ] {
        let told = Folder::empty().fails(&format!(
            "weft=$(command -v weft); PATH=/none; $weft new . --lang {language}; $weft build"
        ));
        assert_eq!(told.matches(remedy).count(), 2, "{told}");
    }
}

#[test]
fn exports_and_single_interfaces_are_added_with_the_files_that_they_use() {
    let folder = Folder::empty();
    folder.run("weft new . --lang rust");
    let told = folder.run("weft wit add wasmcloud:messaging/handler");
    assert_has(&told, "subscriptions: [{ provider: ");
    folder.run("weft wit add wasi:otel; weft wit add wasi:keyvalue/watcher; weft wit add wasi:cli/stdout@0.2.3; weft wit add fermyon:spin/sqlite");
    let mut resolve = wit_parser::Resolve::new();
    let (package, _) = resolve.push_dir(folder.0.path().join("wit")).unwrap();
    let world = &resolve.worlds[resolve.select_world(&[package], Some("api-actor")).unwrap()];
    let mut exports: Vec<_> = world
        .exports
        .keys()
        .map(|key| resolve.name_world_key(key))
        .collect();
    exports.sort();
    assert_eq!(
        exports,
        [
            "wasi:keyvalue/watcher@0.2.0-draft",
            "wasmcloud:messaging/handler@0.2.0"
        ]
    );
    assert!(
        world
            .imports
            .keys()
            .any(|key| resolve.name_world_key(key) == "wasi:cli/stdout@0.2.10")
    );
    assert_has(
        &folder.fails("weft wit add wasi:http/client"),
        "take them from the SDK",
    );
}

#[test]
fn bash_completes_names_with_a_colon() {
    let folder = Folder::empty();
    folder.write(
        "complete.sh",
        r#"eval "$(weft completions bash)"; COMP_WORDBREAKS=' :'; COMP_WORDS=(weft "$@"); COMP_CWORD=$#
        $(complete -p weft | grep -o '_weft[a-z_]*') weft "${COMP_WORDS[-1]}" "${COMP_WORDS[-2]}"; echo "${COMPREPLY[*]}""#,
    );
    for (words, expected) in [
        ("wit add weft : s", "sql sql-batch sql-errors sql-timeout"),
        (
            "wit add weft :",
            "sql calls keyvalue sql-batch sql-errors sql-timeout passwords awaited",
        ),
        ("wit li", "list"),
    ] {
        assert_eq!(
            folder.run(&format!("bash complete.sh {words}")).trim(),
            expected,
            "{words}"
        );
    }
}

#[test]
fn a_build_updates_the_copy_of_the_sdk_and_no_other_file() {
    let project = Folder::of(crate::support::guests::HELLO);
    project.write(
        "app.yaml",
        &super::APP.replace("build: ", "build: test -f .weft-sdk/js/build.js; "),
    );
    project.write("build.mjs", "of a released template");
    project.run("weft build; echo edited > .weft-sdk/js/src/kv.ts; touch .weft-sdk/js/old.js; echo old.js >> .weft-sdk/js/.files");
    assert!(!project.run("weft build").contains("building"));
    project.run("grep -q Bucket .weft-sdk/js/src/kv.ts; test ! -e .weft-sdk/js/old.js -a ! -e .weft-sdk/python; grep -q released build.mjs");
}

mod languages {
    use super::*;

    #[test]
    fn each_template_takes_actors_of_all_languages_and_all_packages() {
        for language in ["rust", "js", "ts", "python"] {
            let folder = Folder::empty();
            folder.run(&format!(
                "weft new 'My Shop' --lang {language} --with sql,key-value; cd My*
            for other in rust js ts python; do weft add in-$other --called-by api --lang $other; done
            for package in $(weft wit list | grep -o '^w[^ ]*' | grep -v postgres); do weft wit add $package --to in-js; done
            weft wit add wasmcloud:postgres --to in-rust
            before=$({DIGESTS}); weft wit add wasi:keyvalue/store --to in-js; test \"$before\" = \"$({DIGESTS})\"
            test $(grep -c 'onFailure: error' app.yaml) = 4
            ! grep -rE --exclude-dir=.weft-sdk '[{{]{{2}}|^#(if|end)' ."
            ));
            let mut resolve = wit_parser::Resolve::new();
            let (package, _) = resolve.push_dir(folder.0.path().join("My Shop/wit")).unwrap();
            let api = resolve.select_world(&[package], Some("api-actor")).unwrap();
            let imports = resolve.worlds[api]
                .imports
                .keys()
                .map(|key| resolve.name_world_key(key));
            let manifest = weft_compose::parse("app.yaml", &folder.run("cat My*/app.yaml")).unwrap();
            // The linked imports are four actors, three key-value interfaces and two SQL interfaces.
            assert_eq!(
                imports
                    .filter(|import| manifest.actors["api"].link(import).is_some())
                    .count(),
                9
            );
            assert_eq!(
                (manifest.app.value.app(), manifest.providers.len()),
                ("my-shop", 5)
            );
        }
    }
}
