//! The keys that only servers have, and everything that they sign.

use std::collections::BTreeMap;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use nkeys::{KeyPair, KeyPairType};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::json;
use weft_authority::capacity::Capacity;
use weft_authority::certificates::{self, Purpose, sha256};
use weft_authority::jwt::{self, Validity};
use weft_authority::nats_conf::{Server, accounts_section};
use weft_authority::permissions::Grantee;

use crate::error::{Error, Result, refuse};
use crate::roster::{Member, QUORUM_SIZE, Role, Roster};

const ROSTER_PURPOSE: &str = "roster";

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Authority {
    pub(crate) lattice: String,
    pub(crate) ca: String,
    ca_key: String,
    operator_seed: String,
    /// It is stored, because a server does not reload a configuration whose operator has changed.
    operator_jwt: String,
    system_seed: String,
    lattice_seed: String,
    stores_seed: String,
}

/// The JWTs of a member.
#[derive(Serialize, Deserialize)]
pub(crate) struct Logins {
    pub(crate) lattice: String,
    /// The login for the account of the replicated stores, which only hosts get.
    pub(crate) stores: Option<String>,
}

/// A value in JSON with its signature.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Signed {
    pub(crate) json: String,
    pub(crate) signature: String,
}

impl Signed {
    pub(crate) fn new(value: &impl Serialize, purpose: &str, key: &KeyPair) -> Result<Self> {
        let json = serde_json::to_string(value).map_err(Error::of_machine)?;
        let signature = URL_SAFE_NO_PAD.encode(key.sign(&signed_bytes(purpose, &json))?);
        Ok(Self { json, signature })
    }

    pub(crate) fn open<T: DeserializeOwned>(&self, purpose: &str, key: &KeyPair) -> Result<T> {
        let signature = URL_SAFE_NO_PAD.decode(&self.signature).unwrap_or_default();
        if key
            .verify(&signed_bytes(purpose, &self.json), &signature)
            .is_err()
        {
            refuse!("the signature is not valid");
        }

        let unknown = "the message is from another version of Weft: use the same version as the servers";
        serde_json::from_str(&self.json).map_err(|_| Error::Refused(unknown.to_owned()))
    }
}

/// A login signs any text that a NATS server sends. The first byte occurs in no text, so a login never yields such a signature.
fn signed_bytes(purpose: &str, json: &str) -> Vec<u8> {
    [b"\xffweft ", purpose.as_bytes(), b" ", json.as_bytes()].concat()
}

/// The digest by which tokens name the authority with the certificate `ca`.
pub(crate) fn pin_of(ca: &str) -> Result<String> {
    let certificate = CertificateDer::from_pem_slice(ca.as_bytes()).map_err(Error::of_machine)?;
    Ok(sha256(&certificate))
}

impl Authority {
    pub(crate) fn new(lattice: &str) -> Result<Self> {
        let ca = certificates::new_authority(lattice)?;
        let operator = jwt::new_key(KeyPairType::Operator)?;
        let system = jwt::new_key(KeyPairType::Account)?;

        Ok(Self {
            lattice: lattice.to_owned(),
            ca: ca.certificate,
            ca_key: ca.key,
            operator_seed: operator.seed()?,
            operator_jwt: jwt::operator(&operator, &system.public_key())?,
            system_seed: system.seed()?,
            lattice_seed: jwt::new_key(KeyPairType::Account)?.seed()?,
            stores_seed: jwt::new_key(KeyPairType::Account)?.seed()?,
        })
    }

    pub(crate) fn sign(&self, roster: &Roster) -> Result<Signed> {
        Signed::new(roster, ROSTER_PURPOSE, &KeyPair::from_seed(&self.operator_seed)?)
    }

    pub(crate) fn verify(&self, roster: &Signed) -> Result<Roster> {
        roster.open(ROSTER_PURPOSE, &KeyPair::from_seed(&self.operator_seed)?)
    }

