//! Patches between two components. A patch is a zstd frame whose prefix is the older component, as `zstd --patch-from` writes it.
//!
//! A patch is not trusted. The receiver limits the size of the result, and must check the result's digest.

use zstd_safe::{CCtx, CParameter, DCtx};

/// A smaller component is sent as it is, because a patch would save less time than it takes.
pub const COMPONENT_LEN_MIN: usize = 256 << 10;
/// The first bytes of every patch. No component begins with them.
const MAGIC: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];
/// Higher levels take several times as long, and save little.
const LEVEL: i32 = 1;
/// The sizes of a window that zstd supports on all systems, as powers of two.
const WINDOW_LOGS: std::ops::RangeInclusive<u32> = 10..=30;

/// A patch was not made or not applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum PatchError {
    /// The result would exceed the limit.
    #[error("the patched component would have {0} bytes, which exceeds the size limit")]
    TooLarge(u64),
    /// The patch is damaged or belongs to another base, or memory is short.
    #[error("the patch cannot be used: {0}")]
    Failed(&'static str),
}

fn failed(code: zstd_safe::ErrorCode) -> PatchError {
    PatchError::Failed(zstd_safe::get_error_name(code))
}

const NO_MEMORY: PatchError = PatchError::Failed("there is not enough memory");

/// Whether `bytes` begin like a patch.
pub fn is_patch(bytes: &[u8]) -> bool {
    bytes.starts_with(&MAGIC)
}

/// Returns the patch that turns `base` into `component`. With an empty base, that is the compressed component.
///
/// # Errors
/// If memory is short.
pub fn between(base: &[u8], component: &[u8]) -> Result<Vec<u8>, PatchError> {
    // The window must reach from the end of the component to the start of the base.
    let window_log = (base.len() + component.len()).next_power_of_two().ilog2();
    let mut context = CCtx::try_create().ok_or(NO_MEMORY)?;
    for parameter in [
        CParameter::CompressionLevel(LEVEL),
        CParameter::WindowLog(window_log.clamp(*WINDOW_LOGS.start(), *WINDOW_LOGS.end())),
        CParameter::EnableLongDistanceMatching(true),
    ] {
        context.set_parameter(parameter).map_err(failed)?;
    }
    context.ref_prefix(base).map_err(failed)?;

    let mut patch = Vec::with_capacity(zstd_safe::compress_bound(component.len()));
    context.compress2(&mut patch, component).map_err(failed)?;
    patch.shrink_to_fit();
    Ok(patch)
}

/// Returns `base` with `patch` applied, which may have up to `len_max` bytes.
///
/// # Errors
/// [`PatchError`]. A wrong base can also give a wrong result without an error.
pub fn apply(base: &[u8], patch: &[u8], len_max: u64) -> Result<Vec<u8>, PatchError> {
    let len = zstd_safe::get_frame_content_size(patch).ok().flatten();
    let len = len.ok_or(PatchError::Failed("it does not state the size of its result"))?;
    let capacity = usize::try_from(len).ok().filter(|_| len <= len_max);

    // zstd never writes beyond this capacity, whatever the patch contains.
    let mut component = Vec::with_capacity(capacity.ok_or(PatchError::TooLarge(len))?);
    let mut context = DCtx::try_create().ok_or(NO_MEMORY)?;
    context.ref_prefix(base).map_err(failed)?;
    context.decompress(&mut component, patch).map_err(failed)?;
    Ok(component)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn noise(len: usize) -> Vec<u8> {
        let mut bytes = vec![0; len];
        rand::fill(&mut bytes[..]);
        bytes
    }

    #[test]
    fn patch_of_a_small_edit_is_small_however_far_the_rest_has_moved() {
        let base = noise(3 << 20);
        let edited = [&base[2 << 20..], b"edit", &base[..2 << 20]].concat();

        let patch = between(&base, &edited).unwrap();
        assert!(is_patch(&patch) && patch.len() < 4_096, "{}", patch.len());
        assert!(apply(&base, &patch, edited.len() as u64).unwrap() == edited);
    }

    #[test]
    fn result_never_exceeds_the_limit() {
        let patch = between(&[], &vec![0; 1 << 20]).unwrap();

        assert_eq!(
            apply(&[], &patch, (1 << 20) - 1),
            Err(PatchError::TooLarge(1 << 20))
        );
        assert!(apply(&[], &patch.repeat(2), 1 << 20).is_err());
    }

    proptest::proptest! {
        #[test]
        fn damaged_patch_causes_no_panic(at: proptest::sample::Index, byte: u8) {
            let base = noise(2_000);
            let mut patch = between(&base, &[&base[..], b"more"].concat()).unwrap();
            *at.get_mut(&mut patch) = byte;

            assert!(apply(&base, &patch, 4_000).map_or(0, |result| result.len()) <= 4_000);
        }
    }
}
