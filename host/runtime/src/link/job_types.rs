//! The types with which a job was stored, and whether a later revision can run the job.
//!
//! The column `types` has the digest of the caller's types, a space, and the caller's signature. A job has only the digest if its
//! signature is long, and so have many jobs that releases up to 0.6 have stored. The names of its parameters are then the fourth word
//! of the column `trace`. They keep a job without a signature from running with moved parameters.

use weft_engine::component::description::Function;
use weft_lattice::codec::{Fit, FunctionType};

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

/// The word that follows the trace of a job for the imported `function`.
pub fn parameter_names(function: &Function) -> String {
    FunctionType::parse(&function.signature)
        .map(|ty| ty.names.join(","))
        .unwrap_or_default()
}

/// A parameter in a job's column `trace` that has another position in `export`.
pub fn moved_parameter<'a>(trace: &'a str, export: &Function) -> Option<&'a str> {
    let stored = trace.split(' ').nth(3)?;
    let names = FunctionType::parse(&export.signature)?.names;
    let has_moved = |(at, name): &(usize, &str)| {
        names
            .iter()
            .position(|own| own == name)
            .is_some_and(|own| own != *at)
    };
    stored
        .split(',')
        .enumerate()
        .find(has_moved)
        .map(|(_, name)| name)
}
