//! Messages and changed keys that trigger actors.

mod former_subscriptions;
mod messages;
mod messages_across_hosts;
mod order;
mod watches;
mod watches_across_hosts;
