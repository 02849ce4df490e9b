//! Finds the values of fields such as `password` in URLs and bodies.
//!
//! Each value is returned as the client has spelled it, and as the guest decodes it. A parser would lose that spelling, and
//! would reject the malformed bodies that often cause a failure.

use memchr::memmem;
use weft_runtime::tape::http::is_credential;

type Values = Vec<Vec<u8>>;

/// How many times a value is decoded and searched again, such as JSON within a form.
const NESTING_MAX: usize = 4;

fn names_credential(name: &[u8]) -> bool {
    is_credential(&String::from_utf8_lossy(name))
}

fn split<'a>(text: &'a [u8], separator: &str) -> Option<(&'a [u8], &'a [u8])> {
    memmem::find(text, separator.as_bytes()).map(|at| (&text[..at], &text[at + separator.len()..]))
}

/// Searches JSON, a multipart form, a URL-encoded form or a URL. Returns `false` for binary data, which it cannot search.
pub(super) fn in_data(data: &[u8], values: &mut Values) -> bool {
    in_nested(data, NESTING_MAX, values)
}

fn in_nested(data: &[u8], nesting: usize, values: &mut Values) -> bool {
    match data
        .strip_prefix("\u{feff}".as_bytes())
        .unwrap_or(data)
        .trim_ascii_start()
    {
        json @ [b'{' | b'[', ..] => in_json(json, nesting, values),
        parts @ [b'-', b'-', ..] => {
            in_multipart(parts, nesting, values);
            return true;
        }
        text => {
            text.split(|byte| b"?#".contains(byte))
                .for_each(|part| in_form(part, nesting, values));
            in_quotes(text, values);
            in_elements(text, values);
        }
    }
    // UTF-16 without a mark is also valid UTF-8. A body that was cut may end within a character.
    !data.contains(&0) && !str::from_utf8(data).is_err_and(|error| error.error_len().is_some())
}

/// Finds `name: "value"`, as GraphQL writes an argument, and `name="value"`, as XML writes an attribute.
fn in_quotes(text: &[u8], values: &mut Values) {
    for at in memchr::memchr2_iter(b':', b'=', text) {
        let before = text[..at].trim_ascii_end();
        let after = text[at + 1..].trim_ascii_start();
        let is_of_name = |byte: &&u8| byte.is_ascii_alphanumeric() || b"-_".contains(byte);
        let name = &before[before.len() - before.iter().rev().take_while(is_of_name).count()..];
        let value = match after {
            [b'"', ..] if names_credential(name) => after[1..string_len(after)].strip_suffix(b"\""),
            [b'\'', rest @ ..] if names_credential(name) => split(rest, "'").map(|(value, _)| value),
            _ => None,
        };
        values.extend(value.map(Vec::from));
    }
}

/// Finds the text of XML elements.
fn in_elements(mut rest: &[u8], values: &mut Values) {
    while let Some((tag, content)) = split(rest, "<").and_then(|(_, tag)| split(tag, ">")) {
        rest = content;
        let name = tag.split(u8::is_ascii_whitespace).next().unwrap_or_default();
        if name.starts_with(b"/") || !names_credential(name) {
            continue;
        }
        let (text, end) = match content.trim_ascii_start().strip_prefix(b"<![CDATA[") {
            Some(text) => (text, "]]>"),
            None => (content, "<"),
        };
        let value = split(text, end).map_or(text, |(value, _)| value);
        rest = &text[value.len()..];
        values.extend(Some(value.trim_ascii().to_vec()).filter(|value| !value.is_empty()));
    }
}

fn in_form(form: &[u8], nesting: usize, values: &mut Values) {
    for field in form.split(|byte| *byte == b'&') {
        let is_name = |name: &[u8]| !name.iter().any(|byte| b" \n<".contains(byte));
        let Some((name, value)) = split(field, "=").filter(|(name, _)| is_name(name)) else {
            continue;
        };
        let decoded = url::form_urlencoded::parse(field).map(|(_, value)| value.as_bytes().to_vec());
        let decoded = decoded.last().unwrap_or_default();
        let mut inner = Vec::new();
        if names_credential(name) {
            inner.push(decoded);
        } else if nesting > 0 && decoded != value {
            in_nested(&decoded, nesting - 1, &mut inner);
        }
        // The place of an inner value within the encoded value is unknown, so all of it counts.
        values.extend((!inner.is_empty()).then(|| value.to_vec()));
        values.append(&mut inner);
    }
}

