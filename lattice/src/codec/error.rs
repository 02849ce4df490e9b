//! Codec errors, with the position in the value.

use std::fmt;

/// A value that could not be encoded or decoded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CodecError {
    /// The path to the position, innermost step first.
    steps: Vec<Step>,
    root: &'static str,
    problem: Problem,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Step {
    Field(String),
    Index(usize),
}

/// The reason why a value could not be encoded or decoded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Problem {
    /// A value of another kind.
    #[error("expected {expected}, found {found}")]
    Kind {
        /// The kind that the type requires.
        expected: &'static str,
        /// The kind that was found.
        found: String,
    },
    /// A number that does not fit the type.
    #[error("the number does not fit into {0}")]
    Range(&'static str),
    /// More or fewer elements than the type has.
    #[error("expected {expected} elements, found {found}")]
    Count {
        /// The number of elements that the type requires.
        expected: usize,
        /// The number of elements that were found.
        found: u64,
    },
    /// A field of the type is missing.
    #[error("the field `{0}` is missing")]
    Missing(String),
    /// A field that the type does not have.
    #[error("the field `{0}` is unknown to the receiver: are both sides built against the same interface?")]
    Unknown(String),
    /// A field or flag occurs twice.
    #[error("`{0}` occurs twice")]
    Repeated(String),
    /// A case or flag that the type does not have.
    #[error("`{0}` is not a case of this type: are both sides built against the same interface?")]
    Case(String),
    /// A case lacks its payload, or has a payload although the type allows none.
    #[error("the case `{case}` {}", if *.wanted { "needs a payload" } else { "takes no payload" })]
    Payload {
        /// The case.
        case: String,
        /// Whether the type has a payload for this case.
        wanted: bool,
    },
    /// A string that is not UTF-8.
    #[error("the string is not UTF-8")]
    Utf8,
    /// A string for a `char` that is not exactly one character.
    #[error("a char must be a string of one character")]
    Char,
    /// An indefinite length.
    #[error("CBOR items of indefinite length are not supported: encode the value with a definite length")]
    Indefinite,
    /// The bytes end inside the value.
    #[error("unexpected end of input")]
    End,
    /// Bytes come after the value.
    #[error("{0} bytes are left over after the value")]
    Trailing(usize),
    /// Not CBOR.
    #[error("not well-formed CBOR")]
    Malformed,
    /// Nested deeper than the limit.
    #[error("the value is nested deeper than {0} levels")]
    TooDeep(usize),
    /// The value would take more memory than the limit.
    #[error("the value takes more than {0} bytes of memory: send it in parts")]
    TooLarge(usize),
}

impl CodecError {
    pub(super) fn root(root: &'static str, problem: Problem) -> Self {
        Self {
            steps: Vec::new(),
            root,
            problem,
        }
    }

    /// The position, such as `args[1].items[3].price`.
    pub fn path(&self) -> String {
        use fmt::Write as _;
        let mut path = self.root.to_owned();
        for step in self.steps.iter().rev() {
            let written = match step {
                Step::Field(name) => write!(path, ".{name}"),
                Step::Index(at) => write!(path, "[{at}]"),
            };
            debug_assert!(written.is_ok(), "writing to a String does not fail");
        }
        path
    }

    /// The problem at the position that [`Self::path`] returns.
    pub fn problem(&self) -> &Problem {
        &self.problem
    }

    fn inside(mut self, step: Step) -> Self {
        self.steps.push(step);
        self
    }

    pub(super) fn under(mut self, root: &'static str) -> Self {
        self.root = root;
        self
    }
}

impl From<Problem> for CodecError {
    fn from(problem: Problem) -> Self {
        Self::root("value", problem)
    }
}

impl fmt::Display for CodecError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "`{}`: {}", self.path(), self.problem)
    }
}

impl std::error::Error for CodecError {}

/// Adds a step to an error's path.
pub(super) trait At<T> {
    fn at(self, index: usize) -> Result<T, CodecError>;
    fn in_field(self, name: &str) -> Result<T, CodecError>;
}

impl<T, E: Into<CodecError>> At<T> for Result<T, E> {
    fn at(self, index: usize) -> Result<T, CodecError> {
        self.map_err(|error| error.into().inside(Step::Index(index)))
    }

    fn in_field(self, name: &str) -> Result<T, CodecError> {
        self.map_err(|error| error.into().inside(Step::Field(name.to_owned())))
    }
}