    /// Issues the certificate of a server. No other member gets a certificate, so each certificate proves that its owner is a server.
    pub(crate) fn certificate(&self, server: &Server, key: &str, lifetime: Duration) -> Result<String> {
        let key = Some(rcgen::KeyPair::from_pem(key)?);
        let names = server.certificate_names();
        let issued = certificates::issue(
            &self.lattice,
            &self.ca_key,
            names,
            Purpose::NatsServer,
            key,
            lifetime,
        )?;
        Ok(issued.certificate)
    }

    pub(crate) fn logins(&self, name: &str, member: &Member, roster: &Roster) -> Result<Logins> {
        let (path, grantee) = match &member.role {
            Role::Server | Role::Host | Role::TemporaryHost => (format!("hosts/{name}"), Grantee::Host(name)),
            Role::Operator => (format!("operators/{name}"), Grantee::Operator),
            Role::Team(namespace) => (format!("teams/{namespace}.{name}"), Grantee::Team(namespace)),
            Role::Reader(namespace) => (format!("readers/{namespace}.{name}"), Grantee::Reader(namespace)),
            Role::Provider { name, calls } => {
                (format!("providers/{name}"), Grantee::Provider { name, calls })
            }
        };
        let validity = roster
            .lifetime_of(&member.role)
            .map_or(Validity::Unlimited, Validity::For);
        let login = |seed, permissions| {
            jwt::login(
                &KeyPair::from_seed(seed)?,
                &member.key,
                &path,
                permissions,
                validity,
            )
        };

        // Each reload of NATS forgets which replies a client owes. The account has only this lattice, so hosts may answer any inbox.
        let mut permissions = grantee.permissions(&self.lattice);
        if member.role.is_machine() {
            permissions["pub"] = json!({ "allow": [">"], "deny": ["$SYS.>"] });
        }

        let stores = member
            .role
            .is_machine()
            .then(|| login(&self.stores_seed, json!({})));
        Ok(Logins {
            lattice: login(&self.lattice_seed, permissions)?,
            stores: stores.transpose()?,
        })
    }

    /// Credentials for the system account, which stay in the memory of this process.
    pub(crate) fn system_credentials(&self) -> Result<String> {
        let account = KeyPair::from_seed(&self.system_seed)?;
        let user = jwt::new_key(KeyPairType::User)?;
        Ok(jwt::credentials(
            &account,
            &user,
            "supervisor",
            json!({}),
            Validity::Unlimited,
        )?)
    }

    /// The accounts in the configuration of NATS.
    pub(crate) fn accounts(
        &self,
        revoked: &[String],
        restored_at: Option<u64>,
        capacity: Option<Capacity>,
    ) -> Result<String> {
        let operator = KeyPair::from_seed(&self.operator_seed)?;
        let mut revoked = BTreeMap::from_iter(revoked.iter().map(|key| (key.clone(), jwt::far_future())));
        revoked.extend(restored_at.map(|at| ("*".to_owned(), at.cast_signed())));
        let disk_limit =
            capacity.and_then(|capacity| (capacity.of_stores() * QUORUM_SIZE as u64).try_into().ok());

        let account = |seed: &str, name: &str, revoked, disk_limit| {
            let key = KeyPair::from_seed(seed)?.public_key();
            jwt::account(&operator, &key, name, revoked, disk_limit).map(|jwt| (key, jwt))
        };
        let nobody = BTreeMap::new();
        let accounts = [
            account(&self.system_seed, "system", &nobody, None)?,
            account(&self.lattice_seed, &self.lattice, &revoked, None)?,
            account(&self.stores_seed, "stores", &revoked, disk_limit)?,
        ];
        Ok(accounts_section(&self.operator_jwt, &accounts[0].0, &accounts))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::roster::tests::with_servers;

    #[test]
    fn only_an_unchanged_roster_of_the_same_authority_is_accepted() {
        let [own, other] = ["one", "one"].map(|lattice| Authority::new(lattice).unwrap());
        let roster = with_servers("eu=a");
        let mut signed = own.sign(&roster).unwrap();

        assert_eq!(own.verify(&signed).unwrap(), roster);
        assert!(other.verify(&signed).is_err());

        signed.json = signed
            .json
            .replace(r#""digest":"digest""#, r#""digest":"forged""#);
        assert!(own.verify(&signed).is_err());
    }
}
