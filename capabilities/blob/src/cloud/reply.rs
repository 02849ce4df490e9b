//! Judges the replies that the crate `object_store` would misread.
//!
//! S3 answers a copy, the completion of an upload and a bulk delete with 200 before it knows the outcome, and puts an error
//! into the body. `object_store` searches that body for two words, so it misses other errors and finds the words in the
//! names of objects. Azure answers a copy before it has copied the data, and shows an empty blob until then.

use bytes::Bytes;
use http::{Method, Request, Response, StatusCode};
use quick_xml::Reader;
use quick_xml::events::Event;

/// The words that `object_store` takes for an error, and their spellings that mean the same in XML.
const ERROR_WORDS: [(&str, &str); 2] = [
    ("InternalError", "&#73;nternalError"),
    ("SlowDown", "&#83;lowDown"),
];

/// The kind of a request, as far as it decides how the reply is judged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RequestKind {
    /// The request has succeeded only if the body is a document with this root element.
    Confirmed(&'static str),
    Listing,
    Other,
}

/// A failure that `object_store` would not report, or not by its cause.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum Rejection {
    #[error("the server denied access with HTTP status {0}")]
    Denied(StatusCode),
    #[error("the bucket does not exist: create it, or correct `bucket` in the provider's config")]
    NoBucket,
    #[error("the server has no room for the write")]
    Full,
    #[error("the server has not finished copying the object")]
    CopyPending,
    #[error("the server has failed to copy the object, and has left it empty: write or delete the object")]
    CopyFailed,
    #[error("the server has discarded the uploaded parts, because the object was written meanwhile")]
    PartsDiscarded,
    #[error("the server has sent a confirmation of more than 8 MiB")]
    TooLong,
}

impl RequestKind {
    pub(super) fn of<B>(request: &Request<B>) -> Self {
        let parameters = || request.uri().query().unwrap_or_default().split('&');
        let has = |name| parameters().any(|parameter| parameter.split('=').next() == Some(name));
        match *request.method() {
            Method::PUT if request.headers().contains_key("x-amz-copy-source") => {
                Self::Confirmed("CopyObjectResult")
            }
            Method::POST if has("uploadId") => Self::Confirmed("CompleteMultipartUploadResult"),
            Method::POST if has("delete") => Self::Confirmed("DeleteResult"),
            Method::GET if has("list-type") || parameters().any(|parameter| parameter == "comp=list") => {
                Self::Listing
            }
            _ => Self::Other,
        }
    }

    /// The failure that the status and the headers of `response` show.
    pub(super) fn rejection<B>(self, response: &Response<B>) -> Option<Rejection> {
        let header = |name| response.headers().get(name).and_then(|value| value.to_str().ok());
        match (
            response.status(),
            header("x-ms-error-code"),
            header("x-ms-copy-status"),
        ) {
            // The cloud clients report a denial only for some requests. For a listing, they only report that it failed.
            (status @ (StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN), ..) => {
                Some(Rejection::Denied(status))
            }
            (StatusCode::INSUFFICIENT_STORAGE, ..) => Some(Rejection::Full),
            (StatusCode::NOT_FOUND, ..) if self == Self::Listing => Some(Rejection::NoBucket),
            (_, Some("ContainerNotFound"), _) => Some(Rejection::NoBucket),
            (_, Some("InvalidBlockList"), _) => Some(Rejection::PartsDiscarded),
            (.., Some("pending")) => Some(Rejection::CopyPending),
            (.., Some("failed" | "aborted")) => Some(Rejection::CopyFailed),
            _ => None,
        }
    }
}

/// Returns `body` without the words that `object_store` would take for an error. Returns `None` if its root element is not
/// `root`. The error code of a single key stays, so that a bulk delete is retried.
pub(super) fn confirmed(body: &[u8], root: &str) -> Option<Bytes> {
    let mut reader = Reader::from_reader(body);
    let has_root = loop {
        match reader.read_event().ok()? {
            Event::Start(element) | Event::Empty(element) => {
                break element.local_name().as_ref() == root;
            }
            Event::Eof => break false,
            _ => {}
        }
    };
    let mut text = String::from_utf8_lossy(body).into_owned();
    for (word, spelling) in ERROR_WORDS {
        let code = |word| format!("<Code>{word}</Code>");
        text = text.replace(word, spelling).replace(&code(spelling), &code(word));
    }
    has_root.then(|| text.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_expected_root_element_confirms_a_request() {
        let head = "<?xml version=\"1.0\"?>\n  \n";
        for (body, is_confirmed) in [
            (
                "<CopyObjectResult xmlns=\"x\"><ETag>1</ETag></CopyObjectResult>",
                true,
            ),
            ("<s3:CopyObjectResult/>", true),
            (
                "<Error><Code>ServiceUnavailable</Code><Key>CopyObjectResult</Key></Error>",
                false,
            ),
            ("<html><CopyObjectResult/></html>", false),
            ("<CopyObj", false),
            ("", false),
        ] {
            let found = confirmed(format!("{head}{body}").as_bytes(), "CopyObjectResult");
            assert_eq!(found.is_some(), is_confirmed, "{body}");
        }
    }

    #[test]
    fn error_words_stay_only_as_the_code_of_an_error() {
        let body =
            "<DeleteResult><Error><Key>InternalError</Key><Code>SlowDown</Code></Error></DeleteResult>";
        let masked = confirmed(body.as_bytes(), "DeleteResult").unwrap();
        assert_eq!(masked, body.replace("Internal", "&#73;nternal"));
    }
}
