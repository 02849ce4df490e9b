//! Runs a [`View`] on a transport, in one task that ends with the last clone of [`Membership`].

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{Notify, broadcast};
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior};
use tracing::{debug, info};

use super::{Effect, HEARTBEAT, HeartbeatSubscription, Member, Standing, View};
use crate::envelope::{DETAILS_LEN_MAX, Digest, Heartbeat};
use crate::subject::{Address, Subject, SubjectError, Subjects};
use crate::transport::{Subscription, Transport, TransportError};

/// The most membership messages in a queue: a second's heartbeats of the largest region.
const QUEUE_LEN: usize = 16_384;

/// How many batches of changes a receiver may lag behind before it has to read the whole view.
const CHANGES_MAX: usize = 1_024;

/// How long sending a message may take. It is outdated afterwards.
const SEND_WAIT: Duration = Duration::from_millis(500);

/// The membership as one host sees it. Clones share their state.
#[derive(Clone)]
pub struct Membership(Arc<Inner>);

struct Inner {
    shared: Arc<Shared>,
    _task: Mutex<JoinSet<()>>,
}

struct Shared {
    view: Mutex<View>,
    /// Sent while `view` is locked, so that the batches are in the order of the view's states.
    changes: broadcast::Sender<Arc<[Member]>>,
    /// Wakes the driver to send a heartbeat at once.
    send_now: Notify,
}

/// The current state, for metrics.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct MembershipStats {
    /// Hosts that are alive, this one included.
    pub alive: u64,
    /// Hosts that are suspect.
    pub suspect: u64,
    /// Hosts that are leaving.
    pub leaving: u64,
    /// Whether this host is isolated.
    pub isolated: bool,
    /// Whether this host is the leader of its region.
    pub region_leader: bool,
}

