//! The order of a deploy's stages: no effect comes before the checks, and no record before the effects.

use weft_api::SchemaFile;
use weft_control_plane::deploy::{DeployOptions, Deployed};
use weft_providers::Gate;

use super::world::World;
use crate::support::assert_has;

const CREATE: &str = "CREATE TABLE orders (id integer)";

/// An app with an empty database.
async fn with_database() -> World {
    let world = World::start(&["b"]).await;
    world
        .deploy("", "providers: { store: { capability: sql, backend: sqlite } }")
        .await
        .unwrap();
    world
}

/// Deploys a second revision, whose schema migration is `sql`.
async fn update(world: &World, sql: &str, options: DeployOptions) -> Result<Deployed, String> {
    let file = SchemaFile {
        name: "1.sql".to_owned(),
        sql: sql.to_owned(),
        ..SchemaFile::default()
    };
    let options = DeployOptions {
        immediate: true,
        migrations: [("store".to_owned(), vec![file])].into(),
        ..options
    };

    let providers = "providers: { store: { capability: sql, backend: sqlite, migrations: db } }";
    world
        .deploy_with(&world.manifest("config: { new: yes }", providers), options)
        .await
}

/// The app's revision, and whether its database has the table.
async fn state(world: &World) -> (u64, bool) {
    let Some(Gate::Sql(gate)) = world.gate() else {
        panic!("the database is not open")
    };
    let find = "SELECT name FROM sqlite_master WHERE name = 'orders'";
    let found = gate.store().query(find, Vec::new(), None).await.unwrap();

    let revision = world.desired().await.apps.values().next().unwrap().revision;
    (revision, !found.rows.is_empty())
}

#[tokio::test(start_paused = true)]
async fn dry_run_and_outdated_deploy_change_neither_schema_nor_records() {
    let world = with_database().await;
    let dry_run = DeployOptions {
        dry_run: true,
        ..DeployOptions::default()
    };
    let planned = update(&world, CREATE, dry_run).await.unwrap().planned.unwrap();
    assert_eq!(state(&world).await, (1, false));

    let expecting = |index| DeployOptions {
        expect: Some(index),
        ..DeployOptions::default()
    };
    let refused = update(&world, CREATE, expecting(planned.app_index - 1))
        .await
        .unwrap_err();
    assert_has(&refused, "was changed after this deploy was planned");
    assert_eq!(state(&world).await, (1, false));

    update(&world, CREATE, expecting(planned.app_index))
        .await
        .unwrap();
    assert_eq!(state(&world).await, (2, true));
}

#[tokio::test(start_paused = true)]
async fn failed_schema_migration_commits_no_revision() {
    let world = with_database().await;
    let refused = update(&world, "DELETE FROM missing", DeployOptions::default())
        .await
        .unwrap_err();
    assert_has(&refused, "missing");
    assert_eq!(state(&world).await, (1, false));
}

#[tokio::test(start_paused = true)]
async fn deploy_has_no_effect_while_a_move_is_being_prepared() {
    let world = with_database().await;
    let app = "default/app".parse().unwrap();
    let _preparing = world.deployer.exclude_deploys(&app).await.unwrap();

    let refused = tokio::select! {
        deployed = update(&world, CREATE, DeployOptions::default()) => deployed.unwrap_err(),
        () = world.until("the deploy gives up", async || false) => unreachable!(),
    };
    assert_has(&refused, "is being prepared");
    assert_eq!(state(&world).await, (1, false));
}