fn in_multipart(body: &[u8], nesting: usize, values: &mut Values) {
    let Some((boundary, mut rest)) = split(body, "\r\n") else {
        return;
    };
    let boundary = format!("\r\n{}", String::from_utf8_lossy(boundary));
    while let Some((head, content)) = split(rest, "\r\n\r\n") {
        let (value, next) = split(content, &boundary).unwrap_or((content, &[]));
        let name = split(head, "name=").and_then(|(_, name)| name.split(|byte| b";\r".contains(byte)).next());
        let head = head.to_ascii_lowercase();
        let is_media = super::MEDIA_TYPES
            .iter()
            .any(|kind| split(&head, &format!("content-type: {kind}")).is_some());
        if name.is_some_and(names_credential)
            || !is_media && (nesting == 0 || !in_nested(value, nesting - 1, values))
        {
            values.push(value.into());
        }
        rest = next;
    }
}

/// Finds all strings and numbers in the value of such a field.
fn in_json(mut rest: &[u8], nesting: usize, values: &mut Values) {
    // `within` is the depth of the object whose field is being read.
    let mut depth = 0_i64;
    let mut within = None;
    while let Some(first) = rest.first() {
        let len = match first {
            b'"' => string_len(rest),
            _ => rest
                .iter()
                .take_while(|byte| byte.is_ascii_digit())
                .count()
                .max(1),
        };
        let (token, next) = rest.split_at(len);

        match first {
            b'"' if next.trim_ascii_start().starts_with(b":") => {
                within = within.or_else(|| names_credential(token).then_some(depth))
            }
            b'"' if within.is_some() => {
                values.push(token[1..].trim_suffix(b"\"").into());
                let decoded = serde_json::from_slice::<String>(token).unwrap_or_default();
                values.extend(["plain", "json"].map(|encoding| super::encoded(decoded.as_bytes(), encoding)));
            }
            b'"' if nesting > 0 => {
                let decoded = serde_json::from_slice::<String>(token).unwrap_or_default();
                let mut inner = Vec::new();
                in_nested(decoded.as_bytes(), nesting - 1, &mut inner);
                for value in inner {
                    values.extend([super::encoded(&value, "json"), value]);
                }
            }
            b'0'..=b'9' if within.is_some() => values.push(token.into()),
            b',' | b'}' if within == Some(depth) => within = None,
            _ => {}
        }

        depth += i64::from(b"{[".contains(first)) - i64::from(b"}]".contains(first));
        rest = next;
    }

    values.dedup();
}

/// The length of the string at the beginning of `json`, including its quotes.
fn string_len(json: &[u8]) -> usize {
    let mut at = 1;
    while let Some(byte) = json.get(at).filter(|byte| **byte != b'"') {
        at += if *byte == b'\\' { 2 } else { 1 };
    }
    json.len().min(at + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_found_in_every_spelling_and_other_fields_are_not() {
        let form = "--b\r\nContent-Disposition: form-data; name=\"file\"; filename=\"token\"\r\n\r\nx\r\n--b\r\n\
            Content-Disposition: form-data; name=\"password\"\r\n\r\na\r\n\r\nb\r\n--b--";
        for (body, expected) in [
            (
                r#"{"a": "x", "Password" : "\u00e9\/", "b": "x"}"#,
                &[r"\u00e9\/", "é/"][..],
            ),
            (
                r#"[{"token":987654}, "x", {"session": {"id": "a", "more": ["b"]}, "c": 1}]"#,
                &["987654", "a", "b"],
            ),
            (
                "\u{feff} {\"note\": \"\\\"token\\\": \", \"token\": \"cut",
                &["cut", ""],
            ),
            ("user=x&password=a+b", &["a+b", "a b"]),
            (
                "<login><wsse:Password>a b</wsse:Password> <user>x</user></login>",
                &["a b"],
            ),
            (form, &["a\r\n\r\nb"]),
        ] {
            let mut values = Vec::new();
            assert!(in_data(body.as_bytes(), &mut values));
            assert_eq!(
                Vec::from_iter(values.iter().map(|value| String::from_utf8_lossy(value))),
                expected,
                "{body}"
            );
            assert!((0..body.len()).all(|len| in_data(&body.as_bytes()[..len], &mut values)));
        }
    }
}
