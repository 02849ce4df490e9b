//! Stores on the NATS servers of the lattice itself.
//!
//! All such stores share one NATS account, so the host derives every name and subject from the provider, and a manifest chooses none.
//! [`catalog`] records which stores exist, [`election`] repeats requests while a stream has no leader, [`room`] checks that streams fit,
//! [`survey`] watches the replicas and the free space, and [`inventory`] lists and deletes stores.

pub(crate) mod catalog;
pub(crate) mod election;
mod inventory;
mod room;
mod survey;

use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio_util::task::AbortOnDropHandle;
use weft_nats_client::{Auth, CurrentServers, Tls};

pub use self::catalog::{Catalog, CatalogEntry, CatalogError, REPLICAS};
pub use self::survey::Survey;
use crate::connect::{NatsOptions, Source};
use crate::error::Reason;
use crate::jetstream::hash;
use crate::link::Connection;

/// The file with a host's credentials for the account of the stores. It is beside the credentials for the lattice.
pub const STORES_CREDENTIALS: &str = "stores.creds";
/// The default wait for the reply to a write, which two servers must sync to their disks.
pub(crate) const TIMEOUT_DEFAULT: Duration = Duration::from_secs(5);

/// The settings with which a host has joined its lattice.
pub struct LatticeLogin {
    /// The name of the lattice.
    pub lattice: String,
    /// The URLs of its servers.
    pub urls: Vec<String>,
    /// A changing list that replaces `urls`.
    pub current_servers: Option<CurrentServers>,
    /// The host's credentials for the lattice.
    pub auth: Auth,
    /// The encryption.
    pub tls: Tls,
}

impl LatticeLogin {
    /// The credentials for the next connection. An operator may add the file while the host runs.
    pub(crate) fn auth_for_stores(&self) -> Auth {
        match &self.auth {
            Auth::Credentials(own) if own.with_file_name(STORES_CREDENTIALS).exists() => {
                Auth::Credentials(own.with_file_name(STORES_CREDENTIALS))
            }
            own => own.clone(),
        }
    }
}

/// The state that a store must have in the catalog, so that a backend uses it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Admission {
    /// The catalog is not consulted.
    Always,
    /// The store exists, and is not being restored.
    WhileOpen,
    /// The restore with this id is running.
    WhileRestoring(u64),
}

/// The part of [`NatsOptions`] for a store on the lattice's servers.
#[derive(Clone)]
pub struct LatticeOptions {
    pub(crate) login: Arc<LatticeLogin>,
    /// The name of the store.
    pub(crate) name: String,
    pub(crate) admission: Admission,
    /// The surveys run while any backend is open.
    _surveys: Option<Arc<AbortOnDropHandle<()>>>,
}

/// The NATS servers of a lattice, as the place of stores. It connects only when a store needs it.
pub struct LatticeServers {
    login: Arc<LatticeLogin>,
    survey: Mutex<Option<Arc<Survey>>>,
    surveys: Mutex<Weak<AbortOnDropHandle<()>>>,
    room_turn: Arc<tokio::sync::Mutex<()>>,
}

impl LatticeServers {
    /// Describes the servers, without connecting.
    pub fn new(login: LatticeLogin) -> Arc<Self> {
        Arc::new(Self {
            login: Arc::new(login),
            survey: Mutex::default(),
            surveys: Mutex::default(),
            room_turn: Arc::default(),
        })
    }

    /// The beginning of the names of all stores of a namespace.
    pub fn prefix_of(&self, namespace: &str) -> String {
        format!(
            "weft_{}_",
            hash(&format!("{} {namespace}", self.login.lattice), 8)
        )
    }

    /// The name of a store, which has at most 64 bytes. Only its hashes identify the store.
    pub fn name_of(&self, namespace: &str, app: &str, provider: &str, capability: &str) -> String {
        let id = hash(&format!("{app} {provider} {capability}"), 12);
        format!("{}{app:.8}-{provider:.8}_{id}", self.prefix_of(namespace))
    }

