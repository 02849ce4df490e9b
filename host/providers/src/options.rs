//! Reads the options of backends from the records of providers. [`super::nats`] does that for the backends on NATS.

use std::path::PathBuf;
use std::time::Duration;

use weft_blob::{CloudOptions, Service};
use weft_compose::capability::standbys;
use weft_compose::capability::{TIME_ZONE, ZONE_OF_DATABASE};
use weft_compose::record::ProviderRecord;
use weft_postgres::SessionZone;
use weft_postgres::{Isolation, PostgresOptions};
use weft_redis::{Deployment, RedisOptions};

pub(super) fn redis_options(record: &ProviderRecord) -> Result<RedisOptions, String> {
    let mut options = RedisOptions::new("");
    options.urls = url(record)?.split_whitespace().map(str::to_owned).collect();
    options.deployment = match text(record, "deployment") {
        None | Some("server") => Deployment::Server,
        Some("cluster") => Deployment::Cluster,
        Some("sentinel") => Deployment::Sentinel {
            service: text(record, "service")
                .ok_or("service is missing: set it to the name that the sentinels use")?
                .to_owned(),
        },
        Some(other) => {
            return Err(format!(
                "deployment is `{other}`, expected server, sentinel or cluster"
            ));
        }
    };

    let owned = |key| text(record, key).map(str::to_owned);
    (options.sentinel_user, options.sentinel_password) = (owned("sentinelUser"), owned("sentinelPassword"));

    options.ca_file = text(record, "caFile").map(PathBuf::from);
    options.identity = match (text(record, "certFile"), text(record, "certKeyFile")) {
        (None, Some(_)) => {
            return Err(
                "certFile is missing: set it to the certificate that belongs to the key in \
                certKeyFile"
                    .to_owned(),
            );
        }
        (certificate, key) => certificate.map(|certificate| weft_redis::Identity {
            certificate: certificate.into(),
            key: key.unwrap_or(certificate).into(),
        }),
    };

    if let Some(ms) = number(record, "timeoutMs")? {
        options.timeout = Duration::from_millis(ms);
    }
    if let Some(len) = connections_len(record)? {
        options.connections = len;
    }
    options.ttl = ttl(record)?;

    Ok(options)
}

pub(super) fn postgres_options(record: &ProviderRecord) -> Result<PostgresOptions, String> {
    let mut options = PostgresOptions::new(url(record)?);
    options.name = record.name.to_string();
    options.standbys = standbys(&record.config)
        .map(|(region, url)| (region.to_owned(), url.to_owned()))
        .collect();
    options.database.clone_from(&record.database);
    options.ca_file = text(record, "caFile").map(PathBuf::from);
    if let Some(len) = connections_len(record)? {
        options.connections = len;
    }
    options.isolation = isolation(record)?;
    options.zone = match text(record, TIME_ZONE) {
        None | Some("utc") => SessionZone::Utc,
        Some(ZONE_OF_DATABASE) => SessionZone::OfDatabase,
        Some(_) => return Err(format!("{TIME_ZONE} must be `{ZONE_OF_DATABASE}` or `utc`")),
    };
    Ok(options)
}

pub(super) fn isolation(record: &ProviderRecord) -> Result<Isolation, String> {
    match text(record, "isolation") {
        None | Some("serializable") => Ok(Isolation::Serializable),
        Some("repeatable-read") => Ok(Isolation::RepeatableRead),
        Some("read-committed") => Ok(Isolation::ReadCommitted),
        Some(other) => Err(format!(
            "isolation is `{other}`, expected serializable, repeatable-read or read-committed"
        )),
    }
}

pub(super) fn cloud_options(record: &ProviderRecord) -> Result<CloudOptions, String> {
    let owned = |key| text(record, key).map(str::to_owned);
    let needed = |key| owned(key).ok_or_else(|| format!("{key} is missing: set it in the provider's config"));
    let service = match record.backend.as_str() {
        "gcs" => Service::Google {
            key_file: owned("keyFile").map(PathBuf::from),
        },
        "azure" => Service::Azure {
            account: needed("account")?,
            access_key: owned("accessKey"),
        },
        _ => Service::S3 {
            region: owned("region").unwrap_or_else(|| "us-east-1".to_owned()),
            access: match owned("accessKeyId") {
                Some(id) => Some((id, needed("secretAccessKey")?)),
                None => None,
            },
            session_token: owned("sessionToken"),
            is_virtual_hosted: is_other_choice(record, "addressing", ["path", "virtual-host"])?,
        },
    };
    let mut options = CloudOptions::new(service, needed("bucket")?);
    options.endpoint = owned("endpoint");
    options.prefix = owned("prefix").unwrap_or_default();
    options.is_plain = is_other_choice(record, "layout", ["weft", "plain"])?;
    options.ca_file = owned("caFile").map(PathBuf::from);
    if let Some(bytes) = object_bytes(record)? {
        options.object_size_max = bytes;
    }
    Ok(options)
}

/// Whether an option with two allowed values is set to the second value. The first value is the default.
fn is_other_choice(record: &ProviderRecord, key: &str, [first, second]: [&str; 2]) -> Result<bool, String> {
    match text(record, key).unwrap_or(first) {
        value if value == first || value == second => Ok(value == second),
        other => Err(format!("{key} is `{other}`, expected {first} or {second}")),
    }
}

pub(super) fn object_bytes(record: &ProviderRecord) -> Result<Option<u64>, String> {
    let mib = number(record, "objectMiB")?;
    Ok(mib.map(|mib| mib.saturating_mul(1 << 20)))
}

pub(super) fn text<'a>(record: &'a ProviderRecord, key: &str) -> Option<&'a str> {
    record.config.get(key).map(String::as_str)
}

pub(super) fn url(record: &ProviderRecord) -> Result<&str, String> {
    text(record, "url").ok_or_else(|| "url is missing: set it in the provider's config".to_owned())
}

pub(super) fn number(record: &ProviderRecord, key: &str) -> Result<Option<u64>, String> {
    let Some(text) = text(record, key) else {
        return Ok(None);
    };
    let number = text.parse();
    number
        .map(Some)
        .map_err(|_| format!("{key} is `{text}`, expected a whole number"))
}

/// How long a value is stored.
pub(super) fn ttl(record: &ProviderRecord) -> Result<Option<Duration>, String> {
    Ok(number(record, "ttlSeconds")?.map(Duration::from_secs))
}

fn connections_len(record: &ProviderRecord) -> Result<Option<usize>, String> {
    let len = number(record, "connections")?;
    Ok(len.map(|len| usize::try_from(len).unwrap_or(usize::MAX)))
}

pub(super) fn cache_bytes(record: &ProviderRecord) -> Result<Option<usize>, String> {
    let mib = number(record, "cacheMiB")?;
    Ok(mib.map(|mib| usize::try_from(mib).unwrap_or(usize::MAX).saturating_mul(1 << 20)))
}
