//! Parses arbitrary input as a manifest.

#![no_main]

libfuzzer_sys::fuzz_target!(|text: &str| weft_compose_fuzz::manifest(text));
