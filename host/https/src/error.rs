//! The failures of automatic HTTPS.

use weft_lattice::control::{CommitError, ReadError};

/// Why a setting was not changed, or a certificate was not obtained.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The request cannot be granted. The text has the remedy.
    #[error("{0}")]
    Refused(String),
    /// The authority cannot be reached, or its answer is not valid ACME.
    #[error(
        "failed to use the certificate authority ({0}): check the directory's URL, the authority's status and the leader's network"
    )]
    Unreachable(String),
    /// The authority has answered with an error.
    #[error(
        "the certificate authority has refused the request ({detail}): {}",
        remedy(kind)
    )]
    Rejected {
        /// The last part of the error's type, such as `rateLimited`.
        kind: String,
        /// The authority's explanation.
        detail: String,
    },
    /// The authority has ended the order without a certificate.
    #[error(
        "the certificate authority could not validate the name ({detail}): {}",
        validation_remedy(kind)
    )]
    Validation {
        /// The last part of the error's type, such as `dns`.
        kind: String,
        /// The authority's explanation.
        detail: String,
    },
    /// A key or a certificate cannot be created or read.
    #[error("failed to use a certificate or its key: {0}")]
    Certificate(String),
    /// A key cannot be sealed or opened.
    #[error(
        "failed to seal or open a private key ({0}): give every host the lattice's root key with --root-key"
    )]
    Seal(weft_secrets::SealError),
    /// A record is invalid.
    #[error(transparent)]
    Record(#[from] weft_compose::encoding::RecordError),
    /// The control store cannot be read.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// The control store has not confirmed a change.
    #[error(transparent)]
    Commit(#[from] CommitError),
}

pub(crate) type Result<T> = std::result::Result<T, Error>;

/// The number of characters of an authority's explanation that a record keeps. It may contain a long link.
const DETAIL_LEN_MAX: usize = 1_500;

impl Error {
    pub(crate) fn certificate(error: impl ToString) -> Self {
        Self::Certificate(error.to_string())
    }

    pub(crate) fn validation(problem: Option<&instant_acme::Problem>) -> Self {
        Self::Validation {
            kind: problem.map(kind_of).unwrap_or_default(),
            detail: one_line(
                problem
                    .and_then(|problem| problem.detail.as_deref())
                    .unwrap_or("the order has expired"),
            ),
        }
    }
}

impl From<instant_acme::Error> for Error {
    fn from(error: instant_acme::Error) -> Self {
        match error {
            instant_acme::Error::Api(problem) => Self::Rejected {
                kind: kind_of(&problem),
                detail: one_line(problem.detail.as_deref().unwrap_or("it gave no reason")),
            },
            other => Self::Unreachable(one_line(&other.to_string())),
        }
    }
}

fn kind_of(problem: &instant_acme::Problem) -> String {
    let kind = problem.r#type.as_deref().and_then(|urn| urn.rsplit(':').next());
    kind.unwrap_or_default().to_owned()
}

/// An authority quotes what a stranger's server has answered, so its text may have any length and any characters.
fn one_line(text: &str) -> String {
    let mut characters = text
        .chars()
        .map(|character| if character.is_control() { ' ' } else { character });
    let mut line = String::from_iter(characters.by_ref().take(DETAIL_LEN_MAX));
    line.extend(characters.next().map(|_| '…'));
    line
}

fn remedy(kind: &str) -> &'static str {
    match kind {
        "rateLimited" => {
            "wait until the authority's limit allows it, or follow its link if it has paused the name"
        }
        "accountDoesNotExist" | "unauthorized" | "userActionRequired" => {
            "run `weft https enable` again, with the same options"
        }
        "externalAccountRequired" => "choose an authority that needs no external account",
        "rejectedIdentifier" => "correct the route's host name, or give the hosts a certificate with --tls",
        "caa" => "allow the authority in the domain's CAA records",
        _ => "check the authority's status",
    }
}

fn validation_remedy(kind: &str) -> &'static str {
    match kind {
        "dns" => "create A or AAAA records that point to the hosts or to their load balancer",
        "connection" => {
            "open port 80 of the hosts to the internet, and check that all A and AAAA records point to them"
        }
        "unauthorized" | "incorrectResponse" | "tls" => {
            "another server has answered, so point all A and AAAA records to the hosts, and let proxies pass /.well-known/acme-challenge/"
        }
        other => remedy(other),
    }
}
