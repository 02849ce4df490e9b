//! The types with which a job was stored, and whether a later revision can run the job.
//!
//! The column `types` has the digest of the caller's types, a space, and the caller's signature. Hosts up to Weft 0.3 store only
//! the digest.

use weft_engine::component::description::Function;
use weft_lattice::codec::Fit;

/// The longest signature that is repeated in each job, in bytes.
const SIGNATURE_LEN_MAX: usize = 4 << 10;

/// The words for the two sides of a stored call.
pub const SIDES: [&str; 2] = ["the job", "the actor"];

/// The content of a job's column `types`.
#[derive(Clone, Copy)]
pub struct JobTypes<'a>(pub &'a str);

impl<'a> JobTypes<'a> {
    /// The column for a call of the imported `function`.
    pub fn column(function: &Function, with_signature: bool) -> String {
        let digest = function.types.as_deref().unwrap_or_default();
        if with_signature && function.signature.len() <= SIGNATURE_LEN_MAX {
            format!("{digest} {}", function.signature)
        } else {
            digest.to_owned()
        }
    }

    /// The caller's signature. If the job has only a digest, the first of `known` with that digest supplies the signature.
    pub fn signature(self, known: impl IntoIterator<Item = &'a Function>) -> Option<&'a str> {
        match self
            .0
            .split_once(' ')
            .filter(|(_, signature)| signature.starts_with("func("))
        {
            // An app can write any text into its table.
            Some((_, signature)) => Some(signature).filter(|signature| signature.len() <= SIGNATURE_LEN_MAX),
            None => known
                .into_iter()
                .find(|function| function.types.as_deref() == Some(self.0))
                .map(|function| &*function.signature),
        }
    }

    /// How the job fits `export`, if its [signature](Self::signature) is known.
    pub fn fit(self, known: impl IntoIterator<Item = &'a Function>, export: &Function) -> Option<Fit> {
        let signature = self.signature(known)?;
        Some(if signature == export.signature {
            Fit::default()
        } else {
            Fit::of(signature, &export.signature)
        })
    }
}
