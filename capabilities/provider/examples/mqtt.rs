//! A messaging provider for an MQTT 5 broker, such as Mosquitto.
//!
//! The subject `sensors.kitchen` is the topic `sensors/kitchen`, a group is a shared subscription, and headers are user
//! properties. The program reads `MQTT_HOST`, `MQTT_PORT`, and optionally `MQTT_USER` and `MQTT_PASSWORD`.

use std::env::var;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use rumqttc::v5::mqttbytes::QoS;
use rumqttc::v5::mqttbytes::v5::{Packet, PubAckReason, Publish, PublishProperties, SubscribeReasonCode};
use rumqttc::v5::{AsyncClient, Event, EventLoop, MqttOptions};
use tokio::sync::{Mutex, Semaphore};
use weft_provider::messaging::{self, Broker, Denied, Message, Subscription};
use weft_provider::{Outcome, Provider};

/// The most connections that publish at the same time.
const PUBLISHERS_MAX: usize = 16;
/// An idle connection sends no pings, so it is reused only for a part of the keep-alive time.
const IDLE_MAX: Duration = Duration::from_secs(5);
const KEEP_ALIVE: Duration = Duration::from_secs(10);

struct Mqtt {
    options: MqttOptions,
    publishers: Semaphore,
    idle: Mutex<Vec<(AsyncClient, EventLoop, Instant)>>,
}

impl Mqtt {
    async fn connect(&self) -> Outcome<(AsyncClient, EventLoop)> {
        let (client, mut events) = AsyncClient::new(self.options.clone(), 4);
        events
            .poll()
            .await
            .context("failed to connect to the MQTT broker")?;
        Ok((client, events))
    }
}

impl Broker for Mqtt {
    async fn publish(&self, message: Message) -> Outcome<bool> {
        let topic = topic_of(&message.subject)?;
        let properties = PublishProperties {
            response_topic: message.reply_to.as_deref().map(topic_of).transpose()?,
            user_properties: message.headers,
            ..PublishProperties::default()
        };
        let _permit = self.publishers.acquire().await?;
        let idle = self.idle.lock().await.pop();
        let (client, mut events) = match idle {
            Some((client, events, since)) if since.elapsed() < IDLE_MAX => (client, events),
            _ => self.connect().await?,
        };
        client
            .publish_with_properties(&topic, QoS::AtLeastOnce, false, message.body, properties)
            .await?;
        let reason = loop {
            if let Event::Incoming(Packet::PubAck(ack)) = events.poll().await? {
                break ack.reason;
            }
        };
        self.idle.lock().await.push((client, events, Instant::now()));
        match reason {
            PubAckReason::Success => Ok(true),
            PubAckReason::NoMatchingSubscribers => Ok(false),
            PubAckReason::NotAuthorized => bail!(Denied(format!("the broker does not permit {topic}"))),
            other => bail!("the broker rejected a message: {other:?}"),
        }
    }

    async fn subscribe(&self, subscription: &Subscription) -> Outcome<()> {
        let filter = format!(
            "$share/{}/{}",
            subscription.group,
            topic_of(&subscription.pattern)?
        );
        // One MQTT client cannot join a group twice, so each subscription has its own connection.
        let (client, mut events) = self.connect().await?;
        client.subscribe(&filter, QoS::AtMostOnce).await?;
        let receive = async {
            loop {
                match events.poll().await? {
                    Event::Incoming(Packet::SubAck(ack)) => match ack.return_codes[..] {
                        [SubscribeReasonCode::Success(_)] => subscription.ready(),
                        _ => bail!(Denied(format!("the broker does not permit {filter}"))),
                    },
                    Event::Incoming(Packet::Publish(publish)) => subscription.deliver(message_of(publish)),
                    Event::Incoming(Packet::UnsubAck(_)) => return Ok(()),
                    _ => {}
                }
            }
        };
        let leave = async {
            subscription.ending().await;
            Ok(client.unsubscribe(&filter).await?)
        };
        tokio::try_join!(receive, leave).map(drop)
    }

    async fn check(&self) -> Outcome<()> {
        let (client, mut events) = self.connect().await?;
        client.disconnect().await?;
        events.poll().await?;
        Ok(())
    }
}

/// Converts a subject or a pattern. A dot in a topic is a slash in its subject, so that no two topics share a subject.
fn topic_of(subject: &str) -> Outcome<String> {
    ensure!(
        !subject.contains(['+', '#']),
        Denied(format!("{subject} contains a wildcard of MQTT"))
    );
    // Unlike `>`, a plain `#` would also match its parent topic.
    Ok(swap_separators(subject).replace('*', "+").replace('>', "+/#"))
}

fn swap_separators(text: &str) -> String {
    let swap = |letter| match letter {
        '.' => '/',
        '/' => '.',
        other => other,
    };
    text.chars().map(swap).collect()
}

fn message_of(publish: Publish) -> Message {
    let properties = publish.properties.unwrap_or_default();
    Message {
        subject: swap_separators(&String::from_utf8_lossy(&publish.topic)),
        body: publish.payload.into(),
        reply_to: properties.response_topic.as_deref().map(swap_separators),
        headers: properties.user_properties,
    }
}

#[tokio::main]
async fn main() -> Outcome<()> {
    let host = var("MQTT_HOST").context("set MQTT_HOST to the broker's address")?;
    let port = var("MQTT_PORT")
        .map_or(Ok(1883), |port| port.parse())
        .context("MQTT_PORT is not a port")?;
    // The broker assigns a unique id to a client without an id.
    let mut options = MqttOptions::new("", host, port);
    let mut network = rumqttc::NetworkOptions::new();
    network.set_tcp_nodelay(true);
    options
        .set_keep_alive(KEEP_ALIVE)
        .set_max_packet_size(Some(16 << 20))
        .set_network_options(network);
    if let Ok(user) = var("MQTT_USER") {
        options.set_credentials(user, var("MQTT_PASSWORD").unwrap_or_default());
    }
    let mut provider = Provider::from_env().await?;
    messaging::serve(
        &mut provider,
        Mqtt {
            options,
            publishers: Semaphore::new(PUBLISHERS_MAX),
            idle: Mutex::default(),
        },
    );
    provider.run().await
}
