//! Backends of another host: the conformance suites, and failures of the network.
#![cfg(test)]

mod blob_store;
mod conformance;
mod faults;
mod hosts;
mod remote_messaging;
mod wire;
