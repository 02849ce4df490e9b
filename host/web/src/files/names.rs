//! What the name of a file says about the file.

/// Whether a file is never served, because its name or the name of one of its folders begins with a dot.
pub fn is_hidden(path: &str) -> bool {
    path.split('/')
        .any(|name| name.starts_with('.') && name != ".well-known")
}

fn stem_and_extension(path: &str) -> Option<(&str, &str)> {
    path.rsplit('/').next()?.rsplit_once('.')
}

pub(super) fn has_extension(path: &str) -> bool {
    stem_and_extension(path).is_some()
}

pub(super) fn media_type(path: &str) -> &'static str {
    match stem_and_extension(path)
        .unwrap_or_default()
        .1
        .to_ascii_lowercase()
        .as_str()
    {
        // The table of `mime_guess` has older types for these extensions, or none.
        "js" | "mjs" | "cjs" => "text/javascript",
        "map" => "application/json",
        "woff" => "font/woff",
        "otf" => "font/otf",
        extension => mime_guess::from_ext(extension)
            .first_raw()
            .unwrap_or("application/octet-stream"),
    }
}

/// The last eight characters of a file's stem, if they have the place and the alphabet of a hash of Vite, Rollup or esbuild.
fn short_hash(stem: &str) -> Option<&str> {
    let (name, hash) = stem.split_at_checked(stem.len().checked_sub(8)?)?;
    let fits = hash
        .bytes()
        .all(|b| b.is_ascii_alphanumeric() || b"-_".contains(&b));
    (fits && (name.is_empty() || name.ends_with(['-', '.']))).then_some(hash)
}

/// Whether a bundler has almost certainly named the file after its content. Browsers keep such a file for a year, so names
/// with words, dates or sizes must not count.
pub(super) fn is_hashed(path: &str) -> bool {
    let Some((stem, _)) = stem_and_extension(path).filter(|_| media_type(path) != "text/html") else {
        return false;
    };
    let is_hex = |part: &str| {
        part.len() >= 8
            && part.bytes().all(|b| b.is_ascii_hexdigit())
            && part.contains(char::is_numeric)
            && part.contains(char::is_alphabetic)
    };
    let is_random = |hash: &str| {
        let hash = hash.replace(['-', '_'], "");
        let class = |b: u8| (b.is_ascii_digit(), b.is_ascii_uppercase());
        let starts_word = |pair: &[u8]| pair[0].is_ascii_uppercase() && pair[1].is_ascii_lowercase();
        let changes = hash
            .as_bytes()
            .windows(2)
            .filter(|pair| class(pair[0]) != class(pair[1]) && !starts_word(pair));
        hash.contains(char::is_uppercase) && changes.count() >= 2
    };
    is_asset(path) && (stem.split(['.', '-', '_']).any(is_hex) || short_hash(stem).is_some_and(is_random))
}

/// Whether the file may have a hash in its name. Some hashes look like words, and a missing script breaks an open page.
pub(super) fn may_be_hashed(path: &str) -> bool {
    let (stem, _) = stem_and_extension(path).unwrap_or_default();
    let has_number = || {
        stem.split(['.', '-'])
            .skip(1)
            .any(|part| part.len() >= 6 && part.contains(char::is_numeric))
    };
    // A picture or a video may have been deleted because it must not be seen.
    let is_code = ["text/javascript", "text/css", "application/wasm"].contains(&media_type(path));
    is_hashed(path) || is_code && (short_hash(stem).is_some() || has_number())
}

/// Whether pages load files of this type. Documents and data often have ids in their names, which look like hashes.
fn is_asset(path: &str) -> bool {
    let media_type = media_type(path);
    [
        "text/javascript",
        "text/css",
        "application/wasm",
        "font/",
        "image/",
        "audio/",
        "video/",
    ]
    .iter()
    .any(|kind| media_type.starts_with(kind))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_names_of_bundlers_are_hashed() {
        for path in [
            "assets/index-BxK3_a9Z.js",
            "main.3f2a1b9c.chunk.css",
            "app-5XK2QWLA.js",
            "chunks/DiwrgT4a.js",
            "a-0123456789abcdef_bg.wasm",
        ] {
            assert!(is_hashed(path), "{path}");
        }
        for path in [
            "app.js",
            "Roboto-SemiBold.woff2",
            "photo-20260101.jpg",
            "icon-1024x768.png",
            "IMG_1234.JPG",
            "my-settings.js",
            "3f2a1b9c.html",
            "users/3f2a1b9c.json",
            "ééééa.js",
        ] {
            assert!(!is_hashed(path), "{path}");
        }
        assert!(
            may_be_hashed("index-Dabcdefg.js") && !may_be_hashed("passport.jpg") && !may_be_hashed("app.js")
        );
    }
}
