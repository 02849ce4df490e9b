//! Deploys, revisions and rollouts of apps, and the components that they bring.

mod artifacts;
mod bare;
mod control_plane;
mod dangers;
mod empty_stores;
mod files;
mod left_data;
mod patches;
mod pipelines;
mod refused;
mod registries;
mod revisions;
mod rollouts;
mod rollouts_across_hosts;
mod schema;
pub(crate) mod shop;

use crate::support::apps::component;
use crate::support::guests::CONFIG;
use crate::support::{AppFile, Weft};

#[tokio::test]
async fn actor_reads_its_configuration_and_link_targets_in_each_interface_version() {
    let config = component(CONFIG);
    let app = AppFile::new(&format!(
        "
apiVersion: weft/v1
name: settings
actors:
  reader:
    component: {config}
    config: {{ greeting: \"hello, world\" }}
    links:
      wasi:keyvalue: {{ provider: values }}
  bare: {{ component: {config} }}
providers:
  values: {{ capability: key-value, backend: memory }}
routes:
  - {{ actor: reader, path: / }}
  - {{ actor: bare, path: /bare, stripPrefix: true }}
"
    ));
    let weft = Weft::app(&app, &[]);
    let by_each_name = |value: &str| {
        format!("store draft{value}\nruntime draft{value}\nstore rc.1{value}\nstore 2024-09-27{value}\n")
    };
    assert_eq!(weft.get("/greeting").await.text(), by_each_name(": hello, world"));
    assert_eq!(weft.get("/nothing").await.text(), by_each_name(" is not set"));
    assert_eq!(
        weft.get("/").await.text(),
        "greeting=hello, world\nweft.link.wasi:keyvalue=values@1\n"
    );
    assert_eq!(
        weft.get("/bare/").await.text(),
        "",
        "an actor saw what is another's"
    );
    assert_eq!(
        weft.get("/bare/greeting").await.text(),
        by_each_name(" is not set")
    );
}
