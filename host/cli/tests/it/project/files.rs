//! The files that `weft new`, `add` and `wit` write.

use super::Folder;
use crate::support::assert_has;

const DIGESTS: &str = "find . -type f | sort | xargs sha256sum";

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
            ! grep -rE '[{{]{{2}}|^#(if|end)' ."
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
        ("js", "install nodejs"),
        ("python", "install python3-venv"),
    ] {
        let told = Folder::empty().fails(&format!(
            "weft=$(command -v weft); PATH=/none; $weft new . --lang {language}; $weft build"
        ));
        assert_eq!(told.matches(remedy).count(), 2, "{told}");
    }
}

/// The pinned JavaScript engine turns an uploaded file into decimal digits, so the template parses forms itself. Node's
/// own parser is the reference here. `cargo xtask soak --only templates` uploads a file to the real engine.
#[test]
fn javascript_template_parses_forms_as_node_does() {
    let folder = Folder::empty();
    folder.run("weft new . --lang js");
    folder.write(
        "check.mjs",
        r#"
        import assert from 'node:assert/strict';
        const read = async (form) => Promise.all([...form].map(async ([name, value]) =>
          [name, value.name, value.type, value.name === undefined ? value : Buffer.from(await value.arrayBuffer())]));
        const form = new FormData();
        form.append('text "é"', 'a\r\n--b é');
        form.append('file', new File([Uint8Array.from({ length: 70_000 }, (_, i) => i % 256)], 'a;b "é".bin', { type: 'image/png' }));
        form.append('file', new File([], 'empty', { type: 'text/csv' }));
        const sent = new Response(form);
        const [headers, body] = [sent.headers, await sent.arrayBuffer()];
        const expected = await read(await new Response(body, { headers }).formData());
        const ofNode = Response.prototype.formData;
        await import('./lib/form-data.js');
        assert.notEqual(Response.prototype.formData, ofNode);
        assert.deepEqual(await read(await new Response(body, { headers }).formData()), expected);
        assert.deepEqual(await read(await new Request('http://a', { method: 'POST', body, headers }).formData()), expected);
        await assert.rejects(new Response(body.slice(0, 1000), { headers }).formData(), TypeError);
        assert.equal((await new Response(new URLSearchParams('a=1')).formData()).get('a'), '1');
        "#,
    );
    folder.run("node check.mjs");
}
