//! The example `checkout`, built and tested as its README says.

mod languages {
    use weft_servers::Postgres;

    use crate::project::Folder;
    use crate::support::assert_has;
    use crate::support::terminal::SharedBuild;

    const EXAMPLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../actors/examples/checkout");

    #[test]
    fn checkout_passes_its_tests_on_sqlite_and_on_postgres() {
        let project = Folder::empty();
        project.run(&format!(
            "(cd '{EXAMPLE}'; cp -r *.* .gitignore front migrations orders shipping tests wit \"$OLDPWD\")
            sed -i s/9797/{}/ app.yaml tests/payments.js; echo PAYMENT_KEY=test-key > .env",
            weft_servers::free_port()
        ));

        let build = SharedBuild::lock();
        assert_has(&project.run(&(build.export() + "weft test")), " pass 4");

        let postgres = Postgres::start();
        let output = project.run(&format!(
            "{}WEFT_TEST_POSTGRES={} weft test --overlay postgres.yaml",
            build.export(),
            postgres.url()
        ));
        assert_has(&output, "db uses an empty Postgres database");
        assert_has(&output, " pass 4");
    }
}
