//! Plans changes of secrets. Each put creates the next version, and summaries never have values.

use super::{Change, Stored};
use crate::diff::Sign;
use crate::fault::FaultKind;
use crate::key;
use crate::name::SecretName;
use crate::record::SecretRecord;

/// Writes a secret, whose version must be the next one.
///
/// # Errors
/// The version is not the next one, because another value was stored after this value was sealed.
pub fn put_secret(
    current: Option<&Stored<SecretRecord>>,
    record: &SecretRecord,
) -> Result<Change, FaultKind> {
    let expected = current.map_or(0, |current| current.record.version) + 1;
    if record.version != expected {
        return Err(FaultKind::SecretVersion {
            name: record.name.to_string(),
            version: record.version,
            expected,
        });
    }
    let sign = if current.is_some() {
        Sign::Changed
    } else {
        Sign::Added
    };
    Ok(write(current, record, sign, format!("version {expected}")))
}

/// Writes the same value, sealed to another root key. The version and who put it stay the same.
pub fn reseal_secret(current: &Stored<SecretRecord>, key: &str, sealed: String) -> Change {
    let record = SecretRecord {
        key: key.to_owned(),
        sealed,
        ..current.record.clone()
    };
    write(Some(current), &record, Sign::Changed, format!("key {key}"))
}

/// Deletes a secret.
///
/// # Errors
/// It does not exist.
pub fn delete_secret(name: &SecretName, current: Option<&Stored<SecretRecord>>) -> Result<Change, FaultKind> {
    let current = current.ok_or_else(|| FaultKind::UnknownSecret(name.to_string()))?;
    let mut change = Change::default();
    change.delete(&key::secret(name), current.revision);
    change
        .summary
        .push(Sign::Removed, format!("secret {name}"), Vec::new());
    Ok(change)
}

fn write(
    current: Option<&Stored<SecretRecord>>,
    record: &SecretRecord,
    sign: Sign,
    detail: String,
) -> Change {
    let mut change = Change::default();
    let revision = current.map(|current| current.revision);
    change.put(&key::secret(&record.name), revision, record);
    change
        .summary
        .push(sign, format!("secret {}", record.name), vec![detail]);
    change
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::encoding::VERSION;

    fn record(version: u64) -> SecretRecord {
        SecretRecord {
            v: VERSION,
            name: "default/shop/key".parse().unwrap(),
            version,
            key: "k1".into(),
            sealed: "AAAA".into(),
            by: "someone".into(),
            at: "2026-01-01T00:00:00Z".into(),
        }
    }

    fn stored(version: u64) -> Stored<SecretRecord> {
        Stored {
            revision: 7,
            record: record(version),
        }
    }

    #[test]
    fn secret_with_any_other_than_the_next_version_is_refused() {
        assert_eq!(put_secret(None, &record(1)).unwrap().expects[0].1, None);
        assert_eq!(
            put_secret(Some(&stored(1)), &record(2)).unwrap().expects[0].1,
            Some(7)
        );
        for version in [0, 1, 3] {
            let error = put_secret(Some(&stored(1)), &record(version)).unwrap_err();
            assert_eq!(error.code(), "secret-version", "{version}");
        }
    }

    #[test]
    fn resealing_a_secret_with_another_key_keeps_its_version() {
        let change = reseal_secret(&stored(4), "k2", "BBBB".into());
        let written: SecretRecord = serde_json::from_slice(&change.puts[0].1).unwrap();
        assert_eq!((written.version, written.key.as_str()), (4, "k2"));
        assert_eq!((written.by, written.at), (record(4).by, record(4).at));
    }

    #[test]
    fn deleting_a_missing_secret_is_an_error() {
        let name = record(1).name;
        assert_eq!(delete_secret(&name, None).unwrap_err().code(), "unknown-secret");
        assert_eq!(
            delete_secret(&name, Some(&stored(1))).unwrap().deletes,
            ["secret/default/shop/key"]
        );
    }
}
