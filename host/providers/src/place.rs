//! Decides from their settings alone whether two providers use the same store, so that a server may be dead meanwhile.

use std::collections::BTreeSet;

use url::Url;
use weft_compose::ProviderRecord;
use weft_compose::capability::{ACTOR, is_operational, is_server, standbys};

/// The options that select no data, apart from the operational ones. Addresses are compared separately.
const IGNORED: [&str; 7] = [
    "url",
    "deployment",
    ACTOR,
    "accessKey",
    "accessKeyId",
    "keyFile",
    "secretAccessKey",
];

/// Whether both providers name the same store. Their credentials may differ, and one server in common is enough, because
/// each lists the servers of one cluster. Secrets must be expanded.
///
/// `false` proves nothing, because a server can have several names.
#[must_use]
pub fn is_same_place(one: &ProviderRecord, other: &ProviderRecord) -> bool {
    if (one.capability, &one.backend) != (other.capability, &other.backend) {
        return false;
    }
    if !has_address(one) || !has_address(other) {
        return one.name == other.name && has_address(one) == has_address(other);
    }

    selectors(one).eq(selectors(other)) && !addresses(one).is_disjoint(&addresses(other))
}

/// Whether two providers on Postgres log in as different users, whose search paths may differ. Secrets must be expanded.
#[must_use]
pub fn has_other_user(one: &ProviderRecord, other: &ProviderRecord) -> bool {
    let user = |record: &ProviderRecord| {
        let url = record
            .config
            .get("url")
            .filter(|_| record.backend == "postgres")?;
        Some(weft_postgres::direct::Address::reach(url.trim()).ok()?.user)
    };
    user(one) != user(other)
}

/// Whether the settings of a provider select its store. Otherwise its name does.
#[must_use]
pub fn has_address(record: &ProviderRecord) -> bool {
    let has_no_url = record.backend == ACTOR && !record.config.contains_key("url");
    is_server(&record.backend) && !record.uses_lattice_servers() && !has_no_url
}

fn selectors(record: &ProviderRecord) -> impl Iterator<Item = (&String, &String)> {
    let options = record.config.iter();
    options.filter(|(name, _)| !is_operational(name) && !IGNORED.contains(&name.as_str()))
}

/// Each server with its database, and without a login.
fn addresses(record: &ProviderRecord) -> BTreeSet<String> {
    let url = record.config.get("url").map_or("", |url| url.trim());
    let found = match record.backend.as_str() {
        "postgres" => {
            let all = standbys(&record.config).map(|(_, url)| url).chain([url]);
            BTreeSet::from_iter(all.filter_map(of_postgres).flatten())
        }
        backend => url
            .split_whitespace()
            .filter_map(|url| of_url(url, backend))
            .collect(),
    };

    if found.is_empty() {
        [url.to_owned()].into()
    } else {
        found
    }
}

fn of_postgres(url: &str) -> Option<Vec<String>> {
    let reach = weft_postgres::direct::Address::reach(url).ok()?;
    let servers = reach
        .servers
        .iter()
        .map(|(host, port)| format!("{}:{port}", host.to_lowercase()));
    // The port is a part of a socket's name, and only the whole address has it.
    let sockets = reach
        .sockets
        .iter()
        .map(|_| weft_compose::credentials::shown("url", url));
    Some(
        servers
            .chain(sockets)
            .map(|server| format!("{server}/{}", reach.database))
            .collect(),
    )
}

fn of_url(text: &str, backend: &str) -> Option<String> {
    let url = if text.contains("://") {
        Url::parse(text)
    } else {
        Url::parse(&format!("tcp://{text}"))
    }
    .ok()?;
    let (port, first_database) = match backend {
        "redis" => (6379, "0"),
        "nats" => (4222, ""),
        _ => (0, ""),
    };

    let host = url.host_str().unwrap_or_default().to_lowercase();
    let path = Some(url.path().trim_matches('/')).filter(|path| !path.is_empty());
    let query = weft_compose::credentials::shown("url", &format!("?{}", url.query().unwrap_or_default()));
    Some(format!(
        "{host}:{}/{}{query}",
        url.port().unwrap_or(port),
        path.unwrap_or(first_database)
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The provider `name` with these keys of a manifest.
    fn provider(name: &str, keys: &str) -> ProviderRecord {
        let text = format!("{{ apiVersion: weft/v1, name: shop, providers: {{ {name}: {{ {keys} }} }} }}");
        weft_compose::parse("app.yaml", &text).unwrap().providers[name].record()
    }

    #[test]
    fn credentials_and_listed_servers_do_not_change_the_store_but_its_database_does() {
        for (backend, one, other, is_same) in [
            (
                "postgres",
                "postgres://a:1@db/shop",
                "postgresql://b:2@DB:5432/shop?sslmode=require",
                true,
            ),
            (
                "postgres",
                "postgres://a@one,two/shop",
                "host=two dbname=shop user=a",
                true,
            ),
            ("postgres", "postgres://a@db/shop", "postgres://a@db/blog", false),
            ("postgres", "postgres://a@db", "postgres://b@db", false),
            (
                "postgres",
                "postgres://a@db/shop",
                "postgres://a@db/shop?options=-csearch_path%3Dx",
                false,
            ),
            (
                "postgres",
                "postgres://a@db/shop",
                "postgres://a@db:5433/shop",
                false,
            ),
            ("redis", "redis://:1@cache", "rediss://user:2@cache:6379/0", true),
            (
                "redis",
                "redis://one redis://two",
                "redis://two redis://three",
                true,
            ),
            ("redis", "redis://cache/1", "redis://cache/2", false),
        ] {
            let [one, other] = [one, other]
                .map(|url| provider("db", &format!("backend: {backend}, config: {{ url: '{url}' }}")));
            assert_eq!(
                is_same_place(&one, &other),
                is_same,
                "{:?} {:?}",
                one.config,
                other.config
            );
        }
    }

    #[test]
    fn standby_is_the_same_store_and_only_a_name_selects_a_file() {
        let primary = provider(
            "db",
            "backend: postgres, region: eu, config: { url: 'postgres://a@one/x' }, standbys: { us: 'postgres://a@two/x' }",
        );
        let promoted = provider(
            "renamed",
            "backend: postgres, config: { url: 'postgres://a@two/x', connections: 3 }",
        );
        assert!(is_same_place(&primary, &promoted));

        let file = provider("db", "backend: sqlite");
        assert!(is_same_place(
            &file,
            &provider("db", "backend: sqlite, config: { cacheMiB: 9 }")
        ));
        assert!(!is_same_place(&file, &provider("renamed", "backend: sqlite")));
    }
}