/// Why a host can't join the membership.
#[derive(Debug, thiserror::Error)]
pub enum MembershipError {
    /// The region's name can't be part of a subject.
    #[error(transparent)]
    Subject(#[from] SubjectError),
    /// There is no connection.
    #[error(transparent)]
    Transport(#[from] TransportError),
    /// The host's details are too long.
    #[error("a host's details are {0} bytes long, but the limit is {DETAILS_LEN_MAX}: shorten them")]
    Details(usize),
}

struct Driver {
    transport: Arc<dyn Transport>,
    subjects: Subjects,
    shared: Arc<Shared>,
    begin: Instant,
    /// For this host's heartbeats alone.
    own: Subject,
    all: Subject,
    /// The wanted subscription, and the current one.
    wanted: HeartbeatSubscription,
    current: HeartbeatSubscription,
    heartbeats: Option<Subscription>,
    /// The status of each host when it was last logged. Hosts that are gone are removed.
    logged: BTreeMap<Address, Standing>,
}

impl Membership {
    /// Joins the membership as the host at `address` in `region`.
    ///
    /// # Errors
    /// [`MembershipError`]
    pub async fn start(
        transport: Arc<dyn Transport>,
        subjects: Subjects,
        address: Address,
        region: &str,
        controller: bool,
        details: Bytes,
    ) -> Result<Self, MembershipError> {
        check(&details)?;
        let own = subjects.heartbeat(region, address.as_str())?;
        let heartbeats = transport.subscribe(own.clone(), QUEUE_LEN).await?;
        let digests = transport.subscribe(subjects.views(), QUEUE_LEN).await?;

        let view = View::new(address, region, controller, details, Duration::ZERO);
        let shared = Arc::new(Shared {
            view: Mutex::new(view),
            changes: broadcast::channel(CHANGES_MAX).0,
            send_now: Notify::new(),
        });
        let driver = Driver {
            transport,
            own,
            all: subjects.heartbeats(region)?,
            subjects,
            shared: shared.clone(),
            begin: Instant::now(),
            wanted: HeartbeatSubscription::Own,
            current: HeartbeatSubscription::Own,
            heartbeats: Some(heartbeats),
            logged: BTreeMap::new(),
        };

        let mut task = JoinSet::new();
        task.spawn(driver.run(digests));
        let _task = Mutex::new(task);
        Ok(Self(Arc::new(Inner { shared, _task })))
    }

    /// All known hosts, except those that are gone.
    pub fn members(&self) -> Vec<Member> {
        self.0.shared.view.lock().members()
    }

    /// Returns all known hosts, and subscribes to the changes that follow. The changes of one message are one batch. A receiver
    /// that lags too far behind has to subscribe again.
    pub fn subscribe(&self) -> (Vec<Member>, broadcast::Receiver<Arc<[Member]>>) {
        let view = self.0.shared.view.lock();
        (view.members(), self.0.shared.changes.subscribe())
    }

    /// Changes the details that this host announces.
    ///
    /// # Errors
    /// If they are too long.
    pub fn set_details(&self, details: Bytes) -> Result<(), MembershipError> {
        check(&details)?;
        self.0.shared.change_own(|view| view.set_details(details));
        Ok(())
    }

    /// Whether this host receives neither its own heartbeats nor digests.
    pub fn is_isolated(&self) -> bool {
        self.0.shared.view.lock().is_isolated()
    }

    /// Announces at once that this host is leaving and accepts no more calls, or with [`Standing::Gone`] that it has
    /// left.
    pub fn set_standing(&self, standing: Standing) {
        self.0.shared.change_own(|view| view.set_standing(standing));
        self.0.shared.send_now.notify_one();
    }

    /// The current state, for metrics.
    pub fn stats(&self) -> MembershipStats {
        let view = self.0.shared.view.lock();
        let members = view.members();
        let count = |standing| {
            members
                .iter()
                .filter(|member| member.standing == standing)
                .count() as u64
        };
        MembershipStats {
            alive: count(Standing::Alive),
            suspect: count(Standing::Suspect),
            leaving: count(Standing::Leaving),
            isolated: view.is_isolated(),
            region_leader: view.is_region_leader(),
        }
    }
}

impl Shared {
    /// Runs one step of the view, and sends the members that it has changed as one batch.
    fn step(&self, step: impl FnOnce(&mut View) -> Vec<Effect>) -> Vec<Effect> {
        let mut view = self.view.lock();
        let effects = step(&mut view);

        let changed = effects.iter().filter_map(|effect| match effect {
            Effect::Changed(member) => Some(member.clone()),
            _ => None,
        });
        let batch = Vec::from_iter(changed);
        if !batch.is_empty() {
            // There may be no receivers.
            let _ = self.changes.send(batch.into());
        }
        effects
    }

    fn change_own(&self, change: impl FnOnce(&mut View)) {
        self.step(|view| {
            change(view);
            vec![Effect::Changed(view.own_member())]
        });
    }
}

fn check(details: &Bytes) -> Result<(), MembershipError> {
    if details.len() > DETAILS_LEN_MAX {
        return Err(MembershipError::Details(details.len()));
    }
    Ok(())
}

impl Driver {
    async fn run(mut self, mut digests: Subscription) {
        let mut beat = tokio::time::interval(HEARTBEAT);
        beat.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let shared = self.shared.clone();
        loop {
            let effects = tokio::select! {
                // `biased`, so that a simulation is reproducible from its seed.
                biased;
                message = next_of(&mut self.heartbeats) => match message {
                    Some(message) => self.apply_heartbeat(&message),
                    None => return,
                },
                message = digests.next() => match message {
                    Some(message) => self.apply_digest(&message),
                    None => return,
                },
                () = shared.send_now.notified() => self.tick(),
                _ = beat.tick() => self.tick(),
            };
            self.apply(effects).await;
            self.subscribe().await;
        }
    }

    fn now(&self) -> Duration {
        self.begin.elapsed()
    }

    fn tick(&self) -> Vec<Effect> {
        self.shared.step(|view| view.tick(self.now()))
    }

    fn apply_heartbeat(&self, message: &Bytes) -> Vec<Effect> {
        match Heartbeat::decode(message) {
            Ok(beat) => self.shared.step(|view| view.apply_heartbeat(beat, self.now())),
            Err(error) => {
                debug!(%error, "dropped an invalid heartbeat");
                Vec::new()
            }
        }
    }

    fn apply_digest(&self, message: &Bytes) -> Vec<Effect> {
        match Digest::decode(message) {
            Ok(digest) => self.shared.step(|view| view.apply_digest(digest, self.now())),
            Err(error) => {
                debug!(%error, "dropped an invalid membership digest");
                Vec::new()
            }
        }
    }

    async fn apply(&mut self, effects: Vec<Effect>) {
        for effect in effects {
            match effect {
                Effect::SendHeartbeat(region, beat) => {
                    let subject = self.subjects.heartbeat(&region, beat.address.as_str());
                    self.publish(subject, beat.encode()).await;
                }
                Effect::PublishDigest(digest) => {
                    let subject = self.subjects.view(&digest.region);
                    self.publish(subject, digest.encode()).await;
                }
                Effect::Subscribe(wanted) => {
                    self.wanted = wanted;
                    self.subscribe().await;
                }
                Effect::Changed(member) => self.log_change(&member),
            }
        }
    }

    /// Logs a change of a host.
    fn log_change(&mut self, member: &Member) {
        let Member {
            address,
            region,
            standing,
            ..
        } = member;
        let before = match standing {
            Standing::Gone => self.logged.remove(address),
            standing => self.logged.insert(address.clone(), *standing),
        };
        if before == Some(*standing) {
            debug!(host = %address, region, "host changed its details");
        } else {
            info!(host = %address, region, ?standing, "host status changed");
        }
    }

    /// Subscribes as the view has chosen. All heartbeats include this host's own, so each arrives once. Without a
    /// connection, the next message or tick retries.
    async fn subscribe(&mut self) {
        if self.wanted == self.current {
            return;
        }
        let subject = match self.wanted {
            HeartbeatSubscription::Nothing => None,
            HeartbeatSubscription::Own => Some(&self.own),
            HeartbeatSubscription::All => Some(&self.all),
        };
        let heartbeats = match subject {
            None => Ok(None),
            Some(subject) => self
                .transport
                .subscribe(subject.clone(), QUEUE_LEN)
                .await
                .map(Some),
        };
        if let Ok(heartbeats) = heartbeats {
            self.heartbeats = heartbeats;
            self.current = self.wanted;
        }
    }

    async fn publish(&self, subject: Result<Subject, SubjectError>, message: Bytes) {
        // A region name from another host's message may be invalid. Receivers notice if a message is missing.
        if let Ok(subject) = subject {
            let _ = tokio::time::timeout(SEND_WAIT, self.transport.publish(&subject, message)).await;
        }
    }
}

/// The next message; never completes without a subscription.
async fn next_of(subscription: &mut Option<Subscription>) -> Option<Bytes> {
    match subscription {
        Some(subscription) => subscription.next().await,
        None => std::future::pending().await,
    }
}
