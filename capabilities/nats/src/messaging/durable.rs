//! Messaging on JetStream: at least once.
//!
//! The stream acknowledges a published message, and stores it until each subscribed group has handled it. A group is a
//! durable consumer, from which its members pull ([`group`]). A delivery is settled by a confirmed acknowledgement
//! ([`settle`]). After too many deliveries, a message is moved to a second stream, the dead letters ([`dead`]).
//!
//! Requests and replies use core NATS, because nobody waits for a reply after a restart. Requests use separate
//! subjects, to which the members of a group also subscribe.

mod dead;
mod group;
mod settle;
mod stored;
mod streams;
mod users;

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use tokio_util::sync::DropGuard;
use weft_capabilities::messaging::{
    DeadLetters, Guarantee, INBOX, Listen, StoredGroups, Subscription, subscription,
};
use weft_capabilities::{Message, Messaging, MessagingError, Scope, Usage};

use self::group::Group;
use self::streams::Streams;
use super::listen::SubscriptionTarget;
use super::{Broker, root_of, wire};
use crate::connect::NatsOptions;
use crate::error::{OpenError, RequestError};
use crate::jetstream::{self, Failure, Storage, code};
use crate::link::Connection;

/// The prefix of the subjects of requests, which no stream has.
const REQUEST_PREFIX: &str = "weft-ask";
/// The prefix of the subjects of dead letters.
const DEAD: &str = "weft-dead";
/// The header with the reply subject of a message. NATS's own header is for the publisher, who waits there for the
/// stream's acknowledgement.
const REPLY_TO: &str = "Weft-Reply-To";

/// The stream, its settings if it has to be created, and how often and for how long a message is delivered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StreamOptions {
    /// Its name. The stream of dead letters has the suffix `-dead`.
    pub name: String,
    /// The provider's own app, whose subjects the stream stores from the start. `None` stands for all apps.
    pub app: Option<Scope>,
    /// The shared subjects that the stream stores in addition to the subjects of apps.
    pub subjects: Vec<String>,
    /// The number of replicas.
    pub replicas: usize,
    /// Where they are stored.
    pub storage: Storage,
    /// The size limit in bytes of each of the two streams. When full, the main stream rejects new messages, and the
    /// dead letter stream removes its oldest messages.
    pub bytes_max: u64,
    /// How long a message is stored for a group that does not take it, and how long a group without members exists.
    pub age_max: Duration,
    /// How often a message is delivered before it becomes a dead letter.
    pub deliveries_max: u32,
    /// The acknowledgement timeout. The host extends it while a message is being handled.
    pub ack_wait: Duration,
}

impl Default for StreamOptions {
    fn default() -> Self {
        Self {
            name: "weft".to_owned(),
            app: None,
            subjects: Vec::new(),
            replicas: 1,
            storage: Storage::default(),
            bytes_max: 1 << 30,
            age_max: Duration::from_secs(7 * 24 * 3_600),
            deliveries_max: 5,
            ack_wait: Duration::from_secs(30),
        }
    }
}

impl StreamOptions {
    fn dead(&self) -> String {
        format!("{}-dead", self.name)
    }
}

/// Messaging on JetStream, at least once.
pub struct JetStreamMessaging {
    broker: Arc<Broker>,
    options: Arc<StreamOptions>,
    streams: Arc<Streams>,
    _ends: DropGuard,
}

impl JetStreamMessaging {
    /// Starts to connect. If the server is unreachable, this succeeds, and operations fail until it is reachable.
    ///
    /// The connection lives on the runtime of this call, whoever uses it.
    ///
    /// # Errors
    /// [`OpenError`]: an address, the certificates or the stream's name can't be used.
    pub fn open(options: &NatsOptions, stream: StreamOptions) -> Result<Self, OpenError> {
        Self::start(options, stream, true)
    }

    /// Like [`JetStreamMessaging::open`], for a provider that is not deployed any more. A missing stream is not created.
    ///
    /// # Errors
    /// [`OpenError`].
    pub fn open_former(options: &NatsOptions, stream: StreamOptions) -> Result<Self, OpenError> {
        Self::start(options, stream, false)
    }

    fn start(
        options: &NatsOptions,
        mut stream: StreamOptions,
        creates_streams: bool,
    ) -> Result<Self, OpenError> {
        jetstream::check_name(&stream.name)?;

        let root = root_of(options);
        stream.app = stream.app.map(|app| app.below(root.as_ref()));
        stream.subjects = stream
            .subjects
            .into_iter()
            .map(|subject| Scope::shared().below(root.as_ref()).with_root(subject))
            .collect();

        let streams = Arc::new(Streams::new(stream.clone()));
        let set_up = {
            let streams = streams.clone();
            move |connection: Connection| {
                let streams = streams.clone();
                async move {
                    if creates_streams {
                        streams.ensure(&connection).await
                    } else {
                        Ok(())
                    }
                }
                .boxed()
            }
        };

        let broker = Broker::open(options, Box::new(set_up))?;
        Ok(Self {
            _ends: broker.closing.clone().drop_guard(),
            broker,
            options: Arc::new(stream),
            streams,
        })
    }

