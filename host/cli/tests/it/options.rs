//! Each documented option, and each part of a call's context, reaches the code that acts on it.

mod commands;
mod context;
mod hosts;
mod manifest;
