//! What the name of a file says about the file.

use std::collections::{HashMap, HashSet};

/// The folders in which Next.js, Astro, SvelteKit and Nuxt put only files whose content never changes.
const BUNDLER_FOLDERS: [&str; 4] = ["/_next/static/", "/_astro/", "/_app/immutable/", "/_nuxt/"];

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
        "m4a" => "audio/mp4",
        "m4s" => "video/iso.segment",
        "ts" => "video/mp2t",
        "usdz" => "model/vnd.usdz+zip",
        extension => mime_guess::from_ext(extension)
            .first_raw()
            .unwrap_or("application/octet-stream"),
    }
}

/// The type of a file without an extension, if its name or its first bytes show one. Next.js exports images under such names.
pub(super) fn type_without_extension(path: &str, content: &[u8]) -> Option<&'static str> {
    match content {
        _ if has_extension(path) => None,
        _ if path.ends_with("apple-app-site-association") => Some("application/json"),
        [0x89, b'P', b'N', b'G', ..] => Some("image/png"),
        [0xff, 0xd8, 0xff, ..] => Some("image/jpeg"),
        _ => None,
    }
}

/// Whether the file's type is defined as compressed with gzip, which browsers undo only if a header says so.
pub(super) fn is_gzip(path: &str) -> bool {
    stem_and_extension(path).is_some_and(|(_, extension)| extension.eq_ignore_ascii_case("svgz"))
}

fn is_in_bundler_folder(path: &str) -> bool {
    let path = format!("/{path}");
    // Nuxt names its newest build in that folder.
    BUNDLER_FOLDERS.iter().any(|folder| path.contains(folder)) && !path.contains("/_nuxt/builds/")
}

/// The last eight characters of a file's stem, if they have the place and the alphabet of a hash of Vite, Rollup or esbuild.
fn short_hash(stem: &str) -> Option<&str> {
    let (name, hash) = stem.split_at_checked(stem.len().checked_sub(8)?)?;
    let fits = hash
        .bytes()
        .all(|b| b.is_ascii_alphanumeric() || b"-_".contains(&b));
    (fits && (name.is_empty() || name.ends_with(['-', '.']))).then_some(hash)
}

fn stem(path: &str) -> &str {
    stem_and_extension(path).unwrap_or_default().0
}

pub(super) fn is_code(path: &str) -> bool {
    ["text/javascript", "text/css", "application/wasm"].contains(&media_type(path))
}

fn has_hex_hash(path: &str) -> bool {
    stem(path).split(['.', '-', '_']).any(|part| {
        part.len() >= 8
            && part
                .bytes()
                .all(|b| b.is_ascii_hexdigit() && !b.is_ascii_uppercase())
            && part.contains(char::is_numeric)
            && part.contains(char::is_alphabetic)
    })
}

/// Whether a short hash is unlike words, years and sizes.
fn is_random(hash: &str) -> bool {
    let hash = hash.replace(['-', '_'], "").into_bytes();
    let class = |b: u8| (b.is_ascii_digit(), b.is_ascii_uppercase());
    let starts_word = |pair: &[u8]| pair[0].is_ascii_uppercase() && pair[1].is_ascii_lowercase();
    let changes = hash
        .windows(2)
        .filter(|pair| class(pair[0]) != class(pair[1]) && !starts_word(pair));
    hash.iter().any(u8::is_ascii_uppercase)
        && changes.count() >= 2
        && !hash.windows(4).any(|part| part.iter().all(u8::is_ascii_digit))
}

/// Selects the files that a bundler has almost certainly named after their content. Browsers keep such files for a year.
///
/// A short hash can look like words, and a name such as `hero-iPhone15.png` can look like a hash. The other files in the folder
/// decide such cases, because a bundler gives a hash to every file in its folder.
pub(super) fn hashed<'p>(paths: impl Iterator<Item = &'p str>) -> HashSet<&'p str> {
    let mut folders: HashMap<&str, Vec<&str>> = HashMap::new();
    let (of_bundlers, others): (Vec<_>, Vec<_>) = paths.partition(|path| is_in_bundler_folder(path));
    for path in others.into_iter().filter(|path| is_asset(path)) {
        folders
            .entry(path.rsplit_once('/').unwrap_or_default().0)
            .or_default()
            .push(path);
    }
    // A name of eight characters, such as `useAuth0`, is too often written by hand.
    let is_bundle =
        |path: &str| is_code(path) && stem(path).len() > 8 && short_hash(stem(path)).is_some_and(is_random);
    let has_capital =
        |path: &str| short_hash(stem(path)).is_some_and(|hash| hash.contains(char::is_uppercase));
    folders
        .into_values()
        .flat_map(|assets| {
            let is_generated = assets.iter().all(|path| short_hash(stem(path)).is_some())
                && assets.iter().any(|path| is_bundle(path));
            assets.into_iter().filter(move |path| {
                has_hex_hash(path) || is_bundle(path) || is_generated && has_capital(path)
            })
        })
        .chain(of_bundlers)
        .collect()
}

/// Whether pages load files of this type. Documents and data often have ids in their names, which look like hashes.
fn is_asset(path: &str) -> bool {
    let media_type = media_type(path);
    is_code(path)
        || ["font/", "image/", "audio/", "video/"]
            .iter()
            .any(|kind| media_type.starts_with(kind))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_folder_decides_about_names_that_are_unclear() {
        let generated = [
            "assets/index-BxK3_a9Z.js",
            "assets/lazy-DRBbvjIG.js",
            "assets/logo-CHdo91hT.svg",
        ];
        let others = [
            "assets/my-settings.js",
            "assets/notes.txt",
            "img/hero-iPhone15.png",
        ];
        assert_eq!(hashed(generated.into_iter().chain(others)), generated.into());
        let mixed = [generated[0], "assets/logo.png", "assets/hero-iPhone15.png"];
        assert_eq!(hashed(mixed.into_iter()), [generated[0]].into());
    }

    #[test]
    fn only_the_names_of_bundlers_are_hashed() {
        let is_hashed = |path| hashed(std::iter::once(path)).contains(path);
        for path in [
            "assets/index-BxK3_a9Z.js",
            "main.3f2a1b9c.chunk.css",
            "app-5XK2QWLA.js",
            "_app/immutable/chunks/DiwrgT4a.js",
            "_next/static/chunks/397yx8xjk-0sw.js",
            "base/_astro/font.C9ZXbHLj.woff2",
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
            "logo-MyShopV2.svg",
            "app.ES2015v2.js",
            "my-settings.js",
            "3f2a1b9c.html",
            "users/3f2a1b9c.json",
            "ééééa.js",
            "js/useAuth0.js",
            "products/AB123456.jpg",
            "my_astro/a.js",
            "_nuxt/builds/latest.json",
        ] {
            assert!(!is_hashed(path), "{path}");
        }
    }
}
