//! Attribute values for outcomes and reasons.
//!
//! Owns closed sets of values, so that a metric has a known number of series. Must not know what is measured.

use std::time::Duration;

use super::http_series::NO_STATUS;

/// How an invocation ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Outcome {
    Ok,
    Trap,
    Deadline,
    Cpu,
    Memory,
    Overloaded,
    RefusedByGuest,
    Cancelled,
    Unavailable,
    NotFound,
    Denied,
}

impl Outcome {
    pub const ALL: [Self; 11] = [
        Self::Ok,
        Self::Trap,
        Self::Deadline,
        Self::Cpu,
        Self::Memory,
        Self::Overloaded,
        Self::RefusedByGuest,
        Self::Cancelled,
        Self::Unavailable,
        Self::NotFound,
        Self::Denied,
    ];

    /// Whether the outcome counts as an error. Cancellation by the caller does not count.
    pub const fn is_failure(self) -> bool {
        !matches!(self, Self::Ok | Self::Cancelled)
    }

    /// The value of the attribute `weft.outcome`, for spans and logs too.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Trap => "trap",
            Self::Deadline => "deadline",
            Self::Cpu => "cpu",
            Self::Memory => "memory",
            Self::Overloaded => "overloaded",
            Self::RefusedByGuest => "refused-by-guest",
            Self::Cancelled => "cancelled",
            Self::Unavailable => "unavailable",
            Self::NotFound => "not-found",
            Self::Denied => "denied",
        }
    }
}

/// The result of a call to an actor, as its caller experiences it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum CallResult {
    /// The actor answered, perhaps with a business error such as "not found".
    Ok,
    Failed,
    /// The call was rejected because of overload.
    Shed,
}

impl CallResult {
    pub const ALL: [Self; 3] = [Self::Ok, Self::Failed, Self::Shed];

    /// The value of the attribute `weft.outcome`.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Failed => "failed",
            Self::Shed => "shed",
        }
    }
}

/// The result of a request or a call for its sender. Metrics, traces, problems and rollouts all use this.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RequestResult {
    Good,
    /// The response has a 4xx status.
    Rejected,
    Failed,
    /// Its sender has left early, or has broken its body off. That is neither good nor a failure of the actor.
    Unanswered,
}

impl RequestResult {
    /// Proxies and people give up long before an actor's deadline, so a hanging app may never answer with an error.
    const ABANDONED_AFTER: Duration = Duration::from_secs(5);

    /// Classifies a request by its status, which is [`NO_STATUS`] if its sender has left after it had `waited`.
    pub fn of(status: u16, waited: Duration) -> Self {
        match status {
            NO_STATUS if waited > Self::ABANDONED_AFTER => Self::Failed,
            NO_STATUS => Self::Unanswered,
            500.. => Self::Failed,
            400.. => Self::Rejected,
            _ => Self::Good,
        }
    }

    /// Whether a request has failed whose sender has left without an answer after it had `waited`.
    pub fn is_abandoned(waited: Duration) -> bool {
        Self::of(NO_STATUS, waited) == Self::Failed
    }
}

/// Why admission refused an invocation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum ShedReason {
    /// The actor's queue is full.
    QueueFull,
    /// The invocation reached the time limit for waiting in the queue.
    QueueTimeout,
    /// The host has no instance slot left.
    PoolFull,
    /// All guests together use the memory that the host's cgroup leaves them.
    MemoryFull,
}

impl ShedReason {
    pub const ALL: [Self; 4] = [
        Self::QueueFull,
        Self::QueueTimeout,
        Self::PoolFull,
        Self::MemoryFull,
    ];

    /// The value of the attribute `weft.reason`.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::QueueFull => "queue-full",
            Self::QueueTimeout => "queue-timeout",
            Self::PoolFull => "pool-full",
            Self::MemoryFull => "memory-full",
        }
    }
}

/// Why an instance was not restored after an invocation that succeeded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum DiscardReason {
    /// Instances of its component can never be restored.
    Component,
    /// Its memory grew beyond the reserve.
    Grown,
    /// Too much of its memory was changed.
    Dirty,
    /// It left too many handles open, or handles that the host cannot account for.
    Handles,
    /// It left tasks, streams or futures.
    Tasks,
    /// It reached the maximum number of restores.
    Age,
    /// Enough restored instances are already waiting, or memory is scarce.
    Full,
    /// The kernel or the engine refused.
    Failed,
}

