//! The terms by which spans are searched.

use axum::http::StatusCode;
use weft_api::Span;

use super::DIGITS_MIN;
use crate::admin::transport::problem::Problem;

/// Each term is compared with tens of thousands of spans.
const TERMS_MAX: usize = 16;
const TEXT_LEN_MAX: usize = 1_024;

/// Terms in lower case, all of which a span must have.
#[derive(Debug, Clone, Default)]
pub(super) struct Search(Vec<Term>);

#[derive(Debug, Clone)]
enum Term {
    /// A part of any name or value.
    Word(String),
    /// An attribute. An empty value stands for any value.
    Attribute { key: String, value: String },
}

impl Search {
    pub(super) fn parse(text: &str) -> Result<Self, Problem> {
        let too_long = || {
            let detail = format!("a search is limited to {TEXT_LEN_MAX} bytes and {TERMS_MAX} terms");
            Problem::new(StatusCode::BAD_REQUEST, "request", detail)
        };
        if text.len() > TEXT_LEN_MAX {
            return Err(too_long());
        }

        // An open quote lasts until the end, because the console searches while its user types.
        let mut is_quoted = false;
        let words = text.split(|c: char| {
            is_quoted ^= is_quote(c);
            c.is_whitespace() && !is_quoted
        });
        let terms = Vec::from_iter(words.filter_map(Term::parse));

        if terms.len() > TERMS_MAX {
            Err(too_long())
        } else {
            Ok(Self(terms))
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn matches(&self, span: &Span) -> bool {
        self.0.iter().all(|term| term.matches(span))
    }
}

/// Phones and chat programs replace straight quotes.
fn is_quote(c: char) -> bool {
    matches!(c, '"' | '“' | '”')
}

/// Whether `text` contains `word`. A short number must not be a part of a longer number.
fn contains(text: &str, word: &str) -> bool {
    if word.len() < DIGITS_MIN && word.bytes().all(|byte| byte.is_ascii_digit()) {
        text.split(|c: char| !c.is_ascii_digit())
            .any(|number| number == word)
    } else {
        text.contains(word)
    }
}

impl Term {
    fn parse(text: &str) -> Option<Self> {
        let plain = |part: &str| part.replace(is_quote, "").to_lowercase();

        match text.split_once('=') {
            Some((key, value)) if !key.is_empty() && !key.contains(is_quote) => Some(Self::Attribute {
                key: plain(key),
                value: plain(value),
            }),
            _ => Some(plain(text)).filter(|word| !word.is_empty()).map(Self::Word),
        }
    }

    fn matches(&self, span: &Span) -> bool {
        match self {
            Self::Word(word) => {
                // A random id contains many short words and numbers.
                let may_match =
                    |(key, _): &(&String, &String)| word.len() >= DIGITS_MIN || *key != "faas.invocation_id";
                let values = span.attributes.iter().filter(may_match).map(|(_, value)| value);
                [&span.name, &span.host]
                    .into_iter()
                    .chain(values)
                    .any(|text| contains(&text.to_lowercase(), word))
            }
            Self::Attribute { key, value } => {
                let mut named = span
                    .attributes
                    .iter()
                    .filter(|(own, _)| own.to_lowercase() == *key);
                named.any(|(_, own)| {
                    let own = own.to_lowercase();
                    // The console and the commands show names without the default namespace.
                    value.is_empty() || own == *value || own.strip_prefix("default/") == Some(value)
                })
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn terms_are_found_as_people_type_them() {
        let attributes = [
            ("weft.actor", "default/shop/orders"),
            ("db.query.text", "SELECT id FROM orders WHERE id = ?"),
            ("orderId", "Ä-7731"),
            ("faas.invocation_id", "1bad500c0ffee000"),
        ];
        let span = Span {
            host: "eu-1".to_owned(),
            attributes: attributes
                .map(|(key, value)| (key.to_owned(), value.to_owned()))
                .into(),
            ..Span::default()
        };

        for (text, expected) in [
            ("orderId=Ä-7731", true),
            ("  ORDERID=ä-7731\teu-1 ", true),
            ("orderId=Ä-77", false),
            ("Ä-77", true),
            ("7731", true),
            ("773", false),
            ("500", false),
            ("bad", false),
            ("1bad500c", true),
            ("orderId=", true),
            ("customer=", false),
            ("weft.actor=shop/orders", true),
            ("weft.actor=shop/orders eu-2", false),
            ("\"id = ?\"", true),
            ("“from orders”", true),
            ("\"orders from", false),
            ("db.query.text=\"select id from orders where id = ?\"", true),
        ] {
            assert_eq!(
                Search::parse(text).ok().unwrap().matches(&span),
                expected,
                "{text}"
            );
        }
        assert!(Search::parse(" \"\" ").ok().unwrap().is_empty());
        assert!(Search::parse(&"a ".repeat(17)).is_err() && Search::parse(&"a".repeat(1_025)).is_err());
    }
}