    /// The options for a backend of the store `name`. Call it on a runtime, where the surveys will run.
    pub fn options(self: &Arc<Self>, name: &str, admission: Admission) -> NatsOptions {
        let mut running = self.surveys.lock();
        let surveys = running.upgrade().unwrap_or_else(|| {
            Arc::new(AbortOnDropHandle::new(
                Handle::current().spawn(self.clone().run_surveys()),
            ))
        });
        *running = Arc::downgrade(&surveys);
        self.options_with(name, admission, Some(surveys))
    }

    fn options_with(
        &self,
        name: &str,
        admission: Admission,
        surveys: Option<Arc<AbortOnDropHandle<()>>>,
    ) -> NatsOptions {
        NatsOptions {
            urls: self.login.urls.clone(),
            timeout: TIMEOUT_DEFAULT,
            lattice: Some(LatticeOptions {
                login: self.login.clone(),
                name: name.to_owned(),
                admission,
                _surveys: surveys,
            }),
            ..NatsOptions::new("")
        }
    }

    /// The result of the last survey, if there was one.
    pub fn survey(&self) -> Option<Arc<Survey>> {
        self.survey.lock().clone()
    }

    fn source(&self) -> Result<Source, Reason> {
        Source::new(&self.options_with("", Admission::Always, None))
            .map_err(|error| Reason::away(error.to_string()))
    }

    /// Connects to the catalog, and creates it if it is missing.
    ///
    /// # Errors
    /// A message for the operator if JetStream is off, too old or unavailable.
    pub async fn catalog(&self) -> Result<Catalog, CatalogError> {
        let opened = async {
            Catalog::open(Connection::make(&mut self.source()?, &[crate::link::INBOX.to_owned()]).await?)
                .await
        };
        let catalog = opened
            .await
            .map_err(|reason| CatalogError::Unavailable(reason.to_string()))?;
        let mut survey = self.survey.lock();
        Arc::make_mut(survey.get_or_insert_default())
            .cluster
            .clone_from(&catalog.cluster);
        Ok(catalog)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::jetstream::{StreamInfo, create_stream};

    /// Regression test: while it waited, a host took the answer "stream not found" for the new stream.
    #[tokio::test(flavor = "multi_thread")]
    async fn stream_is_created_although_jetstream_takes_long_to_know_it() {
        let server = weft_servers::Nats::start("");
        let servers = LatticeServers::new(LatticeLogin {
            lattice: "default".to_owned(),
            urls: vec![server.url()],
            current_servers: None,
            auth: Auth::default(),
            tls: Tls::default(),
        });
        let roots = [crate::link::INBOX.to_owned()];
        let connection = Connection::make(&mut servers.source().unwrap(), &roots)
            .await
            .unwrap();

        // This stand-in for JetStream never answers the creation, and knows the stream from the third question on.
        let client = async_nats::connect(server.url()).await.unwrap();
        let mut requests = client.subscribe("$JS.API.STREAM.>").await.unwrap();
        client.flush().await.unwrap();
        let answer = async {
            let mut questions = 0;
            while let Some(request) = futures::StreamExt::next(&mut requests).await {
                questions += usize::from(request.subject.contains(".INFO."));
                let answer = match request.subject.split('.').nth(3) {
                    Some("NAMES") => r#"{"streams":null}"#,
                    Some("INFO") if questions < 3 => {
                        r#"{"error":{"code":404,"err_code":10059,"description":"stream not found"}}"#
                    }
                    Some("INFO") => r#"{"config":{"name":"late"}}"#,
                    _ => continue,
                };
                client
                    .publish(request.reply.unwrap(), answer.into())
                    .await
                    .unwrap();
            }
        };

        let config = serde_json::json!({ "name": "late" });
        tokio::select! {
            created = create_stream::<StreamInfo>(&connection, "late", &config) => assert_eq!(created.unwrap().config.name, "late"),
            () = answer => panic!("the server has stopped"),
        }
    }
}