impl DiscardReason {
    pub const ALL: [Self; 8] = [
        Self::Component,
        Self::Grown,
        Self::Dirty,
        Self::Handles,
        Self::Tasks,
        Self::Age,
        Self::Full,
        Self::Failed,
    ];

    /// The value of the attribute `weft.reason`.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Component => "component",
            Self::Grown => "grown",
            Self::Dirty => "dirty",
            Self::Handles => "handles",
            Self::Tasks => "tasks",
            Self::Age => "age",
            Self::Full => "full",
            Self::Failed => "failed",
        }
    }
}

/// The kind of work that an invocation has begun and not finished.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum DroppedWork {
    /// A timer has not fired. Programs often forget to clear a timeout, so this need not be a loss.
    Timer,
    /// Work was ended while it ran.
    Cut,
}

impl DroppedWork {
    pub const ALL: [Self; 2] = [Self::Timer, Self::Cut];

    /// The value of the attribute `weft.reason`.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Timer => "timer",
            Self::Cut => "cut",
        }
    }
}

/// The outcome of a message of a subscription, or of a key change of a watch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum MessageOutcome {
    /// Its handler succeeded.
    Handled,
    /// It is returned to a backend that stores events, for redelivery.
    Returned,
    /// It was not handled, and its backend stores no events.
    Lost,
    /// The queue was full.
    Dropped,
}

impl MessageOutcome {
    pub const ALL: [Self; 4] = [Self::Handled, Self::Returned, Self::Lost, Self::Dropped];

    /// The value of the attribute `weft.outcome`.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Handled => "handled",
            Self::Returned => "returned",
            Self::Lost => "lost",
            Self::Dropped => "dropped",
        }
    }
}

/// How compiling a component ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum CompileOutcome {
    Ok,
    /// The bytes are not a component that this host can run.
    Invalid,
    /// The compiler exceeded its time limit.
    Timeout,
    /// The compiler exceeded its memory limit.
    Memory,
    /// The compiler failed in another way.
    Failed,
}

impl CompileOutcome {
    pub const ALL: [Self; 5] = [Self::Ok, Self::Invalid, Self::Timeout, Self::Memory, Self::Failed];

    /// The value of the attribute `weft.outcome`.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Invalid => "invalid",
            Self::Timeout => "timeout",
            Self::Memory => "memory",
            Self::Failed => "failed",
        }
    }
}

/// How an attempt to save the state after an actor's start-up ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum StartUpOutcome {
    Saved,
    /// The state must not be shared, so each invocation runs the start-up.
    Repeated,
    Failed,
    /// The host lacked resources, and tries again.
    Postponed,
}

impl StartUpOutcome {
    pub const ALL: [Self; 4] = [Self::Saved, Self::Repeated, Self::Failed, Self::Postponed];

    /// The value of the attribute `weft.outcome`.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Saved => "saved",
            Self::Repeated => "repeated",
            Self::Failed => "failed",
            Self::Postponed => "postponed",
        }
    }
}

/// The result of a look-up in the cache of machine code.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum CacheResult {
    Hit,
    Miss,
    /// The cached code does not match its checksum.
    Corrupt,
    /// Compiled by another engine version or with other settings.
    Stale,
}

impl CacheResult {
    pub const ALL: [Self; 4] = [Self::Hit, Self::Miss, Self::Corrupt, Self::Stale];

    /// The value of the attribute `weft.cache.result`.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Hit => "hit",
            Self::Miss => "miss",
            Self::Corrupt => "corrupt",
            Self::Stale => "stale",
        }
    }
}

/// Why a component's machine code was unloaded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Eviction {
    /// It was not called for a long time.
    Idle,
    /// Too many were loaded.
    Bound,
}

impl Eviction {
    pub const ALL: [Self; 2] = [Self::Idle, Self::Bound];

    /// The value of the attribute `weft.reason`.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Idle => "idle",
            Self::Bound => "bound",
        }
    }
}
