//! Logs the output of providers' processes.

use std::time::Duration;

use tokio::io::{AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, BufReader};
use tokio::time::Instant;
use weft_compose::ProviderName;
use weft_compose::secret::encode_for_url;
use weft_secrets::Secret;
use zeroize::Zeroizing;

use crate::SecretValues;

/// Longest line, in bytes. The rest of a longer one is logged as the next line.
const LINE_LEN_MAX: u64 = 8 << 10;
/// Minimum length in bytes for a single line of a secret to be redacted. Shorter lines would match everywhere.
const HIDDEN_LINE_LEN_MIN: usize = 4;
/// Lines that are logged per second. Those beyond are counted.
const LINES_PER_S_MAX: u32 = 100;

/// Logs each line until `from` ends, without the secrets in the process's environment.
pub async fn log_output(
    provider: &ProviderName,
    stream: &'static str,
    from: Option<impl AsyncRead + Unpin>,
    secrets: &SecretValues,
) {
    let Some(from) = from else { return };
    let mut from = BufReader::new(from);

    let mut second = Instant::now();
    let mut logged = 0;
    let mut dropped = 0_u64;
    let secrets = Redactions::of(secrets);
    let mut line = Vec::new();

    loop {
        line.clear();
        let read = (&mut from).take(LINE_LEN_MAX).read_until(b'\n', &mut line).await;
        let is_over = !matches!(read, Ok(len) if len > 0);

        if is_over || second.elapsed() >= Duration::from_secs(1) {
            if dropped > 0 {
                tracing::warn!(%provider, stream, dropped, "the provider's process wrote more than {LINES_PER_S_MAX} \
                    lines a second: dropped the excess lines");
            }
            (second, logged, dropped) = (Instant::now(), 0, 0);
        }
        if is_over {
            return;
        }

        if logged >= LINES_PER_S_MAX {
            dropped += 1;
            continue;
        }
        logged += 1;
        weft_observability::logs::queue::write_as(provider.app_prefix(), || {
            tracing::info!(%provider, stream, "{}", sanitized(&line, &secrets));
        });
    }
}

/// Strings to redact from output: each secret, its URL-encoded form, and each line of a multi-line secret.
struct Redactions(Vec<Zeroizing<String>>);

impl Redactions {
    fn of(secrets: &SecretValues) -> Self {
        let values = secrets.values().filter_map(Secret::reveal_text);
        let texts = values.flat_map(|value| {
            let lines = value.lines().filter(|line| line.len() >= HIDDEN_LINE_LEN_MIN);
            let as_they_are = std::iter::once(value).chain(lines).map(str::to_owned);
            as_they_are.chain([encode_for_url(value)]).map(Zeroizing::new)
        });
        let mut texts: Vec<_> = texts.filter(|text| !text.is_empty()).collect();
        // Replace the longest first, because one secret may contain another.
        texts.sort_by_key(|text| std::cmp::Reverse(text.len()));
        Self(texts)
    }
}

/// A line without control characters, which could move the cursor, and without secrets.
fn sanitized(line: &[u8], secrets: &Redactions) -> String {
    let line = String::from_utf8_lossy(line).into_owned();
    let hide = |line: String, text: &Zeroizing<String>| line.replace(text.as_str(), "***");
    let line = secrets.0.iter().fold(line, hide);
    let chars = line.trim_end().chars();
    chars.map(|c| if c.is_control() { ' ' } else { c }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_lines_of_a_process_have_no_control_characters() {
        let line = sanitized(b"a\tb\x1b[2J \xff\r\n", &Redactions::of(&SecretValues::new()));
        assert_eq!(line, "a b [2J \u{fffd}");
    }

    #[test]
    fn log_lines_of_a_process_have_no_secrets_from_its_environment() {
        let secrets = [
            ("secret:token", "swordfish"),
            ("secret:longer", "swordfish-2"),
            ("secret:lines", "-- key --\nc29tZSBrZXk\n}\n"),
        ];
        let secrets = secrets.map(|(source, value)| {
            (
                source.parse().unwrap(),
                Secret::new(value.as_bytes().to_vec()).unwrap(),
            )
        });
        let secrets = Redactions::of(&SecretValues::from(secrets));
        let line = sanitized(b"TOKEN=swordfish LONGER=swordfish-2", &secrets);
        assert_eq!(line, "TOKEN=*** LONGER=***");
        assert_eq!(
            sanitized(b"--%20key%20--%0Ac29tZSBrZXk%0A%7D%0A", &secrets),
            "***"
        );
        assert_eq!(sanitized(b"KEY: c29tZSBrZXk {}\n", &secrets), "KEY: *** {}");
    }
}
