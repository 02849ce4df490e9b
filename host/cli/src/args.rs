//! Parsers for values on the command line, such as addresses, durations and sizes.

use std::net::SocketAddr;
use std::time::Duration;

use clap::ValueEnum;
use weft_compose::AllowPattern;
use weft_compose::units::{parse_duration, parse_size};
use weft_engine::engine::Profile;

/// Parses an address to listen on, such as `127.0.0.1:8080`, `0.0.0.0:80` or `[::]:80`.
pub(super) fn address(text: &str) -> Result<SocketAddr, String> {
    let expected = "expected an IP address and a port, such as 127.0.0.1:8080, 0.0.0.0:80 or [::]:80";
    text.parse().map_err(|_| expected.to_owned())
}

/// Parses a duration such as `30s`, `500ms` or `1m30s`.
pub(super) fn duration(text: &str) -> Result<Duration, String> {
    parse_duration(text)
        .ok_or_else(|| format!("expected a duration such as 30s, 500ms or 1m30s, not `{text}`"))
}

/// Parses a host with optional scheme and port, such as `api.example.com` or `http://127.0.0.1:9000`. The default
/// scheme is HTTPS.
pub(super) fn allow(text: &str) -> Result<AllowPattern, String> {
    let whole = if text.contains("://") {
        text.to_owned()
    } else {
        format!("https://{text}")
    };
    whole
        .parse()
        .map_err(|error: weft_compose::allow::AllowError| error.to_string())
}

/// Parses a size such as `256MiB`, `10MB` or a number of bytes.
pub(super) fn bytes(text: &str) -> Result<u64, String> {
    parse_size(text).map_err(|error| error.to_string())
}

/// Applies the variable that limits the size of components and files. It is not a flag, because hosts and nearly all
/// commands need the same value.
pub(super) fn read_artifact_limit() -> Result<(), crate::failure::Failure> {
    use crate::failure::{Exit, Failure};
    const VARIABLE: &str = "WEFT_MAX_ARTIFACT_SIZE";
    /// The format of components allows core modules of up to 1 GiB, and hosts hold an artifact in memory.
    const SIZES: std::ops::RangeInclusive<u64> = 1 << 20..=2 << 30;
    let Some(text) = std::env::var_os(VARIABLE).filter(|text| !text.is_empty()) else {
        return Ok(());
    };
    let text = text.to_string_lossy();
    let len = bytes(text.trim())
        .ok()
        .filter(|len| SIZES.contains(len))
        .ok_or_else(|| {
            Failure::text(
                Exit::Usage,
                format!("{VARIABLE} is `{text}`, but it must be a size from 1MiB to 2GiB, such as 512MiB"),
            )
        })?;
    weft_engine::settings::set_artifact_len_max(len);
    Ok(())
}

/// Formats a number of bytes for people: `75.1 KiB`.
pub(super) fn show_bytes(bytes: u64) -> String {
    #[expect(clippy::cast_precision_loss, reason = "one decimal is shown")]
    match bytes {
        0..1_024 => format!("{bytes} B"),
        1_024..1_048_576 => format!("{:.1} KiB", bytes as f64 / 1_024.0),
        _ => format!("{:.1} MiB", bytes as f64 / 1_048_576.0),
    }
}

/// [`Profile`] as the value of a flag.
#[derive(Debug, Clone, Copy, ValueEnum)]
pub(crate) enum ProfileArg {
    /// Reserve 4 GiB of address space for each Wasm memory, which avoids bounds checks. Allows up to 20,000 instances.
    Fast,
    /// Reserve 512 MiB of address space for each Wasm memory, and use bounds checks. Allows up to 100,000 instances.
    Dense,
}

impl From<ProfileArg> for Profile {
    fn from(profile: ProfileArg) -> Self {
        match profile {
            ProfileArg::Fast => Self::Fast,
            ProfileArg::Dense => Self::Dense,
        }
    }
}

/// Parses a utilization, such as `70%`.
pub(super) fn utilization(text: &str) -> Result<u8, String> {
    let number = text.trim().trim_end_matches('%').trim_end().parse().ok();
    number
        .filter(|percent| (1..=100).contains(percent))
        .ok_or_else(|| "expected 1% to 100%, such as 70%".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_durations_sizes_and_addresses() {
        assert_eq!(duration("30s"), Ok(Duration::from_secs(30)));
        assert_eq!(bytes("1.5MiB"), Ok(3 << 19));
        assert!(bytes("64m").unwrap_err().contains("write 64M or 64Mi"));
        assert_eq!(address("[::1]:80").unwrap().port(), 80);
        for wrong in ["", "localhost:80", "127.0.0.1", "8080"] {
            assert!(address(wrong).unwrap_err().contains("127.0.0.1:8080"), "{wrong}");
        }
    }
}
