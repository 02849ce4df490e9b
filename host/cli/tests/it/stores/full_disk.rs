//! Stores in files on a disk that is full.

mod kernel {
    use serde_json::json;

    use crate::stores::identity::on_small_disk;
    use crate::support::apps::{component, kv_app};
    use crate::support::guests::{KV, SQL};
    use crate::support::small_disk::{fill, restart};
    use crate::support::{AppFile, Weft, assert_has, command};

    #[tokio::test]
    async fn deletes_work_and_redb_reuses_their_room() {
        let [kv, sql] = [KV, SQL].map(component);
        let app = AppFile::new(&format!(
            "{{ apiVersion: weft/v1, name: both, routes: [{{ actor: kv }}, {{ actor: sql, path: /sql, stripPrefix: true }}],
               actors: {{ kv: {{ component: {kv}, links: {{ wasi:keyvalue: {{ provider: keys }} }} }},
                          sql: {{ component: {sql}, links: {{ weft:sql: {{ provider: rows }} }} }} }},
               providers: {{ keys: {{ capability: key-value, backend: redb }}, rows: {{ capability: sql, backend: sqlite }} }} }}"
        ));
        let (host, filler) = on_small_disk(&["up", &app.arg()]);
        let run = async |path: &str, body: serde_json::Value| host.send("POST", path, body.to_string()).await;
        let execute = async |sql: &str| run("/sql/execute", json!({ "sql": sql, "params": [] })).await;

        execute("CREATE TABLE t (id INTEGER PRIMARY KEY, b BLOB)").await;
        for n in 0..20 {
            execute("INSERT INTO t (b) VALUES (randomblob(20000))").await;
            host.send("PUT", &format!("/default/{n}"), vec![1; 20_000]).await;
        }
        fill(&filler);

        for n in 0..10 {
            let refused = execute("INSERT INTO t (b) VALUES (randomblob(2000000))").await;
            assert_has(refused.text(), "full");
            assert_has(
                host.send("PUT", "/default/large", vec![1; 2 << 20]).await.text(),
                "full",
            );

            let delete = json!({ "sql": "DELETE FROM t WHERE id = (SELECT min(id) FROM t)", "params": [] });
            for deleted in [
                run("/sql/execute", delete.clone()).await,
                run("/sql/transaction?commit=1", json!([delete])).await,
                host.send("DELETE", &format!("/default/{n}"), "").await,
            ] {
                assert_eq!(deleted.status, 200, "{}", deleted.text());
            }
        }
        assert_eq!(
            host.cli(&["sql", "both", "SELECT count(*) AS n FROM t"]).await,
            "n\n0\n"
        );
        assert_eq!(host.get("/default/19").await.body.len(), 20_000);

        let reused = host.send("PUT", "/default/0", vec![1; 20_000]).await;
        assert_eq!(reused.status, 200, "{}", reused.text());
    }

    #[tokio::test]
    async fn deletes_work_after_a_restart_on_a_full_disk() {
        let fill_with_values = async |host: &Weft, prefix: &str| {
            for len in [200_000, 1] {
                for n in 0..500 {
                    let reply = host
                        .send("PUT", &format!("/default/{prefix}-{len}-{n}"), vec![1; len])
                        .await;
                    if reply.status != 200 {
                        break;
                    }
                }
            }
        };
        let (host, _) = on_small_disk(&["up", &kv_app("redb").arg()]);
        fill_with_values(&host, "early").await;

        let host = restart(host, command().arg("up"));
        assert_eq!(host.get("/default/early-200000-0").await.body.len(), 200_000);
        fill_with_values(&host, "late").await;
        host.cli_until(&["get", "conditions"], "full").await;

        for n in 0..20 {
            let deleted = host
                .send("DELETE", &format!("/default/early-200000-{n}"), "")
                .await;
            assert_eq!(deleted.status, 200, "{n}: {}", deleted.text());
        }
    }
}