    /// Returns the connection once the stream stores the subjects of `scope`.
    async fn connection_for(&self, scope: &Scope) -> Result<Connection, Failure> {
        let (connection, ()) = self.broker.link.connection().await?;
        self.streams
            .claim(&connection, &self.broker.own(scope))
            .await
            .map_err(RequestError::Not)?;
        Ok(connection)
    }

    /// Stores a message. `own` are headers of Weft, which a publisher cannot set.
    async fn keep(
        &self,
        scope: &Scope,
        message: Message,
        own: &[(&'static str, String)],
    ) -> Result<(), MessagingError> {
        let scope = &self.broker.own(scope);
        let subject = scope.subject(&message.subject)?;

        let mut headers = wire::headers(&message).unwrap_or_default();
        own.iter()
            .for_each(|(name, value)| headers.insert(*name, value.as_str()));
        if let Some(reply) = wire::reply(scope, &message)? {
            headers.insert(REPLY_TO, reply);
        }
        let headers = (!headers.is_empty()).then_some(headers);

        let kept = async {
            jetstream::publish(&self.connection_for(scope).await?, subject, headers, message.body).await
        };
        let kept = self.broker.link.within(self.broker.link.deadline(), kept).await;

        kept.map(drop).map_err(|failure| match failure {
            Failure::RequestError(RequestError::NoResponders) => MessagingError::Unavailable(format!(
                "no JetStream stream stores `{}`: add it to the provider's subjects",
                message.subject
            )),
            Failure::Refused(refusal)
                if refusal.err_code == code::STORE_FAILED || code::is_full(refusal.err_code) =>
            {
                MessagingError::Overloaded
            }
            failure => wire::error(failure, &message.subject),
        })
    }
}

impl Messaging for JetStreamMessaging {
    fn guarantee(&self) -> Guarantee {
        Guarantee::AtLeastOnce
    }

    fn publish<'a>(
        &'a self,
        scope: &'a Scope,
        message: Message,
    ) -> BoxFuture<'a, Result<(), MessagingError>> {
        async move {
            message.check()?;
            let is_answer = message.subject.split('.').next() == Some(INBOX);
            if is_answer {
                self.broker.send(scope, message).await
            } else {
                self.keep(scope, message, &[]).await
            }
        }
        .boxed()
    }

    fn request<'a>(
        &'a self,
        scope: &'a Scope,
        message: Message,
        timeout: Duration,
    ) -> BoxFuture<'a, Result<Message, MessagingError>> {
        async move {
            message.check()?;
            let scope = &self.broker.own(scope);
            let subject = format!("{REQUEST_PREFIX}.{}", scope.subject(&message.subject)?);
            self.broker.ask(scope, subject, message, timeout).await
        }
        .boxed()
    }

    fn subscribe<'a>(
        &'a self,
        scope: &'a Scope,
        listen: Listen,
    ) -> BoxFuture<'a, Result<Subscription, MessagingError>> {
        async move {
            listen.check_group()?;
            let scope = &self.broker.own(scope);
            let pattern = scope.pattern(&listen.pattern)?;

            let (subscriber, subscription) = subscription(listen.queue_len);
            let stop = self.broker.closing.child_token();
            let target = SubscriptionTarget {
                subject: format!("{REQUEST_PREFIX}.{pattern}"),
                group: listen.group.clone(),
            };
            let group = Group::new(
                self.broker.clone(),
                self.options.clone(),
                scope.clone(),
                pattern,
                &listen,
            );

            let join = async {
                self.connection_for(scope).await?;
                group.join(&target).await
            };
            let joined = self.broker.link.within(self.broker.link.deadline(), join).await;
            let heard = joined.map_err(|failure| wire::error(failure, &listen.pattern))?;

            let task = group.forward(target, heard, subscriber, stop.clone());
            self.broker.tasks.spawn_on(task, &self.broker.runtime);
            Ok(subscription.until(stop.drop_guard()))
        }
        .boxed()
    }

    fn check(&self) -> BoxFuture<'_, Result<(), MessagingError>> {
        // Recreate the stream if it was deleted. Each new connection does the same.
        self.broker
            .check(move |connection| async move { self.streams.ensure(&connection).await })
            .boxed()
    }

    fn usage(&self) -> BoxFuture<'_, Option<Usage>> {
        let link = &self.broker.link;
        let asked = async { jetstream::usage(&link.connection().await?.0, &self.options.name).await };
        link.within(link.deadline(), asked).map(Result::ok).boxed()
    }

    fn dead_letters(&self) -> Option<&dyn DeadLetters> {
        Some(self)
    }

    fn stored_groups(&self) -> Option<&dyn StoredGroups> {
        Some(self)
    }

    fn close(&self) -> BoxFuture<'_, ()> {
        self.broker.close().boxed()
    }
}
