//! Builds and tests use all the code of a project, as its toolchain knows it.

use super::Folder;
use crate::support::assert_has;

/// A project whose actor is a command without the SDK, so that it compiles at once. It prints the price of the crate `domain`.
fn project_in_rust() -> Folder {
    let project = Folder::empty();
    project.run("weft new . --lang rust; sed -i '/^routes:/,$d' app.yaml; rm -r tests");
    project.write("Cargo.toml", "[workspace]\nmembers = ['api']\nresolver = '3'\n");
    let package = |name: &str| format!("[package]\nname = '{name}'\nedition = '2024'\n");
    project.write(
        "api/Cargo.toml",
        &(package("api") + "[dependencies]\ndomain.path = '../the domain'\n"),
    );
    project.write("api/src/main.rs", "fn main() { println!(\"{}\", domain::PRICE) }");
    project.write("the domain/Cargo.toml", &package("domain"));
    project.write(
        "the domain/src/lib.rs",
        "pub const PRICE: &str = include_str!(\"../../price\");",
    );
    project.write("price", "costs 100");
    project.run("cargo generate-lockfile --offline");
    project
}

mod languages {
    use super::*;

    #[test]
    fn an_actor_in_rust_is_built_again_after_a_change_of_anything_that_cargo_has_read() {
        let project = project_in_rust();
        for (act, builds, price) in [
            (":", true, 100),
            ("echo >unrelated.rs", false, 100),
            ("printf 'costs 200' >price", true, 200),
            (
                "echo 'description = \"prices\"' >>'the domain/Cargo.toml'",
                true,
                200,
            ),
            (":", false, 200),
            (
                "mkdir .copy; cp -a ./* .copy; cd .copy; sed -i 's/= .*/= \"costs 300\";/' the*/src/lib.rs",
                true,
                300,
            ),
        ] {
            let told = project.run(&format!(
                "{act}; weft build; grep -qa 'costs {price}' target/wasm32-wasip2/release/api.wasm"
            ));
            assert_eq!(told.contains("building api"), builds, "{act}: {told}");
        }
    }

    #[test]
    fn dev_watches_other_crates_also_before_their_first_successful_build() {
        let project = project_in_rust();
        project.write("the domain/src/lib.rs", "broken");
        let mut dev = project.open("weft dev");
        dev.wait_for("waiting for a change");
        for price in ["costs 200", "costs 300"] {
            project.write(
                "the domain/src/lib.rs",
                &format!("pub const PRICE: &str = {price:?};"),
            );
            dev.served();
            project.run(&format!(
                "grep -qa '{price}' target/wasm32-wasip2/release/api.wasm"
            ));
        }
    }

    #[test]
    fn tests_of_each_language_and_of_the_whole_workspace_run() {
        let project = project_in_rust();
        project.write("tests/api_test.sh", "echo the script ran");
        project.run("echo '#[test] fn price() { assert_eq!(PRICE, \"free\") }' >>'the domain/src/lib.rs'");
        let told = project.fails("weft test");
        for part in [
            "price ... FAILED",
            "the script ran",
            "the tests of `cargo` have failed",
        ] {
            assert_has(&told, part);
        }
    }
}
